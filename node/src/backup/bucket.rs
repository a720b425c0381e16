//! How a command reads a bucket from this host. The options have the names and the variables of a node's settings in
//! `[backup]`. None of them takes a secret, because other users can read the arguments of a process.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use quoit_backup::{BackupError, BackupSettings, Heir, Series, Wanted, inventory, name_of};
use quoit_cli::{CommandError, note};
use quoit_client::{Client, MembersError};
use quoit_protocol::FailureCode;
use quoit_protocol::backup::BackupQuestion;
use quoit_ring::backup::Destination;
use quoit_ring::with_sources;

use super::cluster::Answers;
use super::latest::host_time;

/// How this host reaches a bucket.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "With s3://BUCKET/PREFIX")]
pub(crate) struct BucketOptions {
    // This comes first, because the other fields take their values out of the matches.
    #[command(flatten)]
    typed: Typed,
    /// The file with the backup key.
    #[arg(long, value_name = "FILE", env = "QUOIT_BACKUP_KEY_FILE")]
    key_file: Option<PathBuf>,
    /// The file with the access key for the bucket [default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY].
    #[arg(long, value_name = "FILE", env = "QUOIT_BACKUP_CREDENTIALS_FILE")]
    credentials_file: Option<PathBuf>,
    /// Get credentials from the cloud: by a web identity, or from its metadata address.
    #[arg(long, env = "QUOIT_BACKUP_CLOUD_CREDENTIALS")]
    cloud_credentials: bool,
    /// The URL of the S3 server [default: AWS_ENDPOINT_URL, or else Amazon's].
    #[arg(long, value_name = "URL", env = "QUOIT_BACKUP_ENDPOINT", hide_env_values = true)]
    endpoint: Option<String>,
    /// The region of the bucket [default: AWS_REGION, or else us-east-1].
    #[arg(long, value_name = "NAME", env = "QUOIT_BACKUP_REGION")]
    region: Option<String>,
    /// A file with the certificate of the authority that has issued that of the S3 server.
    #[arg(long, value_name = "FILE", env = "QUOIT_BACKUP_AUTHORITY")]
    authority: Option<PathBuf>,
    /// The series, if several clusters have backups with this key here; `quoit backup list` shows the series.
    #[arg(long, value_name = "NAME")]
    series: Option<String>,
}

/// The [`BucketOptions`] that are on the command line, and not only in variables.
#[derive(Debug, Clone)]
struct Typed(Vec<String>);

impl FromArgMatches for Typed {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let options = BucketOptions::augment_args(Command::new("bucket"));
        let typed = options.get_arguments().filter(|option| {
            matches.value_source(option.get_id().as_str()) == Some(ValueSource::CommandLine)
        });
        Ok(Self(typed.filter_map(|option| Some(format!("--{}", option.get_long()?))).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|typed| *self = typed)
    }
}

impl Args for Typed {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

impl BucketOptions {
    /// For a command without a bucket: refuses the options that would have no effect. Variables are no mistake, because
    /// they may be meant for a node on this host.
    pub(crate) fn refuse_typed(&self) -> Result<(), CommandError> {
        if self.typed.0.is_empty() {
            return Ok(());
        }
        Err(CommandError::BadInput(format!(
            "{} would have no effect without a bucket: name it as s3://BUCKET/PREFIX",
            self.typed.0.join(" and ")
        )))
    }

    /// The series at a destination that fit the key and `--series`; at least one. Blocks.
    pub(super) fn series(&self, destination: &Destination) -> Result<Vec<Series>, CommandError> {
        Series::find(&self.settings()?, destination, self.series.as_deref()).map_err(failure)
    }

    fn settings(&self) -> Result<BackupSettings, CommandError> {
        let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        let endpoint = given(&self.endpoint).map(|text| text.parse()).transpose();
        let endpoint =
            endpoint.map_err(|error| CommandError::BadInput(format!("--endpoint: {error}")))?;
        // A file comes before the cloud, unless only a variable names the file, and the command line asks for the cloud.
        let is_typed = |option: &str| self.typed.0.iter().any(|it| it == option);
        let is_file_overruled = is_typed("--cloud-credentials") && !is_typed("--credentials-file");
        Ok(BackupSettings {
            key_file: self.key_file.clone(),
            encrypt: self.key_file.is_some(),
            endpoint,
            region: given(&self.region),
            authority: self.authority.clone(),
            credentials_file: self.credentials_file.clone().filter(|_| !is_file_overruled),
            cloud_credentials: self.cloud_credentials,
            ..BackupSettings::default()
        })
    }

    /// The only series that fits. The newest one need not be the right one: a new, empty cluster may have made it.
    pub(crate) fn one_series(&self, destination: &Destination) -> Result<Series, CommandError> {
        Self::only_one(self.series(destination)?, destination)
    }

    /// The series from which a cluster restores: the named one, or else never that of a clone of the cluster.
    pub(crate) fn series_for(
        &self,
        destination: &Destination,
        heir: Option<&Heir>,
        wanted: Wanted,
    ) -> Result<Series, CommandError> {
        let Some(heir) = heir.filter(|_| self.series.is_none()) else {
            return self.one_series(destination);
        };
        let found = heir.choose(self.series(destination)?, wanted, host_time()).map_err(failure)?;
        if !found.of_clones.is_empty() {
            note(&format!(
                "the backups of copies of this cluster are left out; to restore one of them, add --series {}",
                found.of_clones.join(" or ")
            ));
        }
        Self::only_one(found.series, destination)
    }

    fn only_one(mut all: Vec<Series>, destination: &Destination) -> Result<Series, CommandError> {
        if all.len() == 1 {
            return Ok(all.remove(0));
        }
        let describe = |series: &Series| {
            let backups = inventory(series).map_err(failure)?.backups;
            let [first, last] = [backups.first(), backups.last()]
                .map(|backup| backup.map_or_else(String::new, |it| name_of(it.time)));
            Ok(format!("{} (from {first} to {last})", series.name()))
        };
        let described = all.iter().map(describe).collect::<Result<Vec<_>, CommandError>>()?;
        Err(CommandError::BadInput(format!(
            "{destination} has backups of several clusters; choose one with --series: {}",
            described.join(", ")
        )))
    }
}

/// What tells a cluster's backups from those of its clones. `None` if the client's role may not ask for backups, or if the nodes
/// know none.
pub(crate) async fn heir_of(client: &Client) -> Result<Option<Heir>, CommandError> {
    let node = match Answers::ask(client).await {
        Err(CommandError::Forbidden(_) | CommandError::BadInput(_)) => return Ok(None),
        answers => answers?.answered[0].node,
    };
    let lineage = match client.backups(node, BackupQuestion::Lineage).await {
        Ok(answer) => answer.schedule.and_then(|it| it.lineage),
        // A cluster with a member of an earlier release has no lineage yet.
        Err(MembersError::Refused { code: FailureCode::Protocol, .. }) => None,
        Err(error) => return Err(error.into()),
    };
    Ok(Some(Heir { ring_key: client.record().ring_key, lineage: *lineage.unwrap_or_default() }))
}

/// Lets a long operation wait for a server that fails, with a note before each pause.
pub(crate) fn patient(series: Series) -> Series {
    series.patient(|why, pause| {
        note(why);
        std::thread::sleep(pause);
    })
}

pub(crate) fn parse_destination(text: &str) -> Result<Destination, CommandError> {
    text.parse().map_err(|error| CommandError::BadInput(format!("{error}")))
}

pub(crate) fn failure(error: BackupError) -> CommandError {
    let text = with_sources(&error);
    if error.is_bad_input() { CommandError::BadInput(text) } else { CommandError::NotDone(text) }
}

/// Works with a bucket on another thread. Its client has a runtime of its own, so it must be made and dropped there.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CommandError> + Send + 'static,
) -> Result<T, CommandError> {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_for_the_cloud_overrules_a_file_in_a_variable() {
        let file_with = |line: &str| {
            let command = BucketOptions::augment_args(Command::new("list"));
            let matches = command.get_matches_from(line.split(' '));
            let mut options = BucketOptions::from_arg_matches(&matches).unwrap();
            options.credentials_file.get_or_insert("of-variable".into());
            options.settings().unwrap().credentials_file
        };
        assert_eq!(file_with("list"), Some("of-variable".into()));
        assert_eq!(file_with("list --cloud-credentials"), None);
        assert_eq!(file_with("list --cloud-credentials --credentials-file f"), Some("f".into()));
    }
}
