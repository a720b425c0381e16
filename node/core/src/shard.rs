//! The state of the work on keys: operations, repair and moves, and the small types that several of these use.
//!
//! Only the handlers in [`crate::node`] see the whole [`Shard`]. They lend each function the parts that it needs:
//!
//! | part | lent to |
//! |---|---|
//! | [`Dots`] | writes, rounds and transactions, which draw dots; handoff and moves, which replace actors |
//! | [`Hints`] | writes, rounds and handoff; read-only to settled time and moves |
//! | [`RegisterKeys`] | rounds |
//! | [`HedgeDelays`] | reads and rounds |
//! | [`BackPressure`] | rounds, and the questions about flags |
//! | [`RaisedFloors`] | settled time; read-only to reads and moves |
//! | [`Pacing`] | anti-entropy, handoff and moves; read-only to garbage collection, the scrub, the cleanup and sweeps |
//! | [`LeftoverVnodes`] | moves; read-only to settled time, the scrub, the cleanup and sweeps |
//! | [`Pending`], the hybrid clock | the [`Outbox`](crate::turn::outbox::Outbox) of each turn |

pub(crate) mod actors;
pub(crate) mod back_pressure;
pub(crate) mod briefly_reserved_keys;
pub(crate) mod dots;
pub(crate) mod fences;
pub(crate) mod foreground;
pub(crate) mod hedge_delay;
pub(crate) mod intent_waits;
pub(crate) mod key_queues;
pub(crate) mod known_writes;
pub(crate) mod leftover_vnodes;
pub(crate) mod operations;
pub(crate) mod pacing;
pub(crate) mod raised_floors;
pub(crate) mod register_keys;
pub(crate) mod reserved_keys;
pub(crate) mod share;
pub(crate) mod states_in_transit;
pub(crate) mod synced_tables;
pub(crate) mod two_step_keys;

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{ClusterRecord, HybridClock, HybridTime, NodeId, VnodeIndex};

use self::back_pressure::BackPressure;
use self::dots::Dots;
use self::hedge_delay::HedgeDelays;
use self::key_queues::KeyQueues;
use self::known_writes::KnownWrites;
use self::leftover_vnodes::LeftoverVnodes;
use self::operations::Operations;
use self::pacing::Pacing;
use self::raised_floors::RaisedFloors;
use self::register_keys::RegisterKeys;
use crate::config::CoreConfig;
use crate::coordinator::unacknowledged::UnacknowledgedWrites;
use crate::feed::due::DueJob;
use crate::feed::past::PastReads;
use crate::feed::publisher::Publishers;
use crate::feed::states::StateTasks;
use crate::feed::sweep::Sweeps;
use crate::feed::sweep::member::SweepQuestions;
use crate::feed::watch::Watches;
use crate::membership::Membership;
use crate::node::Recovered;
use crate::random::Random;
use crate::repair::anti_entropy::AntiEntropy;
use crate::repair::cleanup::Cleanup;
use crate::repair::handoff::Handoff;
use crate::repair::hints::Hints;
use crate::repair::refill::Refill;
use crate::repair::scrub::Scrub;
use crate::repair::settle::Settling;
use crate::time::Instant;
use crate::transaction::{HoldJobs, Transactions};
use crate::turn::disk_watch::DISK_HANGS;
use crate::turn::outbox::Pending;

/// Delay of the first refill after a start, so that the node has connected to its peers. Only used if regular
/// exchanges are switched off.
const FIRST_REFILL_MS: u64 = 5_000;
/// Mixed into the configured seed to give repair a random sequence of its own. So a change in repair does not change
/// the numbers that requests draw.
const REPAIR_SEED: u64 = 0x7265_7061_6972;

/// The owner of all state of the work on keys.
pub(crate) struct Shard {
    // For the outbox.
    pub(crate) clock: HybridClock,
    pub(crate) pending: Pending,

    // The parts that are lent.
    pub(crate) dots: Dots,
    pub(crate) hints: Hints,
    pub(crate) register_keys: RegisterKeys,
    pub(crate) hedge_delays: HedgeDelays,
    pub(crate) floors: RaisedFloors,
    pub(crate) pacing: Pacing,
    pub(crate) leftover_vnodes: LeftoverVnodes,

    // Requests of clients.
    pub(crate) operations: Operations,
    pub(crate) known_writes: KnownWrites,
    /// Requests for keys of `register` tables that wait for a round.
    pub(crate) key_queues: KeyQueues,
    pub(crate) transactions: Transactions,
    pub(crate) holds: HoldJobs,
    /// When the windows of the kept tables are compared with the clock.
    pub(crate) kept_tables_due: Option<crate::time::Instant>,
    pub(crate) unacknowledged_writes: UnacknowledgedWrites,
    /// Peers that have refused to coordinate requests for now, and until when this node forwards none to them.
    pub(crate) avoided: BTreeMap<NodeId, Instant>,
    pub(crate) lease: LeaseRenewal,
    /// The latest failure of the storage, as text for people; `None` once a write has succeeded again.
    pub(crate) storage_problem: Option<String>,

    // Feeds and indexes.
    pub(crate) publishers: Publishers,
    pub(crate) watches: Watches,
    pub(crate) past_reads: PastReads,
    pub(crate) due: DueJob,
    pub(crate) back_pressure: BackPressure,
    pub(crate) synced_tables: synced_tables::SyncedTables,
    pub(crate) sweeps: Sweeps,
    pub(crate) sweep_questions: SweepQuestions,
    pub(crate) state_tasks: StateTasks,

    // Repair and moves.
    pub(crate) anti_entropy: AntiEntropy,
    pub(crate) settling: Settling,
    pub(crate) refill: Refill,
    /// The source of the ids of marks.
    pub(crate) mark_ids: Random,
    pub(crate) handoff: Handoff,
    pub(crate) scrub: Scrub,
    pub(crate) cleanup: Cleanup,
    pub(crate) membership: Membership,
    /// Earliest time of the next exchanges that refill this node, if regular exchanges are switched off.
    pub(crate) refill_at: Instant,
}

impl Shard {
    /// A shard that continues from what the disk holds. `random` is the random sequence of requests.
    pub(crate) fn new(
        config: &CoreConfig,
        (recovered, record): (Recovered, Option<&ClusterRecord>),
        mut random: Random,
        now: Instant,
    ) -> Self {
        let vnodes = record.map_or(config.genesis.vnodes, |record| record.vnodes);
        let mut repair = Random::new(config.seed ^ REPAIR_SEED);
        let mut refill = Refill::default();
        let shard = config.shard;
        let mut list = recovered.distrusted;
        list.retain(|vnode| shard.has(vnode, vnodes));
        refill.begin(list);
        // After a split, the store has a copy of the data of other shards.
        let to_delete: BTreeSet<VnodeIndex> = shard.foreign_vnodes(vnodes).collect();
        Self {
            // The order of these draws decides what each seed of the simulator does.
            operations: Operations::new(random.draw()),
            dots: Dots::new(random),
            anti_entropy: AntiEntropy::new(Random::new(repair.draw()), now),
            settling: Settling::new(Random::new(repair.draw()), now),
            handoff: Handoff::new(config, repair.draw(), now),
            hints: Hints::new(recovered.hints, repair.draw()),
            publishers: Publishers::new(Random::new(repair.draw())),
            mark_ids: Random::new(repair.draw()),

            clock: HybridClock::recover(recovered.lease),
            pending: Pending::new(config.slice_bytes),
            watches: Watches::default(),
            past_reads: PastReads::default(),
            due: DueJob::default(),
            back_pressure: BackPressure::default(),
            synced_tables: Default::default(),
            state_tasks: StateTasks::default(),
            register_keys: RegisterKeys {
                fences: fences::Fences::new(recovered.fences, record, repair.draw(), now),
                ..RegisterKeys::default()
            },
            hedge_delays: HedgeDelays::new(config),
            floors: RaisedFloors::default(),
            pacing: Pacing::new(config),
            cleanup: Cleanup::of(to_delete.clone(), now),
            leftover_vnodes: LeftoverVnodes { to_delete, ..LeftoverVnodes::default() },
            known_writes: KnownWrites::new(config.write_ids_max),
            key_queues: KeyQueues::default(),
            transactions: Transactions::default(),
            holds: HoldJobs::default(),
            kept_tables_due: None,
            unacknowledged_writes: UnacknowledgedWrites::new(config.unacknowledged_writes_max),
            avoided: BTreeMap::new(),
            lease: LeaseRenewal { is_asked: false, wanted: HybridTime::ZERO, not_before: now },
            storage_problem: None,
            refill,
            scrub: Scrub::new(recovered.scrub, now),
            membership: Membership::default(),
            sweeps: Sweeps::default(),
            sweep_questions: SweepQuestions::default(),
            refill_at: now.plus_ms(FIRST_REFILL_MS),
        }
    }

    /// Makes a disk that hangs the problem of the storage, until the disk answers. A failure says more, so it stays.
    pub(crate) fn note_hanging_disk(&mut self) {
        if self.pending.storage.disk_watch.hangs() {
            self.storage_problem.get_or_insert_with(|| DISK_HANGS.to_owned());
        } else {
            self.storage_problem.take_if(|problem| problem == DISK_HANGS);
        }
    }
}

/// The request for a longer lease of hybrid time.
pub(crate) struct LeaseRenewal {
    /// Whether a longer lease is being saved.
    pub(crate) is_asked: bool,
    /// The lease that is being made durable.
    pub(crate) wanted: HybridTime,
    /// Earliest time of the next request, after a lease could not be saved.
    pub(crate) not_before: Instant,
}
