//! The type of answers, and how an answer keeps counting towards a limit while it is sent.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body as HttpBody, Frame, SizeHint};

/// The body of an answer: complete in memory, or produced while it is sent.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;
/// The answer to a request.
pub type HttpResponse = hyper::Response<Body>;

/// A body that keeps a value, such as a permit, until the body has been sent or dropped. Until then its bytes take
/// memory, so the request must still count towards the limits.
struct Holding<T> {
    body: Body,
    _held: T,
}

/// Makes an answer keep `held` until it has been sent or dropped.
pub fn holding<T: Send + Unpin + 'static>(response: HttpResponse, held: T) -> HttpResponse {
    response.map(|body| Holding { body, _held: held }.boxed_unsync())
}

impl<T: Unpin> HttpBody for Holding<T> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Pin::new(&mut self.get_mut().body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
