//! Verifying and reading a snapshot's folder, which may have been copied to another machine.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quoit_ring::{Placement, ShardId, VnodeIndex};
use quoit_storage::store::{FlushedError, Frozen, FrozenTrust};
use xxhash_rust::xxh3::Xxh3Default;

use super::manifest::checksum_text;
use super::shards::folder_of;
use super::{FLUSHED_FILE, FrozenShards, Manifest, ManifestError, SnapshotFile};
use crate::tables::{Tables, TablesError, TablesOptions};

/// Size of one read when a file is verified.
const PIECE_BYTES: usize = 1 << 20;

/// A file that does not match the manifest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct FileDamage {
    /// The file.
    pub path: PathBuf,
    /// The kind of damage.
    pub reason: String,
}

/// Why a snapshot that was verified cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The tables cannot be opened.
    #[error("the tables of {} cannot be opened", folder.display())]
    Tables {
        /// The folder of the snapshot, or of one of its shards.
        folder: PathBuf,
        /// The reason.
        source: TablesError,
    },
    /// The state of the virtual nodes cannot be decoded.
    #[error("{} cannot be read", path.display())]
    Flushed {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: FlushedError,
    },
    /// A file cannot be read.
    #[error("{} cannot be read", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

/// A snapshot's folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The path of the folder.
    pub folder: PathBuf,
    /// The folder's manifest.
    pub manifest: Manifest,
}

impl Snapshot {
    /// Reads the folder's manifest.
    ///
    /// # Errors
    /// [`ManifestError`].
    pub fn open(folder: &Path) -> Result<Self, ManifestError> {
        Ok(Self { folder: folder.to_owned(), manifest: Manifest::read(folder)? })
    }

    /// Reads every file, and compares it with the manifest. Calls `on_bytes` with the length of each piece that was
    /// read. Returns the damaged files.
    pub fn verify(&self, on_bytes: &mut dyn FnMut(u64)) -> Vec<FileDamage> {
        let mut damaged = Vec::new();
        for (file, twin) in self.manifest.files_with_twins() {
            let path = self.folder.join(&file.name);
            let verified = match twin {
                None => verify_file(&path, file, on_bytes),
                Some(twin) if is_same_file(&path, &self.folder.join(&twin.name)) => continue,
                // The folder was copied without its links. The manifest's total counts this file only once.
                Some(_) => verify_file(&path, file, &mut |_| {}),
            };
            let reason = match verified {
                Ok(None) => continue,
                Ok(Some(reason)) => reason,
                Err(error) => error.to_string(),
            };
            damaged.push(FileDamage { path, reason });
        }
        damaged
    }

    /// Opens the snapshot's stores for reading, without changing the folder. The shards divide the limits in `options` among them.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn read(&self, options: &TablesOptions) -> Result<FrozenShards, ReadError> {
        let shards = self.manifest.shards;
        let block_cache_bytes = options.block_cache_bytes / shards.get() as u64;
        let open_files_max = options.open_files_max.div_ceil(shards.get());
        let options = TablesOptions { block_cache_bytes, open_files_max, ..options.clone() };
        let open = |shard| {
            let folder = self.folder.join(folder_of(shard));
            let tables = Tables::open_frozen(&folder, &options)
                .map_err(|source| ReadError::Tables { folder, source })?;
            self.with_flushed(shard, |flushed| Frozen::open(Arc::new(tables), flushed))
        };
        let stores = shards.all().map(open).collect::<Result<_, _>>()?;
        Ok(FrozenShards::new(stores, self.manifest.record.vnodes))
    }

    /// Reads which of its data the node trusted, without opening the tables. The result answers as [`FrozenShards::is_trusted`].
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn trust(&self) -> Result<impl Fn(VnodeIndex, Placement) -> bool + use<>, ReadError> {
        let (shards, vnodes) = (self.manifest.shards, self.manifest.record.vnodes);
        let trust = shards.all().map(|shard| self.with_flushed(shard, FrozenTrust::decode));
        let trust: Vec<FrozenTrust> = trust.collect::<Result<_, _>>()?;
        Ok(move |vnode, placement| {
            let shard = shards.shard_of_vnode(vnode, vnodes);
            shard.is_some_and(|shard| trust[shard.index()].is_trusted(vnode, placement))
        })
    }

    fn with_flushed<T>(
        &self,
        shard: ShardId,
        decode: impl FnOnce(&[u8]) -> Result<T, FlushedError>,
    ) -> Result<T, ReadError> {
        let path = self.folder.join(folder_of(shard)).join(FLUSHED_FILE);
        match fs::read(&path) {
            Ok(flushed) => decode(&flushed).map_err(|source| ReadError::Flushed { path, source }),
            Err(source) => Err(ReadError::Io { path, source }),
        }
    }
}

/// Whether two paths are links to one file.
fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

/// Compares a file with its entry in the manifest. Returns the damage; `None` if the file is intact.
fn verify_file(
    path: &Path,
    expected: &SnapshotFile,
    on_bytes: &mut dyn FnMut(u64),
) -> io::Result<Option<String>> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    if length != expected.bytes {
        return Ok(Some(format!("it has {length} bytes, and had {}", expected.bytes)));
    }
    let (mut hasher, mut piece) = (Xxh3Default::new(), vec![0; PIECE_BYTES]);
    loop {
        match file.read(&mut piece)? {
            0 => break,
            read => {
                hasher.update(&piece[..read]);
                on_bytes(read as u64);
            }
        }
    }
    let is_right = checksum_text(hasher.digest128()) == expected.checksum;
    Ok((!is_right).then(|| "its checksum does not match: the file has changed".to_owned()))
}
