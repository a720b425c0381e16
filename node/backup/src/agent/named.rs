//! Remembers which files the manifests in a node's folder name. A manifest is never replaced, so each is read once.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::backup::BackupTime;
use quoit_ring::{NodeId, with_sources};
use quoit_storage_files::snapshot::SnapshotFile;

use crate::error::BackupError;
use crate::log_target;
use crate::name::name_of;
use crate::series::Series;

/// What the manifests in a node's folder name.
#[derive(Default)]
pub(super) struct Named {
    /// The files by the names of their objects, each with the last backup that has it.
    pub(super) files: BTreeMap<String, (SnapshotFile, BackupTime)>,
    /// Whether a manifest cannot be read. It may name any file.
    pub(super) has_unreadable: bool,
    /// The manifests whose files are in `files`.
    read: BTreeSet<BackupTime>,
}

impl Named {
    /// Forgets the manifests that are not `kept`. Reads the new ones, and those that a verification has `marked` as damaged.
    pub(super) fn update(
        &mut self,
        series: &Series,
        node: NodeId,
        kept: &BTreeSet<BackupTime>,
        marked: &BTreeSet<String>,
    ) -> Result<(), BackupError> {
        // The oldest manifests usually go first. Otherwise the last backup of a file does not tell whether an earlier one has it.
        if self.read.difference(kept).last() > kept.first() {
            *self = Self::default();
        }
        self.read.retain(|time| kept.contains(time));
        self.files.retain(|_, (_, last)| kept.contains(last));
        self.has_unreadable = false;
        for &time in kept {
            if self.read.contains(&time) && !marked.contains(&name_of(time)) {
                continue;
            }
            match series.get_part(node, time) {
                Ok(part) => {
                    for (object, file) in part.objects() {
                        let (_, last) =
                            self.files.entry(object).or_insert_with(|| (file.clone(), time));
                        *last = time.max(*last);
                    }
                    self.read.insert(time);
                }
                Err(error) if error.is_of_object() => {
                    let reason = with_sources(&error);
                    tracing::warn!(target: log_target::BACKUPS, reason, "no files are deleted until this manifest expires");
                    self.has_unreadable = true;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
