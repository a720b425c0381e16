//! Checks that the simulator and the scenarios find their bugs.
//!
//! A failure counts only if the bug causes it: the same seed or test must pass in the same program without the bug. A
//! program that cannot run, or a test that is missing, finds nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use crate::{Bug, BuildError, FaultyCopy, Program, Runs, SWITCH, Scenario};

/// Maximum number of seeds that are played for a bug whose stored seed has missed it.
pub const SEEDS_MAX: u64 = 2_000;

/// One attempt to find a bug.
#[derive(Debug, Clone, Copy)]
enum Search<'a> {
    /// The entry of the bug's list `simulator` with this index.
    Simulator(usize),
    Test(&'a Scenario),
}

/// What the searches have shown.
#[derive(Debug, Default)]
pub struct Findings<'a> {
    /// The names of the bugs that some search has not found.
    pub missed: BTreeSet<&'a str>,
    /// The searches whose first seed has missed its bug.
    pub later_seeds: Vec<LaterSeed<'a>>,
}

/// The seed that has found a bug, after earlier ones of its search had not.
#[derive(Debug)]
pub struct LaterSeed<'a> {
    pub(crate) bug: &'a Bug,
    /// The index in the bug's list `simulator`.
    pub(crate) entry: usize,
    pub(crate) seed: u64,
}

/// How a program has ended.
#[derive(Debug)]
struct Ended {
    /// `None` if a signal has ended the program, or if it could not be started.
    code: Option<i32>,
    /// Standard output, then standard error.
    output: String,
}

/// Builds what finds these bugs, runs `jobs` searches at a time, and prints a line for each. A search by the simulator plays up to
/// `seeds` seeds, from the stored one on.
///
/// # Errors
/// [`BuildError`]. Nothing was searched then.
pub fn find<'a>(
    copy: &FaultyCopy,
    bugs: &[&'a Bug],
    jobs: NonZero<usize>,
    seeds: u64,
) -> Result<Findings<'a>, BuildError> {
    // The simulator's searches come first, so that the short tests fill the time at the end.
    let (mut searches, mut tests) = (Vec::new(), BTreeSet::new());
    for bug in bugs {
        let entries = 0..bug.found_by.simulator.len();
        searches.extend(entries.map(|entry| (*bug, Search::Simulator(entry))));
    }
    let simulator = (!searches.is_empty()).then_some(Program::Simulator);
    for bug in bugs {
        searches.extend(bug.found_by.tests.iter().map(|test| (*bug, Search::Test(test))));
        tests.extend(bug.found_by.tests.iter().map(|test| test.place().0.target()));
    }
    let programs = copy.build_targets(simulator, &tests)?;

    let next = AtomicUsize::new(0);
    let findings = Mutex::new(Findings::default());
    let work = || {
        while let Some((bug, search)) = searches.get(next.fetch_add(1, Ordering::Relaxed)) {
            let began = Instant::now();
            let result = search.run(bug, seeds, &programs, &copy.workspace());
            let mut findings = findings.lock().expect("a search never panics");
            match result {
                Ok((how, later_seed)) => {
                    println!("{}: {how} ({:.1} s)", bug.name, began.elapsed().as_secs_f64());
                    findings.later_seeds.extend(later_seed);
                }
                Err(why) => {
                    println!("{}: NOT FOUND: {why}", bug.name);
                    findings.missed.insert(&bug.name);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..jobs.get() {
            scope.spawn(work);
        }
    });
    Ok(findings.into_inner().expect("a search never panics"))
}

impl Search<'_> {
    /// Returns how the bug was found, or why it does not count as found.
    fn run<'a>(
        self,
        bug: &'a Bug,
        seeds: u64,
        programs: &BTreeMap<String, PathBuf>,
        workspace: &Path,
    ) -> Result<(String, Option<LaterSeed<'a>>), String> {
        match self {
            Self::Simulator(entry) => {
                let runs = &bug.found_by.simulator[entry];
                let simulate = |bug: Option<&str>, seeds: String| {
                    let mut command = Command::new(&programs[Program::Simulator.name()]);
                    command.arg("run").args(runs.selection()).args(seeds.split(' '));
                    Ended::of(&mut command, bug)
                };
                let Runs { from, step, .. } = runs;
                let batch = format!("--from {from} --step {step} --seeds {seeds}");
                let without = |seed| simulate(None, format!("--seed {seed}"));
                let (how, seed) = judge_runs(&simulate(Some(&bug.name), batch), without)
                    .map_err(|why| format!("{runs}: {why}"))?;
                let later_seed = (seed != *from).then_some(LaterSeed { bug, entry, seed });
                Ok((format!("{runs}: {how} at seed {seed}"), later_seed))
            }
            Self::Test(scenario) => {
                let (program, name) = scenario.place();
                let test = |bug: Option<&str>| {
                    let mut command = Command::new(&programs[&program.target()]);
                    command.args(["--include-ignored", "--exact", &name]);
                    command.current_dir(workspace.join(&program.package));
                    Ended::of(&mut command, bug)
                };
                judge_test(&test(None), &test(Some(&bug.name)))
                    .map(|()| (format!("{} fails", scenario.function()), None))
                    .map_err(|why| format!("{scenario} {why}"))
            }
        }
    }
}

impl Ended {
    fn of(command: &mut Command, bug: Option<&str>) -> Self {
        // Planted bugs make assertions fail, and their backtraces would only take time.
        command.env_remove(SWITCH).envs(bug.map(|bug| (SWITCH, bug))).env("RUST_BACKTRACE", "0");
        match command.output() {
            Ok(ended) => Self {
                code: ended.status.code(),
                output: String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into(),
            },
            Err(error) => Self { code: None, output: error.to_string() },
        }
    }

    /// The rest of the first line that begins with `prefix`.
    fn line_after(&self, prefix: &str) -> Option<&str> {
        self.output.lines().find_map(|line| line.strip_prefix(prefix))
    }
}

/// Judges a batch with the bug. `without` plays one seed without the bug. Returns what has failed, and the seed.
fn judge_runs(batch: &Ended, without: impl FnOnce(u64) -> Ended) -> Result<(String, u64), String> {
    let seed = batch.line_after("seed ").and_then(|seed| seed.trim().parse().ok());
    let invariant = batch.line_after("INVARIANT ").and_then(|rest| rest.split(':').next());
    let how = match (batch.line_after("ASSERTION: "), invariant) {
        (Some(_), _) => Some("an assertion fails".to_owned()),
        (None, number) => number.map(|number| format!("breaks invariant {number}")),
    };
    match (batch.code, seed, how) {
        (Some(0), ..) => Err("no seed that was played fails".to_owned()),
        (Some(1), Some(seed), Some(how)) => match without(seed) {
            Ended { code: Some(0), .. } => Ok((how, seed)),
            Ended { output, .. } => {
                Err(format!("seed {seed} fails without the bug too:\n{output}"))
            }
        },
        _ => Err(format!("the simulator has not reported a result:\n{}", batch.output)),
    }
}

/// Judges the runs of one test without and with the bug.
fn judge_test(without: &Ended, with: &Ended) -> Result<(), String> {
    // A test program also succeeds if no test has the name.
    if without.code != Some(0) || without.line_after("test result: ok. 1 passed;").is_none() {
        return Err(format!("does not pass without the bug:\n{}", without.output));
    }
    match with.line_after("test result: FAILED. 0 passed; 1 failed;") {
        Some(_) => Ok(()),
        None if with.code == Some(0) => Err("passes with the bug".to_owned()),
        None => Err(format!("has not reported a result with the bug:\n{}", with.output)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(code: i32, output: &str) -> Ended {
        Ended { code: Some(code), output: output.to_owned() }
    }

    #[test]
    fn a_test_finds_a_bug_only_if_it_passes_without_and_fails_with_it() {
        let passed = ended(0, "test result: ok. 1 passed; 0 failed;");
        let failed = ended(101, "test result: FAILED. 0 passed; 1 failed;");
        let missing = ended(0, "test result: ok. 0 passed; 0 failed;");
        let killed = Ended { code: None, output: String::new() };
        assert_eq!(judge_test(&passed, &failed), Ok(()));
        for (without, with) in
            [(&passed, &passed), (&failed, &failed), (&missing, &failed), (&passed, &killed)]
        {
            assert!(judge_test(without, with).is_err(), "{without:?}, {with:?}");
        }
    }

    #[test]
    fn a_seed_finds_a_bug_only_if_it_fails_with_it_and_passes_without() {
        let failed = || ended(1, "seed        7\n\nINVARIANT 5: a stale read");
        let passed = |_| ended(0, "");
        assert_eq!(judge_runs(&failed(), passed).unwrap(), ("breaks invariant 5".to_owned(), 7));
        assert!(judge_runs(&failed(), |_| failed()).is_err());
        for batch in [ended(0, ""), ended(1, ""), ended(2, "error: invalid value")] {
            assert!(judge_runs(&batch, passed).is_err(), "{batch:?}");
        }
    }
}
