//! Measures with several processes. They are children of this process and run the same program. All start at
//! the same time, once all are ready. Their measurements are added up.
//!
//! If this process ends, whatever the reason, the standard input of its children ends, and so do the children.

use std::process::Stdio;
use std::time::Duration;

use quoit_cli::{CommandError, ConnectionOptions};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::measured::{Measured, Tally};
use crate::parameters::Parameters;
use crate::stopper::Stopper;
use crate::worker::{FromWorker, Job, ToWorker};

/// Maximum length of a worker's message, in bytes. The longest message contains the series of a whole run.
const LINE_BYTES_MAX: u64 = 256 << 20;
/// How long a worker may take to end after its last message.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// A child process. It is killed when this value is dropped.
struct Worker {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    /// The received part of a message that is not complete yet.
    line: Vec<u8>,
}

/// Runs one repetition in `parameters.processes` processes, and returns the measurements of each.
pub(crate) async fn measure(
    parameters: &Parameters,
    options: &ConnectionOptions,
    repetition: u16,
    stopper: &Stopper,
    mut progress: impl FnMut(Tally),
) -> Result<Vec<Measured>, CommandError> {
    let mut workers = Vec::new();
    for number in 0..parameters.processes {
        workers.push(Worker::start(parameters, options, number, repetition).await?);
    }
    for worker in &mut workers {
        match worker.next().await? {
            FromWorker::Ready => {}
            other => return Err(unexpected_message(&other)),
        }
    }
    for worker in &mut workers {
        worker.send_message(&ToWorker::Start).await?;
    }
    let count = workers.len();
    // Each worker reports its progress a few times a second, so the channel is never full.
    let (sender, mut receiver) = mpsc::channel(64);
    let mut tasks = JoinSet::new();
    for (number, worker) in workers.into_iter().enumerate() {
        tasks.spawn(forward_messages(worker, number, stopper.clone(), sender.clone()));
    }
    // The tasks have their own senders, so the channel closes when the last worker has ended.
    drop(sender);
    let mut tallies = vec![Tally::default(); count];
    let mut measured = Vec::new();
    while let Some((number, message)) = receiver.recv().await {
        match message? {
            FromWorker::Progress(tally) => {
                tallies[number] = tally;
                progress(Tally {
                    ms: tallies.iter().map(|tally| tally.ms).max().unwrap_or(0),
                    done: tallies.iter().map(|tally| tally.done).sum(),
                    errors: tallies.iter().map(|tally| tally.errors).sum(),
                });
            }
            FromWorker::Measured(part) => measured.push(*part),
            FromWorker::Ready => return Err(unexpected_message(&FromWorker::Ready)),
        }
    }
    drop(tasks);
    assert_eq!(measured.len(), count, "a worker ends with a measurement or an error");
    Ok(measured)
}

/// The number of a worker, and its message.
type NumberedMessage = (usize, Result<FromWorker, CommandError>);

/// Forwards the messages of a worker until its last one, and tells the worker to stop when the run is stopped.
async fn forward_messages(
    mut worker: Worker,
    number: usize,
    stopper: Stopper,
    sender: mpsc::Sender<NumberedMessage>,
) {
    let mut is_stopped = false;
    loop {
        let message = tokio::select! {
            message = worker.next() => message,
            () = stopper.stopped(), if !is_stopped => {
                is_stopped = true;
                // If the worker has ended, the next read from it returns an error.
                let _ = worker.send_message(&ToWorker::Stop).await;
                continue;
            }
        };
        let is_done = matches!(message, Ok(FromWorker::Measured(_)));
        let is_last = is_done || message.is_err();
        if sender.send((number, message)).await.is_err() {
            return;
        }
        if is_done {
            // The worker closes its connections after its last message. If that takes too long, dropping
            // `worker` kills the process.
            let _ = tokio::time::timeout(EXIT_TIMEOUT, worker.child.wait()).await;
        }
        if is_last {
            return;
        }
    }
}

fn unexpected_message(message: &FromWorker) -> CommandError {
    CommandError::NotDone(format!("a process said {message:?} where it should not"))
}

impl Worker {
    async fn start(
        parameters: &Parameters,
        options: &ConnectionOptions,
        number: u16,
        repetition: u16,
    ) -> Result<Self, CommandError> {
        let failed = |what: &str, error: std::io::Error| {
            CommandError::NotDone(format!("process {number} of --processes {what}: {error}"))
        };
        let program = std::env::current_exe().map_err(|error| failed("has no program", error))?;
        let mut command = Command::new(program);
        command.args(options.to_arguments());
        command.args(["bench", "worker", "--threads", &parameters.threads.to_string()]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        // Ctrl-C on the terminal is for this process alone, which then stops the workers.
        #[cfg(unix)]
        command.process_group(0);
        let mut child = command.spawn().map_err(|error| failed("cannot be started", error))?;
        let input = child.stdin.take().expect("the input of a worker is piped");
        let output = BufReader::new(child.stdout.take().expect("the output of a worker is piped"));
        let mut worker = Self { child, input, output, line: Vec::new() };
        let job = Job { parameters: parameters.clone(), plan: parameters.plan(number, repetition) };
        worker.send_message(&ToWorker::Prepare(Box::new(job))).await?;
        Ok(worker)
    }

    async fn send_message(&mut self, message: &ToWorker) -> Result<(), CommandError> {
        let mut line = serde_json::to_vec(message)
            .map_err(|error| CommandError::NotDone(format!("no JSON can be made: {error}")))?;
        line.push(b'\n');
        let written = self.input.write_all(&line).await;
        let flushed = self.input.flush().await;
        written.and(flushed).map_err(|error| self.ended_early(&error.to_string()))
    }

    /// Returns the next message. If this future is dropped, the next call continues with the part of the
    /// message that was read.
    async fn next(&mut self) -> Result<FromWorker, CommandError> {
        let room = LINE_BYTES_MAX.saturating_sub(self.line.len() as u64);
        let read = (&mut self.output).take(room).read_until(b'\n', &mut self.line).await;
        let line = std::mem::take(&mut self.line);
        match read {
            Err(error) => Err(self.ended_early(&error.to_string())),
            Ok(_) if line.last() != Some(&b'\n') => {
                Err(self.ended_early("its reason is above, if it gave one"))
            }
            Ok(_) => {
                serde_json::from_slice(&line).map_err(|error| self.ended_early(&error.to_string()))
            }
        }
    }

    fn ended_early(&self, reason: &str) -> CommandError {
        let id = self.child.id().map_or_else(|| "?".to_owned(), |id| id.to_string());
        CommandError::NotDone(format!(
            "process {id}, which measured a part, ended early: {reason}; nothing was measured"
        ))
    }
}
