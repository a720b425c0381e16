//! Short schedules in which a coordinator that answers too early would cause a wrong result.

use super::joint::joint_record;
use super::*;

/// Carries the operation on with these replicas until it ends.
fn finish(key: &mut Coordinator, majority: [NodeId; 2]) {
    while key.waits_for().is_some() {
        match key.asked().iter().any(|(node, _)| majority.contains(node)) {
            true => key.serve(majority),
            false => key.wait(),
        }
    }
}

/// Reads the key with these replicas. All earlier messages that have not arrived are lost.
fn read(key: &mut Coordinator, majority: [NodeId; 2]) -> Bytes {
    for (node, _) in key.asked() {
        key.take(node);
    }
    key.begin([RegisterTask::Read]);
    finish(key, majority);
    let ClientResponse::Got(got) = key.response(0) else { panic!("another answer") };
    got.siblings[0].value.clone()
}

/// Only this node's replica holds "free", and then gets "ann" in its place. The next attempt finds "taken" at B and C,
/// so the client learns that nothing was changed. From then on, nobody may read "ann".
#[test]
fn a_change_that_was_reported_as_not_done_never_appears() {
    let mut key = Coordinator::holding(&state(10, "taken"));
    key.replica(OWN).set = state(20, "free");
    key.send_and_refuse(replace("free", "ann"));
    key.serve([OWN]);
    assert_eq!(key.holders("ann"), [OWN]);
    key.wait();
    finish(&mut key, [B, C]);
    assert!(!changed(key.response(0)).is_done);
    assert_eq!(read(&mut key, [OWN, B]), "taken");
}

/// The seat of B moves to a learner. The own replica and B promise a ballot for an addition, and then a write with a
/// lower ballot reaches C and the learner. After the move these two are a majority, so the write is read. An addition
/// that was computed without this write must not replace it.
#[test]
fn a_round_in_a_joint_configuration_needs_promises_of_the_new_owners_too() {
    let (joint, learner) = joint_record();
    let mut moved = joint.clone();
    moved.owners = vec![vec![3, 2, 1]];
    moved.layout.as_mut().expect("it has a layout").moves.clear();

    let mut key = Coordinator::new(joint);
    key.replicas.insert(learner, Replica::default());
    key.replicas.values_mut().for_each(|replica| replica.set = state(10, "1"));
    key.begin([add_one()]);
    key.serve([OWN, B]);
    [C, learner].into_iter().for_each(|node| key.replica(node).set = state(20, "8"));
    // A coordinator that is content with the old owners has sent the sum already.
    if key.waits_for() == Some(Step::Acceptance) {
        key.serve([OWN]);
    }
    key.operation = None;
    key.bench.follow(moved);
    assert_eq!(read(&mut key, [C, learner]), "8");
    assert_eq!(read(&mut key, [OWN, C]), "8");
}
