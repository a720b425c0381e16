//! Builds the new item from the old item and the new values, in time that is linear in their sizes.
//!
//! In all functions, the replacements are ascending by path, and agree in the steps before `depth`. These steps lead to
//! `old`. Each path has its parent in the old item.

use crate::projection::groups;
use crate::{AttributeValue, Item, Path, Step};

/// What an update leaves at a path.
pub(super) struct Replacement<'a> {
    pub(super) path: &'a Path,
    /// `None` removes the old value.
    pub(super) value: Option<AttributeValue>,
}

impl AsRef<[Step]> for Replacement<'_> {
    fn as_ref(&self) -> &[Step] {
        self.path.steps()
    }
}

pub(super) fn rewrite_members(old: &Item, replacements: &[Replacement], depth: usize) -> Item {
    let mut members = Vec::with_capacity(old.len() + replacements.len());
    let mut old = old.iter().peekable();
    let copy = |(name, value): (_, &AttributeValue)| (name, value.clone());
    for (step, group) in groups(replacements, depth) {
        let Step::Name(name) = step else { unreachable!("a map is the parent of names") };
        let name = name.as_str();
        members.extend(std::iter::from_fn(|| old.next_if(|member| member.0 < name)).map(copy));
        let former = old.next_if(|member| member.0 == name).map(|(_, value)| value);
        members.extend(rewrite(former, group, depth + 1).map(|value| (name, value)));
    }
    members.into_iter().chain(old.map(copy)).collect()
}

fn rewrite_elements(
    old: &[AttributeValue],
    replacements: &[Replacement],
    depth: usize,
) -> Vec<AttributeValue> {
    let mut elements = Vec::with_capacity(old.len() + replacements.len());
    let mut passed = 0;
    for (step, group) in groups(replacements, depth) {
        let Step::Index(index) = step else { unreachable!("a list is the parent of indexes") };
        let position = old.len().min(*index as usize);
        elements.extend_from_slice(&old[passed..position]);
        elements.extend(rewrite(old.get(position), group, depth + 1));
        passed = old.len().min(position + 1);
    }
    elements.extend_from_slice(&old[passed..]);
    elements
}

fn rewrite(
    old: Option<&AttributeValue>,
    replacements: &[Replacement],
    depth: usize,
) -> Option<AttributeValue> {
    match old {
        // Paths do not overlap, so a path that ends here is the only one.
        _ if replacements[0].path.steps().len() == depth => replacements[0].value.clone(),
        Some(AttributeValue::Map(map)) => Some(rewrite_members(map, replacements, depth).into()),
        Some(AttributeValue::List(list)) => {
            Some(rewrite_elements(list, replacements, depth).into())
        }
        _ => unreachable!("each path has its parent in the old item"),
    }
}
