//! An authenticated request, as its operation sees it.

use std::sync::OnceLock;
use std::time::Duration;

use hyper::HeaderMap;
use hyper::http::request::Parts;
use quoit_client::objects::Bucket;
use quoit_client::{Client, WallTime};
use quoit_gateway::{ActionOutcome, Gateway, Need, Requester};

use crate::address::{Address, Query};
use crate::error::{Code, Error};

/// How long it may take to find a bucket.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Call<'a> {
    pub(crate) gateway: &'a Gateway,
    pub(crate) requester: Requester,
    pub(crate) head: &'a Parts,
    pub(crate) is_encrypted: bool,
    /// The headers of `head`, and the parameters that stand for headers.
    pub(crate) headers: &'a HeaderMap,
    pub(crate) address: &'a Address,
    pub(crate) query: &'a Query,
    /// The bucket of the address, once it is found.
    pub(crate) bucket: OnceLock<Bucket>,
}

impl Call<'_> {
    pub(crate) fn key(&self) -> &str {
        &self.address.key
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        text_of(self.headers, name)
    }

    pub(crate) fn now(&self) -> WallTime {
        self.gateway.host().corrected_clock()
    }

    /// The bucket of the request, which the client must be allowed to read.
    pub(crate) async fn readable(&self) -> Result<&Bucket, Error> {
        let bucket = self.other_readable(&self.address.bucket).await?;
        Ok(self.bucket.get_or_init(|| bucket))
    }

    /// Any bucket that the client may read.
    pub(crate) async fn other_readable(&self, name: &str) -> Result<Bucket, Error> {
        let table = self.requester.readable_table(name, TIMEOUT).await?.table;
        Ok(Bucket::try_from(table)?.with_exact_times())
    }

    /// The bucket of the request, which the client must be allowed to write.
    pub(crate) async fn writable(&self) -> Result<&Bucket, Error> {
        self.requester.check(Need::Write(&self.address.bucket))?;
        self.readable().await
    }

    /// Runs a change of the cluster record that concerns the request's bucket, if the client may. Notes it in the audit log.
    pub(crate) async fn change<T>(
        &self,
        action: &'static str,
        change: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.requester.check_action(Need::Change(&self.address.bucket), action)?;
        let result = change.await;
        let outcome = match &result {
            Ok(_) => ActionOutcome::Done,
            Err(error) if error.code == Code::InternalError => {
                ActionOutcome::Unknown(&error.message)
            }
            Err(error) => ActionOutcome::NotDone(&error.message),
        };
        self.requester.audit(action, Some(&self.address.bucket), outcome);
        result
    }

    /// Sets or removes a setting of the request's bucket.
    pub(crate) async fn configure(
        &self,
        setting: &str,
        text: impl Future<Output = Result<Option<String>, Error>>,
    ) -> Result<(), Error> {
        self.change("alter_table", async {
            Ok(self.readable().await?.configure(setting, text.await?).await.map(drop)?)
        })
        .await
    }

    /// The cluster's client, with the latest record. Another node may have changed the buckets a moment ago.
    pub(crate) async fn client(&self, need: Need<'_>) -> Result<Client, Error> {
        let client = self.requester.client(need, TIMEOUT).await?;
        client
            .refresh_record()
            .await
            .map_err(|error| Code::ServiceUnavailable.with(error.to_string()))?;
        Ok(client)
    }
}

/// The first value of a header. One that is no UTF-8 is replaced, so that it is refused and not taken for absent.
pub(crate) fn text_of<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    Some(str::from_utf8(headers.get(name)?.as_bytes()).unwrap_or("\u{fffd}"))
}
