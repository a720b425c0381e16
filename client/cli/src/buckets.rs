//! `quoit buckets`: create, list and delete buckets, and list and delete their objects.

mod objects;
mod url;

use clap::{Args, Subcommand};
use quoit_admin::{ClusterView, bytes_text, count_text, duration_text, quota_json};
use quoit_client::objects::{BucketError, BucketOptions, Code, ObjectError};
use quoit_client::{Client, TableError, TableSizes};
use quoit_ring::Table;
use serde_json::{Value, json};

use self::objects::{ListArguments, RemoveArguments};
pub(crate) use self::url::{SCHEME, Url};
use crate::command;
use crate::duration::TimeToLive;
use crate::failure::{CommandError, one_line};
use crate::output::{Output, note};
use crate::render::Grid;
use crate::tables::quotas::{self, QuotaArguments};
use crate::tables::replicas::{Replicas, ReplicasParser};

/// List, create and delete buckets, which hold objects of any size.
#[derive(Debug, Args)]
pub struct BucketsArguments {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the buckets and their approximate sizes.
    List,
    /// Create a bucket. It is no error if the bucket exists with the same options.
    Create {
        /// The bucket's name. Programs for S3 accept 3 to 63 small letters, digits, '-' and '.'.
        name: String,
        /// N: how many replicas each object has [default: 3, or the number of nodes if that is less]. Or name a number for each
        /// datacenter, such as dc1=3,dc2=2.
        #[arg(long = "n", value_name = "N", value_parser = ReplicasParser)]
        replicas: Option<Replicas>,
        /// How long the bytes of a replaced object stay for its readers, and how long an upload may be silent [default: 1h].
        #[arg(long, value_name = "TIME")]
        grace: Option<TimeToLive>,
        /// Store large objects as k fragments of data and m of parity, in place of N replicas: 4+2, 6+3 or 8+3. Any m members may be
        /// lost. This needs k + m members in one datacenter, and makes 2m + 1 the default N.
        #[arg(long, value_name = "K+M")]
        code: Option<Code>,
        #[command(flatten)]
        quota: QuotaArguments,
    },
    /// Change the limits of a bucket.
    #[command(mut_group("QuotaArguments", |group| group.required(true)))]
    Alter {
        /// The bucket's name.
        name: String,
        #[command(flatten)]
        quota: QuotaArguments,
    },
    /// Delete an empty bucket. `quoit tables drop` deletes one with its objects.
    Delete {
        /// The bucket's name.
        name: String,
    },
    /// List objects. `quoit ls quoit://…` does the same.
    Ls(ListArguments),
    /// Delete objects. `quoit rm quoit://…` does the same.
    Rm(RemoveArguments),
}

pub(crate) async fn run(
    client: &Client,
    arguments: &BucketsArguments,
    output: Output,
) -> Result<(), CommandError> {
    match &arguments.action {
        None | Some(Action::List) => list(client, output).await,
        Some(Action::Create { name, replicas, grace, code, quota }) => {
            let mut options = BucketOptions::default();
            (options.grace, options.code) = (grace.map(Into::into), *code);
            (options.replication, options.datacenters) = Replicas::numbers(replicas.as_ref());
            let bucket = client.create_bucket(name, options).await?;
            show(&quota.complete(client, bucket.definition()).await?, output)
        }
        Some(Action::Alter { name, quota }) => {
            let bucket = client.bucket(name).await?;
            show(&quota.apply(client, bucket.name()).await?, output)
        }
        Some(Action::Delete { name }) => {
            client.bucket(name).await?.delete_bucket().await?;
            let text = format!("the bucket {name} is deleted");
            output.of_change().tell(&json!({ "deleted": name }), &text)
        }
        Some(Action::Ls(arguments)) if arguments.is_of_all_buckets() => list(client, output).await,
        Some(Action::Ls(arguments)) => objects::list(client, arguments, output).await,
        Some(Action::Rm(arguments)) => objects::remove(client, arguments, output.of_change()).await,
    }
}

/// Shows a bucket that was created or altered.
fn show(bucket: &Table, output: Output) -> Result<(), CommandError> {
    let text = creation_text(bucket) + &quotas::suffix(bucket);
    output.of_change().tell(&bucket_json(bucket), &text)
}

fn creation_text(bucket: &Table) -> String {
    let text = format!("the bucket {} is there: N={}", bucket.name, bucket.replicas_text());
    match bucket.code() {
        None => text,
        Some(code) if bucket.replicas_max() >= code.replication() => format!("{text}, code {code}"),
        Some(code) => format!(
            "{text}, code {code}; its keys and small objects survive the loss of {} members only with N={}",
            code.parity(),
            code.replication()
        ),
    }
}

async fn list(client: &Client, output: Output) -> Result<(), CommandError> {
    let (view, _) = ClusterView::ask_reachable(client).await;
    let sizes = TableSizes::of(&view.record, &view.answers);
    if output.is_json() {
        let describe = |table: &Table| {
            let (mut object, size) = (bucket_json(table), sizes.with_chunks(table));
            object["objects_estimate"] = size.map(|it| it.live_keys).into();
            object["bytes_estimate"] = size.map(|it| it.bytes).into();
            object
        };
        return output
            .json(&json!({ "buckets": Vec::from_iter(view.record.buckets().map(describe)) }));
    }
    if view.record.buckets().next().is_none() {
        note(&format!(
            "there are no buckets; make one with `{} buckets create NAME`",
            command::client()
        ));
        return Ok(());
    }
    let mut grid = Grid::new(&["BUCKET", "N", "CODE", "GRACE", "OBJECTS", "BYTES"], &[1, 4, 5]);
    for table in view.record.buckets() {
        let (objects, bytes) = sizes
            .with_chunks(table)
            .map(|it| (count_text(it.live_keys), bytes_text(it.bytes)))
            .unzip();
        let code = table.code().map(|it| it.to_string());
        let figures =
            [code, table.as_bucket().map(|it| duration_text(it.grace_ms)), objects, bytes];
        grid.row(
            [table.name.clone(), table.replicas_text()]
                .into_iter()
                .chain(figures.map(|it| it.unwrap_or_else(|| "-".to_owned()))),
        );
    }
    output.text(&(grid.render() + &quotas::render(view.record.buckets(), &view.record, &sizes)))?;
    note(
        "OBJECTS and BYTES are estimates; BYTES includes open uploads, and deleted objects until their grace period ends",
    );
    Ok(())
}

fn bucket_json(table: &Table) -> Value {
    let (created_ms, grace_ms) = table.as_bucket().map(|it| (it.created.0, it.grace_ms)).unzip();
    let code = table.code().map(|it| it.to_string());
    json!({ "bucket": table.name, "n": table.replicas_max(), "code": code, "created_ms": created_ms, "grace_ms": grace_ms, "quota": quota_json(table) })
}

/// Refuses a bucket or a table of volumes for a command that works on keys and values.
pub(crate) fn require_values(table: &Table) -> Result<(), CommandError> {
    table.refusal_of_keys().map_or(Ok(()), |why| Err(CommandError::BadInput(why)))
}

impl From<BucketError> for CommandError {
    fn from(error: BucketError) -> Self {
        match error {
            BucketError::Table(TableError::Unknown { name, .. }) => Self::BadInput(format!(
                "the cluster has no bucket {name:?}: make one with `{} buckets create NAME`",
                command::client()
            )),
            BucketError::Objects(error) => error.into(),
            error => Self::of(error.class(), one_line(&error)),
        }
    }
}

impl From<ObjectError> for CommandError {
    fn from(error: ObjectError) -> Self {
        let text = one_line(&error);
        match error {
            ObjectError::NoObject => Self::NotFound(text),
            ObjectError::ConditionFalse | ObjectError::NotEmpty => Self::ConditionFalse(text),
            // The command can begin another upload.
            ObjectError::NoUpload => Self::NotDone(text),
            error => Self::of(error.class(), text),
        }
    }
}
