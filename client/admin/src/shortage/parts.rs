//! Which replicas are in the folders of a snapshot, if seats of virtual nodes moved while the folders were made.
//!
//! The latest record among the folders decides which replicas must be there. A folder may be older than the move that
//! made its node an owner. Then the folder of the former owner stands for it: a former owner keeps its data for a
//! while after the move. The parts of a backup in a bucket are such folders too.
//!
//! If a table's N changed meanwhile, each folder knows the table by the placement in its own record. Then the replicas of the
//! earliest record must be enough as well: a replica that has gone may be the only one to which the others owe a write.

use std::collections::BTreeMap;

use quoit_ring::{ClusterRecord, Epoch, NodeId, Placement, Table, VnodeIndex};

use super::{Shortage, shortages_among};

/// By how much the configuration number of a virtual node grows with one move: at its beginning and at its end.
const CHANGES_PER_MOVE: u32 = 2;

/// Returns the tables whose acknowledged writes the parts of a snapshot or a backup may lack.
///
/// `records` has the record that each node followed when it made its part. `is_trusted` says whether such a node trusted
/// its data of a virtual node and a placement then.
pub fn shortages_of_parts(
    records: BTreeMap<NodeId, &ClusterRecord>,
    is_trusted: impl Fn(NodeId, VnodeIndex, Placement) -> bool,
) -> Vec<Shortage> {
    let by_epoch = || records.values().copied();
    let earliest = by_epoch().min_by_key(|it| it.epoch).expect("there is at least one part");
    let latest = by_epoch().max_by_key(|it| it.epoch).unwrap_or(earliest);
    let judged_by = |latest| {
        let replicas = Replicas { latest, records: records.clone() };
        let is_there = |node, vnode, table: &Table| {
            replicas.has((node, vnode, table), |node, own| is_trusted(node, vnode, own))
        };
        let was_replica = |node, vnode, table: &Table| !replicas.is_later((node, vnode, table));
        shortages_among(
            (latest, &Vec::from_iter(by_epoch())),
            needed_tables(latest),
            was_replica,
            is_there,
        )
    };
    let mut shortages = judged_by(latest);
    for table in needed_tables(latest).filter(|table| has_lost_replicas(earliest, latest, table)) {
        for earlier in judged_by(earliest).into_iter().filter(|it| it.table == table.name) {
            match shortages.iter_mut().find(|it| it.table == table.name) {
                Some(known) => known.vnodes.extend(earlier.vnodes),
                None => shortages.push(earlier),
            }
        }
    }
    shortages
}

/// The tables that a restore reads. Dropped ones count, because they may have the decisions of transactions. The other hidden tables are judged with their owners.
fn needed_tables(record: &ClusterRecord) -> impl Iterator<Item = &Table> {
    record.owning_tables().chain(record.retired_tables())
}

/// Divides the parts of a snapshot or a backup into groups that split no transaction, the largest first. Each part comes with its
/// record and its hold. A part that has missed its hold is in no group.
pub fn parts_by_hold<'a>(
    parts: impl Iterator<Item = (NodeId, &'a ClusterRecord, Option<Epoch>)>,
) -> Vec<Vec<NodeId>> {
    let mut groups = BTreeMap::<Option<Epoch>, Vec<NodeId>>::new();
    for (node, _, hold) in parts.filter(|(_, record, hold)| hold.is_some() || !record.needs_hold())
    {
        groups.entry(hold).or_default().push(node);
    }
    let mut groups: Vec<Vec<NodeId>> = groups.into_values().collect();
    groups.sort_by_key(|nodes| std::cmp::Reverse(nodes.len()));
    groups
}

/// The placement that a table has in another record.
fn placement_in(record: &ClusterRecord, table: &Table) -> Placement {
    record.table_by_id(table.id).unwrap_or(table).placement()
}

/// Whether a change of its N has taken replicas from a table between two records.
fn has_lost_replicas(earliest: &ClusterRecord, latest: &ClusterRecord, table: &Table) -> bool {
    let has_lost = |vnode| {
        let mut former = earliest.primaries(vnode, placement_in(earliest, table));
        former.any(|node| !latest.is_primary(node, vnode, table.placement()))
    };
    let is_rescaled = earliest.rescaling().is_some_and(|it| it.table == table.id)
        || placement_in(earliest, table) != table.placement();
    is_rescaled && latest.vnodes.all().any(has_lost)
}

/// The records in the folders.
struct Replicas<'a> {
    /// The one that decides which replicas must be there; usually the latest.
    latest: &'a ClusterRecord,
    /// The record that each node followed when its folder was made.
    records: BTreeMap<NodeId, &'a ClusterRecord>,
}

impl Replicas<'_> {
    /// Whether a member has got a new seat of its datacenter, or a further replica of the table, while the folders were
    /// made, and so was no replica when the snapshot was begun.
    /// It needs no folder: the other replicas have all writes from before.
    fn is_later(&self, (node, vnode, table): (NodeId, VnodeIndex, &Table)) -> bool {
        let earliest = self.records.values().min_by_key(|record| record.epoch);
        let Some(earliest) = earliest.filter(|_| self.latest.is_separate() || table.is_rescaled)
        else {
            return false;
        };
        let own = self.latest.datacenter(node);
        let replicas_in_own = |record: &ClusterRecord| -> Vec<NodeId> {
            let replicas = record.primaries(vnode, placement_in(record, table));
            let is_counted =
                |it: &NodeId| !self.latest.is_separate() || record.datacenter(*it) == own;
            replicas.filter(is_counted).collect()
        };
        let rank = replicas_in_own(self.latest).iter().position(|other| *other == node);
        rank.is_some_and(|rank| rank >= replicas_in_own(earliest).len())
    }

    /// Whether the folders have everything that a member had acknowledged when the snapshot was begun, in one virtual
    /// node and one table. `is_whole` says whether a node trusted its data of a placement there when its folder was made.
    /// Ask this only about members for which [`Replicas::is_later`] is false.
    fn has(
        &self,
        (node, vnode, table): (NodeId, VnodeIndex, &Table),
        is_whole: impl Fn(NodeId, Placement) -> bool,
    ) -> bool {
        let Some(record) = self.records.get(&node) else { return false };
        let is_whole = |node| is_whole(node, placement_in(self.records[&node], table));
        if self.latest.layout.is_none() && record.layout.is_none() {
            return is_whole(node);
        }
        let mut owners = self.latest.primaries(vnode, table.placement());
        // A member that is no replica has only writes that it holds for others. Its trust says nothing about these.
        let Some(seat) = owners.position(|owner| owner == node) else { return true };
        if record.is_replica(node, vnode, placement_in(record, table)) {
            return is_whole(node);
        }
        self.source(vnode, table, seat).is_some_and(is_whole)
    }

    /// The node from which the present owner of a seat has got it, if that was the last change of the virtual node.
    fn source(&self, vnode: VnodeIndex, table: &Table, seat: usize) -> Option<NodeId> {
        let present = self.latest.configuration(vnode).0;
        let had_seat = |(node, record): &(&NodeId, &&ClusterRecord)| {
            let changes = present.checked_sub(record.configuration(vnode).0);
            changes.is_some_and(|changes| changes <= CHANGES_PER_MOVE)
                && record.primaries(vnode, placement_in(record, table)).nth(seat) == Some(**node)
        };
        self.records.iter().find(had_seat).map(|(node, _)| *node)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use quoit_ring::layout::{Layout, Move};
    use quoit_ring::{
        ClusterId, ConfigurationNumber, ConflictPolicy, Member, RingKey, TableId, TableOptions,
        VnodeCount, Zone,
    };

    use super::*;

    const VNODE: VnodeIndex = VnodeIndex(0);

    /// A record with one virtual node and four members. `owners` are indexes of members.
    fn record(epoch: u64, configuration: u32, owners: [u16; 3]) -> ClusterRecord {
        let member = |id: u16| Member {
            id: NodeId(u64::from(id)),
            address: SocketAddr::from(([127, 0, 0, 1], 7_400 + id)),
            zone: Zone { datacenter: "d".into(), rack: format!("r{id}") },
            capacity: 1,
        };
        ClusterRecord {
            cluster: ClusterId(1),
            epoch: Epoch(epoch),
            ring_key: RingKey(1, 2),
            vnodes: VnodeCount::new(1).unwrap(),
            members: (1..=4).map(member).collect(),
            owners: vec![owners.to_vec()],
            configurations: vec![ConfigurationNumber(configuration)],
            tables: Vec::new(),
            table_id_next: TableId(1),
            voters: vec![NodeId(1)],
            incarnations: Vec::new(),
            layout: Some(Layout::default()),
            extension: None,
        }
    }

    /// The nodes whose replicas are missing if the nodes in `whole` trusted their data.
    fn missing(records: &[(u64, &ClusterRecord)], whole: &[u64]) -> Vec<u64> {
        let latest = records.iter().max_by_key(|(_, record)| record.epoch).unwrap().1;
        let records = records.iter().map(|(node, record)| (NodeId(*node), *record)).collect();
        let replicas = Replicas { latest, records };
        let is_whole = |node: NodeId, _| whole.contains(&node.0);
        let table = Table::new(TableId(1), "t", TableOptions::default());
        let is_missing = |node: &u64| {
            let replica = (NodeId(*node), VNODE, &table);
            !replicas.is_later(replica) && !replicas.has(replica, is_whole)
        };
        (1..=4).filter(is_missing).collect()
    }

    #[test]
    fn the_folder_of_the_source_stands_for_that_of_a_new_owner_which_is_older_than_the_move() {
        let (before, after) = (record(5, 7, [0, 1, 2]), record(9, 9, [0, 1, 3]));
        let folders = [(1, &after), (2, &before), (3, &before), (4, &before)];
        assert!(missing(&folders, &[1, 2, 3]).is_empty());
        assert_eq!(missing(&folders, &[1, 2]), [4], "the source has lost data");
        assert_eq!(missing(&folders, &[2, 3]), [1]);
        // A virtual node without data is trusted, but does not stand for the data that was copied later.
        assert_eq!(missing(&folders, &[1, 2, 4]), [4]);
        assert_eq!(
            missing(&folders[..3], &[1, 2, 3]),
            [4],
            "it may have acknowledged writes since"
        );
    }

    #[test]
    fn a_new_owner_that_has_lost_its_data_is_missing() {
        let (before, after) = (record(5, 7, [0, 1, 2]), record(9, 9, [0, 1, 3]));
        let folders = [(1, &after), (2, &after), (3, &before), (4, &after)];
        assert_eq!(missing(&folders, &[1, 2, 3]), [4]);
    }

    #[test]
    fn an_owner_before_the_last_move_does_not_stand_for_the_present_one() {
        let (before, after) = (record(5, 7, [0, 1, 2]), record(9, 11, [0, 1, 3]));
        let folders = [(1, &after), (2, &after), (3, &before), (4, &before)];
        assert_eq!(missing(&folders, &[1, 2, 3]), [4]);
    }

    #[test]
    fn a_learner_with_all_data_is_a_replica() {
        let mut joint = record(8, 8, [0, 1, 2]);
        let learned = Move { vnode: VNODE, seat: 2, to: 3, is_joint: true };
        joint.layout = Some(Layout { moves: vec![learned], ..Layout::default() });
        let after = record(9, 9, [0, 1, 3]);
        let folders = [(1, &after), (2, &after), (3, &after), (4, &joint)];
        assert!(missing(&folders, &[1, 2, 4]).is_empty());
    }

    #[test]
    fn a_replica_in_a_datacenter_that_was_added_meanwhile_needs_no_folder() {
        let mut before = record(5, 7, [0, 1, 2]);
        let mut after = record(9, 9, [0, 1, 2]);
        after.owners[0].push(3);
        for record in [&mut before, &mut after] {
            record.members[3].zone.datacenter = "e".to_owned();
            record.layout = Some(Layout { is_separate: true, ..Layout::default() });
        }
        let folders = [(1, &before), (2, &before), (3, &after)];
        assert!(missing(&folders, &[1, 2, 3]).is_empty());
        assert_eq!(missing(&folders, &[1, 3]), [2]);
        let of_latest = [(1, &after), (2, &after), (3, &after)];
        assert_eq!(missing(&of_latest, &[1, 2, 3]), [4], "it was a replica from the beginning");
    }

    /// A record in which four members own the virtual node, and one table has `replicas`.
    fn with_replicas(epoch: u64, replicas: u8) -> ClusterRecord {
        let mut record = record(epoch, u32::try_from(epoch).unwrap(), [0, 1, 2]);
        record.owners[0].push(3);
        let options = TableOptions { replication: replicas, ..TableOptions::default() };
        record.tables = vec![Table { is_rescaled: true, ..Table::new(TableId(1), "t", options) }];
        record
    }

    fn is_short(folders: &[(u64, &ClusterRecord)]) -> bool {
        let records = folders.iter().map(|(node, record)| (NodeId(*node), *record)).collect();
        !shortages_of_parts(records, |_, _, _| true).is_empty()
    }

    #[test]
    fn folders_from_before_n_was_raised_count_as_the_replicas_that_they_were() {
        let (before, after) = (with_replicas(5, 1), with_replicas(20, 4));
        assert!(!is_short(&[(1, &before), (4, &after)]));
        assert!(is_short(&[(2, &before), (3, &before), (4, &after)]));
    }

    #[test]
    fn folders_from_before_n_was_lowered_need_the_replicas_that_have_gone() {
        let (before, after) = (with_replicas(5, 3), with_replicas(20, 2));
        assert!(is_short(&[(1, &before), (4, &after)]));
        assert!(!is_short(&[(1, &before), (3, &before), (4, &after)]));
    }

    #[test]
    fn the_decisions_of_a_dropped_table_need_their_replicas() {
        let mut record = with_replicas(5, 3);
        (record.tables[0].options.policy, record.table_id_next) =
            (ConflictPolicy::Register, TableId(2));
        assert!(record.enable_transactions(TableId(1)));
        let retired = record.clone().without_table(&record.tables[0]).unwrap();
        assert!(is_short(&[(1, &retired), (4, &retired)]));
        assert!(!is_short(&[(1, &retired), (2, &retired)]));
    }

    #[test]
    fn without_changes_of_members_each_folder_stands_for_its_node() {
        let mut record = record(1, 1, [0, 1, 2]);
        record.layout = None;
        let folders = [(1, &record), (2, &record), (3, &record)];
        assert_eq!(missing(&folders, &[1, 3]), [2, 4]);
    }
}
