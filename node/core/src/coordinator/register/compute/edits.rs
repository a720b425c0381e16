//! Carries out edits on the item that a key holds, in tables with a schema.
//!
//! Edits of one round share the decoded item. Their trees are decoded here and not when they arrive: a decoded tree can be
//! many times as large as its bytes, and thousands of requests may wait.

use bytes::Bytes;
use quoit_items::{Condition, Item, Update};
use quoit_protocol::edit::{EditAction, EditedItems};
use quoit_protocol::schema::ItemRules;
use quoit_protocol::{Sibling, value_checksum};
use quoit_ring::{HybridTime, WallTime};
use quoit_storage::version::{ChangeFate, ChangeName, Content, Version};

use super::{Basis, Computed, Outcome, ValueMissing, Verdict, WaitingRequest, sibling};
use crate::coordinator::register::EditTask;
use crate::feed::outbox::events_of;

/// The reason for an edit that an earlier attempt has found unfit. States do not list reasons.
const REFUSED_EARLIER: &str =
    "An earlier attempt of this request was refused, because its update did not fit the item";

/// What the answer to an edit contains beside its verdict.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in super::super) struct EditReport {
    /// `None` if the items that were asked for are not known any more.
    pub(in super::super) items: Option<EditedItems>,
    /// Why the verdict is [`Verdict::Unfit`]; empty for other verdicts.
    pub(in super::super) reason: String,
}

/// What an edit makes of a key.
enum Proposal {
    /// The key stays as it is.
    Unchanged,
    Deleted,
    Replaced {
        bytes: Bytes,
        checksum: u64,
        expires: Option<HybridTime>,
        /// The decoded item, if the edit has computed it.
        item: Option<Item>,
    },
}

/// Why an edit changes nothing.
enum Obstacle {
    ConditionFalse,
    Unfit(String),
    ValueMissing,
}

impl From<ValueMissing> for Obstacle {
    fn from(_: ValueMissing) -> Self {
        Self::ValueMissing
    }
}

fn unfit(reason: impl ToString) -> Obstacle {
    Obstacle::Unfit(reason.to_string())
}

impl Computed {
    /// Carries out an edit on what the key holds now.
    pub(super) fn edit(
        &mut self,
        task: &EditTask,
        waiting: &WaitingRequest,
        basis: &Basis<'_>,
    ) -> Result<Outcome, ValueMissing> {
        let returned = task.edit.returned;
        let proposal = match self.propose(task, basis) {
            Ok(proposal) => proposal,
            Err(Obstacle::ValueMissing) => return Err(ValueMissing),
            Err(Obstacle::Unfit(reason)) => {
                let items = EditedItems { size_bytes: self.item_bytes(), ..EditedItems::default() };
                return Ok(self.refusal(Verdict::Unfit, Some(items), reason));
            }
            Err(Obstacle::ConditionFalse) => {
                let old = self.value_if(returned.old_if_false, basis)?;
                let items = EditedItems { old, new: None, size_bytes: self.item_bytes() };
                return Ok(self.refusal(Verdict::ConditionFalse, Some(items), String::new()));
            }
        };
        // The edit could be made now, but its caller may have been told that it was refused. So it is refused again.
        if let Some(verdict) = basis.earlier_refusal(waiting) {
            let items = (!returned.old_if_false).then(EditedItems::default);
            return Ok(self.refusal(verdict, items, REFUSED_EARLIER.to_owned()));
        }
        let old = self.value_if(returned.old, basis)?;
        let old_bytes = if task.edit.is_plain() { 0 } else { self.item_bytes() };
        let outcome = self.adopt(proposal, waiting, basis);
        // The new item is returned also if it has expired already.
        let version = self.version.as_ref().filter(|_| returned.new);
        let new = version.map(|it| sibling(it, self.value.as_ref())).transpose()?.flatten();
        if let Some((call, _)) = waiting.call().filter(|_| outcome.made_at.is_some()) {
            self.names.extend(returned.old.then(|| witness(call, false, old.as_ref())));
            self.names.extend(returned.new.then(|| witness(call, true, new.as_ref())));
        }
        let size_bytes = old_bytes.max(self.item_bytes()).max(task.item_bytes);
        let items = Some(EditedItems { old, new, size_bytes });
        Ok(Outcome { edit: Some(Box::new(EditReport { items, reason: String::new() })), ..outcome })
    }

    /// Checks the condition of an edit, and computes what the key is to hold.
    fn propose(&mut self, task: &EditTask, basis: &Basis<'_>) -> Result<Proposal, Obstacle> {
        let rules = basis.rules.as_ref().ok_or_else(|| unfit("the table has no schema"))?;
        if !task.edit.is_plain() {
            self.decode_item(basis)?;
        }
        let old = self.item.as_ref();
        if let Some(condition) = &task.edit.condition {
            let condition = Condition::decode(condition)
                .map_err(|error| unfit(format_args!("the condition cannot be read: {error}")))?;
            condition.work_bytes(self.item_bytes() as usize).map_err(unfit)?;
            if !condition.holds(old.unwrap_or(&Item::new())) {
                return Err(Obstacle::ConditionFalse);
            }
        }
        Ok(match &task.edit.action {
            EditAction::Keep => Proposal::Unchanged,
            EditAction::Delete => Proposal::Deleted,
            EditAction::Put { item, checksum } => {
                let expires = basis.expiry_of_value(item);
                Proposal::Replaced { bytes: item.clone(), checksum: *checksum, expires, item: None }
            }
            EditAction::Update(update) => {
                let Some(item) = updated(update, old, rules, basis)? else {
                    // Unlike an unchanged key, a deletion lists the edit. So no late attempt makes the edit again.
                    return Ok(Proposal::Deleted);
                };
                let bytes = Bytes::from(item.encode().map_err(unfit)?);
                if bytes.len() > basis.value_bytes_max {
                    let limit = basis.value_bytes_max;
                    return Err(unfit(format_args!("the item would have more than {limit} bytes")));
                }
                let (checksum, expires) =
                    (value_checksum(basis.token, &bytes), basis.expiry_of(&item));
                Proposal::Replaced { bytes, checksum, expires, item: Some(item) }
            }
            EditAction::RenewExpiry => {
                let expires = old.and_then(|item| basis.expiry_of(item));
                match self.value_if(true, basis)?.filter(|value| value.expires != expires) {
                    Some(Sibling { value: bytes, checksum, .. }) => {
                        Proposal::Replaced { bytes, checksum, expires, item: None }
                    }
                    None => Proposal::Unchanged,
                }
            }
        })
    }

    fn adopt(
        &mut self,
        proposal: Proposal,
        waiting: &WaitingRequest,
        basis: &Basis<'_>,
    ) -> Outcome {
        let dot = waiting.dot;
        match proposal {
            Proposal::Unchanged => {
                let version = self.version.as_ref().map(|version| version.dot);
                Outcome { version, ..Outcome::of(Verdict::Done) }
            }
            Proposal::Deleted => {
                let version = Version::new(dot, Content::Tombstone, None);
                self.replace(version, None, waiting, basis)
            }
            Proposal::Replaced { bytes, checksum, expires, item } => {
                let (content, value) = Content::of_value(bytes, checksum);
                let outcome =
                    self.replace(Version::new(dot, content, expires), value, waiting, basis);
                if outcome.made_at.is_some() {
                    self.item = item;
                }
                outcome
            }
        }
    }

    /// Sets `item` to the live item of the key, or to `None` if the key has none.
    fn decode_item(&mut self, basis: &Basis<'_>) -> Result<(), Obstacle> {
        match self.value_if(true, basis)? {
            None => self.item = None,
            Some(_) if self.item.is_some() => {}
            Some(value) => {
                let unreadable =
                    |error| unfit(format_args!("the stored item cannot be read: {error}"));
                self.item = Some(Item::decode(&value.value).map_err(unreadable)?);
            }
        }
        Ok(())
    }

    /// The live value of the key, if it is wanted.
    fn value_if(
        &self,
        is_wanted: bool,
        basis: &Basis<'_>,
    ) -> Result<Option<Sibling>, ValueMissing> {
        let version = self.live(basis).filter(|_| is_wanted);
        Ok(version.map(|version| sibling(version, self.value.as_ref())).transpose()?.flatten())
    }

    /// The size of the decoded item, by DynamoDB's formula; 0 if there is none.
    fn item_bytes(&self) -> u32 {
        self.item.as_ref().map_or(0, |item| u32::try_from(item.size_bytes()).unwrap_or(u32::MAX))
    }

    fn refusal(&self, verdict: Verdict, items: Option<EditedItems>, reason: String) -> Outcome {
        let version = self.version.as_ref().map(|version| version.dot);
        Outcome {
            version,
            edit: Some(Box::new(EditReport { items, reason })),
            ..Outcome::of(verdict)
        }
    }
}

fn witness(call: ChangeName, is_new: bool, item: Option<&Sibling>) -> ChangeName {
    call.of_witness(is_new, item.map(|it| it.checksum))
}

/// The item after an update; `None` if the item stays absent.
fn updated(
    update: &[u8],
    old: Option<&Item>,
    rules: &ItemRules<'_>,
    basis: &Basis<'_>,
) -> Result<Option<Item>, Obstacle> {
    let update = Update::decode(update)
        .map_err(|error| unfit(format_args!("the update cannot be read: {error}")))?;
    let key = rules.keys.decode_key(&basis.key.partition, &basis.key.sort);
    let key = key.ok_or_else(|| unfit("the key does not fit the table's schema"))?;
    let item = update.apply(&key, old).map_err(unfit)?;
    rules.check_index_keys(&item, old).map_err(unfit)?;
    Ok((old.is_some() || !update.only_removes()).then_some(item))
}

impl Basis<'_> {
    /// When an item expires, by the schema under which the attempt has begun.
    fn expiry_of(&self, item: &Item) -> Option<HybridTime> {
        let expiry_ms = self.rules.as_ref()?.expiry_ms(item, self.judged_at.wall().0)?;
        Some(HybridTime::at(WallTime(expiry_ms)))
    }

    /// The same for an encoded item, which was checked when it arrived.
    pub(super) fn expiry_of_value(&self, value: &[u8]) -> Option<HybridTime> {
        self.rules.as_ref().filter(|rules| rules.has_expiry())?;
        self.expiry_of(&Item::decode(value).ok()?)
    }

    /// Whether the stored expiry of an encoded item had come while its attribute was in force.
    pub(super) fn confirms_past_expiry(&self, version: &Version, value: &[u8]) -> bool {
        let confirms = || {
            let (written_ms, expiry_ms) = (version.dot.time.wall().0, version.expires?.wall().0);
            let item = Item::decode(value).ok()?;
            Some(self.rules.as_ref()?.confirms_past_expiry(&item, written_ms, expiry_ms))
        };
        confirms() == Some(true)
    }

    /// The verdict with which a node has refused this edit before, if the latest state lists one.
    fn earlier_refusal(&self, waiting: &WaitingRequest) -> Option<Verdict> {
        let (latest, name) = (self.latest?, waiting.request.name?);
        let is_listed = |verdict: &Verdict| {
            matches!(latest.fate(verdict.refusal_of(name), HybridTime::ZERO), ChangeFate::Done(_))
        };
        [Verdict::ConditionFalse, Verdict::Unfit].into_iter().find(is_listed)
    }

    /// The report for an edit that an earlier attempt has made. `result` is the version that it has written, if the key
    /// still holds that. Items that are not known are never guessed.
    pub(super) fn recall(
        &self,
        task: &EditTask,
        call: ChangeName,
        result: Option<&Version>,
    ) -> Box<EditReport> {
        let returned = task.edit.returned;
        let held = || sibling(result?, self.value.as_ref()).ok();
        let new =
            if returned.new { held().or_else(|| self.witnessed(call, true)) } else { Some(None) };
        let old = if returned.old { self.witnessed(call, false) } else { Some(None) };
        let items = old.zip(new).map(|(old, new)| EditedItems { old, new, size_bytes: 0 });
        Box::new(EditReport { items, reason: String::new() })
    }

    /// The item that a call has written or replaced, if the latest state has it as its value or in its outbox. `Some(None)`: there was
    /// no item.
    fn witnessed(&self, call: ChangeName, is_new: bool) -> Option<Option<Sibling>> {
        let (latest, value) = (self.latest?, self.value.as_ref());
        let pair = latest.versions().last()?;
        let earlier = events_of(self.key, pair, value).into_iter().map(|it| it.event.old);
        earlier.chain(sibling(pair, value)).chain([None]).find(|item| {
            let fate = latest.fate(witness(call, is_new, item.as_ref()), HybridTime::ZERO);
            matches!(fate, ChangeFate::Done(_))
        })
    }
}

impl Verdict {
    /// The name under which a state lists that a change was refused with this verdict.
    pub(super) fn refusal_of(self, change: ChangeName) -> ChangeName {
        match self {
            Self::Unfit => change.of_refusal().of_refusal(),
            _ => change.of_refusal(),
        }
    }
}
