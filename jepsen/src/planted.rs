//! The suite's own test: bugs that are planted in a faulty build of the node, one at a time, must be
//! found.
//!
//! The files in `simulations/planted/bugs` name the tests that must find each bug. The docs of the crate say which
//! bugs the suite cannot find.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ValueEnum;
use quoit_planted::{Catalog, FaultyCopy, Program};

use crate::arguments::{CommonArguments, PlantedArguments};
use crate::matrix;
use crate::nemesis::Nemesis;
use crate::workload::Workload;

/// A planted bug, and the test that finds it.
#[derive(Debug)]
struct Case<'a> {
    bug: &'a str,
    workload: Workload,
    nemesis: Nemesis,
    /// Number of nodes. With three, each node is a replica of every key.
    nodes: u16,
}

/// Plants the named bugs, or all of them, one after another. Returns whether all were found. The results
/// go to the folder of the arguments, or to a new one in `target/jepsen`.
///
/// # Errors
/// If a test could not be run.
pub(crate) fn run(arguments: &PlantedArguments) -> Result<bool, Box<dyn Error>> {
    let PlantedArguments { time, only, seed, common } = arguments;
    let time = Duration::from_secs(*time);
    let catalog = Catalog::load()?;
    let cases = cases(&catalog)?;
    if let Some(unknown) = only.iter().find(|name| !cases.iter().any(|case| case.bug == **name)) {
        let mut known: Vec<&str> = cases.iter().map(|case| case.bug).collect();
        known.dedup();
        return Err(format!("no test finds {unknown:?}: choose from {}", known.join(", ")).into());
    }
    let quoit = match &common.quoit {
        Some(path) => path.clone(),
        None => build(&catalog)?,
    };
    let mut lines = Vec::new();
    let mut missed = 0;
    let is_wanted = |case: &&Case| only.is_empty() || only.iter().any(|name| name == case.bug);
    for Case { bug, workload, nemesis, nodes } in cases.iter().filter(is_wanted) {
        println!("== {bug}");
        let out = folder(common, bug);
        let own_arguments = CommonArguments {
            plant: Some((*bug).to_owned()),
            out: Some(out.clone()),
            quoit: Some(quoit.clone()),
            ..common.clone()
        };
        let extra_arguments = ["--nodes".to_owned(), nodes.to_string(), "--until-found".to_owned()];
        let code =
            matrix::run_test(*workload, *nemesis, time, *seed, &own_arguments, &extra_arguments)?;
        let test = format!("{} + {}, {nodes} nodes", workload.name(), nemesis.name());
        let folder_of_test = format!("{}-{}", workload.name(), nemesis.name());
        let result = match code {
            Some(0) => None,
            Some(1) => found(&out.join(&folder_of_test)),
            code => return Err(format!("the test for {bug} could not be run ({code:?})").into()),
        };
        missed += usize::from(result.is_none());
        let result = result.unwrap_or_else(|| format!("NOT FOUND in {} s", time.as_secs()));
        println!("{bug}: {result}");
        lines.push(format!("{bug:22} {test:34} {result}"));
    }
    println!("\n{}", lines.join("\n"));
    Ok(missed == 0)
}

/// With `--plant` and without `--quoit`: builds the faulty program, and names it in the arguments. Returns its path
/// then.
///
/// # Errors
/// If there is no such bug, or if the build fails.
pub(crate) fn choose_program(
    common: &mut CommonArguments,
) -> Result<Option<PathBuf>, Box<dyn Error>> {
    let (Some(bug), None) = (&common.plant, &common.quoit) else { return Ok(None) };
    let catalog = Catalog::load()?;
    let exact = &catalog.named(bug)?.name;
    if exact != bug {
        return Err(format!("write the name of the bug as {exact}").into());
    }
    common.quoit = Some(build(&catalog)?);
    Ok(common.quoit.clone())
}

fn build(catalog: &Catalog) -> Result<PathBuf, Box<dyn Error>> {
    Ok(FaultyCopy::update(catalog)?.build(Program::Node)?)
}

/// The tests of the suite that the files of the bugs name.
fn cases(catalog: &Catalog) -> Result<Vec<Case<'_>>, String> {
    let mut cases = Vec::new();
    for bug in catalog.bugs() {
        let wrong = |error: String| {
            let file = bug.file_name();
            format!("simulations/planted/bugs/{file}: {error}: choose from `quoit-jepsen list`")
        };
        for test in &bug.found_by.suite {
            cases.push(Case {
                bug: &bug.name,
                workload: ValueEnum::from_str(&test.workload, false).map_err(wrong)?,
                nemesis: ValueEnum::from_str(&test.nemesis, false).map_err(wrong)?,
                nodes: test.nodes,
            });
        }
    }
    Ok(cases)
}

fn folder(common: &CommonArguments, bug: &str) -> PathBuf {
    let id = std::process::id();
    let beside = || Path::new("target/jepsen").join(format!("planted-{id}"));
    common.out.clone().unwrap_or_else(beside).join(bug)
}

/// The anomalies that a test found, and when. `None` without an anomaly: a cluster that does not recover
/// is no proof of the bug.
fn found(out: &Path) -> Option<String> {
    let text = fs::read_to_string(out.join("results.json")).unwrap_or_default();
    let results: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
    let counts = results["counts"].as_array().into_iter().flatten();
    let names: Vec<String> = counts
        .filter(|count| count["allowed"] == false)
        .map(|count| format!("{} x {}", count["count"], count["anomaly"].as_str().unwrap_or("?")))
        .collect();
    let is_found = !names.is_empty();
    is_found.then(|| format!("after {} s: {}", results["first_shown_s"], names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_workloads_and_nemeses_that_planted_bugs_name_exist() {
        let catalog = Catalog::load().unwrap_or_else(|error| panic!("{error}"));
        assert!(!cases(&catalog).unwrap().is_empty());
    }
}
