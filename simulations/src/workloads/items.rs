//! Operations in a table with a schema, and a model of the items that they write.
//!
//! Each item has a **trail**: the number of the operation that has put it, and of each update since. So an item that is
//! read shows the order of these operations, and the model can compute all its other attributes from the trail.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_core::random::Random;
use quoit_items::{
    Action, AttributeValue, Comparator, Condition, Item, Number, Operand, Path, Term, Update,
};
use quoit_protocol::edit::{EditAction, ItemEdit, ReturnedItems};
use quoit_ring::{SchemaKey, SchemaKeyType, SchemaKeys, TableSchema};

/// Number of keys. They are in two partitions.
pub(crate) const KEYS: u32 = 12;
/// The name of the table.
pub(crate) const TABLE: &str = "items";
/// The attributes by which items may expire. Each item has both, or none.
pub(crate) const EXPIRY_ATTRIBUTES: [&str; 2] = ["first_end", "second_end"];
/// Size of the attribute that makes an item an out-of-line value.
const PADDING_BYTES: usize = 66_000;
/// Times of expiry that no wrong clock reaches, in milliseconds since 1970.
const FAR_MS: [u64; 2] = [10_000_000_000_000, 20_000_000_000_000];

/// Kinds of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ItemAction {
    /// An SDK makes a call, in as many attempts as it needs.
    Call(Call),
    /// A native client writes or deletes the item.
    Write {
        /// Whether the item is deleted.
        deletes: bool,
        /// Whether the client may send the write several times.
        is_idempotent: bool,
    },
    /// A native client writes a value that is no item.
    WriteNoItem,
    /// Reads the item.
    Get,
    /// Reads a page of the item's partition.
    Scan {
        /// The direction.
        is_descending: bool,
    },
    /// Makes one of two attributes the expiry attribute, or none.
    SetExpiry(Option<u8>),
    /// A gateway forgets all calls, while their edits go on.
    Forget,
}

/// An edit as a plan has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Call {
    /// What the edit does.
    pub effect: Effect,
    /// Its condition.
    pub guard: Guard,
    /// Whether the item is larger than 64 KiB afterwards; `None` if an update keeps the size.
    pub is_large: Option<bool>,
    /// Whether the call asks for the old item, also after a false condition.
    pub returns_old: bool,
    /// Whether the call asks for the new item.
    pub returns_new: bool,
}

/// What a change does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Replaces the item.
    Put,
    /// Deletes the item.
    Delete,
    /// `ADD count 1`, which creates an absent item.
    Add,
    /// `SET count = count + 1`, which does not fit an absent item.
    Increase,
}

/// The condition of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guard {
    /// No condition.
    Always,
    /// There is no item.
    Absent,
    /// There is an item.
    Present,
    /// The operation with this number has written the item last. In a plan it stands for the writer that was seen last.
    Writer(u32),
}

/// What the operations of a key are like.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Usage {
    /// Only updates. The last trail shows every call that has ever taken effect.
    Counter,
    /// Conditional puts and deletes.
    Lock,
    /// Mostly plain writes, which cut the key's list of changes.
    Plain,
    /// All operations.
    Mixed,
    /// All operations, with items that expire within seconds.
    Fleeting,
}

impl Usage {
    fn of(key: u32) -> Self {
        [Self::Counter, Self::Plain, Self::Lock, Self::Mixed, Self::Mixed, Self::Fleeting]
            [key as usize % 6]
    }
}

/// Whether the items of a key expire during a run.
pub(crate) fn is_fleeting(key: u32) -> bool {
    Usage::of(key) == Usage::Fleeting
}

/// Draws the next operation for a key.
pub(crate) fn action(key: u32, has_large_items: bool, random: &mut Random) -> ItemAction {
    let (usage, mut either) = (Usage::of(key), || random.below(2) == 0);
    let (one, other) = (either(), either());
    let takes_plain_writes = !matches!(usage, Usage::Counter | Usage::Lock);
    match random.below(100) {
        0..28 => ItemAction::Get,
        28..35 => ItemAction::Scan { is_descending: one },
        35 => ItemAction::WriteNoItem,
        36..41 if takes_plain_writes => {
            ItemAction::Write { deletes: one && other, is_idempotent: random.below(2) == 0 }
        }
        _ => {
            let (effect, guard) = draw_change(usage, random);
            let is_plain = usage == Usage::Plain && guard == Guard::Always;
            let is_large = match random.below(12) {
                0 if has_large_items => Some(true),
                0..4 => Some(false),
                _ => None,
            };
            let returns_old = one && !is_plain;
            ItemAction::Call(Call { effect, guard, is_large, returns_old, returns_new: other })
        }
    }
}

fn draw_change(usage: Usage, random: &mut Random) -> (Effect, Guard) {
    use Effect::{Add, Delete, Increase, Put};
    use Guard::{Absent, Always, Present, Writer};
    let choices: &[(Effect, Guard)] = match usage {
        Usage::Counter => &[(Add, Always), (Add, Always), (Increase, Always), (Add, Writer(0))],
        Usage::Lock => &[(Put, Absent), (Put, Writer(0)), (Delete, Writer(0)), (Increase, Always)],
        Usage::Plain => &[(Put, Always), (Put, Always), (Delete, Always), (Add, Always)],
        Usage::Mixed | Usage::Fleeting => &[
            (Put, Always),
            (Put, Absent),
            (Put, Writer(0)),
            (Delete, Always),
            (Delete, Present),
            (Add, Always),
            (Add, Always),
            (Add, Present),
            (Increase, Always),
        ],
    };
    choices[random.below(choices.len() as u64) as usize]
}

/// The schema with which the table is created.
pub(crate) fn schema() -> TableSchema {
    let key = |name| SchemaKey::new(name, SchemaKeyType::String);
    let keys = SchemaKeys { partition: key("partition"), sort: Some(key("sort")) };
    let mut schema = TableSchema::new(TABLE, keys);
    schema.expiry_attribute = Some(EXPIRY_ATTRIBUTES[0].to_owned());
    schema.created_by = (1, 1);
    schema
}

/// A change of an item, with all that was left open in its plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Intent {
    pub(crate) id: u32,
    pub(crate) key: u32,
    pub(crate) call: Call,
    /// The values of the expiry attributes, in milliseconds since 1970; `None` if the change sets none.
    ends_ms: Option<[u64; 2]>,
}

impl Intent {
    /// The change that an operation makes at the wall clock time `now_ms`.
    pub(crate) fn new(id: u32, key: u32, call: Call, now_ms: u64) -> Self {
        let number = u64::from(id);
        let ends_ms = match is_fleeting(key) {
            true => [now_ms + number * 37 % 900, now_ms + number * 53 % 3_000],
            false => FAR_MS.map(|far_ms| far_ms + number),
        };
        Self { id, key, call, ends_ms: (!id.is_multiple_of(4)).then_some(ends_ms) }
    }

    /// Whether the new item continues the trail of the old one.
    pub(crate) fn is_update(&self) -> bool {
        matches!(self.call.effect, Effect::Add | Effect::Increase)
    }

    /// The value that a put writes; `None` for other changes.
    pub(crate) fn value(&self) -> Option<Bytes> {
        let encoded = || item_after(self.key, &[self]).encode().expect("the item is valid").into();
        (self.call.effect == Effect::Put).then(encoded)
    }

    /// The edit that a gateway sends.
    pub(crate) fn edit(&self) -> ItemEdit {
        let writer = || Path::new("writer");
        let condition = match self.call.guard {
            Guard::Always => None,
            Guard::Absent => Some(Condition::NotExists(writer())),
            Guard::Present => Some(Condition::Exists(writer())),
            Guard::Writer(id) => Some(Condition::Compare(
                Operand::Path(writer()),
                Comparator::Equal,
                Operand::Value(number(id)),
            )),
        };
        let action = match self.value() {
            Some(item) => EditAction::Put { item, checksum: 0 },
            None if self.is_update() => {
                EditAction::Update(self.update().encode().expect("the update is valid").into())
            }
            None => EditAction::Delete,
        };
        let Call { returns_old: old, returns_new: new, .. } = self.call;
        ItemEdit {
            condition: condition.map(|it| it.encode().expect("the condition is valid").into()),
            action,
            returned: ReturnedItems { old, new, old_if_false: old },
        }
    }

    fn update(&self) -> Update {
        let set = |name: &str, value| Action::Set(Path::new(name), Term::Value(value));
        let list = |values| Box::new(Term::Value(AttributeValue::List(values)));
        let trail = Box::new(Term::IfNotExists(Path::new("trail"), list(Vec::new())));
        let count = Path::new("count");
        let mut actions = vec![
            set("writer", number(self.id)),
            Action::Set(Path::new("trail"), Term::ListAppend(trail, list(vec![number(self.id)]))),
            match self.call.effect {
                Effect::Increase => {
                    let (old, one) = (Term::Path(count.clone()), Term::Value(number(1)));
                    Action::Set(count, Term::Plus(Box::new(old), Box::new(one)))
                }
                _ => Action::Add(count, number(1)),
            },
        ];
        actions.extend(self.call.is_large.map(|is_large| match is_large {
            true => set("padding", padding()),
            false => Action::Remove(Path::new("padding")),
        }));
        let ends = EXPIRY_ATTRIBUTES.into_iter().zip(self.ends_ms.into_iter().flatten());
        actions.extend(ends.map(|(name, end_ms)| set(name, seconds(end_ms))));
        Update::new(actions).expect("the paths differ")
    }
}

/// The trail of an item; `None` if it has none.
pub(crate) fn trail_of(item: &Item) -> Option<Vec<u32>> {
    let AttributeValue::List(values) = item.get("trail")? else { return None };
    let id_of = |value: &AttributeValue| match value {
        AttributeValue::Number(id) => id.to_string().parse().ok(),
        _ => None,
    };
    values.iter().map(id_of).collect()
}

/// The operation that has written an encoded item last; `None` if the value is no item of a run.
pub(crate) fn writer_of(value: &[u8]) -> Option<u32> {
    trail_of(&Item::decode(value).ok()?)?.pop()
}

/// The values of the expiry attributes after these changes, in milliseconds since 1970.
pub(crate) fn ends_after(changes: &[&Intent]) -> Option<[u64; 2]> {
    changes.iter().rev().find_map(|change| change.ends_ms)
}

/// The item after these changes, of which the first is a put or has found no item.
pub(crate) fn item_after(key: u32, changes: &[&Intent]) -> Item {
    let text = |bytes: &[u8]| AttributeValue::String(String::from_utf8_lossy(bytes).into_owned());
    let key = super::key(key);
    let trail = changes.iter().map(|change| number(change.id)).collect();
    let mut attributes = BTreeMap::from([
        ("partition", text(&key.partition)),
        ("sort", text(&key.sort)),
        ("trail", AttributeValue::List(trail)),
        ("count", number(changes.len() as u32)),
    ]);
    attributes.extend(changes.last().map(|last| ("writer", number(last.id))));
    if changes.iter().rev().find_map(|change| change.call.is_large) == Some(true) {
        attributes.insert("padding", padding());
    }
    let ends = ends_after(changes).into_iter().flatten();
    attributes.extend(EXPIRY_ATTRIBUTES.into_iter().zip(ends.map(seconds)));
    attributes.into_iter().collect()
}

fn number(value: u32) -> AttributeValue {
    AttributeValue::Number(value.into())
}

fn seconds(time_ms: u64) -> AttributeValue {
    let text = format!("{}.{:03}", time_ms / 1_000, time_ms % 1_000);
    AttributeValue::Number(text.parse::<Number>().expect("the text is a number"))
}

fn padding() -> AttributeValue {
    AttributeValue::Binary(vec![7; PADDING_BYTES])
}
