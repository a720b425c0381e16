//! The requests that wait for the release of an intent, at the coordinator of its key.
//!
//! They have left the key's queue, so that the release can pass. It takes the first of them along into its round. If no release comes
//! in time, this node **resolves** the intent: it closes the try, and releases the key itself.
//!
//! **The oldest call wins** (wound-wait; Rosenkrantz, Stearns and Lewis, 1978). Prepares return in the order of their priorities, and
//! none waits for a younger call. So no calls wait for each other in a cycle.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quoit_protocol::{Failure, FailureCode};
use quoit_ring::NodeId;
use quoit_storage::layout::StoredKey;
use quoit_storage::version::{Dot, Intent, Try};

use super::key_queues::KeyRequest;
use crate::coordinator::register::{ROUND_EDITS_BYTES_MAX, RegisterRequest, RegisterTask};
use crate::messages::operation::not_done;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry::corrected_time;
use crate::turn::own_requests::OwnMessage;

/// Maximum number of requests that wait for one key.
const WAITING_MAX: usize = 256;
/// Number of prepares at the head of a key's queue that wait until their deadlines.
const NEXT_PREPARES: usize = 2;
/// Longest wait for a release, in milliseconds. A later due time comes from a wrong clock.
pub(crate) const WAIT_MS_MAX: u64 = 8_000;
/// The wait for an intent with such a due time. The wait begins anew once no request waits, so it must be shorter than usual deadlines.
const WRONG_CLOCK_WAIT_MS: u64 = 1_000;
/// Number of ended tries that are remembered.
const ENDED_MAX: usize = 16_384;

/// The waiting requests of all keys.
#[derive(Debug, Default)]
pub(crate) struct IntentWaits {
    keys: BTreeMap<StoredKey, HeldKey>,
    /// The earliest deadline of each key.
    wakes: BTreeSet<(Instant, StoredKey)>,
    waiting: usize,
    /// Tries that are committed, or never will be. To forget one costs only a further round.
    ended: BTreeSet<Dot>,
    /// The same tries, oldest first.
    ended_order: VecDeque<Dot>,
}

/// A key for which requests wait.
#[derive(Debug, Default)]
struct HeldKey {
    /// `None` while the key may be free.
    holder: Option<Holder>,
    /// In the order in which they return.
    waiting: VecDeque<KeyRequest>,
}

#[derive(Debug)]
struct Holder {
    owner: Try,
    writes: bool,
    /// `None` once the intent is being resolved.
    resolve_at: Option<Instant>,
}

impl IntentWaits {
    /// Number of waiting requests.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Whether a try is known to be committed, or never to commit.
    pub(crate) fn has_ended(&self, try_id: Dot) -> bool {
        self.ended.contains(&try_id)
    }

    /// Whether a request is the prepare of such a try. Its intent would only be in the way.
    pub(crate) fn is_outdated(&self, request: &RegisterRequest) -> bool {
        request.task.preparing_try().is_some_and(|it| self.has_ended(it.id))
    }

    /// A try is committed or never will be. Refuses its prepares that wait for this key.
    pub(crate) fn on_ended(&mut self, key: &StoredKey, try_id: Dot, turn: &mut Turn<'_>) {
        if self.ended.insert(try_id) {
            self.ended_order.push_back(try_id);
        }
        if self.ended.len() > ENDED_MAX
            && let Some(oldest) = self.ended_order.pop_front()
        {
            self.ended.remove(&oldest);
        }
        let is_of_try =
            |it: &RegisterRequest| it.task.preparing_try().is_some_and(|it| it.id == try_id);
        self.change(key, |held| held.refuse_if(is_of_try, &try_has_ended(), turn));
    }

    /// A round has found that a request must wait for an intent.
    pub(crate) fn add(&mut self, asked: KeyRequest, intent: &Intent, turn: &mut Turn<'_>) {
        if self.is_outdated(&asked.request) {
            return asked.request.refuse(&try_has_ended(), turn);
        }
        let key = asked.stored_key.clone();
        self.keys.entry(key.clone()).or_default();
        self.change(&key, |held| {
            if held.holder.as_ref().is_none_or(|it| it.owner.id != intent.owner.id) {
                let left_ms = intent.due.wall().0.saturating_sub(corrected_time(turn).wall().0);
                let wait_ms = if left_ms > WAIT_MS_MAX { WRONG_CLOCK_WAIT_MS } else { left_ms };
                let resolve_at = Some(turn.instant().plus_ms(wait_ms));
                held.holder = Some(Holder {
                    owner: intent.owner.clone(),
                    writes: intent.write.is_some(),
                    resolve_at,
                });
            }
            held.add(asked, turn);
        });
    }

    /// Lets a new request wait at once if others wait for an intent that is in its way too. Otherwise returns it.
    pub(crate) fn divert(&mut self, asked: KeyRequest, turn: &mut Turn<'_>) -> Option<KeyRequest> {
        let holder = self.keys.get(&asked.stored_key).and_then(|held| held.holder.as_ref());
        let must_wait =
            holder.is_some_and(|it| asked.request.task.waits_for(it.owner.id, it.writes));
        if !must_wait || self.is_outdated(&asked.request) {
            return Some(asked);
        }
        self.change(&asked.stored_key.clone(), |held| held.add(asked, turn));
        None
    }

    /// The intent of a try is being released, or was resolved. So the requests that wait for it may return.
    pub(crate) fn on_released(&mut self, key: &StoredKey, try_id: Dot) {
        self.change(key, |held| _ = held.holder.take_if(|it| it.owner.id == try_id));
    }

    /// Takes as many of the first requests as a round with this room can carry out, unless the key is known to be held.
    pub(crate) fn take_returning(&mut self, key: &StoredKey, count_max: usize) -> Vec<KeyRequest> {
        let (mut returning, mut bytes) = (Vec::new(), 0);
        self.change(key, |held| {
            while held.holder.is_none()
                && returning.len() < count_max
                && bytes < ROUND_EDITS_BYTES_MAX
                && let Some(asked) = held.waiting.pop_front()
            {
                bytes += asked.request.task.edit_bytes();
                returning.push(asked);
            }
        });
        returning
    }

    /// Refuses the requests whose deadline has passed, and resolves the intents that are overdue.
    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>) {
        let now = turn.instant();
        while let Some((_, key)) = self.wakes.first().filter(|(at, _)| *at <= now).cloned() {
            self.change(&key, |held| {
                held.resolve_if(&key, |holder| holder.resolve_at.is_some_and(|at| at <= now), turn);
                held.refuse_if_stuck(turn);
                let reason =
                    "time ran out while the request waited for a transaction that holds the key";
                let is_late = |it: &RegisterRequest| it.deadline <= now;
                // After this code, the coordinator of a call knows that nothing is broken.
                let is_late_prepare =
                    |it: &RegisterRequest| is_late(it) && it.task.preparing_try().is_some();
                held.refuse_if(is_late_prepare, &not_done(FailureCode::Conflict, reason), turn);
                held.refuse_if(is_late, &not_done(FailureCode::Unavailable, reason), turn);
            });
        }
    }

    /// The coordinators of the tries whose releases are awaited.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = NodeId> {
        let holders = self.keys.values().filter_map(|held| held.holder.as_ref());
        holders.filter(|it| it.resolve_at.is_some()).map(|it| it.owner.coordinator)
    }

    /// A peer is lost or silent, so no release is to be expected from it.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId, turn: &mut Turn<'_>) {
        for key in self.keys.keys().cloned().collect::<Vec<_>>() {
            self.change(&key, |held| {
                held.resolve_if(&key, |it| it.owner.coordinator == node, turn)
            });
        }
    }

    /// Changes a key for which requests wait, and forgets it once none does.
    fn change(&mut self, key: &StoredKey, change: impl FnOnce(&mut HeldKey)) {
        let Some(held) = self.keys.get_mut(key) else { return };
        if let Some(at) = held.wake_at() {
            self.wakes.remove(&(at, key.clone()));
        }
        self.waiting -= held.waiting.len();
        change(held);
        self.waiting += held.waiting.len();
        match held.wake_at() {
            Some(at) => _ = self.wakes.insert((at, key.clone())),
            None => _ = self.keys.remove(key),
        }
    }
}

impl HeldKey {
    /// `None` if no request waits.
    fn wake_at(&self) -> Option<Instant> {
        let deadline = self.waiting.iter().map(|asked| asked.request.deadline).min()?;
        Some(
            self.holder
                .as_ref()
                .and_then(|it| it.resolve_at)
                .map_or(deadline, |at| at.min(deadline)),
        )
    }

    fn add(&mut self, asked: KeyRequest, turn: &mut Turn<'_>) {
        let is_futile = self.holder.as_ref().is_some_and(|Holder { owner, .. }| {
            // The holder may have come after the prepares that wait already.
            let waiting = self.waiting.iter().chain([&asked]);
            let mut tries = waiting.filter_map(|it| it.request.task.preparing_try());
            tries.any(|it| must_abort(it, owner)) || !turn.cluster.is_reachable(owner.coordinator)
        });
        self.resolve_if(&asked.stored_key, |_| is_futile, turn);
        turn.outbox.keep_vigil(turn.now.instant);
        if self.waiting.len() >= WAITING_MAX {
            let reason = "the maximum number of requests waits for a transaction that holds the key: try again later";
            return asked.request.refuse(&not_done(FailureCode::Overloaded, reason), turn);
        }
        // Other requests come first, because they do not hold the key afterwards.
        let priority =
            |asked: &KeyRequest| asked.request.task.preparing_try().map(|it| it.priority);
        let place = self.waiting.partition_point(|other| priority(other) <= priority(&asked));
        self.waiting.insert(place, asked);
        self.refuse_overdue_prepares(turn);
        self.refuse_if_stuck(turn);
    }

    /// Bounds the queue of a busy key by waiting time. A call that waited longer would hold its other keys in vain, and would end
    /// as unknown.
    fn refuse_overdue_prepares(&mut self, turn: &mut Turn<'_>) {
        let (now, mut place) = (turn.instant(), 0);
        let is_overdue = |request: &RegisterRequest| {
            let RegisterTask::Prepare(prepare) = &request.task else { return false };
            place += 1;
            place > NEXT_PREPARES && prepare.queues_until <= now
        };
        let reason = "more transactions want a key than it can serve in time: try again later";
        self.refuse_if(is_overdue, &not_done(FailureCode::Overloaded, reason), turn);
    }

    /// Refuses all requests if the intent is to be resolved, and cannot be. At their deadlines, no client would hear the reason any more.
    fn refuse_if_stuck(&mut self, turn: &mut Turn<'_>) {
        let holder = self.holder.as_ref().filter(|it| it.resolve_at.is_none());
        let decision = holder.map(|it| &it.owner.decision);
        if let Some(outage) = decision.and_then(|it| turn.cluster.outage(it.table, &it.id)) {
            let reason = format!("the key is held by a transaction whose decision {outage}");
            self.refuse_if(|_| true, &not_done(FailureCode::Unavailable, reason), turn);
        }
    }

    fn resolve_if(
        &mut self,
        key: &StoredKey,
        is_due: impl Fn(&Holder) -> bool,
        turn: &mut Turn<'_>,
    ) {
        if let Some(holder) =
            self.holder.as_mut().filter(|it| it.resolve_at.is_some() && is_due(it))
        {
            holder.resolve_at = None;
            turn.outbox.tell_own(OwnMessage::Resolve(key.clone(), Box::new(holder.owner.clone())));
        }
    }

    fn refuse_if(
        &mut self,
        mut is_refused: impl FnMut(&RegisterRequest) -> bool,
        failure: &Failure,
        turn: &mut Turn<'_>,
    ) {
        self.waiting.retain(|KeyRequest { request, .. }| {
            let is_refused = is_refused(request);
            if is_refused {
                request.refuse(failure, turn);
            }
            !is_refused
        });
    }
}

/// Whether a prepare aborts the try that holds its key, instead of waiting for it.
fn must_abort(preparing: &Try, holder: &Try) -> bool {
    // Two calls with one id would abort each other for ever.
    let is_older = preparing.priority < holder.priority && preparing.decision != holder.decision;
    // A call would wait for itself: behind a blind write, or because the release of its last try has gone to another coordinator.
    let is_own = preparing.priority == holder.priority && holder.id <= preparing.id;
    is_older || is_own
}

/// The failure of a prepare that comes after the end of its try.
pub(crate) fn try_has_ended() -> Failure {
    not_done(FailureCode::Conflict, "another transaction has aborted this one")
}
