//! Data directories that may have been created in place of disks that are not mounted.
//!
//! A node that finds none of its several directories cannot tell whether it is new: only the other members know. So it creates the
//! directories with a mark, and removes the marks when it serves. If a member remembers the node, the marks stay, and the node waits
//! until an operator has mounted the disks over them, or has deleted them.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quoit_storage_files::disk::FileDisk;

use crate::shard_folders::sync;

/// Name of the mark. A directory that has only files with a leading dot counts as empty.
pub(crate) const MARK_FILE: &str = ".provisional";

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
