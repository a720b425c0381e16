//! Why a record cannot be stored.

/// Why a record cannot be stored. The line was not written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Malformed {
    /// The line is empty.
    #[error("the line is empty")]
    Empty,
    /// The record ends before the wanted column.
    #[error("it has {found} columns, column {wanted} is needed")]
    TooFewColumns {
        /// The columns of the record.
        found: usize,
        /// The column that holds a key.
        wanted: usize,
    },
    /// A key must not be empty.
    #[error("its key is empty")]
    EmptyKey,
    /// The key is `\N`, which databases write for a missing value.
    #[error("its key is \\N, which databases write for NULL")]
    NullKey,
    /// The keys are too long.
    #[error("its key has {bytes} bytes, {limit} are allowed")]
    KeyTooLong {
        /// Length of partition key and sort key together.
        bytes: usize,
        /// Maximum length of both keys together.
        limit: usize,
    },
    /// The line is not JSON.
    #[error("it is not a JSON object: {0}")]
    Json(String),
    /// An object has two fields with this name.
    #[error("an object in it has the name {0:?} twice: remove or rename one of the two")]
    RepeatedName(String),
    /// The object lacks a field.
    #[error("it has no field {0:?}")]
    MissingField(String),
    /// A key must be a string or a number.
    #[error(
        "its field {0:?} is neither a string nor a number; a field inside an object is named like \
         user.id"
    )]
    FieldKind(String),
    /// The file is an export, but this line is not.
    #[error("it is not a line that `quoit export --format jsonl` writes")]
    NotExported,
    /// A table that keeps one value is given several.
    #[error(
        "its key has {0} siblings, and the table keeps only the latest value; import into a table \
         that `quoit tables create NAME --policy siblings` made"
    )]
    Siblings(usize),
    /// A quote opens and does not close.
    #[error(
        "a quote opens and does not close within {limit} bytes; without quoting use --no-quote"
    )]
    OpenQuote {
        /// Number of bytes that were searched for the closing quote.
        limit: usize,
    },
    /// A quote opens, and the file ends before it closes.
    #[error(
        "a quote opens and does not close before the file's end; without quoting use --no-quote"
    )]
    OpenQuoteAtEnd,
    /// A quote opens, and the next quote, on a later line, does not close a field.
    #[error(
        "a quote opens, and the next one, on a later line, does not end a column; without quoting \
         use --no-quote"
    )]
    StrayQuote,
    /// Text follows the closing quote of a field.
    #[error(
        "text follows a closing quote; if backslashes escape quotes, use --escapes backslash; without quoting use --no-quote"
    )]
    AfterQuote,
    /// A backslash stands before this byte, with which it has no meaning.
    #[error(
        "a backslash before '{}' is no escape; if backslashes are ordinary characters, use --escapes none",
        .0.escape_ascii()
    )]
    Escape(u8),
    /// The record has another content with escapes than without.
    #[error(
        "its backslashes may be escapes, as cqlsh, MySQL and PostgreSQL write them: say with --escapes backslash or \
         --escapes none whether they are"
    )]
    MaybeEscaped,
    /// The record can be stored, but probably not as the file means it. The text is a whole sentence.
    #[error("{0}")]
    Doubtful(String),
    /// Some lines end with line feeds, others with carriage returns.
    #[error(
        "it holds several lines that end in carriage returns alone; `tr '\\r' '\\n' <FILE` gives all \
         lines the same end"
    )]
    MixedLineEnds,
    /// The record is too long.
    #[error("it has more than {limit} bytes")]
    TooLong {
        /// Maximum length of a record.
        limit: usize,
    },
    /// The record is no item of the table. The text is a whole sentence.
    #[error("{0}")]
    Item(String),
    /// The file ends inside a JSON object or array.
    #[error("the file ends inside an object or an array: it was cut off")]
    CutOff,
    /// The cluster refuses the item, and would always do so.
    #[error("the cluster refuses it: {0}")]
    Refused(String),
}
