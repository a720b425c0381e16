//! The encoding of a [`Table`] in the cluster record, which programs of all versions read.
//!
//! An ordinary table is an array, as other structures are. Tables with later properties are maps: older programs refuse
//! an array that is longer than they know, but skip the unknown fields of a map.
//!
//! A `register` table is encoded as a `latest` table with an additional field. So clients of the first release can read
//! the record, and read and write such a table as if it were a `latest` table. (Nodes of the first release never see
//! the record of a cluster with such a table.)
//!
//! A table with numbers of replicas for datacenters is encoded with the greatest of them as its N, which older clients
//! accept. The name of its placement is an additional field.
//!
//! A schema is an additional field too. Older clients skip it, and see a `register` table. So are the marks of a rescaling,
//! feeds, indexes, histories, restores, the table of decisions, quotas, who has chosen N, and the marks of ordered tables, buckets and volumes.

use std::sync::Arc;

use serde::ser::{SerializeMap, SerializeStruct};
use serde::{Deserialize, Serialize, Serializer};

use super::{ConflictPolicy, Table, TableId, TableOptions, TableSchema};
use crate::growth::ReplicaChoice;
use crate::tracking::{Breaks, History, Restore, Tracking};
use crate::{Bucket, Gap, Placement, Quota, SharedQuotas, WallTime};

/// A table as it is decoded.
#[derive(Deserialize)]
#[serde(rename = "Table")]
pub(super) struct EncodedTable {
    id: TableId,
    name: String,
    options: TableOptions,
    #[serde(default)]
    is_altered: bool,
    #[serde(default)]
    is_register: bool,
    #[serde(default)]
    datacenters: Vec<(String, u8)>,
    #[serde(default)]
    placement: Option<u8>,
    #[serde(default)]
    schema: Option<TableSchema>,
    #[serde(default)]
    is_rescaled: bool,
    #[serde(default)]
    temporary_placement: Option<Placement>,
    #[serde(default)]
    tracking: Option<Tracking>,
    #[serde(default)]
    owner: Option<TableId>,
    #[serde(default)]
    decisions: Option<TableId>,
    #[serde(default)]
    is_ordered: bool,
    #[serde(default)]
    bucket: Option<Bucket>,
    #[serde(default)]
    seat: Option<u8>,
    #[serde(default)]
    has_volumes: bool,
    #[serde(default)]
    gaps: Vec<Gap>,
    #[serde(default)]
    quota: Quota,
    #[serde(default)]
    shared_quotas: Option<SharedQuotas>,
    #[serde(default)]
    replica_choice: ReplicaChoice,
    #[serde(default)]
    history: Option<History>,
    #[serde(default)]
    history_breaks: Breaks,
    #[serde(default)]
    restore: Option<Restore>,
    #[serde(default)]
    predecessor: Option<TableId>,
    #[serde(default)]
    is_truncation: bool,
    #[serde(default)]
    former_names: Vec<String>,
    #[serde(default)]
    dropped: Option<WallTime>,
}

impl From<EncodedTable> for Table {
    fn from(table: EncodedTable) -> Self {
        let EncodedTable {
            id,
            name,
            mut options,
            is_altered,
            is_register,
            datacenters,
            placement,
            schema,
            is_rescaled,
            temporary_placement,
            tracking,
            decisions,
            owner,
            is_ordered,
            bucket,
            seat,
            has_volumes,
            gaps,
            quota,
            shared_quotas,
            replica_choice,
            mut history,
            history_breaks,
            restore,
            predecessor,
            is_truncation,
            former_names,
            dropped,
        } = table;
        if is_register {
            options.policy = ConflictPolicy::Register;
        }
        if let Some(placement) = placement {
            options.replication = placement;
        }
        history.iter_mut().for_each(|it| it.breaks = history_breaks);
        let schema = schema.map(Arc::new);
        Self {
            id,
            name,
            options,
            is_altered,
            datacenters,
            schema,
            is_rescaled,
            temporary_placement,
            tracking: tracking.map(|tracking| Arc::new(Tracking { history, ..tracking })),
            decisions,
            owner,
            is_ordered,
            bucket: bucket.map(Arc::new),
            seat,
            has_volumes,
            gaps,
            quota,
            shared_quotas: shared_quotas.map(Arc::new),
            replica_choice,
            restore: restore.map(Arc::new),
            predecessor,
            is_truncation,
            former_names,
            dropped,
        }
    }
}

impl Serialize for Table {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self {
            id,
            name,
            options,
            is_altered,
            datacenters,
            schema,
            is_rescaled,
            temporary_placement,
            tracking,
            decisions,
            owner,
            is_ordered,
            bucket,
            seat,
            has_volumes,
            gaps,
            quota,
            shared_quotas,
            replica_choice,
            restore,
            predecessor,
            is_truncation,
            former_names,
            dropped,
        } = self;
        let is_register = options.policy == ConflictPolicy::Register;
        let has_datacenters = !datacenters.is_empty();
        let has_choice = *replica_choice != ReplicaChoice::Unknown;
        let has_later_parts = schema.is_some()
            || has_choice
            || *is_rescaled
            || tracking.is_some()
            || owner.is_some()
            || predecessor.is_some()
            || !former_names.is_empty()
            || quota.is_set();
        if !is_altered && !is_register && !has_datacenters && !has_later_parts {
            let mut fields = serializer.serialize_struct("Table", 3)?;
            fields.serialize_field("id", id)?;
            fields.serialize_field("name", name)?;
            fields.serialize_field("options", options)?;
            return fields.end();
        }
        let policy = if is_register { ConflictPolicy::Latest } else { options.policy };
        let known_to_all = TableOptions { policy, ..self.options_for_all() };
        let placement = Some(options.replication).filter(|name| *name != self.replicas_max());
        let breaks = self.history().map(|it| it.breaks).filter(|it| *it != Breaks::default());
        let further = [
            is_register,
            has_datacenters,
            placement.is_some(),
            schema.is_some(),
            *is_rescaled,
            temporary_placement.is_some(),
            tracking.is_some(),
            owner.is_some(),
            decisions.is_some(),
            *is_ordered,
            bucket.is_some(),
            seat.is_some(),
            *has_volumes,
            !gaps.is_empty(),
            quota.is_set(),
            shared_quotas.is_some(),
            has_choice,
            self.history().is_some(),
            breaks.is_some(),
            restore.is_some(),
            predecessor.is_some(),
            *is_truncation,
            !former_names.is_empty(),
            dropped.is_some(),
        ];
        let further = further.into_iter().filter(|is_present| *is_present).count();
        let mut fields = serializer.serialize_map(Some(4 + further))?;
        fields.serialize_entry("id", id)?;
        fields.serialize_entry("name", name)?;
        fields.serialize_entry("options", &known_to_all)?;
        fields.serialize_entry("is_altered", is_altered)?;
        if is_register {
            fields.serialize_entry("is_register", &true)?;
        }
        if has_datacenters {
            fields.serialize_entry("datacenters", datacenters)?;
        }
        if let Some(placement) = placement {
            fields.serialize_entry("placement", &placement)?;
        }
        if let Some(schema) = schema {
            fields.serialize_entry("schema", &**schema)?;
        }
        if *is_rescaled {
            fields.serialize_entry("is_rescaled", &true)?;
        }
        if let Some(placement) = temporary_placement {
            fields.serialize_entry("temporary_placement", placement)?;
        }
        if let Some(tracking) = tracking {
            fields.serialize_entry("tracking", &**tracking)?;
        }
        if let Some(decisions) = decisions {
            fields.serialize_entry("decisions", decisions)?;
        }
        if let Some(owner) = owner {
            fields.serialize_entry("owner", owner)?;
        }
        if *is_ordered {
            fields.serialize_entry("is_ordered", &true)?;
        }
        if let Some(bucket) = bucket {
            fields.serialize_entry("bucket", &**bucket)?;
        }
        if let Some(seat) = seat {
            fields.serialize_entry("seat", seat)?;
        }
        if *has_volumes {
            fields.serialize_entry("has_volumes", &true)?;
        }
        if !gaps.is_empty() {
            fields.serialize_entry("gaps", gaps)?;
        }
        if quota.is_set() {
            fields.serialize_entry("quota", quota)?;
        }
        if let Some(shared) = shared_quotas {
            fields.serialize_entry("shared_quotas", &**shared)?;
        }
        if has_choice {
            fields.serialize_entry("replica_choice", replica_choice)?;
        }
        if let Some(history) = self.history() {
            fields.serialize_entry("history", history)?;
        }
        if let Some(breaks) = breaks {
            fields.serialize_entry("history_breaks", &breaks)?;
        }
        if let Some(restore) = restore {
            fields.serialize_entry("restore", &**restore)?;
        }
        if let Some(predecessor) = predecessor {
            fields.serialize_entry("predecessor", predecessor)?;
        }
        if *is_truncation {
            fields.serialize_entry("is_truncation", &true)?;
        }
        if !former_names.is_empty() {
            fields.serialize_entry("former_names", former_names)?;
        }
        if let Some(dropped) = dropped {
            fields.serialize_entry("dropped", dropped)?;
        }
        fields.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A table as the programs of the first release know it.
    #[derive(Debug, PartialEq, Deserialize)]
    struct OlderTable {
        id: TableId,
        name: String,
        options: TableOptions,
    }

    #[test]
    fn older_programs_read_a_register_table_as_a_latest_one() {
        let options = TableOptions { policy: ConflictPolicy::Register, ..TableOptions::default() };
        let table = Table::new(TableId(4), "locks", options.clone());
        let altered = table.altered(TableOptions { ttl_ms: Some(9), ..options });
        for table in [table, altered] {
            let bytes = rmp_serde::to_vec(&table).expect("plain data");
            assert_eq!(rmp_serde::from_slice::<Table>(&bytes).expect("a table"), table);
            let older: OlderTable = rmp_serde::from_slice(&bytes).expect("a map");
            let options = TableOptions { policy: ConflictPolicy::Latest, ..table.options.clone() };
            assert_eq!((older.id, older.name, older.options), (table.id, table.name, options));
        }
    }
}
