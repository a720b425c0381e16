//! How a request takes room in the [pools](crate::pools).
//!
//! An open request holds only its connection. Each of its operations passes a gate, which confirms the client's rights and takes a
//! place until the cluster has answered. So a request that waits for its client, or for events, takes no place from one that works.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quoit_client::{Gate, GateEntry};
use quoit_protocol::share::Tenant;
use quoit_protocol::{ClientRequest, Failure, FailureCode};
use quoit_ring::{HybridTime, TableId};

use crate::pool::{Pool, Share};
use crate::{Refusal, Requester};

/// How long a request waits for the room for a page.
const PAGE_WAIT: Duration = Duration::from_secs(5);

/// Stands before the operations of one request in one table.
#[derive(Debug)]
pub(crate) struct TableGate {
    pub(crate) requester: Requester,
    /// The table, if its rate is limited.
    pub(crate) limited: Option<TableId>,
}

impl Requester {
    /// Lets the request keep its connection until it is answered, or refuses it if its client has too many open requests.
    pub fn admit(&self) -> Result<(), Refusal> {
        let pool = &self.pools().connections;
        let place = pool.take(self.holder(None), 1);
        let is_admitted = place.is_some();
        self.connection().claim(self.holder(None).tenant, place);
        if is_admitted { Ok(()) } else { Err(self.refusal(pool)) }
    }

    /// Admits a watch of a feed. Keep the share until the watch ends.
    pub fn admit_watch(&self) -> Result<Share, Refusal> {
        self.exempt_answer();
        self.take(&self.pools().watches, 1)
    }

    /// Waits for the memory for the text of a large event.
    pub async fn event_room(&self, bytes: usize) -> Share {
        let pool = &self.pools().events;
        pool.wait(self.holder(None), bytes.min(pool.capacity / 2)).await
    }

    /// Waits for the room to gather a page from several operations. Find the request's tables first.
    pub async fn page_room(&self) -> Result<Share, Refusal> {
        self.wait_to_read(&self.pools().pages, self.limited_table().map(Tenant::of), PAGE_WAIT)
            .await
    }

    /// Counts a part of an answer that must wait for earlier parts.
    pub fn unread(&self, bytes: usize) -> Share {
        self.pools().answers.overdraw(self.holder(None), bytes)
    }

    /// Whether the client must read some of its answers before further ones are made.
    pub fn is_behind(&self) -> bool {
        self.pools().answers.is_overdrawn_by(self.holder(None).tenant)
            && self.connection().payer().is_some()
    }

    /// Waits for a place, and until the client is not behind.
    async fn wait_to_read(
        &self,
        pool: &Arc<Pool>,
        part: Option<Tenant>,
        patience: Duration,
    ) -> Result<Share, Refusal> {
        let began = Instant::now();
        loop {
            let place =
                self.wait_for(pool, part, 1, patience.saturating_sub(began.elapsed())).await?;
            if !self.is_behind() {
                return Ok(place);
            }
            drop(place);
            if began.elapsed() >= patience {
                return Err(self.refusal(&self.pools().answers));
            }
            tokio::time::sleep((began.elapsed() / 4).max(Duration::from_millis(10))).await;
        }
    }

    /// Keeps an answer that has memory of its own from being counted twice.
    pub(crate) fn exempt_answer(&self) {
        self.connection().exempt_answer();
    }

    pub(crate) fn take(&self, pool: &Arc<Pool>, amount: usize) -> Result<Share, Refusal> {
        pool.take(self.holder(None), amount).ok_or_else(|| self.refusal(pool))
    }

    pub(crate) async fn wait_for(
        &self,
        pool: &Arc<Pool>,
        part: Option<Tenant>,
        amount: usize,
        patience: Duration,
    ) -> Result<Share, Refusal> {
        let holder = self.holder(part);
        match pool.take(holder, amount) {
            Some(share) => Ok(share),
            None => tokio::time::timeout(patience, pool.wait(holder, amount))
                .await
                .map_err(|_| self.refusal(pool)),
        }
    }
}

impl TableGate {
    fn pool(&self, is_watch: bool) -> &Arc<Pool> {
        let pools = self.requester.pools();
        match self.limited {
            _ if is_watch => &pools.lanes,
            Some(_) => &pools.throttled,
            None => &pools.operations,
        }
    }

    fn check(&self, is_watch: bool) -> Result<(), Refusal> {
        // The watches of several clients share their reads. Each confirms its rights before it shows an event.
        if is_watch { Ok(()) } else { self.requester.confirm() }
    }
}

impl Gate for TableGate {
    fn enter(self: Arc<Self>, request: &ClientRequest, patience: Duration) -> GateEntry {
        let is_watch = matches!(request, ClientRequest::ReadLane(_));
        let part = self.limited.map(Tenant::of);
        let checked = self.check(is_watch);
        let is_read = !is_watch && !request.facts().is_write;
        if checked.is_ok()
            && !(is_read && self.requester.is_behind())
            && let Some(place) = self.pool(is_watch).take(self.requester.holder(part), 1)
        {
            return GateEntry::Now(Box::new(place));
        }
        GateEntry::Later(Box::pin(async move {
            checked?;
            let place = match is_read {
                true => self.requester.wait_to_read(self.pool(is_watch), part, patience).await?,
                false => self.requester.wait_for(self.pool(is_watch), part, 1, patience).await?,
            };
            self.check(is_watch)?;
            Ok(Box::new(place) as _)
        }))
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let code = match refusal {
            Refusal::NoRoom(_) => FailureCode::Overloaded,
            Refusal::RulesUnknown(_) => FailureCode::Unavailable,
            _ => FailureCode::Forbidden,
        };
        Self {
            code,
            unknown: false,
            answered: 0,
            required: 0,
            retry_after_ms: 0,
            message: refusal.to_string(),
            time: HybridTime::ZERO,
        }
    }
}
