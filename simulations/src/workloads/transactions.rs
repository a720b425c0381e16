//! The steps of transactions. They use the keys of [`super::changes`] and [`super::items`] in the same ways as single operations do,
//! so the checkers of these judge both together.

use bytes::Bytes;
use quoit_core::random::Random;
use quoit_protocol::Sibling;
use quoit_protocol::change::{KeyAction, KeyCondition};

use super::items::{self, Call, ItemAction};
use super::{Action, changes};
use crate::invariants::lines::Held;

/// What a transaction does with one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepAction {
    /// Returns the value.
    Get,
    /// Requires the value that the key was last seen to have, and changes nothing.
    Check,
    /// Changes a key of a table without a schema. Conditions name what the key was last seen to have.
    Change(Action),
    /// Edits an item.
    Edit(Call),
}

/// What the last transaction that has ended knew of a key.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastSeen {
    pub(crate) value: Option<Bytes>,
    /// Empty if the answer had none.
    pub(crate) context: Bytes,
}

impl StepAction {
    /// Draws a step for a key of a table without a schema.
    pub(crate) fn of_key(key: u32, has_large_values: bool, random: &mut Random) -> Self {
        let action = match (changes::action(key.into(), random), random.below(4)) {
            (Action::Get, 0 | 1) if !changes::is_counter(key.into()) => return Self::Check,
            (Action::Get, _) => return Self::Get,
            (Action::PutLarge(_), _) if !has_large_values => Action::Put,
            (Action::PutIdempotent, _) => Action::PutFor(50 + random.below(1_000) as u32),
            (Action::Delete, _) => Action::DeleteBlind,
            (Action::ChangeValue, 0) => Action::PutIf,
            // With conditions alone, few transactions would commit.
            (Action::ChangeValue | Action::PutIfAbsent, 1 | 2) => Action::Put,
            (Action::DeleteIfValue, 0 | 1) => Action::DeleteBlind,
            (action, _) => action,
        };
        Self::Change(action)
    }

    /// Draws a step for an item.
    pub(crate) fn of_item(key: u32, has_large_items: bool, random: &mut Random) -> Self {
        match items::action(key, has_large_items, random) {
            ItemAction::Call(call) => Self::Edit(Call { returns_new: false, ..call }),
            _ => Self::Get,
        }
    }

    /// Whether the step may change its key.
    pub(crate) fn writes(self) -> bool {
        matches!(self, Self::Change(_) | Self::Edit(_))
    }
}

impl LastSeen {
    /// The condition of a step, and what the key holds if the condition is true; `None` if there is no condition.
    pub(crate) fn condition(&self, action: StepAction) -> (KeyCondition, Option<Held>) {
        let condition = match action {
            StepAction::Change(Action::PutIfAbsent) => {
                return (KeyCondition::Absent, Some(Held::Nothing));
            }
            StepAction::Change(Action::PutIf) if !self.context.is_empty() => {
                KeyCondition::Context(self.context.clone())
            }
            StepAction::Change(Action::PutIf | Action::ChangeValue | Action::DeleteIfValue)
            | StepAction::Check => {
                self.value.clone().map_or(KeyCondition::Absent, KeyCondition::Value)
            }
            _ => return (KeyCondition::Any, None),
        };
        (condition, Some(held(self.value.as_ref())))
    }
}

/// What the step with this number writes. The session computes the checksum.
pub(crate) fn key_action(id: u32, action: Action, counter_ttl_ms: Option<u64>) -> KeyAction {
    let put =
        |rest: &[u8], ttl_ms| KeyAction::Put { value: super::value(id, rest), checksum: 0, ttl_ms };
    match action {
        Action::AddOne => KeyAction::add(1, counter_ttl_ms),
        Action::DeleteBlind | Action::DeleteIfValue => KeyAction::Delete,
        Action::PutLarge(bytes) => put(&vec![7; bytes as usize], None),
        Action::PutFor(ttl_ms) => put(&[], Some(ttl_ms.into())),
        _ => put(&[], None),
    }
}

/// What a key holds that is no counter.
pub(crate) fn held(value: Option<&Bytes>) -> Held {
    value
        .and_then(|value| super::read_value(value))
        .map_or(Held::Nothing, |(id, _)| Held::Value(id))
}

/// The number that a counter holds; `None` if its value is no number.
pub(crate) fn total(value: Option<&Sibling>) -> Option<i64> {
    value.map_or(Some(0), |it| str::from_utf8(&it.value).ok()?.parse().ok())
}
