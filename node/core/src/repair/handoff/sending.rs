//! Sends what the keys of hints hold to their receivers, and handles the answers.

use std::collections::VecDeque;

use quoit_ring::{NodeId, Placement};
use quoit_storage::layout::HintKind;
use quoit_storage::planted::{PlantedBug, is_planted};
use quoit_storage::store::{Hint, Mutation, Row};

use super::Handoff;
use super::delivery::{Delivery, State};
use super::pass::{Group, Step};
use crate::event::{CoreTask, Effect, StorageAnswer, StorageRequest};
use crate::messages::parts::SET_BYTES_MAX;
use crate::messages::peer::{HandOver, Pushed, RepairHead};
use crate::repair::anti_entropy::{PEER_BUSY_MS, large_row_ms, request_rebuild, serve};
use crate::repair::hints::{DropReason, HintQueue};
use crate::turn::Turn;

/// How long a receiver has to answer, in milliseconds. For a large row it has [`large_row_ms`] more. After that the pass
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
    ) {
        let now = turn.instant();
        self.wake = Some(now);
        let delivery = self.deliveries.get_mut(&queue);
        let Some(pass) = delivery.and_then(Delivery::pass) else { return };
        let (read, rows) = match answer {
            StorageAnswer::Gathered(read, rows, _) => (read, rows),
            StorageAnswer::AppliedMany(outcomes) => {
                let Step::Storing { hints } = std::mem::take(&mut pass.step) else { return };
                let merged = outcomes.iter().map(serve::is_merged);
                return pass.on_answered(turn.own(), hints.into_iter().zip(merged), turn);
            }
            _ => return pass.fail(turn),
        };
        pass.step = Step::Next;
        let Some(Group { placement, to, hints }) = pass.groups.front_mut() else { return };
        let (placement, to) = (*placement, *to);
        let taken: Vec<Hint> = hints.drain(..read.min(hints.len())).collect();
        // The rows had no room in one message, so the keys that are left are read again later. Until then their old
        // hints cover all new writes.
        for hint in hints.iter().filter(|hint| !pass.relayed.contains_key(*hint)) {
            turn.shared.hints.keep(hint);
        }
        if hints.is_empty() {
            pass.groups.pop_front();
        }
        // The table may have been dropped since `judge` was called for the hint.
        let (dropped, mut hints): (VecDeque<Hint>, VecDeque<Hint>) =
            taken.into_iter().partition(|hint| turn.is_of_dropped_table(&hint.key));
        let rows = rows.into_iter().filter(|row| !turn.is_of_dropped_table(&row.key));
        let mut rows: VecDeque<Row> = rows.collect();
        dropped.into_iter().for_each(|hint| pass.drop_hint(DropReason::TableDropped, hint, turn));
        let (mut sent, mut to_send) = (Vec::new(), Vec::new());
        while let Some(hint) = hints.pop_front() {
            match rows.front() {
                Some(row) if row.key != hint.key => pass.drop_hint(DropReason::Absent, hint, turn),
                Some(row) if row.bytes() > SET_BYTES_MAX => {
                    rows.pop_front();
                    match hint.kind {
                        // The row is this node's own, and too large for one message. A rebuild sends it in several.
                        HintKind::Reference => {
                            request_rebuild(hint.key.clone(), to, turn);
                            pass.drop_hint(DropReason::TooLarge, hint, turn);
                        }
                        // The store refuses writes that would make a stand-in so large (`set_bytes_max`). Should there
                        // be one all the same, it stays: it was acknowledged, and a rebuild does not read it.
                        HintKind::StandIn => pass.leave(&hint, turn),
                    }
                }
                Some(_) => {
                    to_send.extend(rows.pop_front());
                    sent.push(hint);
                }
                None => pass.drop_hint(DropReason::Absent, hint, turn),
            }
        }
        if to_send.is_empty() {
            return;
        }
        if to == turn.own() {
            self.store(queue, placement, sent, to_send, turn);
        } else {
            self.send(queue, (placement, to), sent, to_send, turn);
        }
    }

    /// Merges the rows of stand-ins into this node's own data: it is one of the present owners.
    fn store(
        &mut self,
        queue: HintQueue,
        placement: Placement,
        hints: Vec<Hint>,
        rows: Vec<Row>,
        turn: &mut Turn<'_>,
    ) {
        let pass =
            self.deliveries.get_mut(&queue).and_then(Delivery::pass).expect("a pass goes on");
        pass.step = Step::Storing { hints };
        let record = turn.shared.consensus.current();
        let mutation = |row: Row| {
            let record = record?;
            let vnode = record.vnodes.vnode_of(row.key.token());
            serve::mutation_of(record, vnode, placement, serve::wire_row(row), None)
        };
        let mutations: Option<Vec<Mutation>> = rows.into_iter().map(mutation).collect();
        let Some(mutations) = mutations else { return pass.fail(turn) };
        // The stand-ins are deleted after this.
        let request = StorageRequest::ApplyMany { mutations, is_synced: true };
        turn.ask_storage_for_core(CoreTask::Handoff { queue }, request);
    }

    fn send(
        &mut self,
        queue: HintQueue,
        (placement, to): (Placement, NodeId),
        hints: Vec<Hint>,
        rows: Vec<Row>,
        turn: &mut Turn<'_>,
    ) {
        let now = turn.instant();
        let pass =
            self.deliveries.get_mut(&queue).and_then(Delivery::pass).expect("a pass goes on");
        if is_planted(PlantedBug::DropHint) {
            turn.shared.counters.hints.delivered += hints.len() as u64;
            return pass.delivered.extend(hints);
        }
        let bytes: usize = rows.iter().map(Row::bytes).sum();
        self.bucket.charge(bytes);
        turn.charge_distance(to, bytes);
        self.next = self.next.wrapping_add(1);
        let until = now.plus_ms(ANSWER_MS + large_row_ms(bytes));
        pass.step = Step::Sent { to, number: self.next, hints, until };
        if !turn.shared.liveness.is_up(to) {
            return pass.fail(turn);
        }
        let head = RepairHead {
            epoch: turn.shared.consensus.epoch(),
            placement,
            time: turn.time(),
            deadline_ms: u32::try_from(ANSWER_MS).expect("seconds"),
            configuration: None,
        };
        let rows = rows.into_iter().map(serve::wire_row).collect();
        let message = HandOver { head, rows }.into();
        turn.effects.push(Effect::ToPeer { to, request: self.next, message });
    }

    /// Whether this request number belongs to a message of a pass, and not to an exchange.
    pub(crate) fn awaits(&self, from: NodeId, request: u64) -> bool {
        self.awaiting(from, request).is_some()
    }

    fn awaiting(&self, from: NodeId, request: u64) -> Option<HintQueue> {
        let asked = |delivery: &Delivery| match &delivery.state {
            State::Passing(pass) => match pass.step {
                Step::Sent { to, number, .. } => Some((to, number)),
                Step::Next | Step::Reading | Step::Storing { .. } => None,
            },
            State::Idle | State::Reading | State::Deleting => None,
        };
        let mut deliveries = self.deliveries.iter();
        let delivery = deliveries.find(|(_, delivery)| asked(delivery) == Some((from, request)));
        delivery.map(|(queue, _)| *queue)
    }

    /// Handles a receiver's answer: for each row whether it is durable there.
    pub(crate) fn on_answer(
        &mut self,
        from: NodeId,
        request: u64,
        answer: Pushed,
        turn: &mut Turn<'_>,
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
        let count = match &pass.step {
            Step::Sent { hints, .. } => hints.len(),
            Step::Next | Step::Reading | Step::Storing { .. } => return,
        };
        let merged = match answer.result {
            Ok(merged) if merged.len() == count => merged,
            Ok(_) => {
                pass.fail(turn);
                return turn.refuse_malformed(from, "an answer to other rows than it was handed");
            }
            Err(_) => return pass.fail(turn),
        };
        let Step::Sent { hints, .. } = std::mem::take(&mut pass.step) else { return };
        pass.on_answered(from, hints.into_iter().zip(merged), turn);
        delivery.rate.add(pass.delivered.len(), now);
    }
}
