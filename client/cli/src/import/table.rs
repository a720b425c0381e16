//! Finds the table of an import, or decides what a new one is like.

use quoit_client::{Client, ConflictPolicy, Table, TableError, TableOptions, TableSchema};
use quoit_ring::TableId;
use quoit_ring::growth::ReplicaChoice;

use super::arguments::ImportArguments;
use super::form::refused;
use crate::buckets::require_values;
use crate::definitions::Definitions;
use crate::failure::CommandError;
use crate::output::note;
use crate::restoration::{Destinations, Original, has_keys};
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

/// Describes the table that the import fills, and checks it before anything is created or stored. `written` are the definitions
/// of the command line or of the file. `kept` is the existing table, unless one with the exported options replaces it.
pub(super) fn original(
    client: &Client,
    arguments: &ImportArguments,
    written: &Definitions,
    existing: Option<Table>,
    kept: Option<&quoit_ring::Table>,
    schema: Option<TableSchema>,
) -> Result<Original, CommandError> {
    let mut definitions =
        if arguments.untracked { Definitions::default() } else { written.clone() };
    let mut table = match kept {
        Some(kept) => kept.clone(),
        None => new_table(client, arguments, written, &definitions, schema)?,
    };
    let policy = table.options.policy;
    if let Some(wanted) = arguments.policy.filter(|wanted| *wanted != policy) {
        return Err(CommandError::BadInput(format!(
            "the table {} has the policy {policy}, not {wanted}, and nothing was imported: name another table",
            arguments.table
        )));
    }
    if !definitions.is_empty() {
        // An existing table keeps its policy, and gets no index if that is another one.
        let policy = if kept.is_some() { ConflictPolicy::Register } else { policy };
        let options = TableOptions { policy, ..TableOptions::default() };
        let mut like = quoit_ring::Table::new(TableId(1), &arguments.table, options);
        like.schema.clone_from(&table.schema);
        definitions.check(&client.record(), like).map_err(|why| {
            refused(format_args!(
                "the feed or the indexes cannot be created: {why}; --untracked leaves them out"
            ))
        })?;
    }
    if kept.is_some() && !arguments.create && !arguments.choice.replaces() {
        let (missing, _) = definitions.missing_in(&table);
        if !missing.is_empty() {
            note(&format!(
                "the exported table had {}: --create adds what is missing",
                missing.parts_text()
            ));
        }
        definitions = Definitions::default();
    }
    table.name.clone_from(&arguments.table);
    Ok(Original { name: arguments.table.clone(), table, definitions, present: existing })
}

/// A table like the exported one. What the command line names wins.
fn new_table(
    client: &Client,
    arguments: &ImportArguments,
    written: &Definitions,
    definitions: &Definitions,
    schema: Option<TableSchema>,
) -> Result<quoit_ring::Table, CommandError> {
    let defaults = default_table_options(client.record().members.len());
    let exported = written.table(&arguments.table);
    let needs_register = definitions.is_ordered() || !definitions.index_names().is_empty();
    let known = match &exported {
        _ if schema.is_some() => Some(ConflictPolicy::Register),
        Some(exported) => Some(exported.options.policy),
        None => needs_register.then_some(ConflictPolicy::Register),
    };
    let policy = match arguments.policy.or(known) {
        Some(policy) => policy,
        None if arguments.restore => {
            return Err(refused(
                "the file does not have the options of its table, such as the policy and the time to live: use the \
                 command that the export has printed, create the table first, or name the policy with --policy",
            ));
        }
        None => defaults.policy,
    };
    let mut table = exported.unwrap_or_else(|| quoit_ring::Table {
        replica_choice: ReplicaChoice::Nobody,
        ..quoit_ring::Table::new(TableId(1), &arguments.table, defaults.clone())
    });
    if table.options.policy != policy {
        // The levels and the sloppy quorums of one policy may be impossible with another.
        let TableOptions { replication, ttl_ms, .. } = table.options;
        table.options = TableOptions { replication, ttl_ms, policy, ..defaults };
    }
    table.schema = schema.map(Into::into);
    Ok(table)
}

/// A copy appears only when it is whole, and changes a table with data only if the user has chosen how. Other imports add their
/// keys as any writer does. So does a copy into an empty table, for which the right to write is enough.
pub(super) async fn destinations(
    client: &Client,
    arguments: &ImportArguments,
    original: &Original,
    has_options: bool,
) -> Result<Destinations, CommandError> {
    // Only an export writes the options of a table: into its file, or into the command that it prints.
    let is_copy = arguments.restore || has_options;
    let is_guarded = match &original.present {
        _ if arguments.choice.replaces() => true,
        Some(present) => is_copy && has_keys(present).await?,
        None => is_copy,
    };
    if !is_guarded {
        return Ok(Destinations::direct(client));
    }
    let begun = Destinations::begin(client, arguments.choice, std::slice::from_ref(original)).await;
    begun.map_err(|error| error.prefixed(&arguments.file.display().to_string()))
}

/// Says what a table has got in place of the options that its file lacks.
pub(super) fn note_defaults(name: &str, table: &Table) {
    note(&format!(
        "the table {name} is created with {}: the file does not have the options of its table, such as a time to live",
        options_text(table.definition())
    ));
}
