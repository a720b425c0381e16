//! The way to one side of a mirror.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use quoit_dynamodb_client::{Address, Answer, Attempt, Endpoints, Refusal, SendError};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::credentials::Access;
use crate::error::MirrorError;

/// Minimum time between two renewals that the time of credentials causes.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Pause after a renewal that has failed while the credentials may still hold.
const RENEWAL_PAUSE: Duration = Duration::from_secs(30);

/// Carries calls of the DynamoDB API, and of its Streams, to a source or a target.
pub trait Transport {
    /// Sends one attempt of a call. `target` names the operation, such as `DynamoDBStreams_20120810.GetRecords`.
    fn send(
        &self,
        target: &'static str,
        body: Bytes,
        attempt: Attempt,
    ) -> LocalBoxFuture<'_, Result<Answer, SendError>>;
}

/// Sends calls by HTTP. It fetches its credentials again before they expire, and after an endpoint has refused them.
pub(crate) struct Http<'a> {
    route: Route<'a>,
    signed: Mutex<Rc<Signed>>,
}

/// Where the calls of a side go, and in whose name.
pub(crate) struct Route<'a> {
    pub(crate) access: Access<'a>,
    pub(crate) tables: &'a Address,
    /// `None` if `tables` serves the streams too.
    pub(crate) streams: Option<&'a Address>,
    pub(crate) timeout: Duration,
}

/// The endpoints with one set of credentials.
struct Signed {
    tables: Endpoints,
    streams: Option<Endpoints>,
    renew_at: Cell<Option<Instant>>,
}

impl<'a> Route<'a> {
    /// Fetches the first credentials. Connects to nothing yet.
    pub(crate) async fn open(self) -> Result<Http<'a>, MirrorError> {
        Ok(Http { signed: Mutex::new(self.sign().await?), route: self })
    }

    async fn sign(&self) -> Result<Rc<Signed>, MirrorError> {
        let (signer, renew_at) = self.access.signer().await?;
        let endpoints =
            |it: &Address| Endpoints::new(vec![it.clone()], signer.clone(), self.timeout);
        Ok(Rc::new(Signed {
            tables: endpoints(self.tables),
            streams: self.streams.map(endpoints),
            renew_at: renew_at.map(|at| at.max(Instant::now() + RENEWAL_INTERVAL_MIN)).into(),
        }))
    }
}

impl Http<'_> {
    /// The present endpoints, or new ones if the present ones are outdated. Calls wait for one renewal together.
    async fn signed(&self, is_old: impl Fn(&Rc<Signed>) -> bool) -> Result<Rc<Signed>, SendError> {
        let mut signed = self.signed.lock().await;
        if is_old(&signed) {
            let renewed = self.route.sign().await;
            signed.renew_at.set(signed.renew_at.get().map(|_| Instant::now() + RENEWAL_PAUSE));
            *signed = renewed.map_err(|error| SendError::Unreachable(error.to_string()))?;
        }
        Ok(Rc::clone(&signed))
    }
}

impl Transport for Http<'_> {
    fn send(
        &self,
        target: &'static str,
        body: Bytes,
        attempt: Attempt,
    ) -> LocalBoxFuture<'_, Result<Answer, SendError>> {
        Box::pin(async move {
            let send = async |signed: &Signed| {
                let streams = signed.streams.as_ref().filter(|_| is_of_streams(target));
                streams.unwrap_or(&signed.tables).send(target, body.clone(), attempt).await
            };
            let used =
                self.signed(|it| it.renew_at.get().is_some_and(|at| at <= Instant::now())).await?;
            let answer = send(&used).await?;
            if answer.status == 200
                || !Refusal::parse(&answer.body).is_some_and(|it| it.is_forbidden())
            {
                return Ok(answer);
            }
            let renewed = self.signed(|present| Rc::ptr_eq(present, &used)).await?;
            send(&renewed).await
        })
    }
}

pub(crate) fn is_of_streams(target: &str) -> bool {
    target.starts_with("DynamoDBStreams_")
}
