//! The command line of `quoit import`.

use std::path::PathBuf;

use clap::Args;
use encoding_rs::Encoding;
use quoit_client::ConflictPolicy;

use super::columns::Column;
use super::delimiter::Delimiter;
use super::header::NamedColumn;
use super::warnings::Doubt;
use crate::arguments::LevelArguments;
use crate::definitions::Definitions;
use crate::restoration::Choice;

/// Import a CSV or JSON Lines file, or an export from DynamoDB: each record becomes an item.
///
/// One column or field is the key. The value is the whole record, unchanged, so `quoit export` returns the same lines.
/// A record overwrites the value of its key. Blank lines are skipped. A record that may not be stored as the file means it is
/// malformed: see --allow.
///
/// Files packed with gzip are unpacked. JSON objects in an array or on several lines are stored on one line each.
///
/// --restore imports the items of `quoit export --format jsonl`: keys, sort keys, siblings and times of expiry. So does
/// --key key, if the lines have exactly the fields of such an export. With --create, the table gets the options, the feed
/// and the indexes of the exported one, and appears only when it is whole. If the table has data, --restore and an export's definitions need --replace or --merge.
///
/// In a table with a schema, each record becomes an item with attributes. The input is the folder of a full export from
/// DynamoDB, or DynamoDB JSON: the output of `aws dynamodb scan`, a file for `batch-write-item`, a model of NoSQL Workbench,
/// or an export of Data Pipeline. CSV needs --header or --columns, and ordinary JSON needs --format jsonl. To create such a
/// table, name its keys with their types: --create --key id:S --sort day:N.
#[derive(Debug, Args)]
pub struct ImportArguments {
    /// The file, '-' for standard input, or the folder of an export from DynamoDB.
    pub(super) file: PathBuf,
    /// The table.
    #[arg(long, value_name = "NAME")]
    pub(super) table: String,
    /// The format of the file [default: jsonl for *.jsonl, *.ndjson, *.json and files that begin like JSON, otherwise
    /// csv; in a table with a schema, JSON is dynamodb-json].
    #[arg(long)]
    pub(super) format: Option<Format>,
    /// The delimiter of the columns: one character, or 'tab' [default: a comma, or a tab for *.tsv, unless the first
    /// lines show another].
    #[arg(long, value_name = "CHARACTER")]
    pub(super) delimiter: Option<Delimiter>,
    /// The column with the key: its name (with --header or --columns) or its number, beginning with 1. For jsonl the name of a
    /// field, such as id or user.id. For a new table with a schema the attribute and its type, such as id:S.
    #[arg(long, value_name = "COLUMN")]
    pub(super) key: Option<Column>,
    /// The column with the sort key.
    #[arg(long, alias = "sort-key", value_name = "COLUMN")]
    pub(super) sort: Option<Column>,
    /// For a new table with a schema: the attribute with the time at which an item expires, in seconds since 1970.
    #[arg(long, value_name = "NAME")]
    pub(super) ttl_attribute: Option<String>,
    /// The first line has the names of the columns, and is not stored. If it lacks the named columns, and exactly one of
    /// the next lines has them, that line is the header, and those above it are left out.
    #[arg(long)]
    pub(super) header: bool,
    /// The first line is a record, although it looks like the names of the columns.
    #[arg(long, conflicts_with = "header")]
    pub(super) no_header: bool,
    /// The names of all columns, and their types in items: id:S,price:N,note. The types are S, N, B (in base64), BOOL and
    /// JSON. With --header, name only the columns that get a type.
    #[arg(long, value_name = "NAME[:TYPE]", value_delimiter = ',')]
    pub(super) columns: Vec<NamedColumn>,
    /// Whether a backslash begins an escape, as cqlsh, MySQL and PostgreSQL write them [default: backslash if the first lines
    /// prove it; otherwise a record that can be read in both ways is malformed].
    #[arg(long, value_name = "KIND")]
    pub(super) escapes: Option<Escapes>,
    /// Store such records as they are, in place of counting them as malformed.
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    pub(super) allow: Vec<Doubt>,
    /// Leave out this number of lines at the beginning of the file, such as titles.
    #[arg(long, value_name = "LINES", default_value_t = 0)]
    pub(super) skip_lines: u32,
    /// Treat quotes as ordinary characters.
    #[arg(long)]
    pub(super) no_quote: bool,
    /// Remove spaces around keys. The values keep them.
    #[arg(long)]
    pub(super) trim: bool,
    /// Remove spaces around keys and all other attributes, if rows of CSV become items of a table with a schema.
    #[arg(long)]
    pub(super) trim_all: bool,
    /// The encoding of the file, such as windows-1252 or shift_jis; the values are converted to UTF-8 [default: that
    /// of a byte order mark; otherwise the bytes are stored unchanged].
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    pub(super) encoding: Option<&'static Encoding>,
    /// The file is an export with the format `jsonl`: restore its items.
    #[arg(long, conflicts_with_all = ["key", "sort", "header", "delimiter", "trim", "columns"])]
    pub(super) restore: bool,
    /// What to do with malformed records.
    #[arg(long, default_value = "stop")]
    pub(super) on_error: OnError,
    /// How many records are written at the same time.
    #[arg(
        long,
        value_name = "ROWS",
        default_value_t = 512,
        value_parser = clap::value_parser!(u16).range(1..=4_096)
    )]
    pub(super) in_flight: u16,
    /// Create the table if it does not exist: like the exported one, or else with the default options.
    #[arg(long)]
    pub(super) create: bool,
    /// The policy of the table: latest, siblings or register. A table with another one is refused [default for a new
    /// table: that of the exported one; otherwise latest, or register if it gets indexes].
    #[arg(long)]
    pub(super) policy: Option<ConflictPolicy>,
    /// The options, the feed and the indexes for --create, as `quoit export` prints them [default: those in the file].
    #[arg(long, value_name = "JSON", requires = "create")]
    pub(super) definitions: Option<Definitions>,
    /// Create no feed and no indexes, although the file has their definitions.
    #[arg(long, conflicts_with = "definitions")]
    pub(super) untracked: bool,
    #[command(flatten)]
    pub(super) choice: Choice,
    #[command(flatten)]
    pub(super) levels: LevelArguments,
}

/// The format of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Columns with a delimiter, and quotes as in RFC 4180 (unless --no-quote is used).
    Csv,
    /// JSON objects, usually one on each line.
    Jsonl,
    /// Items whose values name their types, such as {"Item":{"id":{"S":"a7"}}}, for a table with a schema.
    DynamodbJson,
}

/// What a backslash means in CSV.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Escapes {
    /// It takes the next character as text, or stands with n, r, t, 0, b, v, f or Z for a control character. With N, it is an empty field.
    Backslash,
    /// It is an ordinary character.
    None,
}

impl ImportArguments {
    /// Whether the columns have names, which also says that the file is CSV.
    pub(super) fn has_names(&self) -> bool {
        self.header || !self.columns.is_empty()
    }
}

/// What an import does with a malformed record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum OnError {
    /// Stop at the first malformed record. All records before it are stored.
    Stop,
    /// Skip malformed records. The first 20 are shown immediately, and the number of all at the end.
    Count,
}

fn parse_encoding(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label_no_replacement(name.as_bytes()).ok_or_else(|| {
        "it is not known here; `iconv -f NAME -t UTF-8 FILE | quoit import ... -` may know it"
            .to_owned()
    })
}
