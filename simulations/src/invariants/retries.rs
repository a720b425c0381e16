//! The limits of the retry rule: which calls may take effect again, or after their refusal.
//!
//! A call is excused only on evidence from the states that replicas were asked to accept. One state must have made or
//! refused the call. A later one must have done so again, with a list of changes that no longer went back to the first.
//! And one of these must hold:
//!
//! 1. The call is a plain write that its SDK has repeated, and the second state was not written blindly.
//! 2. A gateway has sent a repetition more than 55 s after the first state, by its corrected clock.
//! 3. A first attempt has begun after the first state: it was delayed, or the hybrid time of its gateway was ahead.
//!    If it was written blindly, it must have reached the gateway after the SDK had given it up.
//!
//! The times are those that the rule prescribes, not those that the product has sent. So a wrong beginning excuses nothing.

use std::collections::BTreeMap;

use quoit_protocol::{Sibling, WriteId};
use quoit_ring::{HybridTime, WallTime};
use quoit_storage::version::{ChangeFate, ChangeName, Dot, SiblingSet, Version};

use super::tries::intended;
use crate::decisions::Value;

/// How long ago an attempt at another gateway may have been, as the manual states it.
const LOOK_BACK_MS: u64 = 55_000;
/// The second half of the id of each call.
const CALL_MARK: u64 = 0x5d4b_ca11;

/// What is known about the attempts of calls, and about the states of their keys.
#[derive(Default)]
pub(crate) struct Retries {
    calls: BTreeMap<u32, Attempts>,
    /// The states of each key by their ballots.
    states: BTreeMap<u32, BTreeMap<Dot, (SiblingSet, Arrival)>>,
}

/// When a state has first reached a replica.
#[derive(Default, Clone, Copy)]
pub(crate) struct Arrival {
    pub(crate) at_us: u64,
    /// The version of the table's schema that this replica followed.
    pub(crate) schema: u64,
}

#[derive(Default)]
struct Attempts {
    /// The latest beginning of an edit that was sent as the first one.
    first_begun: HybridTime,
    /// Whether no node has got that edit yet. The session may still raise its beginning, once.
    is_first_unsent: bool,
    /// Whether a gateway has begun a first edit for an attempt that the SDK had given up.
    is_first_late: bool,
    /// The latest time to which a repetition had to look back; `None` if there was no repetition.
    looked_back: Option<HybridTime>,
}

/// The id that all attempts of the call with this number have.
pub(crate) fn id_of(call: u32) -> (u64, u64) {
    (call.into(), CALL_MARK)
}

impl Retries {
    /// Records that a gateway sends a first edit, at this time of its corrected clock.
    pub(crate) fn on_first(&mut self, call: u32, now: WallTime, is_given_up: bool) {
        let attempts = self.calls.entry(call).or_default();
        attempts.first_begun = attempts.first_begun.max(HybridTime::at(now));
        attempts.is_first_unsent = true;
        attempts.is_first_late |= is_given_up;
    }

    /// Records that a gateway sends a repeated edit, at this time of its corrected clock.
    pub(crate) fn on_repeated(&mut self, call: u32, now: WallTime) {
        let time = HybridTime::at(WallTime(now.0.saturating_sub(LOOK_BACK_MS)));
        let attempts = self.calls.entry(call).or_default();
        attempts.looked_back = attempts.looked_back.max(Some(time));
    }

    /// Records that an edit with this id and this beginning arrives at a node.
    pub(crate) fn on_arrived(&mut self, WriteId(call, mark): WriteId, begun: HybridTime) {
        let call = u32::try_from(call).ok().filter(|_| mark == CALL_MARK);
        if let Some(attempts) = call.and_then(|call| self.calls.get_mut(&call))
            && attempts.is_first_unsent
            && begun >= attempts.first_begun
        {
            (attempts.first_begun, attempts.is_first_unsent) = (begun, false);
        }
    }

    /// Records a state that a replica is asked to accept.
    pub(crate) fn on_state(&mut self, key: u32, state: &SiblingSet, arrival: Arrival) {
        if let Some(ballot) = state.ballot() {
            self.states
                .entry(key)
                .or_default()
                .entry(ballot)
                .or_insert_with(|| (state.clone(), arrival));
        }
    }

    /// The arrivals of the states that have this value and its expiry, also in an intent.
    pub(crate) fn arrivals(&self, key: u32, value: &Sibling) -> Vec<Arrival> {
        let is_it = |version: &Version| {
            let mut values =
                Value::of_version(version).into_iter().chain(version.intent().and_then(intended));
            values.any(|it| (it.expires, it.checksum) == (value.expires, value.checksum))
        };
        let states = self.states.get(&key).into_iter().flat_map(BTreeMap::values);
        states.filter(|(state, _)| state.versions().iter().any(is_it)).map(|it| it.1).collect()
    }

    /// Whether a call may have taken effect more than once, or after its refusal.
    pub(crate) fn excuses(&self, key: u32, call: u32, is_plain: bool) -> bool {
        let (Some(attempts), Some(states)) = (self.calls.get(&call), self.states.get(&key)) else {
            return false;
        };
        // Without a repetition, only one gateway has had the call, and has known all about it.
        let Some(looked_back) = attempts.looked_back else { return false };
        let name = ChangeName::of_id(id_of(call));
        let names = [name, name.of_refusal(), name.of_refusal().of_refusal()];
        let decides = |ballot: &Dot, state: &SiblingSet| {
            names
                .iter()
                .any(|it| state.fate(*it, HybridTime::ZERO) == ChangeFate::Done(ballot.time))
        };
        let mut decisions = states.iter().filter(|(ballot, (state, _))| decides(ballot, state));
        let Some(first) = decisions.next().map(|(ballot, _)| ballot.time) else { return false };
        decisions.any(|(ballot, (state, _))| {
            let base = state.vector().base();
            let is_blind = is_plain && base == ballot.time.previous();
            first <= base
                && match is_blind {
                    true => attempts.is_first_late,
                    false => is_plain || first <= looked_back.max(attempts.first_begun),
                }
        })
    }
}

#[cfg(test)]
mod tests {
    use quoit_storage::version::{Actor, Content};

    use super::*;

    const CALL: u32 = 7;
    /// When the call is made first.
    const MADE_MS: u64 = 100_000;

    fn at(ms: u64) -> HybridTime {
        HybridTime::at(WallTime(ms))
    }

    fn version(ms: u64) -> Version {
        let dot = Dot { time: at(ms), actor: Actor(1) };
        Version::new(dot, Content::Tombstone, None)
    }

    /// A call that begins in time, is made, and is repeated a second later. The states follow as `later` makes them.
    fn repeated(later: impl Fn(&SiblingSet, &[ChangeName]) -> SiblingSet) -> Retries {
        let (mut retries, names) = (Retries::default(), [ChangeName::of_id(id_of(CALL))]);
        retries.on_first(CALL, WallTime(MADE_MS - 5), false);
        retries.on_arrived(WriteId(CALL.into(), CALL_MARK), at(MADE_MS - 2));
        retries.on_repeated(CALL, WallTime(MADE_MS + 1_000));
        let first = SiblingSet::default().after(version(MADE_MS), &names);
        retries.on_state(0, &first, Arrival::default());
        retries.on_state(0, &later(&first, &names), Arrival::default());
        retries
    }

    fn after_cut(_: &SiblingSet, names: &[ChangeName]) -> SiblingSet {
        SiblingSet::blind(version(MADE_MS + 500), &[]).after(version(MADE_MS + 2_000), names)
    }

    #[test]
    fn a_short_list_alone_excuses_only_a_plain_write() {
        let retries = repeated(after_cut);
        assert_eq!([true, false].map(|is_plain| retries.excuses(0, CALL, is_plain)), [true, false]);
    }

    #[test]
    fn nothing_is_excused_while_the_list_goes_back_to_the_call() {
        let mut retries =
            repeated(|_, names| SiblingSet::default().after(version(MADE_MS + 9), names));
        retries.on_first(CALL, WallTime(MADE_MS + 5), true);
        retries.on_repeated(CALL, WallTime(MADE_MS + 60_000));
        assert!(!retries.excuses(0, CALL, true) && !retries.excuses(0, CALL, false));
    }

    #[test]
    fn a_repetition_is_excused_after_55_seconds() {
        let mut retries = repeated(after_cut);
        retries.on_repeated(CALL, WallTime(MADE_MS + LOOK_BACK_MS - 1));
        assert!(!retries.excuses(0, CALL, false));
        retries.on_repeated(CALL, WallTime(MADE_MS + LOOK_BACK_MS + 1));
        assert!(retries.excuses(0, CALL, false));
    }

    #[test]
    fn a_refusal_of_a_call_that_is_done_has_the_same_excuse() {
        let mut retries = repeated(|first, names| after_cut(first, &[names[0].of_refusal()]));
        assert!(!retries.excuses(0, CALL, false));
        retries.on_repeated(CALL, WallTime(MADE_MS + LOOK_BACK_MS + 1));
        assert!(retries.excuses(0, CALL, false));
    }

    #[test]
    fn a_later_beginning_excuses_only_if_the_gateway_has_chosen_it() {
        let mut retries = repeated(after_cut);
        retries.on_arrived(WriteId(CALL.into(), CALL_MARK), at(MADE_MS + 900));
        assert!(!retries.excuses(0, CALL, false));
        retries.on_first(CALL, WallTime(MADE_MS + 900), true);
        assert!(retries.excuses(0, CALL, false));
    }

    #[test]
    fn a_blind_write_is_excused_only_if_it_was_late_at_its_gateway() {
        let mut retries = repeated(|_, names| SiblingSet::blind(version(MADE_MS + 2_000), names));
        assert!(!retries.excuses(0, CALL, true));
        retries.on_first(CALL, WallTime(MADE_MS + 1_900), true);
        assert!(retries.excuses(0, CALL, true));
    }
}
