//! The tables into which a restore writes: checks those that exist, and creates the others like the old ones.

use quoit_admin::{create_table, keys_text, quota_text, stored_name};
use quoit_cli::{CommandError, Definitions, note};
use quoit_client::objects::{Code, DELETION_SETTING};
use quoit_client::{Client, ConflictPolicy, Level, QuotaChange, TableError};
use quoit_client::{NewKind, NewTable};
use quoit_ring::layout::widen_for_code;
use quoit_ring::{ClusterRecord, Table, TableOptions, TableSchema};

use super::lifecycle::restored_setting;

/// The table with this name, if it exists and can take the rows of the old table; `None` if it must be created.
pub(super) async fn find(
    client: &Client,
    name: &str,
    was: &Table,
) -> Result<Option<quoit_client::Table>, CommandError> {
    let table = match client.table(&stored_name(name)).await {
        Ok(table) => table,
        Err(TableError::Unknown { .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    if let Some(why) = mismatch(table.definition(), was) {
        return Err(CommandError::BadInput(format!(
            "{why}; restore into another table with --table and --into"
        )));
    }
    if was.facts().has_directory && !table.definition().facts().has_directory {
        note(&format!("the table {name} is not ordered, and {} was", was.name));
    }
    let policy = table.definition().options.policy;
    if policy != was.options.policy {
        note(&format!(
            "the table {name} has the policy {policy}, and {} had {}",
            was.name, was.options.policy
        ));
    }
    if let (Some(held), Some(former)) = (table.schema(), &was.schema)
        && held.expiry_attribute != former.expiry_attribute
    {
        let text = |schema: &TableSchema| {
            schema
                .expiry_attribute
                .as_ref()
                .map_or_else(|| "no attribute".to_owned(), |name| format!("{name:?}"))
        };
        note(&format!(
            "the restored items expire by {}, as in the table {name}, and not by {}",
            text(held),
            text(former)
        ));
    }
    Ok(Some(table))
}

/// Why a table cannot take the rows of the old one; `None` if it can.
fn mismatch(table: &Table, was: &Table) -> Option<String> {
    let (name, old_name) = (&table.name, &was.name);
    // The kinds that take keys can take each other's rows.
    let kind = |table: &Table| if table.names_data() { table.facts().noun } else { "a table" };
    if kind(table) != kind(was) {
        return Some(format!("{name} is {}, and {old_name} was {}", kind(table), kind(was)));
    }
    let keys = |table: &Table| table.schema.as_ref().map(|schema| schema.keys.clone());
    if keys(table) != keys(was) {
        let text = |table| {
            keys(table)
                .map_or_else(|| "no schema".to_owned(), |it| format!("the key {}", keys_text(&it)))
        };
        return Some(format!(
            "the table {name} has {}, and {old_name} had {}",
            text(table),
            text(was)
        ));
    }
    (was.options.policy == ConflictPolicy::Siblings && table.options.policy.keeps_one()).then(|| {
        format!("the table {name} keeps only the latest value, and {old_name} kept siblings: of several one would be left")
    })
}

/// Whether a new bucket can have a code in this cluster. Tells the user if not.
fn fits(code: Code, name: &str, replication: u8, record: &ClusterRecord) -> bool {
    let fits =
        record.datacenters().len() == 1 && widen_for_code(record, replication.into(), code).is_ok();
    if !fits {
        note(&format!(
            "the bucket {name} is made without the code {code}, which needs one datacenter with {} members in enough racks",
            code.width()
        ));
    }
    fits
}

/// Creates a table with the options, the schema and the feed of the old one, as far as this cluster allows. Its indexes
/// follow after the data.
pub(super) async fn create(
    client: &Client,
    name: &str,
    was: &Table,
) -> Result<quoit_client::Table, CommandError> {
    let record = client.record();
    let former = TableOptions { replication: was.replicas_max(), ..was.options.clone() };
    let options = adapted_options(&former, record.members.len());
    let TableOptions { replication, read_level, write_level, .. } = options;
    if options != former {
        note(&format!(
            "the table {name} is made with N={replication}, R={read_level}, W={write_level}, because this cluster has \
             fewer nodes"
        ));
    }
    let datacenters = kept_datacenters(was, &record);
    if datacenters.is_empty() && !was.datacenters.is_empty() {
        note(&format!(
            "the table {name} is made with N={replication}, and not with N={}, because this cluster does not have these \
             datacenters",
            was.replicas_text()
        ));
    }
    let tracking = Definitions::of(was).at_creation(client, options.policy);
    let has_feed = !tracking.is_empty();
    let mut table =
        NewTable::like(name, was, options).in_datacenters(datacenters).tracked(tracking);
    if let NewKind::Bucket { code, .. } = &mut table.kind {
        code.take_if(|code| !fits(*code, name, replication, &record));
    }
    let created = create_table(client, table).await;
    created.map_err(|error| match has_feed {
        true => CommandError::from(error).advised("--untracked leaves out feeds and indexes"),
        false => error.into(),
    })?;
    let settings = was.as_bucket().into_iter().flat_map(|former| &former.settings);
    for (setting, text) in Vec::from_iter(settings.filter(|(name, _)| *name != DELETION_SETTING)) {
        client
            .bucket(name)
            .await?
            .configure(setting, Some(restored_setting(setting, text)))
            .await?;
    }
    if has_feed {
        note(&format!(
            "the table {name} has a new feed, with an event for each restored value: old cursors do not fit it"
        ));
    }
    Ok(client.table(&stored_name(name)).await?)
}

/// Gives a new table the limits of the old one. They do not hold for the restore itself.
pub(super) async fn with_quota(table: quoit_client::Table, was: &Table) -> quoit_client::Table {
    let changes = [QuotaChange::Rate(was.quota.rate_max), QuotaChange::Bytes(was.quota.bytes_max)];
    if let Some(limits) = quota_text(was)
        && let Err(error) = table.change_quota(changes).await
    {
        note(&format!("the table {} is made without its limits ({limits}): {error}", table.name()));
    }
    table
}

/// The number of replicas of the old table in each datacenter of this cluster. Empty if the table had one number for all,
/// or if the cluster lacks a datacenter with a number of its own.
fn kept_datacenters(was: &Table, record: &ClusterRecord) -> Vec<(String, u8)> {
    let present = record.datacenters();
    if !was.datacenters.iter().all(|(name, _)| present.contains(&name.as_str())) {
        return Vec::new();
    }
    let named = present.into_iter().filter(|_| !was.datacenters.is_empty());
    named.map(|name| (name.to_owned(), was.replicas_in(name))).collect()
}

/// The options of the old table, adapted to a cluster that may have fewer members.
fn adapted_options(was: &TableOptions, members: usize) -> TableOptions {
    let most = u8::try_from(members).unwrap_or(u8::MAX);
    let replication = was.replication.min(most);
    let level = |level: Level| match level.required(replication) {
        Ok(_) => level,
        Err(_) => Level::All,
    };
    TableOptions {
        replication,
        read_level: level(was.read_level),
        write_level: level(was.write_level),
        ..was.clone()
    }
}

#[cfg(test)]
mod tests {
    use quoit_client::{ClusterId, NodeId};
    use quoit_ring::assignment::initial_record;
    use quoit_ring::{Member, RingKey, TableId, VnodeCount, Zone};

    use super::*;

    #[test]
    fn a_table_keeps_its_numbers_of_replicas_if_the_cluster_has_its_datacenters() {
        let member = |id: u64, datacenter: &str| Member {
            id: NodeId(id),
            address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
            zone: Zone { datacenter: datacenter.to_owned(), rack: format!("r{id}") },
            capacity: 1,
        };
        let record = |names: [&str; 3]| {
            let vnodes = VnodeCount::new(1).expect("a power of two");
            let members = (1..).zip(names).map(|(id, name)| member(id, name)).collect();
            initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members).expect("three members")
        };
        let mut was = Table::new(TableId(1), "t", TableOptions::default());
        let numbers = |numbers: &[(&str, u8)]| -> Vec<(String, u8)> {
            numbers.iter().map(|(name, replicas)| ((*name).to_owned(), *replicas)).collect()
        };
        let all = record(["dc1", "dc2", "dc3"]);
        assert_eq!(kept_datacenters(&was, &all), []);
        was.datacenters = numbers(&[("dc1", 3), ("dc2", 2)]);
        let kept = numbers(&[("dc1", 3), ("dc2", 2), ("dc3", 3)]);
        assert_eq!(kept_datacenters(&was, &all), kept);
        assert_eq!(kept_datacenters(&was, &record(["dc1", "dc1", "dc3"])), []);
    }

    #[test]
    fn table_options_are_adapted_to_a_smaller_cluster() {
        let was = TableOptions { write_level: Level::Three, ..TableOptions::default() };
        assert_eq!(adapted_options(&was, 5), was);
        let made = adapted_options(&was, 2);
        assert_eq!((made.replication, made.write_level), (2, Level::All));
        assert_eq!(made.read_level, Level::Quorum);
        assert!(made.check("t", 2).is_ok());
    }
}
