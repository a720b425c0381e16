//! Updates, which compute a new item from the old one.
//!
//! All paths of an update, with their list indexes, refer to the old item. So the order of the actions has no effect on
//! the result: `SET a = b, b = a` exchanges two values. An update first computes the new value for each path
//! (`evaluation`), and then builds the new item in one pass (`rewriting`).

use crate::path::check_disjoint;
use crate::projection::select_members;
use crate::{AttributeValue, Item, KeyError, NumberError, Path, PathsError, ValueError};

mod evaluation;
mod rewriting;

use evaluation::Evaluation;
use rewriting::{Replacement, rewrite_members};

/// Actions whose paths neither overlap nor conflict. The default has none, and only creates an absent item.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Update {
    actions: Vec<Action>,
    /// Whether the actions came from `AttributeUpdates`, for which DynamoDB words one error differently.
    is_legacy: bool,
}

/// A part of an [`Update`]. The map or the list in which its path ends must exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// `SET path = term`. Values for indexes beyond the end of a list are appended, in the order of these indexes.
    Set(Path, Term),
    /// `REMOVE path`. Later elements of a list move forward.
    Remove(Path),
    /// `ADD path value`: adds to a number or a set, or sets a missing value. It also appends a list to a list, which
    /// only `AttributeUpdates` can request.
    Add(Path, AttributeValue),
    /// `DELETE path set`: takes elements out of a set. A set that becomes empty is removed.
    Delete(Path, AttributeValue),
}

/// The right side of a `SET`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Term {
    /// A value of the old item, which must exist.
    Path(Path),
    /// A value from the request.
    Value(AttributeValue),
    /// `if_not_exists(path, fallback)`
    IfNotExists(Path, Box<Term>),
    /// `list_append(a, b)`
    ListAppend(Box<Term>, Box<Term>),
    /// `a + b`
    Plus(Box<Term>, Box<Term>),
    /// `a - b`
    Minus(Box<Term>, Box<Term>),
}

/// Why an update cannot be applied to an item. The item stays as it is. DynamoDB answers with a `ValidationException`
/// and this text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UpdateError {
    /// An action changes a key attribute.
    #[error(transparent)]
    Key(KeyError),
    /// A term reads a value that the item does not have.
    #[error("The provided expression refers to an attribute that does not exist in the item")]
    MissingOperand,
    /// A value has a type that its operator or action does not take.
    #[error("An operand in the update expression has an incorrect data type")]
    WrongType,
    /// Like [`UpdateError::WrongType`], for `AttributeUpdates`.
    #[error("Type mismatch for attribute to update")]
    LegacyWrongType,
    /// The item lacks the map or the list in which the path of an action ends.
    #[error("The document path provided in the update expression is invalid for update")]
    InvalidPath,
    /// A sum or a difference is out of range.
    #[error(transparent)]
    Number(#[from] NumberError),
    /// The new item would be larger than [`ITEM_BYTES_MAX`](crate::limits::ITEM_BYTES_MAX).
    #[error("Item size to update has exceeded the maximum allowed size")]
    TooLarge,
    /// The new item would be too deep, or have an invalid name.
    #[error(transparent)]
    InvalidItem(ValueError),
}

impl Update {
    /// The update with these actions.
    pub fn new(actions: Vec<Action>) -> Result<Self, PathsError> {
        check_disjoint(&actions.iter().map(Action::path).collect::<Vec<_>>())?;
        Ok(Self::of_disjoint(actions))
    }

    /// The actions, in the order of the request.
    pub fn actions(&self) -> &[Action] {
        &self.actions
    }

    /// Whether the update only takes something away. DynamoDB creates no item for such an update, although it does for an
    /// update without actions.
    pub fn only_removes(&self) -> bool {
        let removes = |action: &Action| matches!(action, Action::Remove(_) | Action::Delete(..));
        !self.actions.is_empty() && self.actions.iter().all(removes)
    }

    /// Computes the new item, which is within all limits. `key` has the key attributes, which no action may change. If
    /// there is no old item, the update begins with `key`.
    pub fn apply(&self, key: &Item, old: Option<&Item>) -> Result<Item, UpdateError> {
        let mut changed = self.actions.iter().map(|action| action.path().attribute());
        if let Some(name) = changed.find(|name| key.get(name).is_some()) {
            return Err(UpdateError::Key(KeyError::Updated(name.to_owned())));
        }
        let item = old.unwrap_or(key);
        let mut replacements =
            self.replacements(item, old.is_none()).map_err(|error| match error {
                UpdateError::WrongType if self.is_legacy => UpdateError::LegacyWrongType,
                // DynamoDB calls it an overflow if a sum has too many digits.
                UpdateError::Number(NumberError::TooManyDigits) => NumberError::Overflow.into(),
                other => other,
            })?;
        replacements.sort_unstable_by_key(|replacement| replacement.path);
        let new = rewrite_members(item, &replacements, 0);
        match new.check() {
            Ok(()) => Ok(new),
            Err(ValueError::TooLarge) => Err(UpdateError::TooLarge),
            Err(other) => Err(UpdateError::InvalidItem(other)),
        }
    }

    /// The parts of an item at the paths of the actions. Pass the old item for `UPDATED_OLD`, and the new item for
    /// `UPDATED_NEW`. DynamoDB leaves an empty result out of its answer.
    pub fn updated_parts(&self, item: &Item) -> Item {
        let mut paths: Vec<_> = self.actions.iter().map(Action::path).collect();
        paths.sort_unstable();
        select_members(item, &paths, 0)
    }

    /// The caller has made sure that the paths neither overlap nor conflict.
    pub(crate) fn of_disjoint(actions: Vec<Action>) -> Self {
        Self { actions, is_legacy: false }
    }

    pub(crate) fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    pub(crate) fn into_legacy(self) -> Self {
        Self { is_legacy: true, ..self }
    }

    fn replacements<'a>(
        &'a self,
        item: &'a Item,
        is_absent: bool,
    ) -> Result<Vec<Replacement<'a>>, UpdateError> {
        let mut evaluation = Evaluation::new(item);
        let mut replacements = Vec::with_capacity(self.actions.len());
        // DynamoDB reports a faulty term before a faulty path.
        let mut has_invalid_path = false;
        for action in &self.actions {
            let (path, value) = (action.path(), evaluation.new_value(action)?);
            if path.has_parent_in(item) {
                replacements.push(Replacement { path, value });
            } else {
                // DynamoDB lets `REMOVE a.b` pass if the whole item is absent, but not if only `a` is.
                has_invalid_path |= !(is_absent && matches!(action, Action::Remove(_)));
            }
        }
        if has_invalid_path { Err(UpdateError::InvalidPath) } else { Ok(replacements) }
    }
}

impl Action {
    /// The path that the action changes.
    pub fn path(&self) -> &Path {
        match self {
            Self::Set(path, _)
            | Self::Remove(path)
            | Self::Add(path, _)
            | Self::Delete(path, _) => path,
        }
    }
}
