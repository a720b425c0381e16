//! Imports into tables with a schema: each record becomes an item with typed attributes.
//!
//! | input | read by |
//! |---|---|
//! | DynamoDB JSON, and ordinary JSON | [`splitter`] finds the objects, and [`objects`] makes items of them |
//! | the files of AWS's other tools | [`tools`] finds the items in their objects |
//! | the folder of an export from DynamoDB | [`folder`] lists its files, which have DynamoDB JSON |
//! | CSV | the reader of other imports finds the rows, and [`rows`] makes items of them |

pub(crate) mod folder;
pub(crate) mod objects;
pub(super) mod reader;
pub(super) mod rows;
pub(crate) mod splitter;
#[cfg(test)]
mod tests;
mod tools;

use quoit_admin::{keys_text, parse_key_attribute, safe_text};
use quoit_client::items::Item;
use quoit_client::{ConflictPolicy, Expiry, ItemRules, Key, SchemaKey, SchemaKeys, TableSchema};
use quoit_ring::Table;

use super::arguments::{Format, ImportArguments};
use super::columns::Column;
use super::form::refused;
use super::malformed::Malformed;
use crate::clock::now_ms;
use crate::failure::CommandError;
use crate::restoration::StoredValue;

/// Why files in Amazon Ion are refused.
const ION: &str = "it is in Amazon Ion, which Quoit does not read: export the table again with --export-format DYNAMODB_JSON";
/// Why incremental exports are refused.
const INCREMENTAL: &str = "it is an incremental export, which has only the changes of a period: make a full export of the table";

/// The schema of the table into which is imported; `None` if the import stores values without attributes.
///
/// `table` is `None` if the import is to create it. `sample` is the beginning of the text, and `None` for a folder. `exported` is the
/// schema of the exported table, if that is known.
pub(super) fn schema_for(
    arguments: &ImportArguments,
    table: Option<&Table>,
    sample: Option<&[u8]>,
    exported: Option<&TableSchema>,
) -> Result<Option<TableSchema>, CommandError> {
    if sample.is_some_and(|sample| sample.trim_ascii_start().starts_with(b"$ion_1_0")) {
        return Err(refused(format_args!("{}: {ION}", arguments.file.display())));
    }
    let needs_schema = exported.is_some()
        || arguments.format == Some(Format::DynamodbJson)
        || arguments.ttl_attribute.is_some()
        || arguments.columns.iter().any(|column| column.kind.is_some())
        || sample.is_none_or(|sample| shows_items(arguments, sample));
    match table.map(|table| table.schema.as_deref()) {
        Some(Some(schema)) => check_flags(arguments, schema).map(|()| Some(schema.clone())),
        Some(None) if needs_schema => Err(refused(format_args!(
            "the table {} has no schema, so it cannot have items with attributes: import into a new table with \
             --create and --key, such as --key id:S",
            arguments.table
        ))),
        None if needs_schema => new_schema(arguments, exported).map(Some),
        Some(None) | None => Ok(None),
    }
}

/// Whether the key has a type, or the file begins with an item in DynamoDB JSON. Neither could be imported as values.
fn shows_items(arguments: &ImportArguments, sample: &[u8]) -> bool {
    let key = arguments.key.as_ref().map_or("", Column::name);
    // A column or a field may have a name such as a:S.
    let is_json = matches!(sample.trim_ascii_start().first(), Some(b'{' | b'['));
    let name = if is_json && !key.contains('.') { format!("\"{key}\"") } else { key.to_owned() };
    let has_type =
        parse_key_attribute(key).is_ok() && memchr::memmem::find(sample, name.as_bytes()).is_none();
    // A path such as Item.id.S finds a key in DynamoDB JSON, and stores the lines as they are.
    has_type || (!key.contains('.') && objects::begins_with_item(sample, key))
}

/// What the command line names wins over the exported schema.
fn new_schema(
    arguments: &ImportArguments,
    exported: Option<&TableSchema>,
) -> Result<TableSchema, CommandError> {
    let attribute = |column: &Column| {
        let named = arguments.columns.iter().find(|named| named.name == column.name());
        match named.and_then(|named| named.kind?.key_type()) {
            Some(key_type) => Ok(SchemaKey::new(column.name(), key_type)),
            None => parse_key_attribute(column.name()).map_err(refused),
        }
    };
    let mut keys = match (&arguments.key, exported) {
        (Some(key), _) => SchemaKeys { partition: attribute(key)?, sort: None },
        (None, Some(exported)) => exported.keys.clone(),
        (None, None) => {
            return Err(refused(
                "the items do not say which of their attributes are keys, so --create needs --key, such as --key id:S, \
                 and --sort if they have a sort key",
            ));
        }
    };
    if arguments.policy.is_some_and(|policy| policy != ConflictPolicy::Register) {
        return Err(refused(
            "a table with key attributes has the policy register: leave out --policy",
        ));
    }
    // Without the sort key of their table, items would overwrite each other.
    let exported_sort = exported
        .filter(|it| it.keys.partition == keys.partition)
        .and_then(|it| it.keys.sort.clone());
    keys.sort = arguments.sort.as_ref().map(attribute).transpose()?.or(exported_sort);
    let mut schema = TableSchema::new(&arguments.table, keys);
    schema.expiry_attribute =
        arguments.ttl_attribute.clone().or_else(|| exported?.expiry_attribute.clone());
    schema.settings = exported.map(|it| it.settings.clone()).unwrap_or_default();
    Ok(schema)
}

/// Refuses flags that contradict the schema of an existing table. They may be left out, and keys need no type.
fn check_flags(arguments: &ImportArguments, schema: &TableSchema) -> Result<(), CommandError> {
    let names = |given: &Option<Column>, held: Option<&SchemaKey>| {
        let is_it =
            |name: &str| held.is_some_and(|key| name == key.name || name == key.to_string());
        given.as_ref().is_none_or(|column| is_it(column.name()))
    };
    let table = &arguments.table;
    if !names(&arguments.key, Some(&schema.keys.partition))
        || !names(&arguments.sort, schema.keys.sort.as_ref())
    {
        return Err(refused(format_args!(
            "the table {table} has the key {}: leave out --key and --sort, or name another table",
            keys_text(&schema.keys)
        )));
    }
    if arguments.ttl_attribute.is_some() && arguments.ttl_attribute != schema.expiry_attribute {
        return Err(refused(format_args!(
            "the items of the table {table} do not expire by this attribute: leave out --ttl-attribute, or set it \
             with `quoit tables alter`"
        )));
    }
    Ok(())
}

/// The key and the value under which an item is stored.
///
/// The keys of indexes are not checked: an export has the items that are older than an index, too.
fn stored(item: &Item, rules: &ItemRules<'_>) -> Result<(Key, Vec<StoredValue>), Malformed> {
    let key = rules.keys.key_of_item(item).map_err(|error| {
        let keys = keys_text(&quoit_client::schema_keys(&rules.keys));
        unfit(format_args!("it does not fit the table's key {keys}: {error}"))
    })?;
    let bytes =
        item.encode().map_err(|error| unfit(format_args!("the item is invalid: {error}")))?;
    let expiry = rules.expiry_ms(item, now_ms()).map_or(Expiry::Never, Expiry::AtMs);
    Ok((key.into(), vec![StoredValue { bytes: bytes.into(), expiry }]))
}

/// The reason may quote the file, which must not control the terminal.
fn unfit(reason: impl std::fmt::Display) -> Malformed {
    Malformed::Item(safe_text(&reason.to_string()).into_owned())
}
