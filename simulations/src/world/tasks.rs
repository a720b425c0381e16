//! Runs async functions in virtual time. Each **task** is a process of a client: it sends its requests through the client's session,
//! may pause before each, and may die.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};

use quoit_core::random::Random;
use quoit_objects::{Answered, Cluster, Failed};
use quoit_ring::Level;
use quoit_session::{Answer, OperationError, Request, Service};
use quoit_simulated_cluster::SimulatedCluster;
use tokio::sync::oneshot;

use crate::plan::{Delays, stream};
use crate::world::requests::{PATIENCE_US, TASKS_FROM};
use crate::world::{Event, World};

/// Maximum number of delays in a task, so that each ends soon after the load.
const DELAYS_MAX: u64 = 40;

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type Reply = oneshot::Sender<Result<Answered, Failed>>;

#[derive(Default)]
pub(super) struct Tasks {
    running: BTreeMap<u64, Task>,
    /// The requests that sessions are carrying out, by their ids, each with its task.
    asked: BTreeMap<u64, (u64, Reply)>,
    /// Number of tasks so far.
    count: u64,
}

struct Task {
    link: Arc<Link>,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

/// The cluster, as one task sees it.
#[derive(Debug)]
pub(super) struct Link {
    task: u64,
    client: usize,
    delays: Delays,
    state: Mutex<LinkState>,
    is_woken: AtomicBool,
}

#[derive(Debug)]
struct LinkState {
    now_us: u64,
    random: Random,
    /// What the task has asked for since it was last polled, each with its delay in milliseconds.
    wishes: Vec<(u64, Wish)>,
    lines: Vec<String>,
    requests: u64,
    delays: u64,
    failures: u64,
}

#[derive(Debug)]
enum Wish {
    Send(Box<Request>, Option<Level>, Reply),
    Sleep(oneshot::Sender<()>),
}

/// The end of a task's pause.
pub(super) struct Wake {
    task: u64,
    client: usize,
    wish: Wish,
}

impl Tasks {
    /// The link for the next task.
    pub(super) fn link(&mut self, seed: u64, client: usize, delays: Delays) -> Arc<Link> {
        self.count += 1;
        let random = stream(seed, "task", self.count);
        let state = LinkState {
            now_us: 0,
            random,
            wishes: Vec::new(),
            lines: Vec::new(),
            requests: 0,
            delays: 0,
            failures: 0,
        };
        Arc::new(Link {
            task: self.count,
            client,
            delays,
            state: Mutex::new(state),
            is_woken: AtomicBool::new(false),
        })
    }

    pub(super) fn are_running(&self) -> bool {
        !self.running.is_empty()
    }
}

impl World {
    pub(super) fn spawn(
        &mut self,
        cluster: &mut SimulatedCluster,
        link: Arc<Link>,
        future: Pin<Box<dyn Future<Output = ()>>>,
    ) {
        let task = link.task;
        self.tasks.running.insert(task, Task { link, future });
        self.poll(cluster, task);
    }

    /// The request of a task that has ended meanwhile is sent all the same.
    pub(super) fn wake(
        &mut self,
        cluster: &mut SimulatedCluster,
        Wake { task, client, wish }: Wake,
    ) {
        match wish {
            Wish::Send(request, level, reply) => {
                let id = TASKS_FROM + cluster.new_id();
                self.tasks.asked.insert(id, (task, reply));
                self.note_tenant(id, &request);
                self.ask(cluster, client, id, *request, level, PATIENCE_US);
            }
            Wish::Sleep(alarm) => {
                let _ = alarm.send(());
                self.poll(cluster, task);
            }
        }
    }

    pub(super) fn on_task_result(
        &mut self,
        cluster: &mut SimulatedCluster,
        id: u64,
        outcome: Result<Answer, OperationError>,
        service: Service,
    ) {
        let (task, reply) = self.tasks.asked.remove(&id).expect("each request has a task");
        if let Some(task) = self.tasks.running.get(&task) {
            task.link.state().failures += u64::from(outcome.is_err());
        }
        let change = service.change;
        let _ = reply.send(
            outcome
                .map(|answer| Answered { answer, service })
                .map_err(|error| Failed { error, change }),
        );
        self.poll(cluster, task);
    }

    /// Lets a task go on until it waits, and then carries out its wishes. A session may answer at once, and so call this again.
    fn poll(&mut self, cluster: &mut SimulatedCluster, number: u64) {
        let Some(Task { link, future }) = self.tasks.running.get_mut(&number) else {
            return;
        };
        let (link, waker) = (Arc::clone(link), Waker::from(Arc::clone(link)));
        link.state().now_us = cluster.time_us();
        let mut has_ended = future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
        while !has_ended && link.is_woken.swap(false, Ordering::Relaxed) {
            has_ended = future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
        }
        if has_ended || link.delays.dies_after.is_some_and(|most| link.state().requests > most) {
            self.tasks.running.remove(&number);
        }
        let (wishes, lines) = {
            let mut state = link.state();
            (std::mem::take(&mut state.wishes), std::mem::take(&mut state.lines))
        };
        lines.into_iter().for_each(|line| cluster.log(|| line));
        for (delay_ms, wish) in wishes {
            let is_at_once = delay_ms == 0 && matches!(wish, Wish::Send(..));
            let wake = Wake { task: number, client: link.client, wish };
            match is_at_once {
                true => self.wake(cluster, wake),
                false => self.plan_in(cluster, delay_ms * 1_000, Event::Wake(wake)),
            }
        }
    }
}

impl Link {
    pub(super) fn now_us(&self) -> u64 {
        self.state().now_us
    }

    /// Whether a request of the task has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.state().failures > 0
    }

    /// Adds a line to the trace.
    pub(super) fn log(&self, line: String) {
        self.state().lines.push(line);
    }

    fn state(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock().expect("a run has one thread, and ends with a panic")
    }
}

impl std::task::Wake for Link {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
    }
}

impl Cluster for Link {
    fn perform(&self, request: Request, level: Option<Level>) -> Boxed<Result<Answered, Failed>> {
        let ((reply, answer), mut state) = (oneshot::channel(), self.state());
        let is_delayed = self.delays.one_in > 0
            && state.delays < DELAYS_MAX
            && state.random.below(self.delays.one_in) == 0;
        let delay_ms = match is_delayed {
            true => state.random.below(self.delays.most_ms),
            false if self.delays.stalls_at == Some(state.requests) => self.delays.most_ms,
            false => 0,
        };
        (state.requests, state.delays) = (state.requests + 1, state.delays + u64::from(is_delayed));
        state.wishes.push((delay_ms, Wish::Send(Box::new(request), level, reply)));
        Box::pin(async { answer.await.expect("each request ends") })
    }

    fn sleep(&self, ms: u64) -> Boxed<()> {
        let (alarm, rung) = oneshot::channel();
        self.state().wishes.push((ms, Wish::Sleep(alarm)));
        Box::pin(async { rung.await.expect("each pause ends") })
    }

    fn elapsed_ms(&self) -> u64 {
        self.now_us() / 1_000
    }

    fn random(&self) -> u128 {
        let random = &mut self.state().random;
        u128::from(random.draw()) << 64 | u128::from(random.draw())
    }
}
