//! The quiet period at the very end of a run: nothing else happens, so requests have no excuse to fail
//! ([`crate::invariants::progress`]).

use quoit_protocol::{Get, Head, Seen};
use quoit_ring::{ConflictPolicy, HybridTime, Level};
use quoit_simulated_cluster::{SimulatedCluster, index_of, node_id};

use super::World;
use super::operator::ask_all_nodes;
use super::requests::PATIENCE_US;
use crate::features::Feature;
use crate::invariants::progress::{self, LEAD_MS_MAX};
use crate::plan::{Action, Fault, Operation};
use crate::workloads;

/// First key of the quiet period. No other operation uses these keys.
const FIRST_KEY: u32 = 2_000_000;
/// Distance between keys that have different partitions, and the same use in `register` tables.
const KEY_STEP: u32 = 8;
/// Number of attempts for a request. A client may still know old owners, and some runs have very short queues.
const ATTEMPTS: u32 = 3;
/// Time after which all nodes must have noticed a disk that hangs, in milliseconds: longer than a lease.
const NOTICED_MS: u64 = 12_000;
/// Number of keys that are written in each table while a disk hangs.
const HUNG_KEYS: u32 = 6;
/// Number of additions during which the lead of hybrid time must shrink, and the pause after each.
const ADDITIONS: (u64, u64) = (6, 500_000);
/// How long a client is idle before and after the write of another one.
const IDLE_US: u64 = 300_000;
/// Lead that hybrid time gets before the checks that need one, in milliseconds. A restart causes up to a lease.
const JUMP_MS: u64 = 4_000;
/// A lead over the slowest clock that only a wrong clock can cause, in milliseconds: nearly the bound up to which nodes adopt times.
const WRONG_LEAD_MS: u64 = 290_000;

impl World {
    /// Runs the quiet period.
    pub(super) fn check_quiet_period(&mut self, cluster: &mut SimulatedCluster) {
        self.refresh_clients_and_wait(cluster);
        let tables: Vec<u32> =
            self.tables.in_use().filter(|table| !self.ledger.may_have_lost(*table)).collect();
        for &table in &tables {
            self.check_all_clients(cluster, table);
            if self.tables.plan(table).policy == ConflictPolicy::Register {
                self.check_context_stays(cluster, table);
                self.check_lead_shrinks(cluster, table);
                self.check_idle_client(cluster, table);
            }
        }
        if Feature::HungDisks.is_planned(&self.schedule) {
            self.check_beside_hung_disk(cluster, &tables);
        }
    }

    /// Each client can write and read, if the levels of the table are possible for it.
    fn check_all_clients(&mut self, cluster: &mut SimulatedCluster, table: u32) {
        for client in 0..cluster.client_count() as u32 {
            if self.has_levels(cluster, client, table) {
                let key = FIRST_KEY + 1 + client * KEY_STEP;
                self.insist(cluster, client, (table, key), Action::Put, "without any fault");
                self.insist(cluster, client, (table, key), Action::Get, "without any fault");
            }
        }
    }

    /// A local level needs a client in a datacenter of the cluster. If there is only one datacenter, it is the local
    /// one for a client that names none.
    fn has_levels(&self, cluster: &SimulatedCluster, client: u32, table: u32) -> bool {
        let (read, write) = self.levels_of_table(table);
        let is_local = |level| matches!(level, Level::LocalOne | Level::LocalQuorum);
        let Some(datacenters) = self.schedule.datacenters.as_ref() else { return true };
        let own = datacenters.named_by_client(client as usize, cluster.client_count());
        let has_datacenter = match own {
            Some(datacenter) => !self.members_in(datacenter).is_empty(),
            None => self.record.as_ref().is_some_and(|record| record.datacenters().len() == 1),
        };
        has_datacenter || !(is_local(read) || is_local(write))
    }

    /// A change whose condition is false leaves the context of a value as it is, also that of a large one.
    fn check_context_stays(&mut self, cluster: &mut SimulatedCluster, table: u32) {
        let key = (table, FIRST_KEY + 3);
        if self.tables.plan(table).ttl_ms.is_some()
            || !self.attempt(cluster, 1, key, Action::PutLarge(66_000))
        {
            return;
        }
        self.attempt(cluster, 2, key, Action::PutIfAbsent);
        let mut is_done = self.attempt(cluster, 1, key, Action::PutIf);
        // A replica that has restarted with a wrong clock refuses all ballots up to its lease. Nodes do not adopt so late
        // a time from messages, so the fault lasts until a round has written the value again. Users are promised that
        // the context of a new read fits then.
        let wall_ms = |node: usize| cluster.machines[node].now(cluster.time_us()).wall.0;
        let slowest_ms = cluster.running_nodes().into_iter().map(wall_ms).min().unwrap_or(0);
        if !is_done && wall_ms(0) + self.lead_ms > slowest_ms + WRONG_LEAD_MS {
            is_done = self.attempt(cluster, 1, key, Action::Get)
                && self.attempt(cluster, 1, key, Action::PutIf);
        }
        progress::check(&mut self.checks.progress, is_done, || {
            format!("the context of {key:?} is refused, although nobody has written the key")
        });
    }

    /// Hybrid time that is ahead waits for the clocks, also while a client changes a key.
    fn check_lead_shrinks(&mut self, cluster: &mut SimulatedCluster, table: u32) {
        if self.schedule.bounds.expiry_error_ms.is_none()
            || self.tables.plan(table).ttl_ms.is_some()
        {
            return;
        }
        let (key, (additions, pause_us)) = ((table, FIRST_KEY), ADDITIONS);
        self.put_time_ahead(cluster, key, JUMP_MS);
        let mut leads_ms = self.measure_leads(cluster, key);
        // Repair may just have taken over another key that was reserved, which puts hybrid time ahead once.
        if !leads_ms.is_sorted_by(|earlier, later| earlier + LEAD_MS_MAX >= *later) {
            leads_ms = self.measure_leads(cluster, key);
        }
        let (first_ms, last_ms) = (leads_ms[0], leads_ms[leads_ms.len() - 1]);
        let shrinks = last_ms <= LEAD_MS_MAX || last_ms + additions * pause_us / 2_000 <= first_ms;
        progress::check(&mut self.checks.progress, shrinks, || {
            format!("hybrid time stays ahead of the clocks, by {leads_ms:?} ms")
        });
    }

    /// The lead of hybrid time after each of some additions, in milliseconds.
    fn measure_leads(&mut self, cluster: &mut SimulatedCluster, key: (u32, u32)) -> Vec<u64> {
        let (additions, pause_us) = ADDITIONS;
        let measure = |_| {
            self.attempt(cluster, 1, key, Action::AddOne);
            let lead_ms = self.lead_ms;
            self.run_for(cluster, pause_us);
            lead_ms
        };
        (0..additions).map(measure).collect()
    }

    /// A client that was idle while another one wrote a key learns the outcome of its change, although the first node that
    /// it asks is silent.
    fn check_idle_client(&mut self, cluster: &mut SimulatedCluster, table: u32) {
        let key = (table, FIRST_KEY + 3 + KEY_STEP);
        let (Some(record), Some(stored)) = (self.record.clone(), self.stored_key(key.0, key.1))
        else {
            return;
        };
        let (token, placement) = (stored.token(), self.tables.placement(table));
        let mut nodes =
            record.register_coordinators(record.vnodes.vnode_of(token), placement, token);
        let Some(first) = nodes.next().filter(|node| self.can_do_without(table, *node)) else {
            return;
        };
        self.run_for(cluster, IDLE_US);
        // Further than any lead that the idle client has seen.
        self.put_time_ahead(cluster, key, self.lead_ms + JUMP_MS);
        if !self.attempt(cluster, 2, key, Action::Put) {
            return;
        }
        self.run_for(cluster, IDLE_US);
        let for_ms = PATIENCE_US / 1_000;
        self.begin_extra_fault(cluster, Fault::Pause { node: index_of(first) as u32, for_ms });
        self.attempt(cluster, 1, key, Action::PutIfAbsent);
        // Nodes refuse the repetition of a change as invalid if the key's list does not go back to its beginning.
        let error = self.last_error.as_ref().map(ToString::to_string);
        let is_forgotten = error.is_some_and(|it| it.contains("does not list its earlier changes"));
        progress::check(&mut self.checks.progress, !is_forgotten, || {
            format!(
                "the outcome of a change of {key:?} is unknown, although nobody wrote meanwhile"
            )
        });
        self.run_for(cluster, PATIENCE_US);
    }

    /// Puts the hybrid time of all nodes ahead of their clocks, by a read of a key from a client that has seen such a time.
    fn put_time_ahead(
        &mut self,
        cluster: &mut SimulatedCluster,
        (table, key): (u32, u32),
        lead_ms: u64,
    ) {
        let (Some(record), Some(id)) = (self.record.clone(), self.tables.get(table)) else {
            return;
        };
        let key = workloads::key(key);
        let vnode = record.vnodes.vnode_of(record.token(&key.partition));
        let time = HybridTime::at(cluster.machines[0].now(cluster.time_us()).wall).plus_ms(lead_ms);
        let configuration = record.configuration(vnode);
        let head = Head { vnode, configuration, time, deadline_ms: 1_000, ..Head::of(id) };
        ask_all_nodes(cluster, &Get { head, key, at_least: Seen::default() }.into());
        self.run_for(cluster, IDLE_US);
    }

    /// While one disk hangs, the other replicas serve all keys whose levels they can meet.
    fn check_beside_hung_disk(&mut self, cluster: &mut SimulatedCluster, tables: &[u32]) {
        let members: Vec<usize> =
            (0..self.histories.len()).filter(|node| self.is_member(*node)).collect();
        let hung = members[self.schedule.seed as usize % members.len()];
        let for_ms = NOTICED_MS
            + u64::from(HUNG_KEYS * ATTEMPTS) * 2 * tables.len() as u64 * PATIENCE_US / 1_000;
        self.begin_extra_fault(cluster, Fault::HangDisk { node: hung as u32, for_ms });
        self.run_for(cluster, NOTICED_MS * 1_000);
        for &table in tables {
            let can_do_without = |client: &u32| {
                self.has_levels(cluster, *client, table)
                    && self.can_do_without(table, node_id(hung))
            };
            let Some(client) = (0..cluster.client_count() as u32).find(can_do_without) else {
                continue;
            };
            for key in (0..HUNG_KEYS).map(|at| FIRST_KEY + 2 + at * KEY_STEP) {
                let action = match self.tables.plan(table).policy {
                    ConflictPolicy::Register => Action::ChangeValue,
                    ConflictPolicy::Latest | ConflictPolicy::Siblings => Action::Put,
                };
                self.insist(
                    cluster,
                    client,
                    (table, key),
                    action,
                    &format!("while the disk of n{} hangs", hung + 1),
                );
            }
        }
    }

    /// Checks that an operation succeeds within a few attempts.
    fn insist(
        &mut self,
        cluster: &mut SimulatedCluster,
        client: u32,
        key: (u32, u32),
        action: Action,
        when: &str,
    ) {
        let succeeds = (0..ATTEMPTS).any(|_| {
            let succeeds = self.attempt(cluster, client, key, action);
            // The writes before this one can fill the short queue of a slow disk.
            if self.last_error.as_ref().is_some_and(|it| it.to_string().contains("overloaded")) {
                self.run_for(cluster, IDLE_US);
            }
            succeeds
        });
        let error = &self.last_error;
        progress::check(&mut self.checks.progress, succeeds, || {
            format!("{action:?} of {key:?} by client {client} fails {when}: {error:?}")
        });
    }

    /// Makes an operation like a planned one, and waits for its end. Returns whether it has succeeded.
    fn attempt(
        &mut self,
        cluster: &mut SimulatedCluster,
        client: u32,
        (table, key): (u32, u32),
        action: Action,
    ) -> bool {
        let id = self.ledger.next_operation_id();
        self.last_error = None;
        self.begin_operation(cluster, Operation { at_ms: 0, id, client, table, key, action });
        self.wait_for_clients(cluster, 4 * PATIENCE_US);
        if action == Action::Get {
            self.last_error.is_none()
        } else {
            self.ledger.is_acknowledged(id)
        }
    }
}
