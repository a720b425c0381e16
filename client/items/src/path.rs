//! Paths, which name an attribute or a part of one, such as `address.lines[0]`.

use std::collections::BTreeSet;
use std::fmt;

use crate::limits::excerpt;
use crate::{AttributeValue, Item};

/// The way from an item to a value. The first step is the name of an attribute.
///
/// A path sorts directly before the paths that continue it. It is displayed as in DynamoDB's messages:
/// `[address, lines, [0]]`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Path(Vec<Step>);

/// A step of a [`Path`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Step {
    /// To an attribute of an item, or to a member of a map.
    Name(String),
    /// To an element of a list. The first element has the index 0.
    Index(u32),
}

/// Why two paths cannot be in one update or one projection. The texts are DynamoDB's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PathsError {
    /// The paths are equal, or one continues the other.
    #[error("Two document paths overlap with each other; {REWRITE}; path one: {0}, path two: {1}")]
    Overlap(Path, Path),
    /// One path takes a value for a map, and the other takes it for a list.
    #[error("Two document paths conflict with each other; {REWRITE}; path one: {0}, path two: {1}")]
    Conflict(Path, Path),
}

const REWRITE: &str = "must remove or rewrite one of these paths";

impl Path {
    /// The path to an attribute. The name is taken as it is, also if it contains a dot.
    pub fn new(attribute: impl Into<String>) -> Self {
        Self(vec![Step::Name(attribute.into())])
    }

    /// Continues the path to a member of a map.
    #[must_use]
    pub fn member(mut self, name: impl Into<String>) -> Self {
        self.0.push(Step::Name(name.into()));
        self
    }

    /// Continues the path to an element of a list.
    #[must_use]
    pub fn element(mut self, index: u32) -> Self {
        self.0.push(Step::Index(index));
        self
    }

    /// The name of the attribute with which the path begins.
    pub fn attribute(&self) -> &str {
        match &self.0[0] {
            Step::Name(name) => name,
            Step::Index(_) => unreachable!("a path begins with a name"),
        }
    }

    /// All steps: at least one.
    pub fn steps(&self) -> &[Step] {
        &self.0
    }

    /// The value at this path. `None` if a step finds nothing, or does not fit the type of a value.
    pub fn find<'a>(&self, item: &'a Item) -> Option<&'a AttributeValue> {
        self.0[1..].iter().try_fold(item.get(self.attribute())?, |value, step| step.follow(value))
    }

    /// Whether the item has the map or the list in which the path ends.
    pub(crate) fn has_parent_in(&self, item: &Item) -> bool {
        let [_, middle @ .., last] = &self.0[..] else { return true };
        let first = item.get(self.attribute());
        let parent =
            first.and_then(|first| middle.iter().try_fold(first, |value, step| step.follow(value)));
        matches!(
            (parent, last),
            (Some(AttributeValue::Map(_)), Step::Name(_))
                | (Some(AttributeValue::List(_)), Step::Index(_))
        )
    }

    /// `None` unless the first step is a name.
    pub(crate) fn from_steps(steps: Vec<Step>) -> Option<Self> {
        matches!(steps.first(), Some(Step::Name(_))).then_some(Self(steps))
    }

    /// The first steps in which two paths differ. `None` if the paths overlap.
    fn fork<'a>(&'a self, other: &'a Self) -> Option<(&'a Step, &'a Step)> {
        self.0.iter().zip(&other.0).find(|(left, right)| left != right)
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.fork(other).is_none()
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        matches!(
            self.fork(other),
            Some((Step::Name(_), Step::Index(_)) | (Step::Index(_), Step::Name(_)))
        )
    }
}

impl Step {
    pub(crate) fn follow<'a>(&self, value: &'a AttributeValue) -> Option<&'a AttributeValue> {
        match (self, value) {
            (Self::Name(name), AttributeValue::Map(map)) => map.get(name),
            (Self::Index(index), AttributeValue::List(list)) => list.get(*index as usize),
            _ => None,
        }
    }
}

/// Checks that no two paths overlap, and then that no two conflict.
pub(crate) fn check_disjoint(paths: &[&Path]) -> Result<(), PathsError> {
    if let Some((one, two)) = first_pair(paths, Path::overlaps) {
        return Err(PathsError::Overlap(one, two));
    }
    first_pair(paths, Path::conflicts_with)
        .map_or(Ok(()), |(one, two)| Err(PathsError::Conflict(one, two)))
}

/// The first path that clashes with an earlier one, and before it the first of those earlier paths.
fn first_pair(paths: &[&Path], clash: fn(&Path, &Path) -> bool) -> Option<(Path, Path)> {
    // The earlier paths do not clash with each other. So if one of them clashes with a path, a neighbour of that path
    // in the sorted order does. Comparing all pairs would take quadratic time.
    let mut earlier = BTreeSet::<&Path>::new();
    for &path in paths {
        let before = earlier.range::<&Path, _>(..path).next_back();
        let after = earlier.range::<&Path, _>(path..).next();
        if before.into_iter().chain(after).any(|neighbour| clash(neighbour, path)) {
            let &first = paths.iter().find(|other| clash(other, path))?;
            return Some((first.clone(), path.clone()));
        }
        earlier.insert(path);
    }
    None
}

impl fmt::Display for Path {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let steps = self.0.iter().map(|step| match step {
            Step::Name(name) => excerpt(name),
            Step::Index(index) => format!("[{index}]"),
        });
        write!(out, "[{}]", steps.collect::<Vec<_>>().join(", "))
    }
}

impl AsRef<[Step]> for Path {
    fn as_ref(&self) -> &[Step] {
        &self.0
    }
}
