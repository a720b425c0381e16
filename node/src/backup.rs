//! `quoit backup`: schedules backups to object storage, and lists and verifies them.
//!
//! The commands normally work through the cluster, so only the nodes need the backup key and the credentials. With the URL of
//! a bucket, `list` and `verify` read the bucket themselves, and need no cluster.

pub(crate) mod bucket;
mod cluster;
mod keeping;
pub(crate) mod latest;
mod schedule;
mod show;

use clap::{Args, Subcommand};
use quoit_admin::{duration_text, parse_duration, parse_whole_seconds};
use quoit_backup::{inventory, parse_name, verify};
use quoit_cli::{CommandError, ConnectionOptions, Consent, Output, Progress};
use quoit_client::Client;
use quoit_protocol::backup::{Inspection, Inventory};
use quoit_ring::backup::{BackupPolicy, BackupTime};

use bucket::{BucketOptions, blocking, failure, parse_destination, patient};
use cluster::{Answers, inspect_through_any};

/// Maximum of `--every` and `--keep`: 100 years.
const PERIOD_SECONDS_MAX: u64 = 36_525 * 86_400;

/// Schedule, list and verify backups to object storage (S3).
///
/// Each node uploads the files that the bucket lacks, encrypted. The nodes need the settings in [backup]: the backup key,
/// the credentials, and the endpoint of a server other than Amazon's. `quoit restore s3://...` restores a backup.
#[derive(Debug, Args)]
pub struct BackupArguments {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Make a backup now, and then regularly. Replaces an earlier schedule.
    Schedule(ScheduleArguments),
    /// Show the schedule, the newest complete backup, and what the nodes are uploading (the default).
    #[command(alias = "status")]
    Show,
    /// Make a backup now, and wait until it is complete.
    Now {
        /// Only start the backup.
        #[arg(long)]
        no_wait: bool,
    },
    /// List the backups, and say which are complete.
    #[command(alias = "ls")]
    List(Place),
    /// Read the objects of the backups, and mark the damaged ones. Nodes upload these again if they can.
    Verify {
        #[command(flatten)]
        place: Place,
        /// Only this backup, or `latest` for the newest complete one [default: all].
        #[arg(long, value_name = "NAME")]
        backup: Option<Which>,
    },
    /// Make and delete no more backups. Those in the bucket stay.
    Stop,
}

#[derive(Debug, Args)]
struct ScheduleArguments {
    /// The time between two backups, such as 6h or "1 day".
    #[arg(long, value_name = "TIME", value_parser = parse_period)]
    every: u64,
    /// The age at which a backup is deleted, provided that a later one is complete, such as 7d.
    #[arg(long, value_name = "TIME", value_parser = parse_period)]
    keep: u64,
    /// The bucket and a folder in it.
    // A text, because clap would repeat a wrong value, which may contain credentials.
    #[arg(long, value_name = "s3://BUCKET/PREFIX")]
    to: String,
    #[command(flatten)]
    consent: Consent,
}

/// Parses `--every` or `--keep`, and returns seconds.
fn parse_period(text: &str) -> Result<u64, String> {
    // A unit is required: `--keep 30`, meant as days, would delete the backups.
    parse_duration(text).map_err(|error| error.to_string())?;
    parse_whole_seconds(text, 1..=PERIOD_SECONDS_MAX)
}

fn period_text(seconds: u64) -> String {
    duration_text(seconds.saturating_mul(1_000))
}

/// Where `list` and `verify` look.
#[derive(Debug, Args)]
struct Place {
    /// Read this bucket from this host, without a cluster [default: a node reads the bucket of the schedule].
    #[arg(value_name = "s3://BUCKET/PREFIX")]
    url: Option<String>,
    #[command(flatten)]
    bucket: BucketOptions,
}

/// The value of `--backup`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Which {
    Latest,
    At(BackupTime),
}

impl std::str::FromStr for Which {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.trim().eq_ignore_ascii_case("latest") {
            return Ok(Self::Latest);
        }
        parse_name(text).map(Self::At).map_err(|error| format!("write `latest` or a name; {error}"))
    }
}

/// Runs the command.
///
/// # Errors
/// See [`CommandError`].
pub async fn execute(
    arguments: &BackupArguments,
    options: &ConnectionOptions,
) -> Result<(), CommandError> {
    let output = Output::new(options.json);
    match arguments.action.as_ref().unwrap_or(&Action::Show) {
        Action::Schedule(ScheduleArguments { every, keep, to, consent }) => {
            let destination = parse_destination(to)?;
            let policy =
                BackupPolicy { destination, interval_seconds: *every, keep_seconds: *keep };
            policy.check().map_err(|error| CommandError::BadInput(error.to_string()))?;
            with_client(options, async |client| {
                schedule::set(client, policy, *consent, output).await
            })
            .await
        }
        Action::Show => with_client(options, async |it| schedule::show(it, output).await).await,
        Action::Stop => with_client(options, async |it| schedule::stop(it, output).await).await,
        Action::Now { no_wait } => {
            with_client(options, async |it| schedule::now(it, !no_wait, output).await).await
        }
        Action::List(place) => {
            show::list(&inspect(place, Inspection::List, options).await?, output)
        }
        Action::Verify { place, backup } => {
            let only = match backup {
                None => None,
                Some(Which::At(time)) => Some(*time),
                Some(Which::Latest) => {
                    Some(newest_complete(&inspect(place, Inspection::List, options).await?)?)
                }
            };
            show::verification(&inspect(place, Inspection::Verify(only), options).await?, output)
        }
    }
}

async fn with_client<T>(
    options: &ConnectionOptions,
    work: impl AsyncFnOnce(&Client) -> Result<T, CommandError>,
) -> Result<T, CommandError> {
    let client = options.connect().await?;
    let result = work(&client).await;
    client.close().await;
    result
}

/// Lists or verifies each series at a place.
async fn inspect(
    place: &Place,
    inspection: Inspection,
    options: &ConnectionOptions,
) -> Result<Vec<Inventory>, CommandError> {
    let Some(url) = &place.url else {
        const ADVICE: &str =
            "without a cluster, name the bucket: s3://BUCKET/PREFIX --key-file FILE";
        place.bucket.refuse_typed()?;
        let client = options.connect().await.map_err(|error| error.advised(ADVICE))?;
        let found = match Answers::ask(&client).await {
            Ok(answers) => inspect_through_any(&client, &answers, &inspection).await,
            Err(error) => Err(error),
        };
        client.close().await;
        return Ok(vec![found?]);
    };
    let (destination, bucket) = (parse_destination(url)?, place.bucket.clone());
    blocking(move || match inspection {
        Inspection::Verify(only) => {
            let all = match only {
                Some(_) => vec![bucket.one_series(&destination)?],
                None => bucket.series(&destination)?,
            };
            let (mut progress, mut total) = (Progress::new("verify", None), 0);
            let mut meter = |bytes| {
                total += bytes;
                progress.set(total, 0);
                Ok(())
            };
            let found = all.into_iter().map(|it| verify(&patient(it), only, &mut meter)).collect();
            progress.finish();
            Result::map_err(found, failure)
        }
        _ => bucket.series(&destination)?.iter().map(|it| inventory(it).map_err(failure)).collect(),
    })
    .await
}

fn newest_complete(found: &[Inventory]) -> Result<BackupTime, CommandError> {
    let complete = latest::complete(found.iter().flat_map(|it| &it.backups), latest::host_time());
    let none =
        || CommandError::NotDone("no backup is complete: see `quoit backup list`".to_owned());
    complete.map(|backup| backup.time).max().ok_or_else(none)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_is_a_duration_of_whole_seconds_with_a_unit() {
        assert_eq!(parse_period("daily"), Ok(86_400));
        for text in ["30", "0h", "1.5s", "500ms", "6M", "99999w"] {
            assert!(parse_period(text).is_err(), "{text}");
        }
    }
}
