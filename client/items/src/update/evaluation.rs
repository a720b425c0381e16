//! Computes the value that an action leaves at its path.

use super::{Action, Term, UpdateError};
use crate::limits::ITEM_BYTES_MAX;
use crate::{AttributeValue, Item, Number, NumberError};

/// Maximum size of the values that the terms of one update copy. Without a limit, a short update could copy a large
/// attribute a thousand times before the size of the result is checked. Copies become part of the new item, apart from
/// the few bytes of summands and of the headers of lists, so the limit refuses no update whose result would fit.
const COPIED_BYTES_MAX: usize = 2 * ITEM_BYTES_MAX;

type Evaluated = Result<AttributeValue, UpdateError>;

pub(super) struct Evaluation<'a> {
    old: &'a Item,
    copied_bytes: usize,
}

impl<'a> Evaluation<'a> {
    pub(super) fn new(old: &'a Item) -> Self {
        Self { old, copied_bytes: 0 }
    }

    /// `None` if the action leaves no value.
    pub(super) fn new_value(
        &mut self,
        action: &Action,
    ) -> Result<Option<AttributeValue>, UpdateError> {
        match action {
            Action::Set(_, term) => self.term(term).map(Some),
            Action::Remove(_) => Ok(None),
            Action::Add(path, value) => add(path.find(self.old), value).map(Some),
            Action::Delete(path, value) => delete(path.find(self.old), value),
        }
    }

    fn term(&mut self, term: &Term) -> Evaluated {
        match term {
            Term::Path(path) => self.copy(path.find(self.old)),
            Term::Value(value) => self.copy(Some(value)),
            Term::IfNotExists(path, fallback) => match path.find(self.old) {
                None => self.term(fallback),
                found => self.copy(found),
            },
            Term::ListAppend(left, right) => self.append(left, right),
            Term::Plus(left, right) => self.calculate(left, right, Number::plus),
            Term::Minus(left, right) => self.calculate(left, right, Number::minus),
        }
    }

    fn copy(&mut self, value: Option<&AttributeValue>) -> Evaluated {
        let value = value.ok_or(UpdateError::MissingOperand)?;
        self.copied_bytes += value.size_bytes();
        if self.copied_bytes > COPIED_BYTES_MAX {
            return Err(UpdateError::TooLarge);
        }
        Ok(value.clone())
    }

    fn append(&mut self, left: &Term, right: &Term) -> Evaluated {
        let mut list = into_list(self.term(left))?;
        list.append(&mut into_list(self.term(right))?);
        Ok(list.into())
    }

    fn calculate(
        &mut self,
        left: &Term,
        right: &Term,
        operation: fn(Number, Number) -> Result<Number, NumberError>,
    ) -> Evaluated {
        let left = into_number(self.term(left))?;
        Ok(operation(left, into_number(self.term(right))?)?.into())
    }
}

fn into_list(value: Evaluated) -> Result<Vec<AttributeValue>, UpdateError> {
    match value? {
        AttributeValue::List(list) => Ok(list),
        _ => Err(UpdateError::WrongType),
    }
}

fn into_number(value: Evaluated) -> Result<Number, UpdateError> {
    match value? {
        AttributeValue::Number(number) => Ok(number),
        _ => Err(UpdateError::WrongType),
    }
}

fn add(old: Option<&AttributeValue>, value: &AttributeValue) -> Evaluated {
    use AttributeValue::{BinarySet, List, Number, NumberSet, StringSet};
    Ok(match (old, value) {
        (None, Number(_) | StringSet(_) | NumberSet(_) | BinarySet(_) | List(_)) => value.clone(),
        (Some(Number(old)), Number(summand)) => old.plus(*summand)?.into(),
        (Some(StringSet(old)), StringSet(more)) => old.union(more).into(),
        (Some(NumberSet(old)), NumberSet(more)) => old.union(more).into(),
        (Some(BinarySet(old)), BinarySet(more)) => old.union(more).into(),
        (Some(List(old)), List(more)) => [&old[..], more].concat().into(),
        _ => return Err(UpdateError::WrongType),
    })
}

fn delete(
    old: Option<&AttributeValue>,
    value: &AttributeValue,
) -> Result<Option<AttributeValue>, UpdateError> {
    use AttributeValue::{BinarySet, NumberSet, StringSet};
    Ok(match (old, value) {
        (None, StringSet(_) | NumberSet(_) | BinarySet(_)) => None,
        (Some(StringSet(old)), StringSet(unwanted)) => old.difference(unwanted).map(StringSet),
        (Some(NumberSet(old)), NumberSet(unwanted)) => old.difference(unwanted).map(NumberSet),
        (Some(BinarySet(old)), BinarySet(unwanted)) => old.difference(unwanted).map(BinarySet),
        _ => return Err(UpdateError::WrongType),
    })
}
