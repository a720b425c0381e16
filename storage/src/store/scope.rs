//! Which tables of a virtual node are distrusted.
//!
//! Tables with the same placement have the same replicas, and are refilled together. So after a loss, a
//! virtual node is trusted again for one placement at a time. Tables with N = 1 can never be refilled, because
//! no other replica has their data; they do not delay the others.

use quoit_ring::Placement;

/// Maximum number of placements in a [`PlacementSet`]. A replica stays distrusted for all tables
/// of a virtual node while more than these remain.
const PLACEMENTS_MAX: usize = 4;

/// A set of at most four placements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PlacementSet {
    /// Ascending, followed by zeros.
    members: [u8; PLACEMENTS_MAX],
}

/// Which tables of a virtual node are distrusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// All of them.
    All,
    /// Those with one of these placements.
    Of(PlacementSet),
}

impl PlacementSet {
    /// No placement.
    pub const EMPTY: Self = Self { members: [0; PLACEMENTS_MAX] };

    /// The set of some placements, in any order; `None` if there are too many.
    pub fn of(placements: impl IntoIterator<Item = Placement>) -> Option<Self> {
        let found = placements.into_iter().filter(|it| *it != Placement::NONE);
        let mut found: Vec<u8> = found.map(Placement::to_byte).collect();
        found.sort_unstable();
        found.dedup();
        let mut members = [0; PLACEMENTS_MAX];
        members.get_mut(..found.len())?.copy_from_slice(&found);
        Some(Self { members })
    }

    /// Whether nothing is in the set.
    pub fn is_empty(self) -> bool {
        self == Self::EMPTY
    }

    /// Whether a placement is in the set.
    pub fn contains(self, placement: Placement) -> bool {
        placement != Placement::NONE && self.members.contains(&placement.to_byte())
    }

    /// The set with one more placement; `None` if there are too many.
    pub fn with(self, placement: Placement) -> Option<Self> {
        Self::of(self.iter().chain([placement]))
    }

    /// The placements, ascending.
    pub fn iter(self) -> impl Iterator<Item = Placement> {
        self.members.into_iter().map(Placement::new).filter(|it| *it != Placement::NONE)
    }

    /// The placements that are in both sets.
    pub(super) fn and(self, other: Self) -> Self {
        let both = self.iter().filter(|it| other.contains(*it));
        Self::of(both).expect("an intersection is no larger than the sets")
    }

    /// Encodes the set for records and checkpoints.
    pub(super) fn to_bytes(self) -> [u8; PLACEMENTS_MAX] {
        self.members
    }

    /// Decodes the result of [`PlacementSet::to_bytes`]; `None` for any other bytes.
    pub(super) fn from_bytes(bytes: [u8; PLACEMENTS_MAX]) -> Option<Self> {
        Self::of(bytes.map(Placement::new)).filter(|set| set.members == bytes)
    }
}

impl From<Placement> for PlacementSet {
    fn from(placement: Placement) -> Self {
        Self::of([placement]).expect("a set has room for one placement")
    }
}

impl Scope {
    /// Whether tables with this placement are distrusted.
    pub fn concerns(self, placement: Placement) -> bool {
        match self {
            Self::All => true,
            Self::Of(placements) => placements.contains(placement),
        }
    }

    /// The tables of both scopes, or all if these have too many placements.
    pub(super) fn or(self, other: Self) -> Self {
        let (Self::Of(one), Self::Of(other)) = (self, other) else { return Self::All };
        PlacementSet::of(one.iter().chain(other.iter())).map_or(Self::All, Self::Of)
    }

    /// Encodes the scope. No scope is empty, so the bytes of the empty set stand for all tables.
    pub(super) fn to_bytes(self) -> [u8; PLACEMENTS_MAX] {
        match self {
            Self::All => PlacementSet::EMPTY.to_bytes(),
            Self::Of(placements) => placements.to_bytes(),
        }
    }

    /// Decodes the result of [`Scope::to_bytes`]; `None` for any other bytes.
    pub(super) fn from_bytes(bytes: [u8; PLACEMENTS_MAX]) -> Option<Self> {
        PlacementSet::from_bytes(bytes)
            .map(|it| if it.is_empty() { Self::All } else { Self::Of(it) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_of_placements_has_only_one_encoding() {
        let set = PlacementSet::of([5, 1, 5, 0].map(Placement::new)).expect("two");
        assert_eq!(set.to_bytes(), [1, 5, 0, 0]);
        assert_eq!(PlacementSet::from_bytes([1, 5, 0, 0]), Some(set));
        for other in [[5, 1, 0, 0], [1, 1, 5, 0], [0, 1, 5, 0], [1, 0, 5, 0]] {
            assert_eq!(PlacementSet::from_bytes(other), None, "{other:?}");
        }
        assert_eq!(PlacementSet::from_bytes([0; 4]), Some(PlacementSet::EMPTY));
        assert_eq!(PlacementSet::of((1..=5).map(Placement::new)), None);
    }

    #[test]
    fn a_distrust_of_some_tables_leaves_the_others_alone() {
        let some = PlacementSet::of([1, 3].map(Placement::new)).expect("two");
        assert!(
            some.contains(Placement::new(3))
                && !some.contains(Placement::new(2))
                && !some.contains(Placement::NONE)
        );
        assert_eq!(
            some.and(PlacementSet::of([3, 4].map(Placement::new)).expect("two")),
            PlacementSet::of([3].map(Placement::new)).unwrap()
        );
        assert!(
            Scope::Of(some).concerns(Placement::new(1))
                && !Scope::Of(some).concerns(Placement::new(2))
        );
        assert!(Scope::All.concerns(Placement::new(2)));
    }
}
