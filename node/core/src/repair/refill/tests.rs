use quoit_ring::layout::{Change, Layout, Loss, Lost, Move, apply};
use quoit_ring::{
    ClusterId, ConflictPolicy, HybridTime, Level, Member, RingKey, Table, TableId, TableOptions,
    VnodeCount, assignment,
};

use super::*;
use crate::repair::anti_entropy::Pulled;
use crate::turn::bench::{cluster, member};

const OWN: NodeId = NodeId(1);

fn record(members: u64, tables: &[(u8, Level)]) -> ClusterRecord {
    let vnodes = VnodeCount::new(8).expect("a power of two");
    let members: Vec<Member> = (1..=members).map(member).collect();
    let most = u8::try_from(members.len().min(3)).expect("small");
    let mut record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, most, members)
        .expect("a record");
    for (id, (replication, write_level)) in (1..).zip(tables) {
        let options = TableOptions {
            replication: *replication,
            write_level: *write_level,
            ..TableOptions::default()
        };
        record.tables.push(Table::new(TableId(id), format!("t{id}"), options));
        record.table_id_next = TableId(id + 1);
    }
    record
}

fn refill() -> Refill {
    let mut refill = Refill::default();
    refill.begin(all(8));
    refill.ledger.set_named(true, Instant(5));
    refill
}

/// Reports that everything that a peer held when the comparison began is durable here.
fn merge(refill: &mut Refill, vnode: VnodeIndex, replication: u8, peer: u64, began: u64) {
    note(refill, &merged(vnode, replication, peer, began));
}

fn merged(vnode: VnodeIndex, replication: u8, peer: u64, began: u64) -> Merged {
    Merged {
        vnode,
        placement: replication.into(),
        peer: NodeId(peer),
        is_trusted: true,
        since: HybridTime::ZERO,
        began: Instant(began),
        is_scattered: false,
        catches_up_to: None,
        pulled: Pulled::All,
        configuration: record(1, &[]).configuration(vnode),
    }
}

fn note(refill: &mut Refill, merged: &Merged) {
    refill.on_merged(merged, &record(1, &[]), merged.began);
}

fn all(vnodes: u32) -> DistrustList {
    let mut list = DistrustList::default();
    list.add(&Vec::from_iter((0..vnodes).map(VnodeIndex)), Cause::Lost, Scope::All, Era(1));
    list
}

fn lose_power(refill: &mut Refill) {
    refill.list = DistrustList::default();
    refill.add(&Vec::from_iter((0..8).map(VnodeIndex)), Cause::Unsynced, Scope::All, Era(1));
}

fn due_at(
    refill: &mut Refill,
    record: &ClusterRecord,
    now: Instant,
    is_up: impl Fn(NodeId) -> bool,
) -> Vec<(VnodeIndex, PlacementSet)> {
    refill.due(&cluster(OWN, record.clone(), is_up), now)
}

/// The virtual nodes that become trusted for all of their tables.
fn due(refill: &mut Refill, record: &ClusterRecord) -> Vec<VnodeIndex> {
    let due = due_at(refill, record, Instant(9), |_| true).into_iter();
    due.filter(|(_, except)| except.is_empty()).map(|(vnode, _)| vnode).collect()
}

/// Merges these peers one after the other. Checks after how many the virtual node is trusted for all of its tables.
#[track_caller]
fn check(record: &ClusterRecord, merged: &[(u8, u64)], due_after: Option<usize>) {
    let vnode = VnodeIndex(3);
    let mut refill = refill();
    let mut due = None;
    for count in 0..=merged.len() {
        if let Some((replication, peer)) = count.checked_sub(1).map(|at| merged[at]) {
            merge(&mut refill, vnode, replication, peer, 6);
        }
        for (trusted, except) in due_at(&mut refill, record, Instant(9), |_| true) {
            refill.on_trusted(trusted, true);
            if trusted == vnode && except.is_empty() {
                due = Some(count);
            }
        }
        if due.is_some() {
            break;
        }
    }
    assert_eq!(due, due_after);
}

#[test]
fn enough_others_are_merged_to_find_every_acknowledged_write_and_every_majority_read() {
    let quorum = record(3, &[(3, Level::Quorum)]);
    check(&quorum, &[(3, 2), (3, 2), (3, 3)], Some(3));
    check(&record(3, &[(3, Level::All)]), &[(3, 3), (3, 2)], Some(2));
    check(&record(3, &[(3, Level::One)]), &[(3, 3), (3, 2)], Some(2));
    check(&record(3, &[(3, Level::All), (3, Level::Quorum)]), &[(3, 3), (3, 2)], Some(2));
    check(&record(1, &[(1, Level::One)]), &[], None);
    let five = record(5, &[(5, Level::All)]);
    check(&five, &[(5, 2), (5, 3), (5, 4), (5, 5)], Some(3));
    let mut read_at_one = five;
    read_at_one.tables[0].options.read_level = Level::One;
    check(&read_at_one, &[(5, 2), (5, 3), (5, 4), (5, 5)], Some(4));
    check(&record(3, &[]), &[], Some(0));
}

/// The first number ensures that no acknowledged write is missing, the second that reads do not go back.
#[test]
fn in_one_datacenter_the_required_merges_are_a_number() {
    for replication in 2..=7_u8 {
        let mut record = record(replication.into(), &[(replication, Level::Quorum)]);
        for (read, write) in (1..=replication).flat_map(|r| (1..=replication).map(move |w| (r, w)))
        {
            let options = &mut record.tables[0].options;
            (options.read_level, options.write_level) =
                (Level::Exactly(read), Level::Exactly(write));
            let needed = (replication - read.min(write) + 1).max(replication.div_ceil(2));
            let needed = needed.min(replication - 1);
            // Of the nodes 1 to N, node 1 is refilled.
            let others = Vec::from_iter((2..=replication).map(|peer| (replication, peer.into())));
            check(&record, &others, Some(needed.into()));
        }
    }
}

#[test]
fn all_others_must_be_merged_if_the_levels_of_a_table_were_ever_altered() {
    let mut record = record(5, &[(5, Level::All)]);
    let others = [(5, 2), (5, 3), (5, 4), (5, 5)];
    check(&record, &others, Some(3));
    // Whatever the levels were before: the record has only the present ones.
    record.tables[0] = record.tables[0].altered(record.tables[0].options.clone());
    check(&record, &others, Some(4));
    // A second table with the same N, which was never altered, makes no difference.
    let options = record.tables[0].options.clone();
    record.tables.push(Table::new(TableId(9), "unaltered", options));
    check(&record, &others, Some(4));
}

#[test]
fn all_others_must_be_merged_for_register_tables() {
    let mut record = record(5, &[(5, Level::Quorum)]);
    let others = [(5, 2), (5, 3), (5, 4), (5, 5)];
    check(&record, &others, Some(3));
    record.tables[0].options.policy = ConflictPolicy::Register;
    check(&record, &others, Some(4));
}

#[test]
fn every_replication_factor_needs_its_own_merges() {
    let record = record(5, &[(5, Level::Quorum), (3, Level::Quorum)]);
    assert!(record.is_primary(OWN, VnodeIndex(3), 5));
    let five = [(5, 2), (5, 3), (5, 4)];
    let is_of_three = record.is_primary(OWN, VnodeIndex(3), 3);
    check(&record, &five, (!is_of_three).then_some(3));
    let others: Vec<(u8, u64)> = record
        .primaries(VnodeIndex(3), 3)
        .filter(|node| *node != OWN)
        .map(|node| (3, node.0))
        .collect();
    check(&record, &[&others[..], &five].concat(), Some(others.len() + 3));
}

#[test]
fn a_table_without_other_replicas_does_not_delay_the_trust_in_other_tables() {
    let record = record(3, &[(3, Level::Quorum), (1, Level::One)]);
    let of = |replications: &[u8]| {
        PlacementSet::of(replications.iter().copied().map(Placement::new)).expect("few")
    };
    let is_first = |vnode: &VnodeIndex| record.is_primary(OWN, *vnode, 1);
    let vnode = record.vnodes.all().find(is_first).expect("it leads some");
    let mut refill = refill();
    merge(&mut refill, vnode, 3, 2, 6);
    assert_eq!(due_at(&mut refill, &record, Instant(9), |_| true), []);
    merge(&mut refill, vnode, 3, 3, 6);
    assert_eq!(due_at(&mut refill, &record, Instant(9), |_| true), [(vnode, of(&[1]))]);
    refill.on_trusted(vnode, true);
    assert_eq!(refill.distrust(vnode), Some(Scope::Of(of(&[1]))));
    refill.judge_all();
    assert_eq!(due_at(&mut refill, &record, Instant(9), |_| true), [], "nobody has it");
    // Without the table nothing is lacking, and one that is made later has lost nothing.
    let mut without = record.clone();
    without.tables.truncate(1);
    refill.judge_all();
    assert_eq!(due_at(&mut refill, &without, Instant(9), |_| true), [(vnode, of(&[]))]);
    refill.on_trusted(vnode, false);
    refill.judge_all();
    let own = refill.own_loss(vnode, Placement::new(1), &cluster(OWN, record.clone(), |_| true));
    let OwnLoss { incarnation, era } = own.expect("it is distrusted");
    let loss = Loss {
        node: OWN,
        lost: Lost::Copy { incarnation, era, is_unsynced: false },
        placement: Placement::new(1),
        without: Vec::new(),
        vnodes: vec![vnode],
    };
    let accepted = apply(&record, &Change::AcceptLoss(vec![loss])).expect("valid");
    assert_eq!(due_at(&mut refill, &accepted, Instant(9), |_| true), [(vnode, of(&[]))]);
}

#[test]
fn a_virtual_node_of_which_this_node_is_no_replica_is_trusted_at_once() {
    let record = record(5, &[(1, Level::One), (3, Level::Quorum)]);
    let mut refill = refill();
    let due = due(&mut refill, &record);
    let is_none = |vnode: &VnodeIndex| !record.is_primary(OWN, *vnode, 3);
    assert_eq!(due, record.vnodes.all().filter(is_none).collect::<Vec<_>>());
}

#[test]
fn the_store_is_asked_once_for_each_virtual_node_unless_it_fails() {
    let record = record(3, &[(3, Level::Quorum)]);
    let (mut refill, vnode) = (refill(), VnodeIndex(1));
    for peer in [2, 3] {
        merge(&mut refill, vnode, 3, peer, 6);
    }
    assert_eq!(due(&mut refill, &record), [vnode]);
    assert_eq!(due(&mut refill, &record), [], "it is asked for once");
    refill.on_trusted(vnode, false);
    refill.judge_all();
    assert_eq!(due(&mut refill, &record), [vnode], "and again");
    refill.on_trusted(vnode, true);
    assert_eq!(refill.list().len(), 7);
}

#[test]
fn a_merge_that_began_before_a_record_named_the_loss_does_not_count() {
    let record = record(3, &[(3, Level::Quorum)]);
    let vnode = VnodeIndex(1);
    let mut refill = Refill::default();
    refill.begin(all(8));
    for (began, is_named, is_due) in [(3, false, false), (5, true, false), (6, true, true)] {
        refill.ledger.set_named(is_named, Instant(5));
        for peer in [2, 3] {
            merge(&mut refill, vnode, 3, peer, began);
        }
        assert_eq!(!due(&mut refill, &record).is_empty(), is_due, "{began}");
    }
    // A second loss forgets what was merged after the first.
    refill.begin(all(8));
    refill.ledger.set_named(true, Instant(7));
    assert_eq!(due(&mut refill, &record), []);
}

#[test]
fn a_merge_from_a_peer_with_a_higher_floor_does_not_count() {
    let record = record(3, &[(3, Level::Quorum)]);
    let (mut refill, vnode) = (refill(), VnodeIndex(1));
    merge(&mut refill, vnode, 3, 2, 6);
    let under_higher =
        |floor| Merged { catches_up_to: Some(HybridTime(floor)), ..merged(vnode, 3, 3, 7) };
    note(&mut refill, &under_higher(9));
    assert_eq!(due(&mut refill, &record), []);
    merge(&mut refill, vnode, 3, 3, 8);
    assert_eq!(due(&mut refill, &record), [vnode]);
}

#[test]
fn after_a_power_failure_a_merge_without_damaged_keys_counts_late_and_under_any_floor() {
    let (record, vnode) = (record(2, &[(2, Level::Quorum)]), VnodeIndex(1));
    let mut refill = refill();
    lose_power(&mut refill);
    let began = Instant(5).plus_ms(LASTING_MS);
    let catches_up_to = Some(HybridTime(9));
    note(
        &mut refill,
        &Merged { pulled: Pulled::Undamaged, catches_up_to, ..merged(vnode, 2, 2, began.0) },
    );
    assert_eq!(due_at(&mut refill, &record, began, |_| true), []);
    refill.judge_all();
    let due = due_at(&mut refill, &record, began.plus_ms(LASTING_MS), |_| true);
    assert_eq!(due, [(vnode, PlacementSet::EMPTY)]);
}

/// With N = 2 and a dead owner, no merge is possible, and the move of its seat needs this replica.
#[test]
fn after_a_power_failure_register_tables_need_no_merges() {
    let mut record = record(2, &[(2, Level::Quorum)]);
    for (policy, is_due) in [(ConflictPolicy::Latest, false), (ConflictPolicy::Register, true)] {
        record.tables[0].options.policy = policy;
        let mut refill = refill();
        lose_power(&mut refill);
        assert_eq!(!due(&mut refill, &record).is_empty(), is_due, "{policy}");
    }
}

#[test]
fn after_a_power_failure_all_reachable_replicas_must_be_merged() {
    let record = record(3, &[(3, Level::Quorum), (1, Level::One)]);
    let vnode = VnodeIndex(1);
    let mut refill = refill();
    lose_power(&mut refill);
    let (early, late) = (Instant(6), Instant(5).plus_ms(LASTING_MS));
    let is_due = |refill: &mut Refill, now, down: Option<u64>| {
        refill.judge_all();
        let due = due_at(refill, &record, now, |peer| Some(peer.0) != down);
        let is_due = |(at, except): &(VnodeIndex, PlacementSet)| *at == vnode && except.is_empty();
        let found = due.iter().any(is_due);
        due.iter().for_each(|(at, _)| refill.on_trusted(*at, false));
        found
    };
    assert!(!is_due(&mut refill, late, Some(3)), "it was compared with nobody");
    // A peer that lost its power as well distrusts what it holds.
    note(&mut refill, &Merged { is_trusted: false, ..merged(vnode, 3, 2, 6) });
    assert!(!is_due(&mut refill, early, Some(3)), "it may come up");
    assert!(!is_due(&mut refill, late, None), "it is up");
    assert!(!is_due(&mut refill, late, Some(3)), "it was up a moment ago");
    assert!(is_due(&mut refill, late.plus_ms(LASTING_MS), Some(3)));
    merge(&mut refill, vnode, 3, 3, 6);
    assert!(is_due(&mut refill, early, None));
    // Any other loss needs peers that trust what they hold.
    refill.begin(all(8));
    refill.ledger.set_named(true, Instant(5));
    note(&mut refill, &Merged { is_trusted: false, ..merged(vnode, 3, 2, 6) });
    merge(&mut refill, vnode, 3, 3, 6);
    assert!(!is_due(&mut refill, late, None));
}

#[test]
fn an_accepted_loss_covers_its_virtual_nodes_and_no_later_loss() {
    let (mut record, vnode) = (with_layout(record(1, &[(1, Level::One)])), VnodeIndex(2));
    for (incarnation, era, is_due) in [(0, 1, true), (0, 0, false), (7, 1, false)] {
        let (lost, placement) =
            (Lost::Copy { incarnation, era, is_unsynced: false }, Placement::new(1));
        record.layout_mut().losses =
            vec![Loss { node: OWN, lost, placement, without: Vec::new(), vnodes: vec![vnode] }];
        assert_eq!(due(&mut refill(), &record), Vec::from_iter(is_due.then_some(vnode)));
    }
}

#[test]
fn the_store_is_asked_to_trust_a_limited_number_at_a_time() {
    let (vnodes, mut refill) = (VnodeCount::new(1_024).expect("a power of two"), Refill::default());
    let record =
        assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 1, vec![member(1)]);
    let record = record.expect("a record");
    refill.begin(all(1_000));
    refill.ledger.set_named(true, Instant(5));
    let mut total = 0;
    while refill.is_under_way() {
        let due = due(&mut refill, &record);
        assert!(!due.is_empty() && due.len() <= TRUST_MAX);
        total += due.len();
        due.into_iter().for_each(|vnode| refill.on_trusted(vnode, true));
    }
    assert_eq!(total, 1_000);
}

/// The same record after a first change of members.
fn with_layout(record: ClusterRecord) -> ClusterRecord {
    ClusterRecord { layout: Some(Layout::default()), ..record }
}

#[test]
fn while_members_change_only_owners_are_refilled() {
    let record = with_layout(record(5, &[]));
    let is_owned = |vnode: &VnodeIndex| record.has_seat(OWN, *vnode);
    let (owned, others): (Vec<_>, Vec<_>) = record.vnodes.all().partition(is_owned);
    assert!(!owned.is_empty() && !others.is_empty());
    let mut refill = refill();
    refill.on_record(&record, OWN, true);
    assert_eq!(due(&mut refill, &record), owned);
    assert!(refill.is_under_way());
    owned.iter().for_each(|vnode| refill.on_trusted(*vnode, true));
    assert!(!refill.is_under_way());
    assert_eq!(refill.list().len(), others.len());
}

#[test]
fn a_placement_is_being_refilled_only_where_the_node_has_a_seat() {
    let (record, placement) = (with_layout(record(5, &[(3, Level::Quorum)])), Placement::new(3));
    for vnode in record.vnodes.all() {
        let mut refill = Refill::default();
        refill.on_record(&record, OWN, true);
        refill.add(&[vnode], Cause::Learning, Scope::Of(placement.into()), Era(1));
        assert_eq!(refill.is_refilling(placement), record.has_seat(OWN, vnode));
    }
}

#[test]
fn merges_from_before_a_change_of_owners_do_not_count() {
    let mut record = with_layout(record(3, &[(3, Level::Quorum)]));
    let (mut refill, vnode) = (refill(), VnodeIndex(1));
    refill.on_record(&record, OWN, true);
    merge(&mut refill, vnode, 3, 2, 6);
    record.configurations[1].0 += 2;
    refill.on_record(&record, OWN, true);
    let configuration = record.configurations[1];
    let merged = |peer| Merged { configuration, ..merged(vnode, 3, peer, 7) };
    refill.on_merged(&merged(3), &record, Instant(7));
    assert_eq!(due(&mut refill, &record), []);
    // The owners of another virtual node change.
    record.configurations[2].0 += 2;
    refill.on_record(&record, OWN, true);
    refill.on_merged(&merged(2), &record, Instant(8));
    assert_eq!(due(&mut refill, &record), [vnode]);
}

#[test]
fn a_joint_configuration_interrupts_the_refill() {
    let mut record = with_layout(record(4, &[(3, Level::Quorum)]));
    let (vnode, learner) = (VnodeIndex(1), NodeId(4));
    record.owners = vec![vec![0, 1, 2]; 8];
    let moves = vec![Move { vnode, seat: 2, to: 3, is_joint: true }];
    record.layout = Some(Layout { moves, ..Layout::default() });
    let mut owner = refill();
    owner.on_record(&record, OWN, true);
    merge(&mut owner, vnode, 3, 2, 6);
    merge(&mut owner, vnode, 3, 3, 6);
    assert_eq!(due(&mut owner, &record), []);
    let mut refill = refill();
    refill.on_record(&record, learner, true);
    assert!(!refill.is_under_way());
    assert_eq!(due(&mut refill, &record), []);
}

#[test]
fn a_virtual_node_that_is_distrusted_again_needs_new_merges() {
    let record = record(3, &[(3, Level::Quorum)]);
    let (mut refill, vnode) = (Refill::default(), VnodeIndex(1));
    refill.ledger.set_named(true, Instant(5));
    for peer in [2, 3] {
        refill.add(&[vnode], Cause::Lost, Scope::All, Era(1));
        merge(&mut refill, vnode, 3, peer, 6);
    }
    assert_eq!(due(&mut refill, &record), []);
    for is_durable in [false, true] {
        assert_eq!(refill.distrust(vnode), Some(Scope::All));
        refill.expect_trust(vnode);
        refill.on_trusted(vnode, is_durable);
    }
    assert_eq!(refill.distrust(vnode), None);
}

/// Nodes 1 and 2 would wait for each other if each needed trusted data from all others.
#[test]
fn a_minority_of_the_replicas_of_a_register_table_is_refilled_together() {
    let mut record = record(5, &[(5, Level::Quorum)]);
    record.tables[0].options.policy = ConflictPolicy::Register;
    let vnode = VnodeIndex(1);
    let is_due = |trusted: &[u64], distrusted: &[u64]| {
        let mut refill = refill();
        trusted.iter().for_each(|peer| merge(&mut refill, vnode, 5, *peer, 6));
        for peer in distrusted {
            note(&mut refill, &Merged { is_trusted: false, ..merged(vnode, 5, *peer, 6) });
        }
        due(&mut refill, &record) == [vnode]
    };
    assert!(is_due(&[3, 4, 5], &[2]));
    assert!(!is_due(&[3, 4, 5], &[]), "n2 may still take part in rounds from before the loss");
    assert!(!is_due(&[4, 5], &[2, 3]), "a majority has lost its data");
}

#[test]
fn a_seat_for_a_new_table_needs_no_merges_unless_the_node_may_have_served_the_table() {
    let vnode = VnodeIndex(0);
    let mut narrow = with_layout(record(5, &[(3, Level::One)]));
    (narrow.owners, narrow.table_id_next) = (vec![vec![1, 2, 3]; 8], TableId(2));
    let mut wide = with_layout(record(5, &[(3, Level::One), (5, Level::One)]));
    (wide.owners, wide.table_id_next) = (vec![vec![1, 2, 3, 0, 4]; 8], TableId(3));
    let is_due = |before: &ClusterRecord, meanwhile: fn(&mut Refill)| {
        let mut refill = refill();
        refill.on_record(before, OWN, true);
        meanwhile(&mut refill);
        refill.on_record(&wide, OWN, true);
        refill.ledger.set_named(true, Instant(5));
        due(&mut refill, &wide).contains(&vnode)
    };
    assert!(is_due(&narrow, |_| {}));
    assert!(!is_due(&narrow, |refill| refill.begin(all(8))), "the disk was an older copy");
    assert!(!is_due(&wide, |_| {}), "the node had the seat at its start");
    let with_table = ClusterRecord { table_id_next: TableId(3), ..narrow.clone() };
    assert!(!is_due(&with_table, |_| {}), "the table is older than the seat");
}
