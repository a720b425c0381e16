//! Seeds and short schedules that once failed. Each one guards a fix. Schedules come from
//! `shrink`; those that come from a planted bug say so. A seed plays another run after most changes of
//! the product, so each fault of the product that is named here is a planted bug too.

use quoit_core::random::Random;
use quoit_ring::ConflictPolicy::{Latest, Siblings};
use quoit_simulations::plan::Action::*;
use quoit_simulations::plan::Fault::*;
use quoit_simulations::plan::{
    self, Kind, Machine, Network, Operation, PlannedFault, Profile, Rarities, Schedule, Table,
};
use quoit_simulations::run::run;

use crate::reports::play;

/// Seeds of the swarm that once failed, and the bug that each one found.
const SEEDS: [(u64, &str); 13] = [
    (
        20_261_125_503_365,
        "a fallback without any data answered a read for a primary that was only slow",
    ),
    (
        20_261_125_400_433,
        "a key with two hints was handed over twice, the second time without success, and the \
         simulator compared the target with the second message: a mistake of the simulator",
    ),
    (
        113_528,
        "background repairs were dropped after half a second: a replica with a slow disk that \
         had lost all its data was never complete again",
    ),
    (
        1_000_574,
        "a replica that lacked an earlier out-of-line value received the set of its \
         coordinator, which lacked the new write because its disk was full; the replica's \
         acknowledgement counted nevertheless",
    ),
    (
        2_017_894,
        "each start moved hybrid time ahead of the wall clock by a whole lease, until a node \
         with a slow clock refused the sessions of the others",
    ),
    (
        75,
        "distant nodes never formed a cluster: each attempt timed out before its answers \
         came, and all nodes tried again at the same time",
    ),
    (
        305,
        "a replica that crashed while floors were raised kept its old floor, and reads at \
         level All repaired it forever",
    ),
    (
        504_712,
        "a replica with a full disk answered that it held a later value, which was in the \
         same batch and was never committed; a read counted this answer, and a later read \
         went back",
    ),
    (
        12_583,
        "an old copy of a disk held tombstones below its floor: garbage collection skipped \
         them while the replica did not count, and did not return to them afterwards",
    ),
    (
        28_519,
        "a peer without space for one step ended the whole exchange: a replica that had lost \
         its disk was never refilled",
    ),
    (
        202_611_261_571,
        "a node whose disk failed while it saved a small file, and not during a commit, was \
         never restarted: a mistake of the simulator",
    ),
    (
        3_000_348,
        "a wiped disk had held the only copy of a table with N=1, and the end of the run \
         waited for an operator who accepts the loss: a mistake of the simulator",
    ),
    (
        4_002_431,
        "a lost out-of-line value that no other replica had left its key unreadable forever",
    ),
];

/// Seeds of a special kind that once failed, and what each one found.
const SEEDS_OF_KINDS: [(Kind, u64, &str); 8] = [
    (
        Kind::Registers,
        549,
        "a read of an expired value got a context with the time of the expiry, which was later than the next write",
    ),
    (
        Kind::Registers,
        202_612_212_109_490,
        "two voters left while another member was down, so a single voter remained; it lost its disk, and no member \
         could leave any more",
    ),
    (
        Kind::Members,
        202_612_212_200_027,
        "a lost member could not be replaced, because no machine was left: a mistake of the simulator",
    ),
    (
        Kind::Members,
        202_612_212_200_351,
        "a lost member stayed in the cluster for the same reason, and hints waited for it: a mistake of the simulator",
    ),
    (
        Kind::Members,
        202_612_212_201_059,
        "the removal of a source was cancelled, and its learner was judged by what all others had: a mistake of the \
         simulator",
    ),
    (
        Kind::Members,
        202_612_212_201_973,
        "the floor of such a learner was judged in the same way: a mistake of the simulator",
    ),
    (
        Kind::Members,
        202_612_212_202_535,
        "a member that was to leave gave a stand-in to the owners, and then stayed: a mistake of the simulator",
    ),
    (
        Kind::Members,
        202_612_212_205_070,
        "the owners got a stand-in, and then its target got its seat back: a mistake of the simulator",
    ),
];

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn seeds_of_special_kinds_that_once_failed_keep_every_invariant() {
    for (kind, seed, why) in SEEDS_OF_KINDS {
        let report = run(&plan::draw(seed, Profile::Only(kind)), false);
        assert_eq!(report.violation, None, "{kind:?} {seed} fails again: {why}\n{report}");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn seeds_that_once_failed_keep_every_invariant() {
    for (seed, why) in SEEDS {
        let report = run(&plan::draw(seed, Profile::Swarm), false);
        assert_eq!(report.violation, None, "seed {seed} fails again: {why}\n{report}");
    }
}

/// From a planted bug: a quorum counted as reached with one answer too few (invariant 5, seed 2).
#[test]
fn a_read_includes_a_write_that_was_just_acknowledged() {
    play(&Schedule {
        seed: 2,
        vnodes: 256,
        zones: 1,
        machines: vec![
            Machine { offset_ms: 73307, drift_ppm: 40, sync_us: 2343, read_us: 0 },
            Machine { offset_ms: -25635, drift_ppm: 39, sync_us: 737, read_us: 0 },
            Machine { offset_ms: -15, drift_ppm: 31578, sync_us: 1744, read_us: 420 },
            Machine { offset_ms: -6, drift_ppm: -29121, sync_us: 20000, read_us: 0 },
            Machine { offset_ms: 13, drift_ppm: -30, sync_us: 351, read_us: 279 },
            Machine { offset_ms: 1918, drift_ppm: -9, sync_us: 1681, read_us: 181 },
            Machine { offset_ms: -1211, drift_ppm: 16, sync_us: 1316, read_us: 0 },
        ],
        network: Network {
            delay_us_min: 87,
            delay_us_mean: 3000,
            loss_ppm: 0,
            bytes_per_second: None,
        },
        tables: vec![Table::majorities(Siblings, 3)],
        clients: 5,
        rarities: Rarities {
            operations_max: 31,
            storage_requests_max: 32768,
            read_patience_ms: 40,
            lease_ms: 598,
            write_ids_max: 10,
            memory_bytes_max: 4194304,
            segment_bytes: 1048576,
            siblings_max: 2,
            batch_requests_max: 4096,
            repair_interval_ms: 0,
            settle_behind_ms: 0,
            scrub_period_ms: 0,
            hint_bytes_max: 0,
            hint_age_ms_max: 0,
            ..Rarities::default()
        },
        operations: vec![
            Operation { at_ms: 7002, id: 239, client: 1, table: 0, key: 0, action: Put },
            Operation { at_ms: 7133, id: 243, client: 3, table: 0, key: 0, action: Get },
            Operation { at_ms: 7409, id: 255, client: 1, table: 0, key: 0, action: Get },
        ],
        faults: vec![PlannedFault {
            at_ms: 6998,
            fault: FailSyncs { node: 2, count: 1, for_ms: 4057 },
        }],
        bucket_ends_ms: plan::BUCKET_ENDS_MS,
        ..Schedule::default()
    });
}

/// One node is away for two hours, and another one for one of these hours, while a few keys are
/// deleted and written again all the time, in a strict and in a sloppy table. The hints for these
/// nodes are hours old when they are delivered, and floors have passed them. Nothing that was
/// deleted may come back.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn hints_that_are_hours_old_bring_no_deleted_data_back() {
    const MINUTE_MS: u64 = 60_000;
    let minutes = 200;
    let mut schedule = plan::draw(17, Profile::Endurance { minutes });
    let table = |policy, sloppy| Table { sloppy, ..Table::majorities(policy, 3) };
    schedule.tables = vec![table(Latest, false), table(Siblings, true)];
    let mut random = Random::new(17);
    schedule.operations.retain(|operation| operation.id % 128 == 0);
    for operation in &mut schedule.operations {
        operation.key = u32::try_from(random.below(12)).expect("small");
        operation.action = [Get, Get, Replace, Replace, Put, Delete, Delete, DeleteBlind]
            [usize::try_from(random.below(8)).expect("small")];
    }
    let away = |node, from_minutes: u64, for_minutes: u64| PlannedFault {
        at_ms: from_minutes * MINUTE_MS,
        fault: Crash { node, power: true, for_ms: for_minutes * MINUTE_MS },
    };
    schedule.faults = vec![away(1, 20, 120), away(3, 60, 60), away(1, 160, 10)];
    play(&schedule);
}
