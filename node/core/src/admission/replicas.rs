//! The replicas that a request may ask, and what its level requires of them.

use quoit_protocol::{Failure, FailureCode};
use quoit_ring::{ConflictPolicy, Level, NodeId, Preference, Quorum, QuorumError, TableOptions};

use super::invalid;
use crate::cluster::Cluster;
use crate::cluster::quorum::Tally;
use crate::messages::operation::{Routing, not_done};
use crate::turn::expiry::rules;

/// The replicas that an operation may ask: the primaries and, in a sloppy table, the same number of fallbacks.
pub(super) fn tally_of(
    routing: Routing,
    options: &TableOptions,
    level: Level,
    cluster: &Cluster,
) -> Result<Tally, Failure> {
    if !options.sloppy {
        return strict_tally(routing, options, level, cluster);
    }
    let quorum = primaries_quorum(routing, level, cluster)?;
    let record = cluster.record()?;
    let count = record.replica_count(routing.vnode, routing.placement);
    let list = record.preference_list(routing.vnode, routing.placement);
    if !record.is_separate() {
        return Ok(Tally::sloppy(list.take(2 * count), quorum));
    }
    let mut list: Vec<Preference> = list.collect();
    let fallbacks = list.split_off(count.min(list.len()));
    let mut fallbacks: Vec<NodeId> = fallbacks.into_iter().map(Preference::node).collect();
    record.near_first(cluster.own(), &mut fallbacks);
    let fallbacks = fallbacks.into_iter().map(Preference::Fallback).take(count);
    Ok(Tally::sloppy(list.into_iter().chain(fallbacks), quorum))
}

/// The replicas of a strict quorum: the primaries and, in a joint configuration, the learner.
pub(super) fn strict_tally(
    routing: Routing,
    options: &TableOptions,
    level: Level,
    cluster: &Cluster,
) -> Result<Tally, Failure> {
    // The replicas of a sloppy table change only when the move has finished.
    let lists = cluster.record()?.joint_lists(routing.vnode, routing.placement);
    match lists.filter(|_| !options.sloppy) {
        Some(lists) => {
            let old = quorum_of(routing, level, &lists.old, cluster)?;
            Ok(Tally::joint(&lists, old, quorum_of(routing, level, &lists.new, cluster)?))
        }
        None => primaries_tally(routing, primaries_quorum(routing, level, cluster)?, cluster),
    }
}

/// The primaries alone. In a joint configuration, these are the replicas of the old list.
pub(super) fn primaries_tally(
    routing: Routing,
    quorum: Quorum,
    cluster: &Cluster,
) -> Result<Tally, Failure> {
    let record = cluster.record()?;
    let Routing { vnode, placement, .. } = routing;
    Ok(Tally::strict(record.primaries(vnode, placement).map(Preference::Primary), quorum))
}

/// What a level requires of the primaries.
fn primaries_quorum(routing: Routing, level: Level, cluster: &Cluster) -> Result<Quorum, Failure> {
    let record = cluster.record()?;
    // In one datacenter, the number of replicas says everything, unless it is changing.
    let needs_list = record.is_separate() || routing.placement.replicas().is_none();
    let replicas: Vec<NodeId> = match needs_list {
        true => record.primaries(routing.vnode, routing.placement).collect(),
        false => Vec::new(),
    };
    quorum_of(routing, level, &replicas, cluster)
}

fn quorum_of(
    routing: Routing,
    level: Level,
    replicas: &[NodeId],
    cluster: &Cluster,
) -> Result<Quorum, Failure> {
    let near = cluster.near();
    let record = cluster.record()?;
    record.quorum(level, routing.placement, replicas, near).map_err(|error| {
        let is_leaving = record.layout().is_leaving(cluster.own());
        let when = if is_leaving { "any more" } else { "yet" };
        let message = match error {
            QuorumError::NoReplicas => format!(
                "the key has no replica in datacenter {near} {when}: use another level than {level}, or \
                 another datacenter"
            ),
            QuorumError::Level(error) => error.to_string(),
        };
        invalid(message)
    })
}

/// The present routing and replicas of an operation on a key, which began under an earlier configuration.
pub(crate) fn reroute(
    routing: Routing,
    level: Level,
    cluster: &Cluster,
) -> Result<(Routing, Tally), Failure> {
    let (routing, options) = present_routing(routing, cluster)?;
    Ok((routing, tally_of(routing, options, level, cluster)?))
}

/// The same for a write. If the removal of this datacenter has begun meanwhile, the new list has no replica for a
/// local level. The write may have been stored already, so it goes on, and needs a majority there.
pub(crate) fn reroute_write(
    routing: Routing,
    level: Level,
    cluster: &Cluster,
) -> Result<(Routing, Tally), Failure> {
    reroute(routing, level, cluster).or_else(|failure| {
        let (routing, _) = present_routing(routing, cluster)?;
        let lists = cluster.record()?.joint_lists(routing.vnode, routing.placement);
        let is_closed = cluster.closed_owners(routing.vnode).contains(&cluster.own());
        let lists = lists.filter(|_| is_closed).ok_or(failure)?;
        let old = quorum_of(routing, level, &lists.old, cluster)?;
        let new = quorum_of(routing, Level::Quorum, &lists.new, cluster)?;
        Ok((routing, Tally::joint(&lists, old, new)))
    })
}

/// The present routing and replicas of a scan that began under an earlier configuration. Scans never ask fallbacks.
pub(crate) fn reroute_scan(
    routing: Routing,
    level: Level,
    cluster: &Cluster,
) -> Result<(Routing, Tally), Failure> {
    let (routing, options) = present_routing(routing, cluster)?;
    Ok((routing, strict_tally(routing, options, level, cluster)?))
}

pub(super) fn present_routing(
    routing: Routing,
    cluster: &Cluster,
) -> Result<(Routing, &TableOptions), Failure> {
    let record = cluster.record()?;
    let Some(table) = record.table_by_id(routing.table) else {
        return Err(not_done(FailureCode::UnknownTable, "the table was dropped meanwhile"));
    };
    let present = Routing::new(record, table, routing.vnode);
    Ok((Routing { trace: routing.trace, ..present }, &table.options))
}

/// Number of other replicas from whose answers a key is rebuilt: all of them, in all datacenters. Fewer would be enough
/// for writes at the table's level, but a request may have named a lower level.
pub(crate) fn rebuild_required(routing: Routing, cluster: &Cluster) -> Result<usize, Failure> {
    let count = cluster.record()?.replica_count(routing.vnode, routing.placement);
    Ok(count.saturating_sub(1))
}

/// The level at which a request is carried out. A `register` table ignores levels: a majority must always agree.
pub(super) fn level_of(level: Level, options: &TableOptions) -> Level {
    match options.policy {
        ConflictPolicy::Register => Level::Quorum,
        ConflictPolicy::Latest | ConflictPolicy::Siblings => level,
    }
}

/// The level of an export that names `level`. The expiry pass must find an outdated expiry even if a single replica has it.
pub(super) fn export_level(
    level: Option<Level>,
    routing: Routing,
    options: &TableOptions,
    cluster: &Cluster,
) -> Level {
    match level {
        Some(Level::All) if rules::doubting_schema(routing.table, cluster).is_some() => Level::All,
        _ => level_of(level.unwrap_or(options.read_level), options),
    }
}
