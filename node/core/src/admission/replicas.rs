//! The replicas that a request may ask, and what its level requires of them.

use quoit_protocol::{Failure, FailureCode};
use quoit_ring::{ConflictPolicy, Level, NodeId, Preference, Quorum, QuorumError, TableOptions};
use quoit_storage::planted::{PlantedBug, is_planted};

use crate::coordinator::operation::{Routing, not_done};
use crate::coordinator::quorum::Tally;
use crate::turn::Turn;

impl Turn<'_> {
    /// The replicas that an operation may ask: the primaries and, in a sloppy table, the same number of fallbacks.
    pub(super) fn tally(
        &self,
        routing: Routing,
        options: &TableOptions,
        level: Level,
    ) -> Result<Tally, Failure> {
        if !options.sloppy {
            return self.strict_tally(routing, options, level);
        }
        let quorum = self.primaries_quorum(routing, level)?;
        let record = self.record()?;
        let count = record.replica_count(routing.vnode, routing.placement);
        let list = record.preference_list(routing.vnode, routing.placement);
        if !record.is_separate() {
            return Ok(Tally::sloppy(list.take(2 * count), quorum));
        }
        let mut list: Vec<Preference> = list.collect();
        let fallbacks = list.split_off(count.min(list.len()));
        let mut fallbacks: Vec<NodeId> = fallbacks.into_iter().map(Preference::node).collect();
        record.near_first(self.own(), &mut fallbacks);
        let fallbacks = fallbacks.into_iter().map(Preference::Fallback).take(count);
        Ok(Tally::sloppy(list.into_iter().chain(fallbacks), quorum))
    }

    /// The replicas of a strict quorum: the primaries and, in a joint configuration, the learner.
    pub(super) fn strict_tally(
        &self,
        routing: Routing,
        options: &TableOptions,
        level: Level,
    ) -> Result<Tally, Failure> {
        // The replicas of a sloppy table change only when the move has finished.
        let lists = self.record()?.joint_lists(routing.vnode, routing.placement);
        match lists.filter(|_| !options.sloppy) {
            Some(lists) => {
                let old = self.quorum(routing, level, &lists.old)?;
                Ok(Tally::joint(&lists, old, self.quorum(routing, level, &lists.new)?))
            }
            None => self.primaries_tally(routing, self.primaries_quorum(routing, level)?),
        }
    }

    /// The primaries alone. In a joint configuration, these are the replicas of the old list.
    pub(super) fn primaries_tally(
        &self,
        routing: Routing,
        quorum: Quorum,
    ) -> Result<Tally, Failure> {
        let record = self.record()?;
        let Routing { vnode, placement, .. } = routing;
        if is_planted(PlantedBug::CountFallback) {
            let count = record.replica_count(vnode, placement) + 1;
            return Ok(Tally::strict(record.preference_list(vnode, placement).take(count), quorum));
        }
        Ok(Tally::strict(record.primaries(vnode, placement).map(Preference::Primary), quorum))
    }

    /// What a level requires of the primaries.
    fn primaries_quorum(&self, routing: Routing, level: Level) -> Result<Quorum, Failure> {
        let record = self.record()?;
        // In one datacenter, the number of replicas says everything.
        let replicas: Vec<NodeId> = match record.is_separate() {
            true => record.primaries(routing.vnode, routing.placement).collect(),
            false => Vec::new(),
        };
        self.quorum(routing, level, &replicas)
    }

    fn quorum(
        &self,
        routing: Routing,
        level: Level,
        replicas: &[NodeId],
    ) -> Result<Quorum, Failure> {
        let near = self.near();
        let record = self.record()?;
        record.quorum(level, routing.placement, replicas, near).map_err(|error| {
            let is_leaving = record.layout.as_ref().is_some_and(|it| it.is_leaving(self.own()));
            let when = if is_leaving { "any more" } else { "yet" };
            let message = match error {
                QuorumError::NoReplicas => format!(
                    "the key has no replica in datacenter {near} {when}: use another level than {level}, or \
                     another datacenter"
                ),
                QuorumError::Level(error) => error.to_string(),
            };
            not_done(FailureCode::Invalid, message)
        })
    }

    /// The present routing and replicas of an operation on a key, which began under an earlier configuration.
    pub(crate) fn reroute(
        &self,
        routing: Routing,
        level: Level,
    ) -> Result<(Routing, Tally), Failure> {
        let (routing, options) = self.present_routing(routing)?;
        Ok((routing, self.tally(routing, options, level)?))
    }

    /// The same for a write. If the removal of this datacenter has begun meanwhile, the new list has no replica for a
    /// local level. The write may have been stored already, so it goes on, and needs a majority there.
    pub(crate) fn reroute_write(
        &self,
        routing: Routing,
        level: Level,
    ) -> Result<(Routing, Tally), Failure> {
        self.reroute(routing, level).or_else(|failure| {
            let (routing, _) = self.present_routing(routing)?;
            let lists = self.record()?.joint_lists(routing.vnode, routing.placement);
            let is_closed = self.closed_owners(routing.vnode).contains(&self.own());
            let lists = lists.filter(|_| is_closed).ok_or(failure)?;
            let old = self.quorum(routing, level, &lists.old)?;
            let new = self.quorum(routing, Level::Quorum, &lists.new)?;
            Ok((routing, Tally::joint(&lists, old, new)))
        })
    }

    /// The present routing and replicas of a scan that began under an earlier configuration. Scans never ask fallbacks.
    pub(crate) fn reroute_scan(
        &self,
        routing: Routing,
        level: Level,
    ) -> Result<(Routing, Tally), Failure> {
        let (routing, options) = self.present_routing(routing)?;
        Ok((routing, self.strict_tally(routing, options, level)?))
    }

    pub(super) fn present_routing(
        &self,
        routing: Routing,
    ) -> Result<(Routing, &TableOptions), Failure> {
        let record = self.record()?;
        let Some(table) = record.table_by_id(routing.table) else {
            return Err(not_done(FailureCode::UnknownTable, "the table was dropped meanwhile"));
        };
        let present = Routing::new(record, table, routing.vnode);
        Ok((Routing { trace: routing.trace, ..present }, &table.options))
    }

    /// Number of other replicas from whose answers a key is rebuilt: all of them, in all datacenters. Fewer would be enough
    /// for writes at the table's level, but a request may have named a lower level.
    pub(crate) fn rebuild_required(&self, routing: Routing) -> Result<usize, Failure> {
        let count = self.record()?.replica_count(routing.vnode, routing.placement);
        Ok(count.saturating_sub(1))
    }
}

/// The level at which a request is carried out. A `register` table ignores levels: a majority must always agree.
pub(super) fn level_of(level: Level, options: &TableOptions) -> Level {
    match options.policy {
        ConflictPolicy::Register => Level::Quorum,
        ConflictPolicy::Latest | ConflictPolicy::Siblings => level,
    }
}
