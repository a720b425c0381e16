//! The type of answers, and how an answer keeps counting towards a limit while it is sent.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body as _, Frame, SizeHint};
use quoit_protocol::share::Tenant;

use crate::pool::Pool;

/// Size up to which a body or a part of an answer counts as a buffer of its connection.
pub(crate) const FREE_BYTES: usize = 16 << 10;

/// The body of an answer: complete in memory, or produced while it is sent.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;
/// The answer to a request.
pub type HttpResponse = hyper::Response<Body>;

/// A body whose parts are produced while it is sent.
pub fn streamed(parts: impl Stream<Item: Into<Bytes>> + Send + 'static) -> Body {
    StreamBody::new(parts.map(|part| Ok(Frame::data(part.into())))).boxed_unsync()
}

/// Counts the large parts of an answer against its tenant, until they are sent.
pub(crate) fn counted(response: HttpResponse, pool: &Arc<Pool>, tenant: Tenant) -> HttpResponse {
    if response.body().size_hint().upper().is_some_and(|it| it <= FREE_BYTES as u64) {
        return response;
    }
    response.map(|body| Counted { body, pool: Arc::clone(pool), tenant }.boxed_unsync())
}

struct Counted {
    body: Body,
    pool: Arc<Pool>,
    tenant: Tenant,
}

impl hyper::body::Body for Counted {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        let count = |bytes: Bytes| match bytes.len() {
            ..=FREE_BYTES => bytes,
            size => self.pool.overdraw(self.tenant.into(), size).fill(bytes),
        };
        polled.map_ok(|frame| frame.map_data(count))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Makes an answer keep a value, such as a share, until the body has been sent or dropped. Until then its bytes take
/// memory, so the request must still count towards the limits.
pub fn holding<T: Send + 'static>(response: HttpResponse, held: T) -> HttpResponse {
    // The body owns this closure, and the closure owns the value. Unlike `map_frame`, `map_err` keeps the body's length known.
    let owner = move |never| {
        let _held = &held;
        never
    };
    response.map(|body| body.map_err(owner).boxed_unsync())
}
