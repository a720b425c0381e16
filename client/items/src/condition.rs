//! Conditions on an item, for conditional writes and for filters.
//!
//! A condition is true or false for every item; evaluation never fails. A test of a missing attribute, or of a value
//! whose type does not fit, is false. Only `<>` is true then, because it is the negation of `=`.

use std::borrow::Cow;
use std::cmp::Ordering;

use memchr::memmem;

use crate::limits::WORK_BYTES_MAX;
use crate::{AttributeType, AttributeValue, Item, Path};

/// A condition, as a tree in which all placeholders are replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// `a = b`, `a < b` and so on.
    Compare(Operand, Comparator, Operand),
    /// `a BETWEEN low AND high`, which includes both bounds.
    Between(Operand, Operand, Operand),
    /// `a IN (b, c)`
    In(Operand, Vec<Operand>),
    /// `attribute_exists(path)`
    Exists(Path),
    /// `attribute_not_exists(path)`
    NotExists(Path),
    /// `attribute_type(a, type)`
    HasType(Operand, AttributeType),
    /// `begins_with(a, prefix)`, for strings and binary values.
    BeginsWith(Operand, Operand),
    /// `contains(a, part)`: a piece of a string or of a binary value, or an element of a set or a list.
    Contains(Operand, Operand),
    /// `NOT condition`
    Not(Box<Condition>),
    /// All of the conditions. True if there are none.
    And(Vec<Condition>),
    /// One of the conditions. False if there are none.
    Or(Vec<Condition>),
}

/// A condition is too costly for an item: see [`Condition::work_bytes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "The expression is too costly for an item of this size; use contains, size and comparisons between attributes less often"
)]
pub struct TooCostly;

/// What a [`Condition`] tests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operand {
    /// A value of the item.
    Path(Path),
    /// A value from the request.
    Value(AttributeValue),
    /// `size(path)`: the UTF-16 code units of a string, the bytes of a binary value, or the elements of a set, a list
    /// or a map. Other values have no size, and count as missing.
    Size(Path),
}

/// The operator of a comparison. Equality applies to all types, order only to strings, numbers and binary values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Comparator {
    // Encoded trees contain these numbers, so they never change.
    /// `=`
    Equal = 1,
    /// `<>`
    NotEqual = 2,
    /// `<`
    Less = 3,
    /// `<=`
    LessOrEqual = 4,
    /// `>`
    Greater = 5,
    /// `>=`
    GreaterOrEqual = 6,
}

impl Condition {
    /// Whether an item fulfils the condition. For an absent item, pass one without attributes, not its key.
    pub fn holds(&self, item: &Item) -> bool {
        match self {
            Self::Compare(left, comparator, right) => {
                both(left, right, item, |left, right| comparator.holds(left, right))
                    .unwrap_or(*comparator == Comparator::NotEqual)
            }
            Self::Between(subject, low, high) => {
                let is_at_most = |left: &_, right: &_| Comparator::LessOrEqual.holds(left, right);
                both(low, subject, item, is_at_most) == Some(true)
                    && both(subject, high, item, is_at_most) == Some(true)
            }
            Self::In(subject, list) => subject.evaluate(item).is_some_and(|subject| {
                list.iter().any(|operand| operand.evaluate(item).as_ref() == Some(&subject))
            }),
            Self::Exists(path) => path.find(item).is_some(),
            Self::NotExists(path) => path.find(item).is_none(),
            Self::HasType(subject, wanted) => {
                subject.evaluate(item).is_some_and(|value| value.attribute_type() == *wanted)
            }
            Self::BeginsWith(whole, prefix) => both(whole, prefix, item, begins_with) == Some(true),
            Self::Contains(whole, part) => both(whole, part, item, contains) == Some(true),
            Self::Not(inner) => !inner.holds(item),
            Self::And(parts) => parts.iter().all(|part| part.holds(item)),
            Self::Or(parts) => parts.iter().any(|part| part.holds(item)),
        }
    }

    /// A measure of the work of [`Condition::holds`] for an item of this size. A test that may read a whole attribute counts
    /// as the item. Any other test reads no more than the request has brought, and counts as a few bytes.
    ///
    /// # Errors
    /// [`TooCostly`] above [`WORK_BYTES_MAX`]. Nodes do not evaluate the condition then.
    pub fn work_bytes(&self, item_bytes: usize) -> Result<usize, TooCostly> {
        Some(self.work(item_bytes)).filter(|work| *work <= WORK_BYTES_MAX).ok_or(TooCostly)
    }

    fn work(&self, item_bytes: usize) -> usize {
        const TEST_BYTES: usize = 16;
        let of_pair = |left: &Operand, right: &Operand| match (left, right) {
            (Operand::Path(_), Operand::Path(_))
            | (Operand::Size(_), _)
            | (_, Operand::Size(_)) => item_bytes + TEST_BYTES,
            _ => TEST_BYTES,
        };
        match self {
            Self::Compare(left, _, right) | Self::BeginsWith(left, right) => of_pair(left, right),
            Self::Between(subject, low, high) => of_pair(subject, low) + of_pair(subject, high),
            Self::In(subject, list) => list.iter().map(|other| of_pair(subject, other)).sum(),
            Self::Contains(..) | Self::HasType(Operand::Size(_), _) => item_bytes + TEST_BYTES,
            Self::Exists(_) | Self::NotExists(_) | Self::HasType(..) => TEST_BYTES,
            Self::Not(inner) => inner.work(item_bytes),
            Self::And(parts) | Self::Or(parts) => parts.iter().map(|it| it.work(item_bytes)).sum(),
        }
    }

    /// All paths in the condition, from left to right.
    pub fn paths(&self) -> Vec<&Path> {
        let mut paths = Vec::new();
        let mut pending = vec![self];
        while let Some(condition) = pending.pop() {
            match condition {
                Self::Compare(left, _, right)
                | Self::BeginsWith(left, right)
                | Self::Contains(left, right) => {
                    paths.extend([left, right].into_iter().filter_map(Operand::path));
                }
                Self::Between(subject, low, high) => {
                    paths.extend([subject, low, high].into_iter().filter_map(Operand::path));
                }
                Self::In(subject, list) => {
                    paths.extend([subject].into_iter().chain(list).filter_map(Operand::path));
                }
                Self::Exists(path) | Self::NotExists(path) => paths.push(path),
                Self::HasType(subject, _) => paths.extend(subject.path()),
                Self::Not(inner) => pending.push(inner),
                Self::And(parts) | Self::Or(parts) => pending.extend(parts.iter().rev()),
            }
        }
        paths
    }
}

/// Tests the values of two operands. `None` if one of them is missing.
fn both(
    left: &Operand,
    right: &Operand,
    item: &Item,
    test: impl Fn(&AttributeValue, &AttributeValue) -> bool,
) -> Option<bool> {
    Some(test(&*left.evaluate(item)?, &*right.evaluate(item)?))
}

fn begins_with(whole: &AttributeValue, prefix: &AttributeValue) -> bool {
    use AttributeValue::{Binary, String};
    match (whole, prefix) {
        (String(whole), String(prefix)) => whole.starts_with(prefix),
        (Binary(whole), Binary(prefix)) => whole.starts_with(prefix),
        _ => false,
    }
}

fn contains(whole: &AttributeValue, part: &AttributeValue) -> bool {
    use AttributeValue::{Binary, BinarySet, List, Number, NumberSet, String, StringSet};
    match (whole, part) {
        (String(whole), String(part)) => whole.contains(part),
        (Binary(whole), Binary(part)) => memmem::find(whole, part).is_some(),
        (StringSet(set), String(element)) => set.contains(element),
        (NumberSet(set), Number(element)) => set.contains(element),
        (BinarySet(set), Binary(element)) => set.contains(element),
        (List(list), element) => list.contains(element),
        _ => false,
    }
}

impl Operand {
    fn evaluate<'a>(&'a self, item: &'a Item) -> Option<Cow<'a, AttributeValue>> {
        match self {
            Self::Path(path) => path.find(item).map(Cow::Borrowed),
            Self::Value(value) => Some(Cow::Borrowed(value)),
            Self::Size(path) => size_of(path.find(item)?).map(Cow::Owned),
        }
    }

    fn path(&self) -> Option<&Path> {
        match self {
            Self::Path(path) | Self::Size(path) => Some(path),
            Self::Value(_) => None,
        }
    }
}

/// The result of the function `size`.
pub(crate) fn size_of(value: &AttributeValue) -> Option<AttributeValue> {
    let size = match value {
        AttributeValue::String(text) if text.is_ascii() => text.len(),
        AttributeValue::String(text) => text.encode_utf16().count(),
        AttributeValue::Binary(bytes) => bytes.len(),
        AttributeValue::List(list) => list.len(),
        AttributeValue::Map(map) => map.len(),
        AttributeValue::StringSet(set) => set.elements().len(),
        AttributeValue::NumberSet(set) => set.elements().len(),
        AttributeValue::BinarySet(set) => set.elements().len(),
        AttributeValue::Number(_) | AttributeValue::Bool(_) | AttributeValue::Null => return None,
    };
    Some((size as u64).into())
}

impl Comparator {
    pub(crate) const ALL: [Self; 6] = [
        Self::Equal,
        Self::NotEqual,
        Self::Less,
        Self::LessOrEqual,
        Self::Greater,
        Self::GreaterOrEqual,
    ];

    /// The operator as it is written in an expression.
    pub fn symbol(self) -> &'static str {
        match self {
            Self::Equal => "=",
            Self::NotEqual => "<>",
            Self::Less => "<",
            Self::LessOrEqual => "<=",
            Self::Greater => ">",
            Self::GreaterOrEqual => ">=",
        }
    }

    fn holds(self, left: &AttributeValue, right: &AttributeValue) -> bool {
        let is_wanted = match self {
            Self::Equal => return left == right,
            Self::NotEqual => return left != right,
            Self::Less => Ordering::is_lt,
            Self::LessOrEqual => Ordering::is_le,
            Self::Greater => Ordering::is_gt,
            Self::GreaterOrEqual => Ordering::is_ge,
        };
        left.compare(right).is_some_and(is_wanted)
    }
}
