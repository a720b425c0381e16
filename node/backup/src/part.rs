//! The manifest of a node's part of a backup. It has all that is needed to judge a backup without reading its files.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::backup::BackupTime;
use quoit_ring::{ClusterRecord, Epoch, NodeId, Placement, VnodeCount, VnodeIndex};
use quoit_storage_files::snapshot::{SnapshotFile, split_file_name};
use serde::{Deserialize, Serialize};

use crate::name::name_of;

/// The folder of the table files in a snapshot.
const TABLES: &str = "tables/";

/// One node's part of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) time: BackupTime,
    pub(crate) node: NodeId,
    /// The record that the node followed when it made the part.
    pub(crate) record: ClusterRecord,
    pub(crate) distrust: Distrust,
    /// All files of the snapshot's folder. A program that knows no shards refuses the names of files in a shard's folder.
    pub(crate) files: Vec<SnapshotFile>,
    /// The hold under which the part was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hold: Option<Epoch>,
    /// The id of the claim under which the part was uploaded. Only [`Part::encode`] writes it.
    #[serde(default, skip_serializing)]
    pub(crate) claim: Option<u64>,
}

/// The data that a node did not trust, as groups of placements and of the virtual nodes in which these were distrusted.
/// It covers all placements, because another part may know a table that this one does not.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Distrust(Vec<(BTreeSet<u8>, BTreeSet<VnodeIndex>)>);

impl Part {
    /// MessagePack. The object around it has the version and the checksum.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let Self { time, node, record, distrust, files, hold, claim } = self;
        // Fields have no names, so `hold` cannot be left out before a claim.
        let encoded = match claim {
            Some(_) => rmp_serde::to_vec(&(time, node, record, distrust, files, hold, claim)),
            None => rmp_serde::to_vec(self),
        };
        encoded.expect("plain data always encodes into memory")
    }

    /// `None` if the bytes are no manifest, or if the manifest names a file outside of its folder.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let part: Self = quoit_protocol::decode(bytes).ok()?;
        (part.record.check().is_ok() && part.files.iter().all(is_valid)).then_some(part)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.objects().fold(0, |sum, (_, file)| sum.saturating_add(file.bytes))
    }

    /// The name of each object, with its file. An object that several shards share comes once.
    pub(crate) fn objects(&self) -> impl Iterator<Item = (String, &SnapshotFile)> {
        let mut seen = BTreeSet::new();
        let all = self.files.iter().map(|file| (object_of(file, self.time), file));
        all.filter(move |(object, _)| seen.insert(object.clone()))
    }
}

/// The name of a file's object in the backup of this time.
///
/// Backups share table files. Their numbers repeat among shards, and after a node has lost its disk, so the name has the
/// checksum too. It leaves out the shard, so that no file is uploaded again because a split has given it to several shards. The
/// few other files are never shared: the same content may come back, after its object's deletion was requested.
pub(crate) fn object_of(file: &SnapshotFile, time: BackupTime) -> String {
    match split_file_name(&file.name).1.strip_prefix(TABLES) {
        Some(number) => format!("{number}-{}", file.checksum),
        None => format!("{}.{}-{}", name_of(time), file.name.replace('/', "."), file.checksum),
    }
}

fn is_valid(file: &SnapshotFile) -> bool {
    let (_, name) = split_file_name(&file.name);
    let name = name.strip_prefix(TABLES).unwrap_or(name);
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
        && file.checksum.len() == 32
        && file.checksum.bytes().all(|it| it.is_ascii_hexdigit())
}

impl Distrust {
    pub(crate) fn new(
        vnodes: VnodeCount,
        is_trusted: impl Fn(VnodeIndex, Placement) -> bool,
    ) -> Self {
        let mut groups = BTreeMap::<BTreeSet<u8>, BTreeSet<VnodeIndex>>::new();
        for vnode in vnodes.all() {
            let distrusted = (0..=u8::MAX).filter(|id| !is_trusted(vnode, Placement::new(*id)));
            let placements: BTreeSet<u8> = distrusted.collect();
            if !placements.is_empty() {
                groups.entry(placements).or_default().insert(vnode);
            }
        }
        Self(groups.into_iter().collect())
    }

    pub(crate) fn concerns(&self, vnode: VnodeIndex, placement: Placement) -> bool {
        let id = placement.to_byte();
        self.0
            .iter()
            .any(|(placements, vnodes)| placements.contains(&id) && vnodes.contains(&vnode))
    }
}
