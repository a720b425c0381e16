//! What the world has planned for later, and the main loop.

use quoit_simulated_cluster::SimulatedCluster;

use super::World;

/// Number of events after which a run looks for a violation.
const CHECKED_EVERY: u64 = 512;

/// Something that the world does at a certain time.
pub(super) trait Event: FnOnce(&mut World, &mut SimulatedCluster) + 'static {}

impl<F: FnOnce(&mut World, &mut SimulatedCluster) + 'static> Event for F {}

impl World {
    /// Plans an event at a time of the schedule. It follows the events that the cluster has already scheduled for that time.
    pub(super) fn plan(&mut self, cluster: &mut SimulatedCluster, at_ms: u64, event: impl Event) {
        self.planned.insert(cluster.set_alarm(self.begun_us + at_ms * 1_000), Box::new(event));
    }

    /// Plans an event after a delay.
    pub(super) fn plan_in(&mut self, cluster: &mut SimulatedCluster, us: u64, event: impl Event) {
        self.planned.insert(cluster.set_alarm(cluster.time_us() + us), Box::new(event));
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

    /// Looks once a second until `left` finds nothing any more. Returns what it has found last.
    pub(super) fn wait_until_gone<T>(
        &mut self,
        cluster: &mut SimulatedCluster,
        within_s: u32,
        left: impl Fn(&Self, &SimulatedCluster) -> Option<T>,
    ) -> Option<T> {
        for _ in 0..within_s {
            left(self, cluster)?;
            self.run_for(cluster, 1_000_000);
        }
        left(self, cluster)
    }

    /// The same for work that a damaged block stops until its node gives the block up. Finds nothing after a violation.
    pub(super) fn repair_until_gone<T>(
        &mut self,
        cluster: &mut SimulatedCluster,
        within_s: u32,
        left: impl Fn(&Self, &SimulatedCluster) -> Option<T>,
    ) -> Option<T> {
        for _ in 0..within_s {
            left(self, cluster).filter(|_| !self.checks.is_violated())?;
            self.remove_damage(cluster);
            self.run_for(cluster, 1_000_000);
        }
        left(self, cluster)
    }
}
