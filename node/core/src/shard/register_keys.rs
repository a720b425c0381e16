//! What this node remembers about keys of `register` tables from one round to the next.

use quoit_storage::layout::StoredKey;

use super::briefly_reserved_keys::BrieflyReservedKeys;
use super::dots::Dots;
use super::fences::Fences;
use super::hedge_delay::HedgeDelays;
use super::intent_waits::IntentWaits;
use super::reserved_keys::{Reserved, ReservedKeys, Term};
use super::states_in_transit::StatesInTransit;
use super::two_step_keys::TwoStepKeys;
use crate::repair::hints::Hints;
use crate::shard::back_pressure::BackPressure;

/// The results of earlier rounds that decide how the next round of a key begins.
#[derive(Default)]
pub(crate) struct RegisterKeys {
    pub(crate) two_step: TwoStepKeys,
    pub(crate) reserved: ReservedKeys,
    pub(crate) briefly_reserved: BrieflyReservedKeys,
    pub(crate) in_transit: StatesInTransit,
    pub(crate) intents: IntentWaits,
    pub(crate) fences: Fences,
}

impl RegisterKeys {
    /// A round for this key begins: returns the key's reservation, of either term, and forgets its state.
    pub(crate) fn take_reserved(&mut self, key: &StoredKey) -> Option<Reserved> {
        // Both are asked in any case, so that no outdated state can stay behind.
        let brief = self.briefly_reserved.take(key);
        self.reserved.take(key).or(brief)
    }

    /// Remembers the state of a key that a majority of the replicas has reserved.
    pub(crate) fn remember_reserved(&mut self, key: &StoredKey, reserved: Reserved) {
        match reserved.term {
            Term::Long => self.reserved.remember(key, reserved),
            Term::Brief => self.briefly_reserved.remember(key, reserved),
        }
    }
}

/// The parts of the shard that are lent to a round. Any step may end an attempt and begin the next, so most steps need
/// all of them.
pub(crate) struct LentToRound<'a> {
    pub(crate) dots: &'a mut Dots,
    pub(crate) hints: &'a mut Hints,
    pub(crate) back_pressure: &'a mut BackPressure,
    pub(crate) hedge_delays: &'a mut HedgeDelays,
    pub(crate) register_keys: &'a mut RegisterKeys,
}
