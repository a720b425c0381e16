//! Reads the objects of a snapshot with the code that reads those of a cluster.

use std::fmt;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use quoit_protocol::{ClientRequest, Got, Key, Sibling};
use quoit_ring::{HybridTime, Level, TableId};
use quoit_session::{Answer, OperationError, Request, Service};

use crate::{Answered, Cluster, Failed};

/// A cluster that answers only gets, from a function that finds the value of a key in a table.
pub struct Frozen<F>(pub F);

impl<F> fmt::Debug for Frozen<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Frozen").finish_non_exhaustive()
    }
}

impl<F> Cluster for Frozen<F>
where
    F: Fn(TableId, &Key) -> Result<Option<Bytes>, OperationError> + Send + Sync,
{
    fn perform(
        &self,
        request: Request,
        _: Option<Level>,
    ) -> BoxFuture<'static, Result<Answered, Failed>> {
        let ClientRequest::Get(get) = &request.message().clone().for_everything() else {
            unreachable!("a reader whose clock stands still only gets")
        };
        let value = self.0(get.head.table, &get.key);
        ready(value.map(Answered::of_value).map_err(|error| Failed { error, change: None })).boxed()
    }

    fn sleep(&self, _: u64) -> BoxFuture<'static, ()> {
        ready(()).boxed()
    }

    fn elapsed_ms(&self) -> u64 {
        0
    }

    fn random(&self) -> u128 {
        unreachable!("a reader draws no ids")
    }
}

impl Answered {
    /// The answer to a get, without times and without a context.
    pub fn of_value(value: Option<Bytes>) -> Self {
        let time = HybridTime::ZERO;
        let siblings = Vec::from_iter(value.map(|value| Sibling {
            value,
            checksum: 0,
            expires: None,
            written: time,
        }));
        let got = Got { time, siblings, context: Bytes::new(), answered: 1, repaired: false };
        Self { answer: Answer::Got(got), service: Service::default() }
    }
}
