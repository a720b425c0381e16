//! The identity of a data directory: the node and cluster to which it belongs, and how often the node was started.
//!
//! The identity keeps a node from using the data of another node or cluster. It is stored in two copies
//! ([`SmallFile`]), because nothing else could restore it.

use std::sync::Arc;

use quoit_ring::{ClusterId, NodeId, WallTime};
use quoit_storage::disk::Disk;
use quoit_storage::small_file::{SmallFile, SmallFileError};
use serde::{Deserialize, Serialize};

use crate::config::AUDIT_FILE;
use crate::shard_folders::possible_folders;

/// Name of the identity's document. Its two copies are `identity.a` and `identity.b`.
pub const IDENTITY_FILE: &str = "identity";

/// The latest format, that of a directory with several shards. Earlier programs would take such a directory for an empty one.
const FORMAT: u16 = 2;
/// The format of a directory with one shard.
const FORMAT_OF_ONE_SHARD: u16 = 1;
/// Number of bits of a start's time in [`Identity::generation`].
const START_BITS: u32 = 20;
/// Files that may be in a new directory: the lock, an interrupted save of the identity, the genesis of
/// `quoit init`, and the assignments of several directories.
const NEW_FILES: [&str; 8] = [
    "LOCK",
    "identity.new",
    "genesis.a",
    "genesis.b",
    "genesis.new",
    "disks.a",
    "disks.b",
    "disks.new",
];
/// The directories with a node's data.
pub(crate) const DATA_DIRECTORIES: [&str; 2] = ["log", "tables"];
/// What an operator can do about a directory without a usable identity.
const LOST_REMEDY: &str = "restore one of the two files from a backup, or move the directory away: the node then starts \
                           empty, and the other replicas refill it";

/// The identity of a data directory, as of this start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The cluster to which the directory belongs.
    pub cluster: ClusterId,
    /// The node to which the directory belongs.
    pub node: NodeId,
    /// When the directory was created, by this node's clock.
    pub created: WallTime,
    /// Number of starts with this directory, including the current one.
    pub boot_count: u64,
    /// Identifies this life of the node. A directory that was created later has a greater incarnation.
    pub incarnation: u64,
    /// Time of this start, by this node's clock.
    pub started: WallTime,
    /// Whether the data is in several shards or directories, or is about to be split.
    pub has_shards: bool,
    /// A line for the program's log, if one of the two copies was damaged and has been replaced.
    pub repaired: Option<String>,
}

/// The stored document. Its fields are encoded with their names, so that any version can read `format`.
#[derive(Debug, Serialize, Deserialize)]
struct Document {
    format: u16,
    cluster: String,
    node: u64,
    created_ms: u64,
    boot_count: u64,
    incarnation: u64,
}

/// The field that documents of all formats have.
#[derive(Deserialize)]
struct Format {
    format: u16,
}

/// Why this node must not use a data directory. Nothing in the directory was changed.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The directory belongs to another node.
    #[error(
        "the data directory belongs to node {found}, and this is {expected}: correct \
         node.data_directory or node.id"
    )]
    OtherNode {
        /// The configured node.
        expected: NodeId,
        /// The directory's node.
        found: NodeId,
    },
    /// The directory belongs to another cluster.
    #[error(
        "the data directory belongs to cluster {found}, and this node is configured for cluster \
         {expected}: correct node.data_directory, cluster.id or tls.secret_file (after a secret was replaced, \
         cluster.id must keep the id)"
    )]
    OtherCluster {
        /// The configured cluster.
        expected: ClusterId,
        /// The directory's cluster.
        found: ClusterId,
    },
    /// A newer version of the program wrote the identity.
    #[error(
        "the data directory has format {found}, and this program knows formats up to {FORMAT}: \
         start the program that wrote it, or a newer one"
    )]
    NewerFormat {
        /// The directory's format.
        found: u16,
    },
    /// The directory contains data but no identity.
    #[error(
        "the data directory holds data ({example}), but identity.a and identity.b are gone: \
         {LOST_REMEDY}"
    )]
    Gone {
        /// One of the files found.
        example: String,
    },
    /// A new directory contains a file of somebody else.
    #[error(
        "the data directory is new, but not empty: remove {example} from it, or name another directory in \
         node.data_directory"
    )]
    Foreign {
        /// One of the files found.
        example: String,
    },
    /// Both copies are damaged, or the disk fails.
    #[error("the data directory's identity cannot be used{}", lost_hint(.0))]
    File(#[from] SmallFileError),
    /// The copies are intact, but their content is not understood.
    #[error("identity.a and identity.b are intact but not understood ({0}): {LOST_REMEDY}")]
    NotUnderstood(String),
    /// The files of the directory cannot be listed.
    #[error("the data directory cannot be read")]
    Disk(#[source] std::io::Error),
}

impl IdentityError {
    /// Whether the directory is intact, but belongs to another node or program.
    pub(crate) fn is_of_another(&self) -> bool {
        matches!(
            self,
            Self::OtherNode { .. } | Self::OtherCluster { .. } | Self::NewerFormat { .. }
        )
    }
}

fn lost_hint(error: &SmallFileError) -> String {
    match error {
        SmallFileError::Damaged { .. } => format!(" ({LOST_REMEDY})"),
        _ => String::new(),
    }
}

impl Identity {
    /// Checks that a data directory belongs to `node` of `cluster`, or is new. Writes nothing, except that a damaged copy is
    /// replaced. The returned identity counts this start, and is valid once [`Identity::count_start`] has succeeded.
    ///
    /// `now` becomes the creation time and the incarnation of a new directory.
    ///
    /// # Errors
    /// See [`IdentityError`].
    pub fn check(
        disk: Arc<dyn Disk>,
        cluster: ClusterId,
        node: NodeId,
        now: WallTime,
    ) -> Result<Self, IdentityError> {
        let file = SmallFile::new(Arc::clone(&disk), IDENTITY_FILE);
        let mut identity = match file.load()? {
            Some(loaded) => Self { repaired: loaded.repaired, ..decode(&loaded.bytes)? },
            None => {
                check_new(&*disk)?;
                let incarnation = now.0.max(1);
                Self {
                    cluster,
                    node,
                    created: now,
                    boot_count: 0,
                    incarnation,
                    started: now,
                    has_shards: false,
                    repaired: None,
                }
            }
        };
        if identity.cluster != cluster {
            let found = identity.cluster;
            return Err(IdentityError::OtherCluster { expected: cluster, found });
        }
        if identity.node != node {
            return Err(IdentityError::OtherNode { expected: node, found: identity.node });
        }
        identity.boot_count += 1;
        identity.started = now;
        Ok(identity)
    }

    /// The node to which a data directory belongs; `None` for a new directory.
    ///
    /// # Errors
    /// See [`IdentityError`].
    pub fn stored_node(disk: Arc<dyn Disk>) -> Result<Option<NodeId>, IdentityError> {
        let loaded = SmallFile::new(disk, IDENTITY_FILE).load()?;
        loaded.map(|loaded| Ok(decode(&loaded.bytes)?.node)).transpose()
    }

    /// Writes this identity to the directory, and thereby counts the start. It is durable when this returns.
    ///
    /// # Errors
    /// The disk has failed or is full.
    pub fn count_start(&self, disk: Arc<dyn Disk>) -> Result<(), IdentityError> {
        Ok(SmallFile::new(disk, IDENTITY_FILE).urgent().save(&encode(self))?)
    }

    /// Identifies this start in gossip. Other nodes believe the greatest generation that they have heard of recently,
    /// so it grows with each start, and with each new data directory. After an older copy of a disk was restored, a
    /// boot count may occur a second time. The last bits of the clock then tell the two starts apart.
    pub fn generation(&self) -> u64 {
        let start = self.incarnation.saturating_add(self.boot_count) & (u64::MAX >> START_BITS);
        start << START_BITS | (self.started.0 & ((1 << START_BITS) - 1))
    }
}

/// Refuses a directory that contains data but has lost its identity. A new identity would claim that the old data is
/// this node's.
fn check_new(disk: &dyn Disk) -> Result<(), IdentityError> {
    let root = disk.list("").map_err(IdentityError::Disk)?;
    let is_visible = |name: &String| !name.starts_with('.');
    let (own, others): (Vec<_>, Vec<_>) =
        root.into_iter().filter(|it| !is_in_new_directory(it)).partition(|it| is_own_file(it));
    if let Some(example) = own.into_iter().next() {
        return Err(IdentityError::Gone { example });
    }
    for directory in DATA_DIRECTORIES.map(String::from).into_iter().chain(possible_folders()) {
        let names = disk.list(&directory).map_err(IdentityError::Disk)?;
        if let Some(name) = names.into_iter().find(is_visible) {
            return Err(IdentityError::Gone { example: format!("{directory}/{name}") });
        }
    }
    others.into_iter().next().map_or(Ok(()), |example| Err(IdentityError::Foreign { example }))
}

/// Whether a directory that has an entry with this name may still count as a new one. The audit log may exist before there is any data.
/// Hidden files, such as `.gitkeep`, are never the node's, and an empty file system has `lost+found`.
pub(crate) fn is_in_new_directory(name: &str) -> bool {
    NEW_FILES.contains(&name)
        || name.starts_with(AUDIT_FILE)
        || name.starts_with('.')
        || name == "lost+found"
}

/// Whether a file at the top of a data directory is one that a node writes: a copy of a document, or a note of the tables.
pub(crate) fn is_own_file(name: &str) -> bool {
    let is_document = name.rsplit_once('.').is_some_and(|(_, it)| ["a", "b", "new"].contains(&it));
    is_document || name.starts_with("tables.")
}

fn encode(identity: &Identity) -> Vec<u8> {
    let document = Document {
        format: if identity.has_shards { FORMAT } else { FORMAT_OF_ONE_SHARD },
        cluster: identity.cluster.to_string(),
        node: identity.node.0,
        created_ms: identity.created.0,
        boot_count: identity.boot_count,
        incarnation: identity.incarnation,
    };
    rmp_serde::to_vec_named(&document).expect("plain data always encodes")
}

fn decode(bytes: &[u8]) -> Result<Identity, IdentityError> {
    let wrong = |error: rmp_serde::decode::Error| IdentityError::NotUnderstood(error.to_string());
    let Format { format } = rmp_serde::from_slice(bytes).map_err(wrong)?;
    if format > FORMAT {
        return Err(IdentityError::NewerFormat { found: format });
    }
    let document: Document = rmp_serde::from_slice(bytes).map_err(wrong)?;
    let cluster = document
        .cluster
        .parse()
        .map_err(|error| IdentityError::NotUnderstood(format!("{error}")))?;
    Ok(Identity {
        cluster,
        node: NodeId(document.node),
        created: WallTime(document.created_ms),
        boot_count: document.boot_count,
        incarnation: document.incarnation,
        started: WallTime(0),
        has_shards: format == FORMAT,
        repaired: None,
    })
}

#[cfg(test)]
mod tests;
