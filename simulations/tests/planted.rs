//! Tests the simulator itself: it must find each bug in `PlantedBug::ALL`, those in `register` tables, and those in
//! changes of members and in clusters over several datacenters that are listed here.

use std::num::NonZero;
use std::sync::Mutex;

use quoit_simulations::plan::{self, Kind, Profile};
use quoit_simulations::run::run;
use quoit_storage::planted::{PlantedBug, plant};

/// Maximum number of seeds until a bug is found.
const SEEDS_MAX: usize = 2_000;

/// The bugs of `PlantedBug::OF_MEMBERSHIP` that few runs are enough to find. Each of the others has a short scenario in
/// the tests of `quoit-core`, which calls `planted::check_finds`.
const IN_CHANGES_OF_MEMBERS: [PlantedBug; 7] = [
    PlantedBug::KeepEarlierTrust,
    PlantedBug::JointWriteNewOnly,
    PlantedBug::JointWriteOldOnly,
    PlantedBug::DeleteBeforeDistrust,
    PlantedBug::ReuseNodeId,
    PlantedBug::RecoverKeepsTrust,
    PlantedBug::RecoverKeepsNumbers,
];

/// The bugs of `PlantedBug::ALL` that runs with a `register` table must find as well.
const ALSO_IN_REGISTER_TABLES: [PlantedBug; 2] =
    [PlantedBug::RefillFromOne, PlantedBug::ExpireByWall];

/// The bugs of `PlantedBug::OF_DATACENTERS` that few runs are enough to find. Each of the others has a short scenario in
/// the tests of `quoit-core`, which calls `planted::check_finds`.
const OVER_DATACENTERS: [PlantedBug; 2] = [PlantedBug::LocalCountsAll, PlantedBug::EachCountsTotal];

/// The profile whose runs find a bug soonest.
fn profile(bug: PlantedBug) -> Profile {
    match bug {
        PlantedBug::ExpireByWall | PlantedBug::ExpireByHybrid => Profile::Only(Kind::Expiry),
        PlantedBug::DropByName
        | PlantedBug::RefuseDroppedRows
        | PlantedBug::SettleAgainEachEpoch => Profile::Only(Kind::Tables),
        PlantedBug::RebuildOverBatch | PlantedBug::AllSiblingsOrNone => {
            Profile::Only(Kind::LongValues)
        }
        PlantedBug::RebuildByOwnFloor | PlantedBug::TrustAllOrNothing => {
            Profile::Only(Kind::Copies)
        }
        PlantedBug::TrustAfterPowerFailure => Profile::Only(Kind::Power),
        PlantedBug::ConditionByOwnLevels | PlantedBug::ConditionForgetsCollected => {
            Profile::Only(Kind::Conditions)
        }
        PlantedBug::RecoverKeepsTrust | PlantedBug::RecoverKeepsNumbers => {
            Profile::Only(Kind::Recovery)
        }
        _ if PlantedBug::OF_MEMBERSHIP.contains(&bug) => Profile::Only(Kind::Members),
        _ if PlantedBug::OF_DATACENTERS.contains(&bug) => Profile::Only(Kind::Datacenters),
        _ => Profile::Swarm,
    }
}

/// The seeds that are played for a bug, until one finds it. Some bugs need a focus that only one seed in 16 has (see
/// `plan/focus.rs`). For rare bugs, the list begins with a seed that is known to find the bug, which saves time. If a
/// change of the product or of the simulator makes this seed miss the bug, the later seeds are played.
fn seeds(bug: PlantedBug, profile: Profile) -> impl Iterator<Item = u64> {
    let (from, step) = match bug {
        _ if profile == Profile::Only(Kind::Registers) => seeds_in_register_tables(bug),
        PlantedBug::TakeUnderFloor => (313, 16),
        PlantedBug::CountAtOnce => (663, 16),
        PlantedBug::RefillFromOne => (3207, 16),
        PlantedBug::AcceptAnyBallot => (11, 16),
        PlantedBug::SettleOverStandIns => (4853, 16),
        PlantedBug::ActorPerStandIn => (5, 16),
        PlantedBug::ForgetSession => (269, 16),
        PlantedBug::ConditionByOwnLevels => (189, 1),
        PlantedBug::TrustAfterPowerFailure => (300, 1),
        _ => (0, 1),
    };
    (from..).step_by(step).take(SEEDS_MAX)
}

/// The first seed and the distance between seeds. In these runs, one seed in 8 has each focus.
fn seeds_in_register_tables(bug: PlantedBug) -> (u64, usize) {
    match bug {
        PlantedBug::ForgetPromises => (600, 8),
        PlantedBug::PromiseAboveLease => (16, 8),
        PlantedBug::RefillFromOne => (233, 8),
        PlantedBug::CountPartlyRefilled => (849, 8),
        PlantedBug::BlindListIsWhole => (56, 1),
        PlantedBug::AcceptUnderFloor => (159, 4),
        PlantedBug::FalseFromMemory => (404, 8),
        PlantedBug::FalseAfterAccept => (468, 8),
        PlantedBug::ExpireWithoutRound | PlantedBug::ExpireByWall => (13, 8),
        _ => (0, 1),
    }
}

/// The first seed that finds the bug, and the number of the violated invariant (0 for an assertion
/// of the product).
fn caught(bug: PlantedBug, profile: Profile) -> Option<(u64, u8)> {
    plant(Some(bug));
    let found = seeds(bug, profile).find_map(|seed| {
        let violation = run(&plan::draw(seed, profile), false).violation?;
        Some((seed, violation.number))
    });
    plant(None);
    found
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --tests -- --ignored"]
fn every_planted_bug_is_caught() {
    check(&PlantedBug::ALL, profile);
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --tests -- --ignored"]
fn planted_bugs_in_changes_of_members_are_caught() {
    check(&IN_CHANGES_OF_MEMBERS, profile);
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --tests -- --ignored"]
fn planted_bugs_in_register_tables_are_caught() {
    let bugs = PlantedBug::OF_REGISTERS.into_iter().chain(ALSO_IN_REGISTER_TABLES);
    let bugs: Vec<PlantedBug> = bugs.filter(|bug| *bug != PlantedBug::PromiseOfOldList).collect();
    check(&bugs, |_| Profile::Only(Kind::Registers));
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --tests -- --ignored"]
fn planted_bugs_in_clusters_over_datacenters_are_caught() {
    check(&OVER_DATACENTERS, profile);
}

#[track_caller]
fn check(bugs: &[PlantedBug], profile: fn(PlantedBug) -> Profile) {
    // Planted bugs make assertions fail, so their messages are no news.
    std::panic::set_hook(Box::new(|_| {}));
    let left = Mutex::new(bugs.iter().copied());
    let missed = Mutex::new(Vec::new());
    let work = || {
        loop {
            let bug = left.lock().expect("no thread panics with the lock").next();
            let Some(bug) = bug else { return };
            match caught(bug, profile(bug)) {
                Some((seed, 0)) => println!("{bug:?}: an assertion fails at seed {seed}"),
                Some((seed, number)) => {
                    println!("{bug:?}: breaks invariant {number} at seed {seed}")
                }
                None => missed.lock().expect("no thread panics with the lock").push(bug),
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(work);
        }
    });
    let _ = std::panic::take_hook();
    let missed = missed.into_inner().expect("no thread panics with the lock");
    assert!(missed.is_empty(), "not caught within {SEEDS_MAX} seeds: {missed:?}");
}
