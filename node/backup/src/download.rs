//! Turns a backup in the bucket into the folders of a snapshot, for a restore. Nothing in the bucket is changed.
//!
//! A damaged or missing object becomes a damaged file. Only the restore can tell which keys that concerns, and whether the other
//! parts have enough copies of these.

mod folder;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::thread;

use quoit_ring::NodeId;
use quoit_ring::backup::BackupTime;
use quoit_storage::engine::Scope;

use crate::error::BackupError;
use crate::name::name_of;
use crate::part::Part;
use crate::rules::{choose, has_come};
use crate::series::Series;
use crate::survey::{Backup, Listing, Short, Survey};
use folder::{Room, Transfer};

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
    /// The backup, in which the parts that have turned out to be damaged no longer count.
    pub backup: Backup,
    /// The folder of each part that the restore uses. Some may have damaged files.
    pub folders: Vec<PathBuf>,
}

/// Finds the wanted backup. Also returns the times of the later backups in the series. A backup from after `now` is found
/// only by its time.
///
/// # Errors
/// [`BackupError::NoBackup`] if there is no such backup, or if it has too few parts; or the bucket cannot be read.
pub fn find(
    series: &Series,
    wanted: Wanted,
    now: BackupTime,
) -> Result<(Backup, Vec<BackupTime>), BackupError> {
    let listing = Listing::of(series)?;
    let (times, mut survey) = (listing.times(), Survey::new(series, &listing));
    let counts = |time| has_come(time, now);
    let complete = if wanted.time.is_none() {
        survey.newest_complete(counts, &mut Short::new())?
    } else {
        None
    };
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
    used_parts(&backup, wanted, &BTreeSet::new())?;
    let later = times.into_iter().filter(|time| *time > backup.time).collect();
    Ok((backup, later))
}

/// Downloads the parts of a backup into `directory`, and verifies them.
/// `on_bytes` is told the length of each piece, by several threads.
///
/// # Errors
/// [`BackupError::NoBackup`] if there are too few parts; or the bucket or the disk fails. The caller removes the directory.
pub fn download(
    series: &Series,
    mut backup: Backup,
    wanted: Wanted,
    directory: &Path,
    on_bytes: &(dyn Fn(u64) + Sync),
) -> Result<Downloaded, BackupError> {
    let folder = |node: NodeId| directory.join(node.to_string());
    let mut done = BTreeSet::new();
    let room = &Room::of(directory);
    loop {
        let used = used_parts(&backup, wanted, &done)?;
        let tables = backup.tables.as_deref().map_or(Scope::All, Scope::Tables);
        let open = used.iter().copied().filter(|part| !done.contains(&part.node)).take(THREADS_MAX);
        let results: Vec<(NodeId, Result<Option<String>, BackupError>)> = thread::scope(|scope| {
            let start = |part| {
                scope.spawn(move || {
                    let part: &Part = part;
                    let transfer =
                        Transfer { series, part, folder: folder(part.node), room, on_bytes };
                    (part.node, transfer.run(tables))
                })
            };
            let threads: Vec<_> = open.map(start).collect();
            let joined = threads.into_iter().map(thread::ScopedJoinHandle::join);
            joined.map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
        });
        if results.is_empty() {
            let folders = used.iter().map(|part| folder(part.node)).collect();
            return Ok(Downloaded { backup, folders });
        }
        for (node, result) in results {
            done.insert(node);
            if let Some(reason) = result? {
                backup.note_flaw(node, reason);
            }
        }
    }
}

/// The parts that a restore uses. Fails if these would be too few even without damage.
fn used_parts<'a>(
    backup: &'a Backup,
    wanted: Wanted,
    downloaded: &BTreeSet<NodeId>,
) -> Result<Vec<&'a Part>, BackupError> {
    let Some(shortage) = &backup.choice.shortage else {
        // A damaged part is not worth a download then. With another record or hold, it could even become one that the restore needs.
        let fits = |part: &&Part| {
            downloaded.contains(&part.node)
                && backup
                    .chosen()
                    .any(|it| it.hold == part.hold && it.record.epoch == part.record.epoch)
        };
        return Ok(backup.chosen().chain(backup.flawed.iter().filter(fits)).collect());
    };
    let all = || backup.parts.iter().chain(&backup.flawed);
    let choice = choose(&Vec::from_iter(all().cloned()));
    let has_parts = !choice.nodes.is_empty();
    if choice.shortage.is_none() || (wanted.allows_missing && has_parts) {
        return Ok(all().filter(|part| choice.nodes.contains(&part.node)).collect());
    }
    let causes = backup.unusable.iter().map(|(node, reason)| format!("; {node}: {reason}"));
    Err(BackupError::NoBackup(format!(
        "the backup {} is not complete: {shortage}{}; `quoit backup verify` shows which backups are{}",
        name_of(backup.time),
        causes.collect::<String>(),
        if has_parts { ", and --allow-missing restores what there is" } else { "" }
    )))
}
