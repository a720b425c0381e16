//! What a running node knows of its data directories: which shards they have, whether they work, and their free space
//! (`internals/disks.md`).
//!
//! The program watches the directories, and carries out the orders of operators. The event loops stop their shards when a directory
//! has failed, and report failures that their stores have met.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

use quoit_core::{ConnectionId, DiskSpace, Event};
use quoit_protocol::disks::{DataDirectory, DisksAction};
use quoit_ring::{NodeId, ShardId};
use tokio::sync::Notify;

use crate::{disk_space, log_target};

/// An operator's request about the directories, for the program to answer.
#[derive(Debug)]
pub struct DiskQuestion {
    /// The client's connection.
    pub connection: ConnectionId,
    /// The client's request id.
    pub request: u64,
    /// What the client asks for.
    pub action: DisksAction,
    /// If the action succeeds, the core gets this event, and answers the client itself.
    pub on_success: Option<Box<Event>>,
}

/// Why a node does not use a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trouble {
    /// The disk reports this error.
    Failed(String),
    /// The node has stored data here, but the directory is empty or missing, as when its disk is not mounted.
    Empty,
    /// The directory has shards, but the configuration does not list it any more.
    Unlisted,
    /// The directory has this in it, which does not belong to the present data of the node.
    Occupied(String),
}

/// One data directory.
#[derive(Debug)]
pub struct Directory {
    /// Its path.
    pub path: PathBuf,
    /// The shards that it has.
    pub shards: Vec<ShardId>,
    trouble: OnceLock<Trouble>,
    space: Mutex<Option<DiskSpace>>,
}

/// All data directories of a node.
#[derive(Debug)]
pub struct Directories {
    node: NodeId,
    all: Vec<Directory>,
    /// For each shard: the index of its directory, and the size of its table files.
    shards: Vec<(usize, AtomicU64)>,
    quoted: fn(&Path) -> String,
    restart: Notify,
}

impl Directory {
    /// A directory as the start has found it.
    pub fn new(path: PathBuf, shards: Vec<ShardId>, trouble: Option<Trouble>) -> Self {
        let trouble = trouble.map_or_else(OnceLock::new, OnceLock::from);
        let directory = Self { path, shards, trouble, space: Mutex::default() };
        directory.measure();
        directory
    }

    /// Why the node does not use it; `None` if it works.
    pub fn trouble(&self) -> Option<&Trouble> {
        self.trouble.get()
    }

    /// Measures the free space. This may wait for the disk.
    pub fn measure(&self) {
        let space = self.trouble().is_none().then(|| disk_space::measure(&self.path)).flatten();
        *self.space.lock().unwrap_or_else(PoisonError::into_inner) = space;
    }

    /// The last measurement; `None` if the directory does not work, or the system does not tell.
    pub fn space(&self) -> Option<DiskSpace> {
        let space = *self.space.lock().unwrap_or_else(PoisonError::into_inner);
        space.filter(|_| self.trouble().is_none())
    }
}

impl Directories {
    /// The directories of a node. Together they must have each shard once. `quoted` turns a path into a word of a command.
    pub fn new(node: NodeId, all: Vec<Directory>, quoted: fn(&Path) -> String) -> Self {
        let count = all.iter().map(|it| it.shards.len()).sum();
        let place =
            |index| all.iter().position(|it| it.shards.iter().any(|it| it.index() == index));
        let shards = (0..count).map(|index| (place(index).expect("each shard has one"), 0.into()));
        let directories =
            Self { node, shards: shards.collect(), all, quoted, restart: Notify::new() };
        directories.all.iter().for_each(|it| directories.log_trouble(it));
        directories
    }

    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// All of them.
    pub fn all(&self) -> &[Directory] {
        &self.all
    }

    /// The paths of the directories that work.
    pub(crate) fn working_paths(&self) -> Vec<PathBuf> {
        self.all.iter().filter(|it| it.trouble().is_none()).map(|it| it.path.clone()).collect()
    }

    /// The directory of a shard.
    pub fn of(&self, shard: ShardId) -> &Directory {
        &self.all[self.shards[shard.index()].0]
    }

    /// Stops the shards of a directory, until the process ends. Returns `false`, and does nothing, if no shard would be left: the
    /// node has failed as a whole then.
    pub fn give_up(&self, directory: &Directory, trouble: Trouble) -> bool {
        let mut others = self.all.iter().filter(|it| it.path != directory.path);
        let goes_on = others.any(|it| it.trouble().is_none() && !it.shards.is_empty());
        if goes_on && directory.trouble.set(trouble).is_ok() {
            self.log_trouble(directory);
        }
        goes_on
    }

    fn log_trouble(&self, directory: &Directory) {
        if let Some(problem) = self.problem_of(directory) {
            tracing::error!(target: log_target::EVENT_LOOP, "{problem}");
        }
    }

    /// What is wrong with a directory and what to do, as text for operators.
    pub fn problem_of(&self, directory: &Directory) -> Option<String> {
        let trouble = directory.trouble()?;
        let path = directory.path.display();
        let replace =
            format!("`quoit disks replace {} {}`", self.node, (self.quoted)(&directory.path));
        let (what, remedy) = match trouble {
            Trouble::Failed(error) => (
                format!("has failed ({error})"),
                format!(
                    "repair the disk and restart the node, or mount an empty disk there and run {replace}"
                ),
            ),
            Trouble::Empty => (
                "is empty or missing".to_owned(),
                format!(
                    "mount its disk and restart the node, or, if the disk is a new one, run {replace}"
                ),
            ),
            Trouble::Unlisted => (
                "is not in node.data_directories any more".to_owned(),
                format!("list it again, or give its data up with {replace}"),
            ),
            Trouble::Occupied(content) => (
                format!("holds {content}"),
                format!(
                    "mount the right disk and restart the node, or empty the directory and run {replace}"
                ),
            ),
        };
        let effect = match directory.shards.is_empty() {
            true => "it is not used",
            false => "its shards are stopped, and the other replicas answer for them",
        };
        Some(format!("the data directory {path} {what}, so {effect}: {remedy}"))
    }

    /// The problems of directories without shards. Those of the others are reported by their shards.
    pub(crate) fn idle_problems(&self) -> impl Iterator<Item = String> {
        self.all.iter().filter(|it| it.shards.is_empty()).filter_map(|it| self.problem_of(it))
    }

    /// The data directory in which an absolute path lies, and the rest of the path.
    pub(crate) fn locate<'a>(&self, path: &'a Path) -> Option<(&Directory, &'a Path)> {
        self.all.iter().find_map(|it| Some((it, path.strip_prefix(&it.path).ok()?)))
    }

    /// The same folder in a directory that works, if this folder lies in one that does not.
    pub(crate) fn substitute(&self, folder: &Path) -> Option<PathBuf> {
        let folder = std::path::absolute(folder).ok()?;
        let (_, rest) = self.locate(&folder).filter(|(it, _)| it.trouble().is_some())?;
        Some(self.all.iter().find(|it| it.trouble().is_none())?.path.join(rest))
    }

    /// Has the program start again, so that it opens the stores anew.
    pub(crate) fn ask_for_restart(&self) {
        self.restart.notify_one();
    }

    /// Returns when a shard has asked for a new start.
    pub async fn wants_restart(&self) {
        self.restart.notified().await;
    }

    /// Notes the size of a shard's table files, and returns that of all table files in its directory.
    pub(crate) fn note_table_bytes(&self, shard: ShardId, bytes: u64) -> u64 {
        self.shards[shard.index()].1.store(bytes, Ordering::Relaxed);
        self.table_bytes(self.of(shard))
    }

    fn table_bytes(&self, directory: &Directory) -> u64 {
        let of = |shard: &ShardId| self.shards[shard.index()].1.load(Ordering::Relaxed);
        // After a split, several shards count the same files.
        let used = directory.space().map(|it| it.size_bytes.saturating_sub(it.free_bytes));
        directory.shards.iter().map(of).sum::<u64>().min(used.unwrap_or(u64::MAX))
    }

    /// Whether a directory has less free space than its shards need.
    pub(crate) fn is_nearly_full(&self, directory: &Directory) -> bool {
        let needed = disk_space::needed_bytes(self.table_bytes(directory));
        !directory.shards.is_empty() && directory.space().is_some_and(|it| it.free_bytes < needed)
    }

    /// The directories as operators see them.
    pub fn listed(&self) -> Vec<DataDirectory> {
        let listed = |it: &Directory| DataDirectory {
            path: it.path.display().to_string(),
            shards: it.shards.iter().filter_map(|it| it.index().try_into().ok()).collect(),
            problem: self.problem_of(it),
            free_bytes: it.space().map(|space| space.free_bytes),
            size_bytes: it.space().map(|space| space.size_bytes),
        };
        self.all.iter().map(listed).collect()
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::ShardCount;

    use super::*;

    #[test]
    fn a_directory_is_given_up_only_while_another_one_has_shards() {
        let shards: Vec<ShardId> = ShardCount::at_most(2).all().collect();
        let directory =
            |path: &str, shards: &[ShardId]| Directory::new(path.into(), shards.into(), None);
        let all = [("/a", &shards[1..]), ("/b", &shards[..1]), ("/c", &[])];
        let directories =
            Directories::new(NodeId(2), all.map(|it| directory(it.0, it.1)).into(), |it| {
                format!("<{}>", it.display())
            });
        assert!(directories.give_up(directories.of(shards[1]), Trouble::Empty));
        assert_eq!(directories.substitute(Path::new("/a/backups")), Some("/b/backups".into()));
        assert_eq!(directories.substitute(Path::new("/c/backups")), None);
        let problem =
            directories.problem_of(directories.of(shards[1])).expect("a shard is stopped");
        assert!(problem.ends_with("`quoit disks replace n2 </a>`"), "{problem}");
        assert!(!directories.give_up(directories.of(shards[0]), Trouble::Empty));
        assert_eq!(directories.of(shards[0]).trouble(), None);
        assert!(directories.give_up(&directories.all()[2], Trouble::Failed("worn".into())));
        assert!(directories.idle_problems().any(|it| it.contains("(worn), so it is not used")));
    }
}
