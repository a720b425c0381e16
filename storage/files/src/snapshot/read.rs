//! Verifying and reading a snapshot's folder, which may have been copied to another machine.

mod selection;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quoit_ring::{Placement, ShardId, VnodeIndex};
use quoit_storage::engine::Scope;
use quoit_storage::store::{FlushedError, Frozen, FrozenTrust};

use super::manifest::checksum_text;
use super::shards::folder_of;
use super::{FLUSHED_FILE, FrozenShards, Manifest, ManifestError, SnapshotFile};
use crate::disk::checksum_of;
use crate::tables::{Tables, TablesError, TablesOptions};

/// lsm-tree rounds a limit of open files up to a multiple of this at most, because it divides them among the parts of a cache.
const OPEN_FILES_STEP: usize = 32;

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

    /// Takes the files that `scope` does not need out of the manifest in memory.
    pub fn narrow(&mut self, scope: Scope<'_>) {
        let mut needed = Vec::new();
        let Ok(()) = Self::select(
            &self.folder,
            &self.manifest.files,
            |it| &it.name,
            scope,
            |files| {
                needed.extend(files.into_iter().cloned());
                Ok::<(), Infallible>(())
            },
        );
        self.manifest.files = needed;
    }

    /// Reads every file, and compares it with the manifest. Calls `on_bytes` with the length of each piece that was
    /// read. Returns the damaged files.
    pub fn verify(&self, on_bytes: &mut dyn FnMut(u64)) -> Vec<FileDamage> {
        let mut damaged = Vec::new();
        let mut reasons = BTreeMap::new();
        for (file, twin) in self.manifest.files_with_twins() {
            let path = self.folder.join(&file.name);
            let verified = match twin {
                None => verify_file(&path, file, on_bytes),
                Some(twin) if is_same_file(&path, &self.folder.join(&twin.name)) => {
                    Ok(reasons.get(&twin.name).cloned())
                }
                // The folder was copied without its links. The manifest's total counts this file only once.
                Some(_) => verify_file(&path, file, &mut |_| {}),
            };
            let reason = match verified {
                Ok(None) => continue,
                Ok(Some(reason)) => reason,
                Err(error) => error.to_string(),
            };
            reasons.insert(&file.name, reason.clone());
            damaged.push(FileDamage { path, reason });
        }
        damaged
    }

    /// Opens the snapshot's stores for reading, without changing the folder. The shards divide the limits in `options` among them.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn read(&self, options: &TablesOptions) -> Result<FrozenShards, ReadError> {
        self.salvage(options, Scope::All, &[], Path::new(""))
    }

    /// Like [`Snapshot::read`], for the tables of `scope`, and in spite of the files that [`Snapshot::verify`] has found `damaged`. The
    /// stores have gaps where entries are lost. `scratch` gets copies of damaged files, and must outlive the stores.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn salvage(
        &self,
        options: &TablesOptions,
        scope: Scope<'_>,
        damaged: &[FileDamage],
        scratch: &Path,
    ) -> Result<FrozenShards, ReadError> {
        let shards = self.manifest.shards;
        let block_cache_bytes = options.block_cache_bytes / shards.get() as u64;
        // With a limit of 0, each read opens its file anew.
        let open_files_max =
            options.open_files_max / shards.get() / OPEN_FILES_STEP * OPEN_FILES_STEP;
        let options = TablesOptions { block_cache_bytes, open_files_max, ..options.clone() };
        let open = |shard| {
            let folder = self.folder.join(folder_of(shard));
            let names =
                damaged.iter().filter_map(|it| it.path.strip_prefix(&folder).ok()?.to_str());
            let mut names: BTreeSet<&str> = names.collect();
            let has_state = !names.remove(FLUSHED_FILE);
            let scratch = scratch.join(folder_of(shard));
            let (tables, gaps) = Tables::open_intact(&folder, &options, scope, &names, &scratch)
                .map_err(|source| ReadError::Tables { folder, source })?;
            let frozen = if has_state {
                self.with_flushed(shard, |flushed| Frozen::open(Arc::new(tables), flushed))?
            } else {
                Frozen::without_state(Arc::new(tables))
            };
            Ok(frozen.with_gaps(gaps))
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
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    if length != expected.bytes {
        return Ok(Some(format!("it has {length} bytes, and had {}", expected.bytes)));
    }
    let is_right = checksum_text(checksum_of(file, on_bytes)?) == expected.checksum;
    Ok((!is_right).then(|| "its checksum does not match: the file has changed".to_owned()))
}
