//! What the node does once a second, and what it does at the end of every event.

use quoit_ring::{NodeId, WallTime};

use super::{NodeCore, turn};
use crate::admission;
use crate::event::{CoreTask, Effects, StorageRequest};
use crate::observer::refills::REFILL_FILE;
use crate::repair::messages::CheckFragment;
use crate::time::Now;
use crate::turn::outbox::ScanRead;
use crate::turn::rebuilds::Rebuild;

/// Interval of the pings to all connected peers.
const PING_EVERY_MS: u64 = 1_000;
/// How long after its start a node waits for the clocks of its peers, if its own clock may be wrong.
const CLOCKS_WAIT_MS: u64 = 5_000;
/// Number of peers whose clocks outvote that of this node.
const OUTVOTING_PEERS: usize = 2;

impl NodeCore {
    /// Does what is due once a second: checks the clock and the disk, and pings the peers.
    pub(super) fn on_ping_due(&mut self, now: Now, effects: &mut Effects) {
        self.observer.delays.note(now.instant.ms_since(self.cluster.process.next_ping));
        self.observer.delays.end_second(self.cluster.lags(now.instant));
        self.cluster.process.resumed = self.cluster.process.last_resumed(now.instant);
        self.cluster.process.next_ping = now.instant.plus_ms(PING_EVERY_MS);
        self.check_clock(now);
        self.shard.pending.storage.disk_watch.check();
        self.shard.note_hanging_disk();
        if self.stop_reason().is_none() {
            self.ask_durable_sequence(now, effects);
            self.save_refill_rate(now, effects);
        }
        self.send_pings(now, effects);
        self.probe_links(now, effects);
        self.with_fences(now, effects, |fences, turn| fences.keep_up(turn));
        self.share_record(now, effects);
    }

    fn save_refill_rate(&mut self, now: Now, effects: &mut Effects) {
        if let Some(bytes) = self.observer.refills.take_unsaved() {
            let request = StorageRequest::Save { name: REFILL_FILE, bytes };
            turn!(self, now, effects).outbox.ask_storage_for_core(CoreTask::MinorDocument, request);
        }
    }

    /// Pings all connected members. A member whose shard has stopped, because its disk has failed, counts as down but is still
    /// connected, so it gets pings too.
    pub(super) fn send_pings(&mut self, now: Now, effects: &mut Effects) {
        let own = self.cluster.config.node;
        let peers = self.cluster.consensus.members().filter(|id| *id != own);
        let liveness = &self.cluster.liveness;
        let peers: Vec<NodeId> =
            peers.filter(|id| liveness.is_connected(*id) || liveness.is_stopped(*id)).collect();
        for peer in peers {
            self.send_ping(peer, now, effects);
        }
    }

    /// Compares the wall clock with those of the peers, and updates the corrected clock, by which values expire.
    ///
    /// If the difference exceeds `clock_offset_ms_max`, the node creates no dots, because they would order its writes
    /// before or after all others. It also answers no reads of values that expire: so large a difference is for
    /// operators to correct.
    pub(super) fn check_clock(&mut self, now: Now) {
        let offset = self.cluster.liveness.median_offset_ms(now);
        let is_wrong = offset.unsigned_abs() > self.cluster.config.clock_offset_ms_max;
        self.cluster.clocks.checked_ahead_ms = now.wall_ahead_ms();
        let walls_ahead_ms = self.cluster.liveness.walls_ahead_ms(now);
        self.cluster.clocks.fastest_ahead_ms =
            walls_ahead_ms.iter().copied().max().unwrap_or(i64::MIN);
        self.cluster.clocks.correct(walls_ahead_ms, now);
        self.cluster.clocks.correction_ms = if is_wrong { offset } else { 0 };
        let (bound, offset_ms_max) =
            (self.cluster.time_bound(now), self.cluster.config.clock_offset_ms_max);
        self.cluster.clocks.note_hybrid(self.shard.clock.last(), bound, offset_ms_max, now.instant);
        self.cluster.clocks.problem = is_wrong.then(|| {
            format!(
                "this node's clock is {} s {} those of the other nodes: until it is corrected, the node \
                 coordinates no writes, and no reads of values that expire",
                offset.unsigned_abs() / 1_000,
                if offset > 0 { "behind" } else { "ahead of" }
            )
        });
    }

    /// Whether the node has just started with a wall clock that may be wrong, and has not compared this clock yet.
    fn waits_for_clocks(&self, now: Now) -> bool {
        self.cluster.clocks.has_started_late
            && now.instant.ms_since(self.cluster.process.started) < CLOCKS_WAIT_MS
            && self.cluster.consensus.members().count() > OUTVOTING_PEERS
            && self.cluster.liveness.offsets_ms(now).count() < OUTVOTING_PEERS
    }

    /// Completes an event: passes on the refusals of this node's own replica, starts queued rebuilds of keys and
    /// the reads that scans need, and asks for a longer lease of hybrid time if the present one runs out.
    pub(super) fn finish_event(&mut self, now: Now, effects: &mut Effects) {
        if let Some(at) = self.shard.hints.save_at() {
            self.shard.handoff.wake_at(at);
        }
        // A refusal may queue a rebuild, and this replica may refuse requests of a rebuild. The loop ends, because the
        // read or the round that rebuilds a key never queues another rebuild, and a scan reads each of its keys once.
        // A background job pauses after a failure.
        loop {
            if let Some((request, answer)) = self.shard.pending.own_refusals.pop_front() {
                self.on_answer(self.cluster.config.node, request, answer, now, effects);
            } else if let Some(rebuild) = self.shard.pending.rebuilds.queue.pop_front() {
                self.begin_rebuild(&rebuild, now, effects);
            } else if let Some((request, read)) = self.shard.pending.scan_reads.pop_front() {
                match read {
                    ScanRead::Key(get) => self.begin_scan_read(request, get, now, effects),
                    ScanRead::Vnode(export, index) => {
                        self.begin_span_read(request, export, index, now, effects);
                    }
                }
            } else if let Some((request, response)) = self.shard.pending.scan_answers.pop_front() {
                self.on_scan_read(request, response, now, effects);
            } else if let Some(message) = self.shard.pending.own_messages.pop_front() {
                self.on_own_message(message, now, effects);
            } else if let Some(ready) =
                self.shard.pending.costly.take_ready(&self.cluster, now.instant)
            {
                self.follow_admission(ready, now, effects);
            } else {
                break;
            }
        }
        // A lease cannot be taken back: after a restart, hybrid time continues above it. So none is taken while the
        // wall clock is wrong.
        let is_clock_right = self.cluster.clocks.problem.is_none();
        // Answers carry the corrected time, and sessions send it back. A lease is renewed halfway, so it covers a small lead anyway.
        let lease_ms = self.cluster.config.lease_ms;
        let corrected = self.cluster.clocks.corrected.read(now.instant.0 / 1_000);
        // The corrected clock also follows nodes that are down, whose clocks may have been wrong.
        let corrected = corrected.min(self.cluster.time_bound(now).wall());
        let wall = now.wall.max(WallTime(corrected.0.saturating_sub(lease_ms / 4)));
        let wanted = self.shard.clock.wanted_lease(wall, lease_ms);
        if let Some(lease) = wanted
            && is_clock_right
            && self.stop_reason().is_none()
            && !self.shard.lease.is_asked
            && self.shard.lease.not_before <= now.instant
            && !self.waits_for_clocks(now)
        {
            self.shard.lease.is_asked = true;
            self.shard.lease.wanted = lease;
            let mut turn = turn!(self, now, effects);
            turn.outbox
                .ask_storage_for_core(CoreTask::Lease, StorageRequest::ExtendLease { lease });
        }
    }

    /// Reads a key without a client, to rebuild it on a replica where it is incomplete. In a `register` table, a round
    /// does this. If it is impossible now, the request is forgotten: the next read or scrub that finds the key
    /// incomplete queues it again.
    fn begin_rebuild(&mut self, rebuild: &Rebuild, now: Now, effects: &mut Effects) {
        if self.is_full() {
            return;
        }
        if self.record().and_then(|it| it.seat_of_placement(rebuild.routing.placement)).is_some() {
            let check = CheckFragment { table: rebuild.routing.table, key: rebuild.key.clone() };
            return self.check_fragment(rebuild.node, check, now, effects);
        }
        self.verify_refused(rebuild, now, effects);
        if self.is_register(rebuild.routing.table) {
            return self.begin_register_rebuild(rebuild, now, effects);
        }
        let id = self.shard.operations.new_id();
        let mut turn = turn!(self, now, effects);
        if let Ok(parts) = admission::admit_rebuild(id, rebuild, &mut turn) {
            self.shard.pending.rebuilds.running += 1;
            self.begin_read(parts, now, effects);
        }
    }
}
