//! The state file: which tables a mirror connects, and how far it has come.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::error::MirrorError;
use crate::shards::Shards;
use crate::table::Cursor;

const FORMAT: &str = "quoit-mirror";
const VERSION: u32 = 1;
/// Maximum size of a state file. A shard takes about 200 bytes.
const FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) source: Binding,
    pub(crate) target: Binding,
    /// The ARN of the source's stream.
    pub(crate) stream: String,
    /// When the positions in the shards were first taken, in seconds since 1970.
    pub(crate) began_s: u64,
    /// Whether the target had items before the copy.
    pub(crate) overwrites: bool,
    /// The segments of the Scan of the source.
    pub(crate) copy: Vec<Cursor>,
    /// The segments of the Scan of the target, which deletes the items that the source lacks.
    pub(crate) sweep: Vec<Cursor>,
    pub(crate) shards: Shards,
    pub(crate) counts: Counts,
    /// The source's [settings](crate::definition::Definition::settings) when they were last compared. `None` in a file of 0.4.0.
    #[serde(default)]
    pub(crate) settings: Option<BTreeMap<String, String>>,
    /// The source's expiry attribute when the target last followed it.
    #[serde(default)]
    pub(crate) expiry: Option<String>,
    /// Whether the target may have deleted items by an attribute that the source has ended.
    #[serde(default)]
    pub(crate) must_copy_again: bool,
}

/// A table at an endpoint. Only its identity is compared, so another node of the same cluster may be named.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Binding {
    pub(crate) url: String,
    pub(crate) table: String,
    pub(crate) identity: String,
}

/// See [`Progress`](crate::Progress).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counts {
    pub(crate) scanned: u64,
    pub(crate) removed: u64,
    pub(crate) changes: u64,
}

#[derive(Serialize, Deserialize)]
struct Envelope<'a> {
    format: &'a str,
    version: u32,
    /// The CRC-32 of the text of `state`.
    checksum: u32,
    #[serde(borrow)]
    state: &'a RawValue,
}

/// The exclusive right to a state file.
pub(crate) struct StateFile {
    path: PathBuf,
    /// The lock is on a file of its own, because the state file is replaced. It ends with the process.
    _lock: File,
    /// The contents that were last read or written.
    stored: Vec<u8>,
}

impl State {
    pub(crate) fn encode(&self) -> Vec<u8> {
        seal(&serde_json::value::to_raw_value(self).expect("all keys of maps are strings"))
    }

    /// # Errors
    /// What is wrong with the file, as the predicate of a sentence.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        const FOREIGN: &str = "is damaged, or is no state of a mirror";
        let envelope: Envelope<'_> = serde_json::from_slice(bytes).map_err(|_| FOREIGN)?;
        let text = envelope.state.get();
        if envelope.format != FORMAT || envelope.checksum != crc32fast::hash(text.as_bytes()) {
            return Err(FOREIGN);
        }
        if envelope.version != VERSION {
            return Err("was written by another release of Quoit");
        }
        serde_json::from_str(text).map_err(|_| FOREIGN)
    }
}

impl StateFile {
    /// Locks the file, and reads it if it exists.
    pub(crate) fn open(path: &Path) -> Result<(Self, Option<State>), MirrorError> {
        let refused =
            |why: &str| MirrorError::Refused(format!("{} (--state) {why}", path.display()));
        let unusable = |error: io::Error| refused(&format!("cannot be used: {error}"));
        let busy = || {
            let text = format!("another mirror is running with {}: stop it first", path.display());
            MirrorError::Failed(text)
        };
        let lock_path = with_ending(path, ".lock");
        let lock = File::options().create(true).append(true).open(&lock_path).map_err(unusable)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => busy(),
            TryLockError::Error(error) => unusable(error),
        })?;
        // A mirror that has just ended may have removed the file, and a third one may have made it anew.
        let locked = lock.metadata().map_err(unusable)?.ino();
        if !fs::metadata(&lock_path).is_ok_and(|named| named.ino() == locked) {
            return Err(busy());
        }
        let mut stored = Vec::new();
        let state = match File::open(path) {
            Ok(file) => {
                file.take(FILE_BYTES_MAX).read_to_end(&mut stored).map_err(unusable)?;
                let advice = "name another file, and add --overwrite to copy the table again";
                Some(State::decode(&stored).map_err(|why| refused(&format!("{why}: {advice}")))?)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(unusable(error)),
        };
        Ok((Self { path: path.to_owned(), _lock: lock, stored }, state))
    }

    /// Replaces the file if the state has changed. After a crash, the file has the old state or the new one.
    pub(crate) fn save(&mut self, state: &State) -> Result<(), MirrorError> {
        let bytes = state.encode();
        if bytes != self.stored {
            replace(&self.path, &bytes).map_err(|error| {
                MirrorError::Failed(format!("{} cannot be written: {error}", self.path.display()))
            })?;
            self.stored = bytes;
        }
        Ok(())
    }
}

impl Drop for StateFile {
    /// Each mistyped command has a default path of its own, and must not leave a file behind.
    fn drop(&mut self) {
        let _ = fs::remove_file(with_ending(&self.path, ".lock"));
    }
}

/// The contents of a file with this state.
pub(crate) fn seal(state: &RawValue) -> Vec<u8> {
    let checksum = crc32fast::hash(state.get().as_bytes());
    let envelope = Envelope { format: FORMAT, version: VERSION, checksum, state };
    serde_json::to_vec(&envelope).expect("an envelope has no map")
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let draft = with_ending(path, ".new");
    let mut file = File::create(&draft)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&draft, path)?;
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

fn with_ending(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(ending);
    name.into()
}
