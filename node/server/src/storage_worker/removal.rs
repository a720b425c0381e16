//! The agreement about giving up damaged blocks of the tables. The compaction thread finds the blocks, and the core knows
//! whether the other replicas can replace what they contain.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

/// Ranges of stored keys that the compaction thread wants to give up, and the core's answer.
#[derive(Debug, Default)]
pub(super) struct Removal(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    wanted: Vec<Range<Bytes>>,
    is_agreed: bool,
}

impl Removal {
    /// Whether the core agrees that these ranges are given up. If not, asks the core.
    pub(super) fn is_agreed(&self, lost: &[Range<Bytes>]) -> bool {
        let mut state = self.state();
        if state.wanted != lost {
            *state = State { wanted: lost.to_vec(), is_agreed: false };
        }
        state.is_agreed
    }

    /// Nothing is to be given up any more.
    pub(super) fn withdraw(&self) {
        let mut state = self.state();
        if !state.wanted.is_empty() {
            *state = State::default();
        }
    }

    /// Asks `may_give_up` about the ranges that wait for an answer. Passes no ranges if nothing is to be given up.
    pub(super) fn decide(&self, may_give_up: impl FnOnce(&[Range<Bytes>]) -> bool) {
        let mut state = self.state();
        if !state.is_agreed {
            state.is_agreed = may_give_up(&state.wanted);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_core_agrees_to_the_same_ranges_only() {
        let range = |start: &'static str| Bytes::from_static(start.as_bytes())..Bytes::new();
        let removal = Removal::default();
        assert!(!removal.is_agreed(&[range("a")]));
        removal.decide(|lost| lost.is_empty());
        assert!(!removal.is_agreed(&[range("a")]));
        removal.decide(|lost| *lost == [range("a")]);
        assert!(removal.is_agreed(&[range("a")]));
        removal.decide(|_| panic!("it is answered"));
        assert!(!removal.is_agreed(&[range("a"), range("b")]));
        removal.decide(|_| true);
        removal.withdraw();
        let mut is_told = false;
        removal.decide(|lost| {
            is_told = lost.is_empty();
            true
        });
        assert!(is_told, "the core learns of the withdrawal");
        assert!(!removal.is_agreed(&[range("a"), range("b")]));
    }
}
