//! `quoit put`, `get`, `delete` and `scan`: write, read and delete single items, and list the items of a key.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;
use quoit_admin::{Notation, count_of};
use quoit_client::{
    Client, ConflictPolicy, Context, Item, Key, KeyAction, Reading, ScanRange, Table, TraceId,
    Written,
};
use serde_json::{Map, Value as Json};

use crate::arguments::{KeyArguments, LevelArguments, ReadLevelArguments, to_bytes};
use crate::buckets::require_values;
use crate::change::{self, ConditionArguments};
use crate::command;
use crate::consent::Consent;
use crate::duration::TimeToLive;
use crate::failure::CommandError;
use crate::output::{Output, json_line, key_cell, note, value_cell};
use crate::trace::{self, TraceArguments};
use crate::{partition, tables};

/// Maximum length of an item's text, in bytes. The text may be much longer than the stored item.
const ITEM_TEXT_BYTES_MAX: u64 = 16 << 20;

/// Write a value.
///
/// In a table with the policy `siblings`, put reads the key first and replaces what it has read, unless you use
/// --context or --blind.
///
/// With --if-absent, --if-value or --if-context, put writes only if the condition is true. Otherwise the exit code
/// is 1. These options need a table with the policy `register`.
///
/// In a table with a schema, the value is an item in DynamoDB JSON, such as '{"city": {"S": "Oslo"}}'. It may leave out
/// its key attributes. `quoit edit` has conditions on attributes.
#[derive(Debug, Args)]
pub struct PutArguments {
    #[command(flatten)]
    key: KeyArguments,
    /// The value. Without it, or with '-', put reads the value from standard input.
    #[arg(conflicts_with = "file")]
    value: Option<OsString>,
    /// Read the value from this file.
    #[arg(long, value_name = "PATH")]
    file: Option<PathBuf>,
    /// How long the value lives, such as 1h30m, 90s or 500ms [default: the table's].
    #[arg(long)]
    ttl: Option<TimeToLive>,
    /// Write only if the key has no value.
    #[arg(long, conflicts_with_all = ["if_value", "if_context", "context", "blind"])]
    if_absent: bool,
    #[command(flatten)]
    pub(crate) condition: ConditionArguments,
    #[command(flatten)]
    replaced: ReplacedArguments,
    #[command(flatten)]
    levels: LevelArguments,
    #[command(flatten)]
    trace: TraceArguments,
}

/// Read a value. The exit code is 1 if the key has none.
#[derive(Debug, Args)]
pub struct GetArguments {
    #[command(flatten)]
    key: KeyArguments,
    #[command(flatten)]
    level: ReadLevelArguments,
    #[command(flatten)]
    trace: TraceArguments,
}

/// Delete a key.
///
/// Without --sort, items with a sort key stay, unless you use --all-items.
///
/// In a table with the policy `siblings`, delete reads the key first and deletes what it has read, unless you use
/// --context or --blind.
///
/// With --if-value or --if-context, the exit code is 1 if the condition is false. These options need a table with the
/// policy `register`.
#[derive(Debug, Args)]
pub struct DeleteArguments {
    #[command(flatten)]
    key: KeyArguments,
    /// Delete all items of the key, one by one. Items that are written meanwhile may stay.
    #[arg(
        long,
        conflicts_with_all = ["sort", "if_value", "if_context", "repeats", "context", "blind"]
    )]
    all_items: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    pub(crate) condition: ConditionArguments,
    #[command(flatten)]
    replaced: ReplacedArguments,
    #[command(flatten)]
    levels: LevelArguments,
    #[command(flatten)]
    trace: TraceArguments,
}

/// List the items of one key, ordered by sort key.
///
/// Each line has the sort key, a tab and the value. With --json each line is a JSON object.
#[derive(Debug, Args)]
pub struct ScanArguments {
    /// The table.
    table: String,
    /// The key whose items are listed. Without it, the keys of an ordered table are listed.
    #[arg(allow_negative_numbers = true)]
    partition_key: Option<OsString>,
    /// List only this key or sort key, and greater ones.
    #[arg(long, allow_negative_numbers = true)]
    from: Option<OsString>,
    /// List only keys or sort keys less than this one.
    #[arg(long, allow_negative_numbers = true)]
    to: Option<OsString>,
    /// Begin with the greatest sort key. With --limit 1, this shows the last item without reading the others.
    #[arg(long)]
    descending: bool,
    /// The maximum number of items.
    #[arg(long)]
    limit: Option<u64>,
    #[command(flatten)]
    level: ReadLevelArguments,
}

/// Options that determine which versions a write replaces.
#[derive(Debug, Args)]
struct ReplacedArguments {
    /// Replace exactly what a read has returned. `quoit get --json` shows the context. Needs a table with the policy
    /// `siblings`.
    #[arg(long, value_name = "TEXT")]
    context: Option<Context>,
    /// Do not read first: in a `siblings` table, existing values are kept beside the new one.
    #[arg(long, conflicts_with = "context")]
    blind: bool,
}

impl ReplacedArguments {
    /// Returns the context for the write, which determines what the write replaces. Reads the key first if the
    /// table keeps siblings and the command line has neither `--context` nor `--blind`.
    async fn context(
        &self,
        table: &Table,
        key: &Key,
        trace: Option<TraceId>,
    ) -> Result<Context, CommandError> {
        let policy = table.definition().options.policy;
        if let Some(context) = &self.context {
            return Ok(context.clone());
        }
        let reads_first = match policy {
            // A write replaces any value in such a table.
            ConflictPolicy::Latest | ConflictPolicy::Register => false,
            ConflictPolicy::Siblings => !self.blind,
        };
        if !reads_first {
            return Ok(Context::none());
        }
        let reading = table.get(key).await.map_err(|error| {
            CommandError::from(error)
                .prefixed("not written, for what is to be replaced could not be read")
                .advised("--blind writes without reading")
        })?;
        trace::print_stages("read first", trace, &reading.service);
        Ok(reading.context)
    }
}

pub(crate) async fn put(
    client: &Client,
    arguments: &PutArguments,
    output: Output,
) -> Result<(), CommandError> {
    let trace = arguments.trace.id();
    let table =
        change::table(client, &arguments.key.table, arguments.condition.repeats, output).await?;
    let notation = Notation::of(table.definition());
    notation.check_ttl(arguments.ttl.is_some())?;
    let key = arguments.key.to_key(&notation)?;
    let bytes_max = match notation.schema() {
        Some(_) => ITEM_TEXT_BYTES_MAX,
        None => client.limits().value_bytes_max.into(),
    };
    let value = notation.stored_value(&key, read_value(arguments, bytes_max)?)?;
    let mut table = arguments.levels.apply(table);
    table = trace::apply(table, trace);
    let ttl_ms = arguments.ttl.map(TimeToLive::as_millis);
    // The client library computes the checksum.
    let action = KeyAction::Put { value: value.clone(), checksum: 0, ttl_ms };
    if let Some(change) =
        arguments.condition.change(arguments.if_absent, action, &notation, &key)?
    {
        return change::run(change, "written", &table, &key, trace, output).await;
    }
    if let Some(ttl) = arguments.ttl {
        table = table.with_ttl(ttl.into());
    }
    let context = arguments.replaced.context(&table, &key, trace).await?;
    let written = table.put(&key, value, &context).await?;
    report_written("written", &written, trace, output)
}

fn read_value(arguments: &PutArguments, bytes_max: u64) -> Result<Bytes, CommandError> {
    if let Some(path) = &arguments.file {
        return read_up_to(File::open(path), &path.display().to_string(), bytes_max);
    }
    match &arguments.value {
        Some(value) if value != "-" => Ok(to_bytes(value.clone())),
        _ => read_standard_input_up_to(bytes_max),
    }
}

/// Reads the text of an item from standard input.
pub(crate) fn read_standard_input() -> Result<Bytes, CommandError> {
    read_standard_input_up_to(ITEM_TEXT_BYTES_MAX)
}

fn read_standard_input_up_to(bytes_max: u64) -> Result<Bytes, CommandError> {
    if io::stdin().is_terminal() {
        note("type the value; Ctrl-D at the start of a line ends it");
    }
    read_up_to(Ok(io::stdin().lock()), "standard input", bytes_max)
}

/// Reads a value, and stops as soon as it is too long. `name` says where the input comes from.
fn read_up_to(
    input: io::Result<impl Read>,
    name: &str,
    bytes_max: u64,
) -> Result<Bytes, CommandError> {
    let mut value = Vec::new();
    input.and_then(|input| input.take(bytes_max + 1).read_to_end(&mut value)).map_err(|error| {
        CommandError::BadInput(format!("{name} cannot be read: {error}; nothing was written"))
    })?;
    if value.len() as u64 > bytes_max {
        return Err(CommandError::BadInput(format!(
            "not written: {name} has more than the {bytes_max} bytes that a value may have; `{} cp` stores \
             larger files in a bucket",
            command::client()
        )));
    }
    Ok(value.into())
}

/// Prints the result of a write. `done` says in one word what was done.
pub(crate) fn report_written(
    done: &str,
    written: &Written,
    trace: Option<TraceId>,
    output: Output,
) -> Result<(), CommandError> {
    if output.is_json() {
        return output.json(&written_json(written, trace).into());
    }
    let Written { acknowledged, service, .. } = written;
    trace::print_stages(done, trace, service);
    note(&format!("{done}: {} acknowledged", count_of((*acknowledged).into(), "replica")));
    Ok(())
}

/// Returns the result of a write as JSON.
pub(crate) fn written_json(written: &Written, trace: Option<TraceId>) -> Map<String, Json> {
    let mut object = Map::new();
    object.insert("acknowledged".into(), written.acknowledged.into());
    object.insert("context".into(), written.context.to_string().into());
    trace::add_stages(&mut object, trace, &written.service);
    object
}

pub(crate) async fn delete(
    client: &Client,
    arguments: &DeleteArguments,
    output: Output,
) -> Result<(), CommandError> {
    let trace = arguments.trace.id();
    let table =
        change::table(client, &arguments.key.table, arguments.condition.repeats, output).await?;
    let table = trace::apply(arguments.levels.apply(table), trace);
    let notation = Notation::of(table.definition());
    if arguments.all_items {
        let partition = notation.stored_partition(arguments.key.written_key().partition)?;
        let loss = format!(
            "all items of the key {:?} in the table {} will be lost for good",
            arguments.key.key, arguments.key.table
        );
        arguments.consent.require(client, &loss, "delete")?;
        return partition::delete(&table, partition, output).await;
    }
    let key = arguments.key.to_key(&notation)?;
    if let Some(change) = arguments.condition.change(false, KeyAction::Delete, &notation, &key)? {
        change::run(change, "deleted", &table, &key, trace, output).await?;
    } else {
        let context = arguments.replaced.context(&table, &key, trace).await?;
        let written = table.delete(&key, &context).await?;
        report_written("deleted", &written, trace, output)?;
    }
    if key.sort.is_empty() && notation.schema().is_none() {
        partition::note_items_left(&table, &arguments.key).await;
    }
    Ok(())
}

pub(crate) async fn get(
    client: &Client,
    arguments: &GetArguments,
    output: Output,
) -> Result<(), CommandError> {
    let trace = arguments.trace.id();
    let table = arguments.level.apply(tables::find(client, &arguments.key.table).await?);
    require_values(table.definition())?;
    let notation = Notation::of(table.definition());
    let key = arguments.key.to_key(&notation)?;
    let reading = trace::apply(table, trace).get(&key).await?;
    if output.is_json() {
        let mut object = reading_json(&key, &reading, &notation);
        trace::add_stages(&mut object, trace, &reading.service);
        output.json(&object.into())?;
    } else {
        trace::print_stages("read", trace, &reading.service);
    }
    match reading.siblings.as_slice() {
        [] => {
            let table = &arguments.key.table;
            let shown = arguments.key.key.to_string_lossy();
            Err(CommandError::NotFound(format!("the table {table} has no value under {shown:?}")))
        }
        _ if output.is_json() => Ok(()),
        [item] if notation.schema().is_some() => {
            output.bytes(&[&notation.written_value(&item.bytes), &b"\n"[..]].concat())
        }
        [value] => output.value(&value.bytes),
        siblings => {
            if reading.context.is_partial() {
                note(
                    "there are more siblings than fit into one answer: replace these to see the others",
                );
            }
            note(&format!(
                "{} concurrent values, one per line; to replace exactly these: `{} put {} VALUE --context {}`",
                siblings.len(),
                command::client(),
                arguments.key.suggested(),
                reading.context
            ));
            siblings.iter().try_for_each(|value| {
                output.bytes(&value_cell(&value.bytes))?;
                output.bytes(b"\n")
            })
        }
    }
}

fn reading_json(key: &Key, reading: &Reading, notation: &Notation) -> Map<String, Json> {
    let mut object = notation.key_json(key);
    if let Some(value) = reading.single() {
        notation.put_value(&mut object, &value.bytes);
    }
    object.insert("found".into(), (!reading.is_absent()).into());
    object.insert("siblings".into(), notation.siblings_json(&reading.siblings));
    object.insert("context".into(), reading.context.to_string().into());
    if reading.context.is_partial() {
        object.insert("partial".into(), true.into());
    }
    object.insert("answered".into(), reading.answered.into());
    object.insert("repaired".into(), reading.repaired.into());
    object
}

/// Returns an item as JSON, in the form that `scan` and `export` write.
pub(crate) fn item_json(item: &Item, notation: &Notation) -> Json {
    let mut object = notation.key_json(&item.key);
    if let [value] = item.siblings.as_slice() {
        notation.put_sibling(&mut object, value);
    } else {
        object.insert("siblings".into(), notation.siblings_json(&item.siblings));
    }
    object.into()
}

pub(crate) async fn scan(
    client: &Client,
    arguments: &ScanArguments,
    output: Output,
) -> Result<(), CommandError> {
    let table = arguments.level.apply(tables::find(client, &arguments.table).await?);
    let notation = Notation::of(table.definition());
    let range = ScanRange {
        from: notation.stored_bound(to_bytes(arguments.from.clone().unwrap_or_default()))?,
        to: arguments.to.clone().map(|to| notation.stored_bound(to_bytes(to))).transpose()?,
        limit: arguments.limit,
    };
    require_values(table.definition())?;
    let mut pages = match arguments.partition_key.clone() {
        Some(key) => table.scan(notation.stored_partition(to_bytes(key))?, range),
        None if table.definition().facts().has_directory => table.range(range),
        None => {
            let text = "name the key whose items are to be listed; only a table that was created with --ordered has its keys in order";
            return Err(CommandError::BadInput(text.to_owned()));
        }
    };
    if arguments.descending {
        pages = pages.descending();
    }
    while let Some(items) = pages.next().await? {
        let mut text = Vec::new();
        for item in &items {
            if output.is_json() {
                text.extend(json_line(&item_json(item, &notation)).into_bytes());
                continue;
            }
            let key = notation.written_key(&item.key);
            let key = if arguments.partition_key.is_some() { key.sort } else { key.partition };
            for value in &item.siblings {
                text.extend(key_cell(&key));
                text.push(b'\t');
                text.extend_from_slice(&value_cell(&notation.written_value(&value.bytes)));
                text.push(b'\n');
            }
        }
        output.bytes(&text)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample::{reading, value};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_reading_shows_its_value_or_all_siblings() {
        let key = Key { partition: "k".into(), sort: Bytes::new() };
        let shown = |values: &[&'static [u8]]| {
            Json::from(reading_json(&key, &reading(values), &Notation::default()))
        };
        assert_eq!(
            shown(&[b"v"]),
            json!({
                "key": "k", "value": "v", "found": true, "context": "ab", "answered": 2,
                "repaired": false, "siblings": [{"value": "v", "written_ms": 1_000}],
            })
        );
        let both = shown(&[b"v", b"\xff"]);
        assert!(both.get("value").is_none());
        assert_eq!(both["siblings"][1]["value_base64"], "/w==");
        assert_eq!(shown(&[])["found"], false);
    }

    #[test]
    fn an_item_shows_its_sort_key() {
        let key = Key { partition: "k".into(), sort: "s".into() };
        let item = Item { key, siblings: vec![value(b"v")], context: Context::none() };
        assert_eq!(
            item_json(&item, &Notation::default()),
            json!({"key": "k", "sort": "s", "value": "v", "written_ms": 1_000})
        );
    }
}
