//! The main loop: takes the next event and gives it to the part of the world that handles it.

use bytes::BytesMut;
use quoit_core::event::{StorageRequest, Tag};
use quoit_core::{ConnectionId, Event as CoreEvent};
use quoit_session::LinkId;

use super::World;

/// A scheduled event. Nodes and clients are given by their index.
pub(crate) enum Event {
    /// A frame arrives at a node.
    ///
    /// `pair` is the connection (dialler, acceptor) and `number` tells which of their successive
    /// connections it is. Direction 0 goes from the dialler to the acceptor, 1 back.
    Deliver {
        pair: (u16, u16),
        number: u64,
        direction: u8,
        frame: BytesMut,
    },
    /// A node tries to connect to another.
    Dial {
        from: u16,
        to: u16,
    },
    /// The dialler notices that its connection is broken.
    Noticed {
        from: u16,
        to: u16,
        number: u64,
    },
    /// The idle timeout of a blocked connection has passed.
    Idle {
        from: u16,
        to: u16,
        number: u64,
    },
    /// A task for one process of a node.
    InProcess {
        node: u16,
        life: u64,
        task: Task,
    },
    /// The planned end of a pause.
    Wake {
        node: u16,
    },
    /// A node starts, unless a fault still keeps it down.
    Start {
        node: u16,
    },
    /// A client's request arrives at a node.
    ToNode {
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
    /// A planned operation begins.
    Submit(usize),
    /// A planned change of a table begins.
    Change(usize),
    /// A planned command of the operator begins.
    Command(usize),
    /// All nodes get a burst of requests.
    Burst,
    /// A planned revocation begins.
    Revoke(usize),
    /// The operator begins the next command that waits.
    NextCommand,
    /// The operator has waited long enough for the answer to a request.
    Operate {
        request: u64,
    },
    /// The voters that were cut off from the others are lost.
    LoseVoters(Vec<u32>),
    FaultBegins(usize),
    FaultEnds(usize),
}

/// A task of a process.
pub(crate) enum Task {
    /// The core handles an event.
    Event(Box<CoreEvent>),
    /// The core's next deadline has come.
    Tick,
    /// A read of the disk is finished.
    Read(Box<(Tag, StorageRequest, Option<quoit_core::Instant>)>),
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
    /// The process ends, because its node has left the cluster.
    Leave,
}

impl World {
    /// Handles all events until a time. Stops early after a violation.
    pub(crate) fn run_until(&mut self, until_us: u64) {
        while self.queue.next_at().is_some_and(|at_us| at_us <= until_us) {
            self.step();
            if self.events.is_multiple_of(512) && self.checks.is_violated() {
                return;
            }
        }
        self.time_us = until_us;
    }

    /// Handles events while `holds` is true, for at most `for_us`. Returns whether the condition
    /// ended in time.
    pub(crate) fn run_while(&mut self, for_us: u64, mut holds: impl FnMut(&Self) -> bool) -> bool {
        let until_us = self.time_us + for_us;
        while holds(self) {
            if self.queue.next_at().is_none_or(|at_us| at_us > until_us)
                || self.checks.is_violated()
            {
                return false;
            }
            self.step();
        }
        true
    }

    pub(super) fn step(&mut self) {
        let (at_us, event) = self.queue.pop().expect("running nodes always schedule a tick");
        self.time_us = at_us;
        self.events += 1;
        let node = match &event {
            Event::Deliver { pair, direction: 0, .. } => Some(pair.1),
            Event::Deliver { pair, .. } => Some(pair.0),
            Event::InProcess { node, .. } => Some(*node),
            Event::ToNode { connection, .. } => {
                let at = self.connections.get(connection);
                at.map(|(client, link)| self.clients[*client].node_of(*link) as u16)
            }
            _ => None,
        };
        if let Some(node) = node {
            let machine = &mut self.machines[usize::from(node)];
            // A paused process handles nothing. Its events wait in order, also behind events that
            // are still waiting when the pause has ended.
            if machine.paused_until_us > at_us || !machine.held.is_empty() {
                return machine.held.push_back(event);
            }
        }
        self.dispatch(event);
    }

    pub(super) fn dispatch(&mut self, event: Event) {
        match event {
            Event::Deliver { pair, number, direction, frame } => {
                self.deliver((pair.0.into(), pair.1.into()), number, direction, frame);
            }
            Event::Dial { from, to } => self.on_dial(from.into(), to.into()),
            Event::Noticed { from, to, number } => self.on_noticed(from.into(), to.into(), number),
            Event::Idle { from, to, number } => self.on_idle(from.into(), to.into(), number),
            Event::InProcess { node, life, task } => {
                let node = usize::from(node);
                if self.machines[node].process.as_ref().is_some_and(|it| it.life == life) {
                    self.run_task(node, task);
                }
            }
            Event::Wake { node } => self.wake(node.into()),
            Event::Start { node } => self.start(node.into()),
            Event::ToNode { connection, frame } => self.on_request(connection, frame),
            Event::ToClient { connection, frame } => self.on_response(connection, frame),
            Event::ClientTick { client } => self.on_client_tick(client.into()),
            Event::ClientOpened { client, link } => self.on_client_opened(client.into(), link),
            Event::ClientLost { client, link } => self.on_client_lost(client.into(), link),
            Event::Submit(at) => self.submit(at),
            Event::Change(at) => self.change_table(at),
            Event::Command(at) => self.order(self.schedule.membership.commands[at].command),
            Event::Revoke(at) => self.revoke(at as u64),
            Event::Burst => self.burst(),
            Event::NextCommand => self.begin_command(),
            Event::Operate { request } => self.on_operator_waited(request),
            Event::LoseVoters(voters) => self.lose_voters(&voters),
            Event::FaultBegins(at) => self.begin_fault(at),
            Event::FaultEnds(at) => self.end_fault(at),
        }
    }

    pub(super) fn run_task(&mut self, node: usize, task: Task) {
        match task {
            Task::Event(event) => self.handle(node, *event),
            Task::Tick => {
                // An earlier tick may have handled this deadline already.
                let process = self.machines[node].process.as_mut().expect("the process runs");
                if process.tick_at.take_if(|at_us| *at_us <= self.time_us).is_some() {
                    self.handle(node, CoreEvent::Tick);
                }
            }
            Task::Read(asked) => self.on_read(node, asked.0, asked.1, asked.2),
            Task::EndSlowReads => self.end_slow_reads(node, self.time_us),
            Task::Work => self.work(node),
            Task::Commit => self.commit(node),
            Task::Maintain => self.maintain(node),
            Task::Sync => self.sync(node),
            Task::Tear => self.tear(node),
            Task::Leave => self.leave(node),
        }
    }

    /// Handles the events that have waited during a pause.
    pub(super) fn wake(&mut self, node: usize) {
        if !self.is_paused(node) {
            while let Some(event) = self.machines[node].held.pop_front() {
                self.dispatch(event);
            }
        }
    }
}
