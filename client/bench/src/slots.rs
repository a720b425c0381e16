//! Runs a plan in one process. Each slot is a task that carries out one operation after the other. In a closed
//! loop, a slot starts the next operation as soon as the last one has ended. In an open loop, it takes the next
//! operation that is due.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use quoit_cli::CommandError;
use tokio::sync::Semaphore;

use crate::arrivals::Backlog;
use crate::keys::Keys;
use crate::measured::{Measured, OperationResult, Recorder, Tally, Times};
use crate::operation::Operation;
use crate::plan::{Limit, Plan, Task};
use crate::random::Random;
use crate::stopper::Stopper;
use crate::store::Store;
use crate::workload::Kind;

/// How long a slot of a closed loop pauses after an error, so that a cluster that refuses everything is not
/// flooded with requests.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(5);
/// How often the progress is reported.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum sleep of the pacer thread, which then checks whether the run was stopped.
const PACER_SLEEP_MAX: Duration = Duration::from_millis(50);
/// Minimum sleep of the pacer thread while operations wait for a slot. Operations that become due meanwhile
/// would have to wait as well, so the pacer may be late, and leaves the processor to the measurement. If the
/// backlog becomes empty during this sleep, an operation may start this much too late.
const PACER_SLEEP_WHILE_WAITING: Duration = Duration::from_micros(500);

/// A run, with the state that all its slots share.
pub(crate) struct Run {
    plan: Plan,
    table: Store,
    keys: Keys,
    begun: AtomicU64,
    /// Set when no more operations may begin.
    is_stopped: AtomicBool,
    // All slots share one recorder. The lock is held for less than a microsecond after each operation. A
    // recorder for each slot would take megabytes, which do not fit into the processor's caches.
    recorder: Mutex<Recorder>,
    open: Option<OpenLoopState>,
}

/// The state that the pacer thread and the slots of an open loop share.
struct OpenLoopState {
    backlog: Mutex<Backlog>,
    /// Has a permit for each operation in the backlog. Closed at the end of the run.
    waiting: Semaphore,
}

impl OpenLoopState {
    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().expect("nobody panics while pacing")
    }
}

impl Run {
    /// Prepares a run. Everything that takes time happens here, before the measurement.
    pub(crate) async fn new(table: &Store, plan: Plan) -> Result<Self, CommandError> {
        table.connect(plan.in_flight).await?;
        let (measured_from_ns, ends_at_ns) = plan.limit.bounds_ns();
        let open = plan.open_loop.map(|open_loop| {
            let ends_at_ns = ends_at_ns.expect("an open loop ends by time");
            // Each process of a run draws a schedule of its own.
            let seed = plan.seed ^ plan.keys.worker.rotate_right(8);
            let backlog = Backlog::new(&open_loop, seed, measured_from_ns, ends_at_ns);
            let waiting = Semaphore::new(0);
            OpenLoopState { backlog: Mutex::new(backlog), waiting }
        });
        let recorder = Recorder::new(measured_from_ns, plan.interval_ms * 1_000_000);
        Ok(Self {
            keys: Keys::new(plan.keys),
            plan,
            table: table.clone(),
            begun: AtomicU64::new(0),
            is_stopped: AtomicBool::new(false),
            recorder: Mutex::new(recorder),
            open,
        })
    }

    /// Runs until the end of the measurement or until it is stopped, and reports the results so far at intervals.
    pub(crate) async fn measure(
        self,
        stopper: &Stopper,
        progress: impl FnMut(Tally) + Send + 'static,
    ) -> Measured {
        let run = Arc::new(self);
        let clock = Clock { started: Instant::now() };
        // The pacer needs a thread of its own: the runtime's timers have a resolution of a millisecond, which
        // is too coarse for a schedule.
        let pacer = run.open.is_some().then(|| {
            let run = Arc::clone(&run);
            tokio::task::spawn_blocking(move || run_pacer(&run, clock))
        });
        let stop_pacer = StopPacer(Arc::clone(&run));
        let slots: Vec<_> = (0..run.plan.in_flight)
            .map(|slot| tokio::spawn(run_slot(Arc::clone(&run), clock, slot)))
            .collect();
        let watcher = tokio::spawn(watch(Arc::clone(&run), clock, progress));
        let (stopped, stopping) = (stopper.clone(), Arc::clone(&run));
        let stopping = tokio::spawn(async move {
            stopped.stopped().await;
            stopping.stop();
        });
        let mut done_by_slot = Vec::with_capacity(slots.len());
        for slot in slots {
            done_by_slot.push(slot.await.expect("a slot does not panic"));
        }
        stopping.abort();
        let ended_ns = clock.now_ns();
        drop(stop_pacer);
        if let Some(pacer) = pacer {
            pacer.await.expect("the pacer does not panic");
        }
        watcher.abort();
        // Wait until the watcher has ended, because it removes the progress bar, which must be gone before
        // results are printed.
        let _ = watcher.await;
        let (refused, left) = run.open.as_ref().map_or((0, 0), |open| {
            let backlog = open.backlog();
            (backlog.refused(), backlog.left())
        });
        let recorder = std::mem::replace(&mut *run.recorder(), Recorder::new(0, 1));
        Measured { done_by_slot, ..recorder.finish(ended_ns, refused, left) }
    }

    fn recorder(&self) -> MutexGuard<'_, Recorder> {
        self.recorder.lock().expect("nobody panics while recording")
    }

    fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}

/// Nanoseconds since a run's start.
#[derive(Debug, Clone, Copy)]
struct Clock {
    started: Instant,
}

impl Clock {
    fn now_ns(self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// Stops the pacer thread when this value is dropped, even if the run is cancelled.
struct StopPacer(Arc<Run>);

impl Drop for StopPacer {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// The pacer thread: adds operations to the backlog when they are due, until the end of the schedule.
fn run_pacer(run: &Run, clock: Clock) {
    let Some(open) = &run.open else { return };
    while !run.is_stopped.load(Ordering::Relaxed) {
        let due = open.backlog().advance(clock.now_ns());
        if due.added > 0 {
            open.waiting.add_permits(due.added);
        }
        let Some(next_ns) = due.next_ns else { break };
        let mut sleep = Duration::from_nanos(next_ns.saturating_sub(clock.now_ns()));
        if open.waiting.available_permits() > 0 {
            sleep = sleep.max(PACER_SLEEP_WHILE_WAITING);
        }
        if !sleep.is_zero() {
            std::thread::sleep(sleep.min(PACER_SLEEP_MAX));
        }
    }
    open.waiting.close();
}

async fn watch(run: Arc<Run>, clock: Clock, mut progress: impl FnMut(Tally)) {
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let tally = run.recorder().tally(clock.now_ns());
        progress(tally);
    }
}

/// Carries out operations until the run is over. Returns how many were done in the measurement.
async fn run_slot(run: Arc<Run>, clock: Clock, slot: usize) -> u64 {
    let mut done = 0;
    let mut random = Random::new(run.plan.seed, slot_stream(&run.plan, slot));
    while let Some(begun) = next_start(&run, clock).await {
        let (kind, operation) = match run.plan.task {
            Task::Load => {
                let values = run.plan.values;
                let operation = Operation::load(&run.keys, begun.number, values, &mut random);
                (Kind::Insert, operation)
            }
            Task::Workload(workload) => {
                Operation::draw(workload, &run.keys, run.plan.values, &mut random)
            }
        };
        // The value already exists here, so creating it does not count as latency in a closed loop.
        let started_ns = clock.now_ns();
        let intended_ns = begun.intended_ns.unwrap_or(started_ns);
        let ended = operation.perform(&run.table, &run.keys).await;
        let times = Times { intended_ns, started_ns, ended_ns: clock.now_ns() };
        done += u64::from(run.recorder().record(kind, times, ended));
        if begun.intended_ns.is_none() && !matches!(ended, OperationResult::Done(_)) {
            tokio::time::sleep(PAUSE_AFTER_ERROR).await;
        }
    }
    done
}

/// Returns the random stream of a slot. Each slot of each process has its own.
fn slot_stream(plan: &Plan, slot: usize) -> u64 {
    (plan.keys.worker << 32) | slot as u64
}

/// Permission to start an operation.
struct OperationStart {
    number: u64,
    /// When the operation was due, in an open loop.
    intended_ns: Option<u64>,
}

/// Waits until the next operation may begin; `None` when the run is over.
async fn next_start(run: &Run, clock: Clock) -> Option<OperationStart> {
    if run.is_stopped.load(Ordering::Relaxed) {
        return None;
    }
    let intended_ns = match &run.open {
        Some(open) => {
            open.waiting.acquire().await.ok()?.forget();
            Some(open.backlog().take().expect("there is a permit for each that waits"))
        }
        None => None,
    };
    let number = run.begun.fetch_add(1, Ordering::Relaxed);
    // An open loop does not end here: the pacer closes the semaphore at the end of the schedule.
    let is_over = match run.plan.limit {
        Limit::Operations(count) => number >= count,
        Limit::Seconds { .. } => {
            let ends_at_ns = run.plan.limit.bounds_ns().1;
            intended_ns.is_none() && ends_at_ns.is_some_and(|end_ns| clock.now_ns() >= end_ns)
        }
    };
    (!is_over).then_some(OperationStart { number, intended_ns })
}
