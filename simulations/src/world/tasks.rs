//! Runs async functions in virtual time. Each **task** is a process with the client library. It sends its requests through the session
//! of a client, may pause before each, and may die. What it has spawned dies with it.

mod link;
mod roles;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};

use futures_util::future::LocalBoxFuture;
use quoit_protocol::ClientRequest;
use quoit_session::{Answer, Instant, OperationError, OperationId, Service};
use quoit_simulated_cluster::SimulatedCluster;

pub(super) use self::link::Link;
use self::link::{Reply, Wish, lock};
pub(super) use self::roles::Role;
use super::World;
use super::requests::TASKS_FROM;
use crate::plan::objects::Delays;

/// How often a task looks whether the pause of its node has ended.
const RESUMES_US: u64 = 20_000;

#[derive(Default)]
pub(super) struct Tasks {
    running: BTreeMap<u64, Task>,
    /// The requests that sessions are carrying out, by their ids.
    asked: BTreeMap<u64, Asked>,
    /// The tasks that can go on.
    woken: Arc<Mutex<BTreeSet<u64>>>,
    /// Number of tasks so far.
    count: u64,
}

struct Task {
    link: Arc<Link>,
    /// The function, and what it has spawned.
    futures: Vec<LocalBoxFuture<'static, ()>>,
}

struct Asked {
    link: Arc<Link>,
    message: ClientRequest,
    reply: Reply,
}

impl Tasks {
    /// Whether any task runs that ends by itself.
    pub(super) fn are_running(&self) -> bool {
        self.has(|role| !matches!(role, Role::Jobs(_) | Role::Program))
    }

    pub(super) fn has(&self, is_it: impl Fn(&Role) -> bool) -> bool {
        self.running.values().any(|task| is_it(&task.link.role))
    }
}

impl World {
    /// The link for the next task.
    pub(super) fn link(&mut self, client: usize, delays: Delays, role: Role) -> Arc<Link> {
        self.tasks.count += 1;
        Link::new(self.tasks.count, client, delays, role, &self.schedule, self.tasks.woken.clone())
    }

    /// Runs a function as a task without delays. `choice` selects any session but the first, which is meant to be idle.
    pub(super) fn run_task(
        &mut self,
        cluster: &mut SimulatedCluster,
        choice: usize,
        role: Role,
        run: impl AsyncFnOnce(Arc<Link>) + 'static,
    ) {
        let last = cluster.client_count() - 1;
        let link = self.link(last - choice % last.max(1), Delays::default(), role);
        self.spawn(cluster, link.clone(), Box::pin(run(link)));
    }

    pub(super) fn spawn(
        &mut self,
        cluster: &mut SimulatedCluster,
        link: Arc<Link>,
        future: LocalBoxFuture<'static, ()>,
    ) {
        self.tasks.running.insert(link.task, Task { link: link.clone(), futures: vec![future] });
        self.poll(cluster, &link);
    }

    /// Ends all tasks with some roles.
    pub(super) fn kill_tasks(
        &mut self,
        cluster: &mut SimulatedCluster,
        is_it: impl Fn(&Role) -> bool,
    ) {
        let links = self.tasks.running.values().map(|task| task.link.clone());
        for link in Vec::from_iter(links.filter(|link| is_it(&link.role))) {
            self.tasks.running.remove(&link.task);
            self.wake_in(cluster, 0, link, Wish::Resume);
        }
    }

    /// Lets the supervisors go on where they were suspended.
    pub(super) fn resume_jobs(&mut self, cluster: &mut SimulatedCluster) {
        self.jobs.are_suspended = false;
        let jobs =
            self.tasks.running.iter().filter(|(_, it)| matches!(it.link.role, Role::Jobs(_)));
        lock(&self.tasks.woken).extend(jobs.map(|(number, _)| number));
        self.poll_woken(cluster);
    }

    fn wake_in(&mut self, cluster: &mut SimulatedCluster, us: u64, link: Arc<Link>, wish: Wish) {
        self.plan_in(cluster, us, |world, cluster| world.wake(cluster, link, wish));
    }

    fn wake(&mut self, cluster: &mut SimulatedCluster, link: Arc<Link>, wish: Wish) {
        match wish {
            Wish::Send(_, reply) if reply.is_given_up() => {}
            Wish::Send(mut operation, reply) => {
                let pause_us = self.before_request(cluster, &link, &mut operation.request);
                if pause_us > 0 {
                    return self.wake_in(cluster, pause_us, link, Wish::Send(operation, reply));
                }
                let id = TASKS_FROM + cluster.new_id();
                let message = operation.request.message().clone();
                operation.deadline = Instant(cluster.time_us() + operation.deadline.0);
                self.note_request(id, &message);
                self.tasks.asked.insert(id, Asked { link: link.clone(), message, reply });
                cluster.submit(link.client, OperationId(id), *operation, self);
            }
            Wish::Sleep(alarm) => {
                if alarm.send(()).is_ok() {
                    self.poll(cluster, &link);
                }
            }
            Wish::Visit(visit) => {
                visit(self, cluster);
                self.poll_woken(cluster);
            }
            Wish::Resume => self.poll(cluster, &link),
        }
    }

    pub(super) fn on_task_result(
        &mut self,
        cluster: &mut SimulatedCluster,
        id: u64,
        outcome: Result<Answer, OperationError>,
        service: Service,
    ) {
        let Asked { link, message, reply } =
            self.tasks.asked.remove(&id).expect("each request has a task");
        self.after_request(cluster, &link.role, &message, &outcome);
        link.answer(reply, outcome, service);
        self.poll(cluster, &link);
    }

    /// Lets a task go on until it waits, and then carries out its wishes. A session may answer at once, and so call this again.
    fn poll(&mut self, cluster: &mut SimulatedCluster, link: &Arc<Link>) {
        let Tasks { running, woken, asked, .. } = &mut self.tasks;
        let is_woken = || lock(woken).remove(&link.task);
        is_woken();
        if matches!(link.role, Role::Jobs(_)) && self.jobs.are_suspended {
            return;
        }
        if matches!(link.role, Role::Jobs(node) if cluster.is_paused(node)) {
            return self.wake_in(cluster, RESUMES_US, link.clone(), Wish::Resume);
        }
        if let Some(Task { futures, .. }) = running.get_mut(&link.task) {
            link.follow(cluster);
            let waker = Waker::from(link.clone());
            loop {
                futures.retain_mut(|it| {
                    it.as_mut().poll(&mut Context::from_waker(&waker)).is_pending()
                });
                let spawned = link.take_spawned();
                if !is_woken() && spawned.is_empty() {
                    break;
                }
                futures.extend(spawned.into_iter().map(|it| it as LocalBoxFuture<'static, ()>));
            }
            if futures.is_empty() || link.must_die() {
                running.remove(&link.task);
            }
        }
        // What a dying task has spawned never runs.
        link.take_spawned();
        let given_up =
            asked.iter().filter(|(_, it)| it.link.task == link.task && it.reply.is_given_up());
        let given_up = Vec::from_iter(given_up.map(|(id, _)| OperationId(*id)));
        for (delay_us, wish) in link.take_wishes() {
            if delay_us == 0 && !matches!(wish, Wish::Sleep(_)) {
                self.wake(cluster, link.clone(), wish);
            } else {
                self.wake_in(cluster, delay_us, link.clone(), wish);
            }
        }
        given_up.into_iter().for_each(|id| cluster.give_up(link.client, id, self));
        self.poll_woken(cluster);
    }

    /// Lets the tasks go on that others have woken.
    pub(super) fn poll_woken(&mut self, cluster: &mut SimulatedCluster) {
        let woken = std::mem::take(&mut *lock(&self.tasks.woken));
        for number in woken {
            if let Some(task) = self.tasks.running.get(&number) {
                self.poll(cluster, &task.link.clone());
            }
        }
    }
}
