//! The files of a snapshot that lie on other disks than its folder.
//!
//! A hard link cannot leave its file system. So a shard in another data directory has its files in an **annex** there, and the
//! snapshot's folder has a symbolic link in place of the shard's folder:
//!
//! ```text
//! /a/snapshots/NAME/shard-1 -> /b/snapshots/.shards-of-NAME/shard-1
//! ```

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use quoit_ring::ShardId;

use super::shards::folder_of;
use super::{SnapshotError, SnapshotName, Snapshots};

/// The name of an annex, before that of its snapshot.
const PREFIX: &str = ".shards-of-";

impl Snapshots {
    /// Removes the folder of an unfinished or deleted snapshot, and the annexes to which it links. Other links are not followed. If the
    /// disk of an annex is away, its link stays for the next start.
    pub(super) fn remove_with_annexes(&self, folder: &Path, name: &str) -> io::Result<()> {
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        let links = entries.filter_map(|it| Some((it.path(), fs::read_link(it.path()).ok()?)));
        // A later snapshot with the same name has the same annexes.
        let is_reused = self.root.join(name).exists();
        let is_left = |target: &PathBuf| {
            let annex = target.parent().filter(|it| it.ends_with(format!("{PREFIX}{name}")));
            annex.is_some_and(|it| {
                !it.parent().is_some_and(Path::is_dir) || self.operations.remove(it).is_err()
            })
        };
        let left = Vec::from_iter(links.filter(|(_, target)| !is_reused && is_left(target)));
        self.operations.remove(folder)?;
        left.iter().try_for_each(|(link, target)| {
            self.operations.make_directory(folder).and_then(|()| symlink(target, link))
        })
    }

    /// Creates the empty folder of a shard in an annex below `root`, and the link to it in the folder `making`.
    pub(super) fn begin_annex(
        &self,
        making: &Path,
        (root, name): (&Path, &SnapshotName),
        shard: ShardId,
    ) -> io::Result<()> {
        let folder = folder_of(shard);
        let folder = folder.trim_end_matches('/');
        let target = root.join(format!("{PREFIX}{name}")).join(folder);
        self.operations.make_directory(making)?;
        // The link comes first, so that the next start finds the annex after a crash.
        symlink(&target, making.join(folder))?;
        self.operations.sync_directory(making)?;
        self.operations.remove(&target)?;
        self.operations.make_directory(&target)
    }
}

/// Deletes the annexes whose snapshot is in none of these folders, which are the same folder of snapshots in each data directory that
/// works. Only for when the first disk is given up: a folder that is missing at another time may come back.
///
/// # Errors
/// A disk failed.
pub fn remove_orphans(roots: &[PathBuf]) -> Result<(), SnapshotError> {
    for snapshots in roots.iter().map(|root| Snapshots::new(root)) {
        for (name, path) in snapshots.folders()? {
            let is_gone = |owner: &str| {
                roots.iter().all(|it| matches!(it.join(owner).try_exists(), Ok(false)))
            };
            if name.strip_prefix(PREFIX).is_some_and(is_gone) {
                snapshots.operations.remove(&path).map_err(SnapshotError::io("removed", &path))?;
            }
        }
    }
    Ok(())
}
