//! Datacenters that count separately are cut off from each other while clients use tables with different levels.

use quoit_simulations::plan::{Kind, Profile};

use crate::reports::{checks, play_seed, play_seeds, totals};

/// Number of the invariant that local levels go on during a cut.
const CUTS: u8 = 26;

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn each_level_keeps_its_promises_while_datacenters_are_cut_off() {
    let seeds = 60;
    let reports = play_seeds(0..seeds, Profile::Only(Kind::Datacenters));
    let outcomes = totals(&reports, |it| &it.outcomes);
    let faults = totals(&reports, |it| &it.faults);
    let cuts = checks(&reports)[&CUTS];
    // Otherwise the runs would prove little.
    assert!(outcomes["read"] > 20 * seeds && outcomes["written"] > 20 * seeds, "{outcomes:?}");
    assert!(faults["cut of a datacenter"] > seeds && cuts > seeds / 6, "{faults:?}, {cuts} checks");
}

/// In the first run, nodes in three datacenters rebuild the same keys at the same time. In the second one, a majority of
/// three replicas has a change, while the third one is still far away.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn replicas_of_register_tables_become_equal_after_cuts() {
    play_seeds([108, 133], Profile::Only(Kind::Datacenters));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_damaged_key_of_another_placement_does_not_stop_a_move() {
    play_seed(81_001_827, Profile::Wide);
}
