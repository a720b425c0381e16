//! The checkers: one file for each invariant of `internals/invariants.md`, used while a run goes on
//! or at its end. An invariant without a checker is reported as pending, with the reason.
//!
//! A checker must never report a violation that is none, because a failing seed stops all work. So
//! each one judges only what must hold under the faults of its run, and its documentation says what
//! it leaves out. The bugs in `planted/` show that the checkers still find real bugs.

pub(crate) mod acknowledged;
pub(crate) mod actors;
pub(crate) mod bounds;
pub(crate) mod by_shard;
pub(crate) mod conditions;
pub(crate) mod contexts;
pub(crate) mod convergence;
pub(crate) mod crashes;
pub(crate) mod cuts;
pub(crate) mod digests;
pub(crate) mod dots;
pub(crate) mod endings;
pub(crate) mod events;
pub(crate) mod expiry;
pub(crate) mod floors;
pub(crate) mod fsyncs;
pub(crate) mod global_indexes;
pub(crate) mod hints;
pub(crate) mod idempotency;
pub(crate) mod items;
pub(crate) mod lines;
pub(crate) mod lists;
pub(crate) mod local_indexes;
pub(crate) mod losses;
pub(crate) mod merges;
pub(crate) mod monotonic;
pub(crate) mod moves;
pub(crate) mod numbers;
pub(crate) mod objects;
pub(crate) mod outboxes;
pub(crate) mod owners;
pub(crate) mod progress;
pub(crate) mod promises;
pub(crate) mod reads;
pub(crate) mod records;
pub(crate) mod refused;
pub(crate) mod retries;
pub(crate) mod revocations;
pub(crate) mod serial;
pub(crate) mod settling;
pub(crate) mod snapshots;
pub(crate) mod stamps;
pub(crate) mod states;
pub(crate) mod sums;
pub(crate) mod tables;
pub(crate) mod tries;
pub(crate) mod volumes;

use quoit_ring::ConflictPolicy;
use quoit_storage::version::{Dot, SiblingSet, Version};

use crate::plan::Schedule;

/// The result of the checks of one invariant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Number of checks.
    pub checks: u64,
    /// Description of the first violation.
    pub violation: Option<String>,
}

impl Verdict {
    /// Counts a check, and keeps the description of the first violation.
    pub(crate) fn expect(&mut self, holds: bool, text: impl FnOnce() -> String) {
        self.checks += 1;
        if !holds && self.violation.is_none() {
            self.violation = Some(text());
        }
    }
}

/// Whether a replica that holds this set knows of a write: it holds the write, or has replaced it.
pub(crate) fn knows(set: &SiblingSet, dot: Dot, policy: ConflictPolicy) -> bool {
    set.holds(dot)
        || set.vector().has_seen(dot)
        || (policy.keeps_one() && set.greatest_dot() > Some(dot))
}

/// Whether a replica that holds this set knows of a version: it knows of the write, or holds the same
/// content. In a `register` table, a node may write the same content again under a later dot.
pub(crate) fn knows_version(set: &SiblingSet, version: &Version, policy: ConflictPolicy) -> bool {
    let is_same = |held: &Version| held.content == version.content;
    knows(set, version.dot, policy)
        || (policy == ConflictPolicy::Register && set.versions().iter().any(is_same))
}

/// One invariant in the report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// Number of the invariant in `internals/invariants.md`.
    pub number: u8,
    /// Short form of the invariant.
    pub says: &'static str,
    /// The result; or the reason why the invariant is not checked.
    pub verdict: Result<Verdict, &'static str>,
}

/// The checkers of a run.
#[derive(Default)]
pub(crate) struct Checks {
    pub(crate) acknowledged: Verdict,
    pub(crate) dots: dots::Dots,
    pub(crate) actors: actors::Actors,
    pub(crate) contexts: Verdict,
    pub(crate) merges: merges::Merges,
    pub(crate) reads: Verdict,
    pub(crate) monotonic: Verdict,
    pub(crate) refused: Verdict,
    pub(crate) owners: owners::Owners,
    pub(crate) records: records::Records,
    pub(crate) digests: digests::DigestCheck,
    pub(crate) convergence: Verdict,
    pub(crate) crashes: crashes::Crashes,
    pub(crate) floors: floors::Floors,
    pub(crate) hints: Verdict,
    pub(crate) losses: losses::Losses,
    pub(crate) fsyncs: fsyncs::Fsyncs,
    pub(crate) bounds: bounds::Bounds,
    pub(crate) conditions: Verdict,
    pub(crate) expiry: Verdict,
    pub(crate) tables: tables::Tables,
    pub(crate) settling: Verdict,
    pub(crate) moves: Verdict,
    pub(crate) lists: Verdict,
    pub(crate) register_lines: Verdict,
    pub(crate) sums: sums::Sums,
    pub(crate) cuts: Verdict,
    pub(crate) promises: promises::Promises,
    pub(crate) progress: Verdict,
    pub(crate) revocations: revocations::Revocations,
    pub(crate) items: items::ItemHistory,
    pub(crate) events: Verdict,
    pub(crate) numbers: numbers::Numbers,
    pub(crate) outboxes: Verdict,
    pub(crate) global_indexes: Verdict,
    pub(crate) local_indexes: Verdict,
    pub(crate) states: Verdict,
    pub(crate) stamps: Verdict,
    pub(crate) tries: tries::Tries,
    pub(crate) serial: serial::Serial,
    pub(crate) calls: Verdict,
    pub(crate) endings: Verdict,
    pub(crate) snapshots: Verdict,
    pub(crate) shards: Verdict,
    pub(crate) stopped: Verdict,
    pub(crate) objects: objects::ObjectChecks,
    pub(crate) quotas: Verdict,
    pub(crate) jobs: Verdict,
    pub(crate) rules: Verdict,
    pub(crate) limits: Verdict,
    pub(crate) outages: Verdict,
    pub(crate) slow_nodes: Verdict,
    pub(crate) overload: Verdict,
    pub(crate) restores: Verdict,
    pub(crate) names: Verdict,
    pub(crate) volumes: volumes::VolumeChecks,
}

impl Checks {
    pub(crate) fn new(schedule: &Schedule) -> Self {
        Self {
            owners: owners::Owners::new(schedule),
            promises: promises::Promises::new(schedule),
            ..Self::default()
        }
    }

    /// Each invariant with its number, its short form and its result.
    fn checked(&self) -> [(u8, &'static str, &Verdict); 70] {
        [
            (1, "an acknowledged write is present or superseded", &self.acknowledged),
            (2, "a dot names one write, an actor belongs to one process", &self.dots.verdict),
            (3, "a context covers what was returned, for its key only", &self.contexts),
            (4, "merge is commutative, associative, idempotent", &self.merges.verdict),
            (5, "a strict read includes every earlier write, nothing invented", &self.reads),
            (6, "reads with a majority R never go backwards", &self.monotonic),
            (7, "a write that was certainly not done is never read", &self.refused),
            (8, "every vnode has N distinct owners, on distinct racks", &self.owners.verdict),
            (9, "one version of the record, one content", &self.records.verdict),
            (10, "a write during a change of owners is durable in both lists", &self.lists),
            (11, "every hint is delivered or counted as dropped", &self.hints),
            (12, "a digest equals the digest of the stored data", &self.digests.verdict),
            (13, "after the faults, replicas become equal and repairs end", &self.convergence),
            (14, "nothing that was deleted before a floor comes back", &self.floors.verdict),
            (15, "after a crash, everything that was synced is there", &self.crashes.verdict),
            (16, "no acknowledgement after a failed fsync", &self.fsyncs.verdict),
            (17, "every queue and version vector keeps its bound", &self.bounds.verdict),
            (18, "a replica that lost data counts only after its refill", &self.losses.verdict),
            (20, "a condition on a context holds only for an unchanged key", &self.conditions),
            (21, "a value expires at its time", &self.expiry),
            (22, "a table disappears only by a drop that meant this table", &self.tables.verdict),
            (23, "settled time advances while all nodes are available", &self.settling),
            (24, "changes of members end, and leave nothing behind", &self.moves),
            (25, "the changes of a key in a register table form one line", &self.register_lines),
            (26, "local levels go on while datacenters cannot reach each other", &self.cuts),
            (27, "nodes keep their promises in register tables", &self.promises.verdict),
            (28, "requests do not fail without need", &self.progress),
            (29, "an acknowledged revocation reaches every member", &self.revocations.verdict),
            (30, "a call takes effect once, and each item is linearizable", &self.items.calls),
            (31, "after a pass, each item expires as its schema says", &self.items.expiry),
            (32, "a key's events are its writes, each once and in order", &self.events),
            (33, "a number of a lane names one event, without gaps", &self.numbers.verdict),
            (34, "after the faults, no event waits and no sweep is left", &self.outboxes),
            (35, "a global index equals its table, nothing invented", &self.global_indexes),
            (36, "a local query returns every item that does not change", &self.local_indexes),
            (37, "the states in a feed never go back, and miss no write", &self.states),
            (38, "background rounds change no context", &self.stamps),
            (39, "a committed try changes each key once, any other try none", &self.tries.effects),
            (
                40,
                "transactions and single operations are strictly serializable",
                &self.serial.verdict,
            ),
            (41, "an idempotency id commits once, and its answers are true", &self.calls),
            (42, "the intents of an open try stay", &self.tries.intents),
            (43, "a decision stays until its intents are released", &self.tries.decisions),
            (44, "after the faults, no intent and no unfinished decision is left", &self.endings),
            (45, "a restored snapshot has each transaction wholly or not at all", &self.snapshots),
            (46, "each shard works on its own keys, and keeps no others", &self.shards),
            (47, "a shard without its directory uses no store", &self.stopped),
            (48, "each live key of an ordered table has its entry", &self.objects.entries),
            (
                49,
                "a scan returns each key that is live throughout it, in order",
                &self.objects.scans,
            ),
            (50, "after the faults, no surplus entry is left", &self.objects.surplus),
            (51, "objects and ordered keys are linearizable, and whole", &self.objects.lines),
            (52, "every chunk that a manifest names is readable", &self.objects.chunks),
            (
                53,
                "a listing has each object that exists throughout it, in order",
                &self.objects.listings,
            ),
            (54, "a reader that extends the grace period loses no chunk", &self.objects.readers),
            (55, "after the faults, no dead chunk is left", &self.objects.space),
            (
                56,
                "coded chunks survive the loss of any m seats, and marks end",
                &self.objects.fragments,
            ),
            (57, "a complete snapshot has the chunks of its manifests", &self.objects.snapshots),
            (
                59,
                "a table keeps to its quota, which refuses no other table and no deletion",
                &self.quotas,
            ),
            (
                60,
                "a volume is a prefix of its writes, with all flushed ones",
                &self.volumes.prefixes,
            ),
            (61, "a fenced writer changes nothing", &self.volumes.fences),
            (62, "a snapshot of a volume never changes", &self.volumes.snapshots),
            (63, "after the faults, no dead piece is left", &self.volumes.space),
            (
                64,
                "a complete snapshot of the cluster has a prefix of each volume",
                &self.volumes.backups,
            ),
            (65, "after the faults, each background job finishes", &self.jobs),
            (66, "a rule that has ended deletes nothing", &self.rules),
            (67, "what is within the limits is stored and indexed", &self.limits),
            (68, "keys with a majority are served while others have none", &self.outages),
            (69, "a restore to a point in time is a consistent cut", &self.restores),
            (70, "clients follow a name to another table", &self.names),
            (71, "one slow node fails no request", &self.slow_nodes),
            (72, "more callers never mean less work done", &self.overload),
        ]
    }

    /// Whether any invariant was violated.
    pub(crate) fn is_violated(&self) -> bool {
        self.checked().iter().any(|(_, _, verdict)| verdict.violation.is_some())
    }

    /// The lines of the report, by the number of the invariant.
    pub(crate) fn lines(&self) -> Vec<Line> {
        let checked = self.checked().into_iter().map(|(number, says, verdict)| Line {
            number,
            says,
            verdict: Ok(verdict.clone()),
        });
        let pending = |(number, says, reason)| Line { number, says, verdict: Err(reason) };
        let mut lines: Vec<Line> = checked.chain(PENDING.into_iter().map(pending)).collect();
        lines.sort_by_key(|line| line.number);
        lines
    }
}

/// Invariants without a checker here, and the reason.
const PENDING: [(u8, &str, &str); 2] = [
    (19, "the same seed gives the same trace", "the crate's tests run seeds twice and compare"),
    (58, "losses are as rare as calculated", "see `experiment durability`"),
];
