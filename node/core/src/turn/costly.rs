//! Admission of the requests whose number says little about their cost: reads with large answers, and transactions.
//!
//! Each kind has a pool. A request that finds its pool used up waits in a queue, before any work is done for it. The queues are bounded by
//! waiting time, and what exceeds that is refused as not done.
//!
//! - **Reads** take the size of their answer. That is not known beforehand, so the table's recent answers stand for it.
//! - **Transactions** take their number of keys. This pool follows the node's speed: it grows while calls are quicker than
//!   [`CALL_MS`], and shrinks while they are slower. A call that took much longer would lose its keys to others, and its client would repeat it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quoit_protocol::rights::Rights;
use quoit_protocol::{ClientRequest, ClientResponse};
use quoit_ring::TableId;

use super::vigil::Vigil;
use crate::cluster::{ClientRequestId, Cluster};
use crate::event::ConnectionId;
use crate::time::Instant;

/// The size of the answers of a table that has had none.
const UNKNOWN_BYTES: usize = 1 << 20;
/// Reads whose answers are smaller than the pool divided by this number take nothing, and never wait.
const SMALL_DIVISOR: usize = 4_096;
/// Each smaller answer reduces the expected size by one part in this number.
const DECAY_DIVISOR: usize = 8;
/// Maximum number of remembered sizes.
const SIZES_MAX: usize = 4_096;
/// What a transaction takes beside its keys, for its decision.
const CALL_KEYS: usize = 2;
/// The smallest pool of transactions, and the first one.
const KEYS_MIN: usize = 64;
/// The time that a transaction takes at a node with all the load that it admits.
const CALL_MS: u64 = 750;
/// The round trips of a transaction, which come on top. Distance is no load: a smaller pool would make no call quicker.
const CALL_ROUND_TRIPS: u64 = 6;
/// A queue takes no further request once its first one has waited for this time.
const STANDING_MS: u64 = 250;
/// A request waits for its time limit divided by this number.
const WAIT_DIVISOR: u32 = 4;

/// A request that has not begun.
#[derive(Debug)]
pub(crate) struct Asked {
    pub(crate) client: ClientRequestId,
    pub(crate) rights: Arc<Rights>,
    pub(crate) message: ClientRequest,
}

/// What is to be done with a request.
#[derive(Debug)]
pub(crate) enum Admission {
    Begin(Asked),
    Refuse(Asked),
}

/// The two pools of a shard.
#[derive(Debug, Default)]
pub(crate) struct CostlyRequests {
    reads: Pool,
    calls: Pool,
    /// What each request in progress has taken, and when.
    taken: BTreeMap<ClientRequestId, (Kind, usize, Instant)>,
    /// The expected sizes of answers.
    sizes: BTreeMap<Kind, usize>,
    /// The size of the pool of transactions beyond [`KEYS_MIN`].
    further_keys: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Get(TableId),
    Page(TableId),
    Call,
}

#[derive(Debug, Default)]
struct Pool {
    used: usize,
    waiting: VecDeque<Waiting>,
    /// No waiting request is refused before this time.
    wake_at: Option<Instant>,
}

#[derive(Debug)]
struct Waiting {
    asked: Asked,
    kind: Kind,
    since: Instant,
    until: Instant,
}

impl CostlyRequests {
    pub(crate) fn waiting(&self) -> usize {
        self.reads.waiting.len() + self.calls.waiting.len()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.reads.wake_at.into_iter().chain(self.calls.wake_at).min()
    }

    /// Decides about a new request. `None` if it waits.
    pub(crate) fn admit(
        &mut self,
        asked: Asked,
        cluster: &Cluster,
        now: Instant,
    ) -> Option<Admission> {
        let Some((kind, deadline_ms)) = Kind::of(&asked.message) else {
            return Some(Admission::Begin(asked));
        };
        let cost = self.cost(kind, &asked.message, cluster);
        let first_since = self.pool(kind).waiting.front().map(|first| first.since);
        if cost == 0 || first_since.is_none() && self.has_room(kind, cost, cluster) {
            return Some(self.begin(asked, kind, cost, now));
        }
        if first_since.is_some_and(|since| now.ms_since(since) >= STANDING_MS) {
            return Some(Admission::Refuse(asked));
        }
        let wait_ms = deadline_ms.min(cluster.config.deadline_ms_max) / WAIT_DIVISOR;
        let (pool, until) = (self.pool(kind), now.plus_ms(wait_ms.into()));
        pool.wake_at = Some(pool.wake_at.map_or(until, |at| at.min(until)));
        pool.waiting.push_back(Waiting { asked, kind, since: now, until });
        None
    }

    /// Removes the first request of a queue if its pool has room now. The time that it has waited is deducted from its time limit.
    pub(crate) fn take_ready(&mut self, cluster: &Cluster, now: Instant) -> Option<Admission> {
        let firsts = [&self.reads, &self.calls].map(|pool| {
            pool.waiting.front().map(|it| (it.kind, self.cost(it.kind, &it.asked.message, cluster)))
        });
        let mut firsts = firsts.into_iter().flatten();
        let (kind, cost) = firsts.find(|(kind, cost)| self.has_room(*kind, *cost, cluster))?;
        let pool = self.pool(kind);
        let Waiting { mut asked, since, .. } = pool.waiting.pop_front()?;
        pool.wake_at = pool.wake_at.filter(|_| !pool.waiting.is_empty());
        if let quoit_protocol::facts::Blank::Head(head) = asked.message.blank() {
            let waited_ms = u32::try_from(now.ms_since(since)).unwrap_or(u32::MAX);
            head.deadline_ms = head.deadline_ms.saturating_sub(waited_ms);
        }
        Some(self.begin(asked, kind, cost, now))
    }

    /// Takes the requests that have waited for too long.
    pub(crate) fn take_late(&mut self, now: Instant) -> Vec<Asked> {
        self.take_if(|it| it.until <= now)
    }

    /// Takes the waiting requests of a client that is gone.
    pub(crate) fn take_of(&mut self, connection: ConnectionId) -> Vec<Asked> {
        self.take_if(|it| it.asked.client.0 == connection)
    }

    fn take_if(&mut self, is_taken: impl Fn(&Waiting) -> bool) -> Vec<Asked> {
        let mut taken = Vec::new();
        for pool in [&mut self.reads, &mut self.calls] {
            let (gone, staying): (VecDeque<_>, _) = pool.waiting.drain(..).partition(&is_taken);
            pool.wake_at = staying.iter().map(|it| it.until).min();
            pool.waiting = staying;
            taken.extend(gone.into_iter().map(|it| it.asked));
        }
        taken
    }

    /// Returns what a request has taken.
    pub(crate) fn on_answered(
        &mut self,
        client: ClientRequestId,
        response: &ClientResponse,
        vigil: &Vigil,
        now: Instant,
    ) {
        let Some((kind, cost, since)) = self.taken.remove(&client) else { return };
        let is_done = !matches!(response, ClientResponse::Failure(_));
        match kind {
            Kind::Call => self.resize_calls(cost, now.ms_since(since), is_done, vigil),
            Kind::Get(_) | Kind::Page(_) if !is_done => {}
            Kind::Get(_) | Kind::Page(_) => {
                if self.sizes.len() >= SIZES_MAX {
                    self.sizes.clear();
                }
                let expected = self.sizes.entry(kind).or_default();
                *expected = response.step_size(0).max(*expected - *expected / DECAY_DIVISOR);
            }
        }
        self.pool(kind).used -= cost;
    }

    /// If all calls in the pool take the same time, their ends change its size by the factor that leads to [`CALL_MS`], but at most double it.
    fn resize_calls(&mut self, cost: usize, took_ms: u64, is_done: bool, vigil: &Vigil) {
        let wanted_ms = CALL_MS + CALL_ROUND_TRIPS * vigil.longest_round_trip_ms();
        let fitting = (cost * wanted_ms as usize / took_ms.max(1) as usize).min(2 * cost);
        // A pool that is not needed proves nothing about a larger one.
        let is_needed =
            !self.calls.waiting.is_empty() || 2 * self.calls.used >= KEYS_MIN + self.further_keys;
        if fitting < cost || is_done && is_needed {
            self.further_keys = (self.further_keys + fitting).saturating_sub(cost);
        }
    }

    fn begin(&mut self, asked: Asked, kind: Kind, cost: usize, now: Instant) -> Admission {
        // A faulty client may use the number of a request twice.
        if let Some((kind, cost, _)) = self.taken.insert(asked.client, (kind, cost, now)) {
            self.pool(kind).used -= cost;
        }
        self.pool(kind).used += cost;
        Admission::Begin(asked)
    }

    fn cost(&self, kind: Kind, message: &ClientRequest, cluster: &Cluster) -> usize {
        if let ClientRequest::Transact(transact) = message {
            return transact.steps.len() + CALL_KEYS;
        }
        let bytes = self.sizes.get(&kind).copied().unwrap_or(UNKNOWN_BYTES);
        if bytes > cluster.config.answers_bytes_max / SMALL_DIVISOR { bytes } else { 0 }
    }

    /// A request that is larger than its pool begins once it is alone.
    fn has_room(&self, kind: Kind, cost: usize, cluster: &Cluster) -> bool {
        let (used, size) = match kind {
            Kind::Call => (self.calls.used, KEYS_MIN + self.further_keys),
            Kind::Get(_) | Kind::Page(_) => (self.reads.used, cluster.config.answers_bytes_max),
        };
        used == 0 || cost == 0 || used + cost <= size
    }

    fn pool(&mut self, kind: Kind) -> &mut Pool {
        if kind == Kind::Call { &mut self.calls } else { &mut self.reads }
    }
}

impl Kind {
    /// The kind and the time limit of a request. `None` for requests whose answers are small, or whose cost their own size shows.
    fn of(message: &ClientRequest) -> Option<(Self, u32)> {
        let head = message.head()?;
        let kind = match message {
            ClientRequest::Transact(_) => Self::Call,
            ClientRequest::Get(_) => Self::Get(head.table),
            ClientRequest::Scan(_)
            | ClientRequest::ScanDescending(_)
            | ClientRequest::QueryIndex(_)
            | ClientRequest::Export(_)
            | ClientRequest::ExportIndex(_)
            | ClientRequest::ExportSpan(_) => Self::Page(head.table),
            _ => return None,
        };
        Some((kind, head.deadline_ms))
    }
}
