//! The cleanup: has the store remove the data of dropped tables, and of virtual nodes that this node has handed over or that
//! belong to another shard.
//!
//! The store masks large tables at once, and deletes the rest key by key. This module decides when a pass begins, and how
//! fast it goes. Nothing is saved: after a start, a pass finds what is left.
//!
//! A new record may give a virtual node back to this node during a pass. So each step names what is unwanted at that moment.
//! The storage worker keeps the order of its requests: keys that this node copies later are merged after the step.

use std::collections::BTreeSet;

use quoit_ring::{ClusterRecord, TableId, VnodeIndex};
use quoit_storage::store::{Cleaned, CleanupPosition, Scrubbed, Unwanted};

use crate::cluster::Cluster;
use crate::config::CoreConfig;
use crate::event::{CoreTask, StorageRequest};
use crate::shard::leftover_vnodes::LeftoverVnodes;
use crate::shard::pacing::Pacing;
use crate::shard::share::Work;
use crate::time::Instant;
use crate::turn::Turn;

/// Time between the beginnings of two passes for virtual nodes, in milliseconds. A move hands them over one by one, and each
/// mask empties the caches of the store.
const GATHER_MS: u64 = 15_000;
/// Pause after a step that has only asked for masks, in milliseconds. On a full disk, many such steps follow each other.
const MASK_PAUSE_MS: u64 = 100;
/// Pause after a failed step, in milliseconds.
const RETRY_MS: u64 = 1_000;

/// The cleanup of this node.
#[derive(Default)]
pub(crate) struct Cleanup {
    /// The tables of the last record; `None` before the first one.
    tables: Option<BTreeSet<TableId>>,
    /// The virtual nodes to delete, at the last look at the moves.
    vnodes: BTreeSet<VnodeIndex>,
    /// When the next pass may begin; `None` if none is needed.
    due_at: Option<Instant>,
    /// The dropped tables that the next pass searches in any case.
    dropped: BTreeSet<TableId>,
    /// When the last pass began.
    began: Option<Instant>,
    pass: Option<Pass>,
    /// Number of keys of dropped tables that were removed since the start.
    pub(crate) dropped_keys: u64,
}

struct Pass {
    /// The virtual nodes that were to be deleted when the pass began.
    vnodes: BTreeSet<VnodeIndex>,
    position: CleanupPosition,
    /// `None` while the storage worker has a step.
    next_at: Option<Instant>,
}

impl Cleanup {
    /// The cleanup of a node that has just started, and knows that it does not need these virtual nodes.
    pub(crate) fn of(vnodes: BTreeSet<VnodeIndex>, now: Instant) -> Self {
        Self { due_at: (!vnodes.is_empty()).then_some(now), vnodes, ..Self::default() }
    }

    /// When [`Cleanup::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.pass.as_ref().map_or(self.due_at, |pass| pass.next_at)
    }

    /// Follows the tables of the record in force.
    pub(crate) fn on_record(&mut self, record: &ClusterRecord, now: Instant) {
        let tables: BTreeSet<TableId> = record.tables.iter().map(|table| table.id).collect();
        let has_dropped = match &self.tables {
            Some(known) => {
                self.dropped.extend(known.difference(&tables));
                !self.dropped.is_empty()
            }
            // Ids count up from 1. The store knows whether the missing tables have left anything.
            None => tables.len() + 1 < record.table_id_next.0 as usize,
        };
        if has_dropped {
            self.due_at = Some(now);
        }
        self.tables = Some(tables);
    }

    /// Follows the virtual nodes that this node has handed over. Call this after each change of [`LeftoverVnodes::to_delete`]: a
    /// virtual node that returns to this node for a moment, and is given up again, has new keys to delete.
    pub(crate) fn on_moves(&mut self, turn: &Turn<'_>, leftover_vnodes: &LeftoverVnodes) {
        if !leftover_vnodes.to_delete.is_subset(&self.vnodes) {
            self.gather(&turn.cluster.config, turn.instant());
        }
        self.vnodes.clone_from(&leftover_vnodes.to_delete);
    }

    /// Takes what the scrub has found: late writes, and keys that damage had hidden.
    pub(crate) fn on_scrubbed(&mut self, found: &Scrubbed, turn: &Turn<'_>) {
        if !found.dropped.is_empty() || !found.foreign.is_empty() {
            self.dropped.extend(&found.dropped);
            self.gather(&turn.cluster.config, turn.instant());
        }
    }

    /// Has a pass begin, but not soon after the last one.
    fn gather(&mut self, config: &CoreConfig, now: Instant) {
        let earliest = self.began.map(|began| began.plus_ms(GATHER_MS.min(config.leftover_ms)));
        self.due_at.get_or_insert(earliest.unwrap_or(now).max(now));
    }

    /// Asks for the next step.
    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>) {
        let now = turn.instant();
        let pass = self.pass.get_or_insert_with(|| {
            (self.due_at, self.began) = (None, Some(now));
            let position = CleanupPosition::Start(std::mem::take(&mut self.dropped));
            Pass { vnodes: self.vnodes.clone(), position, next_at: None }
        });
        let Some(record) = turn.cluster.consensus.current().filter(|_| !turn.is_storage_full())
        else {
            pass.next_at = Some(now.plus_ms(RETRY_MS));
            return;
        };
        pass.next_at = None;
        // `unwanted` adds the virtual nodes of other shards. They are most of the ring, and need no check in each step.
        pass.vnodes.retain(|vnode| turn.cluster.has(*vnode) && self.vnodes.contains(vnode));
        let unwanted = Box::new(unwanted(record, turn.cluster, &pass.vnodes));
        let request = StorageRequest::Clean { unwanted, position: pass.position.clone() };
        turn.outbox.ask_storage_for_core(CoreTask::Cleanup, request);
    }

    /// The storage worker has answered a step; with `None` if it has failed.
    pub(crate) fn on_cleaned(&mut self, cleaned: Option<Cleaned>, pacing: &Pacing, now: Instant) {
        let Some(pass) = &mut self.pass else { return };
        let Some(Cleaned { next, dropped_keys }) = cleaned else {
            pass.next_at = Some(now.plus_ms(RETRY_MS));
            return;
        };
        self.dropped_keys += dropped_keys;
        match next {
            Some(same) if same == pass.position => pass.next_at = Some(now.plus_ms(MASK_PAUSE_MS)),
            Some(next) => {
                pass.position = next;
                pass.next_at = Some(pacing.share.ready_at(Work::GarbageCollection, now));
            }
            None => self.pass = None,
        }
    }
}

/// What a node does not need under a record. `to_delete` may follow an earlier record, so the virtual nodes are left out in
/// which the node has a seat again, or is to get one.
pub(super) fn unwanted(
    record: &ClusterRecord,
    cluster: &Cluster,
    to_delete: &BTreeSet<VnodeIndex>,
) -> Unwanted {
    let (mut vnodes, own) = (to_delete.clone(), cluster.own());
    vnodes.retain(|vnode| !record.has_seat(own, *vnode));
    record.moves_to(own).for_each(|it| _ = vnodes.remove(&it.vnode));
    let vnodes = cluster.shard().foreign_vnodes(record.vnodes).chain(vnodes).collect();
    let tables = record.tables.iter().map(|table| table.id).collect();
    Unwanted { tables, table_id_next: record.table_id_next, vnodes }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quoit_ring::layout::{Layout, Move};
    use quoit_ring::{ClusterId, NodeId, RingKey, Table, TableOptions, VnodeCount, assignment};

    use super::*;
    use crate::turn::bench::{Bench, OWN, member};

    /// Four members, eight virtual nodes with three owners each, and the tables 1 and 2.
    fn record() -> ClusterRecord {
        let members = (1..=4).map(member).collect();
        let vnodes = VnodeCount::new(8).expect("a power of two");
        let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
        let mut record = record.expect("four members");
        let table = |id, name| Table::new(TableId(id), name, TableOptions::default());
        record.tables = vec![table(1, "t"), table(2, "u")];
        record.table_id_next = TableId(3);
        record.layout = Some(Layout::default());
        record
    }

    fn without_seat(record: &ClusterRecord, own: NodeId) -> Vec<VnodeIndex> {
        record.vnodes.all().filter(|vnode| !record.has_seat(own, *vnode)).collect()
    }

    /// Has the next step asked for when it is due, and answers it. Returns its virtual nodes and its position.
    fn step(
        cleanup: &mut Cleanup,
        bench: &mut Bench,
        answer: Option<Option<CleanupPosition>>,
    ) -> (Vec<VnodeIndex>, CleanupPosition) {
        bench.at_ms += cleanup.next_deadline().expect("a step is due").ms_since(bench.now());
        bench.call(|_, turn| cleanup.on_deadline(turn));
        let asked = bench.asked();
        let [StorageRequest::Clean { unwanted, position }] = &asked[..] else {
            panic!("{asked:?}")
        };
        assert_eq!(cleanup.next_deadline(), None, "one step at a time");
        let cleaned = answer.map(|next| Cleaned { next, dropped_keys: 1 });
        cleanup.on_cleaned(cleaned, &bench.state.pacing, bench.now());
        (unwanted.vnodes.iter().copied().collect(), position.clone())
    }

    #[test]
    fn keys_are_deleted_only_where_the_node_has_no_seat_and_gets_none() {
        let (mut record, own) = (record(), OWN);
        let [back, gone] = without_seat(&record, own)[..] else { panic!("it has six of eight") };
        let learned = Move { vnode: back, seat: 0, to: 3, is_joint: false };
        record.layout = Some(Layout { moves: vec![learned], ..Layout::default() });
        let cluster = Bench::new(record.clone()).cluster;
        assert_eq!(
            unwanted(&record, &cluster, &record.vnodes.all().collect()).vnodes,
            [gone].into()
        );
    }

    #[test]
    fn a_drop_during_a_pass_gets_a_pass_of_its_own_and_a_failed_step_is_repeated() {
        let (mut bench, mut cleanup, mut record) =
            (Bench::new(record()), Cleanup::default(), record());
        cleanup.on_record(&record, bench.now());
        assert_eq!(cleanup.next_deadline(), None, "no table was ever dropped");
        let start = |id| CleanupPosition::Start([TableId(id)].into());
        let middle = CleanupPosition::Vnodes(Bytes::new());
        record.tables.pop();
        cleanup.on_record(&record, bench.now());
        assert_eq!(step(&mut cleanup, &mut bench, None).1, start(2));
        assert_eq!(step(&mut cleanup, &mut bench, Some(Some(middle.clone()))).1, start(2));
        record.tables.pop();
        cleanup.on_record(&record, bench.now());
        assert_eq!(step(&mut cleanup, &mut bench, Some(None)).1, middle);
        assert_eq!(step(&mut cleanup, &mut bench, Some(None)).1, start(1));
        assert_eq!((cleanup.next_deadline(), cleanup.dropped_keys), (None, 3));

        let mut restarted = Cleanup::default();
        restarted.on_record(&record, bench.now());
        assert_eq!(restarted.next_deadline(), Some(bench.now()));
    }

    #[test]
    fn virtual_nodes_are_gathered_and_one_that_returns_is_spared_until_the_next_pass() {
        let (mut bench, mut cleanup) = (Bench::new(record()), Cleanup::default());
        let [one, other] = without_seat(&record(), OWN)[..] else { panic!("six of eight") };
        let follow = |cleanup: &mut Cleanup, bench: &mut Bench, vnodes: &[VnodeIndex]| {
            bench.state.leftover_vnodes.to_delete = vnodes.iter().copied().collect();
            bench.call(|state, turn| cleanup.on_moves(turn, &state.leftover_vnodes));
        };
        let (began_ms, goes_on) = (bench.at_ms, Some(Some(CleanupPosition::End)));
        follow(&mut cleanup, &mut bench, &[one]);
        assert_eq!(step(&mut cleanup, &mut bench, goes_on).0, [one]);
        follow(&mut cleanup, &mut bench, &[other]);
        assert_eq!(step(&mut cleanup, &mut bench, Some(None)).0, []);
        follow(&mut cleanup, &mut bench, &[one, other]);
        assert_eq!(step(&mut cleanup, &mut bench, Some(None)).0, [one, other]);
        assert_eq!((bench.at_ms - began_ms, cleanup.next_deadline()), (GATHER_MS, None));
    }
}
