//! Why a transaction was not confirmed, and what stood against it at each key.

use std::fmt;

use quoit_items::Item;

use super::{TransactionId, UnfitTransaction};
use crate::{ConflictPolicy, Context, Key, ReadError, Value, WriteError};

/// Maximum number of keys that the text of a refusal names.
const NAMED_KEYS_MAX: usize = 5;

/// Why a transaction was not confirmed. Unless [`TransactionError::is_unknown`] holds, this call has changed nothing.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// Not done: at least one action is not possible. Has one reason for each action, in their order.
    #[error("not done: {}", obstacles_text(.0))]
    Refused(Vec<Reason>),
    /// Nothing was sent: the transaction breaks a limit, or has a key twice. To repeat it would not help.
    #[error("not done: {0}")]
    Unfit(UnfitTransaction),
    /// Nothing was sent: a table has another policy than `register`.
    #[error(
        "not done: the table {table} has the policy {policy}, and only tables with the policy register have transactions"
    )]
    NotRegister {
        /// The table.
        table: String,
        /// Its policy.
        policy: ConflictPolicy,
    },
    /// Not done: the transaction cannot be carried out, whatever its keys hold. To repeat it would not help.
    #[error("not done: {reason}")]
    Invalid {
        /// The cause.
        reason: String,
    },
    /// Not done: a transaction with other actions has had this idempotency id within the last 10 minutes.
    #[error(
        "not done: a transaction with other actions has used this id: send the same actions, or choose a new id"
    )]
    Mismatch,
    /// Not done: in each round of [`update_together`](crate::Client::update_together), others have changed a key between the read and the
    /// commit. Try again, and update these keys less often.
    #[error(
        "not done: other clients have changed the keys {rounds} times in a row between the read and the commit"
    )]
    Overtaken {
        /// Number of rounds.
        rounds: u32,
    },
    /// The outcome is unknown: the whole transaction may have taken effect, or may still do so. To find out, run it again with
    /// [`Transaction::repeating`](super::Transaction::repeating). It then takes effect once at most.
    #[error(
        "it is unknown whether the transaction is done; to find out and to do it once at most, repeat it with the id {id}"
    )]
    Unknown {
        /// The id of the call.
        id: TransactionId,
        /// Why the outcome is unknown.
        #[source]
        error: WriteError,
    },
    /// The transaction has failed like a write. If [`WriteError::is_unknown`] holds, no repetition can find out whether it is done: read
    /// the keys.
    #[error(transparent)]
    Write(WriteError),
    /// A transaction that changes no key has failed like a read. It may be run again.
    #[error(transparent)]
    Read(ReadError),
}

/// What a refused transaction has found at one key. It was true at some moment of the call.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reason {
    /// The name of the table.
    pub table: String,
    /// The key.
    pub key: Key,
    /// Why the action is not possible; `None` if nothing is known against it.
    pub obstacle: Option<Obstacle>,
    /// The value of the key, if it has one and the action asks for it: a get, [`Action::returning_old`](super::Action::returning_old) or
    /// [`Edit::returning_old_if_false`](crate::Edit::returning_old_if_false). Values beyond 4 MiB in all are left out.
    pub value: Option<Value>,
    /// The context of the state for which the condition is false. Otherwise [`Context::none`].
    pub context: Context,
}

/// Why an action is not possible.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Obstacle {
    /// Its condition is false.
    ConditionFalse,
    /// It does not fit the key's value or the table, such as an addition to a text. Contains the cause.
    Unfit(String),
    /// Other transactions have had the keys in each try. The transaction may be run again.
    Conflict,
}

impl TransactionError {
    /// Whether the outcome is unknown: the transaction may have taken effect, or may still do so.
    pub fn is_unknown(&self) -> bool {
        self.class().is_unknown
    }

    /// Whether only other transactions have stood against this one, so that it may succeed if it is run again as it is.
    pub fn is_conflict(&self) -> bool {
        self.is_refused_only_for(|obstacle| *obstacle == Obstacle::Conflict)
    }

    pub(super) fn is_refused_only_for(&self, is_meant: impl Fn(&Obstacle) -> bool) -> bool {
        let Self::Refused(reasons) = self else { return false };
        reasons.iter().filter_map(|reason| reason.obstacle.as_ref()).all(is_meant)
    }
}

impl Reason {
    /// [`Reason::value`] as an item, in a table with a schema.
    pub fn item(&self) -> Option<Item> {
        Item::decode(&self.value.as_ref()?.bytes).ok()
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ConditionFalse => "the condition is false",
            Self::Unfit(reason) => reason,
            Self::Conflict => "other transactions have had the keys in each try: try again",
        })
    }
}

/// The first obstacles, each with its action and its key.
fn obstacles_text(reasons: &[Reason]) -> String {
    if reasons.iter().all(|reason| reason.obstacle == Some(Obstacle::Conflict)) {
        return Obstacle::Conflict.to_string();
    }
    let mut texts = (1..).zip(reasons).filter_map(|(number, reason): (u32, _)| {
        let Reason { table, key, obstacle, .. } = reason;
        let mut key_text = format!("{:?}", String::from_utf8_lossy(&key.partition));
        if !key.sort.is_empty() {
            key_text += &format!(" {:?}", String::from_utf8_lossy(&key.sort));
        }
        Some(format!("action {number} ({table} {key_text}): {}", obstacle.as_ref()?))
    });
    let named = texts.by_ref().take(NAMED_KEYS_MAX).collect::<Vec<_>>().join("; ");
    match texts.count() {
        0 => named,
        more => format!("{named}; and {more} more"),
    }
}
