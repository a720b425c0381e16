//! The limits that all background work has in common, so that repair and moves leave room for clients.

use std::collections::BTreeMap;

use quoit_ring::NodeId;

use super::foreground::Foreground;
use super::share::{Share, Work};
use crate::config::CoreConfig;
use crate::event::Effect;
use crate::repair::anti_entropy::TokenBucket;
use crate::time::Instant;
use crate::turn::Turn;

/// Decides how fast background work may go.
pub(crate) struct Pacing {
    pub(crate) foreground: Foreground,
    /// The time that background work may take while clients are active.
    pub(crate) share: Share,
    /// Limits the repair traffic with other datacenters.
    distance_bucket: TokenBucket,
    /// Answers to the steps of peers, by the time at which the share allows the next step.
    delayed: BTreeMap<Instant, Vec<Effect>>,
}

impl Pacing {
    pub(crate) fn new(config: &CoreConfig) -> Self {
        Self {
            foreground: Foreground::default(),
            share: Share::new(config.foreground_wait_ms),
            distance_bucket: TokenBucket::of_distance(config),
            delayed: BTreeMap::new(),
        }
    }

    /// Sends an answer once this kind of work has paid its debt. Until then, the peer does not ask for more.
    pub(crate) fn answer(&mut self, work: Work, answer: Effect, turn: &mut Turn<'_>) {
        self.delayed.entry(self.share.ready_at(work, turn.instant())).or_default().push(answer);
        self.on_deadline(turn);
    }

    /// When [`Pacing::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.delayed.keys().next().copied()
    }

    /// Sends the answers whose time has come.
    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>) {
        while let Some(due) = self.delayed.first_entry().filter(|it| *it.key() <= turn.instant()) {
            due.remove().into_iter().for_each(|answer| turn.outbox.push(answer));
        }
    }

    /// When a transfer to or from a peer may begin by the limit between datacenters; at once if the peer is in this one.
    pub(crate) fn distance_ready_at(&mut self, peer: NodeId, turn: &Turn<'_>) -> Instant {
        let now = turn.instant();
        match turn.cluster.is_far(peer) {
            true => self.distance_bucket.ready_at(false, now),
            false => now,
        }
    }

    /// Subtracts the size of a transfer to or from a peer from the limit between datacenters.
    pub(crate) fn charge_distance(&mut self, peer: NodeId, bytes: usize, turn: &Turn<'_>) {
        if turn.cluster.is_far(peer) {
            self.distance_bucket.charge(bytes);
        }
    }
}
