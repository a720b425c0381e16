//! `quoit keys`: lists the keys of a table.

use std::ffi::OsString;

use clap::Args;
use quoit_admin::{Notation, safe_text};
use quoit_client::{Client, Key};

use crate::arguments::{ReadLevelArguments, to_bytes};
use crate::failure::CommandError;
use crate::output::{Output, json_line, key_cell};
use crate::tables;

/// List the keys of a table.
///
/// Each line has a key and, if the item has one, a tab and the sort key. The keys are in no particular order.
/// This reads the whole table, with its values, or as much as --limit needs.
///
/// Tabs and line breaks in keys are written as \u0009 and \u000a. --json has the exact keys.
#[derive(Debug, Args)]
pub struct KeysArguments {
    /// The table.
    table: String,
    /// Only keys that begin with this text.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<OsString>,
    /// The maximum number of keys.
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
    #[command(flatten)]
    level: ReadLevelArguments,
}

pub(crate) async fn list(
    client: &Client,
    arguments: &KeysArguments,
    output: Output,
) -> Result<(), CommandError> {
    let table = arguments.level.apply(tables::find(client, &arguments.table).await?);
    // The keys of a bucket are the names of its objects.
    if table.definition().facts().is_bookkeeping {
        crate::buckets::require_values(table.definition())?;
    }
    let notation = Notation::of(table.definition());
    let prefix = to_bytes(arguments.prefix.clone().unwrap_or_default());
    let mut left = arguments.limit.unwrap_or(u64::MAX);
    let mut pages = table.export();
    while left > 0
        && let Some(items) = pages.next().await?
    {
        let keys = items.into_iter().map(|item| notation.written_key(&item.key));
        let mut text = Vec::new();
        for key in keys.filter(|key| key.partition.starts_with(&prefix)) {
            if left == 0 {
                break;
            }
            left -= 1;
            put_line(&mut text, &key, output.is_json());
        }
        output.bytes(&text)?;
    }
    Ok(())
}

/// The written key of an item, safe for a terminal.
pub(crate) fn escaped(key: &Key) -> Key {
    let part = |text: &[u8]| safe_text(&String::from_utf8_lossy(text)).into_owned().into();
    Key { partition: part(&key.partition), sort: part(&key.sort) }
}

fn put_line(text: &mut Vec<u8>, key: &Key, is_json: bool) {
    if is_json {
        text.extend(json_line(&Notation::default().key_json(key).into()).into_bytes());
        return;
    }
    text.extend(key_cell(&key.partition));
    if !key.sort.is_empty() {
        text.push(b'\t');
        text.extend(key_cell(&key.sort));
    }
    text.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_a_line_with_its_sort_key_if_it_has_one() {
        let lines = |is_json| {
            let mut text = Vec::new();
            for sort in ["", "monday"] {
                let key = Key { partition: "alice".into(), sort: sort.into() };
                put_line(&mut text, &key, is_json);
            }
            String::from_utf8(text).expect("text")
        };
        assert_eq!(lines(false), "alice\nalice\tmonday\n");
        assert_eq!(lines(true), "{\"key\":\"alice\"}\n{\"key\":\"alice\",\"sort\":\"monday\"}\n");
    }
}
