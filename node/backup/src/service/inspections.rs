//! Inspects the bucket for operators, each time on a thread of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quoit_protocol::backup::{Inspection, Inventory};
use quoit_ring::{ClusterRecord, with_sources};

use super::{RateLimit, Shared, lower_priority, spawn};
use crate::error::BackupError;
use crate::series::Series;
use crate::survey::{inventory_from, outline};
use crate::{inventory, log_target, verify};

/// Maximum number of inspections that run at the same time.
const RUNNING_MAX: usize = 4;
/// Maximum number of results that are kept until their clients ask.
const RESULTS_MAX: usize = 32;
/// How long a verification goes on after its client has last asked for the result.
const PATIENCE: Duration = Duration::from_secs(30);

/// The running inspections and the results of the last ones, by their numbers.
#[derive(Default)]
pub(super) struct Inspections {
    /// When each client has last asked.
    running: BTreeMap<u64, Instant>,
    /// The oldest result comes first.
    results: Vec<(u64, Result<Inventory, String>)>,
}

impl Inspections {
    /// `None` while the inspection runs.
    pub(super) fn result(&mut self, number: u64) -> Option<Result<Inventory, String>> {
        if let Some(asked) = self.running.get_mut(&number) {
            *asked = Instant::now();
            return None;
        }
        let found = self.results.iter().find(|(known, _)| *known == number);
        let lost = || Err("the node was restarted meanwhile: try again".to_owned());
        Some(found.map_or_else(lost, |(_, result)| result.clone()))
    }

    fn end(&mut self, number: u64, result: Result<Inventory, String>) {
        self.running.remove(&number);
        if self.results.len() == RESULTS_MAX {
            drop(self.results.remove(0));
        }
        self.results.push((number, result));
    }
}

/// Starts an inspection, or says why not.
pub(super) fn start(
    shared: &Arc<Shared>,
    number: u64,
    inspection: Inspection,
    record: Option<&ClusterRecord>,
) -> Result<(), String> {
    let record = record.ok_or("the node has no cluster record yet")?.clone();
    let mut state = shared.state();
    let running = &mut state.inspections.running;
    if running.len() >= RUNNING_MAX || running.contains_key(&number) {
        return Err(format!("the node already runs {RUNNING_MAX} inspections: try again later"));
    }
    let inspector = Arc::clone(shared);
    spawn("quoit-inspect", move || {
        lower_priority();
        let result = inspect(&inspector, number, &inspection, &record);
        let has_damage = result
            .as_ref()
            .is_ok_and(|found| found.backups.iter().any(|backup| !backup.unusable.is_empty()));
        inspector.state().inspections.end(number, result.map_err(|error| with_sources(&error)));
        if has_damage {
            // Wakes the agent: it may be able to repair the damage, and must find out again which backup is complete.
            inspector.change(|_| {});
        }
    })?;
    running.insert(number, Instant::now());
    Ok(())
}

fn inspect(
    shared: &Shared,
    number: u64,
    inspection: &Inspection,
    record: &ClusterRecord,
) -> Result<Inventory, BackupError> {
    let destination = match (inspection, record.backup_schedule()) {
        (Inspection::Probe(destination), _) => destination,
        (_, Some(schedule)) => &schedule.policy.destination,
        (_, None) => return Err(BackupError::NoBackup("no backups are scheduled".to_owned())),
    };
    let settings = shared.state().settings.clone();
    let protection = settings.protection()?;
    let series = Series::of_cluster(settings.bucket(destination)?, protection, record);
    match inspection {
        Inspection::List => inventory(&series),
        Inspection::ListFrom(first) => inventory_from(&series, *first),
        Inspection::Probe(_) => {
            series.probe(shared.node)?;
            // The operator is told which backups the new schedule would delete.
            outline(&series)
        }
        Inspection::Verify(only) => {
            // The operator should soon learn of a server that is down from the beginning.
            series.nodes()?;
            let series = series.patient(|reason, pause| {
                tracing::warn!(target: log_target::BACKUPS, reason, "a verification waits for the bucket");
                std::thread::sleep(pause);
            });
            let mut limit = RateLimit::new(settings.bytes_per_second);
            verify(&series, *only, &mut |bytes| {
                limit.wait_for(bytes);
                let asked = shared.state().inspections.running.get(&number).copied();
                let is_wanted = asked.is_some_and(|asked| asked.elapsed() < PATIENCE);
                if is_wanted { Ok(()) } else { Err(BackupError::Abandoned) }
            })
        }
    }
}
