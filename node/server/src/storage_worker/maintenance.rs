//! The threads that flush and compact the tables.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quoit_storage::engine::EngineError;
use quoit_storage::store::Maintainer;

use super::damage::DamageRepair;
use super::freezer::Freezer;
use super::reclaim::ReclaimTrigger;
use crate::log_target;

/// Pause after a failed flush or compaction.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often the threads look for work.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(50);
/// Nice value of the flush and compaction threads: a third of a normal thread's share when the CPU is
/// saturated. At 10 (a tenth) they fell behind the writer.
const MAINTENANCE_NICENESS: i32 = 5;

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
    mut repair: DamageRepair,
    mut reclaim: ReclaimTrigger,
    stopping: &AtomicBool,
) {
    lower_priority();
    while !stopping.load(Ordering::Relaxed) {
        match freezer.maintainer().compact() {
            Ok(()) => repair.on_compacted(),
            Err(EngineError::Damaged(_)) if repair.unblock_compactions() => {}
            Err(error) => warn_and_pause(&error),
        }
        repair.advance();
        if let Err(error) = reclaim.begin_if_due(freezer) {
            tracing::warn!(
                target: log_target::STORAGE_WORKER_MAINTENANCE,
                %error, "cannot reclaim the space of removed data; trying again later"
            );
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
