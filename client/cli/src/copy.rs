//! `quoit cp`: copies files into a bucket, out of it, or between buckets.
//!
//! | file | job |
//! |---|---|
//! | this one | runs the transfers, and reports |
//! | `plan` | finds the files or objects, and the name that each gets |
//! | `transfer` | copies one of them |
//! | `folder` | writes a download, never outside the target folder |

mod folder;
mod plan;
mod transfer;

use std::ffi::OsString;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use futures_util::{StreamExt, stream};
use quoit_admin::{bytes_text, count_of};
use quoit_client::Client;
use serde_json::json;

use self::folder::Unfinished;
use self::plan::{End, Place, Plan};
use self::transfer::Transfers;
use crate::failure::CommandError;
use crate::output::{Output, note};
use crate::progress::Progress;

/// Number of files that are copied at the same time. Each takes up to 8 MiB.
const AT_ONCE: usize = 8;
/// The command stops after this number of failures in a row that are not due to their files.
const FAILURES_MAX: usize = 2 * AT_ONCE;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Copy files into a bucket, out of it, or between buckets.
///
/// Each object and each downloaded file appears only when it is complete. What the target has already, with the same size and checksum,
/// is skipped. So to continue an interrupted copy, run it again.
#[derive(Debug, Args)]
pub struct CopyArguments {
    /// A file, a folder, quoit://BUCKET/KEY, or - for standard input.
    source: OsString,
    /// A file, a folder, quoit://BUCKET/KEY, or - for standard output. After a slash, the source keeps its name.
    target: OsString,
    /// Copy all that is in the source folder into the target folder. Symbolic links in a source folder are followed.
    #[arg(long, short)]
    recursive: bool,
    /// The media type of new objects, such as image/jpeg [default: by the extension of each file].
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
}

pub(crate) async fn run(
    client: &Client,
    arguments: &CopyArguments,
    output: Output,
) -> Result<(), CommandError> {
    let (source, target) = (
        Place::open(client, &arguments.source).await?,
        Place::open(client, &arguments.target).await?,
    );
    let Plan { jobs, left_out } = plan::plan(&source, &target, arguments.recursive).await?;
    left_out.iter().for_each(|error| note(&format!("quoit: {error}")));
    let wanted = (jobs.len() + left_out.len()) as u64;
    let transfers = Transfers {
        content_type: arguments.content_type.clone(),
        unfinished: Unfinished::default(),
        done: AtomicU64::new(0),
    };
    if matches!(target, Place::Path(_)) {
        transfers.unfinished.remove_when_interrupted();
    }
    let mut progress = Progress::new("copy", jobs.iter().map(|job| job.size).sum());
    let mut outcomes = stream::iter(&jobs).map(|job| transfers.run(job)).buffer_unordered(AT_ONCE);
    let (mut copied, mut bytes, mut skipped, mut in_a_row, mut failures) = (0, 0, 0, 0, left_out);
    while in_a_row < FAILURES_MAX {
        progress.set(transfers.done.load(Ordering::Relaxed), 0);
        let Ok(next) = tokio::time::timeout(PROGRESS_INTERVAL, outcomes.next()).await else {
            continue;
        };
        match next {
            None => break,
            Some(Ok(Some(size))) => (copied, bytes, in_a_row) = (copied + 1, bytes + size, 0),
            Some(Ok(None)) => (skipped, in_a_row) = (skipped + 1, 0),
            Some(Err(error)) if wanted == 1 => return Err(error),
            Some(Err(error)) => {
                progress.note(&format!("quoit: {error}"));
                in_a_row += usize::from(!matches!(error, CommandError::BadInput(_)));
                failures.push(error);
            }
        }
    }
    progress.finish();
    let (seconds, left) = (progress.seconds(), wanted - copied - skipped);
    if jobs.iter().any(|job| matches!(job.target, End::Standard)) {
        // The output is the object.
    } else if output.is_json() {
        output.json(&json!({ "copied": copied, "bytes": bytes, "skipped": skipped, "failed": left, "seconds": seconds }))?;
    } else {
        let equal = if skipped > 0 {
            format!("; skipped {} that the target has already", count_of(skipped, "file"))
        } else {
            String::new()
        };
        note(&format!(
            "copied {} with {} in {seconds:.1} s{equal}",
            count_of(copied, "file"),
            bytes_text(bytes)
        ));
    }
    // The exit code is that of a failure after which it is worth trying again, if there is one.
    let worst = failures.into_iter().min_by_key(|error| matches!(error, CommandError::BadInput(_)));
    worst.map_or(Ok(()), |error| {
        Err(error.prefixed(&format!("{} not copied, such as", count_of(left, "file"))))
    })
}
