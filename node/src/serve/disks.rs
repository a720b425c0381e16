//! The data directories of a running node: notices when one has gone, and carries out the orders of operators.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quoit_core::operation::not_done;
use quoit_protocol::disks::{Balance, Disks, DisksAction};
use quoit_protocol::{ClientResponse, FailureCode};
use quoit_ring::{NodeId, ShardCount, with_sources};
use quoit_server::directories::{Directories, DiskQuestion, Trouble};
use quoit_server::snapshots::{SnapshotAnswer, SnapshotService};
use quoit_storage_files::snapshot::remove_orphans;
use tokio::sync::Notify;
use tokio::sync::mpsc::{Receiver, UnboundedSender};
use tokio::task::{JoinSet, spawn_blocking};

use super::backups;
use super::directory::{DirectoryError, Presence};
use super::split::SplitCheck;
use crate::disks::DataDirectories;
use crate::disks::moves::Move;
use crate::shard_folders::folder_of;

/// How often a running node looks at each directory.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of rounds that copy table files ahead. Each copies those that were written during the last one.
const ROUNDS_MAX: usize = 4;
/// No further round begins for less than this. The start copies it.
const STOP_BYTES_MAX: u64 = 256 << 20;

/// Watches all directories. Returns only when the last one with shards has gone: open files would go on taking writes.
pub(super) async fn watch(directories: Arc<Directories>) -> DirectoryError {
    let mut watches = JoinSet::new();
    for at in (0..directories.all().len()).filter(|at| directories.all()[*at].trouble().is_none()) {
        watches.spawn(watch_one(directories.clone(), at));
    }
    while let Some(ended) = watches.join_next().await {
        if let Ok(Some(error)) = ended {
            return error;
        }
    }
    std::future::pending().await
}

async fn watch_one(directories: Arc<Directories>, at: usize) -> Option<DirectoryError> {
    let directory = &directories.all()[at];
    let stores = directory.shards.iter().map(|shard| folder_of(&directory.path, *shard));
    let presence = Arc::new(Presence::of(stores.chain([directory.path.clone()])));
    while directory.trouble().is_none() {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let (all, presence) = (directories.clone(), presence.clone());
        // Another thread, because the disk may hang.
        let look = spawn_blocking(move || {
            all.all()[at].measure();
            presence.missing()
        });
        if let Ok(Some(path)) = look.await {
            let trouble =
                Trouble::Failed(format!("{} was deleted, moved or unmounted", path.display()));
            return (!directories.give_up(directory, trouble))
                .then_some(DirectoryError::Gone(path));
        }
    }
    None
}

/// Deletes the files of the waiting backups whose folders are gone, as with a replaced disk. Those of snapshots stay, because an
/// operator may have moved a snapshot's folder elsewhere, with its links to them.
fn remove_orphaned_backups(directories: &DataDirectories) {
    let roots = Vec::from_iter(directories.working().map(|(top, _)| top.join(backups::FOLDER)));
    if let Err(error) = remove_orphans(&roots) {
        tracing::warn!(reason = with_sources(&error), "cannot delete the rest of a backup");
    }
}

/// Answers the requests of operators about the directories.
pub(super) struct DiskService {
    node: NodeId,
    boot_count: u64,
    running: Arc<Directories>,
    snapshots: SnapshotService,
    split: SplitCheck,
    /// The moves that would give each directory its share.
    moves: Vec<Move>,
    stored: Mutex<DataDirectories>,
    balance: Mutex<Balance>,
    /// Is notified when the node is to start again.
    restart: Notify,
}

impl DiskService {
    pub(super) fn new(
        (node, boot_count): (NodeId, u64),
        (stored, count): (DataDirectories, ShardCount),
        running: Arc<Directories>,
        snapshots: SnapshotService,
        split: SplitCheck,
    ) -> Arc<Self> {
        if stored.is_spread() && stored.do_all_work() {
            remove_orphaned_backups(&stored);
        }
        let moves = stored.moves(count);
        if !moves.is_empty() {
            tracing::warn!(
                "the data directories do not have their shares of the shards: run `quoit disks balance {node}`"
            );
        }
        let balance = Mutex::new(if moves.is_empty() { Balance::Even } else { Balance::Uneven });
        let (stored, restart) = (Mutex::new(stored), Notify::new());
        Arc::new(Self {
            node,
            boot_count,
            running,
            snapshots,
            split,
            moves,
            stored,
            balance,
            restart,
        })
    }

    /// Answers requests one after the other, until the event loops have ended.
    pub(super) async fn answer_all(
        self: Arc<Self>,
        mut questions: Receiver<DiskQuestion>,
        answers: UnboundedSender<SnapshotAnswer>,
    ) {
        while let Some(question) = questions.recv().await {
            let DiskQuestion { connection, request, action, on_success } = question;
            let service = self.clone();
            let asked = action.clone();
            let Ok(mut message) = spawn_blocking(move || service.answer(&asked)).await else {
                return;
            };
            // The request is the split itself. Clients of earlier releases have asked no member before.
            if let (DisksAction::CheckSplit(count), Some(_)) = (action, &on_success)
                && !matches!(message, ClientResponse::Failure(_))
                && let Some((code, reasons)) = self.split.objections(count).await
            {
                message = not_done(code, reasons).into();
            }
            let is_refused = matches!(message, ClientResponse::Failure(_));
            let answer = match on_success.filter(|_| !is_refused) {
                Some(event) => SnapshotAnswer::ToCore(*event),
                None => SnapshotAnswer::ToClient(connection, request, message),
            };
            // If the event loop has ended, nobody needs the answer.
            let _ = answers.send(answer);
        }
    }

    /// Returns when an order needs a new start of the node. Cancel safe.
    pub(super) async fn wants_restart(&self) {
        self.restart.notified().await;
    }

    fn answer(self: &Arc<Self>, action: &DisksAction) -> ClientResponse {
        let done = match action {
            DisksAction::List => Ok(()),
            DisksAction::Replace(path) => self.replace(Path::new(path)),
            DisksAction::Balance => self.begin_balance(),
            DisksAction::CheckSplit(count) => self.split.run(&self.running, *count),
        };
        if let Err(reason) = done {
            return not_done(FailureCode::Invalid, reason).into();
        }
        let (node, boot_count, balance) = (self.node, self.boot_count, lock(&self.balance).clone());
        Box::new(Disks { node, boot_count, directories: self.running.listed(), balance }).into()
    }

    fn replace(&self, path: &Path) -> Result<(), String> {
        lock(&self.stored).give_up(path, &self.running)?;
        tracing::warn!(directory = %path.display(), "an operator has given up the data of a directory");
        self.restart.notify_one();
        Ok(())
    }

    fn check_all_work(&self) -> Result<(), String> {
        let problem = self.running.all().iter().find_map(|it| self.running.problem_of(it));
        problem.map_or(Ok(()), Err)
    }

    fn begin_balance(self: &Arc<Self>) -> Result<(), String> {
        self.check_all_work()?;
        let mut balance = lock(&self.balance);
        if matches!(*balance, Balance::Uneven | Balance::Failed(_)) {
            let (service, thread) =
                (self.clone(), std::thread::Builder::new().name("quoit-balance".into()));
            thread.spawn(move || service.run_balance()).map_err(|error| error.to_string())?;
            *balance = Balance::Copying { copied_bytes: 0, total_bytes: 0 };
        }
        Ok(())
    }

    fn run_balance(&self) {
        let copied = self.copy_ahead().map_err(|error| with_sources(&error));
        match copied.and_then(|()| self.check_all_work()) {
            Ok(()) => self.restart.notify_one(),
            Err(reason) => {
                tracing::error!(reason, "the shards cannot be moved, and stay where they are");
                // The copies may fill their disk. If they cannot be deleted, the next attempt uses them.
                self.moves.iter().for_each(|it| _ = it.abandon());
                *lock(&self.balance) = Balance::Failed(reason);
            }
        }
    }

    /// Copies table files until little is left for the stop, and orders the moves.
    fn copy_ahead(&self) -> io::Result<()> {
        let mut copied_bytes = 0;
        for round in 0..ROUNDS_MAX {
            let mut lacking = Vec::new();
            for next in &self.moves {
                let held = self.snapshots.hold_tables().swap_remove(next.shard.index());
                lacking.extend(next.lacking_of(&held)?.into_iter().map(|file| (next, file)));
            }
            let left: u64 = lacking.iter().map(|(_, (_, bytes))| bytes).sum();
            if round > 0 && left <= STOP_BYTES_MAX {
                break;
            }
            let total_bytes = copied_bytes + left;
            for (next, (file, bytes)) in lacking {
                *lock(&self.balance) = Balance::Copying { copied_bytes, total_bytes };
                // The files are not held, because the copy may take hours. A compaction may have deleted this one.
                next.copy_ahead(&file, bytes)
                    .inspect_err(|_| self.snapshots.report_unreadable(&file))
                    .or_else(|error| if file.exists() { Err(error) } else { Ok(()) })?;
                copied_bytes += bytes;
            }
        }
        self.moves.iter().try_for_each(Move::order)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
