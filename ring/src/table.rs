//! Tables, their options, and the changes of these options.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::growth::ReplicaChoice;
use crate::placement::PLACEMENT_MIN;
use crate::tracking::{Restore, Tracking};
use crate::{Bucket, Level, LevelError, Placement, Quota, Replicas, SharedQuotas, WallTime};

pub use schema::{SchemaError, SchemaKey, SchemaKeyType, SchemaKeys, TableSchema};

/// Maximum number of tables in a cluster.
pub const TABLES_MAX: usize = 1_024;
/// Maximum length of a table's name.
const NAME_BYTES_MAX: usize = 64;

/// The number of a table, never used again after a drop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TableId(pub u32);

/// What happens to concurrent writes of one key: writes that did not know of each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ConflictPolicy {
    /// Only the value with the greatest dot stays.
    Latest,
    /// All values stay, as siblings, until a writer that has read them replaces them.
    Siblings,
    /// The changes of a key follow one another, each based on the state before it. So there are no concurrent ones.
    /// Reads and writes of single keys are linearizable, and conditional writes are exact.
    Register,
}

impl ConflictPolicy {
    /// Whether a key has one value at most, that with the greatest dot.
    pub fn keeps_one(self) -> bool {
        match self {
            Self::Latest | Self::Register => true,
            Self::Siblings => false,
        }
    }
}

impl fmt::Display for ConflictPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Latest => "latest",
            Self::Siblings => "siblings",
            Self::Register => "register",
        })
    }
}

/// A text that is not a conflict policy.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a conflict policy: latest, siblings or register")]
pub struct ParsePolicyError(String);

impl FromStr for ConflictPolicy {
    type Err = ParsePolicyError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "latest" => Ok(Self::Latest),
            "siblings" => Ok(Self::Siblings),
            "register" => Ok(Self::Register),
            _ => Err(ParsePolicyError(text.chars().take(64).collect())),
        }
    }
}

/// The options of a table, as a client names them when it creates the table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableOptions {
    /// N, the number of replicas of each key. They are as even over the racks as possible. Until the first plan of a
    /// cluster, that holds only for as many as a virtual node has owners (the cluster's `replication`, 3 by default).
    ///
    /// If datacenters count separately, this is the number of replicas in each of them. In the options of a [`Table`] with
    /// numbers of its own ([`Table::datacenters`]), it is only the id of a [`Placement`]. So use [`Table::placement`] and
    /// [`Table::replicas_max`] for a table that exists.
    pub replication: u8,
    /// R for requests that name no level.
    pub read_level: Level,
    /// W for requests that name no level.
    pub write_level: Level,
    /// What happens to concurrent writes.
    pub policy: ConflictPolicy,
    /// Time to live of values whose write names none, in milliseconds; `None` for no limit.
    pub ttl_ms: Option<u64>,
    /// Whether quorums are sloppy (Dynamo, section 4.6): if a primary cannot be reached, another member stores the write
    /// or answers the read instead. Then a read may miss the latest write even if R + W > N. The replicas become equal
    /// later.
    #[serde(default)]
    pub sloppy: bool,
}

impl Default for TableOptions {
    fn default() -> Self {
        Self {
            replication: 3,
            read_level: Level::Quorum,
            write_level: Level::Quorum,
            policy: ConflictPolicy::Latest,
            ttl_ms: None,
            sloppy: false,
        }
    }
}

impl TableOptions {
    /// Whether R + W > N for this number of replicas, so that reads include all acknowledged writes. `false` for `register` tables,
    /// which ignore levels, and for sloppy tables. A level that counts single datacenters meets only `all`.
    #[doc(hidden)]
    pub fn do_levels_meet(&self, replicas: usize) -> bool {
        let counts = self.read_level.count(replicas).zip(self.write_level.count(replicas));
        let do_meet = counts.is_some_and(|(read, write)| read + write > replicas)
            || [self.read_level, self.write_level].contains(&Level::All);
        do_meet && self.policy != ConflictPolicy::Register && !self.sloppy
    }
}

/// Why no table can have these options or this name.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub enum TableOptionsError {
    /// The name is empty, too long, or has other characters than letters, digits, `_`, `-` and `.`.
    #[error("a table's name is 1 to 64 letters, digits, '_', '-' or '.', not {0:?}")]
    Name(String),
    /// N is zero or more than there are members.
    #[error("N={replication}, but the cluster has {members} members: choose N from 1 to {members}")]
    Replication {
        /// N, as requested.
        replication: u8,
        /// Number of members of the cluster.
        members: usize,
    },
    /// The default read level is not possible with this N.
    #[error("the read level is not possible: {0}")]
    Read(LevelError),
    /// The default write level is not possible with this N.
    #[error("the write level is not possible: {0}")]
    Write(LevelError),
    /// A time to live of zero would expire at once.
    #[error("a time to live must be at least 1 ms")]
    ZeroTtl,
}

impl TableOptions {
    /// Checks the options for a cluster of `members`.
    pub fn check(&self, name: &str, members: usize) -> Result<(), TableOptionsError> {
        if !is_table_name(name) {
            return Err(TableOptionsError::Name(name.chars().take(80).collect()));
        }
        if self.replication == 0 || usize::from(self.replication) > members {
            return Err(TableOptionsError::Replication { replication: self.replication, members });
        }
        self.read_level.required(self.replication).map_err(TableOptionsError::Read)?;
        self.write_level.required(self.replication).map_err(TableOptionsError::Write)?;
        if self.ttl_ms == Some(0) {
            return Err(TableOptionsError::ZeroTtl);
        }
        Ok(())
    }
}

/// Whether a table may have this name.
pub(crate) fn is_table_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_name_character)
}

pub(crate) fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '-' | '.')
}

/// A change of a table's options. What is `None` stays as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TableAlteration {
    /// R for requests that name no level.
    pub read_level: Option<Level>,
    /// W for requests that name no level.
    pub write_level: Option<Level>,
    /// Time to live of values whose write names none. Values that exist keep theirs.
    pub ttl: Option<DefaultTtl>,
}

/// Time to live of values whose write names none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DefaultTtl {
    /// Values live until they are replaced or deleted.
    Forever,
    /// Values live for this number of milliseconds, at least 1.
    Milliseconds(u64),
}

impl TableAlteration {
    /// Why the other options of a table cannot change, and what to do instead; for people.
    pub const FIXED: &'static str = "the conflict policy and sloppy quorums of a table cannot \
        change, because replicas that learn of the change at different moments would store different \
        data: create another table, and copy the data with `quoit export --format jsonl` and `quoit \
        import --restore`";

    /// The options of a table after the change.
    pub fn apply(&self, options: &TableOptions) -> TableOptions {
        TableOptions {
            read_level: self.read_level.unwrap_or(options.read_level),
            write_level: self.write_level.unwrap_or(options.write_level),
            ttl_ms: match self.ttl {
                None => options.ttl_ms,
                Some(DefaultTtl::Forever) => None,
                Some(DefaultTtl::Milliseconds(ttl_ms)) => Some(ttl_ms),
            },
            ..options.clone()
        }
    }

    /// Whether a table with the options `from` can get the options `to`.
    pub fn reaches(from: &TableOptions, to: &TableOptions) -> bool {
        let TableOptions { replication, policy, sloppy, .. } = *from;
        (replication, policy, sloppy) == (to.replication, to.policy, to.sloppy)
    }
}

/// A table of the cluster record.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "encoding::EncodedTable")]
pub struct Table {
    /// The number of the table.
    pub id: TableId,
    /// The name of the table.
    pub name: String,
    /// The options of the table.
    pub options: TableOptions,
    /// Whether the options were altered since the table was created. If so, requests to create the table with its
    /// former options still succeed, because some programs create their tables at each start.
    pub is_altered: bool,
    /// Number of replicas in each datacenter, ascending by name. In a cluster record, only tables with a placement of
    /// their own ([`TableOptions::replication`] from 128 on) have such a list. In the record that clients get, each table
    /// has one if datacenters count separately. A datacenter that is not listed has the greatest of these numbers.
    pub datacenters: Vec<(String, u8)>,
    /// The schema, if the values are items with typed attributes.
    pub schema: Option<Arc<TableSchema>>,
    /// Whether a change of the table's N has ever begun.
    pub is_rescaled: bool,
    /// The placement of the table while its N changes ([`Rescaling`](crate::layout::Rescaling)). Then `options` and
    /// `datacenters` have the greater of the former and the future numbers. Clients never see such a placement.
    pub temporary_placement: Option<Placement>,
    /// The feeds and indexes, if the table has ever had one.
    pub tracking: Option<Arc<Tracking>>,
    /// The hidden table with the decisions of transactions, if the table has ever had one.
    pub decisions: Option<TableId>,
    /// For a hidden table: the table for which it keeps data, such as events or index entries. Clients never see such a table.
    pub owner: Option<TableId>,
    /// Whether the table has a directory, so that its keys can be read in order.
    pub is_ordered: bool,
    /// Set if the table is a bucket of objects. A bucket is ordered.
    pub bucket: Option<Arc<Bucket>>,
    /// For a hidden table of fragments: the seat whose owner is its only replica. Its `options` have the width of the code as N, so
    /// plans keep that many seats, and spread them over the racks.
    pub seat: Option<u8>,
    /// Whether the table holds volumes: its keys are their catalog and cuts, and a companion has their bytes.
    pub has_volumes: bool,
    /// For a table of volumes: where accepted losses may have taken keys.
    pub gaps: Vec<gaps::Gap>,
    /// The limits of the table's rate and size. In the record that clients get, the quotas of its prefixes are included: see
    /// [`Table::own_quota`].
    pub quota: Quota,
    /// The parts of `quota`, if a prefix of the name has a quota. Only in the record that clients get.
    pub shared_quotas: Option<Arc<SharedQuotas>>,
    /// Who has chosen N.
    pub replica_choice: ReplicaChoice,
    /// Set if the table began as the copy of another one at a point in time.
    pub restore: Option<Arc<Restore>>,
    /// The table from which this one has last taken a name. Clients may still hold contexts of its keys.
    pub predecessor: Option<TableId>,
    /// Whether the table has its present name from a truncation. Otherwise it may be a copy of an earlier table of this name.
    pub is_truncation: bool,
    /// Names that this table or a predecessor has had, and that no table has taken since. The latest one is last.
    pub former_names: Vec<String>,
    /// When the table was dropped, if it is [kept](Table::is_kept) for restores.
    pub dropped: Option<WallTime>,
}

impl Table {
    /// A new table.
    pub fn new(id: TableId, name: impl Into<String>, options: TableOptions) -> Self {
        let name = name.into();
        Self {
            id,
            name,
            options,
            is_altered: false,
            datacenters: Vec::new(),
            schema: None,
            is_rescaled: false,
            temporary_placement: None,
            tracking: None,
            decisions: None,
            owner: None,
            is_ordered: false,
            bucket: None,
            seat: None,
            has_volumes: false,
            gaps: Vec::new(),
            quota: Quota::default(),
            shared_quotas: None,
            replica_choice: ReplicaChoice::Unknown,
            restore: None,
            predecessor: None,
            is_truncation: false,
            former_names: Vec::new(),
            dropped: None,
        }
    }

    /// The placement of the table. Tables with the same placement have the same replicas.
    pub fn placement(&self) -> Placement {
        let own = self.temporary_placement.or(self.seat.map(Placement::of_seat));
        own.unwrap_or(Placement::new(self.options.replication))
    }

    /// The greatest number of replicas in one datacenter, or in the whole cluster if datacenters do not count separately.
    pub fn replicas_max(&self) -> u8 {
        let numbers = self.datacenters.iter().map(|(_, replicas)| *replicas);
        numbers.max().unwrap_or(self.options.replication)
    }

    /// Number of replicas in a datacenter, if datacenters count separately and enough members are there.
    pub fn replicas_in(&self, datacenter: &str) -> u8 {
        let at = self.datacenters.binary_search_by(|(name, _)| name.as_str().cmp(datacenter));
        at.map_or_else(|_| self.replicas_max(), |at| self.datacenters[at].1)
    }

    /// The number of replicas in each datacenter, for people: `3`, or `dc1=3,dc2=2` if the numbers differ.
    pub fn replicas_text(&self) -> String {
        Replicas::of(self).to_string()
    }

    /// Whether the table has these numbers of replicas, as a request to create it names them. A datacenter that one of
    /// the two lists lacks has the greatest number of this list.
    pub fn has_replicas(&self, datacenters: &[(String, u8)]) -> bool {
        let most = datacenters.iter().map(|(_, replicas)| *replicas).max();
        let wanted_in = |datacenter: &str| {
            let number = datacenters.iter().find(|(name, _)| name == datacenter);
            number.map(|(_, replicas)| *replicas).or(most)
        };
        let mut named = datacenters.iter().chain(&self.datacenters).map(|(name, _)| name);
        Some(self.replicas_max()) == most
            && named.all(|name| Some(self.replicas_in(name)) == wanted_in(name))
    }

    /// Checks the name and the options for a cluster of `members`.
    pub fn check(&self, members: usize) -> Result<(), TableOptionsError> {
        self.options_for_all().check(self.role_name(), members)
    }

    /// Checks the schema, if the table has one, and that the options fit it.
    pub fn check_schema(&self) -> Result<(), SchemaError> {
        match &self.schema {
            None => Ok(()),
            Some(_) if self.options.policy != ConflictPolicy::Register => Err(SchemaError::Policy),
            Some(_) if self.options.ttl_ms.is_some() => Err(SchemaError::DefaultTtl),
            Some(schema) => schema.check(self.role_name()),
        }
    }

    /// Whether the replicas of the table's keys can be computed.
    pub(crate) fn is_well_formed(&self) -> bool {
        let mut numbers = self.datacenters.iter().map(|(_, replicas)| *replicas);
        numbers.all(|replicas| (1..PLACEMENT_MIN).contains(&replicas))
            && self.datacenters.is_sorted_by(|a, b| a.0 < b.0)
            && self.options.replication > 0
            && self.temporary_placement.is_none_or(|it| it.replicas().is_none())
    }

    /// The options with the greatest number of replicas in place of the name of a placement. Programs that do not know
    /// placements accept them.
    fn options_for_all(&self) -> TableOptions {
        TableOptions { replication: self.replicas_max(), ..self.options.clone() }
    }

    /// The table after an alteration that gives it these options.
    pub fn altered(&self, options: TableOptions) -> Self {
        Self { options, is_altered: true, ..self.clone() }
    }

    /// Whether a request to create a table with `options` succeeds because this table exists. If the table was altered,
    /// the options that an alteration can change may differ, and so may N if it was changed.
    pub fn satisfies(&self, options: &TableOptions) -> bool {
        let replication = if self.is_rescaled { options } else { &self.options }.replication;
        let present = TableOptions { replication, ..self.options.clone() };
        let may_differ = self.is_altered && TableAlteration::reaches(&present, options);
        self.options == *options || may_differ
    }
}

mod encoding;
pub(crate) mod gaps;
pub(crate) mod kind;
mod schema;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alteration_changes_what_it_names_and_nothing_else() {
        let options = TableOptions { ttl_ms: Some(5), sloppy: true, ..TableOptions::default() };
        assert_eq!(TableAlteration::default().apply(&options), options);
        let one = TableAlteration { write_level: Some(Level::One), ..TableAlteration::default() };
        assert_eq!(
            one.apply(&options),
            TableOptions { write_level: Level::One, ..options.clone() }
        );
        for (ttl, ttl_ms) in [(DefaultTtl::Forever, None), (DefaultTtl::Milliseconds(9), Some(9))] {
            let alteration = TableAlteration { ttl: Some(ttl), ..TableAlteration::default() };
            let altered = alteration.apply(&options);
            assert_eq!(altered, TableOptions { ttl_ms, ..options.clone() });
            assert!(TableAlteration::reaches(&options, &altered));
        }
        let strict = TableOptions { sloppy: false, ..options.clone() };
        assert!(!TableAlteration::reaches(&options, &strict));
    }

    #[test]
    fn a_table_shows_one_number_of_replicas_if_all_datacenters_have_the_same() {
        let options = TableOptions { replication: 3, ..TableOptions::default() };
        let mut table = Table::new(TableId(1), "t", options);
        let numbers = |dc1, dc2| vec![("dc1".to_owned(), dc1), ("dc2".to_owned(), dc2)];
        assert_eq!((table.replicas_text(), table.replicas_max()), ("3".to_owned(), 3));
        assert!(table.has_replicas(&numbers(3, 3)) && !table.has_replicas(&numbers(3, 2)));
        table.datacenters = numbers(3, 3);
        assert_eq!(table.replicas_text(), "3");
        table.options.replication = 128;
        table.datacenters = numbers(2, 3);
        assert_eq!((table.replicas_text(), table.replicas_max()), ("dc1=2,dc2=3".to_owned(), 3));
        assert!(table.has_replicas(&numbers(2, 3)) && !table.has_replicas(&numbers(3, 3)));
        // A datacenter that was added since has the greatest number.
        let mut more = numbers(2, 3);
        more.push(("dc3".to_owned(), 3));
        assert!(table.has_replicas(&more));
        more[2].1 = 2;
        assert!(!table.has_replicas(&more));
        assert!(table.check(2).is_err() && table.check(3).is_ok());
    }

    /// A table as programs know it that were written before tables could be altered.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct OlderTable {
        id: TableId,
        name: String,
        options: TableOptions,
    }

    #[test]
    fn older_programs_read_altered_tables_and_write_the_others_with_the_same_bytes() {
        let table = Table::new(TableId(4), "t", TableOptions::default());
        let older =
            OlderTable { id: table.id, name: table.name.clone(), options: table.options.clone() };
        let older_bytes = rmp_serde::to_vec(&older).expect("plain data");
        assert_eq!(rmp_serde::to_vec(&table).expect("plain data"), older_bytes);
        assert_eq!(rmp_serde::from_slice::<Table>(&older_bytes).expect("without the field"), table);

        let altered = table.altered(TableOptions::default());
        let bytes = rmp_serde::to_vec(&altered).expect("plain data");
        assert_eq!(rmp_serde::from_slice::<Table>(&bytes).expect("with the field"), altered);
        assert_eq!(rmp_serde::from_slice::<OlderTable>(&bytes).expect("a map"), older);
    }

    #[test]
    fn only_an_altered_table_satisfies_requests_for_other_levels_or_another_time_to_live() {
        let options = TableOptions::default();
        let created = Table::new(TableId(1), "t", options.clone());
        let altered = created.altered(TableOptions { ttl_ms: Some(9), ..options.clone() });
        for (wanted, by_created, by_altered) in [
            (options.clone(), true, true),
            (TableOptions { read_level: Level::One, ..options.clone() }, false, true),
            (TableOptions { write_level: Level::All, ..options.clone() }, false, true),
            (TableOptions { ttl_ms: Some(5), ..options.clone() }, false, true),
            (TableOptions { replication: 2, ..options.clone() }, false, false),
            (TableOptions { policy: ConflictPolicy::Siblings, ..options.clone() }, false, false),
            (TableOptions { sloppy: true, ..options.clone() }, false, false),
        ] {
            let satisfied = (created.satisfies(&wanted), altered.satisfies(&wanted));
            assert_eq!(satisfied, (by_created, by_altered), "{wanted:?}");
        }
    }
}
