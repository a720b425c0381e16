use quoit_protocol::status::HintStatus;
use quoit_ring::layout::{Layout, Staged};

use super::*;
use crate::members::Changes;
use crate::sample::{self, view};

#[test]
fn a_node_that_only_this_host_cannot_reach_is_not_down() {
    let view = view(vec![sample::status(1, &[]), sample::status(3, &[])], &[2]);
    assert_eq!(view.state(NodeId(2)), "no answer");
    let problem = &view.problems()[0];
    assert!(problem.what.contains("but n1 and n3 can reach it"), "{problem:?}");
    assert!(
        problem.remedy.as_ref().is_some_and(|remedy| remedy.contains("UDP to n2 (127.0.0.1:7402)"))
    );
}

#[test]
fn a_node_that_refuses_this_client_is_not_said_to_be_out_of_reach() {
    let mut view = view(vec![sample::status(1, &[]), sample::status(3, &[])], &[2]);
    view.silent.insert(NodeId(2), format!("{CERTIFICATE_REFUSED}it was revoked"));
    let problem = &view.problems()[0];
    assert_eq!(problem.what, "n2 refuses the certificate of this client: it was revoked");
    let remedy = problem.remedy.as_ref().unwrap();
    assert!(remedy.contains("`quoit ca issue`") && !remedy.contains("UDP"), "{remedy}");
}

#[test]
fn tables_that_cannot_be_served_come_first() {
    // Each virtual node has two owners. Without n2 and n3, virtual node 1 has none left, and the others
    // have one.
    let view = view(vec![sample::status(1, &[2, 3])], &[2, 3]);
    let first = &view.problems()[0];
    assert!(
        first.nodes.is_empty() && first.what.starts_with("tables unicode and carts cannot"),
        "{first:?}"
    );
    assert!(first.remedy.as_ref().is_some_and(|remedy| remedy.contains("n2 and n3")));
}

#[test]
fn a_lost_majority_of_the_voters_is_a_problem_with_the_way_out() {
    let advises_recovery = |down: &[u64]| {
        let up: Vec<_> = (1..=3).filter(|id| !down.contains(id)).collect();
        let view = view(up.iter().map(|id| sample::status(*id, down)).collect(), down);
        let mut remedies = view.problems().into_iter().filter_map(|problem| problem.remedy);
        remedies.any(|remedy| remedy.contains("recover --help"))
    };
    assert!(advises_recovery(&[2, 3]));
    assert!(!advises_recovery(&[2]));
}

#[test]
fn nobody_is_advised_to_start_a_removed_member() {
    let mut view = view(vec![sample::status(1, &[2, 3])], &[2, 3]);
    let remedies = |view: &ClusterView| {
        let remedies = view.problems().into_iter().filter_map(|problem| problem.remedy);
        remedies.collect::<Vec<String>>().join("\n")
    };
    let mut record = sample::record();
    let layout = Layout { dead: vec![NodeId(2)], ..Layout::default() };
    record.layout = Some(layout);
    view.changes = Changes::of(&record);
    let text = remedies(&view);
    assert!(text.contains("keep it off") && text.contains("start n3 again"), "{text}");
    assert!(!text.contains("quoit@2"), "{text}");

    // The removal of n3 is staged only.
    let staged = vec![Staged::Remove(NodeId(3))];
    record.layout = Some(Layout { dead: vec![NodeId(2)], staged, ..Layout::default() });
    view.changes = Changes::of(&record);
    let text = remedies(&view);
    assert!(text.contains("keep them off") && !text.contains("again"), "{text}");
}

#[test]
fn hints_are_a_problem_only_if_they_are_not_delivered() {
    let mut status = sample::status(1, &[]);
    let hints = HintStatus {
        target: NodeId(2),
        is_data: false,
        number: 1_200,
        bytes: 9,
        oldest_ms: 2 * HINTS_STUCK_MS,
        per_second: 0,
    };
    status.hints = vec![hints];
    let others = [sample::status(2, &[]), sample::status(3, &[])];
    let mut view = view([vec![status], others.to_vec()].concat(), &[]);
    let problems = view.problems();
    assert!(
        problems.len() == 1 && problems[0].what.contains("1,200 writes for n2"),
        "{problems:?}"
    );
    view.answers.get_mut(&NodeId(1)).unwrap().hints[0].per_second = 5;
    assert!(view.problems().is_empty());
    // The target has just been started again.
    view.answers.get_mut(&NodeId(1)).unwrap().hints[0].per_second = 0;
    view.answers.get_mut(&NodeId(2)).unwrap().uptime_ms = 2_000;
    assert!(view.problems().is_empty());
}

#[test]
fn problems_that_nodes_report_are_shown() {
    let mut status = sample::status(1, &[3]);
    status.state = "degraded".into();
    status.problems = vec!["the disk is full".into()];
    status.storage.unreadable = 4;
    status.scrub.damaged = 1;
    status.epoch = Epoch(6);
    let mut refilled = sample::status(2, &[]);
    refilled.storage.unreadable = 9;
    let view = view(vec![status, refilled, sample::status(3, &[])], &[]);
    let problems: Vec<String> = view.problems().into_iter().map(|problem| problem.what).collect();
    assert_eq!(
        problems,
        [
            "n1 is degraded",
            "n1: the disk is full",
            "n3 answers, but is seen as down by n1",
            "n1 has version 6 of the cluster record, the newest is 7",
            "4 reads of n1 have met lost or damaged data since its start",
        ]
    );
}

#[test]
fn a_problem_of_several_nodes_is_shown_once() {
    let mut statuses: Vec<_> = (1..=3).map(|id| sample::status(id, &[])).collect();
    for status in &mut statuses {
        status.state = "degraded".into();
        status.problems = vec!["the disk is full".into()];
    }
    statuses[1].problems.push("the clock is wrong".into());
    let whats = |problems: Vec<Problem>| -> Vec<String> {
        problems.into_iter().map(|problem| problem.what).collect()
    };
    let problems = view(statuses, &[]).problems();
    assert_eq!(problems[0].nodes, [1, 2, 3].map(NodeId));
    assert_eq!(
        whats(problems),
        ["n1, n2 and n3 are degraded", "n1, n2 and n3: the disk is full", "n2: the clock is wrong"]
    );
    let problems = view(vec![sample::status(1, &[2, 3])], &[2, 3]).problems();
    let down = problems.last().unwrap();
    assert_eq!(down.what, "n2 and n3 are down: no answer within 9 ms, and n1 cannot reach them");
    let remedy = down.remedy.as_ref().unwrap();
    assert!(
        remedy.contains("`systemctl start quoit@2` and `systemctl start quoit@3` on their hosts"),
        "{remedy}"
    );
}

#[test]
fn a_lower_level_is_advised_only_if_it_can_help() {
    let mut view = view(vec![sample::status(1, &[2, 3])], &[2, 3]);
    let mut record = sample::record();
    record.tables.truncate(1);
    let mut advises = |policy, replication| {
        let options = &mut record.tables[0].options;
        (options.policy, options.replication) = (policy, replication);
        view.record = record.clone().into();
        let remedy = view.problems()[0].remedy.clone().unwrap();
        assert!(remedy.contains("start n2 and n3 again"), "{remedy}");
        remedy.contains("--r one")
    };
    assert!(advises(ConflictPolicy::Latest, 3));
    // Its levels are ignored.
    assert!(!advises(ConflictPolicy::Register, 3));
    // Where a key has one replica, no other can answer.
    assert!(!advises(ConflictPolicy::Latest, 1));
    assert!(advises(ConflictPolicy::Siblings, 3));
    view.answers.values_mut().for_each(|it| it.state = "starting".to_owned());
    assert_eq!(view.problems()[0].remedy.as_deref(), Some("start n2 and n3 again"));
}

#[test]
fn a_problem_of_several_tables_is_shown_once() {
    let mut view = view(vec![sample::status(1, &[2, 3])], &[2, 3]);
    let mut record = sample::record();
    let table = record.tables[0].clone();
    record.tables =
        (1..=12).map(|id| quoit_ring::Table { name: format!("t{id}"), ..table.clone() }).collect();
    view.record = record.into();
    let problems = view.problems();
    let of_tables = problems.iter().filter(|problem| problem.what.starts_with("tables "));
    assert_eq!(of_tables.count(), 1);
    let first = "tables t1, t2, t3, t4, t5, t6, t7, t8, t9, t10 and 2 more cannot be read or written \
                 at their levels in 4 of 4 virtual nodes";
    assert!(problems[0].what.starts_with(first), "{problems:?}");
}

#[test]
fn many_members_that_cannot_reach_a_node_are_counted_and_not_listed() {
    let what = |observers: std::ops::RangeInclusive<u64>| {
        let opinion = Opinion { up: Vec::new(), down: observers.map(NodeId).collect() };
        crate::sample::view(Vec::new(), &[1]).no_answer(&[NodeId(1)], "silent", &opinion).what
    };
    assert_eq!(what(2..=6), "n1 is down: silent, and n2, n3, n4, n5 and n6 cannot reach it");
    assert_eq!(what(2..=30), "n1 is down: silent, and 29 other members cannot reach it");
}
