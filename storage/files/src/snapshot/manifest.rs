//! The manifest of a snapshot's folder: it lists the content, is written last, and has a checksum.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::str::FromStr;

use quoit_ring::{ClusterRecord, Epoch, NodeId, RecordError, ShardCount};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_128;

use super::split_file_name;

/// Name of the manifest's file.
pub const MANIFEST_FILE: &str = "manifest.json";
/// The newest format. Raise it if an older program cannot read the folder any more.
const FORMAT: u32 = 4;
/// The format of a folder with several shards.
pub(super) const SHARDED_FORMAT: u32 = 4;
/// Maximum length of a snapshot's name, which is also the name of its folder.
const NAME_BYTES_MAX: usize = 64;

/// A snapshot's name: 1 to 64 letters, digits, `_`, `-` and `.`, not beginning with a dot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SnapshotName(String);

/// The text is no valid name of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "a snapshot's name is 1 to 64 letters, digits, '_', '-' or '.', and does not begin with '.', \
     unlike {0:?}"
)]
pub struct NameError(String);

impl FromStr for SnapshotName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
        let is_name = (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.starts_with('.');
        match is_name && text.chars().all(good) {
            true => Ok(Self(text.to_owned())),
            false => Err(NameError(text.chars().take(NAME_BYTES_MAX + 1).collect())),
        }
    }
}

impl TryFrom<String> for SnapshotName {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        text.parse()
    }
}

impl From<SnapshotName> for String {
    fn from(name: SnapshotName) -> Self {
        name.0
    }
}

impl fmt::Display for SnapshotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One file of a snapshot. The manifests of backups have these fields too, by their order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// The path of the file in the folder.
    pub name: String,
    /// The length of the file.
    pub bytes: u64,
    /// The xxh3-128 of the file, in 32 hexadecimal digits.
    pub checksum: String,
}

impl SnapshotFile {
    /// Whether this is a table file, of any shard.
    pub fn is_table(&self) -> bool {
        split_file_name(&self.name).1.starts_with("tables/")
    }

    /// Whether the name stays inside the folder.
    fn is_inside(&self) -> bool {
        let plain = |part: &str| !part.is_empty() && part != "." && part != "..";
        self.name.split('/').all(plain) && !self.name.contains('\0')
    }
}

/// Formats a checksum for a manifest.
pub fn checksum_text(checksum: u128) -> String {
    format!("{checksum:032x}")
}

/// The options of a table, in readable form. The cluster record in the manifest contains them too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablePolicy {
    /// The table's name.
    pub name: String,
    /// The replication factor N.
    pub n: u8,
    /// The default level of reads.
    pub r: String,
    /// The default level of writes.
    pub w: String,
    /// The conflict policy.
    pub policy: String,
    /// The default time to live of a value.
    pub ttl_ms: Option<u64>,
    /// Whether fallbacks accept writes.
    pub sloppy: bool,
}

/// The manifest of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The format of the folder.
    pub format: u32,
    /// The program that created the snapshot.
    pub program: String,
    /// The snapshot's name.
    pub name: SnapshotName,
    /// A random number that the parts of one snapshot share. Older programs write none, and ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The [hold](quoit_ring::holds::Hold::since) under which the part was made. Only parts of one hold split no transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Epoch>,
    /// When the snapshot was created, by the node's own clock, in milliseconds since 1970.
    pub made_ms: u64,
    /// The node, such as `n1`.
    pub node: String,
    /// The cluster's id.
    pub cluster: String,
    /// The number of the node's shards. The record may already ask for more.
    #[serde(default, skip_serializing_if = "is_one")]
    pub shards: ShardCount,
    /// The snapshot contains every record of the first shard's commit log up to this one.
    pub sequence: u64,
    /// The node's durability: with `group`, each write is synced before it is acknowledged.
    pub durability: String,
    /// The tables and their options.
    pub tables: Vec<TablePolicy>,
    /// All files except the manifest.
    pub files: Vec<SnapshotFile>,
    /// The cluster record at that moment: members, ring and tables.
    pub record: ClusterRecord,
}

/// Why a folder's manifest cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// There is no folder at this path.
    #[error("there is no folder {0}")]
    NoFolder(String),
    /// The folder has no manifest, so it is no snapshot, or one that was never finished.
    #[error(
        "{0} is no snapshot's folder: neither it nor a folder in it has a {MANIFEST_FILE}; if it is a copy of \
         one, the copy is not complete"
    )]
    Absent(String),
    /// The manifest cannot be read.
    #[error("{path} cannot be read")]
    Io {
        /// The file.
        path: String,
        /// The system's error.
        source: io::Error,
    },
    /// The manifest is damaged, so the folder is useless. Use another copy of it, or the snapshots of the other nodes.
    #[error("{path} is damaged ({reason}): take another copy of the folder if there is one")]
    Damaged {
        /// The file.
        path: String,
        /// The kind of damage.
        reason: String,
    },
    /// A newer program wrote the manifest.
    #[error("{path} has format {found}, and this program knows {FORMAT}: use a newer program")]
    Newer {
        /// The file.
        path: String,
        /// The format of the manifest.
        found: u32,
    },
}

/// The content of the file: the manifest's text and its checksum.
#[derive(Serialize, Deserialize)]
struct Sealed {
    checksum: String,
    manifest: Box<RawValue>,
}

#[derive(Deserialize)]
struct Format {
    format: u32,
}

impl Manifest {
    /// The format of new snapshots of one shard, which programs that know no shards can read too.
    pub const FORMAT: u32 = 3;
    /// Maximum length of a manifest, for its writer and its readers: room for 40 million files. A node of 16 TB has 16 million if all
    /// are blob files of the least size.
    pub const BYTES_MAX: u64 = 4 << 30;

    /// Whether the part needed a hold, and was made outside of it.
    pub fn lacks_hold(&self) -> bool {
        self.hold.is_none() && self.record.needs_hold()
    }

    /// The id of the node; `None` if the manifest has no valid one.
    pub fn node(&self) -> Option<NodeId> {
        self.node.parse().ok()
    }

    /// The total length of all files. A table file that several shards have counts once.
    pub fn bytes(&self) -> u64 {
        let distinct = self.files_with_twins().filter(|(_, twin)| twin.is_none());
        distinct.map(|(file, _)| file.bytes).sum()
    }

    /// Each file, with the same table file of an earlier shard if there is one. Shards inherit such files in a split. Later files
    /// have equal numbers too, but other checksums.
    pub(super) fn files_with_twins(
        &self,
    ) -> impl Iterator<Item = (&SnapshotFile, Option<&SnapshotFile>)> {
        let mut seen = BTreeMap::new();
        self.files.iter().map(move |file| {
            let twin = seen.insert((split_file_name(&file.name).1, &file.checksum), file);
            (file, twin.filter(|_| file.is_table()))
        })
    }

    /// The files that have no link outside of the snapshot's folder. A file with several names there is returned once.
    pub fn own_files(&self, folder: &Path) -> Vec<&SnapshotFile> {
        let mut links = BTreeMap::<u64, u64>::new();
        let is_last_link = |file: &&SnapshotFile| {
            fs::metadata(folder.join(&file.name)).is_ok_and(|found| {
                let seen = links.entry(found.ino()).or_default();
                *seen += 1;
                found.nlink() == 1 || found.nlink() == *seen
            })
        };
        self.files.iter().filter(is_last_link).collect()
    }

    /// The options of the tables in a cluster record.
    pub fn tables_of(record: &ClusterRecord) -> Vec<TablePolicy> {
        let policy = |table: &quoit_ring::Table| TablePolicy {
            name: table.name.clone(),
            n: table.replicas_max(),
            r: table.options.read_level.to_string(),
            w: table.options.write_level.to_string(),
            policy: table.options.policy.to_string(),
            ttl_ms: table.options.ttl_ms,
            sloppy: table.options.sloppy,
        };
        record.visible_tables().map(policy).collect()
    }

    /// Encodes the manifest's file.
    ///
    /// # Errors
    /// The file would be longer than [`Manifest::BYTES_MAX`].
    pub fn seal(&self) -> io::Result<Vec<u8>> {
        self.seal_within(Self::BYTES_MAX)
    }

    pub(super) fn seal_within(&self, bytes_max: u64) -> io::Result<Vec<u8>> {
        let manifest = serde_json::to_string(self)?;
        let checksum = checksum_text(xxh3_128(manifest.as_bytes()));
        let manifest = RawValue::from_string(manifest)?;
        let mut bytes = serde_json::to_vec(&Sealed { checksum, manifest })?;
        bytes.push(b'\n');
        if bytes.len() as u64 > bytes_max {
            return Err(io::Error::other(format!(
                "the manifest of {} files would be longer than the {bytes_max} bytes that a restore reads: spread the data \
                 over more nodes",
                self.files.len()
            )));
        }
        Ok(bytes)
    }

    /// Reads a folder's manifest.
    ///
    /// # Errors
    /// [`ManifestError`].
    pub fn read(folder: &Path) -> Result<Self, ManifestError> {
        let path = folder.join(MANIFEST_FILE);
        let shown = path.display().to_string();
        let mut bytes = Vec::new();
        let read = fs::File::open(&path).and_then(|file| {
            let length = file.metadata()?.len();
            file.take(if length > Self::BYTES_MAX { 0 } else { length }).read_to_end(&mut bytes)?;
            Ok(length)
        });
        let length = match read {
            Ok(length) => length,
            Err(error) if is_absent(&error) => {
                let name = folder.display().to_string();
                return Err(if folder.is_dir() {
                    ManifestError::Absent(name)
                } else {
                    ManifestError::NoFolder(name)
                });
            }
            Err(source) => return Err(ManifestError::Io { path: shown, source }),
        };
        let damaged = |reason: String| ManifestError::Damaged { path: shown.clone(), reason };
        if length > Self::BYTES_MAX {
            return Err(damaged(format!("it has more than {} bytes", Self::BYTES_MAX)));
        }
        let sealed: Sealed =
            serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
        let text = sealed.manifest.get();
        if checksum_text(xxh3_128(text.as_bytes())) != sealed.checksum {
            return Err(damaged("its checksum does not match".to_owned()));
        }
        let format: Format =
            serde_json::from_str(text).map_err(|error| damaged(error.to_string()))?;
        if !(1..=FORMAT).contains(&format.format) {
            return Err(ManifestError::Newer { path: shown, found: format.format });
        }
        let manifest: Self =
            serde_json::from_str(text).map_err(|error| damaged(error.to_string()))?;
        manifest.record.check().map_err(|RecordError(what)| damaged(what.to_owned()))?;
        if !manifest.files.iter().all(SnapshotFile::is_inside)
            || manifest.node().is_none()
            || u32::from(manifest.shards) > manifest.record.vnodes.get()
        {
            return Err(damaged("it names what cannot be".to_owned()));
        }
        Ok(manifest)
    }
}

fn is_one(shards: &ShardCount) -> bool {
    *shards == ShardCount::ONE
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
