//! `quoit keys`: lists the keys of a table.

use std::ffi::OsString;

use clap::Args;
use quoit_client::{Client, Key};
use serde_json::Value as Json;

use quoit_admin::key_json;

use crate::arguments::{ReadLevelArguments, to_bytes};
use crate::failure::CommandError;
use crate::output::Output;

/// List the keys of a table.
///
/// Each line has a key and, if the item has one, a tab and the sort key. The keys are in no particular order.
/// This reads the whole table, with its values, or as much as --limit needs.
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
    let table = arguments.level.apply(client.table(&arguments.table).await?);
    let prefix = to_bytes(arguments.prefix.clone().unwrap_or_default());
    let mut left = arguments.limit.unwrap_or(u64::MAX);
    let mut pages = table.export();
    while left > 0
        && let Some(items) = pages.next().await?
    {
        let keys = items.into_iter().map(|item| item.key);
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

fn put_line(text: &mut Vec<u8>, key: &Key, is_json: bool) {
    if is_json {
        text.extend_from_slice(Json::from(key_json(key)).to_string().as_bytes());
    } else {
        text.extend_from_slice(&key.partition);
        if !key.sort.is_empty() {
            text.push(b'\t');
            text.extend_from_slice(&key.sort);
        }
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
