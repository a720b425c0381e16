//! `/metrics`. Everybody may read the series about the node. Those about single tables would show a tenant the sizes and the
//! traffic of the others, so they need the role `monitor` for the whole cluster.

use hyper::body::Incoming;
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, StatusCode, Uri};
use quoit_gateway::{Caller, Gateway, Need};

use crate::problem::Problem;
use crate::response::{self, Response};
use crate::rights::bearer_token;

const FORMAT: HeaderValue =
    HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");
/// The label of all series about a single table. No series names a table or a client in another way.
const TABLE_LABEL: &str = "table_id=\"";

/// Answers `GET /metrics` with the series that the caller may see.
pub(crate) async fn answer(
    gateway: &Gateway,
    caller: &Caller,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let sees_tables = sees_tables(gateway, caller, request).await?;
    let mut text = gateway.host().metrics_text();
    if !sees_tables {
        text = text.split_inclusive('\n').filter(|line| !line.contains(TABLE_LABEL)).collect();
    }
    Ok(response::with_body(StatusCode::OK, FORMAT, text))
}

/// Whether the caller may see the series about tables. A token that is not accepted is an error, so that its owner notices.
async fn sees_tables(
    gateway: &Gateway,
    caller: &Caller,
    mut request: Request<Incoming>,
) -> Result<bool, Problem> {
    // Authentication would wait for the roles, but the metrics of a node that is cut off are needed most.
    if gateway.host().access().is_err() {
        return Ok(false);
    }
    // Prometheus may know a node by any name, also in a cluster without tokens.
    request.headers_mut().remove(HOST);
    *request.uri_mut() = Uri::default();
    let token = bearer_token(request.headers());
    match gateway.authenticate(caller, &request, token).await {
        Ok(requester) => Ok(requester.has_right(Need::Observe)),
        Err(_) if token.is_none() => Ok(false),
        Err(refusal) => Err(refusal.into()),
    }
}
