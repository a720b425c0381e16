use super::*;
use crate::layout::{plan, recover};
use crate::{ClusterId, RingKey, VnodeCount, assignment};

fn applicant(name: &str) -> Applicant {
    Applicant {
        name: name.parse().expect("a name"),
        host: None,
        address: SocketAddr::from(([127, 0, 0, 1], 7_000)),
        zone: "d/r".parse().expect("a zone"),
        capacity: 1,
    }
}

/// The members a, b and c, without tables.
fn record() -> ClusterRecord {
    let nodes = || (1..).map(NodeId).zip(["a", "b", "c"].map(applicant));
    let members = nodes().map(|(id, it)| it.member(id)).collect();
    let vnodes = VnodeCount::new(8).expect("a power of two");
    let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 1, members);
    let mut record = record.expect("three members");
    nodes().for_each(|(id, it)| record.names_mut().set(id, it.naming()));
    record
}

fn claim(record: &ClusterRecord, name: &str) -> (ClusterRecord, u64) {
    let next = record.with_claim(&applicant(name)).expect("a possible claim");
    assert_eq!((next.check(), next.epoch.0), (Ok(()), record.epoch.0 + 1));
    let id = next.names().id_of(&applicant(name).name).expect("it was claimed");
    (next, id.0)
}

/// The record after a plan with this change. Without tables, seats move at once.
fn planned(record: &ClusterRecord, change: Staged) -> ClusterRecord {
    let staged = apply(record, &Change::Stage(vec![change.clone()])).expect("a possible change");
    let plan = plan(&staged, &[change]).expect("a possible change");
    let mut next = apply(&staged, &Change::Apply(plan)).expect("its own plan");
    next.voters = vec![NodeId(1)];
    next
}

#[test]
fn names_are_labels_and_ascend_by_their_numbers() {
    let mut names = ["Q-10", "q-9", "q", "p-11"].map(|name| applicant(name).name);
    names.sort();
    assert_eq!(names.map(String::from), ["p-11", "q", "q-9", "q-10"]);
    for wrong in ["", "-a", "a-", "a.b", "a b", "ä", &"a".repeat(64)] {
        assert!(wrong.parse::<NodeName>().is_err(), "{wrong}");
    }
}

#[test]
fn the_name_of_a_member_gives_its_id_and_changes_only_the_epoch() {
    let (next, id) = claim(&record(), "b");
    assert_eq!((id, ClusterRecord { epoch: record().epoch, ..next }), (2, record()));
}

#[test]
fn each_other_name_gets_an_id_of_its_own_and_keeps_it_while_its_join_is_staged() {
    let (one, d) = claim(&record(), "d");
    let (two, e) = claim(&one, "e");
    let (three, again) = claim(&two, "d");
    assert_eq!((d, e, again), (4, 5, 4));
    assert!(three.staged_join(NodeId(4)).is_some() && three.staged_join(NodeId(5)).is_some());

    let (after, f) = claim(&apply(&three, &Change::Cancel).expect("joins are staged"), "f");
    assert_eq!((f, after.names().name_of(NodeId(4))), (6, None));
}

#[test]
fn only_a_member_that_has_handed_over_its_data_counts_as_left() {
    let node = NodeId(3);
    for (change, standing, id_meanwhile) in
        [(Staged::Leave(node), Standing::Left, 3), (Staged::Remove(node), Standing::Removed, 4)]
    {
        let going = planned(&record(), change);
        assert_eq!((going.standing(node), claim(&going, "c").1), (Standing::Member, id_meanwhile));
        let gone = apply(&going, &Change::Depart(node)).expect("it owns nothing");
        assert_eq!((gone.standing(node), claim(&gone, "c").1), (standing, 4));
    }
}

#[test]
fn a_recovered_cluster_skips_the_ids_that_lost_versions_may_have_given() {
    let recovered = recover(&record(), &[NodeId(2), NodeId(3)], &[]).expect("a has data");
    assert_eq!(claim(&recovered, "b").1, 1_001);
}
