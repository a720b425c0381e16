//! Sets of strings, numbers or binary values.

/// A set that is not empty, in ascending order.
// A sorted vector, because a tree would take hundreds of bytes for a set of one element.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Set<T>(Vec<T>);

impl<T: Ord> Set<T> {
    /// The set of these elements, which may be repeated. `None` if there are none.
    pub fn new(elements: impl IntoIterator<Item = T>) -> Option<Self> {
        let mut elements: Vec<T> = elements.into_iter().collect();
        // The stable sort merges sorted runs in linear time, which `union` relies on.
        elements.sort();
        elements.dedup();
        Self::from_ascending(elements)
    }

    /// The elements, in ascending order.
    pub fn elements(&self) -> &[T] {
        &self.0
    }

    /// Whether the set has this element.
    pub fn contains(&self, element: &T) -> bool {
        self.0.binary_search(element).is_ok()
    }

    /// `None` unless there are elements, and each is greater than the one before.
    pub(crate) fn from_ascending(elements: Vec<T>) -> Option<Self> {
        (!elements.is_empty() && elements.is_sorted_by(|a, b| a < b)).then_some(Self(elements))
    }
}

impl<T: Ord + Clone> Set<T> {
    /// The elements of both sets.
    pub fn union(&self, other: &Self) -> Self {
        Self::new(self.0.iter().chain(&other.0).cloned()).expect("a set is not empty")
    }

    /// The elements that `other` does not have. `None` if none is left.
    pub fn difference(&self, other: &Self) -> Option<Self> {
        Self::new(self.0.iter().filter(|element| !other.contains(element)).cloned())
    }
}
