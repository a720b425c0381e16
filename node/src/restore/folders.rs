//! The folders of a snapshot. Checks that they belong together, are intact, and contain all acknowledged writes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use quoit_cli::{CommandError, Progress, Shortage, note, shortages_among};
use quoit_client::{NodeId, with_sources};
use quoit_ring::ClusterRecord;
use quoit_storage_files::snapshot::{ManifestError, Snapshot};
use quoit_storage_files::tables::TablesOptions;

use super::merge::Source;
use super::replicas::Replicas;

/// Size of the block caches of all folders together, in bytes.
const BLOCK_CACHE_BYTES: u64 = 64 << 20;

/// The folders of one snapshot, at most one from each node.
pub(super) struct Folders {
    snapshots: Vec<(NodeId, Snapshot)>,
    /// The newest cluster record in the folders.
    pub(super) record: ClusterRecord,
}

impl Folders {
    /// Reads the manifests, and checks that the folders belong to the same snapshot.
    pub(super) fn open(paths: &[PathBuf]) -> Result<Self, CommandError> {
        let wrong = |text: String| CommandError::BadInput(format!("{text}; nothing was restored"));
        let mut snapshots = BTreeMap::<NodeId, Snapshot>::new();
        for path in paths {
            let snapshot = Snapshot::open(path).map_err(|error| {
                let text = with_sources(&error);
                match error {
                    ManifestError::Io { .. } => CommandError::NotDone(text),
                    _ => wrong(text),
                }
            })?;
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
        let records = snapshots.values().map(|snapshot| &snapshot.manifest.record);
        let Some(record) = records.max_by_key(|record| record.epoch).cloned() else {
            return Err(wrong("no folder was named".to_owned()));
        };
        Ok(Self { snapshots: snapshots.into_iter().collect(), record })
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

    /// Reads every file and compares it with its checksum.
    pub(super) fn verify(&self) -> Result<(), CommandError> {
        let mut progress = Progress::new("verify", Some(self.size().1));
        let (mut done, mut files) = (0, 0);
        let (mut damaged, mut of) = (Vec::new(), BTreeSet::new());
        for (node, snapshot) in &self.snapshots {
            let found = snapshot.verify(&mut |bytes| {
                done += bytes;
                progress.set(done, files);
            });
            files += snapshot.manifest.files.len() as u64;
            if !found.is_empty() {
                of.insert(*node);
            }
            damaged.extend(found);
        }
        progress.finish();
        damaged.iter().for_each(|damage| note(&format!("damaged: {damage}")));
        if damaged.is_empty() {
            return Ok(());
        }
        let of: Vec<String> = of.iter().map(ToString::to_string).collect();
        Err(CommandError::BadInput(format!(
            "{} of the snapshot {} damaged, and nothing was restored: use another copy of the folder \
             of {}, or leave it out; `quoit restore` checks whether the other folders are sufficient",
            if damaged.len() == 1 {
                "a file".to_owned()
            } else {
                format!("{} files", damaged.len())
            },
            if damaged.len() == 1 { "is" } else { "are" },
            of.join(" and of ")
        )))
    }

    /// Opens the tables in the folders. `scratch` must exist as long as they are read.
    pub(super) fn read(&self, scratch: &tempfile::TempDir) -> Result<Vec<Source>, CommandError> {
        let options = TablesOptions {
            block_cache_bytes: BLOCK_CACHE_BYTES / self.snapshots.len().max(1) as u64,
            ..TablesOptions::default()
        };
        let source = |(node, snapshot): &(NodeId, Snapshot)| {
            let frozen = snapshot.read(&scratch.path().join(node.to_string()), &options);
            let frozen = frozen.map_err(|error| CommandError::BadInput(with_sources(&error)))?;
            Ok(Source { node: *node, frozen })
        };
        self.snapshots.iter().map(source).collect()
    }

    /// Fails if acknowledged writes may be missing from the folders, and says which folders to add. With
    /// `allow_missing`, only prints this.
    pub(super) fn check_enough(
        &self,
        sources: &[Source],
        allow_missing: bool,
    ) -> Result<(), CommandError> {
        let records = self.snapshots.iter().map(|(node, it)| (*node, &it.manifest.record));
        let replicas = Replicas { latest: &self.record, records: records.collect() };
        let is_there = |node, vnode, placement| {
            let is_whole = |source: &Source| source.frozen.is_trusted(vnode, placement);
            replicas.has((node, vnode, placement), |node| {
                sources.iter().any(|source| source.node == node && is_whole(source))
            })
        };
        let was_replica = |node, vnode, placement| !replicas.is_later((node, vnode, placement));
        let short = shortages_among(&self.record, was_replica, is_there);
        if short.is_empty() {
            return Ok(());
        }
        let text = short.iter().map(describe).collect::<Vec<_>>().join("; ");
        if allow_missing {
            note(&format!("acknowledged writes may be missing: {text}"));
            return Ok(());
        }
        Err(CommandError::BadInput(format!(
            "the folders may lack acknowledged writes, and nothing was restored: {text}; name the \
             folders of these nodes as well, or restore what there is with --allow-missing"
        )))
    }
}

fn describe(shortage: &Shortage) -> String {
    let lacking = shortage.lacking.keys().map(ToString::to_string).collect::<Vec<_>>();
    format!(
        "table {} in {} virtual nodes, whose replicas on {} are missing or were damaged",
        shortage.table,
        shortage.vnodes,
        lacking.join(", ")
    )
}
