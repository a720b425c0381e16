//! The report of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quoit_protocol::edit::EditVerdict;
use quoit_session::{Answer, OperationError};

use crate::features::Feature;
use crate::invariants::{Line, Verdict};
use crate::plan::Schedule;

/// Counters of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// Number of planned operations that were submitted.
    pub submitted: u64,
    /// Number of requests to sessions, by outcome. An operation that reads and writes makes two
    /// requests.
    pub outcomes: BTreeMap<&'static str, u64>,
    /// Number of calls of SDKs, by their last answer, and of other events in the table with a schema.
    pub calls: BTreeMap<&'static str, u64>,
    /// Number of events that feeds have had and watchers have read, and of queries of indexes.
    pub tracking: BTreeMap<&'static str, u64>,
    /// Number of requests for transactions, by outcome, and number of commits.
    pub transactions: BTreeMap<&'static str, u64>,
    /// Number of operations on the bucket and the ordered table, by outcome, and of the chores of their workers.
    pub objects: BTreeMap<&'static str, u64>,
    /// Number of pauses of a node in the middle of a background job, by job.
    pub paused_jobs: BTreeMap<&'static str, u64>,
    /// Number of faults, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Number of commands that the operator has begun, by kind.
    pub commands: BTreeMap<&'static str, u64>,
    /// The features that have taken effect, of those that the world or the cluster may leave out.
    pub features: BTreeSet<Feature>,
    /// Number of tables, and number of those whose data a loss may have destroyed.
    pub tables: (usize, usize),
    /// Number of seats that have got another owner.
    pub moved_seats: u64,
    /// Number of joint configurations that have begun before the end of the faults.
    pub joint: u64,
    /// Longest time from the beginning to the end of a joint configuration, in milliseconds.
    pub joint_ms_max: u64,
    /// Number of failed starts of nodes. The nodes tried again.
    pub failed_starts: u64,
}

impl Tally {
    pub(crate) fn on_outcome(&mut self, outcome: &Result<Answer, OperationError>) {
        let name = match outcome {
            Ok(Answer::Got(_)) => "read",
            Ok(Answer::Changed(changed)) if !changed.is_done => "not changed",
            Ok(Answer::Edited(edited)) if edited.verdict != EditVerdict::Done => "not changed",
            Ok(Answer::Written(_) | Answer::Changed(_) | Answer::Edited(_)) => "written",
            Ok(Answer::Transacted(_)) => "transacted",
            Ok(Answer::Page(_)) => "scanned",
            Ok(Answer::Record(_) | Answer::Other(_)) => "fetched",
            Err(OperationError::Unknown { .. }) => "unknown",
            Err(OperationError::Timeout { .. }) => "timed out",
            Err(OperationError::Refused { .. }) => "refused",
            Err(OperationError::Unreachable { .. }) => "unreachable",
            Err(OperationError::Damaged { .. }) => "damaged",
            Err(OperationError::Overloaded { .. }) => "overloaded",
            Err(
                OperationError::TooLarge { .. }
                | OperationError::Level(_)
                | OperationError::Datacenter(_)
                | OperationError::UnknownTable(_)
                | OperationError::UnknownNode(_),
            ) => "invalid",
        };
        *self.outcomes.entry(name).or_default() += 1;
    }
}

/// The first violation of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Number of the violated invariant; 0 if an assertion of the product or of the simulator
    /// failed.
    pub number: u8,
    /// What the checker found, or the message of the assertion.
    pub text: String,
}

/// The result of a run.
#[derive(Debug, Clone, PartialEq)]
pub struct Report {
    /// The schedule that was played.
    pub schedule: Schedule,
    /// Counters.
    pub tally: Tally,
    /// Length of the run in virtual time, in microseconds.
    pub virtual_us: u64,
    /// Number of messages between nodes.
    pub messages: u64,
    /// Number of events of the world.
    pub events: u64,
    /// Hash of everything that happened: equal for equal runs.
    pub trace_hash: u64,
    /// The result of each invariant.
    pub lines: Vec<Line>,
    /// The readable log, if it was requested.
    pub trace: Option<String>,
    /// The violation, if there was one.
    pub violation: Option<Violation>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let schedule = &self.schedule;
        writeln!(f, "seed        {}", schedule.seed)?;
        writeln!(
            f,
            "cluster     {} nodes in {} zones, {} vnodes, {} clients",
            schedule.machines.len(),
            schedule.zones,
            schedule.vnodes,
            schedule.clients
        )?;
        let features = Feature::ALL.iter().filter(|feature| feature.has_occurred(self));
        writeln!(f, "features    {:?}", features.collect::<Vec<_>>())?;
        for (at, table) in schedule.tables.iter().enumerate() {
            write!(f, "table       {}, N={}", table.policy, table.replication)?;
            let datacenters = schedule.datacenters.as_ref();
            if let Some(numbers) =
                datacenters.and_then(|it| it.numbers.get(at)).filter(|it| !it.is_empty())
            {
                write!(f, " {numbers:?}")?;
            }
            match datacenters.and_then(|it| it.levels.get(at)) {
                Some(levels) => write!(f, " R={} W={}", levels.read, levels.write)?,
                None => write!(f, " R={} W={}", table.read, table.write)?,
            }
            write!(f, "{}", if table.sloppy { ", sloppy" } else { "" })?;
            writeln!(f, "{}", table.ttl_ms.map_or(String::new(), |ms| format!(", TTL {ms} ms")))?;
        }
        if let Some(items) = &schedule.extras.items {
            writeln!(f, "table       with a schema, N={} {:?}", items.replication, items.numbers)?;
            write_counts(f, "calls", &self.tally.calls)?;
        }
        if schedule.extras.tracking.is_some() {
            write_counts(f, "tracking", &self.tally.tracking)?;
        }
        if schedule.extras.transactions.is_some() {
            write_counts(f, "transacted", &self.tally.transactions)?;
        }
        if !self.tally.paused_jobs.is_empty() {
            write_counts(f, "pauses in jobs", &self.tally.paused_jobs)?;
        }
        if schedule.extras.objects.is_some() {
            write_counts(f, "objects", &self.tally.objects)?;
        }
        if let (all, exposed @ 1..) = self.tally.tables {
            writeln!(
                f,
                "loss        is possible in {exposed} of {all} tables: what they lack is not judged"
            )?;
        }
        write!(f, "operations  {}:", self.tally.submitted)?;
        for (outcome, count) in &self.tally.outcomes {
            write!(f, " {count} {outcome}")?;
        }
        write!(f, "\nfaults      {}:", self.tally.faults.values().sum::<u64>())?;
        for (kind, count) in &self.tally.faults {
            write!(f, " {count} {kind};")?;
        }
        if !self.tally.commands.is_empty() {
            write!(f, "\noperator   ")?;
            for (kind, count) in &self.tally.commands {
                write!(f, " {count} {kind};")?;
            }
            let Tally { moved_seats, joint_ms_max, .. } = self.tally;
            write!(f, " {moved_seats} seats moved, joint for {joint_ms_max} ms at most")?;
        }
        writeln!(
            f,
            "\nvirtual     {:.1} s, {} messages between nodes, {} events",
            self.virtual_us as f64 / 1e6,
            self.messages,
            self.events
        )?;
        writeln!(f, "trace       {:016x}", self.trace_hash)?;
        for line in &self.lines {
            let verdict = match &line.verdict {
                Err(reason) => format!("pending: {reason}"),
                Ok(verdict) if verdict.violation.is_some() => "VIOLATED".to_owned(),
                Ok(verdict) if verdict.checks == 0 => "not checked".to_owned(),
                Ok(verdict) => format!("holds ({} checks)", verdict.checks),
            };
            writeln!(f, "{:>2}  {:<66} {verdict}", line.number, line.says)?;
        }
        if let Some(Violation { number: 0, text }) = &self.violation {
            writeln!(f, "\nASSERTION: {text}")?;
        }
        // One violation can be the cause of another with a smaller number.
        for Line { number, verdict, .. } in &self.lines {
            if let Ok(Verdict { violation: Some(text), .. }) = verdict {
                writeln!(f, "\nINVARIANT {number}: {text}")?;
            }
        }
        Ok(())
    }
}

/// Writes a line of counters.
fn write_counts(
    f: &mut fmt::Formatter<'_>,
    title: &str,
    counts: &BTreeMap<&str, u64>,
) -> fmt::Result {
    write!(f, "{title:11}")?;
    counts.iter().try_for_each(|(name, count)| write!(f, " {count} {name};"))?;
    writeln!(f)
}
