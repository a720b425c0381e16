//! `quoit bench compare`: compares later results with a first one, as ratios with their range.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use quoit_cli::{CommandError, Grid, Output, count_text};
use serde::Serialize;
use serde_json::{Value, json};

use crate::document::{Document, RunDocument};
use crate::report::latency_text;

/// Compare results of several runs: ratios of throughput and of response times.
///
/// Each ratio is that of the medians of all repetitions. The range is that of all pairs of repetitions. If it
/// includes 1, the difference may be chance.
#[derive(Debug, Args)]
pub(crate) struct CompareArguments {
    /// The result.json with which the others are compared.
    #[arg(value_name = "BASE.json")]
    base: PathBuf,
    /// Further result.json files.
    #[arg(value_name = "OTHER.json", required = true)]
    others: Vec<PathBuf>,
}

/// The metrics that are compared for each kind of operation.
const METRICS: [&str; 7] = ["per second", "mean", "p50", "p95", "p99", "p99.9", "max"];

/// One metric of one kind of operation, in both results. `--json` prints these fields.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct Row {
    operation: String,
    metric: &'static str,
    base: f64,
    other: f64,
    ratio: f64,
    least: f64,
    greatest: f64,
}

pub(crate) fn run(arguments: &CompareArguments, output: Output) -> Result<(), CommandError> {
    let read = |path: &PathBuf| {
        Document::read(path).map_err(|error| CommandError::BadInput(error.to_string()))
    };
    let base = read(&arguments.base)?;
    for path in &arguments.others {
        let other = read(path)?;
        check(&arguments.base, &base, path, &other)?;
        let rows = compare(&base, &other);
        let differences = differences(&base, &other);
        if output.is_json() {
            output.json(&json!({
                "base": arguments.base.display().to_string(),
                "other": path.display().to_string(),
                "not_the_same": Vec::from_iter(differences.iter().map(|(name, ..)| name)),
                "ratios": rows,
            }))?;
        } else {
            let heading = format!(
                "workload {}: {} ({} runs) against {} ({} runs)\n",
                base.parameters.workload.name(),
                path.display(),
                other.runs.len(),
                arguments.base.display(),
                base.runs.len()
            );
            output.text(&format!(
                "{heading}{}{}\n",
                render_differences(&differences),
                render(&rows)
            ))?;
        }
    }
    Ok(())
}

/// Rejects results of different workloads, or of an open and a closed loop. Other settings may differ.
fn check(
    base_path: &std::path::Path,
    base: &Document,
    other_path: &std::path::Path,
    other: &Document,
) -> Result<(), CommandError> {
    let [a, b] = [base, other].map(|document| document.parameters.workload.name());
    if a != b {
        return Err(CommandError::BadInput(format!(
            "{} is of workload {a}, {} of workload {b}: nothing can be said of one by the other",
            base_path.display(),
            other_path.display()
        )));
    }
    let [a, b] = [base, other].map(|document| document.parameters.rate.is_some());
    if a != b {
        return Err(CommandError::BadInput(format!(
            "of {} and {} one is an open loop (--rate) and one a closed loop: their latencies do not \
             compare",
            base_path.display(),
            other_path.display()
        )));
    }
    Ok(())
}

/// Returns the settings that differ: name, value in `base`, value in `other`.
fn differences(base: &Document, other: &Document) -> Vec<(String, String, String)> {
    let [base, other] = [base, other].map(|document| json!(document.parameters));
    let (Value::Object(base), Value::Object(other)) = (base, other) else { return Vec::new() };
    base.iter()
        .filter_map(|(name, base_value)| {
            let other_value = other.get(name)?;
            let is_same = base_value == other_value;
            (!is_same).then(|| (name.clone(), base_value.to_string(), other_value.to_string()))
        })
        .collect()
}

fn render_differences(differences: &[(String, String, String)]) -> String {
    let line = |(name, base, other): &(String, String, String)| {
        format!("NOT THE SAME: {name} is {other}, was {base}\n")
    };
    differences.iter().map(line).collect()
}

/// Compares each metric of each kind of operation that occurred in all runs of both results.
fn compare(base: &Document, other: &Document) -> Vec<Row> {
    let [base, other] = [base, other].map(|document| metrics(&document.runs));
    let mut rows = Vec::new();
    for ((kind, place), base_values) in &base {
        let Some(other_values) = other.get(&(kind.clone(), *place)) else { continue };
        let pairs =
            base_values.iter().flat_map(|a| other_values.iter().map(move |b| ratio(*b, *a)));
        let (least, greatest) =
            pairs.fold((f64::INFINITY, 0.0_f64), |(least, most), it| (least.min(it), most.max(it)));
        let (base, other) = (median(base_values), median(other_values));
        rows.push(Row {
            operation: kind.clone(),
            metric: METRICS[*place],
            base,
            other,
            ratio: ratio(other, base),
            least,
            greatest,
        });
    }
    rows
}

/// Returns the values of all runs, by kind of operation and index in [`METRICS`].
fn metrics(runs: &[RunDocument]) -> BTreeMap<(String, usize), Vec<f64>> {
    let mut metrics: BTreeMap<_, Vec<f64>> = BTreeMap::new();
    for run in runs {
        for (kind, operation) in &run.results.operations {
            for (place, metric) in METRICS.iter().enumerate() {
                let value = match place {
                    0 => Some(operation.per_second),
                    _ => operation.latency_us.get(*metric).copied(),
                };
                if let Some(value) = value {
                    metrics.entry((kind.clone(), place)).or_default().push(value);
                }
            }
        }
    }
    metrics.retain(|_, values| values.len() == runs.len());
    metrics
}

/// Returns `other / base`. Values below 1 count as 1, so that nothing is divided by zero.
fn ratio(other: f64, base: f64) -> f64 {
    let floor = 1.0;
    if other < floor && base < floor { 1.0 } else { other / base.max(floor) }
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    if sorted.len().is_multiple_of(2) {
        (sorted[middle - 1] + sorted[middle]) / 2.0
    } else {
        sorted[middle]
    }
}

fn render(rows: &[Row]) -> String {
    let mut grid = Grid::new(&["", "", "BASE", "OTHER", "RATIO", "RANGE"], &[2, 3, 4, 5]);
    for row in rows {
        let shown = |value: f64| match row.metric {
            "per second" => count_text(value.round() as u64),
            _ => latency_text(value.round() as u64),
        };
        grid.row([
            row.operation.clone(),
            row.metric.to_owned(),
            shown(row.base),
            shown(row.other),
            format!("{:.2}", row.ratio),
            format!("{:.2}..{:.2}", row.least, row.greatest),
        ]);
    }
    grid.render()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::document::tests::document;
    use crate::workload::Workload;

    /// Returns a result whose runs had these throughputs of `get`.
    fn with_throughputs(throughputs: &[f64]) -> Document {
        let mut document = document(throughputs.len());
        for (run, throughput) in document.runs.iter_mut().zip(throughputs) {
            run.results.operations.retain(|kind, _| kind == "get");
            let get = run.results.operations.get_mut("get").expect("it has gets");
            get.per_second = *throughput;
        }
        document
    }

    #[test]
    fn the_ratio_is_of_medians_and_its_range_of_all_pairs() {
        let base = with_throughputs(&[100.0, 80.0, 120.0]);
        let other = with_throughputs(&[150.0, 130.0]);
        let rows = compare(&base, &other);
        assert_eq!(
            render(&rows[..2]),
            "                   BASE   OTHER  RATIO       RANGE\n\
             get  per second     100     140   1.40  1.08..1.88\n\
             get  mean        501 us  501 us   1.00  1.00..1.00\n"
        );
        assert_eq!(rows.len(), METRICS.len());
    }

    #[test]
    fn results_of_other_workloads_are_refused_and_other_settings_are_listed() {
        let base = with_throughputs(&[1.0]);
        let paths = [Path::new("a.json"), Path::new("b.json")];
        let mut other = base.clone();
        other.parameters.workload = Workload::B;
        let error = check(paths[0], &base, paths[1], &other).expect_err("another workload");
        assert!(error.to_string().contains("a.json is of workload a, b.json of workload b"));
        let mut other = base.clone();
        other.parameters.rate = Some(5);
        let error = check(paths[0], &base, paths[1], &other).expect_err("an open loop");
        assert!(error.to_string().contains("--rate"));
        let mut other = base.clone();
        other.parameters.in_flight = 9;
        check(paths[0], &base, paths[1], &other).expect("how may differ");
        let text = render_differences(&differences(&base, &other));
        assert_eq!(text, "NOT THE SAME: in_flight is 9, was 8\n");
    }

    #[test]
    fn nothing_divides_by_zero() {
        assert_eq!(ratio(0.0, 0.0), 1.0);
        assert_eq!(ratio(10.0, 0.0), 10.0);
        assert_eq!(ratio(0.0, 10.0), 0.0);
    }
}
