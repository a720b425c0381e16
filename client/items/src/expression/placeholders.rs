//! The placeholders of a request: checks them, replaces them, and remembers which of them are used.

use std::collections::BTreeMap;

use super::syntax::{Notes, WrittenStep};
use super::tokens::is_in_word;
use super::{ExpressionFault, PlaceholderError};
use crate::json::UncheckedValues;
use crate::limits::{LEVELS_MAX, PLACEHOLDER_BYTES_MAX, SUBSTITUTED_BYTES_MAX, excerpt};
use crate::value::check_name;
use crate::{AttributeValue, Path, Step, ValueError};

const NAMES: &str = "ExpressionAttributeNames";
const VALUES: &str = "ExpressionAttributeValues";

pub(super) struct Placeholders {
    names: BTreeMap<String, Entry<String>>,
    values: BTreeMap<String, Entry<AttributeValue>>,
    /// The size of the names and values in the tree of the current expression.
    substituted_bytes: usize,
}

struct Entry<T> {
    contents: T,
    is_used: bool,
}

impl Placeholders {
    pub(super) fn new(
        names: Option<BTreeMap<String, String>>,
        values: Option<UncheckedValues>,
    ) -> Result<Self, PlaceholderError> {
        let names_bytes = names.as_ref().map_or(Ok(0), check_names)?;
        if let Some(values) = &values {
            check_values(values, SUBSTITUTED_BYTES_MAX - names_bytes)?;
        }
        Ok(Self {
            names: unused(names.unwrap_or_default()),
            values: unused(values.map(|unchecked| unchecked.values).unwrap_or_default()),
            substituted_bytes: 0,
        })
    }

    pub(super) fn begin_expression(&mut self) {
        self.substituted_bytes = 0;
    }

    /// Checks that all names of an expression are defined, and then that all its values are.
    pub(super) fn check_defined(&self, notes: &Notes) -> Result<(), ExpressionFault> {
        if let Some(&name) =
            notes.name_placeholders.iter().find(|&&key| !self.names.contains_key(key))
        {
            return Err(ExpressionFault::UndefinedName(name.to_owned()));
        }
        let value = notes.value_placeholders.iter().find(|&&key| !self.values.contains_key(key));
        value.map_or(Ok(()), |&value| Err(ExpressionFault::UndefinedValue(value.to_owned())))
    }

    pub(super) fn path(&mut self, written: &[WrittenStep]) -> Result<Path, ExpressionFault> {
        let steps: Vec<_> = written.iter().map(|step| self.step(step)).collect::<Result<_, _>>()?;
        if steps.len() > LEVELS_MAX {
            return Err(ExpressionFault::PathTooLong(steps.len()));
        }
        Ok(Path::from_steps(steps).expect("the grammar begins a path with a name"))
    }

    pub(super) fn value(&mut self, placeholder: &str) -> Result<AttributeValue, ExpressionFault> {
        let value = take(&mut self.values, placeholder)
            .ok_or_else(|| ExpressionFault::UndefinedValue(placeholder.to_owned()))?;
        self.charge(value.size_bytes())?;
        Ok(value)
    }

    pub(super) fn charge(&mut self, size_bytes: usize) -> Result<(), ExpressionFault> {
        self.substituted_bytes += size_bytes;
        if self.substituted_bytes > SUBSTITUTED_BYTES_MAX {
            return Err(ExpressionFault::TooLarge);
        }
        Ok(())
    }

    pub(super) fn check_all_used(&self) -> Result<(), PlaceholderError> {
        check_used(NAMES, &self.names)?;
        check_used(VALUES, &self.values)
    }

    fn step(&mut self, written: &WrittenStep) -> Result<Step, ExpressionFault> {
        let name = match *written {
            WrittenStep::Word(word) => word.to_owned(),
            WrittenStep::Placeholder(placeholder) => take(&mut self.names, placeholder)
                .ok_or_else(|| ExpressionFault::UndefinedName(placeholder.to_owned()))?,
            WrittenStep::Index(digits) => {
                let too_large = |_| ExpressionFault::IndexTooLarge(digits.to_owned());
                return digits.parse().map(Step::Index).map_err(too_large);
            }
        };
        self.charge(name.len())?;
        Ok(Step::Name(name))
    }
}

/// Returns the size of the names.
fn check_names(names: &BTreeMap<String, String>) -> Result<usize, PlaceholderError> {
    check_keys(NAMES, '#', names.keys().map(String::as_str))?;
    for (key, name) in names {
        check_name(name).map_err(|fault| match fault {
            ValueError::EmptyName => PlaceholderError::EmptyName(key.clone()),
            other => PlaceholderError::InvalidValue(NAMES, key.clone(), other),
        })?;
    }
    let size_bytes = names.iter().map(|(key, name)| key.len() + name.len()).sum();
    if size_bytes > SUBSTITUTED_BYTES_MAX {
        Err(PlaceholderError::TooLarge(NAMES))
    } else {
        Ok(size_bytes)
    }
}

fn check_values(unchecked: &UncheckedValues, allowed_bytes: usize) -> Result<(), PlaceholderError> {
    // If values were left out, so were their keys.
    if !unchecked.is_too_large {
        check_keys(VALUES, ':', unchecked.values.iter().map(|(key, _)| key))?;
    }
    if let Some((key, fault)) = &unchecked.fault {
        return Err(PlaceholderError::InvalidValue(VALUES, key.clone(), fault.clone()));
    }
    if unchecked.is_too_large || unchecked.values.size_bytes() > allowed_bytes {
        return Err(PlaceholderError::TooLarge(VALUES));
    }
    Ok(())
}

fn check_keys<'a>(
    parameter: &'static str,
    sign: char,
    keys: impl ExactSizeIterator<Item = &'a str>,
) -> Result<(), PlaceholderError> {
    if keys.len() == 0 {
        return Err(PlaceholderError::Empty(parameter));
    }
    for key in keys {
        if key.len() > PLACEHOLDER_BYTES_MAX {
            return Err(PlaceholderError::KeyTooLong(parameter, key.len()));
        }
        let word = key.strip_prefix(sign).unwrap_or_default();
        if word.is_empty() || !word.bytes().all(is_in_word) {
            return Err(PlaceholderError::MalformedKey(parameter, key.to_owned()));
        }
    }
    Ok(())
}

fn unused<T>(entries: impl IntoIterator<Item = (String, T)>) -> BTreeMap<String, Entry<T>> {
    entries.into_iter().map(|(key, contents)| (key, Entry { contents, is_used: false })).collect()
}

/// Copies what a placeholder stands for, and marks the placeholder as used.
fn take<T: Clone>(entries: &mut BTreeMap<String, Entry<T>>, placeholder: &str) -> Option<T> {
    let entry = entries.get_mut(placeholder)?;
    entry.is_used = true;
    Some(entry.contents.clone())
}

fn check_used<T>(
    parameter: &'static str,
    entries: &BTreeMap<String, Entry<T>>,
) -> Result<(), PlaceholderError> {
    let unused = entries.iter().filter(|(_, entry)| !entry.is_used).map(|(key, _)| key.as_str());
    match unused.collect::<Vec<_>>().join(", ") {
        keys if keys.is_empty() => Ok(()),
        keys => Err(PlaceholderError::Unused(parameter, excerpt(&keys))),
    }
}
