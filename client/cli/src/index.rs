//! `quoit index`: creates, lists and drops the secondary indexes of a table. `query` and `verify` have files of their own.

mod query;
mod verify;

use clap::{Args, Subcommand};
use quoit_admin::{WrittenIndex, field_text, index_json, safe_text};
use quoit_client::Client;
use quoit_client::index::Index;
use quoit_client::tracking::{
    self, Awaited, IndexField, IndexProjection, Phase, SweepProgress, TrackingChange, WaitError,
};
use quoit_ring::ClusterRecord;
use serde_json::json;

use self::query::QueryArguments;
use crate::consent::Consent;
use crate::failure::{CommandError, one_line};
use crate::output::{Output, note};
use crate::progress::Lines;
use crate::render::Grid;
use crate::{command, tables};

/// Create, query and verify secondary indexes, which find items by a field of their values.
#[derive(Debug, Args)]
pub struct IndexArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    Create(CreateArguments),
    /// List the indexes of a table, or of all tables.
    #[command(alias = "ls")]
    List {
        /// The table.
        table: Option<String>,
    },
    /// Drop an index. The items stay.
    Drop {
        #[command(flatten)]
        index: NamedIndex,
        #[command(flatten)]
        consent: Consent,
    },
    Query(QueryArguments),
    /// Compare an index with its table. The exit code is 1 if entries are missing, surplus or wrong.
    ///
    /// Writes may continue meanwhile. The result also says how many values have no entry, and why.
    Verify(NamedIndex),
}

#[derive(Debug, Args)]
struct NamedIndex {
    /// The table.
    table: String,
    /// The name of the index.
    name: String,
}

/// Create an index of a `register` table, and wait until it has the existing items. Writes may continue meanwhile.
///
/// A field is a JSON pointer into values in JSON or MessagePack, such as /user or /address/city. In a table with a schema, it is an
/// attribute with its type, such as user:S. A value without the fields has no entry.
#[derive(Debug, Args)]
struct CreateArguments {
    #[command(flatten)]
    index: NamedIndex,
    /// The field whose value a query names (up to 4 times).
    #[arg(long, value_name = "FIELD", required_unless_present = "local")]
    partition: Vec<String>,
    /// The field by which a query orders its items (up to 4 times, in a global index).
    #[arg(long, value_name = "FIELD")]
    sort: Vec<String>,
    /// Order the items of each partition key of the table. Queries of a local index never lag behind writes.
    #[arg(long, requires = "sort", conflicts_with = "partition")]
    local: bool,
    /// Keep only the keys and this field, or this attribute (may be repeated) [default: whole values].
    #[arg(long, value_name = "FIELD")]
    project: Vec<String>,
    /// Keep only the keys of the item and the fields of the index.
    #[arg(long, conflicts_with = "project")]
    keys_only: bool,
    /// Return at once. `quoit index list` shows when the index is active.
    #[arg(long)]
    no_wait: bool,
}

pub(crate) async fn run(
    client: &Client,
    arguments: &IndexArguments,
    output: Output,
) -> Result<(), CommandError> {
    match &arguments.action {
        Action::Create(arguments) => create(client, arguments, output.of_change()).await,
        Action::List { table } => list(client, table.as_deref(), output).await,
        Action::Drop { index, consent } => {
            drop_index(client, index, *consent, output.of_change()).await
        }
        Action::Query(arguments) => query::run(client, arguments, output).await,
        Action::Verify(index) => verify::run(&index.find(client).await?, output).await,
    }
}

impl NamedIndex {
    /// Returns the handle of the index, if it is active.
    async fn find(&self, client: &Client) -> Result<Index, CommandError> {
        Ok(tables::find(client, &self.table).await?.index(&self.name).await?)
    }
}

async fn create(
    client: &Client,
    arguments: &CreateArguments,
    output: Output,
) -> Result<(), CommandError> {
    let (table, name) =
        (tables::find(client, &arguments.index.table).await?, &arguments.index.name);
    let written = WrittenIndex {
        partition: arguments.partition.clone(),
        sort: arguments.sort.clone(),
        is_local: arguments.local,
        projection: match (arguments.keys_only, &arguments.project[..]) {
            (true, _) => IndexProjection::Keys,
            (false, []) => IndexProjection::All,
            (false, fields) => IndexProjection::Fields(fields.to_vec()),
        },
    };
    let definition = written.definition(name, table.definition())?;
    client.change_tracking(table.name(), [TrackingChange::CreateIndex(definition)]).await?;
    if !arguments.no_wait {
        wait(client, table.name(), name).await?;
    }
    let record = client.record();
    let dropped =
        || CommandError::NotDone(format!("another client has dropped the index {name} meanwhile"));
    let index =
        record.table(table.name()).and_then(|table| table.index(name)).ok_or_else(dropped)?;
    if output.is_json() {
        return output.json(&index_json(index));
    }
    let (quoit, table) = (command::client(), command::word(&arguments.index.table));
    let values = " VALUE".repeat(index.definition.partition_fields().count().max(1));
    note_omitted(index);
    note(&match index.phase {
        Phase::Active => format!(
            "the index {name} is active; query it with `{quoit} index query {table} {name}{values}`"
        ),
        phase => format!(
            "the index {name} is {phase}; `{quoit} index list {table}` shows when it is active"
        ),
    });
    Ok(())
}

async fn wait(client: &Client, table: &str, name: &str) -> Result<(), CommandError> {
    let mut line = Lines::delayed();
    let show = |SweepProgress { phase, permille, .. }| {
        let done = permille.map(|permille| format!(", {} %", permille / 10)).unwrap_or_default();
        line.set(&format!(
            "index {name}: {phase}{done}; the nodes go on if you interrupt this command"
        ));
    };
    client.wait_for(table, Awaited::Index(name), show).await.map_err(|error| match error {
        WaitError::Withdrawn(reason) => CommandError::NotDone(reason),
        _ => CommandError::Unknown(one_line(&error))
            .prefixed(&format!("the index {name} is created, and may not be active yet"))
            .advised("run the same command again to go on waiting"),
    })
}

async fn drop_index(
    client: &Client,
    index: &NamedIndex,
    consent: Consent,
    output: Output,
) -> Result<(), CommandError> {
    let table = tables::find(client, &index.table).await?;
    let loss = format!(
        "the index {} of the table {} will be lost, and its queries will fail",
        index.name, index.table
    );
    consent.require(client, &loss, &index.name)?;
    client.change_tracking(table.name(), [TrackingChange::DropIndex(index.name.clone())]).await?;
    let text = format!("the index {} of the table {} is dropped", index.name, index.table);
    output.tell(&json!({ "table": index.table, "dropped": index.name }), &text)
}

async fn list(client: &Client, table: Option<&str>, output: Output) -> Result<(), CommandError> {
    let only = match table {
        Some(name) => Some(tables::find(client, name).await?.definition().id),
        None => None,
    };
    let record: &ClusterRecord = &*client.refresh_record().await?;
    let tables = record.tables.iter().filter(|table| only.is_none_or(|id| id == table.id));
    let indexes: Vec<(&str, &tracking::Index)> = tables
        .flat_map(|table| table.indexes().iter().map(|index| (&*table.name, index)))
        .collect();
    if output.is_json() {
        let with_table = |(table, index): &(&str, &tracking::Index)| {
            let mut object = index_json(index);
            object["table"] = (*table).into();
            object
        };
        return output
            .json(&json!({ "indexes": indexes.iter().map(with_table).collect::<Vec<_>>() }));
    }
    if indexes.is_empty() {
        let (quoit, table) = (command::client(), command::word(table.unwrap_or("TABLE")));
        note(&format!(
            "there are no indexes; make one with `{quoit} index create {table} NAME --partition FIELD`"
        ));
        return Ok(());
    }
    indexes.iter().for_each(|(_, index)| note_omitted(index));
    output.text(&render(&indexes))
}

/// Says how many values the backfill has left out, if it has left out any.
fn note_omitted(index: &tracking::Index) {
    if index.omitted > 0 {
        let (name, count) = (&index.definition.name, index.omitted);
        note(&format!(
            "values that were beyond the limits of the index {name} when it was filled, and got no entry: {count}"
        ));
    }
}

fn render(indexes: &[(&str, &tracking::Index)]) -> String {
    let mut grid = Grid::new(&["TABLE", "INDEX", "PHASE", "PARTITION", "SORT", "PROJECTION"], &[]);
    for (table, tracking::Index { definition, phase, .. }) in indexes {
        let cells = [
            (*table).to_owned(),
            definition.name.clone(),
            phase.to_string(),
            fields_text(definition.partition_fields(), "(local)"),
            fields_text(definition.sort_fields(), "-"),
            match &definition.projection {
                IndexProjection::All => "all".to_owned(),
                IndexProjection::Keys => "keys".to_owned(),
                IndexProjection::Fields(fields) => format!("keys, {}", fields.join(", ")),
            },
        ];
        grid.row(cells.map(|cell| safe_text(&cell).into_owned()));
    }
    grid.render()
}

fn fields_text<'a>(fields: impl Iterator<Item = &'a IndexField>, if_none: &str) -> String {
    let texts = Vec::from_iter(fields.map(field_text));
    if texts.is_empty() { if_none.to_owned() } else { texts.join(", ") }
}
