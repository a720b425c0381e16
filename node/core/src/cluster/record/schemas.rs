//! The schemas of tables in the changes of the cluster record. Each change names the call that makes it, so a repeated
//! change recognises its own result, and no other change is taken for it.

use std::sync::Arc;

use quoit_protocol::schema::SchemaRefusal;
use quoit_ring::{ClusterRecord, Table, TableSchema, WallTime};

use super::change_result::ChangeResult;

/// The result of a change that is refused for this reason.
pub(super) fn refusal(reason: SchemaRefusal) -> ChangeResult {
    ChangeResult::Invalid(reason.text().to_owned())
}

/// The result of the creation of a table with this schema, if `table` has its name.
pub(super) fn result_of_creation(table: &Table, schema: &TableSchema) -> ChangeResult {
    match table.schema.as_ref().is_some_and(|held| held.created_by == schema.created_by) {
        true => ChangeResult::Done,
        false => refusal(SchemaRefusal::Exists),
    }
}

/// The schema of a new table. The table has no items whose expiry could be wrong.
pub(super) fn first_version(mut schema: TableSchema) -> Arc<TableSchema> {
    (schema.version, schema.expiry_version, schema.is_expiry_pending) = (0, 0, false);
    schema.changed_by = schema.created_by;
    schema.ended_attributes.clear();
    Arc::new(schema)
}

/// Returns the table with the schema that replaces its present one, or the result if no new record is needed.
pub(super) fn with_schema(
    table: &Table,
    wanted: &TableSchema,
    now: WallTime,
) -> Result<Table, ChangeResult> {
    let invalid = |reason: &str| Err(ChangeResult::Invalid(reason.to_owned()));
    let Some(held) = table.schema.as_deref() else {
        return invalid("a table gets a schema only when it is created: create another table");
    };
    if held.version != wanted.version {
        let is_done = held.changed_by == wanted.changed_by;
        return Err(if is_done { ChangeResult::Done } else { refusal(SchemaRefusal::Changed) });
    }
    if (&held.full_name, &held.keys) != (&wanted.full_name, &wanted.keys) {
        return invalid("the name and the keys of a table cannot change: create another table");
    }
    let mut schema = wanted.clone();
    schema.succeed(held, now);
    Ok(Table { schema: Some(Arc::new(schema)), ..table.clone() })
}

/// Checks the schemas of a record in which one of them is new.
pub(super) fn admit(next: &mut ClusterRecord) -> Result<(), ChangeResult> {
    let schemas = next.tables.iter().filter_map(|table| table.schema.as_deref());
    if schemas.map(TableSchema::size_bytes).sum::<usize>() > TableSchema::ALL_BYTES_MAX {
        return Err(refusal(SchemaRefusal::Full));
    }
    if !next.is_upgraded() {
        next.tables.iter_mut().for_each(Table::forget_ended_attributes);
    }
    Ok(())
}
