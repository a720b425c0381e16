//! What a gateway remembers of calls, so that most repetitions need neither receipts nor fences.
//!
//! A **call** is one edit as a program sees it. AWS's SDKs send it in several **attempts**, with one id and with numbers from 1 on.
//!
//! | what the gateway knows | step |
//! |---|---|
//! | an attempt has a final answer | returns that answer |
//! | an attempt is running | waits for its outcome, and decides again |
//! | it has not seen all earlier attempts | repeats the edit, as begun at any time |
//! | an attempt has an unknown outcome | repeats the edit, as begun with that attempt |
//! | no attempt can have made the edit | sends a first edit, which begins now |
//!
//! A refusal is not final if the gateway has missed an attempt, which may have made the call since. To forget a call is safe, because
//! its attempts then count as not seen.

use std::collections::{BTreeMap, VecDeque};

use quoit_protocol::WriteId;
use quoit_protocol::change::ChangeId;
use quoit_protocol::edit::ChosenId;
use quoit_ring::{HybridTime, WallTime};

/// How long a call is remembered.
const CALL_MS_MAX: u64 = 120_000;
/// Maximum memory of all calls with their answers. The oldest calls are forgotten first.
const CALLS_BYTES_MAX: usize = 64 << 20;
/// Memory of a call without the items in its answer, roughly.
const CALL_BYTES: usize = 256;

/// One attempt of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallAttempt {
    /// The id that all attempts of the call have, and no other call: 128 bits of a hash, not all zero.
    pub call: (u64, u64),
    /// The number of the attempt, from 1 on.
    pub number: u32,
}

/// What to do for an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallStep<A> {
    /// Return this answer of another attempt.
    Answer(A),
    /// Wait until another attempt has ended, and ask again.
    Wait,
    /// Send the edit with this id, and report its end with [`CallTable::end`].
    Send(ChosenId),
}

/// How the edit of an attempt has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallEnd<A> {
    /// With an answer of the key's coordinator.
    Answered {
        /// The answer.
        answer: A,
        /// Whether the edit is done. Otherwise it was refused because of what the key held.
        is_done: bool,
        /// The memory that the answer refers to.
        size_bytes: usize,
    },
    /// The edit may be done, under a ballot after this time.
    Unknown(HybridTime),
    /// This attempt has certainly not made the edit.
    NotDone,
}

/// The calls that one node has served lately. `A` is a final answer.
#[derive(Debug)]
pub struct CallTable<A> {
    calls: BTreeMap<(u64, u64), Call<A>>,
    /// The calls with the time of their first attempt here, oldest first.
    order: VecDeque<(WallTime, (u64, u64))>,
    size_bytes: usize,
}

#[derive(Debug)]
struct Call<A> {
    /// One bit for the number of each attempt that has arrived here, the lowest for attempt 1.
    seen: u64,
    is_running: bool,
    /// A time before all attempts that may have made the edit; `None` if there is no such attempt.
    begun: Option<HybridTime>,
    answer: Option<A>,
    is_done: bool,
    /// Number of edits that were sent from here.
    edits: u16,
    size_bytes: usize,
}

impl<A> Default for CallTable<A> {
    fn default() -> Self {
        Self { calls: BTreeMap::new(), order: VecDeque::new(), size_bytes: 0 }
    }
}

impl<A: Clone> CallTable<A> {
    /// Decides what to do for an attempt. `now` is the corrected clock. Hybrid time would not do: it can jump ahead by
    /// minutes between two attempts, and the second one would then seem to have begun after the first.
    ///
    /// After a refusal that asks for a later beginning, an attempt may ask again, but only while its caller still waits
    /// for it. A caller that has given up may have made the call at another node, before this later beginning.
    pub fn begin(&mut self, attempt: CallAttempt, now: WallTime) -> CallStep<A> {
        let call = self.note_arrival(attempt, now);
        if let Some(answer) = &call.answer {
            return CallStep::Answer(answer.clone());
        }
        if call.is_running {
            return CallStep::Wait;
        }
        (call.is_running, call.edits) = (true, call.edits.saturating_add(1));
        if call.has_gap() {
            call.may_have_begun(HybridTime::ZERO);
        }
        let write = WriteId(attempt.call.0, attempt.call.1);
        CallStep::Send(ChosenId {
            id: ChangeId { write, begun: call.begun.unwrap_or(HybridTime::at(now)) },
            is_repeated: call.begun.is_some(),
            // The session counts its own sendings in the lowest bits.
            attempt: Some(u64::from(attempt.number) << 32 | u64::from(call.edits) << 16),
        })
    }

    /// Notes how the edit of an attempt has ended. Attempts that wait may ask again.
    pub fn end(&mut self, attempt: CallAttempt, end: CallEnd<A>) {
        let Some(call) = self.calls.get_mut(&attempt.call) else { return };
        call.is_running = false;
        match end {
            CallEnd::Answered { answer, is_done, size_bytes } => {
                (call.answer, call.is_done) = (Some(answer), is_done);
                call.size_bytes += size_bytes;
                self.size_bytes += size_bytes;
            }
            CallEnd::Unknown(begun) => call.may_have_begun(begun),
            CallEnd::NotDone => {}
        }
    }

    /// Notes an attempt that is refused before it can send its edit, so that the next one still counts as a first edit.
    /// Returns whether another attempt may have made the edit.
    pub fn note_not_done(&mut self, attempt: CallAttempt, now: WallTime) -> bool {
        let call = self.note_arrival(attempt, now);
        call.is_running || call.answer.is_some() || call.begun.is_some() || call.has_gap()
    }

    fn note_arrival(&mut self, attempt: CallAttempt, now: WallTime) -> &mut Call<A> {
        self.forget_oldest(now);
        let call = self.calls.entry(attempt.call).or_insert_with(|| {
            self.order.push_back((now, attempt.call));
            self.size_bytes += CALL_BYTES;
            Call {
                seen: 0,
                is_running: false,
                begun: None,
                answer: None,
                is_done: false,
                edits: 0,
                size_bytes: CALL_BYTES,
            }
        });
        call.seen |= 1 << (attempt.number.clamp(1, u64::BITS) - 1);
        if call.has_gap() && !call.is_done && call.answer.take().is_some() {
            self.size_bytes -= std::mem::replace(&mut call.size_bytes, CALL_BYTES) - CALL_BYTES;
        }
        call
    }

    fn forget_oldest(&mut self, now: WallTime) {
        while let Some(&(arrived, id)) = self.order.front()
            && (self.size_bytes > CALLS_BYTES_MAX || now.0.saturating_sub(arrived.0) > CALL_MS_MAX)
        {
            self.order.pop_front();
            self.size_bytes -= self.calls.remove(&id).expect("both have the same calls").size_bytes;
        }
    }
}

impl<A> Call<A> {
    /// Whether an attempt has not arrived here, although a later one has. The last bit stands for all later numbers.
    fn has_gap(&self) -> bool {
        self.seen == u64::MAX || !(self.seen + 1).is_power_of_two()
    }

    fn may_have_begun(&mut self, time: HybridTime) {
        self.begun = Some(self.begun.map_or(time, |begun| begun.min(time)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallTime = WallTime(1_000_000);

    fn attempt(number: u32) -> CallAttempt {
        CallAttempt { call: (7, 7), number }
    }

    fn at(ms: u64) -> HybridTime {
        HybridTime::at(WallTime(ms))
    }

    /// The beginning of the edit that an attempt sends, and whether the edit is repeated.
    fn sent(calls: &mut CallTable<u8>, number: u32, now: WallTime) -> (HybridTime, bool) {
        match calls.begin(attempt(number), now) {
            CallStep::Send(chosen) => (chosen.id.begun, chosen.is_repeated),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn later_attempts_wait_for_a_running_one_and_get_its_answer() {
        let mut calls = CallTable::default();
        assert_eq!(sent(&mut calls, 1, NOW), (at(NOW.0), false));
        assert_eq!(calls.begin(attempt(2), NOW), CallStep::Wait);
        calls.end(attempt(1), CallEnd::Answered { answer: 5, is_done: true, size_bytes: 0 });
        assert_eq!(calls.begin(attempt(2), NOW), CallStep::Answer(5));
        assert_eq!(calls.begin(attempt(9), NOW), CallStep::Answer(5));
    }

    #[test]
    fn a_refusal_holds_only_until_an_attempt_is_missed() {
        let refusal = |answer| CallEnd::Answered { answer, is_done: false, size_bytes: 100 };
        let mut calls = CallTable::default();
        sent(&mut calls, 1, NOW);
        calls.end(attempt(1), refusal(5));
        assert_eq!(calls.begin(attempt(2), NOW), CallStep::Answer(5));
        assert_eq!(sent(&mut calls, 4, NOW), (at(0), true));
        assert_eq!(calls.size_bytes, CALL_BYTES);
        calls.end(attempt(4), refusal(6));
        assert_eq!(sent(&mut calls, 6, NOW), (at(0), true));
    }

    #[test]
    fn a_call_that_is_certainly_not_done_begins_again() {
        let mut calls = CallTable::default();
        for number in 1..=5 {
            let now = WallTime(NOW.0 + u64::from(number));
            assert_eq!(sent(&mut calls, number, now), (at(now.0), false));
            calls.end(attempt(number), CallEnd::NotDone);
        }
    }

    #[test]
    fn a_throttled_attempt_leaves_no_gap_and_learns_whether_another_may_be_done() {
        let mut calls = CallTable::default();
        assert!(!calls.note_not_done(attempt(1), NOW));
        assert_eq!(sent(&mut calls, 2, NOW), (at(NOW.0), false));
        assert!(calls.note_not_done(attempt(3), NOW), "the second one is running");
        calls.end(attempt(2), CallEnd::Unknown(at(NOW.0)));
        assert!(calls.note_not_done(attempt(4), NOW));
        assert!(
            CallTable::<u8>::default().note_not_done(attempt(2), NOW),
            "the first one was elsewhere"
        );
    }

    #[test]
    fn an_unknown_outcome_fixes_the_beginning_whatever_later_attempts_find() {
        let mut calls = CallTable::default();
        sent(&mut calls, 1, NOW);
        calls.end(attempt(1), CallEnd::Unknown(at(NOW.0 + 3)));
        for number in 2..=3 {
            assert_eq!(sent(&mut calls, number, WallTime(NOW.0 + 900)), (at(NOW.0 + 3), true));
            calls.end(attempt(number), CallEnd::NotDone);
        }
    }

    #[test]
    fn attempts_at_other_nodes_may_have_made_the_edit() {
        let at_any_time = (at(0), true);
        for number in [2, 3, 64, u32::MAX] {
            assert_eq!(sent(&mut CallTable::default(), number, NOW), at_any_time);
        }
        // The first attempt is refused while the third one waits. It must not begin again as a first edit.
        let mut calls = CallTable::default();
        sent(&mut calls, 1, NOW);
        assert_eq!(calls.begin(attempt(3), NOW), CallStep::Wait);
        calls.end(attempt(1), CallEnd::NotDone);
        assert_eq!(sent(&mut calls, 1, NOW), at_any_time);
    }

    #[test]
    fn calls_are_forgotten_after_their_time_and_when_their_answers_fill_the_memory() {
        for (size_bytes, later_ms) in [(0, CALL_MS_MAX + 1), (CALLS_BYTES_MAX, 0)] {
            let mut calls = CallTable::default();
            sent(&mut calls, 1, NOW);
            calls.end(attempt(1), CallEnd::Answered { answer: 5, is_done: true, size_bytes });
            let later = WallTime(NOW.0 + later_ms);
            assert_eq!(sent(&mut calls, 2, later), (at(0), true));
            assert_eq!((calls.calls.len(), calls.size_bytes), (1, CALL_BYTES));
        }
    }
}
