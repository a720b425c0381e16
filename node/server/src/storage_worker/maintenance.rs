//! The threads that flush and compact the tables.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quoit_storage::engine::EngineError;
use quoit_storage::store::{Maintainer, is_held_by_others};
use quoit_storage_files::tables::{Excision, Tables};

use super::freezer::{FreezeError, Freezer};
use super::reclaim::ReclaimTrigger;
use super::removal::Removal;
use crate::log_target;

/// Pause after a failed flush or compaction.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often the threads look for work.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(50);
/// Nice value of the flush and compaction threads: a third of a normal thread's share when the CPU is
/// saturated. At 10 (a tenth) they fell behind the writer.
const MAINTENANCE_NICENESS: i32 = 5;
/// Number of compactions in a row that may find damage, although damaged blocks are removed each time. After
/// that the tables are rebuilt.
const DAMAGED_ROUNDS_MAX: u32 = 10;
/// Shortest and longest pause between two searches for damage that reads have met. A search reads whole files. The pause
/// doubles after each search that finds nothing to repair.
const SEARCH_PAUSE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));

/// Lowers the priority of the calling thread.
fn lower_priority() {
    // On Linux the nice value belongs to the thread, not to the process.
    let made_nicer = rustix::process::getpriority_process(None).and_then(|nice| {
        rustix::process::setpriority_process(None, nice.max(MAINTENANCE_NICENESS))
    });
    if let Err(error) = made_nicer {
        tracing::warn!(
            target: log_target::STORAGE_WORKER_MAINTENANCE,
            %error, "cannot lower the priority of a flush or compaction thread; requests may be slower"
        );
    }
}

/// Flushes the tables until the node stops.
pub(super) fn flush_loop(maintainer: &Maintainer, stopping: &AtomicBool) {
    lower_priority();
    let mut has_failed = false;
    while !stopping.load(Ordering::Relaxed) {
        match maintainer.flush() {
            Ok(()) => has_failed = false,
            Err(error) => {
                tracing::warn!(
                    target: log_target::STORAGE_WORKER_MAINTENANCE,
                    %error, "cannot flush the tables; trying again"
                );
                // The first failure frees the space that the log keeps for its next segments. Try again at once, before
                // others take this space.
                if std::mem::replace(&mut has_failed, true) {
                    std::thread::sleep(RETRY_PAUSE);
                }
            }
        }
        std::thread::sleep(MAINTENANCE_INTERVAL);
    }
}

/// Compacts beside [`compact_loop`] until the node stops.
pub(super) fn further_compact_loop(maintainer: &Maintainer, stopping: &AtomicBool) {
    lower_priority();
    while !stopping.load(Ordering::Relaxed) {
        // A job that has failed stays due. During the pause the first thread takes it, and deals with the cause.
        if let Err(error) = maintainer.compact() {
            warn_and_pause(&error);
        }
        std::thread::sleep(MAINTENANCE_INTERVAL);
    }
}

/// Compacts the tables until the node stops. Removes damaged blocks that prevent this, or that reads have met.
pub(super) fn compact_loop(
    freezer: &Freezer,
    removal: &Removal,
    mut reclaim: ReclaimTrigger,
    stopping: &AtomicBool,
) {
    lower_priority();
    let (mut damaged_rounds, mut completed) = (0, 0);
    let mut reported = ReportedDamage::new(removal);
    while !stopping.load(Ordering::Relaxed) {
        match freezer.maintainer().compact() {
            Ok(()) => {
                // Success alone may only mean that another thread has taken the damaged job.
                let now_completed = freezer.tables().work().compactions;
                if std::mem::replace(&mut completed, now_completed) < now_completed {
                    damaged_rounds = 0;
                }
                if freezer.tables().take_blob_repair() {
                    freezer.maintainer().forget_damage();
                }
                if let Err(error) = reported.repair(freezer) {
                    tracing::warn!(
                        target: log_target::STORAGE_WORKER_MAINTENANCE,
                        %error, "cannot repair a damaged part of the tables; trying again later"
                    );
                }
                if let Err(error) = reclaim.begin_if_due(freezer) {
                    tracing::warn!(
                        target: log_target::STORAGE_WORKER_MAINTENANCE,
                        %error, "cannot reclaim the space of removed data; trying again later"
                    );
                }
            }
            Err(EngineError::Damaged(reason)) => {
                let removed = remove_damage(freezer);
                // Count only if the blocks were removed. A full disk prevents that, but says nothing about
                // the state of the tables.
                damaged_rounds += u32::from(removed.is_ok());
                if damaged_rounds > DAMAGED_ROUNDS_MAX
                    || matches!(removed, Err(RemovalError::Unrecoverable(_)))
                {
                    condemn(freezer.tables(), &reason);
                    return;
                }
                if let Err(error) = removed {
                    tracing::warn!(
                        target: log_target::STORAGE_WORKER_MAINTENANCE,
                        %error, "a damaged part of the tables stops compactions; trying again"
                    );
                    std::thread::sleep(RETRY_PAUSE);
                }
            }
            Err(error @ EngineError::Io(_)) => warn_and_pause(&error),
        }
        std::thread::sleep(MAINTENANCE_INTERVAL);
    }
}

fn warn_and_pause(error: &EngineError) {
    tracing::warn!(
        target: log_target::STORAGE_WORKER_MAINTENANCE,
        %error, "cannot compact the tables; trying again"
    );
    std::thread::sleep(RETRY_PAUSE);
}

/// Why damaged blocks were not removed from the tables.
#[derive(Debug, thiserror::Error)]
enum RemovalError {
    /// More than single blocks is damaged, or the blocks contain data that only this node has.
    #[error("the damage cannot be removed from the tables: {0}")]
    Unrecoverable(String),
    #[error("the tables cannot be written: {0}")]
    Tables(EngineError),
    #[error("{0}")]
    Store(#[from] FreezeError),
}

impl RemovalError {
    fn of(error: EngineError) -> Self {
        match error {
            EngineError::Damaged(reason) => Self::Unrecoverable(reason),
            EngineError::Io(_) => Self::Tables(error),
        }
    }
}

/// Removes the damaged blocks that stop compactions. The other replicas refill what they contained.
fn remove_damage(freezer: &Freezer) -> Result<(), RemovalError> {
    let excision = match freezer.tables().prepare_excision() {
        Ok(Some(excision)) => excision,
        // No damaged block is left that would stop the next compaction. Other damage would be reported by it.
        Ok(None) => return Ok(()),
        Err(error) => return Err(RemovalError::of(error)),
    };
    if !is_held_by_others(excision.lost()) {
        return Err(RemovalError::Unrecoverable("it covers data for other nodes".to_owned()));
    }
    cut_out(freezer, excision)
}

/// Cuts damaged blocks out of the tables. The other replicas can replace what is lost.
fn cut_out(freezer: &Freezer, excision: Excision<'_>) -> Result<(), RemovalError> {
    let lost = excision.lost().to_vec();
    if lost.is_empty() {
        let written = excision.commit();
        written.map_err(|error| RemovalError::Tables(EngineError::Io(error.to_string())))?;
        freezer.maintainer().forget_damage();
        tracing::warn!(
            target: log_target::STORAGE_WORKER_MAINTENANCE,
            "repaired damaged indexes or filters of the tables; no data was lost"
        );
        return Ok(());
    }
    freezer.remove_ranges(&lost, || excision.commit().map_err(|error| error.to_string()))?;
    tracing::error!(
        target: log_target::STORAGE_WORKER_MAINTENANCE,
        blocks = lost.len(),
        "removed damaged blocks from the tables: the other replicas refill their contents; tables with N = 1 refuse the \
         keys that may have been there until `quoit repair accept-loss`"
    );
    Ok(())
}

/// Repairs damage that reads have met, although no compaction is due that would find it.
struct ReportedDamage<'a> {
    removal: &'a Removal,
    /// Earliest time of the next search.
    search_at: Instant,
    /// Pause after the next search that finds nothing to repair.
    pause: Duration,
}

impl<'a> ReportedDamage<'a> {
    fn new(removal: &'a Removal) -> Self {
        Self { removal, search_at: Instant::now(), pause: SEARCH_PAUSE.0 }
    }

    /// Searches for reported damage if a search is due, and repairs what was found. Gives up data only if the core
    /// agrees. Damage that cannot be cut out stays: the next compaction of the table decides about it.
    fn repair(&mut self, freezer: &Freezer) -> Result<(), RemovalError> {
        let tables = freezer.tables();
        if tables.reported_damage().is_none() {
            self.removal.withdraw();
            self.search(tables)?;
        }
        let repaired = self.repair_found(freezer);
        if repaired.is_err() {
            // Reads report the damage again. So the next attempt waits for the next search.
            tables.forget_reported();
        }
        repaired
    }

    fn search(&mut self, tables: &Tables) -> Result<(), RemovalError> {
        if !tables.has_reports() || Instant::now() < self.search_at {
            return Ok(());
        }
        let searched = tables.search_reported();
        let has_found = tables.reported_damage().is_some();
        if has_found {
            self.pause = SEARCH_PAUSE.0;
        }
        self.search_at = Instant::now() + self.pause;
        self.pause = (self.pause * 2).min(SEARCH_PAUSE.1);
        // Other damage can be repaired although some cannot.
        if has_found { Ok(()) } else { searched.map_err(RemovalError::of) }
    }

    fn repair_found(&self, freezer: &Freezer) -> Result<(), RemovalError> {
        let tables = freezer.tables();
        let Some(lost) = tables.reported_damage() else { return Ok(()) };
        if !lost.is_empty() && !self.removal.is_agreed(&lost) {
            return Ok(());
        }
        match tables.prepare_repair().map_err(RemovalError::of)? {
            Some(excision) if excision.lost() == lost => cut_out(freezer, excision),
            // The damage has changed since the search.
            Some(_) | None => {
                tables.forget_reported();
                Ok(())
            }
        }
    }
}

/// Ends all compactions, and marks the tables so that the next start rebuilds them.
fn condemn(tables: &Tables, reason: &str) {
    tracing::error!(
        target: log_target::STORAGE_WORKER_MAINTENANCE,
        %reason,
        "the tables are damaged and cannot be compacted: restart the node, which then rebuilds them \
         from its peers"
    );
    tables.stop_compactions();
    if let Err(error) = tables.condemn(reason) {
        tracing::error!(
            target: log_target::STORAGE_WORKER_MAINTENANCE,
            %error, "cannot mark the tables for a rebuild at the next start"
        );
    }
}
