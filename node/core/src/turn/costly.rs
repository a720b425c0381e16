//! Admission of requests by their cost, so that the requests in progress end in time however many more are offered.
//!
//! Each kind of request has a [`Pool`]. A request that finds its pool used up waits in a queue, before any work is done for it. The queues
//! are bounded by waiting time, and what exceeds that is refused as not done.
//!
//! - **Reads and writes** have pools for each table and level, so requests that wait for a slow replica keep out no others.
//! - **Reads with large answers** share a pool, and a limit for the bytes of these. The size of an answer is not known beforehand, so the
//!   table's recent answers stand for it.
//! - **Transactions** share a pool, and take a unit for each key.

mod pool;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quoit_protocol::facts::Blank;
use quoit_protocol::rights::Rights;
use quoit_protocol::{ClientRequest, ClientResponse};
use quoit_ring::TableId;

use self::pool::Pool;
use crate::cluster::{ClientRequestId, Cluster};
use crate::event::ConnectionId;
use crate::messages::operation::Origin;
use crate::time::Instant;

/// The size of the answers of a table that has had none.
const UNKNOWN_BYTES: usize = 1 << 20;
/// Answers are large if they exceed the limit for all answers divided by this number.
const SMALL_DIVISOR: usize = 4_096;
/// Each smaller answer reduces the expected size by one part in this number.
const DECAY_DIVISOR: usize = 8;
/// Maximum number of remembered sizes, and of pools without a request.
const KINDS_MAX: usize = 4_096;
/// A read or write takes a further unit for this number of bytes.
const UNIT_BYTES: usize = 128 << 10;
/// The units that a transaction takes beside its keys, for the rounds of its decision.
const CALL_UNITS: usize = 6;
/// The time that a request takes when its pool is full. After much longer, its client would repeat it elsewhere.
const WANTED_MS: u64 = 750;
/// A queue takes no further request once its first one has waited for this time.
const STANDING_MS: u64 = 250;
/// The round trips that come on top of these times: those of a transaction, or those in which a pool grows for a burst. Distance is no
/// load, so a smaller pool would make no request quicker.
const ROUND_TRIPS: u64 = 6;
/// For requests that pass the queues of the disks once.
const ONE_PASS: Passes = Passes { units: 1, limit_divisor: 3, wait_divisor: 4 };
/// A plain write that usually passes them once needs three passes if the cluster record changes. All must end within half of the time
/// limit, when the client turns to another node.
const CHANGE: Passes = Passes { units: 2, limit_divisor: 12, wait_divisor: 8 };
/// A transaction always needs many passes, so one round that begins again adds less.
const TRANSACTION: Passes = Passes { units: 1, limit_divisor: 6, wait_divisor: 4 };
/// A request is refused if the driver's queues have held it for its time limit divided by this number.
const HELD_DIVISOR: u32 = 2;
/// A read in a crowded pool hedges after this multiple of the time of the quickest recent one.
const HEDGE_FACTOR: u64 = 3;
/// One in this number of reads hedges as early as in an empty pool.
const HEDGING_ONE_IN: u64 = 17;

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

/// The pools of a shard, and their queues.
#[derive(Debug, Default)]
pub(crate) struct CostlyRequests {
    /// The usual round trip to the most distant peer.
    round_trip_ms: u64,
    /// How long the driver's queues have held the request of the next event.
    pub(crate) held_ms: u64,
    /// The longest time that a request has taken since this was last reset.
    pub(crate) slowest_ms: u64,
    pools: BTreeMap<Kind, Pool>,
    /// No queue is empty.
    queues: BTreeMap<(Kind, Precedence), VecDeque<Waiting>>,
    /// No waiting request is refused before this time.
    wake_at: Option<Instant>,
    taken: BTreeMap<ClientRequestId, Taken>,
    /// The expected sizes of answers.
    sizes: BTreeMap<Kind, usize>,
    /// The sum of the expected sizes of the large reads in progress.
    answers_bytes: usize,
    /// Number of requests that have begun.
    begun: u64,
}

/// Names a pool. The numbers are those of levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Get(TableId, Option<u16>),
    Page(TableId, Option<u16>),
    /// Writes, and reads whose answers say little about their cost.
    Other(TableId, Option<u16>),
    LargeRead,
    Call,
}

/// Each pool has two queues, which are served in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    /// An earlier attempt may have made the change, so a refusal would leave its outcome unknown.
    Repeated,
    New,
}

/// What follows from how often a request passes the queues of the disks.
#[derive(Debug, Clone, Copy)]
struct Passes {
    /// The units for each key.
    units: usize,
    /// The request needs room that can be finished in its time limit divided by this number.
    limit_divisor: u32,
    /// It waits for its time limit divided by this number.
    wait_divisor: u32,
}

/// What a request needs.
#[derive(Debug, Clone, Copy)]
struct Cost {
    /// Its kind, whatever the size of its answer.
    kind: Kind,
    units: usize,
    /// The expected size of a large answer; 0 for others.
    answer_bytes: usize,
    limit_ms: u32,
    passes: Passes,
}

/// A request in progress.
#[derive(Debug)]
struct Taken {
    pool: Kind,
    cost: Cost,
    since: Instant,
    may_hedge: bool,
}

#[derive(Debug)]
struct Waiting {
    asked: Asked,
    since: Instant,
    until: Instant,
}

impl CostlyRequests {
    pub(crate) fn waiting(&self) -> usize {
        self.queues.values().map(VecDeque::len).sum()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.wake_at
    }

    /// Notes the round trip to the most distant peer. While requests wait, a rise may be due to the load, and is ignored.
    pub(crate) fn on_round_trip(&mut self, round_trip_ms: u64) {
        if self.queues.is_empty() || round_trip_ms < self.round_trip_ms {
            self.round_trip_ms = round_trip_ms;
        }
    }

    /// Deducts [`Self::held_ms`] from the time limit of a request that has just come. Returns whether enough is left to begin it.
    pub(crate) fn is_in_time(&mut self, message: &mut ClientRequest) -> bool {
        let held_ms = std::mem::take(&mut self.held_ms);
        held_ms == 0
            || deduct(message, held_ms)
                .is_none_or(|limit_ms| held_ms <= (limit_ms / HELD_DIVISOR).into())
    }

    /// Decides about a new request. `None` if it waits.
    pub(crate) fn admit(
        &mut self,
        asked: Asked,
        cluster: &Cluster,
        now: Instant,
    ) -> Option<Admission> {
        let Some(cost) = self.cost(&asked.message, cluster) else {
            return Some(Admission::Begin(asked));
        };
        let pool = if cost.answer_bytes > 0 { Kind::LargeRead } else { cost.kind };
        let name = (pool, Precedence::of(&asked.message));
        match self.queues.get(&name).and_then(VecDeque::front) {
            None if self.has_room(name, cost, cluster, now) => {
                return Some(self.begin(asked, pool, cost, now));
            }
            Some(first) if now.ms_since(first.since) >= STANDING_MS + self.distance_ms() => {
                return Some(Admission::Refuse(asked));
            }
            None | Some(_) => {}
        }
        let until = now.plus_ms((cost.limit_ms / cost.passes.wait_divisor).into());
        self.wake_at = Some(self.wake_at.map_or(until, |at| at.min(until)));
        self.queues.entry(name).or_default().push_back(Waiting { asked, since: now, until });
        None
    }

    /// Removes the first request of a queue if its pool has room now. The time that it has waited is deducted from its time limit.
    pub(crate) fn take_ready(&mut self, cluster: &Cluster, now: Instant) -> Option<Admission> {
        let (name @ (pool, _), cost) = self.queues.iter().find_map(|(name, queue)| {
            let cost = self.cost(&queue.front()?.asked.message, cluster)?;
            self.has_room(*name, cost, cluster, now).then_some((*name, cost))
        })?;
        let queue = self.queues.get_mut(&name)?;
        let Waiting { mut asked, since, until } = queue.pop_front()?;
        if queue.is_empty() {
            self.queues.remove(&name);
            self.wake_at = self.wake_at.filter(|_| !self.queues.is_empty());
        }
        // After a pause of the process, answers come before the tick that would refuse the request.
        if until < now {
            return Some(Admission::Refuse(asked));
        }
        deduct(&mut asked.message, now.ms_since(since));
        Some(self.begin(asked, pool, cost, now))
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
        self.queues.retain(|_, queue| {
            let (gone, staying): (VecDeque<_>, _) = queue.drain(..).partition(&is_taken);
            taken.extend(gone.into_iter().map(|it| it.asked));
            *queue = staying;
            !queue.is_empty()
        });
        self.wake_at = self.queues.values().flatten().map(|it| it.until).min();
        taken
    }

    /// Returns what a request has taken.
    pub(crate) fn on_answered(
        &mut self,
        client: ClientRequestId,
        response: &ClientResponse,
        now: Instant,
    ) {
        let Some(taken) = self.taken.remove(&client) else { return };
        self.slowest_ms = self.slowest_ms.max(now.ms_since(taken.since));
        let wanted_ms = self.wanted_ms();
        let pool = self.release(client, &taken);
        if matches!(response, ClientResponse::Failure(_)) {
            return;
        }
        pool.on_done(taken.cost.units, taken.since, wanted_ms, now);
        if let Kind::Get(..) | Kind::Page(..) = taken.cost.kind {
            if self.sizes.len() >= KINDS_MAX {
                self.sizes.clear();
            }
            let expected = self.sizes.entry(taken.cost.kind).or_default();
            *expected = response.step_size(0).max(*expected - *expected / DECAY_DIVISOR);
        }
    }

    /// Until when a read asks no further replica, because all replicas are busy: hedges would only add to their work. A few reads hedge
    /// all the same. If one of these ends soon, a single replica is slow, and all reads hedge again.
    pub(crate) fn hedge_at(&self, origin: Origin, now: Instant) -> Option<Instant> {
        let Origin::Client { connection, request } = origin else { return None };
        let taken = self.taken.get(&(connection, request)).filter(|it| !it.may_hedge)?;
        let quickest_ms = self.pools.get(&taken.pool)?.quickest_ms(self.wanted_ms(), now)?;
        Some(taken.since.plus_ms(HEDGE_FACTOR * quickest_ms)).filter(|at| *at > now)
    }

    fn begin(&mut self, asked: Asked, pool: Kind, cost: Cost, now: Instant) -> Admission {
        self.begun += 1;
        let taken =
            Taken { pool, cost, since: now, may_hedge: self.begun.is_multiple_of(HEDGING_ONE_IN) };
        // A faulty client may use the number of a request twice.
        if let Some(earlier) = self.taken.insert(asked.client, taken) {
            self.release(asked.client, &earlier);
        }
        if self.pools.len() >= KINDS_MAX + self.taken.len() {
            self.pools.retain(|_, pool| !pool.is_empty());
        }
        let wanted_ms = self.wanted_ms();
        self.pools.entry(pool).or_default().begin(asked.client, cost.units, wanted_ms, now);
        self.answers_bytes += cost.answer_bytes;
        Admission::Begin(asked)
    }

    fn release(&mut self, client: ClientRequestId, taken: &Taken) -> &mut Pool {
        self.answers_bytes -= taken.cost.answer_bytes;
        let pool = self.pools.entry(taken.pool).or_default();
        pool.end(client, taken.since);
        pool
    }

    /// `None` for requests that are no operations on keys, and for watches, which wait on purpose.
    fn cost(&self, message: &ClientRequest, cluster: &Cluster) -> Option<Cost> {
        let head = message.head()?;
        let (table, level) = (head.table, head.level.map(u16::from));
        let limit_ms = head.deadline_ms.min(cluster.config.deadline_ms_max);
        let passes = match message {
            ClientRequest::Transact(_) => TRANSACTION,
            ClientRequest::ChangeKey(_) | ClientRequest::EditKey(_) => CHANGE,
            _ => ONE_PASS,
        };
        let cost = |kind, units| Cost { kind, units, answer_bytes: 0, limit_ms, passes };
        let kind = match message {
            ClientRequest::ReadLane(_) => return None,
            ClientRequest::Transact(transact) => {
                let units = passes.units * transact.steps.len() + CALL_UNITS;
                return Some(cost(Kind::Call, units));
            }
            ClientRequest::Get(_) => Kind::Get(table, level),
            ClientRequest::Scan(_)
            | ClientRequest::ScanDescending(_)
            | ClientRequest::QueryIndex(_)
            | ClientRequest::Export(_)
            | ClientRequest::ExportIndex(_)
            | ClientRequest::ExportSpan(_) => Kind::Page(table, level),
            _ => {
                let mut bytes = 0;
                message.measure(&mut |_, part_bytes| bytes += part_bytes);
                return Some(cost(Kind::Other(table, level), passes.units + bytes / UNIT_BYTES));
            }
        };
        let known = self.sizes.get(&kind).copied();
        let bytes = known.unwrap_or(UNKNOWN_BYTES);
        let is_large = bytes > cluster.config.answers_bytes_max / SMALL_DIVISOR;
        let units = 1 + known.unwrap_or(0) / UNIT_BYTES;
        Some(Cost { answer_bytes: if is_large { bytes } else { 0 }, ..cost(kind, units) })
    }

    /// A read whose answer alone exceeds the limit for answers begins once it is the only large one.
    fn has_room(
        &self,
        (pool, precedence): (Kind, Precedence),
        cost: Cost,
        cluster: &Cluster,
        now: Instant,
    ) -> bool {
        let fits = cost.answer_bytes == 0
            || self.answers_bytes == 0
            || self.answers_bytes + cost.answer_bytes <= cluster.config.answers_bytes_max;
        let allowed_ms = match precedence {
            // Its limit is only the time that is left, so new requests would always take the room first.
            Precedence::Repeated => self.wanted_ms(),
            Precedence::New if self.queues.contains_key(&(pool, Precedence::Repeated)) => {
                return false;
            }
            Precedence::New => {
                u64::from(cost.limit_ms / cost.passes.limit_divisor) + self.distance_ms()
            }
        };
        let pool = self.pools.get(&pool);
        fits && pool.is_none_or(|pool| pool.has_room(cost.units, allowed_ms, self.wanted_ms(), now))
    }

    fn wanted_ms(&self) -> u64 {
        WANTED_MS + self.distance_ms()
    }

    fn distance_ms(&self) -> u64 {
        ROUND_TRIPS * self.round_trip_ms
    }
}

impl Precedence {
    fn of(message: &ClientRequest) -> Self {
        let is_repeated = match message {
            ClientRequest::ChangeKey(it) => it.is_repeated,
            ClientRequest::EditKey(it) => it.is_repeated,
            ClientRequest::Transact(it) => it.is_repeated,
            _ => false,
        };
        if is_repeated { Self::Repeated } else { Self::New }
    }
}

/// Shortens the time limit of an operation on keys, and returns the former one.
fn deduct(message: &mut ClientRequest, waited_ms: u64) -> Option<u32> {
    let Blank::Head(head) = message.blank() else { return None };
    let left_ms = head.deadline_ms.saturating_sub(u32::try_from(waited_ms).unwrap_or(u32::MAX));
    Some(std::mem::replace(&mut head.deadline_ms, left_ms))
}
