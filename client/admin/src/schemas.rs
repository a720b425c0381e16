//! The schemas of tables in the commands and the HTTP API: their written form, their JSON, and their changes.

use std::sync::Arc;

use quoit_client::items::limits::excerpt;
use quoit_client::tracking::TrackingChange;
use quoit_client::{
    Client, ClusterRecord, ConflictPolicy, SchemaError, SchemaKey, SchemaKeyType, SchemaKeys,
    TableChangeError, TableOptions, TableSchema,
};
use quoit_ring::Table;
use serde_json::{Value, json};

use crate::notation::Unfit;
use crate::text::safe_text;

/// Reads a key attribute: its name, a colon and its type, such as `id:S`. The name may have colons too.
///
/// # Errors
/// If the name or the type is missing.
pub fn parse_key_attribute(text: &str) -> Result<SchemaKey, Unfit> {
    let (name, key_type) = match text.rsplit_once(':').filter(|(name, _)| !name.is_empty()) {
        Some((name, "S")) => (name, SchemaKeyType::String),
        Some((name, "N")) => (name, SchemaKeyType::Number),
        Some((name, "B")) => (name, SchemaKeyType::Binary),
        _ => {
            return Err(Unfit::new(format_args!(
                "{:?} is no key attribute: write its name and its type, such as id:S; the types are S (string), \
                 N (number) and B (binary)",
                excerpt(text)
            )));
        }
    };
    Ok(SchemaKey::new(name, key_type))
}

/// The name under which the cluster knows a table: see [`TableSchema::table_name`]. A text that is no name stays as it
/// is, so that an error can show it.
pub fn stored_name(name: &str) -> String {
    if name.is_ascii() { TableSchema::table_name(name) } else { name.to_owned() }
}

/// The key attributes for people: `id:S, day:N`.
pub fn keys_text(keys: &SchemaKeys) -> String {
    safe_text(&keys.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")).into_owned()
}

/// The schema of a table as JSON; `None` if the table has none.
pub fn schema_json(table: &Table) -> Option<Value> {
    let schema = table.schema.as_deref()?;
    let with_keys = |mut object: Value, keys: &SchemaKeys| {
        object["key"] = keys.partition.to_string().into();
        object["sort"] = keys.sort.as_ref().map(ToString::to_string).into();
        object
    };
    let indexes = table.indexes().iter().map(|index| &index.definition);
    let indexes = indexes.map(|it| with_keys(json!({ "name": it.name }), &it.keys(&schema.keys)));
    let object = json!({
        "full_name": schema.full_name,
        "ttl_attribute": schema.expiry_attribute,
        "is_ttl_pending": schema.is_expiry_pending,
        "indexes": indexes.collect::<Vec<_>>(),
    });
    Some(with_keys(object, &schema.keys))
}

/// A table with a schema that is to be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewItemTable {
    /// The schema, with the name of the table.
    pub schema: TableSchema,
    /// N; `None` for the default, or if `datacenters` has numbers.
    pub replication: Option<u8>,
    /// The number of replicas in each datacenter; empty if all have the same.
    pub datacenters: Vec<(String, u8)>,
    /// The feed and the indexes.
    pub tracking: Vec<TrackingChange>,
}

impl NewItemTable {
    /// A table with the default number of replicas, and without indexes and settings.
    pub fn new(full_name: &str, keys: SchemaKeys, expiry_attribute: Option<String>) -> Self {
        let mut schema = TableSchema::new(full_name, keys);
        schema.expiry_attribute = expiry_attribute;
        Self { schema, replication: None, datacenters: Vec::new(), tracking: Vec::new() }
    }

    /// Refuses options that a table with a schema cannot have. Only the number of replicas can be chosen.
    ///
    /// # Errors
    /// The reason names what to leave out.
    pub fn check_options(options: &TableOptions) -> Result<(), Unfit> {
        let TableOptions { replication, ttl_ms, .. } = *options;
        let policy = ConflictPolicy::Register;
        if ttl_ms.is_some() {
            Err(Unfit::new(SchemaError::DefaultTtl))
        } else if *options != (TableOptions { replication, policy, ..TableOptions::default() }) {
            Err(Unfit::new(
                "a table with key attributes is a register table, and always asks a majority of its replicas: leave out \
                 the policy, the levels and sloppy",
            ))
        } else {
            Ok(())
        }
    }

    /// Creates the table. As for other tables, it is no error if such a table exists, or was altered since its creation.
    ///
    /// # Errors
    /// [`TableChangeError::Exists`] if another kind of table has the name.
    pub async fn create(&self, client: &Client) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let Self { schema, replication, datacenters, tracking } = self.clone();
        let created = client
            .create_tracked_table_with_schema(schema, replication, &datacenters, tracking)
            .await;
        if !matches!(created, Err(TableChangeError::Exists)) {
            return created;
        }
        let record = client.refresh_record().await.unwrap_or_else(|_| client.record());
        let table = record.table(&stored_name(&self.schema.full_name));
        if table.is_some_and(|table| self.is_satisfied_by(table)) { Ok(record) } else { created }
    }

    fn is_satisfied_by(&self, table: &Table) -> bool {
        let Some(held) = table.schema.as_deref() else { return false };
        let has_replicas = self.replication.is_none_or(|wanted| wanted == table.replicas_max())
            && (self.datacenters.is_empty() || table.has_replicas(&self.datacenters));
        let is_met = |change: &TrackingChange| match change {
            TrackingChange::CreateIndex(wanted) => {
                table.indexes().iter().any(|index| index.definition == *wanted)
            }
            TrackingChange::EnableFeed(_) => table.feed().is_some_and(|feed| feed.last.is_none()),
            TrackingChange::DisableFeed
            | TrackingChange::DropIndex(_)
            | TrackingChange::DiscardEvents => true,
        };
        (&held.full_name, &held.keys) == (&self.schema.full_name, &self.schema.keys)
            && (held.version > 0 || held.expiry_attribute == self.schema.expiry_attribute)
            && (has_replicas || table.is_rescaled)
            && self.tracking.iter().all(is_met)
    }
}

/// Gives a table with a schema another expiry attribute, or none. Existing items expire by a new attribute once a pass has
/// corrected them: see [`Client::settle_expiry`].
///
/// # Errors
/// [`TableChangeError::UnknownTable`] if no table with a schema has this stored name.
pub async fn set_expiry_attribute(
    client: &Client,
    name: &str,
    attribute: Option<&str>,
) -> Result<Arc<ClusterRecord>, TableChangeError> {
    // If this fails, the nodes refuse a change that is based on an outdated schema.
    let _ = client.refresh_record().await;
    let changed = client.change_schema(|record| {
        let found = record.table(name).and_then(|it| Some((it.id, it.schema.as_deref()?.clone())));
        let (id, mut schema) =
            found.ok_or_else(|| TableChangeError::UnknownTable { table: name.to_owned() })?;
        // An earlier call may have ended before all nodes had stopped following the earlier attribute.
        if schema.expiry_attribute.as_deref() == attribute && !schema.is_expiry_pending {
            return Ok(None);
        }
        schema.expiry_attribute = attribute.map(str::to_owned);
        Ok(Some((id, schema, Vec::new())))
    });
    changed.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_attribute_is_a_name_and_a_type() {
        for text in ["id:S", "day:N", "aws:key:B"] {
            assert_eq!(parse_key_attribute(text).map(|key| key.to_string()).as_deref(), Ok(text));
        }
        for text in ["id", ":S", "id:", "id:s", "id:SS"] {
            assert!(parse_key_attribute(text).is_err(), "{text}");
        }
    }
}
