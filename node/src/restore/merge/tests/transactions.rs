//! Keys with intents.

use quoit_storage::version::{
    ChangeName, DecisionKey, Extension, IntendedWrite, Intent, SiblingSet, Stamp, Try,
};

use super::*;

const TABLE: TableId = TableId(1);
const DECISIONS: TableId = TableId(2);

fn with_transactions() -> ClusterRecord {
    let mut record = record();
    record.tables[0].options = TableOptions {
        replication: 2,
        policy: ConflictPolicy::Register,
        ..TableOptions::default()
    };
    assert!(record.enable_transactions(TABLE));
    record
}

fn dot(time: u64) -> Dot {
    Dot { time: HybridTime(time), actor: Actor(1) }
}

fn key(name: &'static str) -> Key {
    Key { partition: name.into(), sort: Bytes::new() }
}

fn decision_key(name: &'static str) -> DecisionKey {
    DecisionKey { table: DECISIONS, id: name.into(), client: 0 }
}

/// A value of a key with this partition key, and its checksum.
fn checked(name: &str, bytes: Bytes) -> (Bytes, u64) {
    let checksum = quoit_protocol::value_checksum(record().token(name.as_bytes()), &bytes);
    (bytes, checksum)
}

fn pair(name: &str, ballot: u64, value: Option<Bytes>) -> Version {
    let value = value.map(|bytes| checked(name, bytes));
    let content =
        value.map_or(Content::Tombstone, |(bytes, checksum)| Content::Value { bytes, checksum });
    Version::new(dot(ballot), content, None)
}

impl Node {
    fn accept(&mut self, table: TableId, key: &Key, set: SiblingSet) {
        let key = StoredKey::new(record().token(&key.partition), table, &key.partition, &key.sort)
            .unwrap();
        let change = Change::Merge { set, rebuild: false, authority: None };
        let (placement, policy) = (Placement::new(2), ConflictPolicy::Register);
        self.write(Mutation { key, placement, policy, change, values: Vec::new() });
    }

    /// The key holds "old", and the intent 10 of the try 9. The decision has the name of the key.
    fn intend(&mut self, name: &'static str, new: Option<&'static str>) {
        let owner = Try {
            id: dot(9),
            decision: decision_key(name),
            priority: dot(9),
            coordinator: self.id,
        };
        let value = new.map(|it| checked(name, it.into()));
        let write = Some(IntendedWrite { value, expires: None, rows: Vec::new() });
        let intent = Intent { owner, dot: dot(10), due: HybridTime(99), write };
        let stamp = Some(Stamp { dot: dot(1), change: ChangeName::of_dot(dot(1)) });
        let extension = Extension {
            stamp,
            due: Some(intent.due),
            intent: Some(intent.into()),
            ..Extension::default()
        };
        let mut pair = pair(name, 10, Some("old".into()));
        pair.extension = Some(extension.into());
        self.accept(TABLE, &key(name), SiblingSet::default().after(pair, &[]));
    }

    fn decide(&mut self, name: &'static str, ballot: u64, value: Option<Bytes>) {
        let set = SiblingSet::default().after(pair(name, ballot, value), &[]);
        self.accept(DECISIONS, &key_of(&decision_key(name)), set);
    }

    fn commit(&mut self, name: &'static str, intent: u64) {
        let intents = vec![(TABLE, key(name), dot(intent).into())];
        let decision = Decision { try_id: dot(9).into(), request_hash: 0, intents, cut: None };
        self.decide(name, 11, Some(decision.encode()));
    }
}

#[test]
fn an_intent_takes_effect_if_the_latest_decision_in_any_folder_commits_it() {
    let (mut one, mut two) = (Node::new(1), Node::new(2));
    for name in ["committed", "open", "aborted", "late prepare", "overwritten", "unreadable"] {
        one.intend(name, Some("new"));
    }
    one.intend("deleted", None);
    for name in ["committed", "aborted", "overwritten", "deleted"] {
        two.commit(name, 10);
    }
    one.decide("aborted", 12, None);
    two.commit("late prepare", 8);
    two.decide("unreadable", 11, Some("no decision".into()));
    let blind = SiblingSet::blind(pair("overwritten", 20, Some("blind".into())), &[]);
    two.accept(TABLE, &key("overwritten"), blind);

    let record = with_transactions();
    let sources = [one, two].map(|node| Source { record: record.clone(), ..node.freeze() });
    let (expiries, now) = (Expiries::default(), HybridTime(100));
    let mut merge = Merge::new(&sources, &record, &expiries);
    let rows = std::iter::from_fn(|| merge.next(now, &|table| table == TABLE).unwrap());
    let found: BTreeMap<_, _> =
        rows.map(|row| (row.key.partition, row.values[0].bytes.clone())).collect();
    let expected = [
        ("committed", "new"),
        ("open", "old"),
        ("aborted", "old"),
        ("late prepare", "old"),
        ("overwritten", "blind"),
    ];
    assert_eq!(found, expected.map(|(name, value)| (name.into(), value.into())).into());
    let lost_in = [TableId(1)].into();
    assert_eq!(merge.counts, MergeCounts { gone: 1, lost: 1, lost_in, ..MergeCounts::default() });
}

#[test]
fn a_key_is_left_out_if_the_decision_about_its_intent_has_too_few_copies() {
    let Key { partition, sort } = key_of(&decision_key("doubtful"));
    let lost = [StoredKey::new(record().token(&partition), DECISIONS, &partition, &sort).unwrap()];
    let sources = [1, 2].map(|id| {
        let mut node = Node::new(id);
        node.intend("doubtful", Some("new"));
        node.intend("open", Some("new"));
        gaps::with_gaps_at(node, &lost, &with_transactions())
    });
    assert_eq!(gaps::restored(sources.into()), (vec!["open".into()], 1));
}
