//! `quoit ls` and `quoit rm` for objects.

use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use quoit_admin::{bytes_text, count_of, safe_text};
use quoit_client::Client;
use quoit_client::objects::{Condition, ListingRange, Object, ObjectInfo};
use serde_json::json;

use super::Url;
use crate::clock::utc_text;
use crate::consent::Consent;
use crate::failure::CommandError;
use crate::output::{Output, json_line, note};
use crate::progress::Lines;

/// Number of objects that are deleted at the same time.
const DELETED_AT_ONCE: usize = 32;

#[derive(Debug, Args)]
pub(super) struct ListArguments {
    /// quoit://BUCKET/PREFIX. A prefix that ends with a slash shows the contents of that folder.
    url: Url,
    /// Also list the objects in the folders below.
    #[arg(long, short)]
    recursive: bool,
}

#[derive(Debug, Args)]
pub(super) struct RemoveArguments {
    /// quoit://BUCKET/KEY.
    url: Url,
    /// Delete all objects in the folder with this name, and below it.
    #[arg(long, short)]
    recursive: bool,
    #[command(flatten)]
    consent: Consent,
}

impl ListArguments {
    pub(super) fn is_of_all_buckets(&self) -> bool {
        self.url.bucket.is_empty() && self.url.key.is_empty()
    }
}

pub(super) async fn list(
    client: &Client,
    arguments: &ListArguments,
    output: Output,
) -> Result<(), CommandError> {
    let (bucket, mut range) =
        (client.bucket(&arguments.url.bucket).await?, ListingRange::of(&arguments.url.key));
    range.delimiter = if arguments.recursive { "" } else { "/" }.to_owned();
    loop {
        let listing = bucket.list(&range).await?;
        let objects = listing.objects.iter().map(|Object { key, info, .. }| (key, Some(info)));
        let mut rows =
            Vec::from_iter(objects.chain(listing.prefixes.iter().map(|prefix| (prefix, None))));
        rows.sort_unstable_by_key(|(key, _)| *key);
        if rows.is_empty() && range.after.is_empty() {
            note(&format!("no object begins with {}", arguments.url));
        }
        let text: String = rows.into_iter().map(|(key, info)| line(key, info, output)).collect();
        output.bytes(text.as_bytes())?;
        let Some(next) = listing.next else { return Ok(()) };
        range.after = next;
    }
}

/// The line of an object or, without `info`, of a folder.
fn line(key: &str, info: Option<&ObjectInfo>, output: Output) -> String {
    match (info, output.is_json()) {
        (Some(info), true) => json_line(
            &json!({ "key": key, "bytes": info.size, "etag": info.etag.to_string(), "modified_ms": info.modified.0 }),
        ),
        (None, true) => json_line(&json!({ "prefix": key })),
        (Some(info), false) => {
            let time = utc_text(info.modified.0);
            format!("{time}  {:>10}  {}\n", bytes_text(info.size), safe_text(key))
        }
        (None, false) => format!("{:>32}  {}\n", "folder", safe_text(key)),
    }
}

pub(super) async fn remove(
    client: &Client,
    arguments: &RemoveArguments,
    output: Output,
) -> Result<(), CommandError> {
    let (url, any) = (&arguments.url, Condition::default());
    let (bucket, mut deleted) = (client.bucket(&url.bucket).await?, 0);
    if arguments.recursive {
        let (mut range, mut lines) = (ListingRange::of(url.folder()), Lines::delayed());
        let folder = Url { bucket: url.bucket.clone(), key: url.folder() };
        let mut loss = Some(format!("all objects in {folder} will be lost for good"));
        loop {
            let listing = bucket.list(&range).await?;
            if let Some(loss) = loss.take_if(|_| !listing.objects.is_empty()) {
                arguments.consent.require(client, &loss, "delete")?;
            }
            let deletions = Vec::from_iter(
                listing.objects.iter().map(|object| bucket.delete(&object.key, &any)),
            );
            let outcomes = stream::iter(deletions)
                .buffer_unordered(DELETED_AT_ONCE)
                .try_collect::<Vec<bool>>()
                .await;
            let outcomes = outcomes.map_err(|error| {
                CommandError::from(error).advised("some objects are deleted: run the command again")
            })?;
            deleted += outcomes.into_iter().map(u64::from).sum::<u64>();
            lines.set(&format!("deleted {}", count_of(deleted, "object")));
            let Some(next) = listing.next else { break };
            range.after = next;
        }
    } else if !url.key.is_empty() && bucket.delete(&url.key, &any).await? {
        deleted = 1;
    } else {
        return Err(CommandError::NotFound(format!(
            "{url} is no object; --recursive deletes a folder"
        )));
    }
    let text = format!("deleted {}", count_of(deleted, "object"));
    output.tell(&json!({ "deleted": deleted }), &text)
}
