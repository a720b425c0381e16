//! The files of a snapshot that lie on other disks than its folder.
//!
//! A hard link cannot leave its file system. So a shard in another data directory has its files in an **annex** there, and the
//! snapshot's folder has a symbolic link in place of the shard's folder:
//!
//! ```text
//! /a/snapshots/NAME/shard-1 -> /b/snapshots/.shards-of-NAME/shard-1
//! ```
//!
//! A disk may be mounted elsewhere later. So each start looks for the annexes in all data directories, and corrects the links.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use quoit_ring::ShardId;
use xxhash_rust::xxh3::xxh3_128;

use super::manifest::checksum_text;
use super::shards::folder_of;
use super::{Manifest, SnapshotError, SnapshotName, Snapshots};

/// The name of an annex, before that of its snapshot.
const PREFIX: &str = ".shards-of-";

impl Snapshots {
    /// The annexes of a snapshot in all data directories.
    pub(super) fn annexes(&self, name: &str) -> impl Iterator<Item = PathBuf> {
        self.roots().map(move |root| root.join(format!("{PREFIX}{name}"))).filter(|it| it.is_dir())
    }

    /// Links each shard that a snapshot's folder lacks to the annex that has the shard's files.
    pub(super) fn relink(&self, folder: &Path, name: &str) -> io::Result<()> {
        if self.annexes(name).next().is_none() {
            return Ok(());
        }
        // The list of snapshots reports a manifest that cannot be read.
        let Ok(manifest) = Manifest::read(folder) else { return Ok(()) };
        for shard in manifest.shards.all().filter(|it| !has_shard(folder, &manifest, *it)) {
            let Some(annex) = self.annexes(name).find(|it| has_shard(it, &manifest, shard)) else {
                continue;
            };
            let entry = folder_of(shard);
            let entry = entry.trim_end_matches('/');
            let link = folder.join(entry);
            if link.is_symlink() {
                self.operations.remove_file(&link)?;
            }
            symlink(std::path::absolute(annex.join(entry))?, link)?;
            self.operations.sync_directory(folder)?;
        }
        Ok(())
    }

    /// Removes the folder of an unfinished or deleted snapshot, and the annexes to which it links. Other links are not followed. If the
    /// disk of an annex is away, its link stays for the next start.
    pub(super) fn remove_with_annexes(&self, folder: &Path, name: &str) -> io::Result<()> {
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        let links = entries.filter_map(|it| Some((it.path(), fs::read_link(it.path()).ok()?)));
        // A later snapshot with the same name has the same annexes.
        let is_reused = self.roots().any(|root| root.join(name).exists());
        // The disk of an annex may have been mounted elsewhere since its link was made.
        let located = |(link, target): (PathBuf, PathBuf)| {
            let mut moved = self.annexes(name).filter_map(|it| Some(it.join(link.file_name()?)));
            let target = moved.find(|it| it.is_dir()).unwrap_or(target);
            (link, target)
        };
        let mut left = Vec::from_iter(links.map(located));
        let is_left = |target: &PathBuf| {
            let annex = target.parent().filter(|it| it.ends_with(format!("{PREFIX}{name}")));
            annex.is_some_and(|it| {
                !it.parent().is_some_and(Path::is_dir) || self.operations.remove(it).is_err()
            })
        };
        left.retain(|(_, target)| !is_reused && is_left(target));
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

/// Whether a snapshot's folder or an annex has a shard of this snapshot, and not of an earlier one with the same name.
fn has_shard(folder: &Path, manifest: &Manifest, shard: ShardId) -> bool {
    let prefix = folder_of(shard);
    let mut small =
        manifest.files.iter().filter(|it| it.name.starts_with(&prefix) && !it.is_table());
    folder.join(&prefix).is_dir()
        && small.all(|file| {
            fs::read(folder.join(&file.name))
                .is_ok_and(|it| checksum_text(xxh3_128(&it)) == file.checksum)
        })
}

/// Deletes the annexes whose snapshot is in none of these folders, which are the same folder of snapshots in each data directory that
/// works. Only for a start at which no disk is away: the folder of a snapshot may come back with its disk.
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
