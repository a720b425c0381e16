//! An outage must not spread (invariant 68). At the end of some runs, two of five or more nodes fail in the middle of a load, and stay
//! away until outboxes would be full. From 15 s on, each request must succeed unless placement shows an exception for it.
//!
//! | file | load |
//! |---|---|
//! | `writes` | plain writes in tables of each policy, with feeds and indexes |
//! | `transfers` | transactions, with and without names |
//! | `calls` | calls of SDKs, which are repeated at other gateways |

mod calls;
mod transfers;
mod writes;

use std::error::Error;
use std::sync::Arc;

use futures_util::future::join3;
use quoit_client::{Client, NewTable, Table};
use quoit_ring::{NodeId, with_sources};
use quoit_simulated_cluster::{SimulatedCluster, index_of};

use super::World;
use super::tasks::{Link, Role};
use crate::plan::Fault;

/// How long after the failure requests are judged.
const SETTLED_US: u64 = 15_000_000;
/// How long the load runs before the failure.
const LOAD_US: u64 = 300_000;
/// Maximum duration of everything.
const ENDS_US: u64 = 900_000_000;
/// Number of attempts of a judged request. The first one may go to a node that is paused.
const ATTEMPTS: u32 = 2;
/// The words of an error that names an outage as its cause.
const CAUSE: &str = "no majority";

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

struct Outage {
    link: Arc<Link>,
    client: Client,
    away: Vec<NodeId>,
    begins_us: u64,
}

impl World {
    pub(super) fn check_outage(&mut self, cluster: &mut SimulatedCluster) {
        let members: Vec<NodeId> = self.newest_record().members.iter().map(|it| it.id).collect();
        if members.len() < 3 || self.newest_record().is_separate() {
            return;
        }
        self.end_all_faults(cluster);
        self.run_for(cluster, SETTLED_US);
        self.refresh_clients_and_wait(cluster);
        self.run_task(cluster, 0, Role::Program, async move |link| {
            let mut away = members.clone();
            while away.len() > if members.len() < 5 { 1 } else { 2 } {
                away.remove(link.below(away.len() as u64) as usize);
            }
            let mut outage = Outage { client: link.library(), link, away, begins_us: 0 };
            let outcome = outage.run().await;
            outage.expect(outcome.is_ok(), format!("while all nodes run: {outcome:?}"));
        });
        let runs = |world: &Self| world.tasks.has(|role| matches!(role, Role::Program));
        self.run_while(cluster, ENDS_US, |world, _| runs(world));
        let has_ended = !runs(self) || self.checks.is_violated();
        self.checks.outages.expect(has_ended, || "the load does not end".to_owned());
    }
}

impl Outage {
    async fn run(&mut self) -> Outcome {
        let writes = writes::Writes::new(self).await?;
        let transfers = transfers::Transfers::new(self).await?;
        let calls = calls::Orders::new(self).await?;
        self.begins_us = self.link.now_us() + LOAD_US;
        join3(self.strike(), writes.load(self), transfers.load(self)).await;
        join3(writes.judge(self), transfers.judge(self), calls.judge(self)).await;

        // The next publishers have only what the lanes' states say.
        let restarted = index_of(self.link.pick(&self.client.record().members).id);
        self.link.tell(move |world, cluster| {
            world.crash(cluster, restarted, false);
            world.end_all_faults(cluster);
        });
        self.link.pause_us(SETTLED_US).await;
        writes.verify(self).await?;
        transfers.verify(self).await
    }

    async fn strike(&self) {
        self.link.pause_us(LOAD_US).await;
        for node in self.away.iter().map(|id| index_of(*id) as u32) {
            let for_ms = ENDS_US / 1_000;
            let crash = vec![Fault::Crash { node, power: false, for_ms }];
            // So a machine seems to others that stands still, or has lost its power.
            let silence = vec![Fault::Isolate { node, for_ms }, Fault::CutClients { node, for_ms }];
            for fault in self.link.pick(&[crash, silence]) {
                self.link.tell(move |world, cluster| world.begin_extra_fault(cluster, fault));
            }
        }
        self.link.pause_us(SETTLED_US).await;
    }

    /// Pauses for a moment. Returns whether the load that meets the failure goes on.
    async fn goes_on(&self) -> bool {
        self.link.pause_us(self.link.below(LOAD_US / 10)).await;
        self.link.now_us() < self.begins_us + LOAD_US / 3
    }

    /// Whether a partition key has a majority during the outage. Hidden tables have the placement of their owners.
    fn has_majority(&self, table: &Table, partition: &[u8]) -> bool {
        let record = self.client.record();
        let vnode = record.vnodes.vnode_of(record.token(partition));
        record
            .primaries(vnode, table.definition().placement())
            .filter(|it| self.away.contains(it))
            .count()
            < 2
    }

    /// Demands that a request succeeds or, if it is an exception, that its error names the cause. Returns whether it has succeeded.
    async fn demand<T, E: Into<Box<dyn Error>>>(
        &self,
        what: &str,
        is_exception: bool,
        request: impl AsyncFn() -> Result<T, E>,
    ) -> bool {
        let mut error = String::new();
        for _ in 0..ATTEMPTS {
            let Err(failed) = request().await else {
                self.expect(true, String::new());
                return true;
            };
            error = with_sources(&*failed.into());
            if is_exception && error.contains(CAUSE) {
                return false;
            }
        }
        self.expect(false, format!("{what} (exception: {is_exception}) fails: {error}"));
        false
    }

    async fn create(&self, table: NewTable) -> Outcome<Table> {
        self.insist(async || {
            let created = self.client.create(table.clone()).await.err();
            self.client.table(&table.name).await.map_err(|_| format!("{created:?}").into())
        })
        .await
    }

    /// Repeats a step until it succeeds, for up to a minute.
    async fn insist<T>(&self, step: impl AsyncFn() -> Outcome<T>) -> Outcome<T> {
        let until_us = self.link.now_us() + 60_000_000;
        loop {
            match step().await {
                Err(_) if self.link.now_us() < until_us => self.link.pause_us(2_000_000).await,
                outcome => return outcome,
            }
        }
    }

    fn expect(&self, holds: bool, text: String) {
        let away = self.away.clone();
        self.link.tell(move |world, _| {
            world.checks.outages.expect(holds, || format!("without {away:?}: {text:.2000}"))
        });
    }
}
