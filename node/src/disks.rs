//! The data directories of a node: one for each disk (`internals/disks.md`).
//!
//! A shard lies wholly in one directory. Each directory has the node's identity, and the document [`DISKS_FILE`] with its own id and
//! the assignments of all shards. So the node starts with any of them, and knows which ones it lacks. A node that has only ever had
//! one directory has no such document.
//!
//! | file | job |
//! |---|---|
//! | `assignments` | which disk has which shard, and which should |
//! | `survey` | what each directory is at a start |
//! | [`provisional`] | directories that may have been created in place of unmounted disks |
//! | [`moves`] | moves shards to other directories |

mod assignments;
pub(crate) mod moves;
pub(crate) mod provisional;
mod survey;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quoit_cli::command;
use quoit_ring::{NodeId, ShardCount, ShardId, with_sources};
use quoit_server::directories::{self, Directories, Trouble};
use quoit_storage::disk::Disk;
use quoit_storage::small_file::SmallFile;
use quoit_storage_files::disk::FileDisk;
use serde::{Deserialize, Serialize};

use self::assignments::{Assignments, DiskId};
use crate::serve::ServeError;
use crate::shard_folders::{ShardFolders, folder_of};

/// Name of the document with the assignments.
pub(crate) const DISKS_FILE: &str = "disks";

/// Why a node cannot use its data directories. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum DisksError {
    /// A further directory has files.
    #[error(
        "{} holds {example}, but only the first of node.data_directories may have files when a node gets several: list the \
         directory with the node's data first, and empty the others",
        path.display()
    )]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// One of its files.
        example: String,
    },
    /// Two directories have the same id.
    #[error("{} is a copy of another data directory: keep only the newer one in node.data_directories", .0.display())]
    Twice(PathBuf),
    /// Two directories have never been used together.
    #[error(
        "{} and {} do not belong together: one is the disk of another node, or was created by a start without the disks; mount the \
         right disks, or empty the wrong directory",
        .0.display(),
        .1.display()
    )]
    Unrelated(PathBuf, PathBuf),
    /// The document is intact, but its content is not understood.
    #[error("disks.a and disks.b in {} are not understood: start the program that wrote them, or a newer one", .0.display())]
    NotUnderstood(PathBuf),
    /// A node with a name cannot delete all data of its former life.
    #[error(
        "this node has left the cluster, and must empty all data directories to join again, but one does not work: mount its disk, or \
         empty the others yourself"
    )]
    CannotEmpty,
    /// No shard has its directory.
    #[error(
        "no data directory with shards can be used ({0}): mount the disks, or empty all directories to have the node refilled"
    )]
    NoneWorks(String),
}

/// The stored form of the assignments.
#[derive(Debug, Serialize, Deserialize)]
struct Document {
    /// The disk on which this copy lies.
    own: DiskId,
    assignments: Assignments,
}

impl Document {
    /// `None` if the bytes are not understood.
    fn read(bytes: &[u8]) -> Option<Self> {
        quoit_protocol::decode(bytes).ok().filter(|it: &Self| it.assignments.is_valid())
    }
}

/// For [`crate::decoding`]: with any document that is understood, each shard gets a disk, and moves can be planned.
pub(crate) fn check_document(bytes: &[u8]) {
    let Some(Document { own, mut assignments }) = Document::read(bytes) else { return };
    let (count, disks) = (assignments.count(), [(own, 1), (DiskId(!own.0), u64::MAX)]);
    assignments.place_homeless(count, &disks);
    assert!(count.all().all(|shard| assignments.disk_of(shard).is_some()));
    assert!(assignments.moves(count, &disks).len() <= count.get());
}

/// All directories of a node, with the locks of those that it uses.
pub(crate) struct DataDirectories {
    /// Those of the configuration in their order, and then those that have shards but are not listed.
    all: Vec<Directory>,
    /// With the number 0 if the node has only ever had one directory.
    assignments: Assignments,
}

struct Directory {
    path: PathBuf,
    id: DiskId,
    disk: Result<Arc<dyn Disk>, Trouble>,
    /// The assignments that it has.
    saved: Option<Assignments>,
}

/// Locks a folder, and creates it if it is missing.
pub(crate) fn lock(path: &Path) -> Result<Arc<dyn Disk>, ServeError> {
    Ok(Arc::new(FileDisk::open(path).map_err(failed_in(path))?))
}

/// Turns an error of the system into that of a directory.
pub(crate) fn failed_in(path: &Path) -> impl FnOnce(io::Error) -> ServeError {
    |source| ServeError::DataDirectory { path: path.to_owned(), source }
}

impl DataDirectories {
    /// Whether the node has, or has had, several directories.
    pub(crate) fn is_spread(&self) -> bool {
        self.assignments.number > 0
    }

    /// The directories that work.
    pub(crate) fn working(&self) -> impl Iterator<Item = (&Path, &Arc<dyn Disk>)> {
        self.all.iter().filter_map(|it| Some((it.path.as_path(), it.disk.as_ref().ok()?)))
    }

    pub(crate) fn do_all_work(&self) -> bool {
        self.all.iter().all(|it| it.disk.is_ok())
    }

    /// The first directory that works. It has the few files that concern the whole node, and that the node can do without.
    pub(crate) fn home(&self) -> (&Path, &Arc<dyn Disk>) {
        self.working().next().expect("one works, or the node would not have started")
    }

    fn directory_of(&self, shard: ShardId) -> Option<&Directory> {
        self.all.iter().find(|it| Some(it.id) == self.assignments.disk_of(shard))
    }

    /// The path of a shard's directory, if it works.
    pub(crate) fn top_of(&self, shard: ShardId) -> Option<&Path> {
        self.directory_of(shard).filter(|it| it.disk.is_ok()).map(|it| it.path.as_path())
    }

    /// The folder with the store and the documents of a shard, if its directory works.
    pub(crate) fn folder_of(&self, shard: ShardId) -> Option<PathBuf> {
        Some(folder_of(self.top_of(shard)?, shard))
    }

    /// Locks the folder of a shard in a directory that works.
    pub(crate) fn lock_shard(
        &self,
        top: &Path,
        shard: ShardId,
    ) -> Result<Arc<dyn Disk>, ServeError> {
        match self.working().find(|(path, _)| *path == top && shard.is_whole()) {
            Some((_, disk)) => Ok(disk.clone()),
            None => lock(&folder_of(top, shard)),
        }
    }

    /// The shards that a directory has folders for. It may have missed a split.
    pub(crate) fn shards_in(&self, top: &Path) -> io::Result<Vec<ShardId>> {
        let all = ShardFolders::of(top)?.count().all();
        Ok(all.filter(|it| self.top_of(*it) == Some(top) && folder_of(top, *it).is_dir()).collect())
    }

    /// Does a step of the start in each directory that works. If it fails in one, the node goes on with the others.
    pub(crate) fn try_each(
        &mut self,
        mut step: impl FnMut(&Self, &Path, &Arc<dyn Disk>) -> Result<(), ServeError>,
    ) -> Result<(), ServeError> {
        for at in 0..self.all.len() {
            let Directory { path, disk: Ok(disk), .. } = &self.all[at] else { continue };
            if let Err(error) = step(self, path, disk) {
                self.fail(&path.clone(), error)?;
            }
        }
        Ok(())
    }

    /// Goes on without a directory. Returns the error if no shard would be left.
    pub(crate) fn fail(&mut self, top: &Path, error: ServeError) -> Result<(), ServeError> {
        for directory in self.all.iter_mut().filter(|it| it.path == top && it.disk.is_ok()) {
            directory.disk = Err(Trouble::Failed(with_sources(&error)));
        }
        self.check_any_works().map_err(|_| error)
    }

    fn check_any_works(&self) -> Result<(), DisksError> {
        let mut shards = self.assignments.count().all();
        let has_place = |shard| self.directory_of(shard).is_none_or(|it| it.disk.is_ok());
        if self.working().next().is_some() && shards.any(has_place) {
            return Ok(());
        }
        let unusable = self.all.iter().filter_map(|it| match it.disk.as_ref().err()? {
            Trouble::Failed(reason) => Some(reason.clone()),
            _ => Some(format!("{} lacks its data", it.path.display())),
        });
        Err(DisksError::NoneWorks(Vec::from_iter(unusable).join("; ")))
    }

    /// The number of shards that the node has after this start, if the cluster record wants `least`.
    pub(crate) fn shard_count(&mut self, least: ShardCount) -> Result<ShardCount, ServeError> {
        let mut count = least.max(self.assignments.count());
        self.try_each(|_, top, _| {
            count = ShardFolders::of(top)
                .and_then(|it| it.count_after(count))
                .map_err(failed_in(top))?;
            Ok(())
        })?;
        Ok(count)
    }

    /// Finds directories for the shards that have none, and gives all directories the latest assignments.
    pub(crate) fn settle(&mut self, count: ShardCount) -> Result<(), ServeError> {
        let before = self.assignments.clone();
        self.assignments.place_homeless(count, &self.capacities());
        self.assignments.number += u64::from(self.assignments != before);
        self.save(None)
    }

    /// Splits the shards in each directory.
    pub(crate) fn split_to(&mut self, count: ShardCount) -> Result<(), ServeError> {
        self.try_each(|all, top, _| {
            let is_here = |shard| all.top_of(shard) == Some(top);
            let split = ShardFolders::of(top).and_then(|mut it| it.split_to(count, is_here));
            split.map_err(|source| ServeError::Split { path: top.to_owned(), source })
        })
    }

    /// Saves the assignments in each directory that lacks them, beginning with that of the disk `first`.
    fn save(&mut self, first: Option<DiskId>) -> Result<(), ServeError> {
        let mut order = Vec::from_iter((0..self.all.len()).filter(|_| self.is_spread()));
        order.sort_by_key(|at| Some(self.all[*at].id) != first);
        for at in order {
            if let Err(error) = self.all[at].save(&self.assignments) {
                self.fail(&self.all[at].path.clone(), error)?;
            }
        }
        Ok(())
    }

    fn capacities(&self) -> Vec<(DiskId, u64)> {
        let size = |path| {
            rustix::fs::statvfs(path).map_or(0, |it| it.f_blocks.saturating_mul(it.f_frsize))
        };
        self.all.iter().filter(|it| it.disk.is_ok()).map(|it| (it.id, size(&it.path))).collect()
    }

    /// Gives up the data that a directory has had. At the next start, the directory counts as a new one, and its shards are empty.
    /// `running` says which directories have failed since the start.
    ///
    /// # Errors
    /// Why nothing was given up, as text for operators.
    pub(crate) fn give_up(&mut self, path: &Path, running: &Directories) -> Result<(), String> {
        for (own, running) in self.all.iter_mut().zip(running.all()) {
            if let Some(trouble) = running.trouble() {
                own.disk = Err(trouble.clone());
            }
        }
        let shown = path.display();
        // If another disk is mounted at its path, the one that is missing comes later in the list.
        let Some(directory) = self.all.iter().rfind(|it| it.path == path) else {
            return Err(format!(
                "{shown} is no data directory of this node: `quoit disks` lists them"
            ));
        };
        match &directory.disk {
            Ok(_) => return Err(format!("{shown} works, and nothing in it is given up")),
            Err(Trouble::Unlisted) => {}
            Err(_) => check_replacement(path)?,
        }
        let mut next = self.assignments.clone();
        next.give_up(directory.id);
        next.number += 1;
        let outcomes = self.all.iter_mut().filter(|it| it.disk.is_ok()).map(|it| it.save(&next));
        // One copy is enough, because the next start spreads it.
        let saved = outcomes.reduce(Result::or).expect("one directory works");
        saved.map_err(|error| with_sources(&error))?;
        self.assignments = next;
        Ok(())
    }

    /// The directories as the running node shares them.
    pub(crate) fn running(&self, node: NodeId, count: ShardCount) -> Directories {
        let running = |it: &Directory| {
            let shards =
                count.all().filter(|shard| self.assignments.disk_of(*shard) == Some(it.id));
            directories::Directory::new(it.path.clone(), shards.collect(), it.disk.clone().err())
        };
        Directories::new(node, self.all.iter().map(running).collect(), command::file)
    }
}

impl Directory {
    fn save(&mut self, assignments: &Assignments) -> Result<(), ServeError> {
        let Some(disk) =
            self.disk.clone().ok().filter(|_| self.saved.as_ref() != Some(assignments))
        else {
            return Ok(());
        };
        let document = Document { own: self.id, assignments: assignments.clone() };
        let bytes = rmp_serde::to_vec_named(&document)
            .map_err(|error| failed_in(&self.path)(io::Error::other(error)))?;
        SmallFile::new(disk, DISKS_FILE).urgent().save(&bytes)?;
        self.saved = Some(document.assignments);
        Ok(())
    }
}

/// Checks that a directory is empty, and that this process can write into it.
fn check_replacement(path: &Path) -> Result<(), String> {
    let shown = path.display();
    let unusable = |error: io::Error| {
        format!(
            "{shown} cannot be used ({error}): mount an empty disk there, in which the node's user may write"
        )
    };
    std::fs::metadata(path).map_err(unusable)?;
    if let Some(example) = survey::contents(path).map_err(unusable)?.first() {
        return Err(format!(
            "{shown} still holds {example}: mount an empty disk there, or restart the node if the disk works again"
        ));
    }
    FileDisk::open(path).map(drop).map_err(unusable)
}

#[cfg(test)]
mod tests;
