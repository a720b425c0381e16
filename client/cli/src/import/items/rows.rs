//! Makes an item of a row of CSV, as DynamoDB's import does: each column is an attribute, and an empty field is none. Keys of the
//! table and of its indexes have their types, and the expiry attribute is a number. Other attributes are strings unless `--columns`
//! names a type, because nothing says whether 007 is a number.

use std::borrow::Cow;
use std::collections::BTreeSet;

use quoit_admin::key_value;
use quoit_client::items::{AttributeValue, Item};
use quoit_client::tracking::Index;
use quoit_client::{ItemRules, Key, SchemaKey, SchemaKeyType, TableSchema};
use serde_json::Value;

use super::{objects, unfit};
use crate::import::arguments::ImportArguments;
use crate::import::columns::{Column, KeyFinder, without_line_end};
use crate::import::header::ColumnType;
use crate::import::json::NOT_UTF_8;
use crate::import::malformed::Malformed;
use crate::import::scrutiny::{has_decimal_point, number_warning};
use crate::import::syntax::Syntax;
use crate::import::warnings::Warning;
use crate::restoration::StoredValue;

/// The columns of a file, as attributes.
pub(crate) struct CsvItems {
    schema: TableSchema,
    /// The attribute of each column; `None` for the keys of the table.
    attributes: Vec<Option<Attribute>>,
    /// Whether the header has a space after a delimiter, or the first row after each, as in `id, name`.
    is_padded: bool,
    /// Whether spaces around attributes are removed.
    trims: bool,
    syntax: Syntax,
}

struct Attribute {
    /// The name, and the type unless the user has given one.
    implied: SchemaKey,
    given: Option<ColumnType>,
    /// Whether a point may separate thousands: semicolons are the delimiters, and the first rows have no decimal point here.
    may_group: bool,
}

impl CsvItems {
    /// `names` are those of the columns. `finder` has the columns of the keys.
    pub(crate) fn new(
        schema: &TableSchema,
        names: &[Vec<u8>],
        finder: &KeyFinder,
        arguments: &ImportArguments,
    ) -> Result<Self, Malformed> {
        let &KeyFinder::Csv { syntax, key, sort } = finder else {
            unreachable!("only CSV has columns")
        };
        let mut known: BTreeSet<String> = schema.keys.iter().map(|key| key.name.clone()).collect();
        let mut attributes = Vec::new();
        for (column, name) in names.iter().enumerate() {
            let name = text(name)?.trim();
            let is_key = column == key || Some(column) == sort;
            if !is_key && !name.is_empty() && !known.insert(name.to_owned()) {
                return Err(unfit(format_args!("two columns have the name {name:?}: rename one")));
            }
            let implied = SchemaKey::new(name, type_of(name, schema));
            let may_group = syntax.delimiter == b';';
            attributes.push((!is_key).then_some(Attribute { implied, given: None, may_group }));
        }
        for named in &arguments.columns {
            let name = &named.name;
            let Some(column) = Column::named(name).index_by_name(names) else {
                return Err(unfit(format_args!(
                    "the header has no column {name:?}; to give the columns other names, use --skip-lines 1 in place of --header"
                )));
            };
            let of_key = if column == key {
                Some(&schema.keys.partition)
            } else {
                schema.keys.sort.as_ref()
            };
            match (&mut attributes[column], of_key) {
                (Some(attribute), _) => attribute.given = named.kind,
                (None, Some(key))
                    if named.kind.is_some_and(|it| it.key_type() != Some(key.key_type)) =>
                {
                    return Err(unfit(format_args!(
                        "the table has the key {key}: give {name:?} this type, or none"
                    )));
                }
                (None, _) => {}
            }
        }
        let is_padded = names.iter().skip(1).any(|name| name.starts_with(b" "));
        Ok(Self {
            schema: schema.clone(),
            attributes,
            is_padded,
            trims: arguments.trim_all,
            syntax,
        })
    }

    /// Learns from the fields of the first rows.
    pub(crate) fn beginning_with(mut self, rows: &[Vec<Cow<'_, [u8]>>]) -> Self {
        let later_fields = rows.first().and_then(|row| row.get(1..)).unwrap_or_default();
        self.is_padded |=
            later_fields.len() > 1 && later_fields.iter().all(|it| it.starts_with(b" "));
        for row in rows {
            for (attribute, field) in self.attributes.iter_mut().zip(row) {
                attribute.iter_mut().for_each(|it| it.may_group &= !has_decimal_point(field));
            }
        }
        self
    }

    /// Gives the columns that are keys of these indexes their types.
    pub(crate) fn type_index_keys(&mut self, indexes: &[Index]) {
        for key in indexes.iter().flat_map(|index| index.definition.attributes()) {
            let columns = self.attributes.iter_mut().flatten().map(|it| &mut it.implied);
            columns.filter(|it| it.name == key.name).for_each(|it| it.key_type = key.key_type);
        }
    }

    /// Whether the partition key is a string, and whether the sort key is.
    pub(crate) fn are_keys_texts(&self) -> [bool; 2] {
        let keys = [Some(&self.schema.keys.partition), self.schema.keys.sort.as_ref()];
        keys.map(|key| key.is_some_and(|it| it.key_type == SchemaKeyType::String))
    }

    /// Whether an attribute that is no key begins with a space that seems to belong to the delimiter.
    pub(crate) fn keeps_padding(&self, record: &[u8]) -> bool {
        let mut columns = self.attributes.iter().zip(self.syntax.fields(without_line_end(record)));
        self.is_padded
            && !self.trims
            && columns.any(|(it, field)| it.is_some() && field.starts_with(b" "))
    }

    /// The numbers of a record that are no keys and may mean other numbers.
    pub(crate) fn doubtful_numbers<'a>(
        &self,
        record: &'a [u8],
    ) -> impl Iterator<Item = (Warning, Cow<'a, [u8]>)> {
        let columns = self.attributes.iter().zip(self.syntax.fields(without_line_end(record)));
        columns.filter_map(|(attribute, field)| {
            let attribute = attribute.as_ref().filter(|it| it.is_number())?;
            Some((number_warning(&field, attribute.may_group)?, field))
        })
    }

    /// The item of a record. `key` has the texts of its key columns.
    pub(crate) fn stored(
        &self,
        key: &Key,
        record: &[u8],
    ) -> Result<(Key, Vec<StoredValue>), Malformed> {
        let typed = |(attribute, field): (&SchemaKey, &[u8])| {
            Ok((
                attribute.name.clone(),
                key_value(attribute, text(field)?.as_bytes()).map_err(unfit)?,
            ))
        };
        let keys = self.schema.keys.iter().zip([&key.partition[..], &key.sort]);
        let mut item = keys.map(typed).collect::<Result<Vec<_>, Malformed>>()?;
        for (column, field) in self.syntax.written_fields(without_line_end(record)).enumerate() {
            let field = self.syntax.content(field)?;
            let field = if self.trims { text(&field)?.trim() } else { text(&field)? };
            match self.attributes.get(column) {
                _ if field.is_empty() => {}
                Some(None) => {}
                Some(Some(attribute)) if !attribute.implied.name.is_empty() => {
                    item.push((attribute.implied.name.clone(), attribute.value(field)?));
                }
                _ => {
                    return Err(unfit(format_args!(
                        "its column {} has no name: name all columns with --columns, and leave a header out with --skip-lines",
                        column + 1
                    )));
                }
            }
        }
        super::stored(&item.into_iter().collect::<Item>(), &ItemRules::of(&self.schema))
    }
}

impl Attribute {
    fn is_number(&self) -> bool {
        let key_type = self.given.map_or(Some(self.implied.key_type), ColumnType::key_type);
        key_type == Some(SchemaKeyType::Number)
    }

    fn value(&self, field: &str) -> Result<AttributeValue, Malformed> {
        let name = &self.implied.name;
        let of_key = |key: &SchemaKey| key_value(key, field.as_bytes()).map_err(unfit);
        match self.given.map(|given| (given, given.key_type())) {
            None => of_key(&self.implied),
            Some((_, Some(key_type))) => of_key(&SchemaKey::new(name, key_type)),
            Some((ColumnType::Bool, _)) => match field.to_ascii_lowercase().as_str() {
                "true" | "t" | "1" => Ok(true.into()),
                "false" | "f" | "0" => Ok(false.into()),
                _ => Err(unfit(format_args!("its column {name:?} is neither true nor false"))),
            },
            Some(_) if is_dynamodb_json(field) => Err(unfit(format_args!(
                "its column {name:?} names the types of its values, as DynamoDB JSON does: export the items as JSON, or give the column the type S"
            ))),
            Some(_) => objects::ordinary_value(field)
                .map_err(|why| unfit(format_args!("in its column {name:?}, {why}"))),
        }
    }
}

/// Whether a text is a list or a map of values such as `{"S":"x"}`, as the console of AWS writes them into CSV.
fn is_dynamodb_json(text: &str) -> bool {
    const TYPES: [&str; 10] = ["S", "N", "B", "SS", "NS", "BS", "L", "M", "BOOL", "NULL"];
    let is_typed = |value: &Value| {
        value
            .as_object()
            .is_some_and(|it| it.len() == 1 && it.keys().all(|name| TYPES.contains(&name.as_str())))
    };
    match serde_json::from_str(text) {
        Ok(Value::Array(list)) => !list.is_empty() && list.iter().all(is_typed),
        Ok(Value::Object(map)) => !map.is_empty() && map.values().all(is_typed),
        _ => false,
    }
}

fn type_of(name: &str, schema: &TableSchema) -> SchemaKeyType {
    let is_expiry = schema.expiry_attribute.as_deref() == Some(name);
    if is_expiry { SchemaKeyType::Number } else { SchemaKeyType::String }
}

fn text(field: &[u8]) -> Result<&str, Malformed> {
    std::str::from_utf8(field).map_err(|_| unfit(NOT_UTF_8))
}
