//! Invariant 72: the disks become weak, and callers send requests of one kind. Ten times as many callers as saturate the disks must get
//! 0.8 of the peak done, while a table is created. No outcome may be unknown.
//!
//! All keys have one partition key. So the same three disks do the work, whatever the numbers of members and shards.

use std::cell::Cell;
use std::rc::Rc;

use futures_util::future::{join, join_all};
use quoit_simulated_cluster::{Fault, SimulatedCluster, stream};

use super::{Invariant, TASKS, Work, expect};
use crate::world::World;

const INVARIANT: Invariant = |checks| &mut checks.overload;
/// The numbers of callers in each task, and for how long their requests are counted. The peak is that of the first two loads.
const LOADS: [(usize, u64); 3] = [(4, 3_000_000), (25, 3_000_000), (250, 10_000_000)];
/// Time from the beginning of a load until its requests are counted.
const WARM_UP_US: u64 = 1_500_000;
/// Pause of a caller after a refusal.
const PAUSE_US: u64 = 50_000;

impl World {
    pub(in crate::world) fn check_overload(&mut self, cluster: &mut SimulatedCluster) {
        let Some(members) = self.settle(cluster) else { return };
        self.prepare_tables(cluster, INVARIANT);
        let mut random = stream(self.schedule.seed, "overload", 0);
        let work = Work::ALL[random.below(Work::ALL.len() as u64) as usize];
        // About 125 requests a second can be done. Without admission, the last load would wait beyond its timeout.
        let request_us = match work {
            Work::Get | Work::GetRegister | Work::Page | Work::Put | Work::PutSibling => 8_000,
            Work::PutRegister | Work::Condition => 4_000,
            Work::Transaction => 1_000,
        };
        let faults =
            Vec::from_iter(members.into_iter().map(|node| Fault::WeakDisk { node, request_us }));
        faults.iter().for_each(|fault| cluster.inject(*fault, self));
        // A lost message stalls its link for 150 ms. At these rates, all links would be slow, which is a second fault.
        let loss_ppm = std::mem::take(&mut cluster.network_mut().loss_ppm);
        let [few, enough, many] = LOADS.map(|load| self.measure_load(cluster, work, load));
        cluster.log(|| format!("OVERLOAD {work:?}: {few}, {enough} and {many} a second"));
        self.checks.overload.expect(many > 0 && many * 10 >= few.max(enough) * 8, || {
            format!("{work:?}: {few} and {enough} are done in a second, and {many} with ten times the callers")
        });
        faults.iter().for_each(|fault| cluster.heal(*fault, self));
        cluster.network_mut().loss_ppm = loss_ppm;
    }

    /// Returns the number of requests that are done in a second.
    fn measure_load(
        &mut self,
        cluster: &mut SimulatedCluster,
        work: Work,
        load: (usize, u64),
    ) -> u64 {
        let (callers, counted_us) = load;
        let from_us = cluster.time_us() + WARM_UP_US;
        let (until_us, done) = (from_us + counted_us, Rc::new(Cell::new(0)));
        let counter = done.clone();
        self.run_callers(cluster, INVARIANT, async move |caller, number| {
            let link = &caller.link;
            let requests = (0..callers).map(async |_| {
                while link.now_us() < until_us {
                    match caller
                        .perform(work, "overloaded", &link.below(u64::MAX).to_string())
                        .await
                    {
                        Ok(()) => counter.set(
                            counter.get() + u64::from((from_us..until_us).contains(&link.now_us())),
                        ),
                        Err(failed) => {
                            let text = format!("with {} callers: {}", callers * TASKS, failed.text);
                            expect(link, INVARIANT, !failed.is_unknown, text);
                            link.pause_us(PAUSE_US).await;
                        }
                    }
                }
            });
            let table = async {
                if number == 0 && load == LOADS[2] {
                    link.pause_us(link.below(counted_us)).await;
                    // Like any request, it may be refused.
                    let _ = caller.create_table().await;
                }
            };
            join(join_all(requests), table).await;
        });
        done.get() * 1_000_000 / counted_us
    }
}
