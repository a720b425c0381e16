//! The answers of operations.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, Empty, Full};
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderValue, IntoHeaderName};
use quoit_gateway::{Body, HttpResponse, streamed};

use crate::error::Error;
use crate::xml::{DECLARATION, Document};

/// How long a client may get no byte of an answer. The SDKs give up after 30 s or more.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// An answer that is being put together.
#[derive(Debug)]
pub(crate) struct Reply(pub(crate) HttpResponse);

/// What an operation returns.
pub(crate) type Outcome = Result<Reply, Error>;

impl Reply {
    pub(crate) fn empty(status: StatusCode) -> Self {
        Self::of_body(Empty::new().boxed_unsync()).status(status)
    }

    fn of_body(body: Body) -> Self {
        Self(HttpResponse::new(body))
    }

    /// An answer with a finished document.
    pub(crate) fn of_xml(text: &str) -> Self {
        Self::of_body(Full::new([DECLARATION, text].concat().into()).boxed_unsync())
            .header(CONTENT_TYPE, "application/xml")
    }

    pub(crate) fn of_error(error: &Error, request_id: &str) -> Self {
        let mut document = Document::new("Error");
        error.write(&mut document);
        document.text("RequestId", request_id);
        Self::from(document).status(error.code.status()).headers(error.header.clone())
    }

    /// Answers with the document of long work. If that takes too long for the client, the answer begins with the status 200 and white
    /// space, as in S3. An error then stands in the body, where the SDKs look for it.
    pub(crate) async fn of_long_work(
        work: impl Future<Output = Result<Document, Error>> + Send + 'static,
    ) -> Outcome {
        let mut work = Box::pin(work);
        if let Ok(outcome) = tokio::time::timeout(SILENCE_MAX, &mut work).await {
            return outcome.map(Self::from);
        }
        let rest = stream::unfold(Some(work), async |work| {
            let mut work = work?;
            let Ok(outcome) = tokio::time::timeout(SILENCE_MAX, &mut work).await else {
                return Some((" ".to_owned(), Some(work)));
            };
            let document = outcome.unwrap_or_else(|error| {
                let mut document = Document::new("Error");
                error.write(&mut document);
                document
            });
            Some((document.finish(), None))
        });
        let texts = stream::iter([DECLARATION.to_owned()]).chain(rest);
        Ok(Self::of_body(streamed(texts)).header(CONTENT_TYPE, "application/xml"))
    }

    pub(crate) fn status(mut self, status: StatusCode) -> Self {
        *self.0.status_mut() = status;
        self
    }

    /// Sets a header, unless its value has a control character.
    pub(crate) fn header(mut self, name: impl IntoHeaderName, value: impl ToString) -> Self {
        if let Ok(value) = HeaderValue::from_bytes(value.to_string().as_bytes()) {
            self.0.headers_mut().insert(name, value);
        }
        self
    }

    pub(crate) fn headers(
        self,
        headers: impl IntoIterator<Item = (impl IntoHeaderName, impl ToString)>,
    ) -> Self {
        headers.into_iter().fold(self, |it, (name, value)| it.header(name, value))
    }
}

impl From<Document> for Reply {
    fn from(document: Document) -> Self {
        Self::of_xml(&document.finish())
    }
}
