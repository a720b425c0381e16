//! The arguments of `quoit volume`, and the commands that change a catalog.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use quoit_cli::{
    CommandError, ConnectionOptions, Consent, Output, QuotaArguments, Replicas, ReplicasParser,
    bytes_text, command, count_of, default_table_options, note, parse_size,
};
use quoit_client::TableKind;
use quoit_client::{Client, Table, Throttling};
use quoit_volumes::{Error, check_size};
use serde_json::json;

use crate::list::{self, image_json};
use crate::names::{Found, check_free, find, find_table, volumes_of};
use crate::serve::{self, ServeArguments};

/// Create, serve, snapshot and clone block devices for virtual machines.
#[derive(Debug, Args)]
pub struct VolumeArguments {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the volumes and their snapshots.
    #[command(alias = "ls")]
    List,
    /// Create a volume of zeros, which takes no space yet. It is no error if the volume exists with this size.
    Create(CreateArguments),
    /// Serve a volume by NBD until Ctrl-C, and print its address. A snapshot is served read-only.
    Serve(ServeArguments),
    /// Make the snapshot VOLUME@NAME, also while the volume is served. It has all flushed writes, and copies nothing.
    Snapshot {
        /// The volume.
        volume: String,
        /// The name of the snapshot, unless VOLUME@NAME has it.
        name: Option<String>,
    },
    /// Create a volume from a snapshot or from another volume. This copies nothing.
    Clone {
        /// A snapshot as VOLUME@NAME, or a volume.
        source: String,
        /// The name of the new volume.
        name: String,
    },
    /// Let a volume grow. Clients of NBD see the new size when they connect again.
    Resize {
        /// The volume.
        name: String,
        /// The new size, such as 40G.
        #[arg(long, value_parser = parse_size, allow_hyphen_values = true)]
        size: u64,
    },
    /// Delete a volume or a snapshot, for good. Its snapshots and clones stay.
    #[command(alias = "rm")]
    Delete(DeleteArguments),
    /// Free the space that a killed server has left, at once. The nodes do this within a week.
    Collect {
        /// The volume. Its snapshots and clones are included.
        name: String,
    },
}

#[derive(Debug, Args)]
struct CreateArguments {
    /// The name of the volume and of its table: letters, digits, '_', '-' and '.'.
    name: String,
    /// The size, such as 20G; at most 16T.
    #[arg(long, value_parser = parse_size, allow_hyphen_values = true)]
    size: u64,
    /// N: the number of replicas [default: 3, or the number of nodes if that is less]. Or name a number for each datacenter, such as
    /// dc1=3,dc2=2.
    #[arg(long = "n", value_name = "N", value_parser = ReplicasParser)]
    replicas: Option<Replicas>,
    #[command(flatten)]
    quota: QuotaArguments,
}

#[derive(Debug, Args)]
struct DeleteArguments {
    /// The volume, or a snapshot as VOLUME@NAME.
    name: String,
    #[command(flatten)]
    consent: Consent,
    /// Delete the volume although it is served.
    #[arg(long)]
    take_over: bool,
}

/// Runs the command on a runtime of its own, prints its error, and returns the exit code (see `quoit_cli`).
pub fn run(arguments: &VolumeArguments, options: &ConnectionOptions) -> ExitCode {
    quoit_cli::run(async {
        let client = options.connect_with(Throttling::Pace).await?;
        let result = execute(
            &client,
            arguments.action.as_ref().unwrap_or(&Action::List),
            Output::new(options.json),
        )
        .await;
        client.close().await;
        result
    })
}

async fn execute(client: &Client, action: &Action, output: Output) -> Result<(), CommandError> {
    let made = match action {
        Action::List => return list::run(client, output).await,
        Action::Serve(arguments) => return serve::run(client, arguments, output).await,
        Action::Delete(arguments) => return delete(client, arguments, output.of_change()).await,
        Action::Collect { name } => {
            let pieces = find_table(client, name).await?.collect().await.map_err(failure)?;
            let text = format!("{} deleted", count_of(pieces, "dead piece"));
            return output.tell(&json!({ "deleted_pieces": pieces }), &text);
        }
        Action::Create(arguments) => create(client, arguments).await?,
        Action::Snapshot { volume, name } => {
            let (volume, name) = match (volume.split_once('@'), name) {
                (Some(both), None) => both,
                (None, Some(name)) => (volume.as_str(), name.as_str()),
                _ => {
                    return Err(CommandError::BadInput(
                        "name a volume and its new snapshot, as in `disk1 monday`".to_owned(),
                    ));
                }
            };
            let found = find(client, volume).await?;
            let image = found.volumes.snapshot(&found.name, name).await.map_err(failure)?;
            Found { name: format!("{}@{name}", found.name), image, ..found }
        }
        Action::Clone { source, name } => {
            let found = find(client, source).await?;
            check_free(client, name, found.table.name()).await?;
            let image = found.volumes.clone_image(&found.name, name).await.map_err(failure)?;
            Found { name: name.clone(), image, ..found }
        }
        Action::Resize { name, size } => {
            let found = find(client, name).await?;
            Found {
                image: found.volumes.resize(&found.name, *size).await.map_err(failure)?,
                ..found
            }
        }
    };
    let kind = if made.image.is_snapshot() { "snapshot" } else { "volume" };
    let (size, replicas) =
        (bytes_text(made.image.size_bytes), made.table.definition().replicas_text());
    let text = format!("the {kind} {} is there: {size}, N={replicas}", made.name);
    output.of_change().tell(&image_json(&made), &text)
}

async fn create(
    client: &Client,
    CreateArguments { name, size, replicas, quota }: &CreateArguments,
) -> Result<Found, CommandError> {
    check_size(*size).map_err(failure)?;
    check_free(client, name, name).await?;
    let mut table = create_table(client, name, replicas.as_ref()).await?;
    let mut created = volumes_of(client, &table).create(name, *size).await;
    if created == Err(Error::Closed) {
        // The deletion of an earlier volume with this name has not dropped its table.
        client.drop_exactly(table.definition()).await?;
        table = create_table(client, name, replicas.as_ref()).await?;
        created = volumes_of(client, &table).create(name, *size).await;
    }
    let image = created.map_err(failure)?;
    quota.complete(client, table.definition()).await?;
    Ok(Found { volumes: volumes_of(client, &table), table, name: name.clone(), image })
}

async fn create_table(
    client: &Client,
    name: &str,
    replicas: Option<&Replicas>,
) -> Result<Table, CommandError> {
    let exists = client.record().table(name).is_some_and(|it| it.kind() == TableKind::Volumes);
    if !exists || replicas.is_some() {
        let (replication, datacenters) = Replicas::numbers(replicas);
        let mut options = default_table_options(client.record().members.len());
        options.replication = replication.unwrap_or(options.replication);
        let table = quoit_client::NewTable::new(name, quoit_client::NewKind::Volumes, options);
        client.create(table.in_datacenters(datacenters).growing(replicas.is_none())).await?;
    }
    Ok(client.table(name).await?)
}

async fn delete(
    client: &Client,
    arguments: &DeleteArguments,
    output: Output,
) -> Result<(), CommandError> {
    let Found { table, volumes, name, .. } = find(client, &arguments.name).await?;
    arguments.consent.require(client, &format!("{name} will be lost for good"), &name)?;
    let json = json!({ "deleted": name });
    if volumes.delete(&name, arguments.take_over).await.map_err(unless_taken_over)? {
        match client.drop_exactly(table.definition()).await {
            Ok(_) => return output.tell(&json, &format!("{name} is deleted, and so is its table")),
            Err(error) => note(&format!(
                "the empty table stays until `{} tables drop {}`: {error}",
                command::client(),
                table.name()
            )),
        }
    }
    if let Err(error) = volumes.collect().await {
        note(&format!("the space returns within a week: {error}"));
    }
    output.tell(&json, &format!("{name} is deleted"))
}

/// An error of a volume as that of a command.
pub fn failure(error: Error) -> CommandError {
    let text = error.to_string();
    match error {
        Error::InUse(_) => CommandError::NotDone(text + ": stop its server first"),
        // `quoit volume` has checked its arguments, so the volume has changed meanwhile.
        Error::BeyondEnd => CommandError::NotDone(text),
        error => CommandError::of(error.class(), text),
    }
}

/// The same for the commands that have `--take-over`.
pub(crate) fn unless_taken_over(error: Error) -> CommandError {
    match error {
        Error::InUse(_) => {
            CommandError::NotDone(format!("{error}: stop its server, or add --take-over"))
        }
        error => failure(error),
    }
}
