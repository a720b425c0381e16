//! The matrix: every workload with the nemeses that find most bugs in it. Each test runs in a process of
//! its own, and all of them within a given time.

use std::error::Error;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::ValueEnum;

use crate::arguments::{AllArguments, CommonArguments};
use crate::cluster::{DIRECTORIES, Disk, DiskKind, NetworkKind};
use crate::nemesis::Nemesis;
use crate::workload::Workload;

/// The combinations, those that find most bugs first.
const MATRIX: &[(Workload, Nemesis)] = &[
    (Workload::Register, Nemesis::Partition),
    (Workload::Insert, Nemesis::PowerCut),
    (Workload::Scan, Nemesis::Kill),
    (Workload::Set, Nemesis::Mix),
    (Workload::Latest, Nemesis::Partition),
    (Workload::DynamodbAdd, Nemesis::Kill),
    (Workload::Index, Nemesis::Kill),
    (Workload::ListAppend, Nemesis::Kill),
    (Workload::Cas, Nemesis::Partition),
    (Workload::Delete, Nemesis::Wipe),
    (Workload::Add, Nemesis::Pause),
    (Workload::Counter, Nemesis::Pause),
    (Workload::DynamodbItem, Nemesis::Partition),
    (Workload::Watch, Nemesis::Partition),
    (Workload::Bank, Nemesis::Partition),
    (Workload::Register, Nemesis::Members),
    (Workload::Cas, Nemesis::Addresses),
    (Workload::Cas, Nemesis::Replication),
    (Workload::Set, Nemesis::Split),
    (Workload::Set, Nemesis::Upgrade),
    (Workload::Insert, Nemesis::DatacenterCut),
    (Workload::Cas, Nemesis::DatacenterJoin),
    (Workload::Latest, Nemesis::DatacenterLoss),
    (Workload::Cas, Nemesis::DiskHang),
    (Workload::Add, Nemesis::SlowJoin),
    (Workload::Cas, Nemesis::Directory),
    (Workload::Set, Nemesis::DirectoryCut),
    (Workload::Lock, Nemesis::Mix),
    (Workload::DynamodbClaim, Nemesis::Pause),
    (Workload::WatchLatest, Nemesis::Mix),
    (Workload::Index, Nemesis::Members),
    (Workload::ListAppend, Nemesis::Mix),
    (Workload::Bank, Nemesis::Pause),
    (Workload::Insert, Nemesis::Corrupt),
    (Workload::Sloppy, Nemesis::Partition),
    (Workload::Append, Nemesis::Wipe),
    (Workload::Latest, Nemesis::DatacenterCut),
    (Workload::Session, Nemesis::Partition),
    (Workload::Cas, Nemesis::Members),
    (Workload::DynamodbAdd, Nemesis::Members),
    (Workload::Register, Nemesis::ClockJump),
    (Workload::Delete, Nemesis::Delay),
    (Workload::Cas, Nemesis::ClockJump),
    (Workload::Latest, Nemesis::ClockStrobe),
    (Workload::Register, Nemesis::LastCopy),
    (Workload::Scan, Nemesis::FailFsync),
    (Workload::Delete, Nemesis::Partition),
    (Workload::Cas, Nemesis::Restore),
    (Workload::DynamodbAdd, Nemesis::Partition),
    (Workload::Register, Nemesis::Clock),
    (Workload::Delete, Nemesis::Age),
    (Workload::Insert, Nemesis::Restore),
    (Workload::Sloppy, Nemesis::Hints),
    (Workload::Add, Nemesis::Mix),
    (Workload::DynamodbClaim, Nemesis::Kill),
    (Workload::Watch, Nemesis::PowerCut),
    (Workload::Index, Nemesis::Mix),
    (Workload::ListAppend, Nemesis::Members),
    (Workload::Bank, Nemesis::Mix),
    (Workload::Set, Nemesis::Kill),
    (Workload::Set, Nemesis::Addresses),
    (Workload::Delete, Nemesis::Replication),
    (Workload::Latest, Nemesis::Replication),
    (Workload::Insert, Nemesis::GrowShrink),
    (Workload::Set, Nemesis::DatacenterBurn),
    (Workload::Latest, Nemesis::DatacenterJoin),
    (Workload::Cas, Nemesis::DatacenterLoss),
    (Workload::Latest, Nemesis::DiskHang),
    (Workload::Scan, Nemesis::DiskFull),
    (Workload::Append, Nemesis::Partition),
    (Workload::DynamodbItem, Nemesis::Members),
    (Workload::WatchLatest, Nemesis::Members),
    (Workload::Index, Nemesis::DatacenterLoss),
    (Workload::Index, Nemesis::Upgrade),
    (Workload::Bank, Nemesis::Upgrade),
    (Workload::DynamodbAdd, Nemesis::Upgrade),
    (Workload::S3Object, Nemesis::Upgrade),
    (Workload::ListAppend, Nemesis::Upgrade),
    (Workload::DynamodbItem, Nemesis::Pause),
    (Workload::ListAppend, Nemesis::Partition),
    (Workload::Bank, Nemesis::PowerCut),
    (Workload::Latest, Nemesis::Mix),
    (Workload::Counter, Nemesis::Mix),
    (Workload::Sloppy, Nemesis::Mix),
    (Workload::Blind, Nemesis::PowerBlink),
    (Workload::Lock, Nemesis::Pause),
    (Workload::DynamodbAdd, Nemesis::Pause),
    (Workload::Register, Nemesis::Loss),
    (Workload::Insert, Nemesis::LastCopyRot),
    (Workload::Insert, Nemesis::KillAll),
    (Workload::Cas, Nemesis::Mix),
    (Workload::DynamodbAdd, Nemesis::ClockJump),
    (Workload::Delete, Nemesis::Mix),
    (Workload::Counter, Nemesis::SlowFsync),
    (Workload::Scan, Nemesis::DiskErrors),
    (Workload::Latest, Nemesis::Rolling),
    (Workload::Cas, Nemesis::Wipe),
    (Workload::DynamodbClaim, Nemesis::Partition),
    (Workload::Set, Nemesis::Reorder),
    (Workload::Session, Nemesis::Pause),
    (Workload::Cas, Nemesis::Pause),
    (Workload::DynamodbItem, Nemesis::Kill),
    (Workload::Counter, Nemesis::Duplicate),
    (Workload::Scan, Nemesis::CorruptPackets),
    (Workload::DynamodbClaim, Nemesis::Clock),
    (Workload::Append, Nemesis::Mix),
    (Workload::DynamodbItem, Nemesis::Mix),
    (Workload::Delete, Nemesis::Members),
    (Workload::Scan, Nemesis::Members),
    (Workload::Sloppy, Nemesis::Members),
    (Workload::Append, Nemesis::Members),
    (Workload::DynamodbClaim, Nemesis::Members),
    (Workload::Add, Nemesis::DatacenterJoin),
    (Workload::Insert, Nemesis::DatacenterJoin),
    (Workload::Add, Nemesis::DatacenterLoss),
    (Workload::Insert, Nemesis::DatacenterLoss),
    (Workload::Add, Nemesis::DiskHang),
    (Workload::Latest, Nemesis::SlowJoin),
    (Workload::Bank, Nemesis::SlowJoin),
    (Workload::Latest, Nemesis::Directory),
    (Workload::Bank, Nemesis::DirectoryCut),
    (Workload::S3Object, Nemesis::Kill),
    (Workload::S3Object, Nemesis::PowerCut),
    (Workload::S3Object, Nemesis::Members),
    (Workload::S3Coded, Nemesis::Wipe),
    (Workload::Volume, Nemesis::Mix),
    (Workload::Volume, Nemesis::PowerCut),
    (Workload::Volume, Nemesis::Members),
    (Workload::Throttled, Nemesis::Mix),
    (Workload::DynamodbAdd, Nemesis::Addresses),
    (Workload::DynamodbAdd, Nemesis::Replication),
    (Workload::Bank, Nemesis::Replication),
    (Workload::Cas, Nemesis::Names),
    (Workload::Index, Nemesis::Names),
    (Workload::ListAppend, Nemesis::Names),
    (Workload::Cas, Nemesis::Split),
    (Workload::Bank, Nemesis::Split),
    (Workload::Append, Nemesis::None),
];
/// The workloads of `all --tracked`, and those of `all --transactions`.
const TRACKED: &[Workload] = &[Workload::Index, Workload::WatchLatest];
const TRANSACTIONS: &[Workload] = &[Workload::ListAppend, Workload::Bank];
/// The workloads of `all --objects`.
const OBJECTS: &[Workload] = &[Workload::S3Object, Workload::S3Coded];
/// Estimated time for starting and checking a test, until it has been measured.
const OVERHEAD: Duration = Duration::from_secs(20);
/// Minimum duration of a test. Shorter ones hardly see a fault.
const TIME_MIN: Duration = Duration::from_secs(8);
/// The result of a test for which no time was left.
const NOT_RUN: &str = "not run: no time left";

/// Runs the matrix. Returns whether all histories were valid.
///
/// # Errors
/// If a test could not be run.
pub(crate) fn run(arguments: &AllArguments, seed: u64) -> Result<bool, Box<dyn Error>> {
    let AllArguments { first, changes, tracked, transactions, objects, old, common, .. } =
        arguments;
    let time = Duration::from_secs(arguments.time);
    let began = Instant::now();
    let has_root = common.network == NetworkKind::Namespaces;
    let volatile_disks = Disk::check();
    if let (true, Err(error)) = (has_root, &volatile_disks) {
        println!("no power is cut and no sync fails: {error}");
    }
    let is_possible = |disks: DiskKind| match disks {
        DiskKind::Plain => true,
        DiskKind::Small => has_root,
        DiskKind::Volatile | DiskKind::Several => has_root && volatile_disks.is_ok(),
    };
    let chosen = match (tracked, transactions) {
        (true, _) => TRACKED,
        (_, true) => TRANSACTIONS,
        _ if *objects => OBJECTS,
        _ => &[],
    };
    let tests: Vec<_> = combinations(chosen)
        .into_iter()
        .filter(|(_, nemesis)| is_possible(nemesis.disks()))
        .filter(|(_, nemesis)| *nemesis != Nemesis::Addresses || has_root)
        .filter(|(_, nemesis)| *nemesis != Nemesis::Upgrade || old.is_some())
        .filter(|(_, nemesis)| common.allows_shards_with(*nemesis))
        .filter(|(_, it)| {
            it.disks() != DiskKind::Several || common.shards.is_none_or(|it| it >= DIRECTORIES)
        })
        .filter(|(_, nemesis)| !changes || is_about_changes(*nemesis))
        .take(first.unwrap_or(usize::MAX))
        .collect();
    let mut overhead = OVERHEAD;
    let mut lines = Vec::new();
    let (mut valid, mut not_run) = (true, 0);
    for (at, (workload, nemesis)) in tests.iter().enumerate() {
        let name = format!("{} + {}", workload.name(), nemesis.name());
        let left = time.saturating_sub(began.elapsed());
        // The remaining time is divided among the remaining tests, so a test that takes longer shortens
        // the later ones.
        let share = left / u32::try_from(tests.len() - at).unwrap_or(1);
        let own = share.saturating_sub(overhead).max(TIME_MIN);
        if left < own {
            not_run += 1;
            lines.push(format!("{name:28} {NOT_RUN}"));
            continue;
        }
        println!(
            "== {name}, {} s ({} s since the start)",
            own.as_secs(),
            began.elapsed().as_secs()
        );
        let started = Instant::now();
        let seed = seed.wrapping_add(at as u64);
        let mut extra_arguments =
            placing(*workload, *nemesis).iter().map(|it| it.to_string()).collect::<Vec<_>>();
        if let (Nemesis::Upgrade, Some(old)) = (nemesis, old) {
            extra_arguments.extend(["--old".to_owned(), old.to_string_lossy().into_owned()]);
        }
        let code = run_test(*workload, *nemesis, own, seed, common, &extra_arguments)?;
        let took = started.elapsed();
        overhead = (overhead + took.saturating_sub(own)) / 2;
        let word = match code {
            Some(0) => "valid",
            Some(1) => "INVALID",
            _ => "could not be run",
        };
        valid &= code != Some(1);
        not_run += usize::from(!matches!(code, Some(0 | 1)));
        lines.push(format!("{name:28} seed {seed:<12} {:4} s  {word}", took.as_secs()));
    }
    println!("\n{}", lines.join("\n"));
    println!("{} tests in {} s", tests.len(), began.elapsed().as_secs());
    match not_run {
        0 => Ok(valid),
        _ if !valid => Ok(false),
        count => Err(format!("{count} of {} tests were not run", tests.len()).into()),
    }
}

/// The matrix if `chosen` is empty. Otherwise these workloads with every nemesis that they allow, the tests of the matrix first.
fn combinations(chosen: &[Workload]) -> Vec<(Workload, Nemesis)> {
    let mut tests = MATRIX.to_vec();
    tests.retain(|(workload, _)| {
        chosen.is_empty() || chosen.iter().any(|it| stands_for(*it, *workload))
    });
    for nemesis in Nemesis::value_variants() {
        tests.extend(chosen.iter().map(|it| (*it, *nemesis)).filter(|test| !MATRIX.contains(test)));
    }
    tests.retain(|(workload, nemesis)| !nemesis.excludes(*workload));
    tests.retain(|(workload, nemesis)| *workload != Workload::S3Coded || nemesis.allows_codes());
    tests
}

/// `index` checks all that `watch` checks, so it stands for both.
fn stands_for(chosen: Workload, workload: Workload) -> bool {
    chosen == workload || (chosen, workload) == (Workload::Index, Workload::Watch)
}

/// The arguments of `test` for each test of the matrix.
pub(crate) fn arguments() -> impl Iterator<Item = String> {
    MATRIX.iter().map(|(workload, nemesis)| {
        let chosen = ["--workload", workload.name(), "--nemesis", &nemesis.name()].join(" ");
        [&[&*chosen], placing(*workload, *nemesis)].concat().join(" ")
    })
}

/// Whether `all --changes` has this nemesis.
fn is_about_changes(nemesis: Nemesis) -> bool {
    nemesis.changes_members()
        || nemesis.is_story()
        || matches!(nemesis, Nemesis::DatacenterCut | Nemesis::Replication)
}

/// The arguments for the datacenters and the levels of a test.
fn placing(workload: Workload, nemesis: Nemesis) -> &'static [&'static str] {
    // Each story is played with two datacenters and with three, for `register` tables and for `latest` ones.
    match nemesis {
        // A `register` table ignores levels. With three datacenters, two of them keep a majority.
        Nemesis::DatacenterCut if workload.is_register_table() => &["--datacenters", "3"],
        Nemesis::DatacenterCut => &["--datacenters", "2", "--levels", "local-quorum"],
        Nemesis::DatacenterBurn => &["--datacenters", "3"],
        Nemesis::DatacenterJoin | Nemesis::DatacenterLoss => match workload {
            Workload::Add | Workload::Insert => &["--datacenters", "3"],
            _ => &["--datacenters", "2"],
        },
        _ => &[],
    }
}

/// Runs one test in a process of its own, and returns its exit code. `extra_arguments` is appended to the
/// arguments.
pub(crate) fn run_test(
    workload: Workload,
    nemesis: Nemesis,
    time: Duration,
    seed: u64,
    common: &CommonArguments,
    extra_arguments: &[String],
) -> Result<Option<i32>, Box<dyn Error>> {
    let mut command = Command::new(std::env::current_exe()?);
    let network = common.network.to_possible_value();
    command
        .args(["test", "--workload", workload.name(), "--nemesis", &nemesis.name()])
        .args(["--time", &time.as_secs().to_string(), "--seed", &seed.to_string()])
        .args(extra_arguments)
        .args(["--network", network.as_ref().map_or("namespaces", |network| network.get_name())]);
    if let Some(quoit) = &common.quoit {
        command.arg("--quoit").arg(quoit);
    }
    if let Some(out) = &common.out {
        command.arg("--out").arg(out.join(format!("{}-{}", workload.name(), nemesis.name())));
    }
    if let Some(plant) = &common.plant {
        command.args(["--plant", plant]);
    }
    if let Some(shards) = common.shards {
        command.args(["--shards", &shards.to_string()]);
    }
    Ok(command.status()?.code())
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use quoit_client::ConflictPolicy;

    use super::*;
    use crate::arguments::{Arguments, Command};

    #[test]
    fn feeds_indexes_and_transactions_meet_every_nemesis_with_valid_arguments() {
        assert!(combinations(TRANSACTIONS).iter().all(|(workload, _)| workload.has_transactions()));
        let tests = [combinations(TRACKED), combinations(TRANSACTIONS)].concat();
        for nemesis in Nemesis::value_variants() {
            for workload in [TRACKED, TRANSACTIONS].concat() {
                assert_eq!(tests.iter().filter(|it| **it == (workload, *nemesis)).count(), 1);
                let line =
                    ["j", "test", "--workload", workload.name(), "--nemesis", &nemesis.name()]
                        .into_iter()
                        .chain(placing(workload, *nemesis).iter().copied())
                        .collect::<Vec<_>>()
                        .join(" ");
                let parsed = Arguments::try_parse_from(line.split(' ')).expect(&line);
                let Command::Test(test) = parsed.command else { panic!("{line}") };
                test.datacenters().expect(&line);
            }
        }
    }

    #[test]
    fn each_story_is_played_with_register_tables_and_with_latest_ones() {
        let played: Vec<_> = arguments()
            .map(|line| {
                let parsed = Arguments::try_parse_from(format!("j test {line}").split(' '));
                let Command::Test(test) = parsed.expect(&line).command else { panic!("{line}") };
                test.datacenters().expect(&line);
                (test.nemesis, test.workload.table().policy)
            })
            .collect();
        for story in Nemesis::value_variants().iter().filter(|nemesis| nemesis.is_story()) {
            assert!(is_about_changes(*story));
            for policy in [ConflictPolicy::Register, ConflictPolicy::Latest] {
                assert!(played.contains(&(*story, policy)), "{story:?}, {policy:?}");
            }
        }
    }
}
