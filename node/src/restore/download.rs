//! Downloads a backup from a bucket. The restore then continues as from the folders of a snapshot.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use clap::Args;
use quoit_admin::stored_name;
use quoit_backup::{Heir, Wanted, download, find, has_come, name_of};
use quoit_cli::{CommandError, Progress, bytes_text, note};
use quoit_ring::backup::Destination;

use super::coverage::tables_for;
use crate::backup::Which;
use crate::backup::bucket::{BucketOptions, failure, parse_destination, patient};
use crate::backup::latest::{host_time, note_future};

/// Which backup is restored from a bucket, and how the bucket is reached.
#[derive(Debug, Clone, Args)]
pub(super) struct DownloadOptions {
    /// With s3://: the name of the backup, or `latest` for the newest complete one [default: latest].
    #[arg(long, value_name = "NAME")]
    backup: Option<Which>,
    /// The folder for temporary files. It needs room for a whole backup from a bucket [default: TMPDIR, or /tmp].
    #[arg(long, value_name = "DIR")]
    pub(super) temporary_dir: Option<PathBuf>,
    #[command(flatten)]
    bucket: BucketOptions,
}

impl DownloadOptions {
    /// The bucket that the arguments name; `None` if they name folders.
    pub(super) fn destination(
        &self,
        named: &[PathBuf],
    ) -> Result<Option<Destination>, CommandError> {
        let wrong = |text: &str| Err(CommandError::BadInput(text.to_owned()));
        // Other URLs get the advice for destinations, and not that for a missing folder, which would repeat them.
        let mut urls = named.iter().filter(|path| !path.exists()).filter_map(|path| path.to_str());
        match urls.find(|text| text.contains("://")) {
            Some(_) if named.len() > 1 => wrong("name either one bucket, or folders"),
            Some(url) => parse_destination(url).map(Some),
            None if self.backup.is_some() => {
                wrong("--backup is for backups in a bucket: s3://BUCKET/PREFIX")
            }
            None => self.bucket.refuse_typed().map(|()| None),
        }
    }

    /// Downloads the backup, or what `tables` need of it, into `directory`, and returns the folders of its parts. Blocks.
    pub(super) fn download(
        &self,
        destination: &Destination,
        heir: Option<&Heir>,
        allows_missing: bool,
        tables: &[String],
        directory: &Path,
    ) -> Result<Vec<PathBuf>, CommandError> {
        let time = if let Some(Which::At(time)) = self.backup { Some(time) } else { None };
        let wanted = Wanted { time, allows_missing };
        let series = patient(self.bucket.series_for(destination, heir, wanted)?);
        let now = host_time();
        let (mut backup, later) = find(&series, wanted, now).map_err(failure)?;
        let skipped = if time.is_none() { later } else { Vec::new() };
        note_future(skipped.iter().copied(), now);
        let listed = backup.listed();
        if let Some(last) = skipped.iter().rfind(|time| has_come(**time, now)) {
            note(&format!(
                "there are later backups, up to {}, but none is complete",
                name_of(*last)
            ));
        }
        match tables {
            [] => check_space(directory, listed.bytes)?,
            names => backup.keep_tables(|record| {
                let named = names.iter().filter_map(|name| record.table(&stored_name(name)));
                tables_for(record, &Vec::from_iter(named.cloned()))
            }),
        }
        let total = (tables.is_empty() && listed.unusable.is_empty()).then_some(listed.bytes);
        let progress = Mutex::new((Progress::new("download", total), 0));
        let lock = || progress.lock().unwrap_or_else(PoisonError::into_inner);
        let downloaded = download(&series, backup, wanted, &directory.join("parts"), &|bytes| {
            let (progress, total) = &mut *lock();
            *total += bytes;
            progress.set(*total, 0);
        });
        lock().0.finish();
        let downloaded = downloaded.map_err(failure)?;
        let listed = downloaded.backup.listed();
        for (node, why) in &listed.unusable {
            note(&format!("the part of {node} is not intact: {why}"));
        }
        if let Some(why) = &listed.shortage {
            let name = name_of(listed.time);
            note(&if listed.unusable.is_empty() {
                format!("the backup {name} is not complete: {why}")
            } else {
                format!(
                    "the backup {name} is not complete without these parts: the restore uses what is intact in them"
                )
            });
        }
        Ok(downloaded.folders)
    }
}

fn check_space(directory: &Path, needed_bytes: u64) -> Result<(), CommandError> {
    // Some file systems, such as ramfs, report no size.
    let disk = rustix::fs::statvfs(directory).ok().filter(|disk| disk.f_blocks > 0);
    let free_bytes = disk.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    if free_bytes >= needed_bytes {
        return Ok(());
    }
    Err(CommandError::NotDone(format!(
        "the backup has {}, and {} has only {} free: name another folder with --temporary-dir",
        bytes_text(needed_bytes),
        directory.parent().unwrap_or(directory).display(),
        bytes_text(free_bytes)
    )))
}
