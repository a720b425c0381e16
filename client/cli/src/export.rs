//! `quoit export`: writes a whole table as lines.

pub(crate) mod sorter;
mod writer;

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use quoit_admin::{Notation, bytes_text, count_of, count_text, safe_json, safe_text};
use quoit_client::{Client, ConflictPolicy, Item, TableSchema};
use sorter::{Line, Sorter};

use crate::arguments::{ConnectionOptions, ReadLevelArguments};
use crate::buckets::require_values;
use crate::command;
use crate::definitions::Definitions;
use crate::failure::CommandError;
use crate::items::item_json;
use crate::order::Order;
use crate::output::{Output, note};
use crate::progress::{Progress, rate};
use crate::tables;
use writer::{ExportWriter, is_pipe_or_device, is_standard_output};

/// Write all values of a table, one per line.
///
/// The format `raw` writes the values unchanged, so they are the lines that an import has stored. --order sorts them
/// by key. If the keys of the imported file ascend in that order and each occurs once, the export is the same file,
/// byte for byte. Otherwise it has the last line of each key. Writes during an export may be in it or not.
///
/// The format `jsonl` writes the keys too: `quoit import --restore` restores the items of such a file. With --output, the
/// first line defines the table: its options, its feed and its indexes. Standard output has that line only if the table has more
/// than options. Otherwise the export prints an import command that names them.
///
/// The format `dynamodb-json` is that of DynamoDB's exports to S3. `quoit import` and DynamoDB's import read it.
#[derive(Debug, Args)]
pub struct ExportArguments {
    /// The table.
    #[arg(value_name = "TABLE", required_unless_present = "table", conflicts_with = "table")]
    name: Option<String>,
    /// The table, as an option.
    #[arg(long, value_name = "NAME")]
    table: Option<String>,
    /// The format of the lines [default: raw; dynamodb-json for a table with a schema].
    #[arg(long)]
    format: Option<ExportFormat>,
    /// Write to this file, or to standard output with '-' [default: standard output].
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// The order of the lines [default: length; key for a table with a schema, whose numbers then ascend].
    #[arg(long)]
    order: Option<Order>,
    /// Write this line first, such as the header of the imported file.
    #[arg(long, value_name = "TEXT")]
    header_line: Option<String>,
    /// End the last line without a newline.
    #[arg(long)]
    no_final_newline: bool,
    /// Leave out the line that defines the table, its feed and its indexes.
    #[arg(long)]
    untracked: bool,
    /// Memory for sorting, in MiB. Larger tables are sorted with temporary files.
    #[arg(
        long,
        value_name = "MIB",
        default_value_t = 256,
        value_parser = clap::value_parser!(u32).range(1..=1_048_576)
    )]
    memory_mib: u32,
    #[command(flatten)]
    level: ReadLevelArguments,
}

impl ExportArguments {
    /// Returns the format and the order for a table.
    fn layout(&self, notation: &Notation) -> Result<(ExportFormat, Order), CommandError> {
        if notation.schema().is_some() {
            return Ok((
                self.format.unwrap_or(ExportFormat::DynamodbJson),
                self.order.unwrap_or(Order::Key),
            ));
        }
        if self.format == Some(ExportFormat::DynamodbJson) {
            let text = "the table has no schema, so its values are no items with attributes: use --format jsonl or raw";
            return Err(CommandError::BadInput(text.to_owned()));
        }
        Ok((self.format.unwrap_or(ExportFormat::Raw), self.order.unwrap_or_default()))
    }

    /// Returns the file to write to, or `None` for standard output, whatever its name is.
    fn file(&self) -> Option<&Path> {
        self.output.as_deref().filter(|path| !is_standard_output(path))
    }
}

/// The format of the lines of an export.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ExportFormat {
    /// The values unchanged, each sibling on a line. Items are in DynamoDB JSON.
    Raw,
    /// A JSON object for each key, with the sort key, the value (or all siblings) and times.
    Jsonl,
    /// A line {"Item":{...}} for each item of a table with a schema.
    DynamodbJson,
}

pub(crate) async fn run(
    client: &Client,
    arguments: &ExportArguments,
    options: &ConnectionOptions,
    output: Output,
) -> Result<(), CommandError> {
    let name = arguments.name.as_ref().or(arguments.table.as_ref());
    let name = name.expect("the command line has one of the two");
    // A handle that follows the name would export a part of one table and a part of its successor.
    let table = client.table_of(tables::find(client, name).await?.definition());
    let table = arguments.level.apply(table);
    require_values(table.definition())?;
    let notation = Notation::of(table.definition());
    let (format, order) = arguments.layout(&notation)?;
    let file = arguments.file();
    let mut writer = ExportWriter::create(file, arguments.header_line.as_deref())?;
    let tracking = Some(Definitions::of(table.definition()))
        .filter(|it| !it.is_empty() && !arguments.untracked);
    let definitions = tracking.clone().unwrap_or_default().with_options_of(table.definition());
    // Other programs read the other formats, and pipes, so these have nothing but items as far as possible.
    let has_line = format == ExportFormat::Jsonl
        && !arguments.untracked
        && (file.is_some() || tracking.is_some());
    if has_line {
        writer.write_text(definitions.line().as_bytes())?;
    }
    let mut tally = Tally::default();
    let mut progress = Progress::new("export", None);
    let mut pages = table.export();
    let memory_bytes_max = (arguments.memory_mib as usize) << 20;
    let mut sorter = Sorter::new(order, memory_bytes_max);
    while let Some(items) = pages.next().await.map_err(|error| {
        CommandError::from(error).advised("the export is not complete; start it again")
    })? {
        for item in &items {
            tally.add(item);
            for line in item_lines(item, format, &notation) {
                tally.with_line_ends += u64::from(line.text.contains(&b'\n'));
                if order == Order::None {
                    writer.write_text(&line.text)?;
                } else {
                    sorter.push(line).map_err(sort_error)?;
                }
            }
        }
        progress.set(tally.bytes, tally.items);
    }
    if file.is_none() {
        // On a terminal, the first line would otherwise begin behind the progress.
        progress.finish();
    }
    for line in sorter.finish().map_err(sort_error)? {
        writer.write_text(&line.map_err(sort_error)?.text)?;
    }
    writer.finish(!arguments.no_final_newline)?;
    let seconds = progress.seconds();
    progress.finish();
    let policy = table.definition().options.policy;
    let is_restorable = format == ExportFormat::Jsonl || notation.schema().is_some();
    let flags = import_flags(notation.schema(), Some(&definitions).filter(|_| !has_line));
    let restore = is_restorable.then(|| restore_command(&options.program(), name, &flags, file));
    tally.report(arguments, (policy, tracking.as_ref()), restore.as_deref(), seconds, output)?;
    if !is_restorable && (tally.with_siblings > 0 || tally.has_expiry) {
        note(
            "the format raw has no times of expiry, and does not say which values are siblings: to copy the table, use --format jsonl",
        );
    }
    tally.check_complete()
}

/// The options with which an import creates a table with this schema, and with the definitions that the file lacks.
fn import_flags(schema: Option<&TableSchema>, definitions: Option<&Definitions>) -> String {
    let flags = [
        ("--key", schema.map(|it| it.keys.partition.to_string())),
        ("--sort", schema.and_then(|it| it.keys.sort.as_ref()).map(ToString::to_string)),
        ("--ttl-attribute", schema.and_then(|it| it.expiry_attribute.clone())),
        ("--definitions", definitions.map(ToString::to_string)),
    ];
    let flags =
        flags.iter().filter_map(|(flag, value)| Some(command::option(flag, value.as_ref()?)));
    let restore = schema.is_none().then(|| "--restore".to_owned());
    safe_text(&Vec::from_iter(restore.into_iter().chain(flags)).join(" ")).into_owned()
}

/// The command that restores the items of an export. `flags` describe the table and the file.
fn restore_command(program: &str, table: &str, flags: &str, exported: Option<&Path>) -> String {
    let exported = exported.filter(|path| !is_pipe_or_device(path));
    let file = exported.map_or_else(|| "FILE".to_owned(), command::file);
    let table = command::option("--table", table);
    format!("{program} import {table} --create {flags} {file}")
}

/// Converts an error of the temporary files that sorting needs.
fn sort_error(error: io::Error) -> CommandError {
    CommandError::NotDone(format!(
        "the export is not complete: sorting needs temporary files in {}, and they cannot be written: \
         {error}; name another folder in TMPDIR, allow more memory with --memory-mib, or do without \
         an order with --order none",
        std::env::temp_dir().display()
    ))
}

/// Returns the lines for an item.
fn item_lines(item: &Item, format: ExportFormat, notation: &Notation) -> Vec<Line> {
    let line = |text: Vec<u8>| Line {
        partition: item.key.partition.to_vec(),
        sort: item.key.sort.to_vec(),
        text,
    };
    let values = item.siblings.iter().map(|value| notation.written_value(&value.bytes));
    match format {
        ExportFormat::Raw => values.map(|value| line(value.to_vec())).collect(),
        ExportFormat::Jsonl => {
            vec![line(safe_json(item_json(item, notation).to_string()).into_bytes())]
        }
        ExportFormat::DynamodbJson => {
            values.map(|item| line([&b"{\"Item\":"[..], &item, b"}"].concat())).collect()
        }
    }
}

/// Maximum length of a key in a message, in characters.
const SHOWN_CHARACTERS_MAX: usize = 80;

/// Counts of what was exported, for the report.
#[derive(Debug, Default)]
struct Tally {
    items: u64,
    values: u64,
    bytes: u64,
    with_siblings: u64,
    with_line_ends: u64,
    /// Whether any value will expire.
    has_expiry: bool,
    /// Keys with more siblings than one answer of the cluster can hold. The others are not in the export.
    incomplete: u64,
    /// The first of these keys.
    first_incomplete: Option<String>,
}

impl Tally {
    fn add(&mut self, item: &Item) {
        self.items += 1;
        self.values += item.siblings.len() as u64;
        self.with_siblings += u64::from(item.siblings.len() > 1);
        self.has_expiry |= item.siblings.iter().any(|value| value.expires.is_some());
        // The context of a complete item covers its values, so it is never empty.
        if item.context.is_none() || item.context.is_partial() {
            self.incomplete += 1;
            self.first_incomplete.get_or_insert_with(|| {
                let key = String::from_utf8_lossy(&item.key.partition);
                key.chars().take(SHOWN_CHARACTERS_MAX).collect()
            });
        }
        self.bytes += item.siblings.iter().map(|value| value.bytes.len() as u64 + 1).sum::<u64>();
    }

    fn report(
        &self,
        arguments: &ExportArguments,
        (policy, definitions): (ConflictPolicy, Option<&Definitions>),
        restore: Option<&str>,
        seconds: f64,
        output: Output,
    ) -> Result<(), CommandError> {
        let Self { items, values, bytes, with_siblings, with_line_ends, incomplete, .. } = self;
        if output.is_json() && arguments.file().is_some() {
            return output.json(&serde_json::json!({
                "policy": policy.to_string(),
                "definitions": definitions.map(Definitions::json),
                "items": items,
                "values": values,
                "bytes": bytes,
                "keys_with_siblings": with_siblings,
                "incomplete_keys": incomplete,
                "seconds": seconds,
                "rows_per_second": rate(*items, seconds),
            }));
        }
        if *with_siblings > 0 {
            let written = if *incomplete == 0 { ": all were written" } else { "" };
            note(&format!("{} with siblings{written}", count_of(*with_siblings, "key")));
        }
        if *with_line_ends > 0 {
            note(&format!(
                "{} with several lines; use --format jsonl to keep values apart",
                count_of(*with_line_ends, "value")
            ));
        }
        note(&format!(
            "{}, {} in {seconds:.1} s, {} rows/s",
            count_of(*items, "item"),
            bytes_text(*bytes),
            count_text(rate(*items, seconds)),
        ));
        if let Some(restore) = restore {
            note(&format!("to restore these items: `{restore}`"));
        }
        Ok(())
    }

    /// Returns an error if the export lacks siblings, so that nobody takes it for a backup.
    fn check_complete(&self) -> Result<(), CommandError> {
        let Some(first) = &self.first_incomplete else { return Ok(()) };
        Err(CommandError::NotDone(format!(
            "the export lacks siblings of {} keys (one is {first:?}), because all siblings of such a key are too \
             large for one answer; everything else was written; replace the siblings of these keys by one value \
             (`{quoit} get --json` shows them and their context), and export again",
            count_text(self.incomplete),
            quoit = command::client()
        )))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::{Arc, Mutex};

    use bytes::{BufMut, Bytes, BytesMut};
    use quoit_client::{Context, HybridTime, Key, Value};
    use quoit_protocol::Seen;

    use super::*;

    #[derive(Clone, Default)]
    struct Shared(Arc<Mutex<Vec<u8>>>);

    impl Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn item(key: &str, values: &[&str]) -> Item {
        let value = |text: &&str| Value {
            bytes: Bytes::from(text.to_string()),
            expires: None,
            written: HybridTime::ZERO,
        };
        Item {
            key: Key { partition: Bytes::from(key.to_owned()), sort: Bytes::new() },
            siblings: values.iter().map(value).collect(),
            context: Context::none(),
        }
    }

    fn exported(items: &[Item], order: Order, final_newline: bool) -> String {
        let shared = Shared::default();
        let target: Box<dyn Write> = Box::new(shared.clone());
        let mut writer = ExportWriter::new(target, None);
        let mut sorter = Sorter::new(order, 1 << 20);
        for line in
            items.iter().flat_map(|item| item_lines(item, ExportFormat::Raw, &Notation::default()))
        {
            sorter.push(line).expect("memory");
        }
        for line in sorter.finish().expect("memory") {
            writer.write_text(&line.expect("memory").text).expect("memory");
        }
        writer.finish(final_newline).expect("memory");
        String::from_utf8(shared.0.lock().unwrap().clone()).expect("text")
    }

    #[test]
    fn lines_come_back_as_they_were_with_their_line_ends() {
        let items = [item("10", &["10;b\r"]), item("9", &["9;a\r"]), item("x", &["1", "2"])];
        assert_eq!(exported(&items, Order::Length, true), "9;a\r\n1\n2\n10;b\r\n");
        assert_eq!(exported(&items, Order::Key, false), "10;b\r\n9;a\r\n1\n2");
        assert_eq!(exported(&[], Order::Length, true), "");
    }

    #[test]
    fn the_command_that_restores_an_export_names_its_table_and_its_file() {
        let command = restore_command(
            "quoit",
            "carts",
            "--policy register --restore",
            Some(Path::new("my carts.jsonl")),
        );
        assert_eq!(
            command,
            "quoit import --table carts --create --policy register --restore 'my carts.jsonl'"
        );
        let command = restore_command("quoit", "-old", "--policy latest --restore", None);
        assert_eq!(command, "quoit import --table=-old --create --policy latest --restore FILE");
    }

    #[test]
    fn an_export_that_lacks_siblings_is_an_error_that_names_a_key() {
        let context = |actor| {
            let mut bytes = BytesMut::new();
            Seen::put(HybridTime::ZERO, [(actor, HybridTime(1))].into_iter(), &mut bytes);
            bytes.put_u64_le(7);
            Context::from_bytes(bytes.freeze())
        };
        let mut tally = Tally::default();
        tally.add(&Item { context: context(5), ..item("whole", &["1", "2"]) });
        assert!(tally.check_complete().is_ok());
        tally.add(&Item { context: context(Seen::MORE), ..item("cut", &["1", "2"]) });
        tally.add(&Item { context: Context::none(), ..item("cut too", &["1"]) });
        let error = tally.check_complete().expect_err("siblings are missing").to_string();
        assert!(error.contains("lacks siblings of 2 keys (one is \"cut\")"), "{error}");
    }

    #[test]
    fn json_lines_hold_keys_and_values() {
        let lines = item_lines(&item("k", &["v"]), ExportFormat::Jsonl, &Notation::default());
        let text = String::from_utf8(lines[0].text.clone()).expect("text");
        assert_eq!(text, r#"{"key":"k","value":"v","written_ms":0}"#);
    }
}
