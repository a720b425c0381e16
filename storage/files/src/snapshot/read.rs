//! Verifying and reading a snapshot's folder, which may have been copied to another machine.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quoit_storage::store::{FlushedError, Frozen, FrozenTrust};
use xxhash_rust::xxh3::Xxh3Default;

use super::manifest::checksum_text;
use super::{FLUSHED_FILE, Manifest, ManifestError, SnapshotFile};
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
        /// The snapshot's folder.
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
        for file in &self.manifest.files {
            let path = self.folder.join(&file.name);
            let reason = match verify_file(&path, file, on_bytes) {
                Ok(None) => continue,
                Ok(Some(reason)) => reason,
                Err(error) => error.to_string(),
            };
            damaged.push(FileDamage { path, reason });
        }
        damaged
    }

    /// Opens the snapshot's store for reading, without changing the folder.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn read(&self, options: &TablesOptions) -> Result<Frozen, ReadError> {
        let folder = self.folder.clone();
        let tables = Tables::open_frozen(&folder, options)
            .map_err(|source| ReadError::Tables { folder, source })?;
        self.with_flushed(|flushed| Frozen::open(Arc::new(tables), flushed))
    }

    /// Reads which of its data the node trusted.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn trust(&self) -> Result<FrozenTrust, ReadError> {
        self.with_flushed(FrozenTrust::decode)
    }

    fn with_flushed<T>(
        &self,
        decode: impl FnOnce(&[u8]) -> Result<T, FlushedError>,
    ) -> Result<T, ReadError> {
        let path = self.folder.join(FLUSHED_FILE);
        match std::fs::read(&path) {
            Ok(flushed) => decode(&flushed).map_err(|source| ReadError::Flushed { path, source }),
            Err(source) => Err(ReadError::Io { path, source }),
        }
    }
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
