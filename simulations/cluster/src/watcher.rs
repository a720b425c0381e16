//! How a simulated cluster reports to its user.

use quoit_core::event::StorageAnswer;
use quoit_core::peer::PeerMessage;
use quoit_core::{ConnectionId, CoreConfig, Effect, Event};
use quoit_protocol::ClientRequest;
use quoit_ring::ClusterRecord;
use quoit_session::{Answer, OperationError, OperationId, Service};

use crate::{Alarm, At, SimulatedCluster, Stored};

/// Learns of everything that happens in a cluster, at the moment when it happens. Checkers are watchers, and so is code
/// that reacts to results, such as a client that writes after its read.
///
/// A method that gets the cluster as mutable may act on it, with one exception: it must not end a process, because the
/// cluster may be in the middle of that process's work. It can set an alarm for the present time instead. Only
/// [`on_alarm`](Self::on_alarm), [`on_left`](Self::on_left) and [`on_split`](Self::on_split) may do anything.
#[expect(unused_variables, reason = "the names document the parameters")]
pub trait Watcher {
    /// A node is about to start with this configuration, which has the defaults.
    fn configure(&mut self, node: usize, config: &mut CoreConfig) {}

    /// An alarm of [`SimulatedCluster::set_alarm`] is due.
    fn on_alarm(&mut self, cluster: &mut SimulatedCluster, alarm: Alarm) {}

    /// A process has opened its store. Its core has not handled an event yet.
    fn on_started(&mut self, cluster: &SimulatedCluster, node: usize) {}

    /// A process has ended.
    fn on_ended(&mut self, cluster: &mut SimulatedCluster, node: usize, ending: Ending) {}

    /// A node has left the cluster. Its process goes on unless the watcher ends it.
    fn on_left(&mut self, cluster: &mut SimulatedCluster, node: usize) {}

    /// A node has stopped, and has split its data. The watcher must start it again.
    fn on_split(&mut self, cluster: &mut SimulatedCluster, node: usize) {}

    /// A core is about to handle an event.
    fn on_event(&mut self, cluster: &SimulatedCluster, at: At, event: &Event) {}

    /// A core has handled the last event. None of its effects is carried out yet.
    fn on_handled(&mut self, cluster: &SimulatedCluster, at: At, effects: &[Effect]) {}

    /// An effect is about to be carried out.
    fn on_effect(&mut self, cluster: &mut SimulatedCluster, at: At, effect: &Effect) {}

    /// A node follows a new cluster record, and has begun to connect to its members.
    fn on_followed(&mut self, cluster: &mut SimulatedCluster, at: At, record: Box<ClusterRecord>) {}

    /// A node sends a message on a connection that works. Other messages are lost at once.
    fn on_sent(
        &mut self,
        cluster: &SimulatedCluster,
        (from, to): (usize, usize),
        request: u64,
        message: &PeerMessage,
    ) {
    }

    /// A message arrives at a node that runs.
    fn on_delivered(&mut self, (from, to): (usize, At), request: u64, message: &PeerMessage) {}

    /// A request of a client's session arrives at a node.
    fn on_request(
        &mut self,
        cluster: &SimulatedCluster,
        node: usize,
        request: (ConnectionId, u64),
        message: &ClientRequest,
    ) {
    }

    /// An operation of [`SimulatedCluster::submit`] has ended.
    fn on_completed(
        &mut self,
        cluster: &mut SimulatedCluster,
        operation: OperationId,
        outcome: Result<Answer, OperationError>,
        service: Service,
    ) {
    }

    /// The storage thread has committed a batch, or has failed to. The core has none of the answers yet.
    fn on_committed(&mut self, cluster: &SimulatedCluster, at: At, batch: &[Stored]) {}

    /// The core is about to get one answer of a batch.
    fn on_stored(&mut self, cluster: &mut SimulatedCluster, at: At, stored: &Stored) {}

    /// The core has got all answers of a batch.
    fn on_batch_answered(&mut self, cluster: &SimulatedCluster, at: At) {}

    /// The core is about to get the answer of a read that was held up.
    fn on_slow_read(&mut self, node: usize, answers: SlowAnswer<'_>) {}
}

/// How a process has ended.
#[derive(Debug, Clone, Copy)]
pub struct Ending {
    /// Whether the machine has lost its power, and with it what was not synced.
    pub power: bool,
    /// Whether a write or a sync of the log had failed.
    pub has_failed: bool,
}

/// The answer of a read that was held up, and the answers of reads that take no time.
#[derive(Debug, Clone, Copy)]
pub struct SlowAnswer<'a> {
    /// The answer that the core gets.
    pub answer: &'a StorageAnswer,
    /// The answer at the beginning of the read.
    pub at_first: &'a StorageAnswer,
    /// The answer at its end.
    pub at_last: &'a StorageAnswer,
}
