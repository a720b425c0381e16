//! Short schedules in which two coordinators compete for one key. After each step, the cluster checks that no change is
//! lost or decided twice.

use super::replicas::{Cluster, Step};

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

/// The rounds of the two coordinators, counted back from the latest one.
const FIRST: usize = 1;
const SECOND: usize = 0;

/// Two coordinators want to change the same state. The first one has the promises of B and C. Then the second one gets
/// those of A and B, for a greater ballot. So B must not accept the state of the first one any more.
fn two_coordinators() -> Cluster {
    let mut cluster = Cluster::new();
    for step in [
        Step::Begin { by: 0, is_blind: false },
        Step::Begin { by: 1, is_blind: false },
        Step::Promise { back: FIRST, at: B },
        Step::Promise { back: FIRST, at: C },
        Step::Promise { back: SECOND, at: A },
        Step::Promise { back: SECOND, at: B },
    ] {
        cluster.step(step);
    }
    cluster
}

/// B restarts before the states of the two coordinators arrive. If B accepts both, both are decided.
#[test]
fn a_promise_holds_after_a_restart_between_two_steps() {
    let mut cluster = two_coordinators();
    cluster.step(Step::Restart { at: B });
    for (back, replicas) in [(FIRST, [B, C]), (SECOND, [A, B])] {
        replicas.into_iter().for_each(|at| cluster.step(Step::Accept { back, at }));
    }
}

/// C accepts the state of the first coordinator, and repair copies it to B. If B stores it, a majority holds this
/// state, but the second coordinator has computed its own one without it.
#[test]
fn repair_between_two_steps_stores_no_state_below_a_promise() {
    let mut cluster = two_coordinators();
    for step in [
        Step::Accept { back: FIRST, at: C },
        Step::Merge { from: C, to: B },
        Step::Accept { back: SECOND, at: A },
        Step::Accept { back: SECOND, at: B },
    ] {
        cluster.step(step);
    }
}

/// All replicas have reserved the key for the first coordinator. The second one changes the key, and then the first one
/// continues from its own last state.
#[test]
fn a_coordinator_that_continues_after_another_one_loses_no_change() {
    let mut cluster = Cluster::new();
    for step in [
        Step::Continue { by: 0, renews: false },
        Step::Both { back: 0, except: C },
        Step::Begin { by: 1, is_blind: false },
        Step::Both { back: 0, except: A },
        Step::Continue { by: 0, renews: false },
        Step::Accept { back: 0, at: A },
        Step::Accept { back: 0, at: B },
    ] {
        cluster.step(step);
    }
}
