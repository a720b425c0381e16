//! Nodes with names: how they get their ids, and that neither two processes nor two clusters mix.

use std::collections::BTreeSet;

use quoit_core::CoreConfig;
use quoit_core::enrolment::{EmptyNode, Enrolled, ResumeError, Resumption, Step, resume};
use quoit_core::handshake::NamedMember;
use quoit_core::peer::Decided;
use quoit_protocol::ClientResponse;
use quoit_protocol::members::{ChangeMembers, MembersChange};
use quoit_ring::layout::{Plan, Staged, plan};
use quoit_ring::{
    Applicant, ClusterId, ClusterRecord, ConflictPolicy, Epoch, Naming, NodeId, RingKey, TableId,
    VnodeCount, assignment,
};
use quoit_simulated_cluster::address_of;

use crate::world::{World, node, options, put};

pub fn applicant(name: &str) -> Applicant {
    Applicant {
        name: name.parse().expect("a name"),
        host: None,
        address: ([127, 0, 0, 1], 7_000).into(),
        zone: format!("d/{name}").parse().expect("a zone"),
        capacity: 1,
    }
}

fn empty(name: &str) -> EmptyNode {
    EmptyNode::new(ClusterId(7), applicant(name), None)
}

/// The first record of members with these names.
fn genesis(names: &[&str], ring_key: RingKey) -> ClusterRecord {
    let nodes = || (1..).map(node).zip(names.iter().copied().map(applicant));
    let (vnodes, members) = (VnodeCount::new(8), nodes().map(|(id, it)| it.member(id)).collect());
    let record = assignment::initial_record(ClusterId(7), ring_key, vnodes.expect("8"), 3, members);
    let mut record = record.expect("enough members");
    nodes().for_each(|(id, it)| record.names_mut().set(id, it.naming()));
    record
}

/// Members with these names, and a table with one key.
fn cluster(seed: u64, names: &[&str]) -> (World, TableId) {
    let mut world = World::unstarted(seed, names.len() as u64);
    let genesis = genesis(names, RingKey(1, 2));
    world.ids().into_iter().for_each(|id| world.start_with(id, &genesis));
    world.form();
    let table = world.table("t", options(ConflictPolicy::Latest));
    world.put(node(1), table, put("k", "v")).expect("all nodes are up");
    world.run_ms(2_000);
    (world, table)
}

fn send(world: &mut World, at: NodeId, change: MembersChange) -> u64 {
    world.send(at, ChangeMembers { change, deadline_ms: 5_000 })
}

/// The record in the answer to a change of the members, or the text of the refusal.
fn result(world: &mut World, request: u64) -> Result<ClusterRecord, String> {
    match world.wait(request) {
        ClientResponse::Members(members) => Ok(members.record.expect("a record")),
        ClientResponse::Failure(failure) => Err(failure.message),
        other => panic!("{other:?}"),
    }
}

fn change(world: &mut World, at: NodeId, change: MembersChange) -> Result<ClusterRecord, String> {
    let request = send(world, at, change);
    result(world, request)
}

fn claim_of(empty: &EmptyNode) -> MembersChange {
    MembersChange::Claim(Box::new(empty.applicant().clone()))
}

/// Does what the driver of an empty node does in one round with a contact.
fn advance(world: &mut World, empty: &mut EmptyNode, contact: NodeId) -> Result<Step, String> {
    match empty.on_record(world.record(contact)) {
        Step::Claim => {
            let record = change(world, contact, claim_of(empty))?;
            empty.on_claimed(&record);
            Ok(empty.on_record(&record))
        }
        step => Ok(step),
    }
}

/// Starts the plan for these changes, as `quoit resize` does.
fn resize(world: &mut World, staged: &[Staged]) {
    let planned = plan(world.record(node(1)), staged).expect("possible changes");
    change(world, node(1), MembersChange::ApplyInstead(planned)).expect("a valid plan");
}

fn wait_for_departure(world: &mut World, id: NodeId) {
    world.run_until("the member has departed", |world| world.record(node(1)).member(id).is_none());
}

#[test]
fn a_wiped_node_takes_the_id_of_its_name_and_the_earlier_process_is_refused() {
    let (mut world, table) = cluster(1, &["a", "b", "c"]);
    let mut second = empty("c");
    let refusal = advance(&mut world, &mut second, node(1)).expect_err("c is connected");
    assert!(refusal.contains("c (n3) is running"), "{refusal}");

    let earlier = world.core(node(3)).hello(address_of(2));
    world.wipe(node(3));
    world.run_ms(100);
    let Ok(Step::Start(Enrolled { node: id, record })) = advance(&mut world, &mut second, node(1))
    else {
        panic!("c is a member")
    };
    assert_eq!(id, node(3));
    world.start_with(id, &record);
    world.run_until("c is refilled", |world| {
        world.record(node(1)).incarnation(id) > 0 && world.core(id).recovering().1 == 0
    });
    assert!(world.stored(id, table, "k").is_some());

    let member = NamedMember::of(world.record(node(1)), id, quoit_ring::ShardId::WHOLE)
        .expect("it has a name");
    assert_eq!(member.judge(&world.core(id).hello(address_of(2))), Ok(()));
    assert!(
        member.judge(&earlier).expect_err("it was replaced").contains("has taken the place of c")
    );
}

#[test]
fn an_outdated_contact_gives_no_id() {
    let (mut world, _) = cluster(2, &["a", "b", "c", "d", "e"]);
    let outdated = world.record(node(2)).clone();
    resize(&mut world, &[Staged::Leave(node(5))]);
    wait_for_departure(&mut world, node(5));

    let mut again = empty("e");
    assert_eq!(again.on_record(&outdated), Step::Claim, "n5 is never used again");
    assert_eq!(advance(&mut world, &mut again, node(1)), Ok(Step::Wait));
    assert_eq!(again.on_record(&outdated), Step::Wait);
    let join = Staged::Join(world.record(node(1)).staged_join(node(6)).expect("e").clone());
    resize(&mut world, &[join]);
    let step = advance(&mut world, &mut again, node(1));
    assert!(matches!(step, Ok(Step::Start(Enrolled { node: NodeId(6), .. }))), "{step:?}");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn claims_at_the_same_time_get_different_ids_although_members_crash() {
    for seed in 0..8 {
        let (mut world, _) = cluster(seed, &["a", "b", "c"]);
        let mut nodes = ["d", "e", "f"].map(empty);
        let mut told = BTreeSet::new();
        for _ in 0..3 {
            let victim = node(1 + world.random.below(3));
            let contacts: Vec<_> = world.ids().into_iter().filter(|id| *id != victim).collect();
            let requests =
                [0, 1, 2].map(|at| send(&mut world, contacts[at % 2], claim_of(&nodes[at])));
            let time_us = world.random.below(20_000);
            world.run_us(time_us);
            world.crash(victim, true);
            world.reconnect(contacts[0], contacts[1]);
            for (empty, request) in nodes.iter_mut().zip(requests) {
                let Ok(record) = result(&mut world, request) else { continue };
                let name = empty.applicant().name.clone();
                told.insert((record.names().id_of(&name).expect("it was claimed"), name));
            }
            world.recover_all();
            world.run_ms(2_000);
        }
        let (ids, names): (BTreeSet<_>, BTreeSet<_>) = told.iter().cloned().unzip();
        assert_eq!((told.len(), ids.len(), names.len()), (3, 3, 3), "seed {seed}: {told:?}");
    }
}

#[test]
fn a_plan_takes_the_place_of_other_staged_joins_and_these_nodes_ask_again() {
    let (mut world, table) = cluster(3, &["a", "b", "c"]);
    let [mut wanted, mut other] = ["d", "e"].map(empty);
    for empty in [&mut wanted, &mut other] {
        assert_eq!(advance(&mut world, empty, node(1)), Ok(Step::Wait));
    }
    let invented =
        Plan { staged: vec![Staged::Join(applicant("x").member(node(9)))], moves: Vec::new() };
    let refusal = change(&mut world, node(1), MembersChange::ApplyInstead(invented));
    assert!(refusal.expect_err("x has not asked").contains("not staged"));

    resize(&mut world, &[Staged::Leave(node(3)), Staged::Join(wanted.applicant().member(node(4)))]);
    assert_eq!(other.on_record(world.record(node(1))), Step::Claim);
    let Ok(Step::Start(enrolled)) = advance(&mut world, &mut wanted, node(1)) else {
        panic!("d is a member")
    };
    world.start_with(enrolled.node, &enrolled.record);
    wait_for_departure(&mut world, node(3));
    assert!(world.stored(node(4), table, "k").is_some());
}

#[test]
fn a_node_that_has_left_begins_anew_and_a_removed_one_does_not_start() {
    let (mut world, _) = cluster(4, &["a", "b", "c", "d", "e"]);
    world.crash(node(5), false);
    resize(&mut world, &[Staged::Leave(node(4)), Staged::Remove(node(5))]);
    wait_for_departure(&mut world, node(4));
    wait_for_departure(&mut world, node(5));
    let resumed = |name, id| resume(&applicant(name).name, node(id), world.record(node(1)));
    assert_eq!(
        (resumed("a", 1), resumed("d", 4)),
        (Ok(Resumption::Continue), Ok(Resumption::BeginAnew))
    );
    assert!(matches!(resumed("e", 5), Err(ResumeError::Removed { .. })));
    assert!(matches!(resumed("b", 1), Err(ResumeError::OtherName { .. })));
}

#[test]
fn two_clusters_with_one_secret_do_not_mix() {
    let (mut world, _) = cluster(5, &["a", "b", "c"]);
    let own = world.record(node(1)).clone();
    let foreign = ClusterRecord { epoch: Epoch(99), ..genesis(&["a", "b", "c"], RingKey(3, 4)) };
    world.wipe(node(3));
    world.start_with(node(3), &foreign);
    world.run_ms(5_000);
    assert_eq!(world.core(node(3)).incarnation(), None, "no member has answered the stranger");

    world.tell(node(2), node(1), Box::new(Decided { record: foreign.into() }));
    world.run_ms(1_000);
    assert_eq!((world.record(node(1)), world.record(node(2))), (&own, &own));
}

#[test]
fn a_new_host_name_enters_the_record() {
    let mut world = World::new(6, 3);
    world.form();
    world.crash(node(1), false);
    world.set_configuration(|config: &mut CoreConfig| {
        config.names.set(config.node, Naming { name: None, host: "db1:7101".parse().ok() });
    });
    world.start(node(1));
    world.run_until("n3 knows the name", |world| {
        world.record(node(3)).names().host_of(node(1)).is_some()
    });
}
