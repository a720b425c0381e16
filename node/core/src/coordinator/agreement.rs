//! Which state of a key a majority of the replicas holds, for `register` tables.
//!
//! Such a state is decided: every later majority contains a replica that holds this state or a later one. So a
//! coordinator may return it without writing anything. A later state that fewer replicas hold may be a change in
//! progress, or one whose coordinator has failed. It counts only once a majority holds it.

use quoit_ring::{ConflictPolicy, HybridTime, NodeId};
use quoit_storage::version::{Dot, SiblingSet};

use crate::cluster::quorum::Tally;

/// A replica's state of a key, with the floor under which it was read.
type Answer = (NodeId, HybridTime, SiblingSet);

/// The state that enough replicas for the quorum of `tally` hold, which is a majority, if there is such a state; in a joint
/// configuration, a majority of each list. The answer of a learner without data must be left out, because the learner
/// holds nothing.
///
/// Replicas garbage-collect deletions at different times. So a replica with a tombstone and another one that has
/// forgotten it agree that the key is absent. The result is then the merged set of the two, which may have no version.
pub(crate) fn agreed(answers: &[Answer], tally: &Tally) -> Option<SiblingSet> {
    let ballots = ballots(answers);
    // Two majorities have a replica in common, so at most one state is found.
    ballots.iter().find_map(|ballot| {
        let holders = answers.iter().zip(&ballots).filter(|(_, other)| *other == ballot);
        let holders = holders.map(|(answer, _)| answer);
        tally.can_reach(holders.clone().map(|(node, ..)| *node)).then(|| merged(holders))
    })
}

/// The ballot of each replica's state; `None` if the key counts as absent there.
fn ballots(answers: &[Answer]) -> Vec<Option<Dot>> {
    let floor = answers.iter().map(|(_, floor, _)| *floor).max().unwrap_or_default();
    // A replica has stored every acknowledged state up to its floor. So if none of the replicas with the greatest floor
    // holds a state now, all states up to this floor were deleted, and copies on other replicas count as absent.
    //
    // If one of them holds a state, the others may never have had it: a write that was not acknowledged can reach a
    // single replica just before its floor rises. So no state counts as deleted then.
    let mut with_floor = answers.iter().filter(|(_, other, _)| *other == floor);
    let is_deleted = with_floor.all(|(.., set)| set.versions().is_empty());
    let ballot_of = |(.., set): &Answer| {
        let version = set.versions().last()?;
        let is_collectible = version.collectible_from().is_some_and(|end| end <= floor);
        let is_absent = is_collectible || (is_deleted && version.dot.time <= floor);
        (!is_absent).then_some(version.dot)
    };
    answers.iter().map(ballot_of).collect()
}

fn merged<'a>(answers: impl Iterator<Item = &'a Answer>) -> SiblingSet {
    let sets = answers.map(|(_, floor, set)| (*floor, set.clone()));
    SiblingSet::merge_under_floors(sets, ConflictPolicy::Register)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quoit_ring::WallTime;
    use quoit_storage::version::{Actor, Content, Version};

    use super::*;

    /// The end of the first bucket: from this floor on, tombstones of the first 17 minutes may be garbage-collected.
    fn floor() -> HybridTime {
        HybridTime::at(WallTime(1 << 20))
    }

    fn state(time: HybridTime, content: Content) -> SiblingSet {
        let dot = Dot { time, actor: Actor(7) };
        SiblingSet::blind(Version::new(dot, content, None), &[])
    }

    fn value(milliseconds: u64) -> SiblingSet {
        let content = Content::Value { bytes: Bytes::from_static(b"v"), checksum: 0 };
        state(HybridTime::at(WallTime(milliseconds)), content)
    }

    fn tombstone(milliseconds: u64) -> SiblingSet {
        state(HybridTime::at(WallTime(milliseconds)), Content::Tombstone)
    }

    /// What nodes 1, 2 and so on agree on, with the floor and the state of each.
    fn agreed_of(replicas: &[(HybridTime, SiblingSet)], majority: u8) -> Option<SiblingSet> {
        let answers =
            (1..).zip(replicas).map(|(id, (floor, set))| (NodeId(id), *floor, set.clone()));
        let tally = Tally::strict(std::iter::empty(), majority);
        agreed(&answers.collect::<Vec<_>>(), &tally)
    }

    #[test]
    fn a_state_counts_if_a_majority_holds_it_whatever_the_others_hold() {
        let zero = HybridTime::ZERO;
        let [old, new, newest] = [value(1), value(2), value(3)];
        let of = |sets: &[&SiblingSet]| {
            let replicas: Vec<_> = sets.iter().map(|set| (zero, (*set).clone())).collect();
            agreed_of(&replicas, 2)
        };
        assert_eq!(of(&[&old, &old]), Some(old.clone()));
        assert_eq!(of(&[&old, &newest, &old]), Some(old.clone()));
        assert_eq!(of(&[&old, &new, &new]), Some(new.clone()));
        assert_eq!(of(&[&old, &new]), None);
        assert_eq!(of(&[&old, &new, &newest]), None);
        assert_eq!(of(&[&old]), None);
        assert_eq!(
            of(&[&SiblingSet::default(), &SiblingSet::default()]),
            Some(SiblingSet::default())
        );
    }

    #[test]
    fn a_tombstone_and_its_absence_after_garbage_collection_are_one_state() {
        let (zero, nothing) = (HybridTime::ZERO, SiblingSet::default());
        let collected = (floor(), nothing.clone());
        // The old value is from a copy of a disk that was put back.
        for other in [tombstone(5), value(4)] {
            let replicas = [collected.clone(), (zero, other)];
            assert_eq!(agreed_of(&replicas, 2), Some(nothing.clone()));
        }
        let late = HybridTime::at(WallTime(3 << 20));
        for other in [state(late, Content::Tombstone), value(3 << 20)] {
            assert_eq!(agreed_of(&[collected.clone(), (zero, other)], 2), None);
        }
        let kept = [(floor(), tombstone(5)), (floor(), tombstone(5))];
        assert_eq!(agreed_of(&kept, 2), Some(tombstone(5)));
    }

    /// The other replicas may have raised their floors before the value reached the first one.
    #[test]
    fn a_value_is_not_agreed_if_a_replica_with_the_same_floor_lacks_it() {
        let (late, nothing) = ((floor(), value(4)), (floor(), SiblingSet::default()));
        assert_eq!(agreed_of(&[late.clone(), nothing.clone()], 2), None);
        assert_eq!(
            agreed_of(&[late.clone(), nothing.clone(), nothing.clone()], 2),
            Some(nothing.1.clone())
        );
        // This replica has stored the value too, and raises its floor later.
        let behind = (HybridTime::ZERO, value(4));
        assert_eq!(agreed_of(&[late, nothing, behind], 2), Some(value(4)));
    }

    #[test]
    fn a_value_below_the_floor_stays_if_one_replica_has_a_later_state() {
        let replicas =
            [(floor(), value(3 << 20)), (HybridTime::ZERO, value(4)), (HybridTime::ZERO, value(4))];
        assert_eq!(agreed_of(&replicas, 2), Some(value(4)));
    }
}
