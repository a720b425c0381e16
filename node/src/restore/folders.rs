//! The folders of a snapshot. Checks that they belong together, and that what is intact in them has all acknowledged writes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quoit_admin::{list_text, parts_by_hold, shortages_of_parts};
use quoit_cli::{CommandError, Progress, Shortage, note};
use quoit_client::{NodeId, with_sources};
use quoit_ring::{ClusterRecord, HybridTime, Table, TableId, WallTime};
use quoit_storage::engine::Scope;
use quoit_storage_files::snapshot::{FileDamage, ManifestError, Snapshot};
use quoit_storage_files::tables::TablesOptions;
use rustix::process::{Resource, getrlimit};

use super::merge::Source;
use super::{coverage, search};

/// Size of the block caches of all folders together, in bytes.
const BLOCK_CACHE_BYTES: u64 = 64 << 20;
/// Maximum number of open files for each folder, however many the system allows.
const OPEN_FILES_MAX: u64 = 4_096;
/// Time between the parts of a snapshot, in milliseconds, from which a restore doubts that parts without an id belong
/// together. All nodes begin their parts at once, and have this long to say so.
const APART_MS: u64 = 5_000;

/// The folders of one snapshot, at most one from each node.
pub(super) struct Folders {
    snapshots: Vec<(NodeId, Snapshot)>,
    /// The newest cluster record in the folders.
    pub(super) record: ClusterRecord,
    /// The only tables that are restored, if the command names any.
    pub(super) only: Option<Vec<Table>>,
    /// The files that the verification has found damaged or missing.
    damaged: Vec<FileDamage>,
    /// Number of folders that are left out, because their manifests cannot be read.
    unreadable: usize,
}

impl Folders {
    /// When the last part of the snapshot was made.
    pub(super) fn made(&self) -> HybridTime {
        let made_ms = self.snapshots.iter().map(|(_, snapshot)| snapshot.manifest.made_ms).max();
        HybridTime::at(WallTime(made_ms.unwrap_or_default()))
    }

    /// Reads the manifests, and checks that the folders belong to the same snapshot.
    pub(super) fn open(paths: &[PathBuf]) -> Result<Self, CommandError> {
        let wrong = |text: String| CommandError::BadInput(format!("{text}; nothing was restored"));
        let mut snapshots = BTreeMap::<NodeId, Snapshot>::new();
        let (opened, unreadable) =
            read_manifests(&search::snapshot_folders(paths).map_err(wrong)?)?;
        for snapshot in opened {
            let path = snapshot.folder.clone();
            let node = snapshot.manifest.node().expect("a manifest was checked");
            if let Some((other, first)) = snapshots.first_key_value() {
                let (one, two) = (&first.manifest, &snapshot.manifest);
                if one.cluster != two.cluster {
                    return Err(wrong(format!(
                        "{} is of the cluster {}, and that of {other} of {}: restore them apart",
                        path.display(),
                        two.cluster,
                        one.cluster
                    )));
                }
                if one.name != two.name {
                    return Err(wrong(format!(
                        "{} is of the snapshot {}, and that of {other} of {}: restore them apart",
                        path.display(),
                        two.name,
                        one.name
                    )));
                }
            }
            if let Some(other) = snapshots.insert(node, snapshot) {
                return Err(wrong(format!(
                    "{} and {} are both of {node}: name one of them",
                    other.folder.display(),
                    path.display()
                )));
            }
        }
        check_identity(&snapshots).map_err(wrong)?;
        let records = snapshots.values().map(|snapshot| &snapshot.manifest.record);
        let Some(record) = records.max_by_key(|record| record.epoch).cloned() else {
            return Err(wrong("no folder was named".to_owned()));
        };
        Ok(Self {
            snapshots: snapshots.into_iter().collect(),
            record,
            only: None,
            damaged: Vec::new(),
            unreadable,
        })
    }

    /// Leaves out the parts that were not made under the same hold as the others. Fails if the rest is not enough. With
    /// `allow_missing`, only prints this, and keeps all parts.
    pub(super) fn keep_one_hold(&mut self, allow_missing: bool) -> Result<(), CommandError> {
        let parts =
            self.snapshots.iter().map(|(node, it)| (*node, &it.manifest.record, it.manifest.hold));
        let groups = parts_by_hold(parts);
        let others = |group: &[NodeId]| {
            Vec::from_iter(self.nodes().into_iter().filter(|it| !group.contains(it)))
        };
        let outside = others(groups.first().map_or(&[], Vec::as_slice));
        if outside.is_empty() {
            return Ok(());
        }
        let split = if self.record.has_decisions() { "transactions" } else { "objects" };
        let Some(kept) = groups.iter().find(|group| self.lacking_beside(group).is_empty()) else {
            let cause = format!(
                "the parts of {} were made outside of the snapshot's hold",
                list_text(&outside)
            );
            if allow_missing {
                note(&format!("{split} may be restored in part: {cause}"));
                return Ok(());
            }
            return Err(CommandError::BadInput(format!(
                "the folders may split {split}, and nothing was restored: {cause}; name the folders of further nodes, take \
                 another snapshot, or restore what there is with --allow-missing"
            )));
        };
        note(&format!(
            "left out, because they were made outside of the snapshot's hold: the parts of {}",
            list_text(&others(kept))
        ));
        self.snapshots.retain(|(node, _)| kept.contains(node));
        let records = self.snapshots.iter().map(|(_, snapshot)| &snapshot.manifest.record);
        self.record = records.max_by_key(|record| record.epoch).expect("no group is empty").clone();
        Ok(())
    }

    /// The nodes for want of whose parts those of `nodes` have too few replicas, even if they turn out to be intact.
    fn lacking_beside(&self, nodes: &[NodeId]) -> BTreeSet<NodeId> {
        let parts = self.snapshots.iter().filter(|(node, _)| nodes.contains(node));
        let records = parts.map(|(node, it)| (*node, &it.manifest.record)).collect();
        let short = shortages_of_parts(records, |_, _, _| true).into_iter();
        short.filter(|it| self.matters(it)).flat_map(|it| it.lacking.into_keys()).collect()
    }

    /// Whether a shortage concerns the restore. The decisions about a table's intents may lie beside any table with transactions.
    fn matters(&self, shortage: &Shortage) -> bool {
        let Some(only) = &self.only else { return true };
        let short = self.record.tables.iter().find(|table| table.name == shortage.table);
        short.is_none_or(|short| {
            let may_decide = short.has_transactions() || self.record.is_retired(short);
            only.iter().any(|it| short.id == it.id || (it.has_transactions() && may_decide))
        })
    }

    pub(super) fn name(&self) -> String {
        self.snapshots[0].1.manifest.name.to_string()
    }

    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.snapshots.iter().map(|(node, _)| *node).collect()
    }

    /// The number of files, and their total size in bytes.
    pub(super) fn size(&self) -> (u64, u64) {
        let manifests = self.snapshots.iter().map(|(_, snapshot)| &snapshot.manifest);
        manifests.fold((0, 0), |(files, bytes), manifest| {
            (files + manifest.files.len() as u64, bytes + manifest.bytes())
        })
    }

    /// The number of files that are damaged or missing.
    pub(super) fn damaged_files(&self) -> u64 {
        (self.damaged.len() + self.unreadable) as u64
    }

    /// The stored tables that are read; `None` for all.
    fn stored_tables(&self) -> Option<Vec<TableId>> {
        self.only.as_ref().map(|tables| coverage::tables_for(&self.record, tables))
    }

    /// Reads every file that is needed, compares it with its checksum, and names the damaged ones.
    pub(super) fn verify(&mut self) {
        if let Some(tables) = self.stored_tables() {
            self.snapshots.iter_mut().for_each(|(_, it)| it.narrow(Scope::Tables(&tables)));
        }
        let mut progress = Progress::new("verify", Some(self.size().1));
        let (mut done, mut files) = (0, 0);
        for (_, snapshot) in &self.snapshots {
            self.damaged.extend(snapshot.verify(&mut |bytes| {
                done += bytes;
                progress.set(done, files);
            }));
            files += snapshot.manifest.files.len() as u64;
        }
        progress.finish();
        self.damaged.iter().for_each(|damage| note(&format!("damaged: {damage}")));
    }

    /// Opens the tables in the verified folders. `scratch` gets the intact blocks of damaged files.
    pub(super) fn read(&self, scratch: &Path) -> Result<Vec<Source>, CommandError> {
        let count = self.snapshots.len().max(1);
        // The other half is for connections, and for files that are open during one read.
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 2;
        let options = TablesOptions {
            block_cache_bytes: BLOCK_CACHE_BYTES / count as u64,
            open_files_max: (descriptors / count as u64).min(OPEN_FILES_MAX) as usize,
            ..TablesOptions::default()
        };
        let tables = self.stored_tables();
        let scope = tables.as_deref().map_or(Scope::All, Scope::Tables);
        let source = |(node, snapshot): &(NodeId, Snapshot)| {
            let frozen =
                snapshot.salvage(&options, scope, &self.damaged, &scratch.join(node.to_string()));
            let frozen = frozen.map_err(|error| CommandError::BadInput(with_sources(&error)))?;
            Ok(Source { node: *node, record: snapshot.manifest.record.clone(), frozen })
        };
        self.snapshots.iter().map(source).collect()
    }

    /// Prints and returns the names of the tables whose acknowledged writes the folders may lack. Without `allow_missing`, fails if
    /// too few folders were named: unlike damage, the user can correct that before anything is written.
    pub(super) fn check_enough(
        &self,
        sources: &[Source],
        allow_missing: bool,
    ) -> Result<Vec<String>, CommandError> {
        let mut short = coverage::shortages(sources, &self.record);
        short.retain(|shortage| self.matters(shortage));
        if short.is_empty() {
            return Ok(Vec::new());
        }
        let text = short.iter().map(describe).collect::<Vec<_>>().join("; ");
        let split = if self.record.has_decisions() { " and parts of transactions" } else { "" };
        if allow_missing {
            note(&format!(
                "acknowledged writes{split} may be missing, so outdated or deleted values may come back: {text}"
            ));
        } else if self.lacking_beside(&self.nodes()).len() <= self.unreadable {
            note(&format!(
                "the folders may lack acknowledged writes{split}, so keys with too few intact copies are left out: {text}"
            ));
        } else {
            return Err(CommandError::BadInput(format!(
                "the folders may lack acknowledged writes{split}, and nothing was restored: {text}; name intact \
                 folders of these nodes, restore other tables with --table, or restore what there is with --allow-missing"
            )));
        }
        Ok(short.into_iter().map(|it| it.table).collect())
    }
}

/// Opens the folders. Those with a lost manifest are left out and counted, unless no other is left.
fn read_manifests(paths: &[PathBuf]) -> Result<(Vec<Snapshot>, usize), CommandError> {
    let results: Vec<_> = paths.iter().map(|path| Snapshot::open(path)).collect();
    let has_any = results.iter().any(Result::is_ok);
    let mut snapshots = Vec::new();
    for result in results {
        match result {
            Ok(snapshot) => snapshots.push(snapshot),
            Err(
                error @ (ManifestError::Damaged { .. }
                | ManifestError::Absent(_)
                | ManifestError::Io { .. }),
            ) if has_any => {
                note(&format!("a folder is left out: {}", with_sources(&error)));
            }
            Err(error @ ManifestError::Io { .. }) => {
                return Err(CommandError::NotDone(with_sources(&error)));
            }
            Err(error) => {
                return Err(CommandError::BadInput(format!("{error}; nothing was restored")));
            }
        }
    }
    let unreadable = paths.len() - snapshots.len();
    Ok((snapshots, unreadable))
}

/// Refuses parts of different snapshots that have the same name. Parts of older programs have no id, and the clocks of
/// their nodes may have differed, so these get only a warning.
fn check_identity(snapshots: &BTreeMap<NodeId, Snapshot>) -> Result<(), String> {
    let mut by_id = BTreeMap::<Option<u64>, Vec<String>>::new();
    for snapshot in snapshots.values() {
        by_id.entry(snapshot.manifest.id).or_default().push(snapshot.folder.display().to_string());
    }
    let has_older_parts = by_id.remove(&None).is_some();
    if by_id.len() > 1 {
        let groups: Vec<String> = by_id.values().map(|folders| folders.join(" ")).collect();
        return Err(format!(
            "the folders are of {} different snapshots with the same name; name only those of one: {}",
            groups.len(),
            groups.join(", or ")
        ));
    }
    let made = || snapshots.iter().map(|(node, snapshot)| (snapshot.manifest.made_ms, *node));
    if let (Some((first_ms, first)), Some((last_ms, last))) = (made().min(), made().max())
        && has_older_parts
        && last_ms - first_ms > APART_MS
    {
        note(&format!(
            "warning: the part of {last} was made {} s after that of {first}: unless their clocks differed that much, \
             these are different snapshots with the same name",
            (last_ms - first_ms) / 1_000
        ));
    }
    Ok(())
}

fn describe(shortage: &Shortage) -> String {
    let lacking = shortage.lacking.keys().map(ToString::to_string).collect::<Vec<_>>();
    format!(
        "table {} in {} virtual nodes, whose replicas on {} are missing or were damaged",
        shortage.table,
        shortage.vnodes.len(),
        lacking.join(", ")
    )
}
