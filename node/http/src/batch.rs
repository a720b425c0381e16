//! `POST .../batch`: many gets and writes in one request, as JSON lines.
//!
//! The answer has a line for each operation, in the same order, and begins while the request is still being received.
//! The operations are independent: a failed one does not stop the others, and they are no transaction. Those on the
//! same key are carried out in the order of their lines.

mod operation;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use hyper::Request;
use hyper::body::Incoming;
use quoit_admin::{ChangeDone, KeyChange, Notation};
use quoit_client::{ConditionError, ConflictPolicy, Key, Table, Written};
use quoit_gateway::{Need, Requester, Share};
use serde_json::{Value as Json, json};
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub(crate) use self::operation::check_reading;

use self::operation::Operation;
use crate::body::{check_headers, require_type};
use crate::changes::problem_of;
use crate::edit;
use crate::lines::{Line, Lines};
use crate::problem::{Kind, Problem, WriteOutcome};
use crate::query::{Query, with_levels};
use crate::repetition::Repetition;
use crate::representation::reading_json;
use crate::response::{self, Response};
use crate::tag::{self, context_text};

/// Maximum number of operations of one batch that are in progress.
const IN_FLIGHT_MAX: usize = 64;
/// Maximum size of the lines of the operations in progress, in bytes. The last of them may exceed it.
const LINES_BYTES_MAX: usize = 16 << 20;
/// Maximum number of lines of a batch.
const OPERATIONS_MAX: u64 = 1_000_000;
/// Maximum duration of a batch, however steadily its lines arrive.
const LIFETIME: Duration = Duration::from_secs(600);
/// Room in a line for everything but the value: names of fields, key and context, in bytes.
const LINE_OVERHEAD_BYTES: usize = 64 << 10;

/// A batch in progress.
struct Batch {
    lines: Lines,
    /// Reserved memory for the lines. It grows as they arrive.
    reserved: Share,
    table: Arc<Table>,
    requester: Requester,
    /// In the order of their lines.
    in_progress: VecDeque<InProgress>,
    /// The last line that was read, until the earlier operations on its key have ended.
    waiting: Option<Prepared>,
    /// Sum of the lengths of the lines in progress.
    line_bytes: usize,
    /// Number of the last line that was read; the first is 1.
    line: u64,
    deadline: Instant,
    /// The problem that ended the batch early. It is the last line of the answer.
    problem: Option<Problem>,
    /// Whether no more lines are read.
    ended: bool,
}

/// An operation that has been started.
struct InProgress {
    line_bytes: usize,
    access: Option<Access>,
    answer: JoinHandle<(String, Share)>,
}

/// A line that has been read, and whose operation has not been started.
struct Prepared {
    /// Empty if the line is too long.
    bytes: Bytes,
    operation: Result<Operation, Problem>,
}

impl Prepared {
    /// `None` if the line is refused.
    fn access(&self) -> Option<Access> {
        let operation = self.operation.as_ref().ok()?;
        Some(Access {
            key: operation.key().clone(),
            writes: !matches!(operation, Operation::Get(_)),
        })
    }

    /// Whether the order of this operation and an earlier one matters.
    fn must_wait_for(&self, earlier: &VecDeque<InProgress>) -> bool {
        let Some(own) = self.access() else { return false };
        let mut accesses = earlier.iter().filter_map(|it| it.access.as_ref());
        accesses.any(|other| other.key == own.key && (other.writes || own.writes))
    }
}

/// What an operation does to which stored key.
struct Access {
    key: Key,
    writes: bool,
}

/// A batch whose lines can be carried out.
pub(crate) struct Admitted {
    table: Table,
    line_bytes_max: usize,
    /// Reserved memory for the lines.
    reserved: Share,
}

/// Checks `POST .../batch` and finds its table, without reading the body.
pub(crate) async fn admit(
    requester: &Requester,
    table: &str,
    request: &Request<Incoming>,
) -> Result<Admitted, Problem> {
    let query = Query::parse(request.uri().query(), &["r", "w", "timeout"])?;
    let (read, write) = (query.level("r")?, query.level("w")?);
    check_headers(request.headers())?;
    let detail = "a batch is JSON lines: send it as application/x-ndjson";
    require_type(request.headers(), "application/x-ndjson", detail)?;
    let timeout = query.timeout()?;
    let preconditions = tag::Preconditions::of_headers(request.headers())?;
    let target = requester.readable_table(table, timeout).await?;
    crate::keys::require_values(&target.table)?;
    preconditions.check_untagged_write()?;
    let table = with_levels(target.table.with_timeout(timeout), read, write);
    // Base64 makes a value a third longer. Escapes in text may make it longer still: such a value must go as base64.
    let value_bytes_max = target.limits.value_bytes_max as usize;
    let line_bytes_max = value_bytes_max / 2 * 3 + LINE_OVERHEAD_BYTES;
    Ok(Admitted { table, line_bytes_max, reserved: requester.reserve(0)? })
}

impl Admitted {
    /// Answers the batch, while its lines arrive.
    pub(crate) fn serve(self, requester: Requester, request: Request<Incoming>) -> Response {
        let batch = Batch {
            reserved: self.reserved,
            lines: Lines::new(request.into_body(), self.line_bytes_max),
            table: Arc::new(self.table),
            requester,
            in_progress: VecDeque::new(),
            waiting: None,
            line_bytes: 0,
            line: 0,
            deadline: Instant::now() + LIFETIME,
            problem: None,
            ended: false,
        };
        response::json_lines(stream::unfold(batch, |mut batch| async move {
            Some((batch.next().await?, batch))
        }))
    }
}

impl Batch {
    /// Returns the next line of the answer. Meanwhile starts the operations of new lines, up to the limits.
    async fn next(&mut self) -> Option<String> {
        loop {
            if let Some(line) = self.waiting.take_if(|it| !it.must_wait_for(&self.in_progress)) {
                self.start(line);
            }
            let is_full = self.waiting.is_some()
                || self.in_progress.len() >= IN_FLIGHT_MAX
                || self.line_bytes >= LINES_BYTES_MAX
                || !self.in_progress.is_empty() && self.requester.is_behind();
            if is_full || self.ended {
                let answer = first_answer(&mut self.in_progress).await;
                self.remove_first();
                let last = || self.problem.take().map(|problem| problem_line(self.line, &problem));
                return answer.or_else(last);
            }
            let reserve =
                |bytes| self.requester.reserve_more(&mut self.reserved, self.line_bytes + bytes);
            // `biased`: return a finished answer before reading more lines. Its client may wait for it before sending
            // the next line.
            tokio::select! {
                biased;
                Some(answer) = first_answer(&mut self.in_progress) => {
                    self.remove_first();
                    return Some(answer);
                }
                line = self.lines.next(reserve) => self.on_line(line),
                () = tokio::time::sleep_until(self.deadline) => self.on_line(Err(Problem::new(
                    Kind::TooSlow,
                    format!("a batch may take {} s: send the other lines in another batch", LIFETIME.as_secs()),
                ))),
            }
        }
    }

    /// Removes the first operation, after its answer has been returned.
    fn remove_first(&mut self) {
        if let Some(InProgress { line_bytes, .. }) = self.in_progress.pop_front() {
            self.line_bytes -= line_bytes;
        }
    }

    /// Prepares the operation of a line, or ends the batch if there is no other line.
    fn on_line(&mut self, line: Result<Option<Line>, Problem>) {
        match line {
            Ok(None) => self.ended = true,
            Err(problem) => {
                self.line += 1;
                self.end_early(problem);
            }
            Ok(Some(Line::Whole(bytes))) if bytes.trim_ascii().is_empty() => self.line += 1,
            Ok(Some(line)) => {
                self.line += 1;
                if self.line > OPERATIONS_MAX {
                    let detail = format!("a batch may have at most {OPERATIONS_MAX} lines");
                    return self.end_early(Problem::invalid(detail));
                }
                match self.requester.confirm() {
                    Ok(()) => self.waiting = Some(self.prepare(line)),
                    Err(refusal) => self.end_early(refusal.into()),
                }
            }
        }
    }

    /// Reads no more lines. In a `register` table, some of the unread ones may repeat changes.
    fn end_early(&mut self, mut problem: Problem) {
        if self.table.definition().options.policy == ConflictPolicy::Register {
            problem = Repetition::unread().convert(problem);
        }
        (self.ended, self.problem) = (true, Some(problem));
    }

    fn prepare(&self, line: Line) -> Prepared {
        let Line::Whole(bytes) = line else {
            let problem = Problem::not_done(Kind::TooLarge, "the line is too long");
            return Prepared { bytes: Bytes::new(), operation: Err(problem) };
        };
        Prepared { operation: self.operation_of(&bytes), bytes }
    }

    fn operation_of(&self, line: &[u8]) -> Result<Operation, Problem> {
        let operation =
            operation::read(line).map_err(|problem| problem.with_outcome(WriteOutcome::NotDone))?;
        if !matches!(operation, Operation::Get(_)) {
            self.requester.check(Need::Write(self.table.name()))?;
        }
        Ok(operation.stored(&Notation::of(self.table.definition()))?)
    }

    fn start(&mut self, line: Prepared) {
        let (number, table) = (self.line, Arc::clone(&self.table));
        let requester = self.requester.clone();
        let access = line.access();
        let Prepared { bytes, operation } = line;
        let line_bytes = bytes.len();
        self.line_bytes += line_bytes;
        let answer = tokio::spawn(async move {
            let done = async { run(&table, operation?).await }.await;
            let done = done.map_err(|problem| match Repetition::of_line(&bytes) {
                Some(repetition) => repetition.convert(problem),
                None => problem,
            });
            let text = match done {
                Ok(mut document) => {
                    document["line"] = number.into();
                    format!("{document}\n")
                }
                Err(problem) => problem_line(number, &problem),
            };
            let memory = requester.unread(text.len());
            (text, memory)
        });
        self.in_progress.push_back(InProgress { line_bytes, access, answer });
    }
}

/// Waits for the answer of the first operation; `None` if no operation is in progress.
async fn first_answer(in_progress: &mut VecDeque<InProgress>) -> Option<String> {
    let answer = &mut in_progress.front_mut()?.answer;
    Some(answer.await.map_or_else(|_| panicked(), |(text, _)| text))
}

/// The answer of an operation whose task has panicked.
fn panicked() -> String {
    let problem =
        Problem::new(Kind::Internal, "an internal error interrupted the operation; it may be done");
    problem_line(0, &problem.with_outcome(WriteOutcome::Unknown))
}

/// The line of the answer for a failed operation.
fn problem_line(line: u64, problem: &Problem) -> String {
    let status = problem.status().as_u16();
    format!("{}\n", json!({ "line": line, "status": status, "problem": problem.document() }))
}

/// Carries out the operation of a line.
async fn run(table: &Table, operation: Operation) -> Result<Json, Problem> {
    let keeps_siblings = table.definition().options.policy == ConflictPolicy::Siblings;
    let notation = Notation::of(table.definition());
    match operation {
        Operation::Get(key) => {
            let reading = table.get(key).await?;
            let mut document = reading_json(&reading, &notation);
            document["status"] = match reading.siblings.len() {
                0 => 404,
                1 => 200,
                _ => 300,
            }
            .into();
            Ok(document)
        }
        Operation::Put { key, value, context, ttl } => {
            let mut table = table.clone();
            if let Some(ttl) = ttl {
                table = table.with_ttl(ttl);
            }
            Ok(written(&table.put(key, value, &context).await?))
        }
        Operation::Delete { context: None, .. } if keeps_siblings => {
            let detail = "the table keeps siblings: give the context that a read of the key gave";
            Err(Problem::not_done(Kind::ContextRequired, detail))
        }
        Operation::Delete { key, context } => {
            Ok(written(&table.delete(key, &context.unwrap_or_default()).await?))
        }
        Operation::Change { key, change } => make_change(table, &key, change).await,
        Operation::Edit { key, edit, repeats } => {
            let items = edit::make(table, &key, &edit, repeats).await?;
            let status = if items.is_some() { 200 } else { 204 };
            let mut document = items.unwrap_or_else(|| json!({}));
            document["status"] = status.into();
            Ok(document)
        }
    }
}

/// Carries out a write with a condition, or an addition.
async fn make_change(table: &Table, key: &Key, change: KeyChange) -> Result<Json, Problem> {
    match change.make(table, key).await {
        Ok(ChangeDone { written: done, sum: None }) => Ok(written(&done)),
        Ok(ChangeDone { written: done, sum: Some(sum) }) => {
            let mut document = written(&done);
            document["status"] = 200.into();
            document["value"] = sum.to_string().into();
            Ok(document)
        }
        // The answer shows what the key holds, which saves the client a read.
        Err(ConditionError::NotMet(reading)) => {
            let problem = tag::precondition_failed(&reading).with_outcome(WriteOutcome::NotDone);
            let mut document = reading_json(&reading, &Notation::of(table.definition()));
            document["status"] = problem.status().as_u16().into();
            document["problem"] = json!(problem.document());
            Ok(document)
        }
        Err(error) => Err(problem_of(error)),
    }
}

/// The answer for a write that is done.
fn written(written: &Written) -> Json {
    json!({
        "status": 204,
        "context": context_text(&written.context),
        "acknowledged": written.acknowledged,
    })
}
