//! Examples of the choice of voters.

use super::*;
use crate::VOTERS_MAX;

/// A member in a rack of a datacenter.
fn member_of(id: u64, datacenter: &str, rack: u64) -> Member {
    let zone = Zone { datacenter: datacenter.to_owned(), rack: format!("r{rack}") };
    Member { zone, ..member(id, rack) }
}

/// A cluster in which every member owns something. Its voters are the first members.
fn cluster_with(members: Vec<Member>) -> ClusterRecord {
    let vnodes = VnodeCount::new(64).expect("a power of two");
    initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members).expect("good arguments")
}

fn voters(record: &ClusterRecord, is_up: impl Fn(u64) -> bool) -> Vec<u64> {
    choose_voters(record, |node| is_up(node.0)).into_iter().map(|node| node.0).collect()
}

#[test]
fn a_lost_voter_is_replaced_and_the_others_stay() {
    let record = cluster_with((1..=9).map(|id| member(id, id)).collect());
    assert_eq!(record.voters.len(), VOTERS_MAX);
    assert_eq!(voters(&record, |_| true), [1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(voters(&record, |id| id != 3), [1, 2, 4, 5, 6, 7, 8]);
    assert_eq!(voters(&record, |id| id > 5), [6, 7, 8]);
    assert!(voters(&record, |_| false).is_empty());
}

#[test]
fn new_voters_are_spread_over_datacenters_and_then_over_racks() {
    let east = [(1, 1), (2, 1), (3, 1), (4, 2)].map(|(id, rack)| member_of(id, "east", rack));
    let west = [(5, 1), (6, 1), (7, 2), (8, 3)].map(|(id, rack)| member_of(id, "west", rack));
    let mut record = cluster_with(east.into_iter().chain(west).collect());
    record.voters = vec![NodeId(1)];
    // One after the other: 5 (west), 4 (east, another rack), 7 and 8 (west, other racks).
    assert_eq!(voters(&record, |id| id != 2 && id != 3), [1, 4, 5, 7, 8]);
}

#[test]
fn members_that_are_to_leave_or_own_nothing_do_not_vote() {
    let record = joining();
    assert_eq!(voters(&record, |_| true), [1, 2, 3], "n4 owns nothing yet");
    let mut leaving = record.clone();
    leaving.layout.as_mut().expect("n4 has joined").leaving = vec![NodeId(1)];
    assert_eq!(voters(&leaving, |_| true), [2]);
}

#[test]
fn no_datacenter_of_three_has_a_majority_even_if_that_takes_fewer_voters() {
    for (sizes, expected) in [
        ([5, 3, 3], &[1, 2, 3, 6, 7, 9, 10][..]),
        ([5, 2, 1], &[1, 2, 6, 7, 8]),
        ([5, 1, 1], &[1, 6, 7]),
    ] {
        let names = ["a", "b", "c"].into_iter().zip(sizes);
        let names = names.flat_map(|(name, size)| std::iter::repeat_n(name, size));
        let record =
            cluster_with(names.zip(1..).map(|(name, id)| member_of(id, name, id)).collect());
        assert_eq!(dominant_datacenter(&record, &record.voters), Some("a"));
        assert_eq!(voters(&record, |_| true), expected);
        assert_eq!(dominant_datacenter(&record, &choose_voters(&record, |_| true)), None);
    }
}
