//! `quoit index query`.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use quoit_admin::{Notation, WrittenQuery, count_of, index_row_json, parse_field_type, safe_json};
use quoit_client::index::{Index, IndexRow};
use quoit_client::items::Number;
use quoit_client::{Client, SchemaKeyType};
use serde_json::Value as Json;

use super::NamedIndex;
use crate::arguments::to_bytes;
use crate::failure::CommandError;
use crate::output::{Output, key_cell, note, value_cell};

/// List the items that have a value in the partition field of an index, ordered by its sort field.
///
/// Values are strings unless you name another type: `42` finds "42", and `42 --type N` finds the number. In a table with a schema,
/// the types are those of the attributes.
///
/// If the index has several partition fields, name a value for each. Values for its first sort fields may follow. A range applies to
/// the next sort field.
///
/// Each line has the key, the sort key and the value of an item, with tabs between them. With --json each line is a JSON object.
#[derive(Debug, Args)]
pub(super) struct QueryArguments {
    #[command(flatten)]
    index: NamedIndex,
    /// The value of each partition field, and then of any number of sort fields. For a local index: the key of the items.
    #[arg(value_name = "VALUE", required = true, allow_negative_numbers = true)]
    values: Vec<OsString>,
    /// The type of the value: S (string), N (number) or B (bytes in base64). For several values: S,N and so on [default: S].
    #[arg(long = "type", value_name = "TYPE", value_delimiter = ',', value_parser = parse_field_type)]
    types: Vec<SchemaKeyType>,
    /// List only items whose sort field is this value or greater.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    from: Option<OsString>,
    /// List only items whose sort field is greater than this value.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true, conflicts_with = "from")]
    above: Option<OsString>,
    /// List only items whose sort field is less than this value.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    to: Option<OsString>,
    /// List only items whose sort field is this value or less.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true, conflicts_with = "to")]
    through: Option<OsString>,
    /// List only items whose sort field begins with this value.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true, conflicts_with_all = ["from", "above", "to", "through"])]
    prefix: Option<OsString>,
    /// The type of the values in the range: S, N or B [default: S].
    #[arg(long, value_name = "TYPE", value_parser = parse_field_type)]
    sort_type: Option<SchemaKeyType>,
    /// Begin with the greatest value of the sort field.
    #[arg(long)]
    descending: bool,
    /// The maximum number of items.
    #[arg(long)]
    limit: Option<u64>,
}

impl QueryArguments {
    fn written(&self) -> WrittenQuery {
        let bytes = |text: &Option<OsString>| text.clone().map(to_bytes);
        WrittenQuery {
            values: self.values.iter().cloned().map(to_bytes).collect(),
            types: self.types.clone(),
            lower: WrittenQuery::bound(bytes(&self.from), bytes(&self.above)),
            upper: WrittenQuery::bound(bytes(&self.through), bytes(&self.to)),
            prefix: bytes(&self.prefix),
            sort_type: self.sort_type,
        }
    }

    /// The options that a query without a result may lack, because its values were taken for strings and look like numbers.
    fn likely_types(&self, index: &Index) -> Vec<String> {
        let is_number =
            |text: &OsString| text.to_str().is_some_and(|it| it.parse::<Number>().is_ok());
        let mut bounds = [&self.from, &self.above, &self.to, &self.through].into_iter().flatten();
        let types =
            Vec::from_iter(self.values.iter().map(|it| if is_number(it) { "N" } else { "S" }));
        let options = [
            (
                format!("--type {}", types.join(",")),
                self.types.is_empty() && !index.definition().is_local() && types.contains(&"N"),
            ),
            ("--sort-type N".to_owned(), self.sort_type.is_none() && bounds.any(is_number)),
        ];
        let has_pointers = index.table().definition().schema.is_none();
        options
            .into_iter()
            .filter(|(_, is_likely)| *is_likely && has_pointers)
            .map(|it| it.0)
            .collect()
    }
}

pub(super) async fn run(
    client: &Client,
    arguments: &QueryArguments,
    output: Output,
) -> Result<(), CommandError> {
    let index = arguments.index.find(client).await?;
    let notation = Notation::of(index.table().definition());
    let mut pages = arguments.written().pages(&index)?.limit(arguments.limit.unwrap_or(u64::MAX));
    if arguments.descending {
        pages = pages.descending();
    }
    let (mut count, mut lag) = (0, Duration::ZERO);
    while let Some(page) = pages.next().await? {
        (count, lag) = (count + page.rows.len() as u64, lag.max(page.lag));
        let mut text = Vec::new();
        for row in &page.rows {
            if output.is_json() {
                let mut object = index_row_json(row, &notation);
                object.insert(
                    "lag_ms".into(),
                    u64::try_from(page.lag.as_millis()).unwrap_or(u64::MAX).into(),
                );
                text.extend(safe_json(Json::from(object).to_string()).into_bytes());
            } else {
                text.extend(line(row, &notation));
            }
            text.push(b'\n');
        }
        output.bytes(&text)?;
    }
    let mut summary = count_of(count, "item");
    if !index.definition().is_local() {
        summary += &format!("; lag {} ms", lag.as_millis());
    }
    if let (0, types @ [_, ..]) = (count, &arguments.likely_types(&index)[..]) {
        summary +=
            &format!("; this query was for strings: for numbers, add {}", types.join(" or "));
    }
    if !output.is_json() || count == 0 {
        note(&summary);
    }
    Ok(())
}

fn line(row: &IndexRow, notation: &Notation) -> Vec<u8> {
    let key = notation.written_key(&row.key);
    let value = value_cell(&notation.written_value(&row.value)).into_owned();
    let cells = [key_cell(&key.partition), key_cell(&key.sort), value];
    cells.join(&b'\t')
}
