//! `quoit tables create`.

use std::sync::Arc;

use clap::Args;
use quoit_admin::{create_table, new_schema, parse_key_attribute, stored_name};
use quoit_client::tracking::TrackingChange;
use quoit_client::{
    Client, ClusterRecord, ConflictPolicy, Level, SchemaKey, SchemaKeys, TableOptions,
};
use quoit_client::{NewKind, NewTable};
use quoit_ring::{OrderError, Table};

use super::feeds::FeedArguments;
use super::recovery::RecoveryArguments;
use super::replicas::{Replicas, ReplicasParser};
use super::{QuotaArguments, default_table_options, options_text, table_json};
use crate::duration::TimeToLive;
use crate::failure::CommandError;
use crate::output::Output;

#[derive(Debug, Args)]
pub(super) struct CreateArguments {
    /// The table's name: letters, digits, '_', '-' and '.'.
    name: String,
    /// N: how many replicas each key has [default: 3, or the number of nodes if that is less]. If datacenters count
    /// separately, each has this number. Or name a number for each, such as dc1=3,dc2=2.
    #[arg(long = "n", value_name = "N", value_parser = ReplicasParser)]
    replicas: Option<Replicas>,
    /// R: how many replicas must answer a read, unless the read says otherwise.
    #[arg(long = "r", value_name = "LEVEL", default_value_t = Level::Quorum)]
    read: Level,
    /// W: how many replicas must acknowledge a write, unless the write says otherwise.
    #[arg(long = "w", value_name = "LEVEL", default_value_t = Level::Quorum)]
    write: Level,
    /// What happens to concurrent writes: `latest` keeps one value, `siblings` keeps all. `register` puts them in
    /// order: reads and writes of a key are linearizable, and conditions are exact [default: latest; register with
    /// --key].
    #[arg(long)]
    policy: Option<ConflictPolicy>,
    /// How long values live, such as 1h30m [default: forever].
    #[arg(long)]
    ttl: Option<TimeToLive>,
    /// Let other nodes take writes for replicas that cannot be reached. Writes succeed more often, but reads may
    /// be stale, even if R + W > N.
    #[arg(long)]
    sloppy: bool,
    /// Keep all keys in order, for `quoit scan TABLE --from A --to B`. The policy is `register`, and the creation of a key takes
    /// four requests.
    #[arg(long, conflicts_with_all = ["key", "sloppy"])]
    ordered: bool,
    /// Give the table a schema, as in DynamoDB: its values are items with typed attributes, and this attribute is their
    /// key. The type is S (string), N (number) or B (binary), as in id:S.
    #[arg(long, value_name = "NAME:TYPE", value_parser = parse_key_attribute)]
    key: Option<SchemaKey>,
    /// The attribute that is the sort key of the items, such as day:N.
    #[arg(long, alias = "sort-key", value_name = "NAME:TYPE", requires = "key", value_parser = parse_key_attribute)]
    sort: Option<SchemaKey>,
    /// The attribute with the time at which an item expires, in seconds since 1970.
    #[arg(long, value_name = "NAME", requires = "key")]
    ttl_attribute: Option<String>,
    #[command(flatten)]
    feed: FeedArguments,
    #[command(flatten)]
    recovery: RecoveryArguments,
    #[command(flatten)]
    quota: QuotaArguments,
}

impl CreateArguments {
    fn history(&self) -> Option<TrackingChange> {
        self.recovery.change().filter(|change| *change != TrackingChange::DisableHistory)
    }

    fn options(&self, members: usize) -> TableOptions {
        let usual = if self.key.is_some() || self.ordered || self.history().is_some() {
            ConflictPolicy::Register
        } else {
            ConflictPolicy::Latest
        };
        let (replication, _) = Replicas::numbers(self.replicas.as_ref());
        TableOptions {
            replication: replication.unwrap_or(default_table_options(members).replication),
            read_level: self.read,
            write_level: self.write,
            policy: self.policy.unwrap_or(usual),
            ttl_ms: self.ttl.map(TimeToLive::as_millis),
            sloppy: self.sloppy,
        }
    }
}

pub(super) async fn create(
    client: &Client,
    arguments: &CreateArguments,
    output: Output,
) -> Result<(), CommandError> {
    let options = arguments.options(client.record().members.len());
    let record = send(client, arguments, options.clone()).await?;
    let Some(table) = record.table(&stored_name(&arguments.name)) else {
        return Err(CommandError::Unknown(format!(
            "the table {} was made, but the newest record does not have it: another client may \
             have dropped it; list the tables",
            arguments.name
        )));
    };
    let table = &arguments.quota.complete(client, table).await?;
    output.tell(&table_json(table), &created_text(table, &options))
}

async fn send(
    client: &Client,
    arguments: &CreateArguments,
    options: TableOptions,
) -> Result<Arc<ClusterRecord>, CommandError> {
    let name = &arguments.name;
    let (replication, datacenters) = Replicas::numbers(arguments.replicas.as_ref());
    let feed =
        arguments.feed.change()?.filter(|change| matches!(change, TrackingChange::EnableFeed(_)));
    let kind = if let Some(partition) = arguments.key.clone() {
        let keys = SchemaKeys { partition, sort: arguments.sort.clone() };
        let schema = new_schema(name, keys, arguments.ttl_attribute.clone(), &options)?;
        NewKind::Items { schema, replication }
    } else if !arguments.ordered {
        NewKind::Plain
    } else if options.policy == ConflictPolicy::Register {
        NewKind::Ordered
    } else {
        return Err(CommandError::BadInput(OrderError::Policy.to_string()));
    };
    let tracking = feed.into_iter().chain(arguments.history());
    let table = NewTable::new(name, kind, options).in_datacenters(datacenters).tracked(tracking);
    Ok(create_table(client, table.growing(arguments.replicas.is_none())).await?)
}

/// Returns the message for a table that was created with the options `wanted`, or existed already. An existing table
/// may have been altered since its creation.
fn created_text(table: &Table, wanted: &TableOptions) -> String {
    let text = format!("the table {} is there: {}", table.name, options_text(table));
    // The nodes have checked that the table has the wanted replicas.
    let alterable = |it: &TableOptions| (it.read_level, it.write_level, it.ttl_ms);
    if alterable(&table.options) == alterable(wanted) {
        return text;
    }
    format!(
        "{text}; the levels and the time to live are not those of this command, because the table was altered since \
         its creation"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_altered_table_is_shown_with_its_present_options() {
        let wanted = TableOptions::default();
        let created = Table::new(quoit_ring::TableId(1), "t", wanted.clone());
        let text = "the table t is there: N=3, R=quorum, W=quorum, latest";
        assert_eq!(created_text(&created, &wanted), text);
        let altered = created.altered(TableOptions { write_level: Level::All, ..wanted.clone() });
        let text = created_text(&altered, &wanted);
        assert!(text.starts_with("the table t is there: N=3, R=quorum, W=all, latest; "), "{text}");
        assert!(text.contains("altered since its creation"), "{text}");
    }
}
