use quoit_ring::JointLists;

use super::*;

/// The nodes with these ids.
fn nodes(ids: impl IntoIterator<Item = u64>) -> Vec<NodeId> {
    ids.into_iter().map(NodeId).collect()
}

fn primaries(ids: impl IntoIterator<Item = u64>) -> impl Iterator<Item = Preference> {
    nodes(ids).into_iter().map(Preference::Primary)
}

/// Needs answers of certain numbers of nodes.
fn quorum<const N: usize>(parts: [(usize, &[u64]); N]) -> Quorum {
    let parts =
        parts.map(|(count, ids)| QuorumPart { count, nodes: nodes(ids.iter().copied()) }).to_vec();
    Quorum { count: parts.iter().map(|part| part.count).sum(), parts }
}

/// Nodes 1 to 3 are near, and 4 to 6 far.
fn local() -> Quorum {
    quorum([(2, &[1, 2, 3])])
}

fn each() -> Quorum {
    quorum([(2, &[1, 2, 3]), (2, &[4, 5, 6])])
}

/// The nodes that are asked, one after the other, if all can be reached and none answers.
fn asked(tally: &mut Tally, count: usize) -> Vec<u64> {
    let ask = |_| {
        let unasked: Vec<NodeId> = tally.nodes().filter(|node| tally.is_unasked(*node)).collect();
        let next = tally.most_helpful(unasked.into_iter())?;
        tally.ask(next);
        Some(next.0)
    };
    (0..count).map_while(ask).collect()
}

#[test]
fn a_local_level_needs_answers_from_its_own_datacenter() {
    let mut tally = Tally::strict(primaries(1..=6), local());
    for far in nodes([4, 5, 6]) {
        assert!(tally.count(far) && !tally.helps(far));
    }
    tally.count(NodeId(1));
    assert!(!tally.is_reached() && tally.can_be_reached() && tally.helps(NodeId(2)));
    let (part, answered) = tally.lacking_part().expect("one answer is missing");
    assert_eq!((answered, part.count, &part.nodes), (1, 2, &nodes([1, 2, 3])));
    tally.refuse(NodeId(2));
    assert!(tally.can_be_reached());
    tally.count(NodeId(3));
    assert!(tally.is_reached() && tally.lacking_part().is_none());
    assert_eq!((tally.counted(), tally.required()), (5, 2));
}

#[test]
fn each_datacenter_must_answer_and_no_more_nodes_are_asked_than_necessary() {
    let mut tally = Tally::strict(primaries(1..=6), each());
    let required = tally.required();
    assert_eq!(asked(&mut tally, required), [1, 2, 4, 5]);
    assert!(!tally.needs_more_requests());
    tally.count(NodeId(1));
    tally.count(NodeId(4));
    tally.refuse(NodeId(5));
    assert!(tally.needs_more_requests());
    assert_eq!(asked(&mut tally, 1), [6], "in place of the one that has refused");
    // Another node could only answer in place of a slow one.
    assert_eq!(asked(&mut tally, 9), [3]);
    nodes([2, 3]).into_iter().for_each(|near| assert!(tally.count(near)));
    assert!(!tally.is_reached(), "four answers, but only one from the second datacenter");
    tally.refuse(NodeId(6));
    assert!(!tally.can_be_reached());
}

#[test]
fn a_local_read_that_needs_more_may_go_on_to_other_datacenters() {
    let mut tally = Tally::strict(primaries(1..=6), local());
    assert_eq!(asked(&mut tally, 9), [1, 2, 3]);
    nodes([1, 2, 3]).into_iter().for_each(|near| assert!(tally.count(near)));
    assert!(tally.is_reached() && !tally.helps(NodeId(4)));
    tally.require_more();
    assert!(!tally.is_reached());
    assert_eq!(asked(&mut tally, 1), [4]);
    tally.count(NodeId(4));
    assert!(tally.is_reached());
}

/// A datacenter is being added: the new list has its first replica, which must answer at the level each-quorum.
#[test]
fn the_lists_of_a_joint_configuration_may_differ_in_length() {
    let lists = JointLists { old: nodes([1, 2, 3]), new: nodes([1, 2, 3, 4]) };
    let old = || quorum([(2, &[1, 2, 3])]);
    let mut tally = Tally::joint(&lists, old(), quorum([(2, &[1, 2, 3]), (1, &[4])]));
    assert!(tally.is_learner(NodeId(4)) && tally.replica_count() == 3);
    assert_eq!(asked(&mut tally, 3), [1, 2, 4]);
    nodes([1, 2]).into_iter().for_each(|node| assert!(tally.count(node)));
    assert!(!tally.is_reached() && tally.is_reached_in_old_list());
    tally.count(NodeId(4));
    assert!(tally.is_reached());

    // More than half of all: two of three, and three of four.
    let mut tally = Tally::joint(&lists, 2_u8, 3_u8);
    nodes([1, 2]).into_iter().for_each(|node| assert!(tally.count(node)));
    assert!(!tally.is_reached());
    tally.count(NodeId(3));
    assert!(tally.is_reached() && tally.is_majority(&nodes([1, 2, 3]), 0));
    assert!(tally.is_majority(&nodes([1, 2, 4]), 0) && !tally.is_majority(&nodes([1, 3]), 0));
}

#[test]
fn in_a_sloppy_quorum_a_fallback_counts_in_the_datacenter_of_its_primary() {
    let fallbacks = nodes([7, 8]).into_iter().map(Preference::Fallback);
    let mut tally = Tally::sloppy(primaries(1..=6).chain(fallbacks), each());
    nodes([1, 2, 3]).into_iter().for_each(|near| assert!(tally.count(near)));
    nodes([4, 5, 6]).into_iter().for_each(|far| tally.refuse(far));
    assert!(!tally.is_reached() && tally.can_be_reached());
    for (fallback, primary) in [(7, 4), (8, 1)] {
        tally.stand_in(NodeId(fallback), NodeId(primary));
        assert!(tally.count(NodeId(fallback)));
    }
    assert!(!tally.is_reached(), "node 8 stands in for a near node, which has answered");
    let mut other = Tally::sloppy(tally.nodes().map(Preference::Fallback), local());
    assert!(other.count(NodeId(7)) && !other.is_reached());
    assert!(other.count(NodeId(8)) && other.is_reached(), "they stand in for nobody");
}

#[test]
fn requests_are_refused_if_a_datacenter_that_must_answer_cannot_be_reached() {
    let tally = Tally::strict(primaries(1..=6), each());
    assert!(tally.can_reach(nodes([1, 3, 4, 6]).into_iter()));
    let reachable = || nodes([1, 2, 3, 5]).into_iter();
    assert!(!tally.can_reach(reachable()));
    let (part, count) = tally.unreachable_part(reachable()).expect("the second datacenter");
    assert_eq!((count, part.nodes[0]), (1, NodeId(4)));
    let tally = Tally::strict(primaries(1..=6), local());
    assert!(tally.can_reach(nodes([2, 3]).into_iter()));
    assert!(!tally.can_reach(nodes([3, 4, 5, 6]).into_iter()));
}

#[test]
fn in_one_datacenter_a_majority_holds_what_majority_reads_return() {
    for replication in 1..=7_u8 {
        for required in 1..=replication {
            let tally = Tally::strict(primaries(1..=u64::from(replication)), required);
            let majority = usize::from(replication / 2 + 1);
            let needed = if usize::from(required) < majority { 0 } else { majority };
            let holders = nodes(1..=u64::from(replication));
            for count in 0..=holders.len() {
                assert_eq!(tally.is_held(&holders[..count], 0), count >= needed);
            }
        }
    }
}

#[test]
fn the_result_of_a_read_is_held_where_the_next_read_at_its_level_asks() {
    let holds = |quorum: Quorum, ids: &[u64]| {
        Tally::strict(primaries(1..=6), quorum).is_held(&nodes(ids.iter().copied()), 0)
    };
    assert!(holds(local(), &[2, 3]) && !holds(local(), &[3, 4, 5, 6]));
    assert!(holds(each(), &[1, 2, 4, 5]) && !holds(each(), &[1, 2, 3, 4]));
    assert!(holds(quorum([(1, &[1, 2, 3])]), &[]), "reads at local-one may go back");
    let tally = Tally::strict(primaries(1..=6), local());
    let held = nodes([1]);
    assert!(tally.lacks_holder(NodeId(2), &held, 0) && !tally.lacks_holder(NodeId(4), &held, 0));
    assert!(!tally.lacks_holder(NodeId(3), &nodes([1, 2]), 0));
    assert!(tally.lacks_holder(NodeId(3), &nodes([1, 2]), 1), "one of them is slow");
}
