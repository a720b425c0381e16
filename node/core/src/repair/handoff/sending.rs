//! Sends what the keys of hints hold to their receivers, and handles the answers.

use std::collections::VecDeque;

use quoit_ring::{NodeId, Placement};
use quoit_storage::layout::HintKind;
use quoit_storage::store::{Hint, Mutation, Row, Saving};

use super::Handoff;
use super::delivery::{Delivery, State};
use super::judgement::is_of_dropped_table;
use super::pass::{Group, Sent, Step};
use crate::event::{CoreTask, Effect, StorageAnswer, StorageRequest};
use crate::messages::parts::SET_BYTES_MAX;
use crate::messages::peer::{HandOver, Pushed, RepairHead};
use crate::repair::anti_entropy::{PEER_BUSY_MS, ROWS_MAX, large_row_ms, request_rebuild, serve};
use crate::repair::hints::{DropReason, HintQueue, Hints};
use crate::shard::pacing::Pacing;
use crate::turn::Turn;

/// How long a receiver has to answer, in milliseconds. For many or large rows it has [`large_row_ms`] more. After that the pass
/// fails.
const ANSWER_MS: u64 = 10_000;

impl Handoff {
    /// Handles the rows of the first keys of a pass, and sends them to their receiver. If this is the node itself, the
    /// next answer says whether it has merged them.
    pub(crate) fn on_gathered(
        &mut self,
        queue: HintQueue,
        answer: StorageAnswer,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
        pacing: &mut Pacing,
    ) {
        let now = turn.instant();
        self.wake = Some(now);
        let delivery = self.deliveries.get_mut(&queue);
        let Some(pass) = delivery.and_then(Delivery::pass) else { return };
        let (read, rows) = match answer {
            StorageAnswer::Gathered(read, rows, _) => (read, rows),
            StorageAnswer::AppliedMany(outcomes) => {
                let Step::Storing { hints: batch } = std::mem::take(&mut pass.step) else { return };
                let merged = outcomes.iter().map(serve::is_merged);
                return pass.on_answered(turn.own(), batch.into_iter().zip(merged), turn, hints);
            }
            _ => return pass.fail_step(hints),
        };
        pass.step = Step::Next;
        let Some(Group { placement, to, hints: batch }) = pass.groups.front_mut() else { return };
        let (placement, to) = (*placement, *to);
        let taken: Vec<Hint> = batch.drain(..read.min(batch.len())).collect();
        // The rows had no room in one message, so the keys that are left are read again later. Until then their old
        // hints cover all new writes.
        for hint in batch
            .iter()
            .take(ROWS_MAX - taken.len())
            .filter(|hint| !pass.relayed.contains_key(*hint))
        {
            hints.keep(hint);
        }
        if batch.is_empty() {
            pass.groups.pop_front();
        }
        // The table may have been dropped since `judge` was called for the hint.
        let (dropped, mut batch): (VecDeque<Hint>, VecDeque<Hint>) =
            taken.into_iter().partition(|hint| is_of_dropped_table(&hint.key, turn.cluster));
        let rows = rows.into_iter().filter(|row| !is_of_dropped_table(&row.key, turn.cluster));
        let mut rows: VecDeque<Row> = rows.collect();
        dropped
            .into_iter()
            .for_each(|hint| pass.drop_hint(DropReason::TableDropped, hint, turn, hints));
        let (mut sent, mut to_send) = (Vec::new(), Vec::new());
        // The rows are in the order of the hints, and a key that holds nothing has no row.
        while let Some(hint) = batch.pop_front() {
            match rows.front() {
                Some(row) if row.key != hint.key => {
                    pass.drop_hint(DropReason::Absent, hint, turn, hints)
                }
                Some(row) if row.bytes() > SET_BYTES_MAX => {
                    rows.pop_front();
                    match hint.kind {
                        // The row is this node's own, and too large for one message. A rebuild sends it in several.
                        HintKind::Reference => {
                            request_rebuild(hint.key.clone(), to, turn);
                            pass.drop_hint(DropReason::TooLarge, hint, turn, hints);
                        }
                        // The store refuses writes that would make a stand-in so large (`set_bytes_max`). Should there
                        // be one all the same, it stays: it was acknowledged, and a rebuild does not read it.
                        HintKind::StandIn => pass.leave(&hint, hints),
                    }
                }
                Some(_) => {
                    to_send.extend(rows.pop_front());
                    sent.push(hint);
                }
                None => pass.drop_hint(DropReason::Absent, hint, turn, hints),
            }
        }
        if to_send.is_empty() {
            return;
        }
        if to == turn.own() {
            self.store(queue, placement, sent, to_send, turn, hints);
        } else {
            self.send(queue, (placement, to), (sent, to_send), turn, hints, pacing);
        }
    }

    /// Merges the rows of stand-ins into this node's own data: it is one of the present owners.
    fn store(
        &mut self,
        queue: HintQueue,
        placement: Placement,
        batch: Vec<Hint>,
        rows: Vec<Row>,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
    ) {
        let pass =
            self.deliveries.get_mut(&queue).and_then(Delivery::pass).expect("a pass goes on");
        pass.step = Step::Storing { hints: batch };
        let record = turn.cluster.consensus.current();
        let mutation = |row: Row| {
            let record = record?;
            let vnode = record.vnodes.vnode_of(row.key.token());
            serve::mutation_of(record, vnode, placement, serve::wire_row(row), None)
        };
        let mutations: Option<Vec<Mutation>> = rows.into_iter().map(mutation).collect();
        let Some(mutations) = mutations else { return pass.fail_step(hints) };
        // The stand-ins are deleted after this.
        let request = StorageRequest::ApplyMany { mutations, saving: Saving::Synced };
        turn.outbox.ask_storage_for_core(CoreTask::Handoff { queue }, request);
    }

    fn send(
        &mut self,
        queue: HintQueue,
        (placement, to): (Placement, NodeId),
        (batch, rows): (Vec<Hint>, Vec<Row>),
        turn: &mut Turn<'_>,
        hints: &mut Hints,
        pacing: &mut Pacing,
    ) {
        let now = turn.instant();
        let pass =
            self.deliveries.get_mut(&queue).and_then(Delivery::pass).expect("a pass goes on");
        let bytes: usize = rows.iter().map(Row::bytes).sum();
        self.bucket.charge(bytes);
        pacing.charge_distance(to, bytes, turn);
        self.next = self.next.wrapping_add(1);
        let until = now.plus_ms(ANSWER_MS + large_row_ms(pass.sent_bytes() + bytes));
        pass.sent.insert(self.next, Sent { to, hints: batch, bytes, at: now, until });
        if !turn.cluster.liveness.is_up(to) {
            return pass.fail(hints);
        }
        let head = RepairHead {
            epoch: turn.cluster.consensus.epoch(),
            placement,
            time: turn.time(),
            deadline_ms: u32::try_from(ANSWER_MS).expect("seconds"),
            configuration: None,
        };
        let rows = rows.into_iter().map(serve::wire_row).collect();
        let message = HandOver { head, rows }.into();
        turn.outbox.push(Effect::ToPeer { to, request: self.next, message });
    }

    /// Whether this request number belongs to a message of a pass, and not to an exchange.
    pub(crate) fn awaits(&self, from: NodeId, request: u64) -> bool {
        self.awaiting(from, request).is_some()
    }

    fn awaiting(&self, from: NodeId, request: u64) -> Option<HintQueue> {
        let has_asked = |delivery: &Delivery| match &delivery.state {
            State::Passing(pass) => pass.sent.get(&request).is_some_and(|sent| sent.to == from),
            State::Idle | State::Reading | State::Deleting => false,
        };
        let delivery = self.deliveries.iter().find(|(_, delivery)| has_asked(delivery));
        delivery.map(|(queue, _)| *queue)
    }

    /// Handles a receiver's answer: for each row whether it is durable there.
    pub(crate) fn on_answer(
        &mut self,
        from: NodeId,
        request: u64,
        answer: Pushed,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
    ) {
        let now = turn.instant();
        self.wake = Some(now);
        let queue = self.awaiting(from, request);
        let Some(delivery) = queue.and_then(|queue| self.deliveries.get_mut(&queue)) else {
            return;
        };
        if answer.is_busy {
            delivery.busy_until = now.plus_ms(PEER_BUSY_MS);
        }
        let State::Passing(pass) = &mut delivery.state else { return };
        let count = pass.sent[&request].hints.len();
        let merged = match answer.result {
            Ok(merged) if merged.len() == count => merged,
            Ok(_) => {
                pass.fail(hints);
                return turn.refuse_malformed(from, "an answer to other rows than it was handed");
            }
            Err(_) => return pass.fail(hints),
        };
        let Some(Sent { hints: batch, at, .. }) = pass.sent.remove(&request) else { return };
        delivery.round_trip.note(now.ms_since(at));
        let before = pass.delivered.len();
        pass.on_answered(from, batch.into_iter().zip(merged), turn, hints);
        delivery.rate.add(pass.delivered.len() - before, now);
    }
}
