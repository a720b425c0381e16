//! What a node does in the bucket: it uploads its parts, finds the newest complete backup, replaces damaged objects, and
//! deletes what has expired.
//!
//! The agent keeps nothing that a crash could lose: each step begins with what the node's disk and the bucket hold. Only the
//! owner of a folder uploads and deletes files there, and only on one thread, so these two never race.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quoit_ring::backup::BackupTime;
use quoit_ring::{ClusterRecord, NodeId, with_sources};

use crate::error::BackupError;
use crate::log_target;
use crate::name::name_of;
use crate::part::{Part, PartFile};
use crate::rules::{self, Retention};
use crate::series::{Folder, Meter, Series};
use crate::survey::{Listing, Stock, Survey};

/// Maximum time between two surveys, in seconds. Only a survey notices that files have disappeared from the bucket.
const SURVEY_SECONDS_MAX: u64 = 3_600;

/// The node's own disk, as the agent sees it.
pub(crate) trait Spool {
    /// The parts that wait for their upload, ascending.
    fn pending(&self) -> Result<Vec<BackupTime>, BackupError>;

    /// The manifest and the folder of a pending part.
    fn open(&self, time: BackupTime) -> Result<(Part, PathBuf), BackupError>;

    /// Whether a pending part is all that keeps a table file on the disk.
    fn takes_space(&self, time: BackupTime) -> bool;

    /// Deletes a pending part.
    fn discard(&self, time: BackupTime) -> Result<(), BackupError>;

    /// All files that a pending or a later part can have, as far as they exist yet.
    fn hold(&self) -> Result<Held, BackupError>;
}

/// Files on the node's disk.
#[derive(Default)]
pub(crate) struct Held {
    /// The path of each file, by the name of its object.
    pub(crate) paths: BTreeMap<String, PathBuf>,
    /// Keeps compactions from deleting the files.
    pub(crate) _guard: Option<Box<dyn Any>>,
}

/// A node's work in one series.
pub(crate) struct Agent {
    node: NodeId,
    /// The listing at the last step that has ended with nothing left to do, and the time of its survey.
    settled: Option<(Listing, BackupTime)>,
    /// The result of the last survey.
    pub(crate) newest_complete: Option<BackupTime>,
}

/// What a step works with.
#[derive(Clone, Copy)]
pub(crate) struct Step<'a> {
    pub(crate) series: &'a Series,
    pub(crate) spool: &'a dyn Spool,
    pub(crate) record: &'a ClusterRecord,
    pub(crate) keep_seconds: u64,
}

impl Agent {
    pub(crate) fn new(node: NodeId) -> Self {
        Self { node, settled: None, newest_complete: None }
    }

    /// Uploads the oldest pending part, if there is one.
    pub(crate) fn upload(&self, step: Step<'_>, meter: Meter<'_>) -> Result<(), BackupError> {
        let Some(&time) = step.spool.pending()?.first() else { return Ok(()) };
        let uploaded = step.spool.open(time).and_then(|(part, folder)| {
            // The data directory may have belonged to a former member or cluster.
            let is_own = part.node == self.node && part.record.ring_key == step.record.ring_key;
            if is_own { upload_part(step.series, &part, &folder, meter) } else { Ok(()) }
        });
        // A part that is damaged on this disk never gets better, and would hold up all later ones.
        if matches!(uploaded, Ok(()) | Err(BackupError::Snapshot(_) | BackupError::Io { .. })) {
            step.spool.discard(time)?;
        }
        uploaded
    }

    /// Finds the newest complete backup, and tends the folders of which this node takes care. While nothing changes, this
    /// only lists the manifests.
    pub(crate) fn tend(
        &mut self,
        step: Step<'_>,
        now: BackupTime,
        meter: Meter<'_>,
    ) -> Result<(), BackupError> {
        let listing = Listing::of(step.series)?;
        let folders: Vec<NodeId> =
            listing.0.keys().copied().filter(|node| self.cares_for(*node, step.record)).collect();
        let retention =
            |newest_complete| Retention { now, keep_seconds: step.keep_seconds, newest_complete };
        let mut times = folders.iter().flat_map(|node| &listing.0[node].times);
        let has_expired = times.any(|time| retention(self.newest_complete).is_expired(*time));
        let is_settled = self.settled.as_ref().is_some_and(|(known, at)| {
            *known == listing && now.0.abs_diff(at.0) < SURVEY_SECONDS_MAX
        });
        if is_settled && !has_expired {
            return Ok(());
        }
        self.settled = None;
        // Nothing is deleted by an earlier survey: its newest backup may have been damaged since.
        let newest = Survey::new(step.series, &listing)
            .newest_complete(|time| rules::has_come(time, now))?;
        self.newest_complete = newest.map(|backup| backup.time);
        let mut has_repaired = false;
        for node in folders {
            let folder = NodeFolder { series: step.series, node };
            let named = folder.expire(retention(self.newest_complete))?;
            let held = if node == self.node { step.spool.hold()? } else { Held::default() };
            let stock = Stock::of(step.series, node)?;
            folder.collect_garbage(&named, &stock, &held)?;
            has_repaired |= folder.repair(&named, &stock, &held, meter)?;
        }
        let is_final = !has_repaired && !step.series.has_undelivered();
        self.settled = is_final.then_some((listing, now));
        Ok(())
    }

    /// The living member with the lowest id takes care of the folders of former members. A node that is merely unknown may
    /// have joined after this record.
    fn cares_for(&self, node: NodeId, record: &ClusterRecord) -> bool {
        let first = record.members.iter().find(|member| !record.is_dead(member.id));
        let is_former = record.layout.as_ref().is_some_and(|it| it.former.contains(&node));
        node == self.node || (is_former && first.is_some_and(|first| first.id == self.node))
    }
}

/// Gives up pending parts to free the disk, and returns their times. The newest one stays as long as it takes no space.
pub(crate) fn make_room(spool: &dyn Spool) -> Result<Vec<BackupTime>, BackupError> {
    let (pending, mut given_up) = (spool.pending()?, Vec::new());
    for time in &pending {
        // Parts share files, so only the last one that is left shows what it takes.
        if Some(time) != pending.last() || spool.takes_space(*time) {
            spool.discard(*time)?;
            given_up.push(*time);
        }
    }
    Ok(given_up)
}

/// Uploads the files that the bucket lacks, and then the manifest.
fn upload_part(
    series: &Series,
    part: &Part,
    folder: &Path,
    meter: Meter<'_>,
) -> Result<(), BackupError> {
    // The manifest may have arrived just before a crash. It is never replaced, because the backup may count on it.
    if series.times(part.node)?.contains(&part.time) {
        return Ok(());
    }
    let (own, stock) = (NodeFolder { series, node: part.node }, Stock::of(series, part.node)?);
    let mut uploaded_bytes = 0;
    for (object, file) in part.objects() {
        if stock.flaw(&object, file).is_some() {
            own.replace(&object, file, &folder.join(&file.name), &stock, meter)?;
            uploaded_bytes += file.bytes;
        }
    }
    meter(series.put_part(part)?)?;
    let (backup, bytes) = (name_of(part.time), part.bytes());
    tracing::info!(target: log_target::BACKUPS, backup, bytes, uploaded_bytes, "part of a backup uploaded");
    Ok(())
}

/// What the manifests in a node's folder name.
#[derive(Default)]
struct Named {
    /// The files, by the names of their objects.
    files: BTreeMap<String, PartFile>,
    /// The names of the manifests that cannot be read. They may name any file.
    unreadable: BTreeSet<String>,
}

/// One node's folder in a series.
struct NodeFolder<'a> {
    series: &'a Series,
    node: NodeId,
}

impl NodeFolder<'_> {
    /// Deletes the expired manifests, and reads the others.
    fn expire(&self, retention: Retention) -> Result<Named, BackupError> {
        let (mut named, node) = (Named::default(), self.node);
        for time in self.series.times(node)? {
            let backup = name_of(time);
            if retention.is_expired(time) {
                self.series.delete(node, Folder::Manifests, &backup)?;
                tracing::info!(target: log_target::BACKUPS, backup, %node, "expired part of a backup deleted");
                continue;
            }
            match self.series.get_part(node, time) {
                Ok(part) => {
                    named.files.extend(part.objects().map(|(object, it)| (object, it.clone())));
                }
                Err(error) if error.is_of_object() => {
                    let reason = with_sources(&error);
                    tracing::warn!(target: log_target::BACKUPS, reason, "no files are deleted until this manifest expires");
                    named.unreadable.insert(backup);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(named)
    }

    /// Deletes the files that no backup can need, and the marks of objects that are gone.
    fn collect_garbage(
        &self,
        named: &Named,
        stock: &Stock,
        held: &Held,
    ) -> Result<(), BackupError> {
        if !named.unreadable.is_empty() {
            return Ok(());
        }
        let is_garbage = |object: &&String| {
            rules::is_garbage(named.files.contains_key(*object), held.paths.contains_key(*object))
        };
        for object in stock.objects.keys().filter(is_garbage) {
            self.series.delete(self.node, Folder::Files, object)?;
        }
        for object in stock.marked.iter().filter(is_garbage) {
            self.series.delete(self.node, Folder::Damaged, object)?;
        }
        Ok(())
    }

    /// Uploads missing and damaged objects again, as far as the node still has their files. Returns whether there were any.
    fn repair(
        &self,
        named: &Named,
        stock: &Stock,
        held: &Held,
        meter: Meter<'_>,
    ) -> Result<bool, BackupError> {
        let mut has_repaired = false;
        for (object, file) in &named.files {
            if let (Some(flaw), Some(path)) = (stock.flaw(object, file), held.paths.get(object)) {
                self.replace(object, file, path, stock, meter)?;
                tracing::warn!(target: log_target::BACKUPS, object, flaw, "object of a backup uploaded again");
                has_repaired = true;
            }
        }
        Ok(has_repaired)
    }

    /// Uploads a file, and then removes the mark of its earlier object.
    fn replace(
        &self,
        object: &str,
        file: &PartFile,
        path: &Path,
        stock: &Stock,
        meter: Meter<'_>,
    ) -> Result<(), BackupError> {
        self.series.put_file((self.node, object), file, path, meter)?;
        if stock.marked.contains(object) {
            self.series.delete(self.node, Folder::Damaged, object)?;
        }
        Ok(())
    }
}
