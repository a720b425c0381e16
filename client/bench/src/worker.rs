//! One of several processes that measure together. The worker reads its job from standard input, reports when
//! it is ready, waits for the start, and writes its measurements to standard output. Each message is a JSON
//! document on one line.
//!
//! The end of standard input means that the parent process has ended. Then the worker ends too.

use std::io::BufRead;
use std::pin::pin;

use quoit_cli::{CommandError, ConnectionOptions, Output};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::measured::{Measured, Tally};
use crate::parameters::Parameters;
use crate::plan::Plan;
use crate::slots::Run;
use crate::stopper::Stopper;
use crate::store::Servers;

/// The job of a worker.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) parameters: Parameters,
    pub(crate) plan: Plan,
}

/// A message from the parent process to a worker.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ToWorker {
    Prepare(Box<Job>),
    Start,
    /// Start no more operations, and send the measurements.
    Stop,
}

/// A message from a worker to its parent process.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum FromWorker {
    Ready,
    Progress(Tally),
    Measured(Box<Measured>),
}

/// Runs one job.
pub(crate) async fn run(options: &ConnectionOptions, output: Output) -> Result<(), CommandError> {
    let mut input = read_input();
    let Some(ToWorker::Prepare(job)) = input.recv().await.transpose()? else {
        return Err(CommandError::BadInput("a worker is told to prepare first".to_owned()));
    };
    let servers = Servers::connect(&job.parameters, options).await?;
    let result = work(&servers, *job, input, output).await;
    servers.close().await;
    result
}

async fn work(
    servers: &Servers,
    job: Job,
    mut input: mpsc::Receiver<Result<ToWorker, CommandError>>,
    output: Output,
) -> Result<(), CommandError> {
    let mut next = async || input.recv().await.unwrap_or_else(|| Err(orphaned()));
    let run = Run::new(&servers.store(&job.parameters).await?, job.plan).await?;
    send_message(output, &FromWorker::Ready)?;
    let ToWorker::Start = next().await? else {
        return Err(CommandError::BadInput("a worker is told to start next".to_owned()));
    };
    let progress = move |tally| {
        // If the parent process has ended, the input ends too, which stops the worker below.
        let _ = send_message(output, &FromWorker::Progress(tally));
    };
    let stopper = Stopper::new();
    let mut measuring = pin!(run.measure(&stopper, progress));
    let measured = loop {
        tokio::select! {
            measured = &mut measuring => break measured,
            message = next() => match message {
                Ok(ToWorker::Stop) => stopper.stop(),
                Ok(ToWorker::Prepare(_) | ToWorker::Start) | Err(_) => return Err(orphaned()),
            },
        }
    };
    send_message(output, &FromWorker::Measured(Box::new(measured)))
}

fn orphaned() -> CommandError {
    CommandError::NotDone("whoever started this worker is gone".to_owned())
}

fn send_message(output: Output, message: &FromWorker) -> Result<(), CommandError> {
    let line = serde_json::to_value(message)
        .map_err(|error| CommandError::NotDone(format!("no JSON can be made: {error}")))?;
    output.json(&line)
}

/// Returns the messages from standard input. A separate thread reads them, because a blocking read cannot be
/// cancelled.
fn read_input() -> mpsc::Receiver<Result<ToWorker, CommandError>> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            let message = serde_json::from_str(&line).map_err(|error| {
                CommandError::BadInput(format!("a worker does not understand its job: {error}"))
            });
            if sender.blocking_send(message).is_err() {
                return;
            }
        }
    });
    receiver
}
