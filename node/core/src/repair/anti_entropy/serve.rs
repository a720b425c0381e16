//! The answering side of exchanges and hinted handoff: checks a peer's request, turns it into a request to the
//! storage worker, and turns the worker's result into the answer. Nothing is remembered between requests.
//!
//! [`fence`] decides whether the records of the two nodes allow a request.

mod fence;

use bytes::Bytes;
use quoit_ring::{
    ClusterRecord, ConfigurationNumber, ConflictPolicy, HybridTime, NodeId, Placement, VnodeIndex,
};
use quoit_storage::codec;
use quoit_storage::digest::leaves_of;
use quoit_storage::layout::{StoredKey, vnode_range};
use quoit_storage::store::{
    self, Change, ChangeSearch, Mutation, MutationOutcome, Range, Reconciliation, Row, Saving,
    Scope,
};
use quoit_storage::version::SiblingSet;

use super::{CHANGES_BYTES_MAX, ITEMS_MAX, NODES_MAX, ROW_BYTES_MAX, ROWS_MAX, request_rebuild};
use crate::event::{StorageAnswer, StorageRequest, TreeLevel};
use crate::messages::parts::SET_BYTES_MAX;
use crate::messages::peer::{
    ChangesListed, DifferingRoots, NodesCompared, PeerMessage, Pushed, RangeDifferences,
    Reconciled, Refusal, RepairHead, RootsCompared, out_of_line_values, wire_values,
};
use crate::repair::messages::RepairRow;
use crate::turn::Turn;

/// Maximum number of keys in an answer that are reported as unknown. If there are more, the answer says so with
/// `hides_keys`.
const UNKNOWN_MAX: usize = 256;

/// A peer's request.
pub(crate) enum ExchangeRequest {
    Roots(crate::messages::peer::CompareRoots),
    Nodes(crate::messages::peer::CompareNodes),
    Changes(crate::messages::peer::ListChanges),
    Reconcile(crate::messages::peer::Reconcile),
    Push(crate::messages::peer::Push),
    HandOver(crate::messages::peer::HandOver),
}

/// The kind of a request; it decides the kind of the answer.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    Roots,
    Nodes,
    Changes,
    Reconcile,
    Push,
}

/// Why a request is not served.
pub(crate) enum NotServed {
    /// The two replicas follow different versions of the record.
    OtherRecord,
    /// This replica is being refilled, and takes data only from replicas that know what was deleted.
    Recovering,
    /// No correct node sends such a request.
    Malformed(&'static str),
}

impl Kind {
    /// The answer with which a request of this kind is refused.
    pub(crate) fn refused(self, refusal: Refusal, time: HybridTime) -> PeerMessage {
        match self {
            Self::Roots => RootsCompared { time, result: Err(refusal) }.into(),
            Self::Nodes => NodesCompared { time, result: Err(refusal) }.into(),
            Self::Changes => ChangesListed { time, result: Err(refusal) }.into(),
            Self::Reconcile => Reconciled { time, is_busy: true, result: Err(refusal) }.into(),
            Self::Push => Pushed { time, is_busy: true, result: Err(refusal) }.into(),
        }
    }
}

impl ExchangeRequest {
    /// The virtual nodes whose comparison begins with this request.
    pub(crate) fn first_comparisons(&self) -> &[(VnodeIndex, ConfigurationNumber)] {
        match self {
            Self::Roots(roots) => &roots.vnodes,
            Self::Nodes(_)
            | Self::Changes(_)
            | Self::Reconcile(_)
            | Self::Push(_)
            | Self::HandOver(_) => &[],
        }
    }

    /// Whether the answer waits for this node's share of the time. The last steps of a move do not wait.
    pub(crate) fn is_paced(&self, record: &ClusterRecord) -> bool {
        let vnode = match self {
            Self::Reconcile(message) => message.vnode,
            Self::Push(message) => message.vnode,
            Self::HandOver(_) => return true,
            Self::Roots(_) | Self::Nodes(_) | Self::Changes(_) => return false,
        };
        vnode.0 < record.vnodes.get() && !record.is_joint(vnode)
    }

    /// Whether the peer refills lost data.
    pub(crate) fn is_for_refill(&self) -> bool {
        matches!(self, Self::Reconcile(it) if it.is_refill == Some(true))
    }

    pub(crate) fn head(&self) -> &RepairHead {
        match self {
            Self::Roots(message) => &message.head,
            Self::Nodes(message) => &message.head,
            Self::Changes(message) => &message.head,
            Self::Reconcile(message) => &message.head,
            Self::Push(message) => &message.head,
            Self::HandOver(message) => &message.head,
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Roots(_) => Kind::Roots,
            Self::Nodes(_) => Kind::Nodes,
            Self::Changes(_) => Kind::Changes,
            Self::Reconcile(_) => Kind::Reconcile,
            Self::Push(_) | Self::HandOver(_) => Kind::Push,
        }
    }

    /// Checks a peer's request and turns it into a request to the storage worker. `distrust` tells for which tables of
    /// a virtual node this replica is distrusted.
    pub(crate) fn admit(
        self,
        record: &ClusterRecord,
        own: NodeId,
        from: NodeId,
        distrust: impl Fn(VnodeIndex) -> Option<Scope>,
    ) -> Result<StorageRequest, NotServed> {
        let head = *self.head();
        let check_vnode = |vnode| fence::check_vnode(record, own, &head, vnode);
        match self {
            Self::Roots(message) => fence::admit_roots(record, own, message),
            Self::Nodes(message) => {
                check_vnode(message.vnode)?;
                if message.nodes.len() > NODES_MAX {
                    return Err(NotServed::Malformed("too many nodes of a tree"));
                }
                let level = TreeLevel {
                    placement: head.placement,
                    vnode: message.vnode,
                    floor: message.floor,
                    depth: message.depth,
                    is_moving: record.is_moving_to(from, message.vnode),
                };
                Ok(StorageRequest::CompareNodes { level, theirs: message.nodes })
            }
            Self::Changes(message) => {
                check_vnode(message.vnode)?;
                let count = leaves_of(record.vnodes, message.vnode).len() as u32;
                if !message.leaves.iter().chain([&count]).is_sorted_by(|one, next| one < next) {
                    return Err(NotServed::Malformed("leaves that its tree does not have"));
                }
                Ok(StorageRequest::Changes(ChangeSearch {
                    vnode: message.vnode,
                    placement: head.placement,
                    floor: message.floor,
                    leaves: message.leaves,
                    bytes_max: (message.bytes_max as usize).min(CHANGES_BYTES_MAX),
                }))
            }
            Self::Reconcile(message) => {
                check_vnode(message.vnode)?;
                if message.items.len().max(message.parts.len()) > ITEMS_MAX {
                    return Err(NotServed::Malformed("too many items"));
                }
                let (first, end) = vnode_range(record.vnodes, message.vnode);
                let to = message.to.or_else(|| end.clone());
                let is_inside = message.from >= first
                    && to.as_ref().is_none_or(|to| message.from < *to)
                    && end.is_none_or(|end| to.as_ref().is_some_and(|to| *to <= end));
                if !is_inside {
                    return Err(NotServed::Malformed("a range outside its virtual node"));
                }
                Ok(StorageRequest::Reconcile {
                    range: Range {
                        vnode: message.vnode,
                        placement: head.placement,
                        rescaled: record.rescaled_placements(),
                        floor: message.floor,
                        from: message.from,
                        to,
                        parts: message.parts,
                        newest: message.newest,
                    },
                    items: message.items,
                    rows_max: ROWS_MAX,
                    bytes_max: (message.bytes_max as usize).min(ROW_BYTES_MAX),
                })
            }
            Self::Push(message) => {
                check_vnode(message.vnode)?;
                if message.rows.len() > ROWS_MAX {
                    return Err(NotServed::Malformed("too many rows"));
                }
                fence::check_push(record, from, &message, distrust(message.vnode))?;
                let (vnode, authority) = (message.vnode, message.authority);
                let read = |row: RepairRow| {
                    skipped(record, head.placement, &row.0)
                        .or_else(|| mutation_of(record, vnode, head.placement, row, authority))
                };
                let mutations: Option<Vec<Mutation>> = message.rows.into_iter().map(read).collect();
                let mutations = mutations.ok_or(NotServed::Malformed("an invalid row"))?;
                // A former owner deletes its copy after this answer.
                let is_synced = !record.is_primary(from, vnode, head.placement);
                Ok(StorageRequest::ApplyMany { mutations, saving: Saving::synced_if(is_synced) })
            }
            Self::HandOver(message) => {
                if message.rows.len() > ROWS_MAX {
                    return Err(NotServed::Malformed("too many rows"));
                }
                let mut mutations = Vec::with_capacity(message.rows.len());
                // A fallback deletes its copy after this answer. So rows from a fallback must be synced before the
                // answer, also if the node syncs its log only at intervals.
                let mut is_synced = false;
                for row in message.rows {
                    if let Some(skipped) = skipped(record, head.placement, &row.0) {
                        mutations.push(skipped);
                        continue;
                    }
                    let key = StoredKey::from_bytes(row.0.clone());
                    let vnode = key.map(|key| record.vnodes.vnode_of(key.token()));
                    let vnode = vnode.map_err(|_| NotServed::Malformed("an invalid row"))?;
                    fence::check_handed_over(record, own, (vnode, head.placement), &row)?;
                    let mutation = mutation_of(record, vnode, head.placement, row, None);
                    let mutation = mutation.ok_or(NotServed::Malformed("an invalid row"))?;
                    // Any member may be a fallback in a sloppy table, so the sender need not be a replica of the
                    // virtual node.
                    let table = record.table_by_id(mutation.key.table());
                    is_synced |= !record.is_primary(from, vnode, head.placement);
                    let is_sloppy = table.is_some_and(|table| table.options.sloppy)
                        && record.is_primary(own, vnode, head.placement);
                    // An owner may hold writes for a former owner, and deletes them too.
                    is_synced |= is_sloppy;
                    mutations.push(mutation);
                }
                Ok(StorageRequest::ApplyMany { mutations, saving: Saving::synced_if(is_synced) })
            }
        }
    }
}

/// The merge of a row that a peer has sent. With `authority`, a trusted peer's floor, the merge also applies the
/// peer's deletions. `None` if the row does not belong to the virtual node and placement, or to any table of
/// the record.
pub(crate) fn mutation_of(
    record: &ClusterRecord,
    vnode: VnodeIndex,
    placement: Placement,
    (key, (set, values)): RepairRow,
    authority: Option<HybridTime>,
) -> Option<Mutation> {
    let key = StoredKey::from_bytes(key).ok().filter(|key| !key.is_out_of_line())?;
    let table = record.table_by_id(key.table())?;
    let is_right = table.placement() == placement
        && record.vnodes.vnode_of(key.token()) == vnode
        && record.token(&key.partition()) == key.token();
    if !is_right {
        return None;
    }
    Some(Mutation {
        key,
        placement,
        policy: table.options.policy,
        change: Change::Merge { set: codec::decode(&set).ok()?, rebuild: false, authority },
        values: out_of_line_values(values),
    })
}

/// A mutation that changes nothing, in place of a row of a dropped table. The peer may have read the row before the
/// drop, so the row is no error and the other rows are merged. Every row needs a mutation, because the answer has a
/// result for each row.
fn skipped(record: &ClusterRecord, placement: Placement, key: &Bytes) -> Option<Mutation> {
    let key = StoredKey::from_bytes(key.clone()).ok()?;
    record.is_dropped(key.table()).then(|| Mutation {
        key,
        placement,
        // In a table with this policy, merging an empty set removes nothing.
        policy: ConflictPolicy::Siblings,
        change: Change::Merge { set: SiblingSet::default(), rebuild: false, authority: None },
        values: Vec::new(),
    })
}

/// Whether any of these rows belongs to a table that this node's record does not have yet. That is no error,
/// because the two nodes may follow different versions of the record.
pub(super) fn has_later_table(record: &ClusterRecord, rows: &[RepairRow]) -> bool {
    rows.iter().any(|(key, _)| {
        let key = StoredKey::from_bytes(key.clone());
        key.is_ok_and(|key| key.table() >= record.table_id_next)
    })
}

/// Converts a row into the form in which it is sent.
pub(crate) fn wire_row(row: Row) -> RepairRow {
    (row.key.bytes().clone(), (row.set, wire_values(row.values)))
}

/// The answer to a peer's request, from the result of the storage worker. `None` if the result came too late to be of
/// use; an error if the peer has asked for something that does not exist.
pub(crate) fn answer(
    answer: StorageAnswer,
    time: HybridTime,
    is_busy: bool,
) -> Result<Option<PeerMessage>, &'static str> {
    let message = match answer {
        StorageAnswer::RootsCompared(compared) => {
            let store::RootsCompared { differ, distrusted } = compared;
            RootsCompared { time, result: Ok(DifferingRoots { differ, distrusted }) }.into()
        }
        StorageAnswer::NodesCompared(Some(differ)) => {
            NodesCompared { time, result: Ok(differ) }.into()
        }
        StorageAnswer::NodesCompared(None) => return Err("nodes that its tree does not have"),
        StorageAnswer::Changes(leaves, has_more, _) => {
            ChangesListed { time, result: Ok((leaves, has_more)) }.into()
        }
        StorageAnswer::Reconciled(found) => {
            Reconciled { time, is_busy, result: Ok(differences(found)) }.into()
        }
        StorageAnswer::AppliedMany(outcomes) => {
            let result = Ok(outcomes.iter().map(is_merged).collect());
            Pushed { time, is_busy, result }.into()
        }
        StorageAnswer::NotCommitted(reason) => {
            Pushed { time, is_busy, result: Err(Refusal::Storage(reason)) }.into()
        }
        _ => return Ok(None),
    };
    Ok(Some(message))
}

/// Requests a round for each key whose pushed state a promise forbids here. The sender may be a former owner, and no
/// round would find its state. After the round this replica holds a later one, and so the sender is done with the key.
pub(crate) fn rebuild_blocked(answer: &StorageAnswer, turn: &mut Turn<'_>) {
    let StorageAnswer::AppliedMany(outcomes) = answer else { return };
    for outcome in outcomes {
        if let MutationOutcome::Blocked(key) = outcome {
            request_rebuild(key.clone(), turn.own(), turn);
        }
    }
}

/// Whether the merged row, or a later state of its key, is stored.
pub(crate) fn is_merged(outcome: &MutationOutcome) -> bool {
    match outcome {
        MutationOutcome::Merged(_) | MutationOutcome::Older(_) | MutationOutcome::Incomplete => {
            true
        }
        MutationOutcome::TooManySiblings
        | MutationOutcome::TooLarge
        | MutationOutcome::Corrupt
        | MutationOutcome::Lacks
        | MutationOutcome::Blocked(_)
        | MutationOutcome::Refused(_) => false,
    }
}

fn differences(found: Reconciliation) -> RangeDifferences {
    let (rows, too_large): (Vec<Row>, Vec<Row>) =
        found.rows.into_iter().partition(|row| row.bytes() <= SET_BYTES_MAX);
    let too_large = too_large.into_iter().map(|row| row.key);
    let mut unknown: Vec<Bytes> =
        found.unknown.keys.into_iter().chain(too_large).map(|key| key.bytes().clone()).collect();
    let is_cut = unknown.len() > UNKNOWN_MAX;
    unknown.truncate(UNKNOWN_MAX);
    RangeDifferences {
        rows: rows.into_iter().map(wire_row).collect(),
        unmatched: found.unmatched,
        until: found.until,
        unknown,
        hides_keys: found.unknown.hides_keys || is_cut,
        floor: found.floor,
        is_trusted: found.is_trusted,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use quoit_ring::{ClusterId, RingKey, Table, TableId, TableOptions, VnodeCount, assignment};

    use super::*;
    use crate::messages::peer::HandOver;
    use crate::turn::bench::member;

    /// A record with three members and the table 2. The table 1 was dropped.
    pub(in super::super) fn record() -> ClusterRecord {
        let (vnodes, members) = (VnodeCount::new(1).expect("one"), (1..=3).map(member).collect());
        let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
        let mut record = record.expect("three members");
        let options = TableOptions::default();
        record.tables.push(Table::new(TableId(2), "t", options));
        record.table_id_next = TableId(3);
        record
    }

    #[test]
    fn a_row_of_a_dropped_table_is_skipped_and_the_others_are_merged() {
        let record = record();
        let row = |table, set: &'static [u8]| {
            let key = StoredKey::new(record.token(b"k"), TableId(table), b"k", b"");
            (key.expect("short").bytes().clone(), (Bytes::from_static(set), Vec::new()))
        };
        let head = RepairHead {
            epoch: record.epoch,
            placement: Placement::new(3),
            time: HybridTime::ZERO,
            deadline_ms: 1_000,
            configuration: None,
        };
        // The sets of a dropped table are not even decoded.
        let rows = vec![row(1, b"no set"), row(2, b""), row(1, b"")];
        let request = ExchangeRequest::HandOver(HandOver { head, rows: rows.clone() });
        let Ok(StorageRequest::ApplyMany { mutations, .. }) =
            request.admit(&record, NodeId(1), NodeId(2), |_| None)
        else {
            panic!("the peer has done nothing wrong");
        };
        assert_eq!(mutations.len(), rows.len(), "each is answered");
        let of_table =
            |id| mutations.iter().filter(move |it| it.key.table() == TableId(id)).count();
        assert_eq!((of_table(1), of_table(2)), (2, 1));
    }
}
