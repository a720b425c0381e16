//! Finds or creates the table of an import, and decides which feed and indexes it gets.

use quoit_admin::create_table;
use quoit_client::{Client, ConflictPolicy, Table, TableError, TableOptions, TableSchema};
use quoit_client::{NewKind, NewTable};
use quoit_ring::TableId;

use super::arguments::ImportArguments;
use super::form::refused;
use crate::buckets::require_values;
use crate::definitions::Definitions;
use crate::failure::CommandError;
use crate::output::note;
use crate::tables::{self, default_table_options, options_text};

/// The table; `None` if the import is to create it.
pub(super) async fn find(
    client: &Client,
    arguments: &ImportArguments,
) -> Result<Option<Table>, CommandError> {
    match tables::find(client, &arguments.table).await {
        Err(TableError::Unknown { .. }) if arguments.create => Ok(None),
        Err(error @ TableError::Unknown { .. }) => {
            Err(CommandError::from(error).advised("or let the import make it with --create"))
        }
        Ok(table) => require_values(table.definition()).map(|()| Some(table)),
        Err(error) => Err(error.into()),
    }
}

/// The feed and the indexes that the table is to have: those of the command line, or else those of the file. They are checked
/// before anything is created or stored.
pub(super) fn definitions(
    client: &Client,
    arguments: &ImportArguments,
    of_file: Option<Definitions>,
    (existing, schema): (Option<&Table>, Option<&TableSchema>),
) -> Result<Definitions, CommandError> {
    let definitions = arguments.definitions.clone().or(of_file).filter(|_| !arguments.untracked);
    let Some(definitions) = definitions else { return Ok(Definitions::default()) };
    // An existing table keeps its policy, and gets no index if that is another one.
    let policy = match existing {
        Some(_) => ConflictPolicy::Register,
        None => new_policy(arguments, &definitions, schema),
    };
    let mut like = quoit_ring::Table::new(
        TableId(1),
        &arguments.table,
        TableOptions { policy, ..TableOptions::default() },
    );
    like.schema = schema.cloned().map(Into::into);
    definitions.check(&client.record(), like).map_err(|why| {
        refused(format_args!(
            "the feed or the indexes cannot be created: {why}; --untracked leaves them out"
        ))
    })?;
    let Some(existing) = existing.filter(|_| !arguments.create) else { return Ok(definitions) };
    let (missing, _) = definitions.missing_in(existing.definition());
    if !missing.is_empty() {
        note(&format!(
            "the exported table had {}: --create adds what is missing",
            missing.parts_text()
        ));
    }
    Ok(Definitions::default())
}

fn new_policy(
    arguments: &ImportArguments,
    definitions: &Definitions,
    schema: Option<&TableSchema>,
) -> ConflictPolicy {
    let needs_register =
        schema.is_some() || definitions.is_ordered() || !definitions.index_names().is_empty();
    let usual =
        if needs_register { ConflictPolicy::Register } else { TableOptions::default().policy };
    arguments.policy.unwrap_or(usual)
}

pub(super) async fn create(
    client: &Client,
    arguments: &ImportArguments,
    (schema, definitions): (Option<TableSchema>, &Definitions),
    may_be_export: bool,
) -> Result<Table, CommandError> {
    let (name, policy) = (&arguments.table, new_policy(arguments, definitions, schema.as_ref()));
    let tracking = definitions.at_creation(client, policy);
    let options = TableOptions { policy, ..default_table_options(client.record().members.len()) };
    let is_tracked = !tracking.is_empty();
    let kind = match schema {
        Some(schema) => NewKind::Items { schema: Box::new(schema), replication: None },
        None if definitions.is_ordered() && policy == ConflictPolicy::Register => NewKind::Ordered,
        None => NewKind::Plain,
    };
    let created = create_table(client, NewTable::new(name, kind, options).tracked(tracking)).await;
    created.map_err(|error| match is_tracked {
        true => CommandError::from(error).advised("--untracked leaves out feeds and indexes"),
        false => error.into(),
    })?;
    let table = tables::find(client, name).await?;
    if may_be_export && arguments.policy.is_none() {
        note(&format!(
            "the table {name} is created with {}: an export has no options, so use --policy for another policy",
            options_text(table.definition())
        ));
    }
    Ok(table)
}
