//! The cluster record in messages.

mod delta;

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quoit_ring::{ClusterRecord, Epoch, HybridTime};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use self::delta::TableHashes;
pub use self::delta::{KnownTables, RecordDelta};
use crate::ClientRequest;
use crate::facts::{Describe, Facts, Needs, Repeat, Target};
use crate::message::decode;
use crate::rights::Need;

/// Asks for the cluster record.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AskRecord {
    /// The tables that the answer may leave out. The client's session fills them in.
    #[serde(default, skip_serializing_if = "KnownTables::is_empty")]
    pub known: KnownTables,
}

impl AskRecord {
    /// The facts of all requests for the record.
    pub(crate) const FACTS: Facts<'static> = Facts {
        target: Target::Node,
        needs: Needs::Other(Need::Connect),
        repeat: Repeat::Hedged,
        is_write: false,
        label: None,
        audit: None,
    };
}

impl Describe for AskRecord {
    type Answer = Box<RecordAnswer>;

    fn facts(&self) -> Facts<'_> {
        Self::FACTS
    }
}

/// Like [`AskRecord`], but the answer has no record unless the node follows a newer one than the client. With many tables, the
/// record takes milliseconds to send and to decode. A node without a record refuses the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskNewerRecord {
    /// The version of the client's record.
    pub have: Epoch,
    /// The tables that the answer may leave out. The client's session fills them in.
    #[serde(default, skip_serializing_if = "KnownTables::is_empty")]
    pub known: KnownTables,
}

impl AskNewerRecord {
    /// A request for a client's session.
    pub fn new(have: Epoch) -> Self {
        Self { have, known: KnownTables::default() }
    }
}

impl Describe for AskNewerRecord {
    type Answer = Box<RecordAnswer>;

    fn facts(&self) -> Facts<'_> {
        AskRecord::FACTS
    }
}

impl ClientRequest {
    /// The tables that the client has, if the answer to the request is a record.
    pub fn known_tables_mut(&mut self) -> Option<&mut KnownTables> {
        match self {
            Self::AskRecord(it) => Some(&mut it.known),
            Self::AskNewerRecord(it) => Some(&mut it.known),
            Self::AskTable(it) => Some(&mut it.known),
            Self::ChangeTables(it) => Some(&mut it.known),
            _ => None,
        }
    }

    /// Takes the tables that the client has, if it names any. The node's driver keeps them for [`RecordAnswer::abridge`].
    pub fn take_known_tables(&mut self) -> Option<KnownTables> {
        self.known_tables_mut().map(std::mem::take).filter(|known| !known.is_empty())
    }
}

/// The answer to [`AskRecord`] and [`AskNewerRecord`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordAnswer {
    /// The record; `None` while the node has none, if the client has it already, or if there is a delta.
    pub record: Option<SharedRecord>,
    /// The node's hybrid time.
    pub time: HybridTime,
    /// The record without the tables that the client has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delta: Option<Box<RecordDelta>>,
}

impl RecordAnswer {
    /// An answer with the whole record, or without any.
    pub fn new(record: Option<SharedRecord>, time: HybridTime) -> Self {
        Self { record, time, delta: None }
    }

    /// Leaves out the tables that the client has. Call this last, when the record has only what the client may see.
    pub fn abridge(&mut self, known: &KnownTables) {
        let Some(record) = self.record.take() else { return };
        let (shown, hashes) = record.forms.hashed.get_or_init(|| {
            let shown = record.for_clients();
            let hashes = TableHashes::of(&shown.tables);
            (shown, hashes)
        });
        self.delta = Some(Box::new(RecordDelta::with_hashes(shown, hashes, known)));
    }

    /// Reverses [`Self::abridge`]. The delta stays if `base` lacks one of its tables.
    pub fn complete(&mut self, base: Option<&ClusterRecord>) {
        if let Some(record) = self.delta.as_ref().and_then(|delta| delta.complete(base)) {
            (self.record, self.delta) = (Some(record.into()), None);
        }
    }
}

/// A cluster record with its forms for clients, each of which is computed only once. With 1,024 virtual nodes, encoding takes longer
/// than the rest of the answer, and after a change all clients ask for the record at the same time.
///
/// In a message, the record is a byte string that contains the encoding of [`ClusterRecord::for_clients`].
#[derive(Debug, Clone)]
pub struct SharedRecord {
    record: Arc<ClusterRecord>,
    forms: Arc<Forms>,
}

#[derive(Debug, Default)]
struct Forms {
    encoded: OnceLock<Bytes>,
    hashed: OnceLock<(ClusterRecord, TableHashes)>,
}

impl SharedRecord {
    /// Drops the forms for clients.
    pub fn into_record(self) -> Arc<ClusterRecord> {
        self.record
    }

    fn encoded(&self) -> &Bytes {
        self.forms.encoded.get_or_init(|| {
            let encoded = rmp_serde::to_vec(&self.record.for_clients());
            encoded.expect("plain data always encodes into memory").into()
        })
    }
}

impl From<ClusterRecord> for SharedRecord {
    fn from(record: ClusterRecord) -> Self {
        Self { record: Arc::new(record), forms: Arc::default() }
    }
}

impl Deref for SharedRecord {
    type Target = ClusterRecord;

    fn deref(&self) -> &ClusterRecord {
        &self.record
    }
}

impl PartialEq for SharedRecord {
    fn eq(&self, other: &Self) -> bool {
        self.record == other.record
    }
}

impl Eq for SharedRecord {}

impl Serialize for SharedRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.encoded())
    }
}

impl<'de> Deserialize<'de> for SharedRecord {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let encoded = Bytes::deserialize(deserializer)?;
        let record = Arc::new(decode(&encoded).map_err(D::Error::custom)?);
        Ok(Self { record, forms: Arc::new(Forms { encoded: encoded.into(), ..Forms::default() }) })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use quoit_ring::layout::separated;
    use quoit_ring::{
        ClusterId, ConfigurationNumber, Epoch, Member, NodeId, RingKey, Table, TableId,
        TableOptions, VnodeCount, VnodeIndex, Zone, assignment,
    };

    use super::*;

    /// A record as the clients of the first release know it.
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "all fields are decoded")]
    struct ReleasedRecord {
        cluster: ClusterId,
        epoch: Epoch,
        ring_key: RingKey,
        vnodes: VnodeCount,
        members: Vec<Member>,
        owners: Vec<Vec<u16>>,
        configurations: Vec<ConfigurationNumber>,
        tables: Vec<ReleasedTable>,
        table_id_next: TableId,
        voters: Vec<NodeId>,
        #[serde(default)]
        incarnations: Vec<(NodeId, u64)>,
    }

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "all fields are decoded")]
    struct ReleasedTable {
        id: TableId,
        name: String,
        options: TableOptions,
    }

    impl ReleasedRecord {
        /// What these clients check in tables.
        fn has_valid_tables(&self) -> bool {
            let is_valid = |table: &ReleasedTable| {
                table.options.check(&table.name, self.members.len()).is_ok()
            };
            self.tables.iter().all(is_valid)
        }
    }

    /// Three members in each of two datacenters, which count as one.
    pub(crate) fn record_of_two_datacenters() -> ClusterRecord {
        let member = |id: u64| Member {
            id: NodeId(id),
            address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
            zone: Zone { datacenter: format!("dc{}", id % 2), rack: format!("r{id}") },
            capacity: 1,
        };
        let vnodes = VnodeCount::new(8).expect("a power of two");
        let members = (1..=6).map(member).collect();
        assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members)
            .expect("six members")
    }

    /// The same members in datacenters that count separately, a table with N = 2 in each, and one with 1 and 3.
    fn separate_record() -> ClusterRecord {
        let mut record = separated(record_of_two_datacenters(), 3).expect("six members");
        let options = |replication| TableOptions { replication, ..TableOptions::default() };
        let mut placed = Table::new(TableId(2), "placed", options(128));
        placed.datacenters = vec![("dc0".to_owned(), 1), ("dc1".to_owned(), 3)];
        record.tables = vec![Table::new(TableId(1), "even", options(2)), placed];
        record.table_id_next = TableId(3);
        assert_eq!(record.check(), Ok(()));
        record
    }

    #[test]
    fn clients_learn_how_many_replicas_each_datacenter_has() {
        let record = separate_record();
        let sent = rmp_serde::to_vec(&SharedRecord::from(record.clone())).expect("plain data");
        let read: SharedRecord = decode(&sent).expect("a record");
        assert_eq!((read.check(), &read.layout), (Ok(()), &None));
        assert!(read.is_separate());
        let numbers = read.tables.iter().map(|table| {
            let numbers = table.datacenters.iter().map(|(name, number)| (name.as_str(), *number));
            (table.options.replication, numbers.collect::<Vec<_>>())
        });
        let expected = [(2, vec![("dc0", 2), ("dc1", 2)]), (128, vec![("dc0", 1), ("dc1", 3)])];
        assert_eq!(numbers.collect::<Vec<_>>(), expected);
        for vnode in record.vnodes.all() {
            for table in &record.tables {
                let replicas = |record: &ClusterRecord| -> Vec<NodeId> {
                    record.primaries(vnode, table.options.replication).collect()
                };
                assert_eq!(replicas(&read), replicas(&record));
            }
        }
    }

    #[test]
    fn clients_of_the_first_release_work_as_if_they_were_in_the_first_datacenter() {
        let record = separate_record();
        let shared = SharedRecord::from(record.clone());
        let released: ReleasedRecord = rmp_serde::from_slice(shared.encoded()).expect("a record");
        assert!(released.has_valid_tables());
        let replications: Vec<u8> =
            released.tables.iter().map(|table| table.options.replication).collect();
        assert_eq!(replications, [2, 3]);
        for row in &released.owners {
            let in_first =
                |owner: &u16| released.members[usize::from(*owner)].zone.datacenter == "dc0";
            // These clients take the first N owners for the replicas.
            assert!(row.iter().take(3).all(in_first));
        }
        assert_eq!(record.primaries(VnodeIndex(0), 128).count(), 4);
    }

    #[test]
    fn released_clients_accept_the_record_after_the_datacenter_with_most_replicas_has_left() {
        for members in [3, 2] {
            let mut record = separate_record();
            record.members.retain(|member| member.zone.datacenter == "dc0");
            record.members.truncate(members);
            record.layout.as_mut().expect("it has one").former = [1, 3, 5].map(NodeId).to_vec();
            record.owners = vec![(0..).take(members).collect(); 8];
            record.voters = vec![record.members[0].id];
            record.tables[0].options.replication = 3;
            record.tables[1].options.write_level = quoit_ring::Level::Three;
            assert_eq!(record.check(), Ok(()));

            let shared = SharedRecord::from(record.clone());
            let released: ReleasedRecord = decode(shared.encoded()).expect("a record");
            assert!(released.has_valid_tables());
            let read: ClusterRecord = decode(shared.encoded()).expect("a record");
            assert_eq!(read.check(), Ok(()));
            assert_eq!(read, record.for_clients());
        }
    }

    #[test]
    fn programs_of_the_first_release_refuse_a_record_with_a_layout() {
        let encoded = rmp_serde::to_vec(&separate_record()).expect("plain data");
        assert!(rmp_serde::from_slice::<ReleasedRecord>(&encoded).is_err());
    }
}
