//! Which requests are served while the record changes.
//!
//! There may be a new version of the record every second, so the two nodes need not follow the same one. Instead:
//!
//! - **A virtual node must have the same configuration number at both nodes.** Only then do the two agree on its
//!   owners. Another number, or a table that this node does not know yet, is no error: one of the two nodes is about to
//!   follow a newer record.
//! - **This node must be an owner**, in the old list of a joint configuration. The peer may be any member: learners
//!   copy data, and former owners give back what the owners lack.
//! - **With `register` tables, this node must follow the peer's record or a later one.** The peer may have lost its data,
//!   and with it promises that it had made. Once this node follows the record that names the loss, it refuses the steps
//!   of all rounds that rely on such promises. So the peer gets every state that such a round has stored here.
//! - **Only owners say what was deleted.** A learner or a former owner may hold items that were deleted and
//!   garbage-collected long ago. An owner that is trusted refuses them, because they are not above its floor. An owner
//!   that is being refilled would accept them, so it takes nothing from such peers.

use quoit_ring::{ClusterRecord, NodeId, Placement, VnodeIndex};
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{Root, Scope};

use super::{NotServed, has_later_table};
use crate::event::StorageRequest;
use crate::messages::peer::{CompareRoots, Push, RepairHead};
use crate::repair::anti_entropy::ROOTS_MAX;
use crate::repair::messages::RepairRow;

const NO_VNODE: NotServed = NotServed::Malformed("a virtual node that does not exist");

/// Whether a peer has to wait until this node follows its record.
fn is_behind(record: &ClusterRecord, head: &RepairHead) -> bool {
    record.epoch < head.epoch && record.has_registers()
}

/// Checks a request about a single virtual node.
pub(super) fn check_vnode(
    record: &ClusterRecord,
    own: NodeId,
    head: &RepairHead,
    vnode: VnodeIndex,
) -> Result<(), NotServed> {
    if vnode.0 >= record.vnodes.get() {
        return Err(NO_VNODE);
    }
    let is_same =
        head.configuration == Some(record.configuration(vnode)) && !is_behind(record, head);
    match is_same && record.is_primary(own, vnode, head.placement) {
        true => Ok(()),
        false => Err(NotServed::OtherRecord),
    }
}

/// Admits a comparison of roots.
///
/// The roots of a virtual node must differ if it has another configuration number here. Equal roots would tell the peer
/// that it has everything that an owner holds, but the two do not agree on the owners. The next step is refused then.
pub(super) fn admit_roots(
    record: &ClusterRecord,
    own: NodeId,
    message: CompareRoots,
) -> Result<StorageRequest, NotServed> {
    let CompareRoots { head, roots, vnodes, .. } = message;
    // Without virtual nodes, the peer runs the previous release, and does not follow the reshaped record yet.
    if vnodes.is_empty() || is_behind(record, &head) {
        return Err(NotServed::OtherRecord);
    }
    if vnodes.len() != roots.len() || vnodes.len() > ROOTS_MAX {
        return Err(NotServed::Malformed("another number of roots than of virtual nodes"));
    }
    if vnodes.iter().any(|(vnode, _)| vnode.0 >= record.vnodes.get()) {
        return Err(NO_VNODE);
    }
    let theirs = vnodes.iter().zip(roots).map(|((vnode, configuration), (floor, hash))| {
        let is_same = *configuration == record.configuration(*vnode)
            && record.is_primary(own, *vnode, head.placement);
        Root { floor, hash: if is_same { hash } else { !hash }, is_trusted: true }
    });
    Ok(StorageRequest::CompareRoots {
        placement: head.placement,
        theirs: theirs.collect(),
        vnodes: vnodes.iter().map(|(vnode, _)| *vnode).collect(),
    })
}

/// Checks rows that a peer pushes, after [`check_vnode`]. `distrust` tells for which tables of the virtual node this
/// replica is distrusted.
pub(super) fn check_push(
    record: &ClusterRecord,
    from: NodeId,
    push: &Push,
    distrust: Option<Scope>,
) -> Result<(), NotServed> {
    let placement = push.head.placement;
    if has_later_table(record, &push.rows) {
        return Err(NotServed::OtherRecord);
    }
    if record.is_primary(from, push.vnode, placement) {
        return Ok(());
    }
    if push.authority.is_some() {
        // A seat that no table uses any more goes without a new configuration number. So the peer may go on with an
        // exchange that it has begun for that table, even under the new record.
        let is_used = record.placements().contains(&placement);
        return Err(match push.head.epoch == record.epoch && is_used {
            true => NotServed::Malformed("deletions in a virtual node that it does not own"),
            false => NotServed::OtherRecord,
        });
    }
    match distrust.is_some_and(|it| it.concerns(placement)) {
        true => Err(NotServed::Recovering),
        false => Ok(()),
    }
}

/// Checks a row that a peer hands over. A sibling set may arrive under any configuration number, but only a replica may
/// confirm it, because the peer then forgets that the row was missing.
pub(super) fn check_handed_over(
    record: &ClusterRecord,
    own: NodeId,
    (vnode, placement): (VnodeIndex, Placement),
    row: &RepairRow,
) -> Result<(), NotServed> {
    let is_known = !has_later_table(record, std::slice::from_ref(row));
    // One of the two nodes may not know yet that the table has another placement, because its N is changing.
    let table =
        StoredKey::from_bytes(row.0.clone()).ok().and_then(|it| record.table_by_id(it.table()));
    let is_placed = table.is_none_or(|table| table.placement() == placement);
    match is_known && is_placed && record.is_replica(own, vnode, placement) {
        true => Ok(()),
        false => Err(NotServed::OtherRecord),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quoit_ring::layout::{Layout, Move};
    use quoit_ring::{ConfigurationNumber, ConflictPolicy, Epoch, HybridTime, Member, TableId};
    use quoit_storage::layout::StoredKey;
    use quoit_storage::store::PlacementSet;

    use super::super::ExchangeRequest;
    use super::super::tests::record as without_layout;
    use super::*;
    use crate::messages::peer::{CompareNodes, HandOver};

    const VNODE: VnodeIndex = VnodeIndex(0);
    const OWN: NodeId = NodeId(1);
    const LEARNER: NodeId = NodeId(4);

    /// Node 4 has joined and copies the seat of node 3.
    fn record(is_joint: bool) -> ClusterRecord {
        let mut record = without_layout();
        record.members.push(Member { id: LEARNER, ..record.members[0].clone() });
        record.owners = vec![vec![0, 1, 2]];
        record.configurations = vec![ConfigurationNumber(5)];
        let moves = vec![Move { vnode: VNODE, seat: 2, to: 3, is_joint }];
        record.layout = Some(Layout { moves, ..Layout::default() });
        record
    }

    fn head(configuration: u32) -> RepairHead {
        RepairHead {
            epoch: Epoch(99),
            placement: Placement::new(3),
            time: HybridTime::ZERO,
            deadline_ms: 1_000,
            configuration: Some(ConfigurationNumber(configuration)),
        }
    }

    fn nodes(configuration: u32, vnode: VnodeIndex) -> ExchangeRequest {
        let (head, floor) = (head(configuration), HybridTime::ZERO);
        ExchangeRequest::Nodes(CompareNodes { head, vnode, floor, depth: 0, nodes: Vec::new() })
    }

    /// A row of an empty set.
    fn row(record: &ClusterRecord, table: u32) -> RepairRow {
        let key = StoredKey::new(record.token(b"k"), TableId(table), b"k", b"");
        (key.expect("short").bytes().clone(), (Bytes::new(), Vec::new()))
    }

    #[test]
    fn a_step_is_served_under_the_same_configuration_number_whatever_the_epochs_are() {
        for record in [record(false), record(true)] {
            let admit =
                |own, request: ExchangeRequest| request.admit(&record, own, LEARNER, |_| None);
            assert!(matches!(admit(OWN, nodes(5, VNODE)), Ok(StorageRequest::CompareNodes { .. })));
            assert!(matches!(admit(OWN, nodes(4, VNODE)), Err(NotServed::OtherRecord)));
            assert!(matches!(admit(LEARNER, nodes(5, VNODE)), Err(NotServed::OtherRecord)));
            let unknown = admit(OWN, nodes(5, VnodeIndex(1)));
            assert!(matches!(unknown, Err(NotServed::Malformed(_))));
        }
    }

    #[test]
    fn deletions_from_a_peer_without_a_seat_are_its_fault_only_under_the_same_record() {
        let mut record = record(false);
        let authority = Some(HybridTime(1));
        let push = Push { head: head(5), vnode: VNODE, authority, rows: Vec::new() };
        assert!(matches!(check_push(&record, LEARNER, &push, None), Err(NotServed::OtherRecord)));
        record.epoch = push.head.epoch;
        assert!(matches!(check_push(&record, LEARNER, &push, None), Err(NotServed::Malformed(_))));
        record.tables.clear();
        assert!(matches!(check_push(&record, LEARNER, &push, None), Err(NotServed::OtherRecord)));
    }

    #[test]
    fn with_register_tables_a_peer_with_a_later_record_waits_for_this_node() {
        for (policy, is_served) in
            [(ConflictPolicy::Latest, true), (ConflictPolicy::Register, false)]
        {
            let mut record = record(false);
            record.tables[0].options.policy = policy;
            let admit = |record: &ClusterRecord| {
                let roots = CompareRoots {
                    head: head(5),
                    first: 0,
                    roots: vec![(HybridTime::ZERO, 7)],
                    vnodes: vec![(VNODE, ConfigurationNumber(5))],
                    giving_up: Vec::new(),
                };
                [ExchangeRequest::Roots(roots), nodes(5, VNODE)]
                    .map(|request| request.admit(record, OWN, NodeId(2), |_| None).is_ok())
            };
            assert_eq!(admit(&record), [is_served; 2]);
            record.epoch = head(5).epoch;
            assert_eq!(admit(&record), [true; 2]);
        }
    }

    #[test]
    fn roots_differ_if_the_configuration_numbers_do() {
        let record = record(true);
        let admit = |vnodes: Vec<(VnodeIndex, ConfigurationNumber)>, roots: Vec<u64>| {
            let roots = roots.into_iter().map(|hash| (HybridTime::ZERO, hash)).collect();
            let message =
                CompareRoots { head: head(5), first: 0, roots, vnodes, giving_up: Vec::new() };
            ExchangeRequest::Roots(message).admit(&record, OWN, LEARNER, |_| None)
        };
        for (number, expected) in [(5, 7), (4, !7), (6, !7)] {
            let Ok(StorageRequest::CompareRoots { vnodes, theirs, .. }) =
                admit(vec![(VNODE, ConfigurationNumber(number))], vec![7])
            else {
                panic!("it is compared");
            };
            assert_eq!((vnodes.as_slice(), theirs[0].hash), (&[VNODE][..], expected));
        }
        assert!(matches!(admit(Vec::new(), vec![7]), Err(NotServed::OtherRecord)));
        let wrong = [(VnodeIndex(1), vec![7]), (VNODE, vec![7, 7])];
        for (vnode, roots) in wrong {
            let admitted = admit(vec![(vnode, ConfigurationNumber(5))], roots);
            assert!(matches!(admitted, Err(NotServed::Malformed(_))));
        }
    }

    #[test]
    fn a_replica_that_is_refilled_takes_nothing_from_members_without_the_seat() {
        let record = record(true);
        let push = |from, authority, distrust: Option<Scope>| {
            let rows = vec![row(&record, 2)];
            let message = Push { head: head(5), vnode: VNODE, authority, rows };
            ExchangeRequest::Push(message).admit(&record, OWN, from, |_| distrust)
        };
        let of_others = Scope::Of(PlacementSet::of([1].map(Placement::new)).expect("few"));
        assert!(push(LEARNER, None, None).is_ok());
        assert!(push(LEARNER, None, Some(of_others)).is_ok());
        let refused = push(LEARNER, None, Some(Scope::All));
        assert!(matches!(refused, Err(NotServed::Recovering)));
        assert!(push(NodeId(2), None, Some(Scope::All)).is_ok());
        assert!(push(NodeId(2), Some(HybridTime(9)), None).is_ok());
        let refused = push(LEARNER, Some(HybridTime(9)), None);
        assert!(matches!(refused, Err(NotServed::OtherRecord)));
    }

    #[test]
    fn rows_of_later_tables_wait_until_this_node_knows_the_table() {
        let record = record(false);
        let rows = vec![row(&record, 2), row(&record, 3)];
        let push = Push { head: head(5), vnode: VNODE, authority: None, rows: rows.clone() };
        let hand_over = HandOver { head: head(5), rows };
        for request in [ExchangeRequest::Push(push), ExchangeRequest::HandOver(hand_over)] {
            let admitted = request.admit(&record, OWN, NodeId(2), |_| None);
            assert!(matches!(admitted, Err(NotServed::OtherRecord)));
        }
    }

    #[test]
    fn only_owners_and_the_learner_of_a_joint_configuration_confirm_hints() {
        for (is_joint, own, is_taken) in
            [(false, OWN, true), (false, LEARNER, false), (true, LEARNER, true)]
        {
            let record = record(is_joint);
            let message = HandOver { head: head(4), rows: vec![row(&record, 2)] };
            let admitted =
                ExchangeRequest::HandOver(message).admit(&record, own, NodeId(2), |_| None);
            assert_eq!(admitted.is_ok(), is_taken, "{own}");
        }
    }
}
