//! Transactions: one request with one step for each of several keys of `register` tables. All steps take effect at one moment, or
//! none does.
//!
//! A request is a **call**. Calls with the same idempotency id, from clients with the same name, take effect once at most.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use quoit_ring::{HybridTime, TableId};
use serde::{Deserialize, Serialize};

use crate::change::{ChangeId, KeyAction, KeyCondition};
use crate::edit::{EditAction, ItemEdit};
use crate::facts::{Blank, Describe, Facts, Label, Needs, Part, Repeat, Target};
use crate::rights::Need;
use crate::{Head, Key, Sibling, WriteId};

/// Maximum number of keys.
pub const STEPS_MAX: usize = 100;
/// Maximum size of all steps together, and of the values in an answer.
pub const TRANSACTION_BYTES_MAX: usize = 4 << 20;
/// Maximum length of an idempotency id.
pub const IDEMPOTENCY_ID_BYTES_MAX: usize = 64;
/// How long a committed idempotency id is remembered, in milliseconds.
pub const IDEMPOTENCY_MS: u64 = 600_000;
/// The first byte of idempotency ids that clients draw.
const DRAWN_ID_MARK: u8 = 0xff;

/// Carries out a transaction. Answered by [`Transacted`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transact {
    /// Common fields. The table is the **home** of the transaction: one of its tables, beside which the decision is stored.
    /// Repetitions must name the same one. The level is ignored.
    pub head: Head,
    /// The idempotency id. It is routed like a partition key of the home.
    pub id: Bytes,
    /// As [`ChangeId::begun`](crate::change::ChangeId::begun). Once a call was refused, no call with the same id and the same or an
    /// earlier time can commit.
    pub begun: HybridTime,
    /// Whether the caller has chosen the id, so that other calls may have had it.
    pub is_named: bool,
    /// As [`ChangeKey::is_repeated`](crate::change::ChangeKey::is_repeated).
    pub is_repeated: bool,
    /// The steps, for distinct keys.
    pub steps: Vec<Step>,
}

/// Identifies a call whose outcome is unknown, so that a repetition takes effect once at most, however late it comes. As text, it has
/// 56 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TransactionId {
    /// The table beside which the decision is stored.
    pub home: TableId,
    /// The bits of the idempotency id, unless the caller has named one, and when the call was begun.
    pub change: ChangeId,
}

/// The text is not the id of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the id of a transaction has 56 hexadecimal digits: copy it from the error of that transaction"
)]
pub struct TransactionIdError;

quoit_ring::debug_as_sentence!(TransactionIdError);

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{:08x}", self.change, self.home.0)
    }
}

impl FromStr for TransactionId {
    type Err = TransactionIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.len() != 56 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(TransactionIdError);
        }
        let home = u32::from_str_radix(&text[48..], 16).map_err(|_| TransactionIdError)?;
        let change = text[..48].parse().map_err(|_| TransactionIdError)?;
        Ok(Self { home: TableId(home), change })
    }
}

/// What a transaction does with one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The table.
    pub table: TableId,
    /// The key.
    pub key: Key,
    /// What is done.
    pub work: Work,
}

/// The condition and the action of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Work {
    /// As a [change](crate::change::ChangeKey). [`KeyAction::Keep`] reads or checks the key.
    Change {
        /// What the key must hold.
        condition: KeyCondition,
        /// What is done.
        action: KeyAction,
        /// Whether the result has the value that the key held before, also if the condition is false.
        returns_old: bool,
    },
    /// As an [edit](crate::edit::EditKey). [`EditAction::Keep`] checks the item. A result has one item at most, so `returned.new` is
    /// ignored.
    Edit(ItemEdit),
}

/// Why steps are no transaction.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UnfitTransaction {
    /// There are no steps.
    #[error("a transaction needs at least one key")]
    Empty,
    /// There are this many steps.
    #[error("the transaction has {0} keys, and may have {STEPS_MAX}: split it")]
    TooManyKeys(usize),
    /// The steps at these positions, which count from 1, have the same key.
    #[error("actions {0} and {1} have the same key: a transaction has one action for each key")]
    SameKey(usize, usize),
    /// The steps have this size.
    #[error(
        "the transaction has {0} bytes, and may have {TRANSACTION_BYTES_MAX} (4 MiB): split it, or write large values before it"
    )]
    TooLarge(usize),
    /// The idempotency id has this length.
    #[error("the idempotency id has {0} bytes, and must have 1 to {IDEMPOTENCY_ID_BYTES_MAX}")]
    Id(usize),
}

impl Transact {
    /// A call for a client's session, which chooses the home, and fills in the head, the checksums and `begun`. The session draws the
    /// idempotency id unless the caller has a `name` for it. `repeats` is a call with the same steps and the same name that has ended as
    /// unknown.
    pub fn new(steps: Vec<Step>, name: Option<Bytes>, repeats: Option<TransactionId>) -> Box<Self> {
        let home = repeats.map(|it| it.home).or(steps.first().map(|step| step.table));
        let drawn = repeats.map(|it| Self::drawn_id(it.change.write));
        Box::new(Self {
            head: Head::of(home.unwrap_or(TableId(0))),
            is_named: name.is_some(),
            id: name.or(drawn).unwrap_or_default(),
            begun: repeats.map_or(HybridTime::ZERO, |it| it.change.begun),
            is_repeated: repeats.is_some(),
            steps,
        })
    }

    /// The idempotency id with these random bits. No text in UTF-8 begins like it.
    pub fn drawn_id(WriteId(high, low): WriteId) -> Bytes {
        [&[DRAWN_ID_MARK][..], &high.to_be_bytes(), &low.to_be_bytes()].concat().into()
    }

    /// The random bits of the idempotency id, and `begun`. The bits are 0 unless the id is [drawn](Transact::drawn_id).
    pub fn change_id(&self) -> ChangeId {
        let bits = self.id.strip_prefix(&[DRAWN_ID_MARK]).and_then(|it| it.try_into().ok());
        let bits = bits.map_or(0, u128::from_be_bytes);
        ChangeId { write: WriteId((bits >> 64) as u64, bits as u64), begun: self.begun }
    }

    /// Checks the limits that do not depend on the cluster.
    ///
    /// # Errors
    /// [`UnfitTransaction`] names the limit.
    pub fn check(&self) -> Result<(), UnfitTransaction> {
        self.check_steps()?;
        match self.id.len() {
            1..=IDEMPOTENCY_ID_BYTES_MAX => Ok(()),
            length => Err(UnfitTransaction::Id(length)),
        }
    }

    /// The part of [`Transact::check`] that needs no idempotency id.
    ///
    /// # Errors
    /// [`UnfitTransaction`] names the limit.
    pub fn check_steps(&self) -> Result<(), UnfitTransaction> {
        match self.steps.len() {
            0 => return Err(UnfitTransaction::Empty),
            1..=STEPS_MAX => {}
            count => return Err(UnfitTransaction::TooManyKeys(count)),
        }
        for (at, step) in self.steps.iter().enumerate() {
            let is_same = |other: &Step| other.table == step.table && other.key == step.key;
            if let Some(first) = self.steps[..at].iter().position(is_same) {
                return Err(UnfitTransaction::SameKey(first + 1, at + 1));
            }
        }
        match self.steps.iter().map(Step::size_bytes).sum() {
            ..=TRANSACTION_BYTES_MAX => Ok(()),
            bytes => Err(UnfitTransaction::TooLarge(bytes)),
        }
    }

    /// Whether all steps are [gets](Work::get). Such a transaction usually writes nothing, and its id is ignored.
    pub fn is_read_only(&self) -> bool {
        self.steps.iter().all(|step| step.work == Work::get())
    }

    /// Whether a step may change its key.
    pub fn writes(&self) -> bool {
        self.steps.iter().any(|step| step.work.writes())
    }
}

impl Step {
    /// Size of the key, the condition and the action.
    pub fn size_bytes(&self) -> usize {
        self.key.size_bytes() + self.work.size_bytes()
    }
}

impl Work {
    /// Returns the value of the key.
    pub const fn get() -> Self {
        Self::Change { condition: KeyCondition::Any, action: KeyAction::Keep, returns_old: true }
    }

    /// Whether the step may change its key.
    pub fn writes(&self) -> bool {
        match self {
            Self::Change { action, .. } => *action != KeyAction::Keep,
            Self::Edit(edit) => edit.action != EditAction::Keep,
        }
    }

    /// Whether the result has the value that the key held before, given whether the condition holds.
    pub fn returns_old(&self, holds: bool) -> bool {
        match self {
            Self::Change { returns_old, .. } => *returns_old,
            Self::Edit(edit) if holds => edit.returned.old,
            Self::Edit(edit) => edit.returned.old_if_false,
        }
    }

    /// The value or the item that the step brings.
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Change { action, .. } => action.value(),
            Self::Edit(ItemEdit { action: EditAction::Put { item, .. }, .. }) => Some(item),
            Self::Edit(_) => None,
        }
    }

    /// Size of the condition and the action.
    pub fn size_bytes(&self) -> usize {
        let (condition, action) = match self {
            Self::Change { condition, action, .. } => (condition, action),
            Self::Edit(edit) => return edit.size_bytes(),
        };
        let expected = match condition {
            KeyCondition::Value(bytes) | KeyCondition::Context(bytes) => bytes.len(),
            KeyCondition::Any | KeyCondition::Absent | KeyCondition::Present => 0,
        };
        expected + action.value().map_or(0, Bytes::len)
    }
}

impl Describe for Transact {
    type Answer = Box<Transacted>;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Partition(&self.head, &self.id),
            // `Rights::forbid` checks the table of each step.
            needs: Needs::Other(Need::Connect),
            // Nodes recognise a call by its id. Two calls with one id would abort each other's tries, but reads share no decision.
            repeat: if self.is_read_only() { Repeat::Hedged } else { Repeat::InSequence },
            is_write: self.writes(),
            label: Some(Label::Transaction),
            audit: None,
        }
    }

    fn blank(&mut self) -> Blank<'_> {
        Blank::Head(&mut self.head)
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        for step in &self.steps {
            let value_bytes = step.work.value().map_or(0, Bytes::len);
            report(Part::Key("a key"), step.key.size_bytes());
            report(Part::Value("a value"), value_bytes);
            report(Part::Other, step.work.size_bytes() - value_bytes);
        }
    }
}

/// The answer to [`Transact`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transacted {
    /// The node's hybrid time.
    pub time: HybridTime,
    /// How the call has ended.
    pub verdict: TransactionVerdict,
    /// One for each step, if the verdict is `Done` or `Refused`. Otherwise none.
    pub results: Vec<StepResult>,
}

/// How a call has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionVerdict {
    /// All steps are done.
    Done,
    /// An earlier call with this id has done them.
    DoneEarlier,
    /// No step is done, by this call or by an earlier one with its id. At least one result says why.
    Refused,
    /// The id belongs to a transaction with other steps. No step is done.
    Mismatch,
}

/// What a transaction has found at one key.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StepResult {
    /// Whether the step is possible. Each reason against it was true at some moment of the call.
    pub verdict: StepVerdict,
    /// The value that the key held before, if the step asks for it. A refused transaction leaves out values for which its answer has
    /// no room.
    pub old: Option<Sibling>,
    /// The sum, if the step adds a number and the transaction is done.
    pub sum: Option<i64>,
    /// The context of the key after the transaction, or of the state for which the condition is false. Otherwise empty.
    pub context: Bytes,
    /// For an edit: as [`EditedItems::size_bytes`](crate::edit::EditedItems::size_bytes).
    pub size_bytes: u32,
}

/// Whether a step is possible.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum StepVerdict {
    /// Nothing is known against it.
    #[default]
    Fine,
    /// Its condition is false.
    ConditionFalse,
    /// Its action does not fit the key's value or the table. Contains the reason.
    Unfit(String),
    /// Other transactions have had the key in all tries.
    Conflict,
}
