use super::*;
use crate::layout::Move;
use crate::{TableOptions, Zone};

/// Four members, eight virtual nodes with two owners each, one table.
fn record() -> ClusterRecord {
    let member = |id| Member {
        id: NodeId(id),
        address: "127.0.0.1:7000".parse().expect("an address"),
        zone: Zone { datacenter: "d1".into(), rack: format!("r{id}") },
        capacity: 1,
    };
    let options = TableOptions { replication: 2, ..TableOptions::default() };
    ClusterRecord {
        cluster: ClusterId(5),
        epoch: Epoch(3),
        ring_key: RingKey(1, 2),
        vnodes: VnodeCount::new(8).expect("a power of two"),
        members: [1, 2, 3, 4].map(member).to_vec(),
        owners: (0..8).map(|vnode| vec![vnode % 3, (vnode + 1) % 3]).collect(),
        configurations: (1..9).map(ConfigurationNumber).collect(),
        tables: vec![
            Table::new(TableId(1), "carts", options.clone()),
            Table::new(TableId(4), "users", options),
        ],
        table_id_next: TableId(5),
        voters: [1, 2, 3].map(NodeId).to_vec(),
        incarnations: Vec::new(),
        layout: None,
        extension: None,
    }
}

/// The record with a layout and this move. It has rows of three owners.
fn record_with_move(vnode: u32, seat: u8, to: u16, is_joint: bool) -> ClusterRecord {
    let moves = vec![Move { vnode: VnodeIndex(vnode), seat, to, is_joint }];
    ClusterRecord {
        owners: (0..8).map(|vnode| vec![vnode % 3, (vnode + 1) % 3, (vnode + 2) % 3]).collect(),
        layout: Some(Layout { moves, ..Layout::default() }),
        ..record()
    }
}

/// Checks that a record is refused with this reason after one change.
#[track_caller]
fn refused(reason: &str, spoil: impl FnOnce(&mut ClusterRecord)) {
    let mut record = record();
    assert_eq!(record.check(), Ok(()), "before it is spoilt");
    spoil(&mut record);
    let RecordError(said) = record.check().expect_err(reason);
    assert!(said.contains(reason), "it said {said:?}, not {reason:?}");
}

#[test]
fn members_that_do_not_fit_are_refused() {
    refused("no members or too many", |record| record.members.clear());
    refused("no members or too many", |record| {
        let template = record.members[0].clone();
        record.members =
            (0..65_536).map(|id| Member { id: NodeId(id), ..template.clone() }).collect();
    });
    refused("not in order or not distinct", |record| record.members.swap(0, 1));
    refused("not in order or not distinct", |record| record.members[1].id = NodeId(1));
    refused("no capacity", |record| record.members[3].capacity = 0);
}

#[test]
fn owners_that_do_not_fit_are_refused() {
    refused("not as many as its virtual nodes", |record| record.owners.truncate(7));
    refused("not as many as its virtual nodes", |record| record.owners.push(vec![0]));
    refused("not as many as its virtual nodes", |record| record.configurations.truncate(7));
    refused("missing, unknown or repeated", |record| record.owners[7].clear());
    refused("missing, unknown or repeated", |record| record.owners[7] = vec![0, 4]);
    refused("missing, unknown or repeated", |record| record.owners[7] = vec![2, 1, 2]);
}

#[test]
fn tables_that_do_not_fit_are_refused() {
    refused("tables are not in order", |record| record.tables.swap(0, 1));
    refused("tables are not in order", |record| record.tables[1].id = TableId(1));
    refused("tables are not in order", |record| record.table_id_next = TableId(4));
    refused("options are out of range", |record| record.tables[0].options.replication = 5);
    refused("options are out of range", |record| record.tables[1].name = "a b".into());
    refused("one name", |record| record.tables[1].name = "carts".into());
}

#[test]
fn voters_that_do_not_fit_are_refused() {
    refused("missing, too many or not in order", |record| record.voters.clear());
    refused("missing, too many or not in order", |record| record.voters.swap(0, 1));
    refused("missing, too many or not in order", |record| record.voters[1] = NodeId(1));
    refused("missing, too many or not in order", |record| {
        record.voters = (1..=8).map(NodeId).collect();
    });
    refused("not a member", |record| record.voters[2] = NodeId(9));
    refused("incarnations", |record| record.set_incarnation(NodeId(9), 1));
    refused("incarnations", |record| record.incarnations = vec![(NodeId(2), 1), (NodeId(1), 1)]);
}

fn nodes(list: impl Iterator<Item = Preference>) -> Vec<u64> {
    list.map(|entry| entry.node().0).collect()
}

/// After the last virtual node, the search for owners continues at the first one, and finds no member twice (FAILURES
/// row 11).
#[test]
fn a_preference_list_wraps_around_the_ring() {
    let mut record = record();
    record.owners = vec![vec![3], vec![1], vec![0], vec![2], vec![2], vec![2], vec![3], vec![2]];
    assert_eq!(nodes(record.preference_list(VnodeIndex(7), 2)), [3, 4, 2, 1]);
    assert_eq!(nodes(record.preference_list(VnodeIndex(6), 2)), [4, 3, 2, 1]);
    assert_eq!(nodes(record.preference_list(VnodeIndex(0), 2)), [4, 2, 1, 3]);
    assert_eq!(record.primaries(VnodeIndex(7), 2).collect::<Vec<_>>(), [NodeId(3), NodeId(4)]);
}

#[test]
fn a_preference_list_names_its_primaries_and_then_its_fallbacks() {
    let record = record();
    let list: Vec<_> = record.preference_list(VnodeIndex(1), 2).collect();
    let expected = [
        Preference::Primary(NodeId(2)),
        Preference::Primary(NodeId(3)),
        Preference::Fallback(NodeId(1)),
        Preference::Fallback(NodeId(4)),
    ];
    assert_eq!(list, expected);
    assert!(record.is_primary(NodeId(3), VnodeIndex(1), 2));
    assert!(!record.is_primary(NodeId(3), VnodeIndex(1), 1));
}

#[test]
fn members_that_own_nothing_come_last_in_every_preference_list() {
    let mut record = record();
    record.owners = vec![vec![2]; 8];
    for vnode in record.vnodes.all() {
        assert_eq!(nodes(record.preference_list(vnode, 3)), [3, 1, 2, 4]);
    }
}

#[test]
fn a_record_counts_what_a_node_owns() {
    let record = record();
    assert_eq!([1, 2, 3, 4, 5].map(|id| record.owned_vnodes(NodeId(id))), [5, 6, 5, 0, 0]);
}

#[test]
fn a_record_knows_the_greatest_replication_factor_of_its_tables() {
    let mut record = record();
    record.tables[0].options.replication = 3;
    assert_eq!(record.replication_max(), Some(3));
    record.tables.clear();
    assert_eq!(record.replication_max(), None);
}

#[test]
fn a_record_is_read_back_as_it_was_written() {
    let record = record();
    for bytes in [rmp_serde::to_vec(&record), rmp_serde::to_vec_named(&record)] {
        let bytes = bytes.expect("a record can be encoded");
        let read: ClusterRecord = rmp_serde::from_slice(&bytes).expect("and decoded");
        assert_eq!(read, record);
        for length in 0..bytes.len() {
            let cut = rmp_serde::from_slice::<ClusterRecord>(&bytes[..length]);
            assert!(cut.is_err(), "cut off after {length} bytes it was still read");
        }
    }
}

#[test]
fn a_number_of_virtual_nodes_that_is_no_power_of_two_is_refused() {
    let bytes = rmp_serde::to_vec(&7u32).expect("a number can be encoded");
    assert!(rmp_serde::from_slice::<VnodeCount>(&bytes).is_err());
}

/// A record as older programs decode it, which do not know changes of members.
#[derive(Debug, PartialEq, serde::Serialize, Deserialize)]
struct OlderRecord {
    cluster: ClusterId,
    epoch: Epoch,
    ring_key: RingKey,
    vnodes: VnodeCount,
    members: Vec<Member>,
    owners: Vec<Vec<u16>>,
    configurations: Vec<ConfigurationNumber>,
    tables: Vec<Table>,
    table_id_next: TableId,
    voters: Vec<NodeId>,
    #[serde(default)]
    incarnations: Vec<(NodeId, u64)>,
}

#[test]
fn a_record_without_a_layout_has_the_bytes_of_earlier_versions() {
    let record = record();
    for is_named in [false, true] {
        let encode = |value: &ClusterRecord| match is_named {
            false => rmp_serde::to_vec(value).expect("plain data"),
            true => rmp_serde::to_vec_named(value).expect("plain data"),
        };
        let bytes = encode(&record);
        let older: OlderRecord = rmp_serde::from_slice(&bytes).expect("an older program reads it");
        let older_bytes = match is_named {
            false => rmp_serde::to_vec(&older),
            true => rmp_serde::to_vec_named(&older),
        };
        assert_eq!(older_bytes.expect("plain data"), bytes);

        let with_layout = record_with_move(0, 1, 3, true);
        let read: ClusterRecord =
            rmp_serde::from_slice(&encode(&with_layout)).expect("a layout can be read");
        assert_eq!(read, with_layout);
    }
}

#[test]
fn with_a_layout_replicas_are_owners_of_their_own_virtual_node() {
    let mut record = record_with_move(0, 1, 3, false);
    assert_eq!(record.check(), Ok(()));
    // More replicas than owners: without a layout, the next virtual nodes have the further ones.
    assert_eq!(
        record.primaries(VnodeIndex(0), 4).map(|node| node.0).collect::<Vec<_>>(),
        [1, 2, 3]
    );
    record.layout = None;
    assert_eq!(record.primaries(VnodeIndex(0), 4).count(), 4);
}

#[test]
fn with_a_layout_members_without_seats_are_no_fallbacks() {
    let mut record = record_with_move(0, 1, 3, false);
    assert_eq!(nodes(record.preference_list(VnodeIndex(1), 1)), [2, 3, 1]);
    record.layout = None;
    assert_eq!(nodes(record.preference_list(VnodeIndex(1), 1)), [2, 3, 1, 4]);
}

#[test]
fn a_joint_configuration_has_two_lists_for_tables_that_use_the_seat() {
    let record = record_with_move(5, 1, 3, true);
    assert_eq!(record.check(), Ok(()));
    let lists = |old: &[u64], new: &[u64]| {
        let ids = |list: &[u64]| list.iter().copied().map(NodeId).collect();
        Some(JointLists { old: ids(old), new: ids(new) })
    };
    assert_eq!(record.joint_lists(VnodeIndex(5), 3), lists(&[3, 1, 2], &[3, 4, 2]));
    assert_eq!(record.joint_lists(VnodeIndex(5), 2), lists(&[3, 1], &[3, 4]));
    assert_eq!(record.joint_lists(VnodeIndex(5), 1), None);
    assert_eq!(record.joint_lists(VnodeIndex(4), 3), None);
    let before_enter = record_with_move(5, 1, 3, false);
    assert_eq!(before_enter.joint_lists(VnodeIndex(5), 3), None);
}

/// Checks that a record with a layout is refused with this reason after one change.
#[track_caller]
fn refused_layout(reason: &str, spoil: impl FnOnce(&mut ClusterRecord, &mut Layout)) {
    let mut record = record_with_move(5, 1, 3, true);
    let mut layout = record.layout.take().expect("it has one");
    spoil(&mut record, &mut layout);
    record.layout = Some(layout);
    let RecordError(said) = record.check().expect_err(reason);
    assert!(said.contains(reason), "it said {said:?}, not {reason:?}");
}

#[test]
fn layouts_that_do_not_fit_are_refused() {
    refused_layout("different numbers of owners", |record, _| record.owners[2].truncate(2));
    refused_layout("more replicas", |record, _| record.tables[0].options.replication = 4);
    refused_layout("epochs", |record, layout| layout.roster = Epoch(record.epoch.0 + 1));
    refused_layout("epochs", |_, layout| layout.recovered = vec![Epoch(2), Epoch(1)]);
    refused_layout("not in order", |_, layout| layout.leaving = vec![NodeId(2), NodeId(1)]);
    refused_layout("not in order", |_, layout| layout.former = vec![NodeId(9), NodeId(9)]);
    refused_layout("member again", |_, layout| layout.former = vec![NodeId(1)]);
    refused_layout("no members or repeated", |_, layout| layout.joining = vec![NodeId(9)]);
    refused_layout("no members or repeated", |_, layout| {
        layout.leaving = vec![NodeId(1)];
        layout.dead = vec![NodeId(1)];
    });
}

#[test]
fn moves_that_do_not_fit_are_refused() {
    refused_layout("moves are not in order", |_, layout| layout.moves.push(layout.moves[0]));
    refused_layout("unknown virtual node", |_, layout| layout.moves[0].vnode = VnodeIndex(8));
    refused_layout("learner is not a member", |_, layout| layout.moves[0].to = 4);
    refused_layout("cannot have it", |_, layout| layout.moves[0].seat = 3);
    refused_layout("cannot have it", |_, layout| layout.moves[0].to = 2);
    refused_layout("cannot have it", |_, layout| layout.leaving = vec![NodeId(4)]);
    refused_layout("cannot have it", |_, layout| {
        layout.moves.push(Move { seat: 2, is_joint: false, ..layout.moves[0] });
    });
    refused_layout("two seats", |_, layout| {
        layout.moves.push(Move { seat: 2, ..layout.moves[0] });
    });
}
