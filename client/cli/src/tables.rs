//! `quoit tables`: create, list, alter and drop tables.

mod creation;
mod feeds;
pub(crate) mod losses;
pub(crate) mod names;
pub(crate) mod quotas;
mod recovery;
pub(crate) mod replicas;
mod schemas;
mod tidying;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use quoit_admin::{
    ClusterView, bytes_text, count_text, datacenters_json, duration_text, feed_json, index_json,
    list_text, put_size, quota_json, recovery_json, restore_json, schema_json, stored_name,
};
use quoit_client::tracking::TrackingChange;
use quoit_client::{
    Client, DefaultTtl, Level, TableAlteration, TableError, TableOptions, TableSizes,
};
use quoit_protocol::schema::is_protected;
use quoit_ring::TableKind;
use quoit_ring::{NodeId, Table, WallTime};
use serde_json::{Value, json};

use crate::clock::now_ms;
use crate::command;
use crate::consent::Consent;
use crate::duration::TimeToLive;
use crate::failure::CommandError;
use crate::members::stage_replicas;
use crate::output::{Output, note};
use crate::render::Grid;
use creation::{CreateArguments, create};
use feeds::FeedArguments;
use names::{DropArguments, RenameArguments, TruncateArguments};
pub use quotas::QuotaArguments;
use recovery::RecoveryArguments;
use replicas::{Replicas, ReplicasParser};

/// Default N of a new table in a cluster that has enough members.
const REPLICATION_DEFAULT: usize = 3;

/// List, create, alter, rename, truncate and drop tables.
#[derive(Debug, Args)]
pub struct TablesArguments {
    #[command(subcommand)]
    action: Option<TablesAction>,
}

#[derive(Debug, Subcommand)]
enum TablesAction {
    /// List the tables and their approximate sizes.
    #[command(alias = "ls")]
    List,
    /// Create a table. It is no error if the table exists with the same options, or was altered since its creation.
    Create(CreateArguments),
    /// Change the number of replicas of a table, its default levels, how long its values live, its limits, its feed, or its point-in-time recovery.
    ///
    /// The new levels hold for requests that name none. If R falls and R + W > N is to hold, the command first has all
    /// replicas compared, so that no read misses an earlier write. Values that exist keep the time to live that they have.
    ///
    /// Another N is only staged: `quoit plan` shows what follows, and `quoit apply` starts it. The table stays in use.
    ///
    /// --feed and --recovery wait until the change is active. The table stays in use.
    ///
    /// In a table with a schema, --ttl-attribute and --no-ttl-attribute also apply to the items that exist. The command
    /// reads all items for that.
    Alter(AlterArguments),
    /// Drop a table and all its data.
    ///
    /// With point-in-time recovery, `quoit restore --at` can bring the table back until its window ends.
    Drop(DropArguments),
    /// Delete all keys of a table at one moment. Its options, indexes, quota and roles stay, and running clients go on.
    ///
    /// A feed begins anew, so its cursors end. With point-in-time recovery, `quoit restore --at` can bring the keys back.
    Truncate(TruncateArguments),
    /// Give a table another name. No data is copied.
    ///
    /// Roles stay with the names. Running clients of the library go on; other programs must use the new name.
    Rename(RenameArguments),
    /// Do at once what the nodes do for an ordered table or a bucket within a week.
    ///
    /// Lists the keys again that the cluster has lost from the order, and deletes what nothing needs. Run it after `quoit recover`.
    Tidy {
        /// The name of the table or the bucket.
        name: String,
    },
}

#[derive(Debug, Args)]
struct AlterArguments {
    /// The table's name.
    name: String,
    /// R: how many replicas must answer a read, unless the read says otherwise.
    #[arg(long = "r", value_name = "LEVEL")]
    read: Option<Level>,
    /// W: how many replicas must acknowledge a write, unless the write says otherwise.
    #[arg(long = "w", value_name = "LEVEL")]
    write: Option<Level>,
    /// How long values live, such as 1h30m, or `none` for ever.
    #[arg(long, value_name = "TTL", value_parser = parse_default_ttl)]
    ttl: Option<DefaultTtl>,
    /// In a table with a schema: the attribute with the time at which an item expires, in seconds since 1970.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["read", "write", "ttl"])]
    ttl_attribute: Option<String>,
    /// In a table with a schema: let no item expire.
    #[arg(long, conflicts_with_all = ["read", "write", "ttl", "ttl_attribute"])]
    no_ttl_attribute: bool,
    /// In a table with a schema: whether the nodes refuse to drop the table, whichever client asks.
    #[arg(
        long,
        value_name = "on|off",
        value_parser = PossibleValuesParser::new(["on", "off"]).map(|it| it == "on"),
        hide_possible_values = true,
        conflicts_with_all = ["read", "write", "ttl", "ttl_attribute", "no_ttl_attribute", "replication"]
    )]
    deletion_protection: Option<bool>,
    /// N: the number of replicas, or one for each datacenter, such as dc1=3,dc2=2.
    #[arg(long = "n", value_name = "N", value_parser = ReplicasParser, conflicts_with_all = ["ttl_attribute", "no_ttl_attribute"])]
    replication: Option<Replicas>,
    #[command(flatten)]
    feed: FeedArguments,
    #[command(flatten)]
    recovery: RecoveryArguments,
    #[command(flatten)]
    quota: QuotaArguments,
    #[command(flatten)]
    consent: Consent,
    /// Options of `create` that cannot be altered. They are accepted here so that the error can say why.
    #[arg(long, hide = true)]
    policy: Option<String>,
    #[arg(long, hide = true)]
    sloppy: bool,
    #[arg(long, alias = "sort", alias = "sort-key", hide = true)]
    key: Option<String>,
}

fn parse_default_ttl(text: &str) -> Result<DefaultTtl, String> {
    match text {
        "none" => Ok(DefaultTtl::Forever),
        _ => text.parse().map(|ttl: TimeToLive| DefaultTtl::Milliseconds(ttl.as_millis())),
    }
}

impl AlterArguments {
    fn alteration(&self) -> Result<TableAlteration, CommandError> {
        if self.policy.is_some() || self.sloppy {
            return Err(CommandError::BadInput(format!("not altered: {}", TableAlteration::FIXED)));
        }
        if self.key.is_some() {
            let text = "not altered: the keys of a table cannot change: create another table, and copy the data";
            return Err(CommandError::BadInput(text.to_owned()));
        }
        let alteration =
            TableAlteration { read_level: self.read, write_level: self.write, ttl: self.ttl };
        let alters_options = alteration != TableAlteration::default()
            || self.alters_expiry_attribute()
            || self.deletion_protection.is_some()
            || self.replication.is_some()
            || self.quota.is_given();
        let text = match (alters_options, !self.tracking()?.is_empty()) {
            (false, false) => {
                "nothing to alter: say what is to change with --deletion-protection, --feed, --max-bytes, --max-rate, --n, --r, --recovery, --w, --ttl or --ttl-attribute"
            }
            (true, true) if self.recovery.change().is_some() => {
                "not altered: change the point-in-time recovery with a command of its own"
            }
            (true, true) => "not altered: change the feed with a command of its own",
            (true, false) | (false, true) => return Ok(alteration),
        };
        Err(CommandError::BadInput(text.to_owned()))
    }

    fn tracking(&self) -> Result<Vec<TrackingChange>, CommandError> {
        Ok(self.feed.change()?.into_iter().chain(self.recovery.change()).collect())
    }

    /// What the alteration destroys; `None` if it destroys nothing.
    fn loss(&self, table: &Table) -> Result<Option<String>, CommandError> {
        let tracking = self.tracking()?;
        let of_tracking = tracking.iter().filter_map(|change| losses::of_tracking(table, change));
        let of_expiry = self.ttl_attribute.as_ref().and_then(|it| losses::of_expiry(table, it));
        let losses = Vec::from_iter(of_tracking.chain(of_expiry));
        Ok((!losses.is_empty()).then(|| losses.join("; ")))
    }

    fn alters_expiry_attribute(&self) -> bool {
        self.ttl_attribute.is_some() || self.no_ttl_attribute
    }
}

pub(crate) async fn run(
    client: &Client,
    arguments: &TablesArguments,
    output: Output,
) -> Result<(), CommandError> {
    match &arguments.action {
        None | Some(TablesAction::List) => list(client, output).await,
        Some(TablesAction::Create(arguments)) => {
            create(client, arguments, output.of_change()).await
        }
        Some(TablesAction::Alter(arguments)) => alter(client, arguments, output.of_change()).await,
        Some(TablesAction::Tidy { name }) => tidying::tidy(client, name, output).await,
        Some(TablesAction::Drop(arguments)) => {
            names::drop_table(client, arguments, output.of_change()).await
        }
        Some(TablesAction::Truncate(arguments)) => {
            names::truncate(client, arguments, output.of_change()).await
        }
        Some(TablesAction::Rename(arguments)) => {
            names::rename(client, arguments, output.of_change()).await
        }
    }
}

/// Returns the options of a table that `import` or `bench` creates by itself.
pub fn default_table_options(members: usize) -> TableOptions {
    let replication = u8::try_from(members.clamp(1, REPLICATION_DEFAULT)).expect("at most three");
    TableOptions { replication, ..TableOptions::default() }
}

/// Finds a table by the name that a user has written, which may be the full name of a table with a schema.
pub(crate) async fn find(client: &Client, name: &str) -> Result<quoit_client::Table, TableError> {
    client.table(&stored_name(name)).await.map_err(|error| match error {
        TableError::Unknown { known, .. } => TableError::Unknown { name: name.to_owned(), known },
        other => other,
    })
}

/// Reads the name of a table for a role. Roles refer to the names under which the cluster knows the tables.
#[expect(clippy::unnecessary_wraps, reason = "clap's parsers return results")]
pub(crate) fn parse_stored_name(name: &str) -> Result<String, std::convert::Infallible> {
    Ok(stored_name(name))
}

pub(crate) fn options_text(table: &Table) -> String {
    let TableOptions { read_level, write_level, policy, .. } = &table.options;
    let sloppy = if table.options.sloppy { ", sloppy" } else { "" };
    let ordered = if table.facts().has_directory { ", ordered" } else { "" };
    let replicas = table.replicas_text();
    let schema = table.schema.as_deref().map(|it| format!("; {}", schemas::schema_text(it)));
    let tracking = feeds::feed_text(table).into_iter().chain(recovery::recovery_text(table));
    let feed: String = tracking.flat_map(|text| ["; ".to_owned(), text]).collect();
    let protected = if is_protected(table) { "; deletion protection is on" } else { "" };
    format!(
        "N={replicas}, R={read_level}, W={write_level}, {policy}{sloppy}{ordered}{}{protected}{feed}{}",
        schema.unwrap_or_default(),
        quotas::suffix(table)
    )
}

async fn alter(
    client: &Client,
    arguments: &AlterArguments,
    output: Output,
) -> Result<(), CommandError> {
    let (name, alteration) = (&arguments.name, arguments.alteration()?);
    if let Some(table) = client.refresh_record().await?.table(&stored_name(name))
        && let Some(loss) = arguments.loss(table)?
    {
        arguments.consent.require(client, &loss, name)?;
    }
    if arguments.quota.is_given() {
        arguments.quota.apply(client, name).await?;
    }
    let mut unconfirmed = Vec::new();
    if let Some(replicas) = arguments.replication.clone() {
        // The levels come first, because the new N is checked against them.
        if alteration != TableAlteration::default() {
            (_, unconfirmed) =
                client.alter_table_and_confirm(&stored_name(name), alteration).await?;
            note(&format!("the other options of the table {name} are altered"));
        }
        stage_replicas(client, name, replicas.into(), output).await?;
        return check_confirmed(&unconfirmed);
    }
    let tracking = arguments.tracking()?;
    let record = if !tracking.is_empty() {
        feeds::alter(client, name, tracking).await?;
        client.record()
    } else if arguments.alters_expiry_attribute() {
        schemas::alter_expiry(client, name, arguments.ttl_attribute.as_deref()).await?;
        client.record()
    } else if let Some(is_on) = arguments.deletion_protection {
        schemas::alter_protection(client, name, is_on).await?;
        client.record()
    } else if alteration == TableAlteration::default() {
        client.record()
    } else {
        let record;
        (record, unconfirmed) =
            client.alter_table_and_confirm(&stored_name(name), alteration).await?;
        record
    };
    let Some(table) = record.table(&stored_name(name)) else {
        return Err(CommandError::Unknown(format!(
            "the table {name} was altered, but the newest record does not have it: another client may have \
             dropped it; list the tables"
        )));
    };
    let mut answer = table_json(table);
    if let Err(error) = check_confirmed(&unconfirmed) {
        answer["unconfirmed"] = unconfirmed.iter().map(NodeId::to_string).collect();
        output.tell_failure(answer);
        return Err(error);
    }
    if output.is_json() {
        return output.json(&answer);
    }
    let lives = table.options.ttl_ms.map_or_else(|| "for ever".to_owned(), duration_text);
    let lives =
        if table.schema.is_some() { String::new() } else { format!("; new values live {lives}") };
    note(&format!("the table {name} has {}{lives}", options_text(table)));
    Ok(())
}

/// Fails if members have not confirmed a change of the time to live.
fn check_confirmed(unconfirmed: &[NodeId]) -> Result<(), CommandError> {
    if unconfirmed.is_empty() {
        return Ok(());
    }
    Err(CommandError::Unknown(format!(
        "the change is decided, but {} may still give new values the earlier time to live; a member gets the change as soon \
         as it reaches the others",
        list_text(unconfirmed)
    )))
}

async fn list(client: &Client, output: Output) -> Result<(), CommandError> {
    let (view, forbidden) = ClusterView::ask_reachable(client).await;
    let dropped = client.dropped_tables().await?;
    if output.is_json() {
        let mut answer = list_json(&view);
        if !dropped.is_empty() {
            answer["dropped"] = dropped.iter().map(names::dropped_json).collect();
        }
        return output.json(&answer);
    }
    if view.record.tables.is_empty() && dropped.is_empty() {
        note(&format!(
            "there are no tables; make one with `{} tables create NAME`",
            command::client()
        ));
        return Ok(());
    }
    output.text(&(render(&view) + &names::render(&dropped)))?;
    note(&match forbidden {
        Some(_) => "KEYS, TOMBSTONES and BYTES need a role for the whole cluster".to_owned(),
        None => footnote(&view),
    });
    Ok(())
}

fn footnote(view: &ClusterView) -> String {
    let mut text = "KEYS, TOMBSTONES and BYTES are estimates".to_owned();
    if !view.silent.is_empty() {
        let silent = list_text(&view.silent_nodes());
        text.push_str(&format!(", less exact because {silent} did not answer"));
    }
    text
}

fn render(view: &ClusterView) -> String {
    let headings = ["TABLE", "N", "R", "W", "POLICY", "TTL", "KEYS", "TOMBSTONES", "BYTES"];
    let mut grid = Grid::new(&headings, &[1, 6, 7, 8]).expendable(&[7, 5, 4]);
    let sizes = TableSizes::of(&view.record, &view.answers);
    for table in &view.record.tables {
        let [live_keys, tombstones, bytes] = match sizes.with_chunks(table) {
            Some(it) => [count_text(it.live_keys), count_text(it.tombstones), bytes_text(it.bytes)],
            None => ["-"; 3].map(str::to_owned),
        };
        grid.row([
            table.name.clone(),
            table.replicas_text(),
            table.options.read_level.to_string(),
            table.options.write_level.to_string(),
            table.facts().label.map_or_else(|| table.options.policy.to_string(), str::to_owned),
            table.options.ttl_ms.map_or_else(|| "-".to_owned(), duration_text),
            live_keys,
            tombstones,
            bytes,
        ]);
    }
    let tables = &view.record.tables;
    grid.render()
        + &schemas::render(tables)
        + &feeds::render(tables, &sizes)
        + &recovery::render(tables, &sizes)
        + &quotas::render(tables.iter(), &view.record, &sizes)
}

fn list_json(view: &ClusterView) -> Value {
    let sizes = TableSizes::of(&view.record, &view.answers);
    let tables = view.record.tables.iter().map(|table| {
        let mut object = table_json(table);
        put_size(&mut object, sizes.with_chunks(table).unwrap_or_default());
        if table.quota.is_set() {
            object["quota"]["used_bytes_estimate"] = sizes.stored_bytes(&view.record, table).into();
        }
        if table.is_tracked() {
            object["tracking_bytes_estimate"] =
                sizes.of_tracking(table).map(|size| size.bytes()).into();
        }
        object
    });
    json!({
        "tables": tables.collect::<Vec<_>>(),
        "nodes_asked": view.record.members.len(),
        "nodes_answered": view.answers.len(),
    })
}

pub(crate) fn table_json(table: &Table) -> Value {
    let mut object = json!({
        "table": table.name,
        "id": table.id.0,
        "n": table.replicas_max(),
        "r": table.options.read_level.to_string(),
        "w": table.options.write_level.to_string(),
        "policy": table.options.policy.to_string(),
        "ttl_ms": table.options.ttl_ms,
    });
    for (name, _) in [
        ("ordered", table.facts().has_directory),
        ("bucket", table.kind() == TableKind::Bucket),
        ("volumes", table.kind() == TableKind::Volumes),
    ]
    .into_iter()
    .filter(|it| it.1)
    {
        object[name] = true.into();
    }
    if let Some(datacenters) = datacenters_json(table) {
        object["datacenters"] = datacenters;
    }
    if let Some(schema) = schema_json(table) {
        object["schema"] = schema;
    }
    if is_protected(table) {
        object["deletion_protection"] = true.into();
    }
    if let Some(feed) = feed_json(table) {
        object["feed"] = feed;
    }
    if let Some(recovery) = recovery_json(table, WallTime(now_ms())) {
        object["recovery"] = recovery;
    }
    if let Some(restore) = restore_json(table) {
        object["restore"] = restore;
    }
    if let Some(quota) = quota_json(table) {
        object["quota"] = quota;
    }
    if !table.indexes().is_empty() {
        object["indexes"] = table.indexes().iter().map(index_json).collect();
    }
    object
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;

    use super::*;

    fn view(answering: &[u64]) -> ClusterView {
        let silent = Vec::from_iter((1..=3).filter(|id| !answering.contains(id)));
        sample::view(answering.iter().map(|id| sample::status(*id, &[])).collect(), &silent)
    }

    #[test]
    fn the_list_is_golden() {
        assert_eq!(
            render(&view(&[1, 2, 3])),
            "TABLE    N  R       W       POLICY    TTL      KEYS  TOMBSTONES    BYTES\n\
             unicode  3  quorum  quorum  latest    -      34,924           3  2.0 MiB\n\
             carts    3  quorum  all     siblings  1h30m       0           0      0 B\n"
        );
    }

    #[test]
    fn a_table_does_not_shrink_when_a_node_is_silent_and_the_node_is_named() {
        let view = view(&[1, 3]);
        assert!(footnote(&view).ends_with("less exact because n2 did not answer"));
        let json = list_json(&view);
        assert_eq!(json["nodes_answered"], 2);
        assert_eq!(json["tables"][0]["live_keys_estimate"], 34_924);
        assert_eq!(json["tables"][1]["ttl_ms"], 5_400_000);
    }

    #[test]
    fn a_table_whose_replicas_do_not_answer_is_not_shown_as_empty() {
        let text = render(&view(&[]));
        assert!(text.lines().skip(1).all(|row| row.ends_with(" -")), "{text}");
    }

    #[test]
    fn the_numbers_of_datacenters_are_shown_only_if_they_count_separately() {
        let table = &sample::record().tables[1];
        let expected = json!({
            "table": "carts",
            "id": 2,
            "n": 3,
            "r": "quorum",
            "w": "all",
            "policy": "siblings",
            "ttl_ms": 5_400_000,
        });
        assert_eq!(table_json(table), expected);
        let record = sample::separate_record();
        let [even, uneven] = [0, 1].map(|at| table_json(&record.tables[at]));
        assert_eq!((&even["n"], &even["datacenters"]), (&json!(3), &json!({"dc1": 3, "dc2": 3})));
        assert_eq!(
            (&uneven["n"], &uneven["datacenters"]),
            (&json!(3), &json!({"dc1": 3, "dc2": 2}))
        );
        let answers = (1..=6).map(|id| sample::status(id, &[])).collect();
        let view = ClusterView { record: record.into(), ..sample::view(answers, &[]) };
        // Six nodes have the sample's 34,924 keys of the first table, which has six replicas of each.
        assert_eq!(
            render(&view),
            "TABLE              N  R       W       POLICY    TTL      KEYS  TOMBSTONES    BYTES\n\
             unicode            3  quorum  quorum  latest    -      34,924           3  2.0 MiB\n\
             carts    dc1=3,dc2=2  quorum  all     siblings  1h30m       0           0      0 B\n"
        );
    }

    #[test]
    fn an_alteration_names_only_options_that_can_change() {
        let arguments = || AlterArguments {
            name: "t".to_owned(),
            read: None,
            write: None,
            ttl: None,
            replication: None,
            policy: None,
            sloppy: false,
            ttl_attribute: None,
            no_ttl_attribute: false,
            deletion_protection: None,
            consent: Consent::default(),
            key: None,
            feed: FeedArguments::default(),
            recovery: RecoveryArguments::default(),
            quota: QuotaArguments::default(),
        };
        let refusal = |arguments: AlterArguments| match arguments.alteration() {
            Err(CommandError::BadInput(text)) => text,
            other => panic!("{other:?}"),
        };
        assert!(refusal(arguments()).contains("--r, --recovery, --w, --ttl or"));
        for fixed in [
            AlterArguments { policy: Some("siblings".to_owned()), ..arguments() },
            AlterArguments { sloppy: true, ..arguments() },
            AlterArguments { key: Some("id:S".to_owned()), ..arguments() },
        ] {
            assert!(refusal(fixed).contains("create another table, and copy the data"));
        }
        let lasting = AlterArguments { ttl: parse_default_ttl("none").ok(), ..arguments() };
        let expected = TableAlteration { ttl: Some(DefaultTtl::Forever), ..Default::default() };
        assert_eq!(lasting.alteration(), Ok(expected));
    }

    #[test]
    fn a_small_cluster_gets_tables_that_it_can_hold() {
        assert_eq!(default_table_options(1).replication, 1);
        assert_eq!(default_table_options(9).replication, 3);
    }
}
