//! What the world has planned for later, and the main loop.

use quoit_ring::ShardCount;
use quoit_simulated_cluster::SimulatedCluster;

use super::World;
use super::tasks::Wake;
use super::tracking::TrackingEvent;
use super::transactions::TransactionEvent;

/// Number of events after which a run looks for a violation.
const CHECKED_EVERY: u64 = 512;

/// Something that the world does at a certain time. Numbers are indexes into the lists of the schedule.
pub(super) enum Event {
    /// A node starts, unless a fault still keeps it down.
    Start {
        node: usize,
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
    /// The operator asks for this number of shards, and may repeat that as often as given.
    Split(ShardCount, u32),
    /// The operator begins the next command that waits.
    NextCommand,
    /// The operator has waited long enough for the answer to a request.
    Operate {
        request: u64,
    },
    /// The voters that were cut off from the others are lost.
    LoseVoters(Vec<u32>),
    /// The operation on the table with a schema that has this index begins.
    Items(usize),
    /// A user of a feed or an index acts.
    Tracking(TrackingEvent),
    /// A client begins a transaction, or an operation beside one.
    Transactions(TransactionEvent),
    /// The operation on the bucket or the ordered table with this index begins.
    Objects(usize),
    /// The operation on volumes with this index begins.
    Volumes(usize),
    /// A pause of a task ends.
    Wake(Wake),
    FaultBegins(usize),
    FaultEnds(usize),
}

impl World {
    /// Plans an event. It follows the events that the cluster has already scheduled for that time.
    pub(super) fn plan(&mut self, cluster: &mut SimulatedCluster, at_us: u64, event: Event) {
        self.planned.insert(cluster.set_alarm(at_us), event);
    }

    /// Plans an event after a delay.
    pub(super) fn plan_in(&mut self, cluster: &mut SimulatedCluster, delay_us: u64, event: Event) {
        self.plan(cluster, cluster.time_us() + delay_us, event);
    }

    /// Handles all events until a time. Stops early after a violation.
    pub(crate) fn run_until(&mut self, cluster: &mut SimulatedCluster, until_us: u64) {
        while cluster.has_event_by(until_us) {
            cluster.step(self);
            if cluster.event_count().is_multiple_of(CHECKED_EVERY) && self.checks.is_violated() {
                return;
            }
        }
        cluster.skip_to(until_us);
    }

    /// Lets this time pass. Stops early after a violation.
    pub(super) fn run_for(&mut self, cluster: &mut SimulatedCluster, for_us: u64) {
        self.run_until(cluster, cluster.time_us() + for_us);
    }

    /// Handles events while `holds` is true, for at most `for_us`. Returns whether the condition
    /// ended in time.
    pub(super) fn run_while(
        &mut self,
        cluster: &mut SimulatedCluster,
        for_us: u64,
        mut holds: impl FnMut(&Self, &SimulatedCluster) -> bool,
    ) -> bool {
        let until_us = cluster.time_us() + for_us;
        while holds(self, cluster) {
            if !cluster.has_event_by(until_us) || self.checks.is_violated() {
                return false;
            }
            cluster.step(self);
        }
        true
    }

    /// Waits until no client has an operation in progress. Returns whether that took at most `for_us`.
    pub(super) fn wait_for_clients(&mut self, cluster: &mut SimulatedCluster, for_us: u64) -> bool {
        self.run_while(cluster, for_us, |_, cluster| cluster.has_operations())
    }

    pub(super) fn dispatch(&mut self, cluster: &mut SimulatedCluster, event: Event) {
        match event {
            Event::Start { node } => self.start(cluster, node),
            Event::Submit(at) => self.submit(cluster, self.schedule.operations[at].clone()),
            Event::Change(at) => self.change_table(cluster, at),
            Event::Command(at) => {
                self.order(cluster, self.schedule.membership.commands[at].command)
            }
            Event::Revoke(at) => self.revoke(cluster, at as u64),
            Event::Split(count, repeats) => self.ask_for_split(cluster, count, repeats),
            Event::Burst => self.burst(cluster),
            Event::NextCommand => self.begin_command(cluster),
            Event::Operate { request } => self.on_operator_waited(cluster, request),
            Event::LoseVoters(voters) => self.lose_voters(cluster, &voters),
            Event::Items(at) => self.begin_planned_item(cluster, at),
            Event::Tracking(event) => self.on_tracking_event(cluster, event),
            Event::Transactions(event) => self.on_transaction_event(cluster, event),
            Event::Objects(at) => self.begin_object_operation(cluster, at),
            Event::Volumes(at) => self.begin_volume_operation(cluster, at),
            Event::Wake(wake) => self.wake(cluster, wake),
            Event::FaultBegins(at) => self.begin_fault(cluster, at),
            Event::FaultEnds(at) => self.end_fault(cluster, at),
        }
    }
}
