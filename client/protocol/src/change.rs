//! Changes of single keys that depend on what the key holds: conditional writes and increments. Only `register` tables
//! have them.
//!
//! The node that coordinates the change checks the condition and computes the new value, so each change takes effect
//! once and on the state that it was computed from. A change that ended as unknown may be sent again with the same
//! [`ChangeId`].

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use quoit_ring::{Epoch, HybridTime, TableId};
use serde::{Deserialize, Serialize};

use crate::expiry::{self, Expiry};
use crate::facts::{Blank, Describe, Facts, Label, Needs, Part, Repeat, Target};
use crate::rights::Need;
use crate::{Head, Key, Sibling, WriteId, Written};

/// For how long a node deletes by the rules in its cluster record after a majority of the voters has last had no later record, in
/// milliseconds. A client that ends a rule outwaits this time if members are away.
pub const RULES_LEASE_MS: u64 = 3_000;
/// A counter in the status of each node. Without it, clients of the previous release do not end the doubt about expiries.
pub const DOUBTS_EXPIRIES: &str = "doubts_expiries";
/// The first bytes of a context that is [bound to an epoch](bind_context).
const BOUND_CONTEXT: &[u8] = b"\xffepoch\xff\xff";

/// Asks a node for its hybrid time, so that a change does not [begin](ChangeId::begun) long before it is sent. Answered
/// by a [`RecordAnswer`](crate::RecordAnswer) without the record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskTime {}

impl Describe for AskTime {
    type Answer = Box<crate::RecordAnswer>;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Node,
            needs: Needs::Other(Need::Connect),
            repeat: Repeat::Never,
            is_write: false,
            label: None,
            audit: None,
        }
    }
}

/// Changes one key of a `register` table. Answered by [`Changed`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeKey {
    /// Common fields. The level is ignored: a majority of the replicas must agree.
    pub head: Head,
    /// The key.
    pub key: Key,
    /// What the key must hold.
    pub condition: KeyCondition,
    /// What to do if the condition is true.
    pub action: KeyAction,
    /// Identifies the change.
    pub id: ChangeId,
    /// Whether the change was sent before and may have been made. This decides how a node answers if the key's list of
    /// changes does not go back to `id.begun`, so that the node cannot tell whether the change was made:
    /// - `true`: [`FailureCode::Invalid`](crate::FailureCode) with an unknown outcome. To ask again would not help.
    /// - `false`: [`FailureCode::Conflict`](crate::FailureCode). Nothing was done, and the client may begin the change
    ///   again with a new id.
    pub is_repeated: bool,
    /// Whether the client has taken the steps that an ordered table or a bucket needs before this change. Otherwise nodes refuse a
    /// change that [may create](may_create) a key there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_listed: bool,
}

/// Whether a change can give a value to a key that has none.
pub fn may_create(condition: &KeyCondition, action: &KeyAction) -> bool {
    !matches!(action, KeyAction::Delete | KeyAction::Keep)
        && !matches!(condition, KeyCondition::Present | KeyCondition::Value(_))
}

/// A context that fits only while the cluster record of this epoch is in force. With it, a change that follows from a rule in that
/// record is never made after the rule has ended, however long the change is delayed.
pub fn bind_context(context: &[u8], epoch: Epoch) -> Bytes {
    [BOUND_CONTEXT, &epoch.0.to_be_bytes(), context].concat().into()
}

/// The reverse of [`bind_context`]. Any other context stays as it is, and has no epoch.
pub fn unbind_context(context: &Bytes) -> (Bytes, Option<Epoch>) {
    match context.strip_prefix(BOUND_CONTEXT).and_then(<[u8]>::split_first_chunk) {
        Some((epoch, rest)) => (context.slice_ref(rest), Some(Epoch(u64::from_be_bytes(*epoch)))),
        None => (context.clone(), None),
    }
}

impl ChangeKey {
    /// A change for a client's session, which fills in the head, the checksum of a value, and the id of a new change.
    /// `repeats` is the id of a change that has ended as unknown, and is to be made once at most.
    pub fn new(
        table: TableId,
        key: Key,
        condition: KeyCondition,
        action: KeyAction,
        repeats: Option<ChangeId>,
    ) -> Box<Self> {
        let id = repeats.unwrap_or(ChangeId { write: WriteId::BLANK, begun: HybridTime::ZERO });
        Box::new(Self {
            head: Head::of(table),
            key,
            condition,
            action,
            id,
            is_repeated: repeats.is_some(),
            is_listed: false,
        })
    }
}

impl Describe for ChangeKey {
    type Answer = Box<Changed>;

    fn facts(&self) -> Facts<'_> {
        let label = match self.action {
            KeyAction::Put { .. }
            | KeyAction::PutExpiring { .. }
            | KeyAction::Add(_)
            | KeyAction::AddExpiring { .. } => Label::Put,
            KeyAction::Delete => Label::Delete,
            KeyAction::Keep => Label::Get,
        };
        Facts {
            target: Target::Partition(&self.head, &self.key.partition),
            needs: Needs::Write(self.head.table),
            // Nodes recognise the change by its id.
            repeat: Repeat::InSequence,
            is_write: true,
            label: Some(label),
            audit: None,
        }
    }

    fn blank(&mut self) -> Blank<'_> {
        Blank::Head(&mut self.head)
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        report(Part::Key("the key"), self.key.size_bytes());
        report(Part::Value("the value"), self.action.value().map_or(0, Bytes::len));
        if let KeyCondition::Value(expected) | KeyCondition::Context(expected) = &self.condition {
            report(Part::Value("the expected value"), expected.len());
        }
    }
}

/// Identifies a change, so that it takes effect once, however often it is sent. As text, it has 48 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChangeId {
    /// Random bits, apart from the marks of [`ChangeId::blind`] and [`ChangeId::in_table`].
    pub write: WriteId,
    /// Hybrid time of the client before it sent the change for the first time. A node makes the change only if the
    /// key's list of changes goes back to this time and does not contain the change. Otherwise the change may have been
    /// made already.
    pub begun: HybridTime,
}

/// The first 40 bits of the id of a plain write. Nodes of the previous release take them for random ones, and ask for promises.
const BLIND_MARK: u64 = 0xb1_1d0f_f1d5;
/// The first 32 bits of an id that names its table. Nodes take them for random ones.
const TABLE_MARK: u64 = 0x7ab1_e1d5;

impl ChangeId {
    /// The id of a change that is first sent to this table. It keeps 64 of the random bits.
    pub fn in_table(WriteId(_, low): WriteId, begun: HybridTime, table: TableId) -> Self {
        Self { write: WriteId(TABLE_MARK << 32 | u64::from(table.0), low), begun }
    }

    /// The table to which the change was first sent, if the id names it.
    pub fn table(self) -> Option<TableId> {
        let WriteId(high, _) = self.write;
        (high >> 32 == TABLE_MARK).then_some(TableId(high as u32))
    }

    /// The id of a plain write, with this [window](ChangeId::blind_ms). It keeps 72 of the random bits.
    pub fn blind(WriteId(high, low): WriteId, begun: HybridTime, window_ms: u16) -> Self {
        let high = BLIND_MARK << 24 | u64::from(window_ms) << 8 | high & 0xff;
        Self { write: WriteId(high, low), begun }
    }

    /// For a plain write: its first attempt may skip the promises under a ballot up to this time after `begun`. The client gives each
    /// repetition a later time.
    pub fn blind_ms(self) -> Option<u16> {
        let WriteId(high, _) = self.write;
        (high >> 24 == BLIND_MARK).then_some((high >> 8) as u16)
    }
}

impl fmt::Display for ChangeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { write: WriteId(high, low), begun } = self;
        write!(f, "{high:016x}{low:016x}{:016x}", begun.0)
    }
}

/// The text is not the id of a change.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the id of a change has 48 hexadecimal digits: copy it from the error of that change")]
pub struct ChangeIdError;

quoit_ring::debug_as_sentence!(ChangeIdError);

impl FromStr for ChangeId {
    type Err = ChangeIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.len() != 48 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(ChangeIdError);
        }
        let number = |part| u64::from_str_radix(part, 16).map_err(|_| ChangeIdError);
        let write = WriteId(number(&text[..16])?, number(&text[16..32])?);
        Ok(Self { write, begun: HybridTime(number(&text[32..])?) })
    }
}

/// What a key must hold so that a change is made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyCondition {
    /// Anything.
    Any,
    /// No value.
    Absent,
    /// A value.
    Present,
    /// This value.
    Value(Bytes),
    /// The state that a reading with this context has returned. An empty context stands for a key without a value
    /// and without traces of one.
    Context(Bytes),
}

/// What a change does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyAction {
    /// Writes a value.
    Put {
        /// The value.
        value: Bytes,
        /// [`crate::value_checksum`] of the value. The client library computes it, whatever its caller sets.
        checksum: u64,
        /// Time to live, in milliseconds; `None` for the table's default.
        ttl_ms: Option<u64>,
    },
    /// Deletes the key.
    Delete,
    /// Adds a number to the value, which is a decimal number as text. An absent key counts as 0. The value keeps its
    /// time of expiry; a new one gets the table's time to live.
    Add(i64),
    /// Changes nothing, and returns what the key holds. Nodes forward a read in this way if no majority of the
    /// replicas holds the same state.
    Keep,
    /// Writes a value with an expiry that [`KeyAction::Put`] cannot state.
    PutExpiring {
        /// The value.
        value: Bytes,
        /// As in [`KeyAction::Put`].
        checksum: u64,
        /// When the value expires.
        expiry: Expiry,
    },
    /// As [`KeyAction::Add`], with a time to live for a new value. Since the same protocols as
    /// [`KeyAction::PutExpiring`].
    AddExpiring {
        /// The number to add.
        amount: i64,
        /// Time to live, in milliseconds, if the key has no value. An existing value keeps its time of expiry.
        ttl_ms: u64,
    },
}

impl KeyAction {
    /// Writes a value with the table's default time to live. For callers of the client library, which computes the
    /// checksum.
    pub fn put(value: impl Into<Bytes>) -> Self {
        Self::Put { value: value.into(), checksum: 0, ttl_ms: None }
    }

    /// Writes a value with this expiry, in the form that the oldest nodes understand. The client library computes the
    /// checksum.
    pub fn put_expiring(value: Bytes, expiry: Expiry) -> Self {
        match expiry::fields(expiry) {
            (ttl_ms, Expiry::TableDefault) => Self::Put { value, checksum: 0, ttl_ms },
            (_, expiry) => Self::PutExpiring { value, checksum: 0, expiry },
        }
    }

    /// Adds a number. A new value gets this time to live in milliseconds, or else that of the table.
    pub fn add(amount: i64, ttl_ms: Option<u64>) -> Self {
        ttl_ms.map_or(Self::Add(amount), |ttl_ms| Self::AddExpiring { amount, ttl_ms })
    }

    /// Whether the action adds a number.
    pub fn adds(&self) -> bool {
        matches!(self, Self::Add(_) | Self::AddExpiring { .. })
    }

    /// The value that the action writes; `None` if the action brings none.
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Put { value, .. } | Self::PutExpiring { value, .. } => Some(value),
            Self::Delete | Self::Add(_) | Self::AddExpiring { .. } | Self::Keep => None,
        }
    }

    /// Whether the action replaces what the key holds, whatever that is.
    pub fn replaces(&self) -> bool {
        self.value().is_some() || *self == Self::Delete
    }
}

/// The answer to [`ChangeKey`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// The node's hybrid time.
    pub time: HybridTime,
    /// Whether the condition was true, and the change is done. Otherwise nothing was changed.
    pub is_done: bool,
    /// The value after the change, or the value because of which the condition is false; `None` if the key has none.
    /// Left out (`None`) after [`KeyAction::Put`], because the client knows the value. Also `None` if an earlier
    /// attempt has added a number, and the key was changed since: then the sum is not known any more.
    pub value: Option<Sibling>,
    /// Context of this state. If the change was done by an earlier attempt, and others have changed the key since, the
    /// context fits no state: read the key before the next change.
    pub context: Bytes,
    /// The ballot of this state: its actor and its time.
    pub dot: (u64, HybridTime),
    /// Number of replicas that have acknowledged.
    pub acknowledged: u8,
}

impl From<Changed> for Written {
    fn from(changed: Changed) -> Self {
        let Changed { time, context, dot, acknowledged, .. } = changed;
        Self { time, context, dot, acknowledged }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::decode;

    proptest::proptest! {
        #[test]
        fn any_bound_context_reads_back(context: Vec<u8>, epoch: u64) {
            let bound = bind_context(&context, Epoch(epoch));
            crate::decoding::client_messages(&bound);
            assert_eq!(unbind_context(&bound), (Bytes::from(context), Some(Epoch(epoch))));
        }
    }

    #[test]
    fn a_bound_context_has_its_epoch_unless_it_is_cut_before_the_context() {
        let bound = bind_context(b"seen", Epoch(7));
        assert_eq!(bound, b"\xffepoch\xff\xff\0\0\0\0\0\0\0\x07seen"[..]);
        for cut in (0..=bound.len()).map(|length| bound.slice(..length)) {
            let expected = if cut.len() < 16 {
                (cut.clone(), None)
            } else {
                (cut.slice(16..), Some(Epoch(7)))
            };
            assert_eq!(unbind_context(&cut), expected);
        }
    }

    #[test]
    fn an_id_reads_back_as_it_was_written_and_other_texts_are_refused() {
        let id = ChangeId { write: WriteId(1, u64::MAX), begun: HybridTime(0xab) };
        let text = id.to_string();
        assert_eq!(text, "0000000000000001ffffffffffffffff00000000000000ab");
        assert_eq!(text.parse(), Ok(id));
        assert_eq!(text.to_uppercase().parse(), Ok(id));
        let umlaut = format!("{}ä", "0".repeat(46));
        for wrong in ["", &text[1..], &format!("{text}0"), &format!("+{}", &text[1..]), &umlaut] {
            assert_eq!(wrong.parse::<ChangeId>(), Err(ChangeIdError), "{wrong}");
        }
    }

    #[test]
    fn every_condition_and_action_is_decoded_to_itself() {
        let value = || Bytes::from_static(b"v");
        let conditions = [
            KeyCondition::Any,
            KeyCondition::Absent,
            KeyCondition::Present,
            KeyCondition::Value(value()),
            KeyCondition::Context(Bytes::new()),
        ];
        for condition in conditions {
            let bytes = rmp_serde::to_vec(&condition).expect("plain data");
            assert_eq!(decode::<KeyCondition>(&bytes), Ok(condition));
        }
        let put = KeyAction::Put { value: value(), checksum: 7, ttl_ms: Some(9) };
        let exact = KeyAction::put_expiring(value(), Expiry::AtMs(9));
        for action in [
            put,
            exact,
            KeyAction::add(1, Some(9)),
            KeyAction::Delete,
            KeyAction::Add(-3),
            KeyAction::Keep,
        ] {
            let bytes = rmp_serde::to_vec(&action).expect("plain data");
            assert_eq!(decode::<KeyAction>(&bytes), Ok(action));
        }
    }
}
