use quoit_ring::layout::{Layout, Move};
use quoit_ring::{ClusterId, Member, RingKey, Table, TableOptions, VnodeCount, assignment};

use super::*;
use crate::turn::bench::member;

const OWN: NodeId = NodeId(1);
const UNTIL: HybridTime = HybridTime(7);

/// A record of five members. Node 1 leads virtual node 0, and the nodes 2 and 3 are its next owners.
fn record(tables: &[(u8, bool)]) -> ClusterRecord {
    let vnodes = VnodeCount::new(8).expect("a power of two");
    let members: Vec<Member> = (1..=5).map(member).collect();
    let mut record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members)
        .expect("a record");
    record.owners = vec![vec![3, 4, 0]; 8];
    record.owners[0] = vec![0, 1, 2];
    change(&mut record, tables);
    record
}

/// Changes the record to its next version, with these tables.
fn change(record: &mut ClusterRecord, tables: &[(u8, bool)]) {
    record.epoch.0 += 1;
    record.tables.clear();
    for (replication, sloppy) in tables {
        let id = record.table_id_next;
        record.table_id_next.0 += 1;
        let options =
            TableOptions { replication: *replication, sloppy: *sloppy, ..TableOptions::default() };
        record.tables.push(Table::new(id, format!("t{}", id.0), options));
    }
}

fn begin(record: &ClusterRecord) -> Round {
    Round::begin(record, (OWN, ShardId::WHOLE), UNTIL, Instant(0)).expect("node 1 leads some")
}

/// All nodes that are asked promise, or hand over their stand-ins. Returns these nodes.
fn promise(round: &mut Round, now: u64) -> Vec<NodeId> {
    let (asked, is_clear) = round.promises.missing();
    asked.iter().for_each(|node| round.promises.add(*node, is_clear, Instant(now)));
    asked
}

/// Exchanges with all other replicas that began at this time, for tables of one placement.
fn exchange(round: &mut Round, record: &ClusterRecord, replication: u8, began: u64) {
    let vnode = VnodeIndex(0);
    for peer in record.primaries(vnode, replication).filter(|node| *node != OWN) {
        let merged = Merged {
            vnode,
            placement: replication.into(),
            peer,
            is_trusted: true,
            since: HybridTime::ZERO,
            began: Instant(began),
            is_scattered: true,
            catches_up_to: None,
            pulled: crate::repair::anti_entropy::Pulled::All,
            configuration: Default::default(),
        };
        round.on_merged(&merged, Instant(began + 1));
    }
}

#[test]
fn a_virtual_node_is_settled_once_it_is_gathered_and_scattered_after_all_promises() {
    let record = record(&[(3, false)]);
    let mut round = begin(&record);
    exchange(&mut round, &record, 3, 5);
    promise(&mut round, 10);
    for (began, is_settled) in [(10, false), (20, false), (21, false), (22, true)] {
        exchange(&mut round, &record, 3, began);
        assert_eq!(!round.take_settled().is_empty(), is_settled, "{began}");
    }
    assert!(round.is_over());
}

#[test]
fn a_round_goes_on_while_tables_come_and_go() {
    let mut record = record(&[(3, false)]);
    let mut round = begin(&record);
    promise(&mut round, 10);
    exchange(&mut round, &record, 3, 20);
    change(&mut record, &[(3, false), (3, false)]);
    assert!(round.follow(&record, Instant(25)));
    assert_eq!(promise(&mut round, 25), [], "no other node is a replica now");
    exchange(&mut round, &record, 3, 30);
    change(&mut record, &[(3, false)]);
    assert!(round.follow(&record, Instant(35)));
    assert!(!round.take_settled().is_empty());
}

#[test]
fn a_table_with_another_n_is_gathered_and_scattered_before_its_time_is_settled() {
    let mut record = record(&[(3, false)]);
    let mut round = begin(&record);
    promise(&mut round, 10);
    exchange(&mut round, &record, 3, 20);
    change(&mut record, &[(3, false), (5, false)]);
    assert!(round.follow(&record, Instant(25)));
    exchange(&mut round, &record, 3, 30);
    exchange(&mut round, &record, 5, 30);
    assert_eq!(round.take_settled(), [], "its other replicas may still make older dots");
    assert_eq!(promise(&mut round, 40), [NodeId(4), NodeId(5)]);
    exchange(&mut round, &record, 5, 50);
    assert_eq!(round.take_settled(), []);
    // Without the table nobody waits for it, and what was gathered of it stays valid.
    let mut without = record.clone();
    change(&mut without, &[(2, false)]);
    assert!(round.follow(&without, Instant(55)));
    assert_eq!(round.take_settled(), []);
    record.epoch = Epoch(without.epoch.0 + 1);
    assert!(round.follow(&record, Instant(56)));
    exchange(&mut round, &record, 5, 60);
    assert!(!round.take_settled().is_empty());
}

#[test]
fn with_a_sloppy_table_every_member_promises_and_hands_over_writes_of_other_members() {
    let mut record = record(&[(3, false)]);
    let mut round = begin(&record);
    promise(&mut round, 10);
    exchange(&mut round, &record, 3, 20);
    change(&mut record, &[(3, false), (3, true)]);
    assert!(round.follow(&record, Instant(25)));
    exchange(&mut round, &record, 3, 30);
    assert_eq!(round.take_settled(), [], "others may have taken writes of the table");
    assert_eq!(promise(&mut round, 40), [NodeId(4), NodeId(5)]);
    assert_eq!(promise(&mut round, 50).len(), 5, "all members are asked what they took");
    exchange(&mut round, &record, 3, 45);
    exchange(&mut round, &record, 3, 60);
    assert_eq!(round.take_settled(), []);
    exchange(&mut round, &record, 3, 70);
    assert!(!round.take_settled().is_empty());
}

#[test]
fn a_round_ends_with_a_lost_disk_and_without_tables() {
    let first = record(&[(3, false)]);
    let mut next = first.clone();
    change(&mut next, &[(3, false)]);
    let goes_on = |record: &ClusterRecord| begin(&first).follow(record, Instant(1));
    assert!(goes_on(&next));
    let mut without_tables = next.clone();
    without_tables.tables.clear();
    let mut with_a_loss = next;
    with_a_loss.set_incarnation(NodeId(2), 9);
    for record in [without_tables, with_a_loss] {
        assert!(!goes_on(&record));
    }
}

#[test]
fn a_leader_knows_since_which_version_tables_of_each_kind_have_existed() {
    let mut record = record(&[(3, false)]);
    let mut known = KnownKinds::default();
    known.follow(&record);
    let first = record.epoch;
    assert_eq!(known.since, first);
    let with_another = |record: &mut ClusterRecord, sloppy| {
        let table = record.tables[0].clone();
        change(record, &[(3, sloppy)]);
        record.tables.push(table);
    };
    with_another(&mut record, false);
    known.follow(&record);
    assert_eq!(known.since, first);
    with_another(&mut record, true);
    known.follow(&record);
    assert_eq!(known.since, record.epoch);
    // This node has missed the versions in between.
    change(&mut record, &[(3, true)]);
    known.follow(&record);
    assert_eq!(known.since, record.epoch);
}

#[test]
fn while_members_change_a_round_continues_without_virtual_nodes_that_get_other_owners() {
    let mut record = record(&[(3, false)]);
    record.owners[1] = vec![0, 1, 2];
    record.layout = Some(Layout::default());
    let mut round = begin(&record);
    promise(&mut round, 10);
    round.ask_at = Instant(99);
    change(&mut record, &[(3, false)]);
    record.configurations[1].0 += 1;
    assert!(round.follow(&record, Instant(15)));
    assert_eq!(round.ask_at, Instant(99), "no other node has to promise");
    exchange(&mut round, &record, 3, 20);
    exchange(&mut round, &record, 3, 30);
    assert_eq!(round.take_settled(), [VnodeIndex(0)]);
    assert!(round.is_over());
    change(&mut record, &[(3, false)]);
    record.set_incarnation(NodeId(2), 9);
    assert!(!round.follow(&record, Instant(40)), "a replica has lost its promise");
}

#[test]
fn no_round_has_a_virtual_node_in_a_joint_configuration() {
    let mut record = record(&[(3, false)]);
    let moves = vec![Move { vnode: VnodeIndex(0), seat: 2, to: 4, is_joint: true }];
    record.layout = Some(Layout { moves, ..Layout::default() });
    assert!(Round::begin(&record, (OWN, ShardId::WHOLE), UNTIL, Instant(0)).is_none());
}

#[test]
fn a_member_without_virtual_nodes_promises_nothing_but_hands_over_writes_of_other_members() {
    let mut record = record(&[(3, true)]);
    record.owners[1..].fill(vec![3, 1, 0]);
    record.layout = Some(Layout::default());
    let mut round = begin(&record);
    assert_eq!(promise(&mut round, 10), [1, 2, 3, 4].map(NodeId));
    assert_eq!(promise(&mut round, 11), [1, 2, 3, 4, 5].map(NodeId));
    exchange(&mut round, &record, 3, 20);
    exchange(&mut round, &record, 3, 30);
    assert_eq!(round.take_settled(), [VnodeIndex(0)]);
}
