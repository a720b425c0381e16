//! The main loop: takes the next event and gives it to the part of the cluster that handles it.

use bytes::BytesMut;
use quoit_core::event::{StorageRequest, Tag};
use quoit_core::{ConnectionId, Event as CoreEvent};
use quoit_session::LinkId;

use crate::network::Way;
use crate::{At, SimulatedCluster, Watcher};

/// Names a moment that the watcher has asked to be told of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm(u64);

/// A scheduled event. Nodes and clients are given by their index.
pub(crate) enum Event {
    /// A frame arrives at a node.
    ///
    /// `number` tells which of the successive connections on the way it is. Direction 0 goes from the dialler to the acceptor,
    /// 1 back.
    Deliver {
        at_us: u64,
        way: Way,
        number: u64,
        direction: u8,
        frame: BytesMut,
    },
    /// A shard tries to connect to another node.
    Dial(Way),
    /// The dialler notices that its connection is broken.
    Noticed {
        way: Way,
        number: u64,
    },
    /// The idle timeout of a blocked connection has passed.
    Idle {
        way: Way,
        number: u64,
    },
    /// A task for one shard of one process.
    InProcess {
        at: At,
        life: u64,
        task: Task,
    },
    /// The planned end of a pause, or the end of an event on a slow processor.
    Wake {
        node: u16,
    },
    /// A client's request arrives at a node.
    ToNode {
        at_us: u64,
        connection: ConnectionId,
        frame: BytesMut,
    },
    /// An answer arrives at a client.
    ToClient {
        connection: ConnectionId,
        frame: BytesMut,
    },
    ClientTick {
        client: u16,
    },
    /// An attempt of a client to connect ends.
    ClientOpened {
        client: u16,
        link: LinkId,
    },
    /// A client notices that a connection is broken.
    ClientLost {
        client: u16,
        link: LinkId,
    },
    Alarm(Alarm),
}

/// A task of a process.
pub(crate) enum Task {
    /// The core handles an event.
    Event(Box<CoreEvent>),
    /// The core's next deadline has come.
    Tick,
    /// A read of the disk is finished.
    Read(Box<(Tag, StorageRequest, Option<quoit_core::Instant>)>),
    /// A slow document reaches the disk.
    Save(Box<(Tag, StorageRequest)>),
    /// The reads that were held up go on.
    EndSlowReads,
    /// The storage thread takes the next batch.
    Work,
    /// The fsync of the current batch is finished.
    Commit,
    /// Maintenance looks for memtables to flush.
    Maintain,
    /// The commit log is synced, if commits do not sync it.
    Sync,
    /// Latest moment for a planned power failure during a commit.
    Tear,
    /// The node has left the cluster.
    Leave,
    /// The node stops, and splits its shards.
    Split,
}

impl SimulatedCluster {
    /// Has [`Watcher::on_alarm`] called at a time, after the events that are already scheduled for that time.
    pub fn set_alarm(&mut self, at_us: u64) -> Alarm {
        self.alarms += 1;
        self.queue.push(at_us, Event::Alarm(Alarm(self.alarms)));
        Alarm(self.alarms)
    }

    /// Whether an event is scheduled at or before a time.
    pub fn has_event_by(&self, at_us: u64) -> bool {
        self.queue.next_at().is_some_and(|next_us| next_us <= at_us)
    }

    /// Lets time pass in which nothing happens.
    ///
    /// # Panics
    /// An event is scheduled until then.
    pub fn skip_to(&mut self, at_us: u64) {
        assert!(!self.has_event_by(at_us), "an event would be skipped");
        self.time_us = at_us;
    }

    /// Goes to the time of the next event, and handles it.
    ///
    /// # Panics
    /// No event is scheduled. A running node always has one.
    pub fn step(&mut self, watcher: &mut dyn Watcher) {
        let (at_us, event) = self.queue.pop().expect("running nodes always schedule a tick");
        self.time_us = at_us;
        self.events += 1;
        let node = match &event {
            Event::Deliver { way, direction: 0, .. } => Some(way.to),
            Event::Deliver { way, .. } => Some(way.from),
            Event::InProcess { at, .. } => Some(at.node),
            Event::ToNode { connection, .. } => {
                self.acknowledge(*connection);
                let at = self.connections.get(connection);
                at.map(|(client, link)| self.clients[*client].node_of(*link))
            }
            _ => None,
        };
        if let Some(node) = node {
            let machine = &mut self.machines[node];
            // A paused process handles nothing. Its events wait in order, also behind events that
            // are still waiting when the pause has ended.
            let waits = machine.paused_until_us.max(machine.busy_until_us) > at_us
                || !machine.held.is_empty()
                || !machine.backlog.is_empty();
            let is_slow = machine.event_us > 0 || !machine.backlog.is_empty();
            if waits && is_slow && matches!(event, Event::Deliver { .. }) {
                return machine.backlog.push_back(event);
            } else if waits {
                return machine.held.push_back(event);
            }
            self.occupy(node, &event);
        }
        self.dispatch(event, watcher);
    }

    /// Keeps a slow processor busy for an event. Most ticks have become needless, and are free.
    fn occupy(&mut self, node: usize, event: &Event) {
        let machine = &mut self.machines[node];
        if machine.event_us > 0 && !matches!(event, Event::InProcess { task: Task::Tick, .. }) {
            machine.busy_until_us = self.time_us + machine.event_us;
            self.queue.push(machine.busy_until_us, Event::Wake { node: node as u16 });
        }
    }

    fn dispatch(&mut self, event: Event, watcher: &mut dyn Watcher) {
        match event {
            Event::Deliver { at_us, way, number, direction, frame } => {
                self.deliver(way, number, direction, (frame, at_us), watcher);
            }
            Event::Dial(way) => self.on_dial(way),
            Event::Noticed { way, number } => self.on_noticed(way, number),
            Event::Idle { way, number } => self.on_idle(way, number),
            Event::InProcess { at, life, task } => {
                if self.life_of(at) == Some(life) {
                    self.run_task(at, task, watcher);
                }
            }
            Event::Wake { node } => self.wake(node.into(), watcher),
            Event::ToNode { at_us, connection, frame } => {
                self.on_request(at_us, connection, frame, watcher);
            }
            Event::ToClient { connection, frame } => self.on_response(connection, frame, watcher),
            Event::ClientTick { client } => self.on_client_tick(client.into(), watcher),
            Event::ClientOpened { client, link } => {
                self.on_client_opened(client.into(), link, watcher)
            }
            Event::ClientLost { client, link } => self.on_client_lost(client.into(), link, watcher),
            Event::Alarm(alarm) => watcher.on_alarm(self, alarm),
        }
    }

    /// Schedules a task for a shard, if it runs. The task is dropped if its process ends before.
    pub(crate) fn schedule_task(&mut self, delay_us: u64, at: At, task: Task) {
        if let Some(life) = self.life_of(at) {
            self.queue.push(self.time_us + delay_us, Event::InProcess { at, life, task });
        }
    }

    fn life_of(&self, at: At) -> Option<u64> {
        Some(self.machines[at.node].process.as_ref()?.shards.get(at.shard.index())?.life)
    }

    fn run_task(&mut self, at: At, task: Task, watcher: &mut dyn Watcher) {
        match task {
            Task::Event(event) => self.handle(at, *event, watcher),
            Task::Tick => {
                // An earlier tick may have handled this deadline already.
                let now_us = self.time_us;
                if self.shard_mut(at).tick_at.take_if(|at_us| *at_us <= now_us).is_some() {
                    self.handle(at, CoreEvent::Tick, watcher);
                }
            }
            Task::Read(asked) => self.on_read(at, *asked, watcher),
            Task::Save(asked) => self.ask_writer(at, asked.0, asked.1, None),
            Task::EndSlowReads => self.end_slow_reads(at, self.time_us, watcher),
            Task::Work => self.work(at, watcher),
            Task::Commit => self.commit(at, watcher),
            Task::Maintain => self.maintain(at, watcher),
            Task::Sync => self.sync(at),
            Task::Tear => self.tear(at.node, watcher),
            Task::Leave => watcher.on_left(self, at.node),
            Task::Split => self.split(at.node, watcher),
        }
    }

    /// Whether the process of a machine is paused.
    pub fn is_paused(&self, node: usize) -> bool {
        self.machines[node].paused_until_us > self.time_us
    }

    /// Handles the events that have waited, as far as the processor is free.
    pub(crate) fn wake(&mut self, node: usize, watcher: &mut dyn Watcher) {
        if !self.is_paused(node) {
            while self.machines[node].busy_until_us <= self.time_us
                && let Some(event) = self.machines[node].take_waiting()
            {
                self.occupy(node, &event);
                self.dispatch(event, watcher);
            }
        }
    }
}
