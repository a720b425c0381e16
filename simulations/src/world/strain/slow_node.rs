//! Invariant 71: one member becomes slow in one way, while tables are created or another node joins. From that moment on, no request
//! may fail, and none is repeated by its caller.

use futures_util::future::{join, join_all};
use quoit_core::handshake::PEER_VERSION;
use quoit_core::random::Random;
use quoit_simulated_cluster::{Fault, SimulatedCluster, stream};

use super::{Caller, Invariant, Work, expect};
use crate::plan::Command;
use crate::world::World;

const INVARIANT: Invariant = |checks| &mut checks.slow_nodes;
/// Duration of the load.
const LOAD_US: u64 = 20_000_000;
/// Number of callers in each task.
const CALLERS: u64 = 2;
/// Maximum pause of a caller after each request.
const PAUSE_US_MAX: u64 = 400_000;
/// Maximum pause before each new table.
const TABLE_PAUSE_US_MAX: u64 = 8_000_000;

impl World {
    pub(in crate::world) fn check_slow_node(&mut self, cluster: &mut SimulatedCluster) {
        // Nodes of the previous release tell nobody that they are slow.
        for node in cluster.running_nodes() {
            if std::mem::replace(&mut cluster.machines[node].layout.peer_version, PEER_VERSION)
                != PEER_VERSION
            {
                self.crash(cluster, node, false);
            }
        }
        let Some(members) = self.settle(cluster) else { return };
        self.prepare_tables(cluster, INVARIANT);
        let mut random = stream(self.schedule.seed, "slow node", 0);
        let slow = members[random.below(members.len() as u64) as usize];
        // Batches of a few requests, which no real node has, would make a slow sync a second fault.
        cluster.machines[slow].layout.batch_requests_max = usize::MAX;
        let faults = draw_slowness(slow, &members, &mut random);
        cluster.log(|| format!("FAULT {faults:?}"));
        faults.iter().for_each(|fault| cluster.inject(*fault, self));
        let has_join = random.below(2) == 0;
        if has_join {
            let datacenter = self.datacenter_of(quoit_simulated_cluster::node_id(slow));
            let node = self.histories.len() as u32;
            self.add_machine(cluster, datacenter);
            self.plan_in(cluster, random.below(LOAD_US / 4), move |world, cluster| {
                world.order(cluster, Command::Join { node, capacity: 1 });
                world.order(cluster, Command::Apply);
            });
        }
        let (fault, until_us) = (faults[0], cluster.time_us() + LOAD_US);
        self.run_callers(cluster, INVARIANT, async move |caller, number| {
            let judge = |failure: Option<String>| {
                let text = format!("with {fault:?}, join {has_join}: {failure:?}");
                expect(&caller.link, INVARIANT, failure.is_none(), text);
            };
            let requests = (0..CALLERS).map(async |_| {
                while goes_on(&caller, PAUSE_US_MAX, until_us).await {
                    let (work, partition) =
                        (caller.link.pick(&Work::ALL), caller.link.below(u64::MAX));
                    let outcome = caller.perform(work, &partition.to_string(), "").await;
                    judge(outcome.err().map(|it| it.text));
                }
            });
            let tables = async {
                while number == 0 && goes_on(&caller, TABLE_PAUSE_US_MAX, until_us).await {
                    judge(caller.create_table().await.err());
                }
            };
            join(join_all(requests), tables).await;
        });
        faults.iter().for_each(|fault| cluster.heal(*fault, self));
    }
}

/// Pauses, and returns whether the load goes on.
async fn goes_on(caller: &Caller, pause_us_max: u64, until_us: u64) -> bool {
    caller.link.pause_us(caller.link.below(pause_us_max)).await;
    caller.link.now_us() < until_us
}

/// The faults that make a node slow in one of the four ways.
fn draw_slowness(node: usize, members: &[usize], random: &mut Random) -> Vec<Fault> {
    // Each doubling is as likely as any other.
    let (way, factor) = (random.below(4), (100 + random.below(100)) << random.below(5));
    match way {
        0 => vec![Fault::SlowDisk { node, more_us: factor * 1_000 }],
        1 => vec![Fault::SlowDocuments { node, more_us: factor * 1_000 }],
        2 => vec![Fault::SlowProcessor { node, event_us: factor * 10 }],
        _ => {
            let others = members.iter().filter(|other| **other != node);
            others.map(|&two| Fault::Slow { one: node, two, more_us: factor * 100 }).collect()
        }
    }
}
