//! What a node does in the bucket: it uploads its parts, finds the newest complete backup, replaces damaged objects, and
//! deletes what has expired.
//!
//! The agent keeps nothing that it needs after a crash: each step begins with what the node's disk and the bucket hold. Only the
//! owner of a folder uploads and deletes files there, and only on one thread, so these two never race.

mod named;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quoit_ring::backup::BackupTime;
use quoit_ring::{ClusterRecord, NodeId, with_sources};
use quoit_storage_files::snapshot::SnapshotFile;

use crate::error::BackupError;
use crate::log_target;
use crate::name::name_of;
use crate::part::Part;
use crate::rules::{self, Retention};
use crate::series::{Folder, Meter, Series};
use crate::survey::{Listing, Short, Stock, Survey};
use named::Named;

/// Maximum time between two surveys, in seconds. Only a survey notices that files have disappeared from the bucket.
const SURVEY_SECONDS_MAX: u64 = 3_600;
/// Number of changes that fail in a row from which the bucket counts as failing, and not single objects.
const FAILURES_IN_A_ROW_MAX: u32 = 4;

/// The node's own disk, as the agent sees it.
pub(crate) trait Spool {
    /// The parts that wait for their upload, ascending.
    fn pending(&self) -> Result<Vec<BackupTime>, BackupError>;

    /// The manifest and the folder of a pending part.
    fn open(&self, time: BackupTime) -> Result<(Part, PathBuf), BackupError>;

    /// Keeps new parts from displacing this one, until the next call.
    fn keep(&self, _time: BackupTime) {}

    /// Whether a pending part is all that keeps a table file on the disk, or may keep a full disk from reclaiming space.
    fn takes_space(&self, time: BackupTime) -> bool;

    /// Deletes a pending part.
    fn discard(&self, time: BackupTime) -> Result<(), BackupError>;

    /// Has a damaged file repaired.
    fn report_damage(&self, file: &SnapshotFile);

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
    named: BTreeMap<NodeId, Named>,
    short: Short,
}

/// What a step works with.
#[derive(Clone, Copy)]
pub(crate) struct Step<'a> {
    pub(crate) series: &'a Series,
    pub(crate) spool: &'a dyn Spool,
    pub(crate) record: &'a ClusterRecord,
    pub(crate) keep_seconds: u64,
    /// Whether `keep_seconds` certainly still holds at this moment.
    pub(crate) is_in_force: &'a dyn Fn() -> bool,
    /// Must succeed before anything in the series is changed. Returns the id of the claim that allows it.
    pub(crate) claim: &'a dyn Fn() -> Result<Option<u64>, BackupError>,
}

impl Agent {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node,
            settled: None,
            newest_complete: None,
            named: BTreeMap::new(),
            short: Short::new(),
        }
    }

    /// Uploads the oldest pending part, if there is one. After [`BackupError::Snapshot`], this part is not tried again. Neither is
    /// one that the bucket refuses before and after it has taken a later part.
    pub(crate) fn upload(&self, step: Step<'_>, meter: Meter<'_>) -> Result<(), BackupError> {
        let Some(&oldest) = step.spool.pending()?.first() else { return Ok(()) };
        let refusal = match self.upload_one(oldest, step, meter) {
            Err(error) if is_refusal(&error) => error,
            result => return result,
        };
        // The bucket may always refuse one object of the oldest part. The newest part may not need that object, so try it.
        let newest = step.spool.pending()?.pop().filter(|time| *time != oldest);
        self.upload_one(newest.ok_or(refusal)?, step, meter)?;
        match self.upload_one(oldest, step, meter) {
            Err(error) if is_refusal(&error) => {
                step.spool.discard(oldest)?;
                let (name, why) = (name_of(oldest), with_sources(&error));
                Err(BackupError::Snapshot(format!("the part of {name} is given up: {why}")))
            }
            result => result,
        }
    }

    fn upload_one(
        &self,
        time: BackupTime,
        step: Step<'_>,
        meter: Meter<'_>,
    ) -> Result<(), BackupError> {
        step.spool.keep(time);
        let uploaded = step.spool.open(time).and_then(|(part, folder)| {
            // The data directory may have belonged to a former member or cluster.
            let is_own = part.node == self.node && part.record.ring_key == step.record.ring_key;
            if is_own { upload_part(step, &part, &folder, meter) } else { Ok(()) }
        });
        // A part that is damaged on this disk never gets better, and would hold up all later ones.
        if matches!(uploaded, Ok(()) | Err(BackupError::Snapshot(_))) {
            step.spool.discard(time)?;
        }
        uploaded.map_err(|error| match error {
            BackupError::Snapshot(why) => BackupError::Snapshot(format!(
                "the part of {} does not count: {why}",
                name_of(time)
            )),
            error => error,
        })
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
            .newest_complete(|time| rules::has_come(time, now), &mut self.short)?;
        self.newest_complete = newest.map(|backup| backup.time);
        let mut has_repaired = false;
        let mut failures = Failures::default();
        self.named.retain(|node, _| folders.contains(node));
        for node in folders {
            let mut folder = NodeFolder { step, node, failures: &mut failures };
            let kept = folder.expire(retention(self.newest_complete))?;
            let named = self.named.entry(node).or_default();
            named.update(step.series, node, &kept, &listing.0[&node].marked)?;
            let held = if node == self.node { step.spool.hold()? } else { Held::default() };
            let stock = Stock::of(step.series, node)?;
            folder.collect_garbage(named, &stock, &held)?;
            has_repaired |= folder.repair(named, &stock, &held, meter)?;
        }
        failures.finish()?;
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

fn is_refusal(error: &BackupError) -> bool {
    matches!(error, BackupError::Denied { .. } | BackupError::Unavailable { .. })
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
///
/// A file that is damaged on this disk is skipped. The manifest names it all the same. So the part does not count while the object is
/// missing, and a restore knows what it lacks.
fn upload_part(
    step: Step<'_>,
    part: &Part,
    folder: &Path,
    meter: Meter<'_>,
) -> Result<(), BackupError> {
    let series = step.series;
    // This comes first: the manifest below could be that of a clone.
    let part = &Part { claim: (step.claim)()?, ..part.clone() };
    // The manifest may have arrived just before a crash. It is never replaced, because the backup may count on it.
    if series.times(part.node)?.contains(&part.time) {
        return Ok(());
    }
    let stock = Stock::of(series, part.node)?;
    let mut failures = Failures::default();
    let own = NodeFolder { step, node: part.node, failures: &mut failures };
    let mut uploaded_bytes = 0;
    let mut damage = None;
    for (object, file) in part.objects().filter(|(object, file)| stock.flaw(object, file).is_some())
    {
        match own.replace(&object, file, &folder.join(&file.name), &stock, meter) {
            Err(BackupError::Snapshot(why)) => damage = damage.or(Some(why)),
            result => {
                own.failures.note(result)?;
                uploaded_bytes += file.bytes;
            }
        }
    }
    failures.finish()?;
    meter(series.put_part(part)?)?;
    let (backup, bytes) = (name_of(part.time), part.bytes());
    tracing::info!(target: log_target::BACKUPS, backup, bytes, uploaded_bytes, "part of a backup uploaded");
    damage.map_or(Ok(()), |why| {
        Err(BackupError::Snapshot(format!(
            "{why}; the intact files are uploaded, and the node repairs the damage: then run `quoit backup now`"
        )))
    })
}

/// Lets a step go on after the bucket has refused the change of one object.
#[derive(Default)]
struct Failures {
    first: Option<BackupError>,
    in_a_row: u32,
}

impl Failures {
    /// Returns whether the change has succeeded, or the error that ends the step.
    fn note(&mut self, result: Result<(), BackupError>) -> Result<bool, BackupError> {
        self.in_a_row = if result.is_ok() { 0 } else { self.in_a_row + 1 };
        match result {
            Err(error) if is_refusal(&error) && self.in_a_row < FAILURES_IN_A_ROW_MAX => {
                self.first.get_or_insert(error);
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }

    fn finish(self) -> Result<(), BackupError> {
        self.first.map_or(Ok(()), Err)
    }
}

/// One node's folder in a series.
struct NodeFolder<'a> {
    step: Step<'a>,
    node: NodeId,
    failures: &'a mut Failures,
}

impl NodeFolder<'_> {
    /// Deletes the expired manifests, and returns the times of those that are left.
    fn expire(&mut self, retention: Retention) -> Result<BTreeSet<BackupTime>, BackupError> {
        let mut kept = BTreeSet::new();
        for time in self.step.series.times(self.node)? {
            let backup = name_of(time);
            let is_due = retention.is_expired(time) && (self.step.is_in_force)();
            if is_due && self.delete(Folder::Manifests, &backup)? {
                tracing::info!(target: log_target::BACKUPS, backup, node = %self.node, "expired part of a backup deleted");
            } else {
                kept.insert(time);
            }
        }
        Ok(kept)
    }

    /// Deletes the files that no backup can need, and the marks of objects that are gone.
    fn collect_garbage(
        &mut self,
        named: &Named,
        stock: &Stock,
        held: &Held,
    ) -> Result<(), BackupError> {
        if named.has_unreadable {
            return Ok(());
        }
        let is_garbage = |object: &&String| {
            rules::is_garbage(named.files.contains_key(*object), held.paths.contains_key(*object))
        };
        for object in stock.objects.keys().filter(is_garbage) {
            self.delete(Folder::Files, object)?;
        }
        for object in stock.marked.iter().filter(is_garbage) {
            self.delete(Folder::Damaged, object)?;
        }
        Ok(())
    }

    /// Returns whether the object is gone.
    fn delete(&mut self, folder: Folder, name: &str) -> Result<bool, BackupError> {
        (self.step.claim)()?;
        self.failures.note(self.step.series.delete(self.node, folder, name))
    }

    /// Uploads missing and damaged objects again, as far as the node has their files intact. Returns whether there were any.
    fn repair(
        &mut self,
        named: &Named,
        stock: &Stock,
        held: &Held,
        meter: Meter<'_>,
    ) -> Result<bool, BackupError> {
        let mut has_repaired = false;
        for (object, (file, _)) in &named.files {
            if let (Some(flaw), Some(path)) = (stock.flaw(object, file), held.paths.get(object)) {
                let result = self.replace(object, file, path, stock, meter);
                if !matches!(result, Err(BackupError::Snapshot(_))) && self.failures.note(result)? {
                    tracing::warn!(target: log_target::BACKUPS, object, flaw, "object of a backup uploaded again");
                    has_repaired = true;
                }
            }
        }
        Ok(has_repaired)
    }

    /// Uploads a file, and then removes the mark of its earlier object. Tells the node if the file is damaged.
    fn replace(
        &self,
        object: &str,
        file: &SnapshotFile,
        path: &Path,
        stock: &Stock,
        meter: Meter<'_>,
    ) -> Result<(), BackupError> {
        (self.step.claim)()?;
        let uploaded = self.step.series.put_file((self.node, object), file, path, meter);
        if let Err(BackupError::Snapshot(reason)) = &uploaded {
            tracing::warn!(target: log_target::BACKUPS, reason, "a damaged file is not uploaded");
            self.step.spool.report_damage(file);
        }
        uploaded?;
        if stock.marked.contains(object) {
            self.step.series.delete(self.node, Folder::Damaged, object)?;
        }
        Ok(())
    }
}
