//! The calls that nodes have counted as in doubt. Only these may take effect again, or after their refusal (invariant 30).
//!
//! Each doubt needs a repetition by the SDK of its own, so no attempt takes effect twice.

use std::collections::BTreeMap;

use quoit_protocol::Sibling;
use quoit_storage::version::{ChangeName, Dot, SiblingSet, Version};

use super::tries::intended;
use crate::decisions::Value;
use crate::workloads::items::TABLE;

/// The second half of the id of each call.
const CALL_MARK: u64 = 0x5d4b_ca11;

/// What is known about the attempts of calls, and about the states of their keys.
#[derive(Default)]
pub(crate) struct Retries {
    calls: BTreeMap<ChangeName, Attempts>,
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
    repetitions: u32,
    doubts: u32,
}

/// The id that all attempts of the call with this number have.
pub(crate) fn id_of(call: u32) -> (u64, u64) {
    (call.into(), CALL_MARK)
}

impl Retries {
    /// Records that a gateway has got an attempt of a call that another attempt may have made.
    pub(crate) fn on_repeated(&mut self, call: u32) {
        self.calls.entry(ChangeName::of_id(id_of(call))).or_default().repetitions += 1;
    }

    /// If a line of a node's log counts a doubt: records it, and returns whether the call has had a repetition for it.
    pub(crate) fn on_logged(&mut self, line: &str) -> Option<bool> {
        let (name, rest) = line.strip_prefix("call ")?.split_once(" is in doubt")?;
        rest.find(&format!("table {TABLE}:"))?;
        let attempts =
            self.calls.entry(ChangeName(u64::from_str_radix(name, 16).ok()?)).or_default();
        attempts.doubts += 1;
        Some(attempts.doubts <= attempts.repetitions)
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
    pub(crate) fn is_in_doubt(&self, call: u32) -> bool {
        self.calls.get(&ChangeName::of_id(id_of(call))).is_some_and(|it| it.doubts > 0)
    }
}
