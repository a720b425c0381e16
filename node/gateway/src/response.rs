//! The type of answers, and how an answer keeps counting towards a limit while it is sent.

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;

/// The body of an answer: complete in memory, or produced while it is sent.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;
/// The answer to a request.
pub type HttpResponse = hyper::Response<Body>;

/// A body whose parts are produced while it is sent.
pub fn streamed(parts: impl Stream<Item: Into<Bytes>> + Send + 'static) -> Body {
    StreamBody::new(parts.map(|part| Ok(Frame::data(part.into())))).boxed_unsync()
}

/// Makes an answer keep a value, such as a permit, until the body has been sent or dropped. Until then its bytes take
/// memory, so the request must still count towards the limits.
pub fn holding<T: Send + 'static>(response: HttpResponse, held: T) -> HttpResponse {
    // The body owns this closure, and the closure owns the value. Unlike `map_frame`, `map_err` keeps the body's length known.
    let owner = move |never| {
        let _held = &held;
        never
    };
    response.map(|body| body.map_err(owner).boxed_unsync())
}
