//! The decisions about backups: what is due, what is complete, and what may be deleted. Nothing here does I/O or reads a clock.

use std::collections::BTreeSet;

use quoit_admin::{Shortage, list_text, names_text, parts_by_hold, shortages_of_parts};
use quoit_ring::backup::{BackupTime, LATE_SECONDS_MAX, Schedule};
use quoit_ring::{ClusterRecord, Epoch, NodeId};

use crate::part::Part;

/// Maximum number of parts that wait for their upload. Each keeps files that compactions have replaced.
const PENDING_MAX: usize = 3;
/// Maximum number of tables that the description of a shortage names.
const TABLES_NAMED_MAX: usize = 3;

/// Decides when a node makes a part. It makes each at most once, also across restarts: a node takes no part in a backup
/// whose time has come before its start.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timetable {
    started: BackupTime,
    /// The last scheduled backup that was made or skipped.
    slot: Option<BackupTime>,
    /// The last requested backup that was made or skipped.
    pub(crate) requested: Option<BackupTime>,
}

impl Timetable {
    pub(crate) fn new(started: BackupTime) -> Self {
        Self { started, slot: None, requested: None }
    }

    /// The backup for which the node has to make its part, if any. Call this again afterwards, because two may be due.
    pub(crate) fn due(&mut self, schedule: &Schedule, now: BackupTime) -> Option<BackupTime> {
        let started = self.started;
        let is_timely = |time| time >= started && now.since(time) <= LATE_SECONDS_MAX;
        let (slot, requested) = (schedule.last_slot(now), schedule.requested);
        if self.slot.replace(slot) != Some(slot) && slot > schedule.since && is_timely(slot) {
            return Some(slot);
        }
        let is_new = requested <= now && self.requested.replace(requested) != Some(requested);
        (is_new && is_timely(requested)).then_some(requested)
    }
}

/// The part to give up if too many wait. `pending` ascends. The part `in_use` may be in its upload, and stays.
///
/// The oldest parts stay, because other nodes may have uploaded theirs. The newest one stays, because all nodes have it,
/// however long each of them has been behind.
pub(crate) fn surplus(pending: &[BackupTime], in_use: BackupTime) -> Option<BackupTime> {
    let surplus = pending.iter().rev().skip(1).find(|time| **time != in_use);
    surplus.copied().filter(|_| pending.len() > PENDING_MAX)
}

/// The parts of a backup that a restore uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Choice {
    pub(crate) nodes: Vec<NodeId>,
    /// Why these parts may lack acknowledged writes; `None` if the backup is complete.
    pub(crate) shortage: Option<String>,
}

/// Chooses among the intact parts of a backup. If the cluster has transactions, only parts of the same hold count together.
pub(crate) fn choose(parts: &[Part]) -> Choice {
    let among = |nodes: Vec<NodeId>| {
        choose_by_record(&Vec::from_iter(parts.iter().filter(|it| nodes.contains(&it.node))))
    };
    let groups = parts_by_hold(parts.iter().map(|part| (part.node, &part.record, part.hold)));
    let complete = groups.into_iter().map(among).find(|choice| choice.shortage.is_none());
    complete.unwrap_or_else(|| {
        let nodes: Vec<NodeId> = parts.iter().map(|part| part.node).collect();
        let split =
            "its parts may not fit together, because too few of them were made under one hold";
        Choice { shortage: among(nodes.clone()).shortage.or(Some(split.to_owned())), nodes }
    })
}

/// Chooses among parts that split no transaction.
///
/// A restore follows the latest cluster record in its parts. A part that arrives last may have a later record than the
/// others, with further replicas or without a table that was dropped. It must not spoil a backup that was complete, because
/// earlier backups may have been deleted by then. So the parts up to each version of the record are tried.
fn choose_by_record(parts: &[&Part]) -> Choice {
    let epochs: BTreeSet<Epoch> = parts.iter().map(|part| part.record.epoch).collect();
    let mut best: Option<(Vec<NodeId>, &ClusterRecord)> = None;
    let mut last_shortage = "no part of it can be used".to_owned();
    for epoch in epochs {
        let some: Vec<&Part> =
            parts.iter().copied().filter(|part| part.record.epoch <= epoch).collect();
        let latest = some.iter().find(|part| part.record.epoch == epoch);
        let record = &latest.expect("each epoch is that of a part").record;
        let keeps_tables = |(_, earlier): &(_, &ClusterRecord)| {
            earlier
                .visible_tables()
                .all(|it| record.table_by_id(it.id).is_some_and(|it| !it.is_kept()))
        };
        match shortage(&some, record) {
            Some(text) => last_shortage = text,
            None if best.as_ref().is_none_or(keeps_tables) => {
                best = Some((some.iter().map(|part| part.node).collect(), record));
            }
            None => {}
        }
    }
    match best {
        Some((nodes, _)) => Choice { nodes, shortage: None },
        None => Choice {
            nodes: parts.iter().map(|part| part.node).collect(),
            shortage: Some(last_shortage),
        },
    }
}

/// Why these parts may lack a write that was acknowledged before the backup's time. `latest` is their latest record.
fn shortage(parts: &[&Part], latest: &ClusterRecord) -> Option<String> {
    let part_of = |node| parts.iter().find(|part| part.node == node);
    let records = parts.iter().map(|part| (part.node, &part.record)).collect();
    let shortages = shortages_of_parts(records, |node, vnode, placement| {
        part_of(node).is_some_and(|part| !part.distrust.concerns(vnode, placement))
    });
    if !shortages.is_empty() {
        return Some(describe(&shortages));
    }
    // A node that is cut off makes its parts too, by a record of any age. Only the voters know that there is no later record,
    // with tables that these parts lack.
    let absent = latest.voters.iter().copied().filter(|voter| part_of(*voter).is_none());
    let absent: Vec<NodeId> = absent.collect();
    (2 * absent.len() >= latest.voters.len()).then(|| {
        format!(
            "it needs the parts of a majority of the voters, which know all tables, and lacks {}",
            list_text(&absent)
        )
    })
}

fn describe(shortages: &[Shortage]) -> String {
    let mut tables: Vec<String> =
        shortages.iter().take(TABLES_NAMED_MAX).map(|it| it.table.clone()).collect();
    if shortages.len() > tables.len() {
        tables.push(format!("{} more", shortages.len() - tables.len()));
    }
    let nodes: BTreeSet<NodeId> =
        shortages.iter().flat_map(|it| it.lacking.keys()).copied().collect();
    format!(
        "acknowledged writes to {} may be only on {}, whose parts are missing, unusable, or were made during a refill, after a loss, or without a disk",
        names_text(&tables),
        list_text(&Vec::from_iter(nodes))
    )
}

/// Decides which backups are deleted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retention {
    pub(crate) now: BackupTime,
    pub(crate) keep_seconds: u64,
    pub(crate) newest_complete: Option<BackupTime>,
}

impl Retention {
    /// Whether the backup with this time goes. The newest complete backup never does, however old it is.
    pub(crate) fn is_expired(&self, time: BackupTime) -> bool {
        self.now.since(time) > self.keep_seconds && Some(time) < self.newest_complete
    }
}

/// Whether a backup's time has come, as far as clocks agree. A backup from the future was made under a wrong clock, and must
/// not pass for the newest one.
pub fn has_come(time: BackupTime, now: BackupTime) -> bool {
    time.since(now) <= LATE_SECONDS_MAX
}

/// Whether a node may delete the object of a file.
///
/// A file that the node still has may be part of its next backup. A deletion that has timed out may take effect at any later
/// time, and would then hit that backup. A file that the node has deleted is safe, because no later backup can use it.
pub(crate) fn is_garbage(is_named_by_manifest: bool, is_on_node: bool) -> bool {
    !is_named_by_manifest && !is_on_node
}

#[cfg(test)]
mod tests;
