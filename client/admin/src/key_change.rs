//! A change that depends on what a key holds, as the commands and the HTTP API make it.

use quoit_client::{ChangeId, ConditionError, Key, KeyAction, KeyCondition, Table, Written};

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyChange {
    /// What the key must hold.
    pub condition: KeyCondition,
    /// What to do if the condition is true.
    pub action: KeyAction,
    /// The id of an earlier change, whose outcome was unknown and which this one repeats.
    pub repeats: Option<ChangeId>,
}

/// The result of a change that is done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeDone {
    /// The write that has made the change.
    pub written: Written,
    /// The sum, after an addition. `None` after other changes, and if an earlier attempt has added the number and
    /// others have replaced the sum since.
    pub sum: Option<i64>,
}

impl KeyChange {
    /// Makes the change. [`Table::change`] says what the table promises.
    ///
    /// # Errors
    /// [`ConditionError::NotMet`], if the condition is false. [`ConditionError::Unknown`] has the id with which the
    /// change can be repeated.
    pub async fn make(self, table: &Table, key: &Key) -> Result<ChangeDone, ConditionError> {
        let Self { condition, action, repeats } = self;
        let is_addition = action.adds();
        let table = match repeats {
            Some(id) => table.clone().repeating(id),
            None => table.clone(),
        };
        let changed = table.change(key, condition, action).await?;
        let held = changed.value.filter(|_| is_addition);
        let sum = held.and_then(|value| std::str::from_utf8(&value.bytes).ok()?.parse().ok());
        Ok(ChangeDone { written: changed.written, sum })
    }
}
