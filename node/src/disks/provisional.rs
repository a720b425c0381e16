//! Data directories that may have been created in place of disks that are not mounted.
//!
//! A node that finds none of its several directories cannot tell whether it is new: only the other members know. So it creates the
//! directories with a mark, and removes the marks when it serves. If a member remembers the node, the marks stay, and the node waits
//! until an operator has mounted the disks over them, or has deleted them.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quoit_storage_files::disk::FileDisk;

use crate::shard_folders::sync;

/// Name of the mark. A directory that has only files with a leading dot counts as empty.
pub(crate) const MARK_FILE: &str = ".provisional";

/// Whether empty directories look like mount points without their disks: one is missing, or all are on one file system.
pub(super) fn may_be_unmounted(tops: &[PathBuf]) -> bool {
    let devices = Vec::from_iter(tops.iter().flat_map(fs::metadata).map(|it| it.dev()));
    // An earlier start has left the locks, and its marks. If these are gone, an operator has deleted them.
    let were_used = tops.iter().all(|top| top.join("LOCK").exists());
    devices.len() < tops.len() || (!were_used && devices.windows(2).all(|pair| pair[0] == pair[1]))
}

/// Creates a directory with the mark.
pub(super) fn mark(top: &Path) -> io::Result<()> {
    // `FileDisk` makes the names of new folders durable.
    drop(FileDisk::open(top)?);
    File::create(top.join(MARK_FILE))?;
    sync(top)
}

pub(crate) fn is_marked(top: &Path) -> bool {
    top.join(MARK_FILE).exists()
}

/// Removes the marks of a node that serves.
pub(crate) fn unmark(tops: &[PathBuf]) -> io::Result<()> {
    tops.iter().try_for_each(|top| fs::remove_file(top.join(MARK_FILE)).and_then(|()| sync(top)))
}
