//! Keeps the rules of an outdated cluster record from deleting anything.
//!
//! - **The lease.** A node relies on its rules for [`RULES_LEASE_MS`] after a majority of the voters has last announced no later
//!   record. That stops the background deletions of replicas which are paused or cut off together, and so could still make rounds under
//!   their old record. Clients need the lease only at a node that [is catching up](is_catching_up).
//! - **Doubt.** After a table has lost its expiry attribute, its items still have their stored expiries. Until a pass has read all
//!   replicas, only a round may take such an item for expired, and no floor passes the time of the change.

use quoit_items::Item;
use quoit_protocol::change::RULES_LEASE_MS;
use quoit_protocol::schema::ItemRules;
use quoit_ring::{HybridTime, TableId, TableSchema, WallTime};
use quoit_storage::version::Version;

use super::corrected_time;
use crate::cluster::Cluster;
use crate::time::Instant;
use crate::turn::Turn;

/// When this node's lease has ended, by the corrected clock; `None` while it holds.
pub(crate) fn lease_ended(turn: &Turn<'_>) -> Option<WallTime> {
    lease_end(turn.cluster, turn.instant()).filter(|end| *end <= corrected_time(turn).wall())
}

/// When this node's lease ends or has ended, by the corrected clock; `None` without a record.
pub(crate) fn lease_end(cluster: &Cluster, now: Instant) -> Option<WallTime> {
    let voters = &cluster.consensus.current()?.voters;
    let age_ms = |node| match cluster.liveness.agreed_at(node) {
        _ if node == cluster.config.node => 0,
        Some(at) => now.ms_since(at),
        None => u64::MAX,
    };
    let mut ages_ms: Vec<u64> = voters.iter().copied().map(age_ms).collect();
    ages_ms.sort_unstable();
    let latest_ms = cluster.clocks.corrected.read(now.0 / 1_000).0.saturating_add(RULES_LEASE_MS);
    Some(WallTime(latest_ms.saturating_sub(*ages_ms.get(voters.len() / 2)?)))
}

/// Whether this node's record may be long outdated, and the node will soon know: it was paused, or is fetching a later record. That is
/// false for a node that is cut off, because such a node must go on serving the levels that it can reach.
pub(crate) fn is_catching_up(turn: &Turn<'_>) -> bool {
    let Cluster { process, consensus, liveness, .. } = turn.cluster;
    let now = turn.instant();
    let was_paused = process.last_resumed(now).is_some_and(|at| now.ms_since(at) < RULES_LEASE_MS);
    let voters = consensus.current().map_or(&[][..], |record| &record.voters);
    let is_behind = voters.iter().any(|node| liveness.epoch(*node) > consensus.epoch());
    (was_paused || is_behind) && lease_ended(turn).is_some()
}

/// The schema of a table, if the stored expiries of its items are in doubt.
pub(crate) fn doubting_schema(table: TableId, cluster: &Cluster) -> Option<&TableSchema> {
    let schema = cluster.table(table)?.schema.as_deref();
    schema.filter(|schema| schema.doubts_expiries_after().is_some())
}

/// Whether a version has an expiry that had not ended its life at `rule_ended`. Earlier expiries hold, because their rule was in force.
pub(crate) fn outlives(version: &Version, rule_ended: Option<WallTime>) -> bool {
    let times = version.expires.zip(rule_ended);
    times.is_some_and(|(expires, ended)| expires.max(version.dot.time).wall() > ended)
}

/// Whether the stored expiry of an item is in doubt, and its bytes do not confirm it.
pub(crate) fn is_outdated(version: &Version, bytes: Option<&[u8]>, schema: &TableSchema) -> bool {
    let derived_ms =
        || ItemRules::of(schema).expiry_ms(&Item::decode(bytes?).ok()?, version.dot.time.wall().0);
    outlives(version, schema.doubts_expiries_after())
        && derived_ms() != version.expires.map(|time| time.wall().0)
}

/// Whether all expiries up to this time are certain, so that a floor may let their values be garbage-collected.
pub(crate) fn may_collect(until: HybridTime, turn: &Turn<'_>) -> bool {
    let tables = turn.cluster.consensus.current().map_or(&[][..], |record| &record.tables);
    let lease_ended = lease_ended(turn);
    tables.iter().filter_map(|table| table.schema.as_deref()).all(|schema| {
        let ends =
            [schema.doubts_expiries_after(), schema.expiry_attribute.as_ref().and(lease_ended)];
        ends.into_iter().flatten().all(|ended| until.wall() <= ended)
    })
}
