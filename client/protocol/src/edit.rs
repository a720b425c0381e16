//! Edits: changes of single items in tables with a schema. An edit has a condition on the item's attributes, and puts,
//! deletes or updates the item.
//!
//! As for [other changes](crate::change), the coordinator of the key evaluates the edit, and makes it once however often it
//! is sent. Conditions and updates travel as the bytes of their trees (`quoit_items`), which the coordinator decodes within
//! fixed limits.

use bytes::Bytes;
use quoit_ring::{HybridTime, TableId};
use serde::{Deserialize, Serialize};

use crate::change::ChangeId;
use crate::facts::{Blank, Describe, Facts, Label, Needs, Part, Repeat, Target};
use crate::{Head, Key, Sibling, WriteId};

/// Edits one item. Answered by [`Edited`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EditKey {
    /// Common fields. The level is ignored: a majority of the replicas must agree.
    pub head: Head,
    /// The key of the item.
    pub key: Key,
    /// What to do.
    pub edit: ItemEdit,
    /// Identifies the edit.
    pub id: ChangeId,
    /// As [`ChangeKey::is_repeated`](crate::change::ChangeKey::is_repeated).
    pub is_repeated: bool,
    /// Whether a repeated edit is made if nothing tells whether it was made before.
    pub may_be_made_again: bool,
    /// Set if the edit is a call, which has receipts and fences. Each sending of the call has a greater number than those before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u64>,
}

/// An edit without its key and its id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemEdit {
    /// The encoded `quoit_items::Condition` that must hold. An absent item has no attributes.
    pub condition: Option<Bytes>,
    /// What is done if the condition holds.
    pub action: EditAction,
    /// The items that the answer contains.
    pub returned: ReturnedItems,
}

/// What an edit does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EditAction {
    /// Replaces the item.
    Put {
        /// The encoded `quoit_items::Item`.
        item: Bytes,
        /// [`crate::value_checksum`] of the item. The client's session computes it.
        checksum: u64,
    },
    /// Deletes the item.
    Delete,
    /// Applies this encoded `quoit_items::Update`. An absent item is created, unless the update only removes.
    Update(Bytes),
    /// Gives the item the expiry that follows from the present schema. An absent item stays absent.
    RenewExpiry,
    /// Changes nothing. A transaction checks an item in this way.
    Keep,
}

/// The items that the answer to an edit contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReturnedItems {
    /// The item before the edit, if the edit is done.
    pub old: bool,
    /// The item after the edit.
    pub new: bool,
    /// The item for which the condition is false.
    pub old_if_false: bool,
}

/// How an operation begins an edit whose id its caller has chosen. The session never changes such an id to send the edit
/// again, because only the caller knows whether other clients have sent the same edit meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChosenId {
    /// The id. For an edit that is not repeated, the session raises `begun` to the greatest time that it has seen.
    pub id: ChangeId,
    /// Whether an earlier operation, of any client, may have made the edit.
    pub is_repeated: bool,
    /// For a call: the [`EditKey::attempt`] of the first sending.
    pub attempt: Option<u64>,
}

impl EditKey {
    /// An edit for a client's session, which fills in the head and the checksum, and the id unless the caller has chosen
    /// one.
    pub fn new(table: TableId, key: Key, edit: ItemEdit, chosen: Option<ChosenId>) -> Box<Self> {
        let id = ChangeId { write: WriteId::BLANK, begun: HybridTime::ZERO };
        let blank = ChosenId { id, is_repeated: false, attempt: None };
        let ChosenId { id, is_repeated, attempt } = chosen.unwrap_or(blank);
        let may_be_made_again = is_repeated && attempt.is_some();
        Box::new(Self {
            head: Head::of(table),
            key,
            edit,
            id,
            is_repeated,
            may_be_made_again,
            attempt,
        })
    }

    /// The id that the caller of [`EditKey::new`] has chosen, if any.
    pub fn chosen_id(&self) -> Option<ChangeId> {
        Some(self.id).filter(|id| id.write != WriteId::BLANK)
    }
}

impl ItemEdit {
    /// Whether the edit does not depend on the item before it. Such an edit needs only one round trip to the replicas.
    pub fn is_plain(&self) -> bool {
        let replaces = matches!(self.action, EditAction::Put { .. } | EditAction::Delete);
        replaces && self.condition.is_none() && !self.returned.old
    }

    /// Size of the condition and the action.
    pub fn size_bytes(&self) -> usize {
        let action = match &self.action {
            EditAction::Put { item: bytes, .. } | EditAction::Update(bytes) => bytes.len(),
            EditAction::Delete | EditAction::RenewExpiry | EditAction::Keep => 0,
        };
        action + self.condition.as_ref().map_or(0, Bytes::len)
    }
}

impl Describe for EditKey {
    type Answer = Box<Edited>;

    fn facts(&self) -> Facts<'_> {
        let deletes = self.edit.action == EditAction::Delete;
        Facts {
            target: Target::Partition(&self.head, &self.key.partition),
            needs: Needs::Write(self.head.table),
            // Nodes recognise the edit by its id.
            repeat: Repeat::InSequence,
            is_write: true,
            label: Some(if deletes { Label::Delete } else { Label::Put }),
            audit: None,
        }
    }

    fn blank(&mut self) -> Blank<'_> {
        Blank::Head(&mut self.head)
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        let item_bytes = match &self.edit.action {
            EditAction::Put { item, .. } => item.len(),
            EditAction::Delete
            | EditAction::Update(_)
            | EditAction::RenewExpiry
            | EditAction::Keep => 0,
        };
        report(Part::Key("the key"), self.key.size_bytes());
        report(Part::Value("the item"), item_bytes);
        report(Part::Other, self.edit.size_bytes() - item_bytes);
    }
}

/// The answer to [`EditKey`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edited {
    /// The node's hybrid time.
    pub time: HybridTime,
    /// How the edit has ended.
    pub verdict: EditVerdict,
    /// The items that were asked for. `None` if they are lost: an earlier attempt has decided the edit, and the key does
    /// not show any more what it held then.
    pub items: Option<EditedItems>,
    /// The ballot of the key's state after the edit: its actor and its time.
    pub dot: (u64, HybridTime),
}

/// How an edit has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EditVerdict {
    /// The edit is done.
    Done,
    /// The condition is false, so nothing was changed.
    ConditionFalse,
    /// The update does not fit the item, so nothing was changed. Contains the reason, in DynamoDB's words.
    Unfit(String),
}

/// The items before and after an edit. Each is `None` if it was not asked for, or if the key has no item.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EditedItems {
    /// The item before the edit, or the item for which the condition is false.
    pub old: Option<Sibling>,
    /// The item after the edit.
    pub new: Option<Sibling>,
    /// The greater of the sizes of both items, by DynamoDB's formula. Items that the coordinator has not read count as 0.
    pub size_bytes: u32,
}
