//! The results, as Markdown with a table for each mix of operations, or as JSON.
//!
//! A rate means little without its promise, so each rate has beside it where an acknowledged write is. The tables also
//! show what a longer warm-up changes, and the rate in each minute.

use std::fmt::Write;
use std::time::Duration;

use serde_json::json;

use crate::load::{Figures, Mix};
use crate::round::Round;
use crate::setup::Setup;
use crate::turns::{CHANGE_MAX, Change, Cycle, Verdict};

/// Minimum number of minutes whose rates are shown. A single one shows no change.
const MINUTES_MIN: usize = 2;

/// The results of all rounds of a store.
pub(crate) struct Row {
    pub(crate) setup: Setup,
    /// The results of each mix that the store supports.
    pub(crate) mixes: Vec<(Mix, Vec<Round>)>,
}

impl Row {
    /// A store without results. `only`: the mixes to measure, all if there are none.
    pub(crate) fn new(setup: Setup, only: &[Mix]) -> Self {
        let is_supported =
            |mix: &Mix| (only.is_empty() || only.contains(mix)) && setup.supports(*mix);
        let mixes = Mix::ALL.into_iter().filter(is_supported).map(|mix| (mix, Vec::new()));
        Self { setup, mixes: mixes.collect() }
    }

    /// Returns one line with the rates of the last round, and what the store promises for them.
    pub(crate) fn last_round(&self) -> String {
        let mut line = format!("{} (a write is {})", self.setup, self.setup.acknowledgement());
        for (mix, rounds) in &self.mixes {
            if let Some(Round { figures, cycles }) = rounds.last() {
                let _ = write!(line, "; {mix}: {:.0}/s", figures.per_second);
                if figures.by_minute.len() >= MINUTES_MIN {
                    let rates: Vec<_> =
                        figures.by_minute.iter().map(|rate| format!("{rate:.0}")).collect();
                    let _ = write!(line, " (by minute: {})", rates.join(", "));
                }
                if cycles.is_empty() {
                    continue;
                }
                let _ = write!(line, ", {} after a longer warm-up", percent(Change::of(cycles)));
                let rates = |cycle: &Cycle| format!("{:.0}/{:.0}", cycle.older, cycle.younger);
                let rates: Vec<_> = cycles.iter().map(rates).collect();
                let _ = write!(line, " (older/younger by cycle: {})", rates.join(", "));
            }
        }
        line
    }
}

/// Returns the results of all stores. Each store has at least one round.
pub(crate) fn render(rows: &[Row], warm_up: Duration, measured: Duration) -> String {
    let mut text = format!(
        "Every store was warmed up for {} s before each measurement of {} s. Rates of several rounds are medians, with \
         the least and the greatest. Compare rates only between stores that promise the same for a write.\n",
        warm_up.as_secs(),
        measured.as_secs()
    );
    for mix in Mix::ALL {
        let rows: Vec<_> =
            rows.iter().filter_map(|row| Some((row.setup, row.rounds(mix)?))).collect();
        if !rows.is_empty() {
            let _ = write!(text, "\n**{mix}**\n\n{}", table(mix, &rows));
            text.push_str(&minutes_table(&rows));
        }
    }
    text.push('\n');
    text.push_str(&verdict(rows, warm_up, measured));
    text
}

/// Returns a line of JSON for each round of each store and mix. Latencies are pairs of p50 and p99.
pub(crate) fn render_json(rows: &[Row]) -> String {
    let mut text = String::new();
    for row in rows {
        for (mix, rounds) in &row.mixes {
            for Round { figures, .. } in rounds {
                let round = json!({
                    "store": row.setup.to_string(),
                    "mix": mix.to_string(),
                    "per_second": figures.per_second,
                    "read_us": figures.read_us,
                    "write_us": figures.write_us,
                    "errors": figures.errors,
                });
                let _ = writeln!(text, "{round}");
            }
        }
    }
    text
}

impl Row {
    fn rounds(&self, mix: Mix) -> Option<&[Round]> {
        let found = self.mixes.iter().find(|(other, _)| *other == mix);
        found.map(|(_, rounds)| rounds.as_slice())
    }
}

fn table(mix: Mix, rows: &[(Setup, &[Round])]) -> String {
    let (has_reads, has_writes) = (!mix.is_conditional(), mix != Mix::Reads);
    let mut headings = vec!["store", "operations/s", "a write is acknowledged when it is"];
    headings.extend(has_reads.then_some("a read"));
    headings.extend(has_reads.then_some("reads, p50 / p99 ms"));
    headings.extend(has_writes.then_some("writes, p50 / p99 ms"));
    headings.extend(["after a longer warm-up", "errors"]);
    let mut text = table_head(&headings);
    for (setup, rounds) in rows {
        let mut cells = vec![setup.to_string(), rate(rounds), setup.acknowledgement().to_string()];
        if has_reads {
            cells.push(setup.read_promise().to_owned());
            cells.push(latency(rounds, |figures| figures.read_us));
        }
        if has_writes {
            cells.push(latency(rounds, |figures| figures.write_us));
        }
        cells.push(change(rounds).map_or_else(|| "not checked".to_owned(), percent));
        cells.push(rounds.iter().map(|round| round.figures.errors).sum::<u64>().to_string());
        text.push_str(&line(&cells));
    }
    text
}

/// Returns the table with the median rate of each minute, or nothing if the runs were too short for it.
fn minutes_table(rows: &[(Setup, &[Round])]) -> String {
    let runs = rows.iter().flat_map(|(_, rounds)| rounds.iter());
    let minutes = runs.map(|round| round.figures.by_minute.len()).min().unwrap_or(0);
    if minutes < MINUTES_MIN {
        return String::new();
    }
    let mut text =
        "\nOperations/s in each minute, from the beginning of the warm-up:\n\n".to_owned();
    let mut headings = vec!["store".to_owned()];
    headings.extend((1..=minutes).map(|minute| minute.to_string()));
    text.push_str(&table_head(&headings));
    for (setup, rounds) in rows {
        let rate =
            |minute: usize| median(rounds.iter().map(|round| round.figures.by_minute[minute]));
        let mut cells = vec![setup.to_string()];
        cells.extend((0..minutes).map(|minute| format!("{:.0}", rate(minute))));
        text.push_str(&line(&cells));
    }
    text
}

/// Returns the first two lines of a table.
fn table_head<T: AsRef<str>>(headings: &[T]) -> String {
    line(headings) + &line(&vec!["---"; headings.len()])
}

fn line<T: AsRef<str>>(cells: &[T]) -> String {
    let cells: Vec<&str> = cells.iter().map(AsRef::as_ref).collect();
    format!("| {} |\n", cells.join(" | "))
}

/// Says whether a longer warm-up would change the rates, and of which stores.
fn verdict(rows: &[Row], warm_up: Duration, measured: Duration) -> String {
    if rows.iter().flat_map(|row| &row.mixes).all(|(_, rounds)| change(rounds).is_none()) {
        return "Whether the warm-up was long enough was not checked.\n".to_owned();
    }
    let (short, long) = (warm_up.as_secs(), (warm_up + measured).as_secs());
    let mut text = format!(
        "\"After a longer warm-up\" is how much faster a cluster with {long} s of load behind it was than another one \
         with {short} s, in the alternating turns that followed, with the standard error.\n"
    );
    let (too_short, unknown) = (list(rows, Verdict::TooShort), list(rows, Verdict::Unknown));
    if !too_short.is_empty() {
        let advice = format!("Measure again with more than `--warm-up {short}`");
        let _ = write!(text, "\nTHE WARM-UP WAS TOO SHORT. {advice}:\n\n{too_short}");
    }
    if !unknown.is_empty() {
        let advice = "Measure again with more `--rounds`, or on a quieter host";
        let _ = write!(
            text,
            "\nTHE TURNS DIFFERED TOO MUCH TO JUDGE THE WARM-UP. {advice}:\n\n{unknown}"
        );
    }
    if too_short.is_empty() && unknown.is_empty() {
        let most = CHANGE_MAX * 100.0;
        let _ = writeln!(
            text,
            "\nThe warm-up was long enough: no rate changed by more than {most:.0} %."
        );
    }
    text
}

/// Returns a list of the measurements with this verdict.
fn list(rows: &[Row], verdict: Verdict) -> String {
    let mut text = String::new();
    for row in rows {
        for (mix, rounds) in &row.mixes {
            if let Some(change) = change(rounds).filter(|change| change.verdict() == verdict) {
                let _ = writeln!(text, "- {}, {mix}: {}", row.setup, percent(change));
            }
        }
    }
    text
}

/// Returns what a longer warm-up changes, by the cycles of all rounds. `None` if the warm-up was not checked.
fn change(rounds: &[Round]) -> Option<Change> {
    let cycles: Vec<_> = rounds.iter().flat_map(|round| &round.cycles).copied().collect();
    (!cycles.is_empty()).then(|| Change::of(&cycles))
}

fn percent(change: Change) -> String {
    format!("{:+.1} ± {:.1} %", change.part * 100.0, change.standard_error * 100.0)
}

fn rate(rounds: &[Round]) -> String {
    let rates = rounds.iter().map(|round| round.figures.per_second);
    let (least, most) =
        (rates.clone().fold(f64::INFINITY, f64::min), rates.clone().fold(0.0, f64::max));
    if rounds.len() == 1 {
        return format!("{least:.0}");
    }
    format!("{:.0} ({least:.0} to {most:.0})", median(rates))
}

/// Returns the medians of p50 and p99, in milliseconds.
fn latency(rounds: &[Round], of: impl Fn(&Figures) -> [u64; 2]) -> String {
    let [p50, p99] = [0, 1].map(|place: usize| {
        median(rounds.iter().map(|round| of(&round.figures)[place] as f64 / 1e3))
    });
    format!("{p50:.2} / {p99:.2}")
}

/// Returns the median. Of an even number of values, it is the upper one of the two in the middle.
fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut sorted: Vec<f64> = values.collect();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    const WARM_UP: Duration = Duration::from_secs(30);
    const MEASURED: Duration = Duration::from_secs(20);

    /// Returns the results of a store with these rounds in each mix: the rate, and the older cluster's rate in the
    /// cycles, in which the younger one's is 1.
    fn row(setup: Setup, rounds: &[(f64, f64)]) -> Row {
        let round = |&(per_second, older): &(f64, f64)| Round {
            figures: Figures {
                per_second,
                by_minute: Vec::new(),
                read_us: [1_400, 6_100],
                write_us: [2_000, 7_700],
                errors: 1,
            },
            cycles: vec![Cycle { older, younger: 1.0 }; 2],
        };
        let mut row = Row::new(setup, &[]);
        for (_, results) in &mut row.mixes {
            results.extend(rounds.iter().map(round));
        }
        row
    }

    #[test]
    fn the_text_is_golden() {
        let rounds = [(300.0, 1.0), (100.0, 0.98), (200.0, 1.05)];
        let rows = [row(Setup::Etcd, &rounds), row(Setup::RedisAlways, &rounds[..1])];
        let expected = "\
Every store was warmed up for 30 s before each measurement of 20 s. Rates of several rounds are medians, with the \
least and the greatest. Compare rates only between stores that promise the same for a write.

**half reads, half writes**

| store | operations/s | a write is acknowledged when it is | a read | reads, p50 / p99 ms | writes, p50 / p99 ms | \
after a longer warm-up | errors |
| --- | --- | --- | --- | --- | --- | --- | --- |
| etcd, 3 nodes | 200 (100 to 300) | written to 2 of 3 logs, synced | is linearizable, in one order for all keys | \
1.40 / 6.10 | 2.00 / 7.70 | +1.0 ± 1.3 % | 3 |
| Redis, 1 node, `appendfsync always` | 300 | written to 1 of 1 logs, synced | asks the only node | \
1.40 / 6.10 | 2.00 / 7.70 | +0.0 ± 0.0 % | 1 |

**reads only**

| store | operations/s | a write is acknowledged when it is | a read | reads, p50 / p99 ms | \
after a longer warm-up | errors |
| --- | --- | --- | --- | --- | --- | --- |
| etcd, 3 nodes | 200 (100 to 300) | written to 2 of 3 logs, synced | is linearizable, in one order for all keys | \
1.40 / 6.10 | +1.0 ± 1.3 % | 3 |
| Redis, 1 node, `appendfsync always` | 300 | written to 1 of 1 logs, synced | asks the only node | \
1.40 / 6.10 | +0.0 ± 0.0 % | 1 |

**compare-and-set**

| store | operations/s | a write is acknowledged when it is | writes, p50 / p99 ms | \
after a longer warm-up | errors |
| --- | --- | --- | --- | --- | --- |
| etcd, 3 nodes | 200 (100 to 300) | written to 2 of 3 logs, synced | 2.00 / 7.70 | +1.0 ± 1.3 % | 3 |

**transactions of two keys**

| store | operations/s | a write is acknowledged when it is | writes, p50 / p99 ms | \
after a longer warm-up | errors |
| --- | --- | --- | --- | --- | --- |
| etcd, 3 nodes | 200 (100 to 300) | written to 2 of 3 logs, synced | 2.00 / 7.70 | +1.0 ± 1.3 % | 3 |

\"After a longer warm-up\" is how much faster a cluster with 50 s of load behind it was than another one with 30 s, \
in the alternating turns that followed, with the standard error.

The warm-up was long enough: no rate changed by more than 5 %.
";
        assert_eq!(render(&rows, WARM_UP, MEASURED), expected);
    }

    #[test]
    fn the_rate_of_each_minute_is_the_median_of_the_rounds() {
        let mut row = row(Setup::Garage, &[(100.0, 1.0); 3]);
        row.mixes.truncate(1);
        let rates = [[900.0, 500.0], [700.0, 600.0], [800.0, 400.0]];
        for (round, rates) in row.mixes[0].1.iter_mut().zip(rates) {
            round.figures.by_minute = rates.into();
        }
        let last = "100/s (by minute: 800, 400), +0.0 ± 0.0 % after a longer warm-up \
                    (older/younger by cycle: 1/1, 1/1)";
        assert!(row.last_round().ends_with(last), "{}", row.last_round());
        let expected = "\
Operations/s in each minute, from the beginning of the warm-up:

| store | 1 | 2 |
| --- | --- | --- |
| Garage's K2V, 3 nodes, `metadata_fsync` | 800 | 500 |
";
        let text = render(&[row], WARM_UP, MEASURED);
        assert!(text.contains(expected), "{text}");
    }

    #[test]
    fn a_warm_up_that_was_not_checked_gets_no_verdict() {
        let mut row = row(Setup::Garage, &[(100.0, 1.0)]);
        row.mixes.truncate(1);
        row.mixes[0].1[0].cycles.clear();
        assert!(row.last_round().ends_with("100/s"), "{}", row.last_round());
        let text = render(&[row], WARM_UP, MEASURED);
        assert!(text.contains("| not checked |") && text.ends_with("was not checked.\n"), "{text}");
    }

    #[test]
    fn json_has_a_line_for_each_round() {
        let mut row = row(Setup::Etcd, &[(300.0, 1.0), (100.0, 1.0)]);
        row.mixes.truncate(1);
        let text = render_json(&[row]);
        let rounds: Vec<serde_json::Value> =
            text.lines().map(|line| line.parse().expect("each line is JSON")).collect();
        let expected = [300.0, 100.0].map(|per_second| {
            json!({
                "store": "etcd, 3 nodes",
                "mix": "half reads, half writes",
                "per_second": per_second,
                "read_us": [1_400, 6_100],
                "write_us": [2_000, 7_700],
                "errors": 1,
            })
        });
        assert_eq!(rounds, expected);
    }

    #[test]
    fn each_rate_has_its_promise_beside_it() {
        for setup in Setup::ALL {
            let row = row(setup, &[(1_234.0, 1.0)]);
            let promise = setup.acknowledgement().to_string();
            let round = row.last_round();
            assert!(round.contains(&promise) && round.contains("1234/s"), "{round}");
            let text = render(&[row], WARM_UP, MEASURED);
            let mut rates = text.lines().filter(|line| line.contains("1234")).peekable();
            assert!(rates.peek().is_some(), "{text}");
            assert!(rates.all(|line| line.contains(&format!("| 1234 | {promise} |"))), "{text}");
        }
    }

    #[test]
    fn the_verdict_names_the_stores_that_have_not_settled_or_cannot_be_judged() {
        for (ratios, verdict) in [
            ([1.06, 1.08, 1.04], "more than `--warm-up 30`:\n\n- Garage"),
            ([0.94, 0.92, 0.9], "more than `--warm-up 30`:\n\n- Garage"),
            ([1.3, 1.0, 0.7], "on a quieter host:\n\n- Garage"),
            ([1.06, 1.0, 1.03], "was long enough"),
        ] {
            let rounds = ratios.map(|ratio| (100.0, ratio));
            let rows = [row(Setup::Quoit, &[(100.0, 1.0)]), row(Setup::Garage, &rounds)];
            let text = render(&rows, WARM_UP, MEASURED);
            assert!(text.contains(verdict) && !text.contains("- Quoit"), "{text}");
            assert_eq!(text.contains("was long enough"), verdict == "was long enough", "{text}");
        }
    }
}
