//! `/readyz` on the port of S3, for load balancers. A bucket may have this name, because requests to buckets are signed.

use http_body_util::{BodyExt, Full};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::{Method, StatusCode};
use quoit_gateway::{Gateway, HttpRequest, HttpResponse};

pub(crate) fn is_probe(request: &HttpRequest) -> bool {
    request.uri().path() == "/readyz"
        && matches!(*request.method(), Method::GET | Method::HEAD)
        && !request.headers().contains_key(AUTHORIZATION)
        && !request.uri().query().is_some_and(|it| it.contains("Signature="))
}

/// 200 while the node can serve, otherwise 503 with the reasons.
pub(crate) fn answer(gateway: &Gateway) -> HttpResponse {
    let (status, text) = match &gateway.obstacles()[..] {
        [] => (StatusCode::OK, "ready".to_owned()),
        reasons => (StatusCode::SERVICE_UNAVAILABLE, reasons.join("\n")),
    };
    let mut response = HttpResponse::new(Full::from(text + "\n").boxed_unsync());
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
