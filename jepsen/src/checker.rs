//! Checkers: each finds the anomalies that a history proves, and shows every anomaly by the fewest lines
//! of the history that prove it.

mod append;
mod availability;
mod bank;
mod convergence;
mod counter;
mod feed;
mod growth;
mod index;
mod keyed;
mod latest;
mod linearizable;
mod list_append;
mod observed;
mod session;
mod set_full;
mod siblings;
mod verdict;

use crate::history::{Call, HistoryError, Operation, Process, Step, calls};

pub(crate) use self::bank::{AUDIT, OPENING_BALANCE, POINT_IN_TIME, Statement, TRANSFER, Transfer};
use self::feed::Reports;
pub(crate) use self::keyed::REPLICA_READ;
use self::keyed::{Keyed, by_key};
use self::observed::Writes;
pub(crate) use self::observed::{EXPORT, FEED_ACTIVE, QUERY, WATCH, is_observation};
pub(crate) use self::verdict::{Anomaly, Link, Verdict};

/// Name of the nemesis operation after which no fault is active any more and every key is read once
/// more.
pub(crate) const FINAL: &str = "final";
/// Name of the nemesis operation from which on no request may fail, until [`EXCUSED`] or [`FINAL`].
pub(crate) const AVAILABLE: &str = "available";
/// Name of the nemesis operation from which on requests may fail again, also those that are in progress.
pub(crate) const EXCUSED: &str = "excused";
/// The anomalies that a feed or an index also shows while it lags behind its table.
const LAGGING: [&str; 6] = [
    "lost event",
    "feed differs from table",
    "watcher behind",
    "row without effect",
    "missing row",
    "surplus row",
];

/// The consistency model that a history is checked against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Model {
    /// `add` of unique elements and `read` of all elements: once an element is known to be in the set,
    /// no later read misses it.
    Set,
    /// A register whose reads return all concurrent values: `write` and `delete` name the values that
    /// they replace.
    Siblings,
    /// Like `siblings`, with sloppy quorums: reads before the final ones may be stale.
    Sloppy,
    /// A register in which the greatest dot wins: reads are regular and monotonic. They need not be
    /// linearizable.
    Latest,
    /// `add` to a counter and `read` of its value: every read is within bounds, and none is below an
    /// earlier one. Additions that return the sum after them must form one line.
    Counter,
    /// `write` of rising numbers and `read` of the greatest number of each process: a process reads its
    /// own writes, and never less than it has read before.
    Session,
    /// A register with `read`, `write` and `cas`, linearizable.
    Register,
    /// `append` of unique elements to a list and `read` of the whole list: every read is a prefix of all
    /// later ones.
    Append,
    /// Like `register`, with `watch`: each write that took effect has one event, in the order of the key's writes, and all
    /// watchers get the same events.
    Feed,
    /// Like `latest`, with `watch`: the events of a key never go back, and the last one is what the table holds.
    LatestFeed,
    /// Like `feed`, with `query`: indexes show only values that took effect, and in the end what the table implies.
    Index,
    /// `txn` of reads and appends in several lists, in Elle's form: the transactions are strictly serializable.
    ListAppend,
    /// `transfer` between accounts, `read` of all accounts and `audit`: the total stays, no balance is negative, and each transfer
    /// counts once.
    Bank,
}

impl Model {
    /// What the feed reports; `None` if the table has no feed.
    fn reports(self) -> Option<Reports> {
        match self {
            Self::Feed | Self::Index => Some(Reports::Writes),
            Self::LatestFeed => Some(Reports::States),
            _ => None,
        }
    }
}

/// Checks a history.
///
/// # Errors
/// [`HistoryError`] if the operations are out of order or do not belong to the model.
pub(crate) fn check(model: Model, history: &[Operation]) -> Result<Verdict, HistoryError> {
    let (observations, calls) = split_calls(model, history)?;
    let mut verdict = Verdict::default();
    let read = calls.iter().filter(|call| call.is_ok() && has_read(call)).count();
    verdict.notes.push(format!("{} operations, {read} reads that were answered", calls.len()));
    if read == 0 {
        verdict.notes.push("nothing was read, so nothing was checked".to_owned());
    }
    check_model(model, history, &calls, &mut verdict)?;
    check_observations(model, history, &observations, &calls, &mut verdict)?;
    availability::check(&calls, history, &mut verdict);
    convergence::check(&calls, &mut verdict)?;
    if verdict.never_read > 0 {
        let count = verdict.never_read;
        verdict.notes.push(format!("{count} acknowledged elements were never read afterwards"));
    }
    // An undecided key is no anomaly: it becomes a note.
    let undecided = verdict.counts.remove(&(linearizable::UNDECIDED, true));
    if let Some(undecided) = undecided {
        verdict.notes.push(format!(
            "linearizability was not decided for {undecided} keys within {} steps each",
            linearizable::STEPS_MAX
        ));
    }
    Ok(verdict)
}

fn has_read(call: &Call<'_>) -> bool {
    let is_read = |step: &Step| matches!(step, Step::Read { .. });
    call.invoke.f == "read"
        || Step::parse_all(call.value()).is_some_and(|steps| steps.iter().any(is_read))
}

/// Checks the calls of one key.
type KeyCheck<'a> = dyn Fn(i64, &[Keyed<'_>], &mut Verdict) -> Result<(), HistoryError> + 'a;

/// Checks the operations of the workload.
fn check_model(
    model: Model,
    history: &[Operation],
    calls: &[Call<'_>],
    verdict: &mut Verdict,
) -> Result<(), HistoryError> {
    let is_final = |line: &&Operation| line.process == Process::Nemesis && line.f == FINAL;
    let final_from = history.iter().find(is_final).map_or(usize::MAX, |line| line.index);
    // Without transactions, keys are independent of each other, so each has a check of its own. That keeps the searches short.
    let mut each_key = |check: &KeyCheck<'_>| {
        by_key(calls).iter().try_for_each(|(key, calls)| check(*key, calls, verdict))
    };
    match model {
        Model::Set => each_key(&set_full::check),
        Model::Siblings => each_key(&|key, calls, verdict| siblings::check(key, calls, 0, verdict)),
        Model::Sloppy => {
            each_key(&|key, calls, verdict| siblings::check(key, calls, final_from, verdict))
        }
        Model::Latest | Model::LatestFeed => each_key(&latest::check),
        Model::Counter => each_key(&counter::check),
        Model::Session => {
            each_key(&|key, calls, verdict| session::check(key, calls, final_from, verdict))
        }
        Model::Register | Model::Feed | Model::Index => {
            each_key(&|key, calls, verdict| linearizable::check(key, calls, false, verdict))
        }
        Model::Append => each_key(&append::check),
        Model::ListAppend => list_append::check(calls, verdict),
        Model::Bank => bank::check(calls, verdict),
    }
}

/// Whether the feed, its watchers and the indexes have caught up with the last export, so that waiting cannot change the
/// verdict.
pub(crate) fn has_caught_up(model: Model, history: &[Operation]) -> bool {
    let mut verdict = Verdict::default();
    let checked = split_calls(model, history).and_then(|(observations, calls)| {
        check_observations(model, history, &observations, &calls, &mut verdict)
    });
    // A malformed history stays so, and `check` reports it.
    checked.is_err() || verdict.counts.keys().all(|(name, _)| !LAGGING.contains(name))
}

/// The operations of the observers, and those of the workload.
fn split_calls(
    model: Model,
    history: &[Operation],
) -> Result<(Vec<Call<'_>>, Vec<Call<'_>>), HistoryError> {
    let is_observed = model.reports().is_some();
    Ok(calls(history)?.into_iter().partition(|call| is_observed && is_observation(&call.invoke.f)))
}

fn check_observations(
    model: Model,
    history: &[Operation],
    observations: &[Call<'_>],
    calls: &[Call<'_>],
    verdict: &mut Verdict,
) -> Result<(), HistoryError> {
    let Some(reports) = model.reports() else { return Ok(()) };
    let writes = Writes::parse(calls)?;
    let feed = feed::check(reports, history, observations, &writes, verdict)?;
    match model {
        Model::Index => index::check(observations, &writes, feed.as_ref(), verdict),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::verdict::EXAMPLES_MAX;
    use super::*;
    use crate::history::tests::history;

    /// The anomalies in a small history: their names, and the lines that prove them.
    pub(super) fn found(model: Model, text: &str) -> Vec<(&'static str, Vec<usize>)> {
        let verdict = check(model, &history(text)).expect("a history of the model");
        verdict.anomalies.into_iter().map(|anomaly| (anomaly.name, anomaly.operations)).collect()
    }

    #[test]
    fn a_history_that_does_not_fit_the_model_is_refused() {
        let refused = |model, text| check(model, &history(text)).is_err();
        assert!(refused(Model::Set, "0 invoke read\n0 ok read 7"));
        assert!(refused(Model::Siblings, "0 invoke write [1 2]\n0 ok write [1 2]"));
        assert!(refused(Model::Counter, "0 invoke read\n0 ok read [1]"));
        assert!(refused(Model::Register, "0 invoke enqueue 1\n0 ok enqueue 1"));
        assert!(refused(Model::Append, "0 invoke read\n0 ok read 7"));
        assert!(refused(Model::Append, "0 invoke append 1\n0 ok append 1\n0 invoke append 1"));
        assert!(refused(Model::Session, "0 invoke read\n0 ok read [1]"));
        assert!(refused(Model::Session, "0 invoke write 2\n0 ok write 2\n0 invoke write 1"));
    }

    #[test]
    fn all_anomalies_are_counted_and_only_some_are_kept_as_examples() {
        let adds: String =
            (0..50).map(|at| format!("0 invoke add {at}\n0 ok add {at}\n")).collect();
        let history = history(&format!("{adds}1 invoke read\n1 ok read []"));
        let verdict = check(Model::Set, &history).expect("a set");
        assert_eq!(verdict.counts[&("lost", false)], 50);
        assert_eq!(verdict.anomalies.len(), EXAMPLES_MAX);
        assert!(!verdict.is_valid());
    }
}
