//! Moves shards to other directories.
//!
//! A shard is copied into the folder `shards-S/N.arriving` of its new directory. Its table files never change, so a running node can
//! copy them beforehand. The next start copies the rest, renames the folder, saves the assignments, and deletes the original. Until
//! the assignments are saved, the original counts.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use quoit_ring::{ShardCount, ShardId, with_sources};
use quoit_storage_files::tables::HeldTables;

use super::DataDirectories;
use super::assignments::DiskId;
use crate::serve::ServeError;
use crate::shard_folders::copying::{TABLE_FILES, complete_copy, copy_table_file, is_copied};
use crate::shard_folders::{folder_of, make_folder, names_in, remove_folder, sync};

/// A move leaves one part of this many free in the new directory.
const FREE_PART_MIN: u64 = 50;
/// How the name of a folder ends into which a shard is being copied.
const ARRIVING: &str = "arriving";
/// A file in such a folder, which tells the next start to complete the move.
const ORDERED_FILE: &str = "ordered";

/// The move of one shard.
#[derive(Debug, Clone)]
pub(crate) struct Move {
    pub(crate) shard: ShardId,
    disk: DiskId,
    /// The shard's folder before the move, and afterwards.
    from: PathBuf,
    to: PathBuf,
}

impl Move {
    fn arriving(&self) -> PathBuf {
        self.to.with_extension(ARRIVING)
    }

    /// Each table file that the new directory lacks, with its size.
    fn lacking(&self, files: impl Iterator<Item = PathBuf>) -> io::Result<Vec<(PathBuf, u64)>> {
        let folder = self.arriving().join(TABLE_FILES);
        let files = files.filter(|file| !is_copied(file, &folder));
        files.map(|file| Ok((file.clone(), fs::metadata(file)?.len()))).collect()
    }

    /// Like [`Self::lacking`], for the files of a running store.
    pub(crate) fn lacking_of(&self, held: &HeldTables) -> io::Result<Vec<(PathBuf, u64)>> {
        self.lacking(held.tables.iter().map(|it| held.directory.join(&it.name)))
    }

    /// Copies a table file of the running shard beforehand.
    pub(crate) fn copy_ahead(&self, file: &Path, bytes: u64) -> io::Result<()> {
        let folder = self.arriving().join(TABLE_FILES);
        make_folder(&folder)?;
        check_space(&folder, bytes)?;
        copy_table_file(file, &folder)
    }

    /// Tells the next start to complete the move, however much is left to copy.
    pub(crate) fn order(&self) -> io::Result<()> {
        make_folder(&self.arriving())?;
        fs::write(self.arriving().join(ORDERED_FILE), "")
    }

    /// Deletes what was copied beforehand.
    pub(crate) fn abandon(&self) -> io::Result<()> {
        remove_folder(&self.arriving())
    }

    /// Completes the copy, if it was ordered or fits into `budget` bytes. Returns whether it has. The store must not be open.
    fn complete(&self, budget: &mut u64) -> io::Result<bool> {
        let (tables, arriving) = (self.from.join(TABLE_FILES), self.arriving());
        let lacking = self.lacking(names_in(&tables)?.into_iter().map(|it| tables.join(it)))?;
        let bytes = lacking.iter().map(|(_, bytes)| bytes).sum();
        // An order holds for one attempt.
        if fs::remove_file(arriving.join(ORDERED_FILE)).is_err() {
            let Some(left) = budget.checked_sub(bytes) else { return Ok(false) };
            *budget = left;
        }
        make_folder(&arriving)?;
        check_space(&arriving, bytes)?;
        complete_copy(&self.from, &arriving)?;
        remove_folder(&self.to)?;
        fs::rename(&arriving, &self.to)?;
        self.to.ancestors().skip(1).take(2).try_for_each(sync)?;
        Ok(true)
    }
}

fn check_space(folder: &Path, bytes: u64) -> io::Result<()> {
    let space = rustix::fs::statvfs(folder)?;
    let spare = space.f_bavail.saturating_sub(space.f_blocks / FREE_PART_MIN);
    match space.f_blocks > 0 && spare.saturating_mul(space.f_frsize) <= bytes {
        true => Err(io::Error::new(
            io::ErrorKind::StorageFull,
            "the new directory has too little space",
        )),
        false => Ok(()),
    }
}

impl DataDirectories {
    /// The moves that give each directory its share; none while a directory does not work.
    pub(crate) fn moves(&self, count: ShardCount) -> Vec<Move> {
        if count == ShardCount::ONE || !self.do_all_work() {
            return Vec::new();
        }
        let planned = self.assignments.moves(count, &self.capacities()).into_iter();
        let to_move = |(shard, disk)| {
            let to = self.all.iter().find(|it| it.id == disk)?;
            Some(Move { shard, disk, from: self.folder_of(shard)?, to: folder_of(&to.path, shard) })
        };
        planned.filter_map(to_move).collect()
    }

    /// Completes the moves that are ordered, and others while their table files fit into `budget` bytes. So the empty shards of a new
    /// node are spread without an order. Also deletes what earlier moves have left. No store may be open.
    pub(crate) fn move_shards(
        &mut self,
        count: ShardCount,
        mut budget: u64,
    ) -> Result<(), ServeError> {
        for next in self.moves(count) {
            let (shard, to) = (next.shard, next.to.display());
            match next.complete(&mut budget) {
                Ok(true) => {
                    tracing::info!(%shard, %to, "a shard has moved to another data directory");
                    let source = self.assignments.disk_of(shard);
                    self.assignments.assign(shard, next.disk);
                    self.assignments.number += 1;
                    // The source first. Otherwise it could go on with the shard while the new disk is away, and lose to its
                    // older copy later.
                    self.save(source)?;
                }
                Ok(false) => {}
                Err(error) => {
                    let reason = with_sources(&error);
                    tracing::warn!(%shard, %to, reason, "a shard cannot be moved, and stays where it is");
                    let _ = next.abandon();
                }
            }
            if !self.do_all_work() {
                return Ok(());
            }
        }
        if let Err(error) = self.remove_left_copies(count) {
            tracing::warn!(%error, "cannot delete what the move of a shard has left");
        }
        Ok(())
    }

    /// Deletes the originals of shards that have moved, and the copies for moves that are not wanted any more.
    fn remove_left_copies(&self, count: ShardCount) -> io::Result<()> {
        if count == ShardCount::ONE || !self.is_spread() || !self.do_all_work() {
            return Ok(());
        }
        let wanted = Vec::from_iter(self.moves(count).iter().map(Move::arriving));
        for shard in count.all() {
            let own = self.folder_of(shard).filter(|it| it.is_dir());
            for folder in self.working().map(|(top, _)| folder_of(top, shard)) {
                if own.as_ref().is_some_and(|own| *own != folder) {
                    remove_folder(&folder)?;
                }
                if !wanted.contains(&folder.with_extension(ARRIVING)) {
                    remove_folder(&folder.with_extension(ARRIVING))?;
                }
            }
        }
        Ok(())
    }
}
