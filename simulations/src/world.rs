//! The world of a run: plays a schedule in a simulated cluster, and shows the checkers what happens there.
//!
//! The machines, the network and the clients' sessions are those of `quoit-simulated-cluster`. The world adds
//! everything that has an intention or an opinion: load, faults, the operator, and the checks. Reports about the
//! liveness of nodes replace gossip; they can be late, different for each node, and wrong.
//!
//! A method that only looks at the cluster gets it as a shared reference.
//!
//! The files:
//! - `layout`: the cluster and the configuration that a schedule asks for;
//! - `events`: what the world has planned for later, and the main loop;
//! - `watcher`: hands each report of the cluster to the files below;
//! - `history`, `processes`: what each machine has been through, and the starts and ends of its node;
//! - `storage`, `responses`: what the checkers see of the storage thread, and of requests and answers;
//! - `load`, `requests`, `changes`, `tables`: operations, changes of
//!   keys in `register` tables, and changes of tables;
//! - `items`: the table with a schema, its SDKs and gateways;
//! - `tracking`: feeds and indexes, their watchers and queries;
//! - `transactions`: calls, their steps, and the states of intents and decisions;
//! - `objects`: the bucket and the ordered table, their clients and workers;
//! - `volumes`, `tenant`: the servers of volumes, and the clients of a table with a quota;
//! - `tasks`: runs the client library and its users in virtual time;
//! - `jobs`, `programs`: the nodes' background jobs, and programs that change their rules or go to the limits;
//! - `parts`: the frozen stores of snapshots;
//! - `access`, `bursts`: changes of the access rules, and requests that only keep nodes busy;
//! - `directories`: data directories that fail;
//! - `shards`: splits, and whether each shard keeps only its own keys;
//! - `faults`, `removal`: planned faults, and the removal of the damage that they leave;
//! - `members`, `operator`, `moments`, `moves`: machines that join and leave, the commands for that,
//!   faults at certain moments of it, and the checks at the end;
//! - `exposure`, `replacements`: which tables a loss may have harmed, and what the operator does about
//!   lost members;
//! - `recovery`: the loss of most voters, and how the cluster continues without them;
//! - `floors`, `hints`, `learners`, `lists`: what the checkers see when a floor is raised, a hint is
//!   deleted, a learner counts, or a write is acknowledged;
//! - `ending`, `quiet`: the final phase, in which the cluster must recover, and then serve all requests;
//! - `outage`, `strain`: last phases with nodes that stay down, with a slow node, or with too many callers;
//! - `copies`: whether the copies of all disks together have all data;
//! - `datacenters`: whether local levels go on while a datacenter is cut off.

mod access;
mod bursts;
mod changes;
mod copies;
mod datacenters;
mod directories;
mod ending;
mod events;
mod exposure;
mod faults;
mod floors;
mod hints;
mod history;
mod items;
mod jobs;
mod layout;
mod learners;
mod lists;
mod load;
mod members;
mod moments;
mod moves;
mod objects;
mod operator;
mod outage;
mod parts;
mod processes;
mod programs;
mod quiet;
mod recovery;
mod removal;
mod replacements;
mod requests;
mod rescaling;
mod responses;
mod shards;
mod storage;
mod strain;
mod tables;
mod tasks;
mod tenant;
mod tracking;
mod transactions;
mod volumes;
mod watcher;

use std::collections::{BTreeMap, BTreeSet};

use quoit_core::ConnectionId;
use quoit_core::handshake::Genesis;
use quoit_ring::{ClusterRecord, HybridTime};
use quoit_session::OperationError;
use quoit_simulated_cluster::Alarm;

use crate::decisions::Decisions;
use crate::invariants::Checks;
use crate::ledger::Ledger;
use crate::plan::Schedule;
use crate::report::Tally;
use events::Event;
use history::{History, Standing};
pub(crate) use layout::layout;
use moments::Moments;
use operator::Operator;
use tables::Tables;

/// The state of one run. Times are virtual, in microseconds since the start of the world.
pub(crate) struct World {
    pub(crate) schedule: Schedule,
    pub(crate) checks: Checks,
    pub(crate) ledger: Ledger,
    pub(crate) tally: Tally,
    /// The history of each machine, by its index.
    histories: Vec<History>,
    /// The events for which the cluster has an alarm.
    planned: BTreeMap<Alarm, Box<dyn Event>>,
    genesis: Genesis,
    operator: Operator,
    moments: Moments,
    /// The newest cluster record that any node has begun to save, as the document on its disk.
    saved_record: Option<ClusterRecord>,
    /// Indexes of the faults that have begun and not ended, each with the number of machines at its beginning.
    lasting: BTreeMap<usize, usize>,
    /// The newest cluster record that any node has adopted.
    record: Option<Box<ClusterRecord>>,
    tables: Tables,
    items: items::ItemUsers,
    tracking: tracking::TrackingUsers,
    transactions: transactions::TransactionUsers,
    objects: objects::ObjectUsers,
    volumes: volumes::VolumeUsers,
    tenant: tenant::Tenant,
    tasks: tasks::Tasks,
    jobs: jobs::Jobs,
    programs: programs::Programs,
    /// The decided states of `register` tables. Only runs with feeds, indexes or transactions follow them.
    decisions: Decisions,
    /// Changes of keys in `register` tables without a result, by operation number.
    key_changes: BTreeMap<u32, changes::KeyChange>,
    /// Start of the load: planned times count from here.
    begun_us: u64,
    unanswered_hand_overs: hints::UnansweredHandOvers,
    accepted_hand_overs: hints::AcceptedHandOvers,
    /// The unanswered reads of `register` tables.
    register_reads: BTreeSet<(ConnectionId, u64)>,
    /// Whether the event that a core is handling is a write, at a member that knows that it was declared dead.
    is_write_at_dead_member: bool,
    /// The greatest floor that any node has ever had.
    floor_max: HybridTime,
    /// The reads of the final phase, by the id of the request.
    final_reads: BTreeMap<u64, ending::FinalRead>,
    cuts: datacenters::Cuts,
    /// The kinds of losses so far.
    losses: Vec<exposure::Loss>,
    /// The error of the planned operation that has failed last.
    last_error: Option<OperationError>,
    /// How far the hybrid time of the last answer to a change was ahead of the first machine's clock.
    lead_ms: u64,
}

impl World {
    /// Creates the world of a schedule. Nothing happens before [`World::begin_forming`].
    pub(crate) fn new(schedule: Schedule) -> Self {
        let initial = schedule.initial_members();
        let histories = (0..schedule.machines.len()).map(|at| {
            let standing = if at < initial { Standing::Inside } else { Standing::Outside };
            History { standing, ..History::default() }
        });
        Self {
            checks: Checks::new(&schedule),
            ledger: Ledger::new(&schedule),
            tally: Tally::default(),
            histories: histories.collect(),
            planned: BTreeMap::new(),
            genesis: layout::genesis(&schedule),
            operator: Operator::new(schedule.seed),
            moments: Moments::default(),
            saved_record: None,
            lasting: BTreeMap::new(),
            record: None,
            tables: Tables::default(),
            items: items::ItemUsers::default(),
            tracking: tracking::TrackingUsers::default(),
            transactions: transactions::TransactionUsers::default(),
            objects: objects::ObjectUsers::default(),
            volumes: Default::default(),
            tenant: Default::default(),
            tasks: Default::default(),
            jobs: Default::default(),
            programs: Default::default(),
            decisions: Decisions::default(),
            key_changes: BTreeMap::new(),
            begun_us: 0,
            unanswered_hand_overs: hints::UnansweredHandOvers::new(),
            accepted_hand_overs: hints::AcceptedHandOvers::new(),
            register_reads: BTreeSet::new(),
            is_write_at_dead_member: false,
            floor_max: HybridTime::ZERO,
            final_reads: BTreeMap::new(),
            cuts: datacenters::Cuts::default(),
            losses: Vec::from_iter(schedule.expects_loss.then_some(exposure::Loss::Anything)),
            last_error: None,
            lead_ms: 0,
            schedule,
        }
    }
}
