//! Turns a backup in the bucket into the folders of a snapshot, for a restore. Nothing in the bucket is changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::thread;

use quoit_ring::NodeId;
use quoit_ring::backup::BackupTime;
use quoit_storage_files::snapshot::split_file_name;

use crate::error::BackupError;
use crate::name::name_of;
use crate::part::Part;
use crate::rules::has_come;
use crate::series::Series;
use crate::survey::{Backup, Listing, Survey};

/// Maximum number of parts that are downloaded at the same time.
const THREADS_MAX: usize = 8;

/// Which backup is restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wanted {
    /// The backup's time; `None` for the newest complete backup.
    pub time: Option<BackupTime>,
    /// Whether a backup that is not complete will do.
    pub allows_missing: bool,
}

/// A backup on this host.
#[derive(Debug, Clone)]
pub struct Downloaded {
    /// The backup, without the parts that have turned out to be damaged.
    pub backup: Backup,
    /// The folder of each chosen part.
    pub folders: Vec<PathBuf>,
}

/// Finds the wanted backup. Also returns the times of the later backups in the series. A backup from after `now` is found
/// only by its time.
///
/// # Errors
/// [`BackupError::NoBackup`] if there is no such backup, or if it is not complete; or the bucket cannot be read.
pub fn find(
    series: &Series,
    wanted: Wanted,
    now: BackupTime,
) -> Result<(Backup, Vec<BackupTime>), BackupError> {
    let listing = Listing::of(series)?;
    let (times, mut survey) = (listing.times(), Survey::new(series, &listing));
    let counts = |time| has_come(time, now);
    let complete = if wanted.time.is_none() { survey.newest_complete(counts)? } else { None };
    let newest = times.iter().copied().rfind(|time| counts(*time));
    let backup = match (complete, wanted.time.or(newest)) {
        (Some(backup), _) => backup,
        (None, Some(time)) if times.contains(&time) => survey.backup(time)?,
        (None, None) if !times.is_empty() => {
            return Err(BackupError::NoBackup(format!(
                "all backups are from the future, because this host's clock says {}: correct the clock, or name one of \
                 `quoit backup list` with --backup",
                name_of(now)
            )));
        }
        (None, _) => {
            let text = "there is no such backup: see `quoit backup list`";
            return Err(BackupError::NoBackup(text.to_owned()));
        }
    };
    check(&backup, wanted)?;
    let later = times.into_iter().filter(|time| *time > backup.time).collect();
    Ok((backup, later))
}

/// Downloads the parts of a backup into `directory`, and verifies them. A damaged part is left out if the others are enough.
/// `on_bytes` is told the length of each piece, by several threads.
///
/// # Errors
/// [`BackupError::NoBackup`] if too many parts are damaged; or the bucket or the disk fails. The caller removes the directory.
pub fn download(
    series: &Series,
    mut backup: Backup,
    wanted: Wanted,
    directory: &Path,
    on_bytes: &(dyn Fn(u64) + Sync),
) -> Result<Downloaded, BackupError> {
    let folder = |node: NodeId| directory.join(node.to_string());
    let mut done = BTreeSet::new();
    loop {
        check(&backup, wanted)?;
        let open = backup.chosen().filter(|part| !done.contains(&part.node)).take(THREADS_MAX);
        let results: Vec<(NodeId, Result<(), BackupError>)> = thread::scope(|scope| {
            let start = |part| {
                scope.spawn(move || {
                    let part: &Part = part;
                    (part.node, download_part(series, part, &folder(part.node), on_bytes))
                })
            };
            let threads: Vec<_> = open.map(start).collect();
            let joined = threads.into_iter().map(thread::ScopedJoinHandle::join);
            joined.map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
        });
        if results.is_empty() {
            let folders = backup.chosen().map(|part| folder(part.node)).collect();
            return Ok(Downloaded { backup, folders });
        }
        for (node, result) in results {
            match result {
                Ok(()) => drop(done.insert(node)),
                Err(error) if error.is_of_object() => backup.leave_out(node, error.to_string()),
                Err(error) => return Err(error),
            }
        }
    }
}

fn check(backup: &Backup, wanted: Wanted) -> Result<(), BackupError> {
    let Some(shortage) = &backup.choice.shortage else { return Ok(()) };
    if wanted.allows_missing && !backup.parts.is_empty() {
        return Ok(());
    }
    let causes = backup.unusable.iter().map(|(node, reason)| format!("; {node}: {reason}"));
    Err(BackupError::NoBackup(format!(
        "the backup {} is not complete: {shortage}{}; `quoit backup verify` shows which backups are, and --allow-missing \
         restores what there is",
        name_of(backup.time),
        causes.collect::<String>()
    )))
}

fn download_part(
    series: &Series,
    part: &Part,
    folder: &Path,
    on_bytes: &(dyn Fn(u64) + Sync),
) -> Result<(), BackupError> {
    let stores: BTreeSet<&str> = part.files.iter().map(|it| split_file_name(&it.name).0).collect();
    for store in stores {
        // A store has this folder even if it has no table file.
        let tables = folder.join(store).join("tables");
        fs::create_dir_all(&tables).map_err(BackupError::io("made", &tables))?;
    }
    let mut downloaded = BTreeMap::new();
    for file in &part.files {
        let (object, path) = (file.object(part.time), folder.join(&file.name));
        let unwritable = BackupError::io("written", &path);
        // Shards share the files from before their split.
        if let Some(twin) = downloaded.insert(object.clone(), path.clone()) {
            let linked = fs::hard_link(&twin, &path);
            linked.or_else(|_| fs::copy(&twin, &path).map(drop)).map_err(&unwritable)?;
            continue;
        }
        let mut target = File::create(&path).map_err(&unwritable)?;
        series.get_file((part.node, &object), file, &mut |piece| {
            on_bytes(piece.len() as u64);
            target.write_all(piece).map_err(&unwritable)
        })?;
    }
    Ok(())
}
