//! The world, as one task sees it: the runtime and the driver of its client library.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quoit_client::runtime::{Command, Ended, Known, Runtime};
use quoit_client::{Client, Limits, Profile};
use quoit_core::random::Random;
use quoit_objects::{Answered, Cluster, Failed, Tuning};
use quoit_ring::{Level, Table, WallTime};
use quoit_session::{Answer, Instant, Operation, OperationError, Request, Service};
use quoit_simulated_cluster::{SimulatedCluster, stream};
use tokio::sync::{mpsc, oneshot, watch};

use super::Role;
use crate::plan::Schedule;
use crate::plan::objects::Delays;
use crate::world::requests::{PATIENCE_US, operation};
use crate::world::{World, objects};

/// Maximum number of delays in a task, so that each ends soon after the load.
const DELAYS_MAX: u64 = 40;
/// Maximum number of requests that a task begins at once.
const COMMANDS_MAX: usize = 1_024;

pub(in crate::world) struct Link {
    pub(super) task: u64,
    pub(super) client: usize,
    pub(super) role: Role,
    delays: Delays,
    tuning: Tuning,
    commands: mpsc::Sender<Command>,
    known: watch::Sender<Known>,
    woken: Arc<Mutex<BTreeSet<u64>>>,
    state: Mutex<State>,
}

struct State {
    now_us: u64,
    /// The corrected clock of the task's node; for other tasks the clock of the first machine.
    wall: WallTime,
    random: Random,
    commands: mpsc::Receiver<Command>,
    /// What the task has asked for since it was last polled, each with its delay in microseconds.
    wishes: Vec<(u64, Wish)>,
    spawned: Vec<BoxFuture<'static, ()>>,
    requests: u64,
    delays: u64,
    has_failed: bool,
}

type Visit = Box<dyn FnOnce(&mut World, &mut SimulatedCluster) + Send>;

pub(super) enum Wish {
    /// The deadline counts from the moment at which the request is sent.
    Send(Box<Operation>, Reply),
    Sleep(oneshot::Sender<()>),
    Visit(Visit),
    Resume,
}

pub(super) enum Reply {
    ToLibrary(oneshot::Sender<Ended>),
    /// To `quoit-objects` or `quoit-volumes`. Such a request is sent even if its task has ended meanwhile.
    ToProtocol(oneshot::Sender<Result<Answered, Failed>>),
}

/// The [`Runtime`] of a task.
#[derive(Debug)]
struct Virtual(Arc<Link>);

impl Reply {
    pub(super) fn is_given_up(&self) -> bool {
        matches!(self, Self::ToLibrary(reply) if reply.is_closed())
    }
}

// What a task uses.
impl Link {
    /// The client library.
    pub(in crate::world) fn library(self: &Arc<Self>) -> Client {
        let profile = Profile::new().timeout(Duration::from_micros(PATIENCE_US));
        Client::driven_by(
            Arc::new(Virtual(self.clone())),
            self.commands.clone(),
            self.known.subscribe(),
            profile,
            Arc::default(),
        )
    }

    /// Has the world do something after a delay, also if the task has ended by then.
    pub(in crate::world) fn tell_in(
        &self,
        delay_us: u64,
        visit: impl FnOnce(&mut World, &mut SimulatedCluster) + Send + 'static,
    ) {
        self.state().wishes.push((delay_us, Wish::Visit(Box::new(visit))));
    }

    /// Has the world do something at this moment, such as a check.
    pub(in crate::world) fn tell(
        &self,
        visit: impl FnOnce(&mut World, &mut SimulatedCluster) + Send + 'static,
    ) {
        self.tell_in(0, visit);
    }

    /// Looks at the world. No time passes.
    pub(in crate::world) async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&World, &SimulatedCluster) -> T + Send + 'static,
    ) -> T {
        let (sender, seen) = oneshot::channel();
        self.tell(|world, cluster| _ = sender.send(look(world, cluster)));
        seen.await.expect("the world carries out each wish")
    }

    /// Adds a line to the trace.
    pub(in crate::world) fn log(&self, line: String) {
        self.tell(|_, cluster| cluster.log(|| line));
    }

    pub(in crate::world) fn pause_us(&self, us: u64) -> BoxFuture<'static, ()> {
        let (alarm, rung) = oneshot::channel();
        self.state().wishes.push((us, Wish::Sleep(alarm)));
        Box::pin(async { rung.await.expect("each pause ends") })
    }

    /// Draws a number below a limit.
    pub(in crate::world) fn below(&self, limit: u64) -> u64 {
        self.state().random.below(limit)
    }

    pub(in crate::world) fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize].clone()
    }

    pub(in crate::world) fn now_us(&self) -> u64 {
        self.state().now_us
    }

    pub(in crate::world) fn wall(&self) -> WallTime {
        self.state().wall
    }

    /// Whether a request of the task has failed.
    pub(in crate::world) fn has_failed(&self) -> bool {
        self.state().has_failed
    }
}

// What the world uses.
impl Link {
    pub(super) fn new(
        task: u64,
        client: usize,
        delays: Delays,
        role: Role,
        schedule: &Schedule,
        woken: Arc<Mutex<BTreeSet<u64>>>,
    ) -> Arc<Self> {
        let (commands, taken) = mpsc::channel(COMMANDS_MAX);
        let state = State {
            now_us: 0,
            wall: WallTime(0),
            random: stream(schedule.seed, "task", task),
            commands: taken,
            wishes: Vec::new(),
            spawned: Vec::new(),
            requests: 0,
            delays: 0,
            has_failed: false,
        };
        Arc::new(Self {
            task,
            client,
            role,
            delays,
            tuning: objects::tuning(schedule),
            commands,
            known: watch::Sender::default(),
            woken,
            state: Mutex::new(state),
        })
    }

    /// Sets the clocks, and what the session knows.
    pub(super) fn follow(&self, cluster: &SimulatedCluster) {
        let mut state = self.state();
        state.now_us = cluster.time_us();
        let machine = &cluster.machines[self.role.node().unwrap_or(0)];
        let now = machine.now(state.now_us);
        let process = self.role.node().and(machine.process.as_ref());
        state.wall = process.map_or(now.wall, |it| it.first().core.corrected_wall(now));
        let session = cluster.session(self.client);
        if self.known.borrow().record.as_ref().map(|it| it.epoch)
            != session.record().map(|it| it.epoch)
        {
            self.known.send_replace(Known {
                record: session.record().cloned(),
                limits: session.limits(),
                time: session.time(),
            });
        }
    }

    pub(super) fn answer(
        &self,
        reply: Reply,
        outcome: Result<Answer, OperationError>,
        service: Service,
    ) {
        self.state().has_failed |= outcome.is_err();
        let change = service.change;
        match reply {
            Reply::ToLibrary(reply) => _ = reply.send(Ended::new(outcome, service, Duration::ZERO)),
            Reply::ToProtocol(reply) => {
                let answered = outcome.map(|answer| Answered { answer, service });
                let _ = reply.send(answered.map_err(|error| Failed { error, change }));
            }
        }
    }

    pub(super) fn must_die(&self) -> bool {
        self.delays.dies_after.is_some_and(|most| self.state().requests > most)
    }

    pub(super) fn take_spawned(&self) -> Vec<BoxFuture<'static, ()>> {
        std::mem::take(&mut self.state().spawned)
    }

    pub(super) fn take_wishes(&self) -> Vec<(u64, Wish)> {
        let mut state = self.state();
        while let Ok(Command::Submit { mut operation, reply, .. }) = state.commands.try_recv() {
            operation.deadline.0 = operation.deadline.0.saturating_sub(state.now_us);
            state.send(operation, Reply::ToLibrary(reply), self.delays);
        }
        std::mem::take(&mut state.wishes)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl State {
    fn send(&mut self, operation: Operation, reply: Reply, delays: Delays) {
        let is_delayed =
            delays.one_in > 0 && self.delays < DELAYS_MAX && self.random.below(delays.one_in) == 0;
        let stall_ms = if delays.stalls_at == Some(self.requests) { delays.most_ms } else { 0 };
        let delay_ms = if is_delayed { self.random.below(delays.most_ms) } else { stall_ms };
        self.requests += 1;
        self.delays += u64::from(is_delayed);
        self.wishes.push((delay_ms * 1_000, Wish::Send(Box::new(operation), reply)));
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "task {}", self.task)
    }
}

impl std::task::Wake for Link {
    fn wake(self: Arc<Self>) {
        lock(&self.woken).insert(self.task);
    }
}

impl Cluster for Link {
    fn perform(
        &self,
        request: Request,
        level: Option<Level>,
    ) -> BoxFuture<'static, Result<Answered, Failed>> {
        let (reply, answer) = oneshot::channel();
        self.state().send(
            operation(request, level, PATIENCE_US),
            Reply::ToProtocol(reply),
            self.delays,
        );
        Box::pin(async { answer.await.expect("each request ends") })
    }

    fn sleep(&self, ms: u64) -> BoxFuture<'static, ()> {
        self.pause_us(ms * 1_000)
    }

    fn elapsed_ms(&self) -> u64 {
        self.now_us() / 1_000
    }

    fn random(&self) -> u128 {
        let random = &mut self.state().random;
        u128::from(random.draw()) << 64 | u128::from(random.draw())
    }
}

impl Runtime for Virtual {
    fn now(&self) -> Instant {
        Instant(self.0.now_us())
    }

    fn wall(&self) -> WallTime {
        self.0.wall()
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        self.0.pause_us(time.as_micros() as u64)
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.0.state().spawned.push(task);
    }

    fn compute(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    fn random(&self) -> u128 {
        self.0.random()
    }

    fn tuning(&self, table: &Table, limits: &Limits) -> Tuning {
        if table.name == crate::world::programs::LOGS {
            Tuning::of(table, limits)
        } else {
            self.0.tuning
        }
    }
}

/// A run has one thread. After its panic, its tasks are still dropped.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
