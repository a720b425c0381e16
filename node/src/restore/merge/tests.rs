use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use quoit_core::decision::Decision;
use quoit_ring::NodeId;
use quoit_ring::layout::Layout;
use quoit_ring::{
    ClusterId, ConfigurationNumber, ConflictPolicy, Epoch, Member, Placement, RingKey, ShardCount,
    Table, TableOptions, VnodeCount, WallTime, Zone,
};
use quoit_storage::store::FrozenShards;
use quoit_storage::store::{
    self, Change, FallbackWrite, Frozen, Mutation, MutationOutcome, Opened, StoreOptions,
};
use quoit_storage::twin::disk::TwinDisk;
use quoit_storage::twin::engine::TwinTables;
use quoit_storage::version::Version;
use quoit_storage::version::{Actor, Dot, VersionVector};

use super::*;

mod gaps;
mod transactions;

/// A cluster record with two members, which are both primaries of all keys, and one table that keeps siblings.
fn record() -> ClusterRecord {
    let member = |id: u16| Member {
        id: NodeId(u64::from(id)),
        address: SocketAddr::from(([127, 0, 0, 1], 7_400 + id)),
        zone: Zone { datacenter: "d".into(), rack: format!("r{id}") },
        capacity: 1,
    };
    let options = TableOptions {
        replication: 2,
        policy: ConflictPolicy::Siblings,
        sloppy: true,
        ..TableOptions::default()
    };
    ClusterRecord {
        cluster: ClusterId(1),
        epoch: Epoch(1),
        ring_key: RingKey(1, 2),
        vnodes: VnodeCount::new(4).unwrap(),
        members: vec![member(1), member(2)],
        owners: vec![vec![0, 1]; 4],
        configurations: vec![ConfigurationNumber(1); 4],
        tables: vec![Table::new(TableId(1), "t", options)],
        table_id_next: TableId(2),
        voters: vec![NodeId(1), NodeId(2)],
        incarnations: Vec::new(),
        layout: None,
        extension: None,
    }
}

struct Node {
    id: NodeId,
    tables: TwinTables,
    opened: Opened,
}

impl Node {
    fn new(id: u64) -> Self {
        let tables = TwinTables::new();
        let (disk, engine) = (Arc::new(TwinDisk::new(id)), Arc::new(tables.open()));
        let options = StoreOptions { vnodes: record().vnodes, ..StoreOptions::default() };
        let opened = store::open(disk, engine, options, None, id).unwrap();
        Self { id: NodeId(id), tables, opened }
    }

    fn write(&mut self, mutation: Mutation) {
        let outcome = self.opened.writer.prepare(mutation);
        assert!(matches!(outcome, MutationOutcome::Merged(_)), "{outcome:?}");
        self.opened.writer.commit().unwrap();
    }

    fn take(&mut self, primary: u64, mutation: Mutation) {
        let (primary, time) = (NodeId(primary), HybridTime(1));
        let (outcome, _) =
            self.opened.writer.write_as_fallback(FallbackWrite { primary, time, mutation });
        assert!(matches!(outcome, MutationOutcome::Merged(_)), "{outcome:?}");
        self.opened.writer.commit().unwrap();
    }

    fn freeze(self) -> Source {
        joined(vec![self])
    }

    fn freeze_store(mut self) -> Frozen {
        let from = self.opened.writer.begin_freeze().unwrap();
        let hold = || Ok(self.tables.copy());
        let (flushed, tables) = self.opened.maintainer.freeze(from, hold).unwrap().unwrap();
        Frozen::open(Arc::new(tables.open()), &flushed).unwrap()
    }
}

/// The folder of a node with these shards.
fn joined(shards: Vec<Node>) -> Source {
    let node = shards[0].id;
    let stores = shards.into_iter().map(Node::freeze_store).collect();
    Source { node, record: record(), frozen: FrozenShards::new(stores, record().vnodes) }
}

fn stored(key: &str) -> StoredKey {
    StoredKey::new(record().token(key.as_bytes()), TableId(1), key.as_bytes(), b"").unwrap()
}

/// A write at `time`, by the actor with the same number. `seen` is its context, as pairs of actor and time.
fn write(key: &str, time: u64, value: Option<&str>, seen: &[(u64, u64)], expires: u64) -> Mutation {
    let key = stored(key);
    let dot = Dot { time: HybridTime(time), actor: Actor(time) };
    let content = value.map_or(Content::Tombstone, |value| {
        let bytes = Bytes::copy_from_slice(value.as_bytes());
        let checksum = quoit_protocol::value_checksum(key.token(), &bytes);
        Content::Value { bytes, checksum }
    });
    let expires = (expires > 0).then(|| HybridTime::at(WallTime(expires)));
    let context =
        VersionVector::new(seen.iter().map(|(actor, time)| (Actor(*actor), HybridTime(*time))));
    let change =
        Change::Write { context, version: Version::new(dot, content, expires), is_copy: false };
    let (policy, values) = (ConflictPolicy::Siblings, Vec::new());
    Mutation { key, placement: Placement::new(2), policy, change, values }
}

fn merged(sources: &[Source], now_ms: u64) -> (BTreeMap<String, Vec<String>>, MergeCounts) {
    let record = record();
    let expiries = Expiries::default();
    let mut merge = Merge::new(sources, &record, &expiries);
    let mut found = BTreeMap::new();
    while let Some(row) = merge.next(HybridTime::at(WallTime(now_ms)), &|_| true).unwrap() {
        let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        let mut values: Vec<_> = row.values.iter().map(|value| text(&value.bytes)).collect();
        values.sort();
        assert_eq!(found.insert(text(&row.key.partition), values), None, "each key comes once");
    }
    (found, merge.counts)
}

#[test]
fn a_key_with_a_former_label_is_complete_only_if_its_table_is_trusted() {
    let (mut one, mut two) = (Node::new(1), Node::new(2));
    one.write(Mutation { placement: Placement::new(3), ..write("k", 1, Some("a"), &[], 0) });
    two.write(write("k", 2, Some("b"), &[], 0));
    let (writer, vnode) = (&mut one.opened.writer, record().vnodes.vnode_of(stored("k").token()));
    writer.raise_floor(vnode, HybridTime::at(WallTime(1 << 30)));
    writer.lose_all();
    writer.trust_except(vnode, Placement::new(2).into());
    writer.commit().unwrap();
    assert_eq!(merged(&[one.freeze(), two.freeze()], 0).0["k"], ["a", "b"]);
}

#[test]
fn folders_are_merged_as_replicas_merge() {
    let (mut one, mut two) = (Node::new(1), Node::new(2));
    // Keys with concurrent writes, with a value that was replaced or deleted on one node, that expires, or that a
    // fallback holds.
    one.write(write("both", 1, Some("a"), &[], 0));
    two.write(write("both", 2, Some("b"), &[], 0));
    one.write(write("replaced", 3, Some("old"), &[], 0));
    two.write(write("replaced", 4, Some("new"), &[(3, 3)], 0));
    two.write(write("deleted", 5, Some("old"), &[], 0));
    one.write(write("deleted", 6, None, &[(5, 5)], 0));
    one.write(write("expiring", 7, Some("soon"), &[], 1_000));
    one.take(2, write("taken", 8, Some("for another"), &[], 0));
    one.take(2, write("both", 9, Some("c"), &[(2, 2)], 0));
    let sources = [one.freeze(), two.freeze()];
    let (found, counts) = merged(&sources, 999);
    let expected = [
        ("both", &["a", "c"][..]),
        ("replaced", &["new"]),
        ("expiring", &["soon"]),
        ("taken", &["for another"]),
    ];
    let expected = expected
        .map(|(key, values)| (key.to_owned(), values.iter().map(ToString::to_string).collect()));
    assert_eq!(found, expected.into());
    assert_eq!(counts, MergeCounts { gone: 1, ..MergeCounts::default() });
    let (found, counts) = merged(&sources, 1_001);
    assert!(!found.contains_key("expiring") && counts.gone == 2 && counts.expired == 1);
}

#[test]
fn keys_that_only_a_former_owner_has_or_that_are_held_for_a_former_member_are_kept() {
    let (mut member, mut former) = (Node::new(1), Node::new(3));
    former.write(write("moved", 1, Some("value"), &[], 0));
    member.take(4, write("held", 2, Some("value"), &[], 0));
    let sources = [member.freeze(), former.freeze()];
    let layout = Layout { former: vec![NodeId(3), NodeId(4)], ..Layout::default() };
    let record = ClusterRecord { layout: Some(layout), ..record() };
    let expiries = Expiries::default();
    let mut merge = Merge::new(&sources, &record, &expiries);
    let mut found = Vec::new();
    while let Some(row) = merge.next(HybridTime::at(WallTime(999)), &|_| true).unwrap() {
        found.push(row.key.partition);
    }
    found.sort();
    assert_eq!(found, ["held", "moved"]);
}

#[test]
fn a_folder_from_before_n_was_raised_does_not_say_that_a_key_is_deleted() {
    let (mut replica, mut later) = (Node::new(1), Node::new(2));
    replica.write(write("kept", 1, Some("value"), &[], 0));
    record().vnodes.all().for_each(|vnode| later.opened.writer.raise_floor(vnode, HybridTime(5)));
    later.opened.writer.commit().unwrap();
    let mut sources = [replica.freeze(), later.freeze()];
    assert!(merged(&sources, 999).0.is_empty(), "a replica with this floor has deleted the key");
    sources[1].record.tables[0].options.replication = 1;
    assert_eq!(merged(&sources, 999).0["kept"], ["value"]);
}

#[test]
fn stale_copies_in_other_shards_bring_no_deleted_key_back() {
    let names = |kind: &'static str| (0..20).map(move |number| format!("{kind} {number}"));
    let mut shards = Vec::new();
    for shard in ShardCount::new(4).unwrap().all() {
        // Each shard has inherited the keys of all shards, and the writes for another node.
        let mut node = Node::new(1);
        let is_foreign = |key: &String| !shard.has_token(stored(key).token());
        names("kept").for_each(|key| node.write(write(&key, 1, Some("old"), &[], 0)));
        names("held").for_each(|key| node.take(2, write(&key, 9, Some("held"), &[], 0)));
        // Of these keys, their own shard has no trace any more.
        for key in names("deleted").filter(is_foreign) {
            node.write(write(&key, 8, Some("stale"), &[], 0));
            node.take(2, write(&key, 9, Some("stale"), &[], 0));
        }
        node.opened.writer.keep_only(shard).unwrap();
        for key in names("kept").filter(|key| !is_foreign(key)) {
            node.write(write(&key, 2, Some("new"), &[(1, 1)], 0));
        }
        shards.push(node);
    }
    // The other member has not been split yet.
    let mut whole = Node::new(2);
    names("kept").for_each(|key| whole.write(write(&key, 1, Some("old"), &[], 0)));
    let sources = [joined(shards), whole.freeze()];
    let kept = names("kept").map(|key| (key, vec!["new".to_owned()]));
    let expected = kept.chain(names("held").map(|key| (key, vec!["held".to_owned()]))).collect();
    assert_eq!(merged(&sources, 999), (expected, MergeCounts::default()));
}

#[test]
fn only_the_floor_of_its_own_shard_says_that_a_key_is_deleted() {
    let names = || (0..20).map(|number| format!("key {number}"));
    let mut replica = Node::new(1);
    names().for_each(|key| replica.write(write(&key, 1, Some("value"), &[], 0)));
    let (count, mut shards) = (ShardCount::new(2).unwrap(), Vec::new());
    for shard in count.all() {
        let mut node = Node::new(2);
        node.opened.writer.keep_only(shard).unwrap();
        for vnode in shard.vnodes(record().vnodes).filter(|_| !shard.is_first()) {
            node.opened.writer.raise_floor(vnode, HybridTime(5));
        }
        node.opened.writer.commit().unwrap();
        shards.push(node);
    }
    let found = merged(&[replica.freeze(), joined(shards)], 999).0;
    for key in names() {
        assert_eq!(
            found.contains_key(&key),
            count.first().has_token(stored(&key).token()),
            "{key}"
        );
    }
}
