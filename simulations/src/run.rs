//! Plays one run: a schedule in a world of its own.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quoit_simulated_cluster::SimulatedCluster;

use crate::plan::Schedule;
use crate::report::{Report, Violation};
use crate::world::{self, World};

/// Plays a schedule. A failed assertion of the product is reported like a violated invariant.
pub fn run(schedule: &Schedule, wants_trace: bool) -> Report {
    let mut cluster = SimulatedCluster::new(world::layout(schedule), schedule.seed);
    if wants_trace {
        cluster.trace.keep_lines();
    }
    let mut world = World::new(schedule.clone());
    world.begin_forming(&mut cluster);
    let panicked =
        catch_unwind(AssertUnwindSafe(|| play(&mut world, &mut cluster))).err().map(|panic| {
            let text = panic
                .downcast_ref::<String>()
                .cloned()
                .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            Violation {
                number: 0,
                text: text.unwrap_or_else(|| "a panic without a message".to_owned()),
            }
        });
    let mut report = world.report(&mut cluster);
    report.violation = panicked.or(report.violation);
    report
}

fn play(world: &mut World, cluster: &mut SimulatedCluster) {
    let formed = world.form(cluster);
    world.checks.convergence.expect(formed, || "no cluster was formed".to_owned());
    if !formed {
        return;
    }
    world.run_until(cluster, world.load_ends_us());
    world.check_floors_advance(cluster);
    if !world.checks.is_violated() {
        world.end(cluster);
    }
    world.check_lines();
    world.check_items();
    world.check_transactions();
    world.check_objects();
    world.check_volumes();
}

impl World {
    fn report(&mut self, cluster: &mut SimulatedCluster) -> Report {
        let lines = self.checks.lines();
        let violation = lines.iter().find_map(|line| {
            let text = line.verdict.as_ref().ok()?.violation.clone()?;
            Some(Violation { number: line.number, text })
        });
        self.tally.tables = self.ledger.count_tables();
        Report {
            schedule: self.schedule.clone(),
            tally: self.tally.clone(),
            virtual_us: cluster.time_us(),
            messages: cluster.message_count(),
            events: cluster.event_count(),
            trace_hash: cluster.trace.hash(),
            lines,
            trace: cluster.trace.take_lines(),
            violation,
        }
    }
}
