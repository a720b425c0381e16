//! Creates a table like one of a snapshot or an export, as far as this cluster allows.

use quoit_admin::{create_table, limits_text, stored_name};
use quoit_client::objects::Code;
use quoit_client::{
    Client, ConflictPolicy, Level, NewKind, NewTable, QuotaChange, TableAlteration,
};
use quoit_protocol::schema::{is_protected, with_protection};
use quoit_ring::layout::widen_for_code;
use quoit_ring::{ClusterRecord, Table, TableOptions};

use crate::definitions::Definitions;
use crate::failure::CommandError;
use crate::output::note;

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

/// Creates the table `created` with the options and the schema of the old one, and with its feed. Its indexes follow after the
/// data. Messages call the table `name`.
pub(super) async fn create(
    client: &Client,
    created: &str,
    name: &str,
    was: &Table,
    definitions: &Definitions,
) -> Result<quoit_client::Table, CommandError> {
    let record = client.record();
    let former = TableOptions { replication: was.replicas_max(), ..was.options.clone() };
    let options = adapted_options(&former, record.members.len());
    let TableOptions { replication, read_level, write_level, policy, .. } = options;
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
    let tracking = definitions.at_creation(client, options.policy);
    let has_feed = !tracking.is_empty();
    let mut table =
        NewTable::like(created, was, options).in_datacenters(datacenters).tracked(tracking);
    if table.kind == NewKind::Plain
        && definitions.is_ordered()
        && policy == ConflictPolicy::Register
    {
        table.kind = NewKind::Ordered;
    }
    if let NewKind::Items { schema, .. } = &mut table.kind
        && let Some(unprotected) = with_protection(schema, false).filter(|_| is_protected(was))
    {
        **schema = unprotected;
    }
    if let NewKind::Bucket { code, .. } = &mut table.kind {
        code.take_if(|code| !fits(*code, name, replication, &record));
    }
    let record = create_table(client, table).await.map_err(|error| match has_feed {
        true => CommandError::from(error).advised("--untracked leaves out feeds and indexes"),
        false => error.into(),
    })?;
    let created = stored_name(created);
    let has_levels =
        |it: &Table| (it.options.read_level, it.options.write_level) == (read_level, write_level);
    if !record.table(&created).is_none_or(has_levels) {
        // A table with a schema begins with the default levels.
        let (read_level, write_level) = (Some(read_level), Some(write_level));
        client
            .alter_table(&created, TableAlteration { read_level, write_level, ttl: None })
            .await?;
    }
    if has_feed {
        note(&format!(
            "the table {name} has a new feed, with an event for each restored value: old cursors do not fit it"
        ));
    }
    Ok(client.table(&created).await?)
}

/// Gives a new table the limits of the old one. They follow the data, which they might refuse.
pub(super) async fn set_quota(
    client: &Client,
    name: &str,
    was: &Table,
) -> Result<(), CommandError> {
    // The quotas of prefixes hold for the name anyway.
    let quota = was.own_quota();
    let Some(limits) = limits_text(quota) else { return Ok(()) };
    let set = async {
        let table = client.table(&stored_name(name)).await?;
        if limits_text(table.definition().own_quota()).as_ref() != Some(&limits) {
            let changes = [QuotaChange::Rate(quota.rate_max), QuotaChange::Bytes(quota.bytes_max)];
            table.change_quota(changes).await?;
        }
        Ok::<(), CommandError>(())
    };
    set.await.map_err(|it| it.prefixed(&format!("the table {name} lacks its limits ({limits})")))
}

/// Gives a new table the deletion protection of the old one. An unfinished table has none, so that it can be dropped.
pub(super) async fn protect(client: &Client, name: &str, was: &Table) -> Result<(), CommandError> {
    if !is_protected(was) {
        return Ok(());
    }
    let set = async {
        let table = client.table(&stored_name(name)).await?;
        if let Some(schema) = table.schema().and_then(|it| with_protection(it, true)) {
            client.set_schema(table.definition().id, schema).await?;
        }
        Ok::<(), CommandError>(())
    };
    set.await.map_err(|it| it.prefixed(&format!("the table {name} lacks its deletion protection")))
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
