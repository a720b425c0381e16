//! Small documents that survive crashes and damage, because there are two copies of each.
//!
//! They contain what a node needs and cannot get from other nodes, such as its identity, its vote and the store's
//! checkpoint. A save replaces one copy after the other. Each time it writes a new file, syncs it, and then renames
//! it, so one copy is always intact.
//!
//! A copy is the file `NAME.a` or `NAME.b`: magic `QUOITDOC`, version u16, the version inverted, length u32,
//! generation u64, CRC-32C of the header so far, the file's name and the bytes; then the bytes. Numbers are
//! little-endian.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::{Disk, DiskFile, is_full, remove_if_there};
use crate::log::free_spares;

/// Maximum length of a document. A checkpoint has up to 640 KiB for each placement of each separate table.
pub const DOCUMENT_BYTES_MAX: usize = 256 << 20;

const MAGIC: [u8; 8] = *b"QUOITDOC";
const VERSION: u16 = 1;
pub(crate) const HEADER_BYTES: usize = 28;
/// The unit in which most file systems give space to files.
const BLOCK_BYTES: u64 = 4_096;
const COPIES: [&str; 2] = ["a", "b"];

/// A loaded document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loaded {
    /// The document as it was saved last.
    pub bytes: Bytes,
    /// The number of the save, from 1.
    pub generation: u64,
    /// The damage of the other copy, and whether it could be repaired: worth a line in the program's log.
    pub repaired: Option<String>,
}

/// Why a document was not loaded or saved.
#[derive(Debug, thiserror::Error)]
pub enum SmallFileError {
    /// Both copies are damaged. Nothing changed. Restore the files from a backup, or move them away if this node's
    /// state may be given up.
    #[error(
        "{name} is damaged in every copy: {detail}; restore {name}.a or {name}.b from a backup, \
         and leave the other files as they are"
    )]
    Damaged {
        /// The document's name.
        name: String,
        /// What is wrong with each copy.
        detail: String,
    },
    /// A newer program wrote the document. Nothing changed. Use that program, or a later one.
    #[error("{name} has format version {version}: use the newer program that wrote it")]
    NewerVersion {
        /// The document's name.
        name: String,
        /// The version found.
        version: u16,
    },
    /// The document is longer than [`DOCUMENT_BYTES_MAX`]. Nothing changed.
    #[error("{name} would be {bytes} bytes long, and at most {DOCUMENT_BYTES_MAX} are allowed")]
    TooLarge {
        /// The document's name.
        name: String,
        /// The document's length.
        bytes: usize,
    },
    /// The disk failed. After a load nothing changed. After a save it is unknown whether the next start finds the old
    /// or the new document: make sure that there is space, and save again or restart.
    #[error("cannot {action} {name}: see that its disk works and has space")]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// The document's name.
        name: String,
        /// The system's error.
        source: io::Error,
    },
}

/// A document on a disk. Only one owner may save it.
pub struct SmallFile {
    disk: Arc<dyn Disk>,
    name: String,
    overwrites: bool,
    frees_spares: bool,
}

/// The state of a copy.
enum Copy {
    Missing,
    Valid { generation: u64, bytes: Bytes },
    Bad(String),
}

impl Copy {
    fn generation(&self) -> u64 {
        match self {
            Copy::Valid { generation, .. } => *generation,
            Copy::Missing | Copy::Bad(_) => 0,
        }
    }
}

impl SmallFile {
    /// The document `name`: a path on the disk, without the endings of the copies.
    pub fn new(disk: Arc<dyn Disk>, name: &str) -> SmallFile {
        SmallFile { disk, name: name.to_owned(), overwrites: false, frees_spares: false }
    }

    /// Lets a save on a full disk overwrite the copies in place, one after the other, if the length is the same. For
    /// documents that a node must save before it can free any space.
    pub fn overwriting(self) -> SmallFile {
        SmallFile { overwrites: true, ..self }
    }

    /// As [`SmallFile::overwriting`], and a save that still finds no space uses the space that the commit log keeps
    /// for later segments. For documents that a start needs, or that let the log be cut.
    pub fn urgent(self) -> SmallFile {
        SmallFile { overwrites: true, frees_spares: true, ..self }
    }

    /// The newest intact copy, for a reader that does not own the document. Repairs nothing.
    pub fn peek(&self) -> Option<Bytes> {
        match [0, 1].into_iter().flat_map(|index| self.read(index)).max_by_key(Copy::generation)? {
            Copy::Valid { bytes, .. } => Some(bytes),
            Copy::Missing | Copy::Bad(_) => None,
        }
    }

    /// Loads the newest intact copy; `None` if the document was never saved. Repairs the other copy before it
    /// returns, so the next damage cannot destroy the document.
    pub fn load(&self) -> Result<Option<Loaded>, SmallFileError> {
        let copies = [self.read(0)?, self.read(1)?];
        let newest = self.newest(&copies)?;
        let Some(newest) = newest else {
            return Ok(None);
        };
        let Copy::Valid { generation, bytes } = &copies[newest] else {
            return Ok(None);
        };
        let other = 1 - newest;
        let wrong = match &copies[other] {
            Copy::Valid { generation: same, .. } if same == generation => None,
            Copy::Valid { .. } => Some("is from an earlier save".to_owned()),
            Copy::Missing => Some("is missing".to_owned()),
            Copy::Bad(detail) => Some(detail.clone()),
        };
        let repaired = wrong.map(|wrong| {
            let path = self.path(other);
            match self.write(other, *generation, bytes) {
                Ok(()) => format!("{path} {wrong}; it was written anew"),
                Err(error) => format!("{path} {wrong}, and could not be written anew: {error}"),
            }
        });
        Ok(Some(Loaded { bytes: bytes.clone(), generation: *generation, repaired }))
    }

    /// Replaces the document. On return both copies are durable.
    pub fn save(&self, bytes: &[u8]) -> Result<(), SmallFileError> {
        if bytes.len() > DOCUMENT_BYTES_MAX {
            return Err(SmallFileError::TooLarge { name: self.name.clone(), bytes: bytes.len() });
        }
        match self.save_copies(bytes) {
            Err(SmallFileError::Io { source, .. })
                if self.frees_spares && is_full(&source) && free_spares(&*self.disk) =>
            {
                self.save_copies(bytes)
            }
            saved => saved,
        }
    }

    fn save_copies(&self, bytes: &[u8]) -> Result<(), SmallFileError> {
        let copies = [self.read(0)?, self.read(1)?];
        let older = usize::from(copies[0].generation() > copies[1].generation());
        // Replace the older copy first, so the newest document survives a crash. The generation saturates only if a
        // file was forged.
        let generation = copies[1 - older].generation().saturating_add(1);
        for index in [older, 1 - older] {
            self.write(index, generation, bytes).map_err(self.failed("write"))?;
        }
        Ok(())
    }

    /// The index of the newest intact copy; `None` if the document was never saved.
    fn newest(&self, copies: &[Copy; 2]) -> Result<Option<usize>, SmallFileError> {
        let best = usize::from(copies[1].generation() > copies[0].generation());
        if copies[best].generation() > 0 {
            return Ok(Some(best));
        }
        let detail = |index: usize| match &copies[index] {
            Copy::Bad(detail) => format!("{} {detail}", self.path(index)),
            Copy::Missing | Copy::Valid { .. } => format!("{} is missing", self.path(index)),
        };
        if copies.iter().all(|copy| matches!(copy, Copy::Missing)) {
            return Ok(None);
        }
        Err(SmallFileError::Damaged {
            name: self.name.clone(),
            detail: format!("{}, {}", detail(0), detail(1)),
        })
    }

    fn read(&self, index: usize) -> Result<Copy, SmallFileError> {
        let path = self.path(index);
        let file = match self.disk.open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Copy::Missing),
            Err(error) => return Err(self.failed("open")(error)),
        };
        let length = file.len().map_err(self.failed("read"))?;
        if length < HEADER_BYTES as u64 || length > (HEADER_BYTES + DOCUMENT_BYTES_MAX) as u64 {
            return Ok(Copy::Bad(format!("has an impossible length of {length}")));
        }
        let content = match read_twice(&*file, length as usize) {
            Ok(content) => content,
            // Count this as damage: after one bad sector the other copy is still good. If the disk has failed
            // altogether, reading the other copy fails too.
            Err(error) => return Ok(Copy::Bad(format!("cannot be read ({error})"))),
        };
        self.decode(&path, content)
    }

    fn decode(&self, path: &str, content: Vec<u8>) -> Result<Copy, SmallFileError> {
        let version = u16::from_le_bytes([content[8], content[9]]);
        let inverted = u16::from_le_bytes([content[10], content[11]]);
        if content[..8] != MAGIC || version != !inverted {
            return Ok(Copy::Bad("is no document of this store".to_owned()));
        }
        if version > VERSION {
            let name = self.name.clone();
            return Err(SmallFileError::NewerVersion { name, version });
        }
        let (header, bytes) = content.split_at(HEADER_BYTES);
        let (fields, checksum) = header.split_at(HEADER_BYTES - 4);
        let mut number = [0; 8];
        number.copy_from_slice(&fields[16..24]);
        let generation = u64::from_le_bytes(number);
        let sound = fields[12..16] == (bytes.len() as u32).to_le_bytes()
            && checksum == checksum_of(fields, path, bytes).to_le_bytes()
            && version == VERSION
            && generation > 0;
        if !sound {
            return Ok(Copy::Bad("fails its checksum".to_owned()));
        }
        Ok(Copy::Valid { generation, bytes: Bytes::from(content).slice(HEADER_BYTES..) })
    }

    fn write(&self, index: usize, generation: u64, bytes: &[u8]) -> io::Result<()> {
        let path = self.path(index);
        let mut content = Vec::with_capacity(HEADER_BYTES + bytes.len());
        content.extend_from_slice(&MAGIC);
        content.extend_from_slice(&VERSION.to_le_bytes());
        content.extend_from_slice(&(!VERSION).to_le_bytes());
        content.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        content.extend_from_slice(&generation.to_le_bytes());
        let checksum = checksum_of(&content, &path, bytes);
        content.extend_from_slice(&checksum.to_le_bytes());
        content.extend_from_slice(bytes);

        let directory = self.name.rsplit_once('/').map_or("", |(parent, _)| parent);
        self.disk.create_directory(directory)?;
        let temporary = format!("{}.new", self.name);
        match self.write_new(&temporary, &content) {
            Ok(()) => self.disk.rename(&temporary, &path)?,
            Err(error) if self.overwrites && is_full(&error) => {
                // The incomplete file takes space.
                let _ = self.disk.remove(&temporary);
                if !self.overwrite(&path, &content)? && !self.recreate(&path, &content)? {
                    return Err(error);
                }
            }
            Err(error) => return Err(error),
        }
        self.disk.sync_directory(directory)
    }

    fn write_new(&self, path: &str, content: &[u8]) -> io::Result<()> {
        remove_if_there(&*self.disk, path)?;
        let mut file = self.disk.create(path)?;
        file.write_all_at(content, 0)?;
        file.sync_data()
    }

    /// Overwrites a copy in place if it has the same length, which needs no space. Returns whether it did. Meanwhile
    /// the other copy is intact.
    fn overwrite(&self, path: &str, content: &[u8]) -> io::Result<bool> {
        let mut file = match self.disk.open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            opened => opened?,
        };
        if file.len()? != content.len() as u64 {
            return Ok(false);
        }
        file.write_all_at(content, 0)?;
        file.sync_data()?;
        Ok(true)
    }

    /// Replaces a copy of an urgent document in the blocks that its removal frees, if they are enough. Returns whether it did.
    /// Meanwhile the other copy is intact.
    fn recreate(&self, path: &str, content: &[u8]) -> io::Result<bool> {
        let Some(file) = self.disk.open(path).ok().filter(|_| self.frees_spares) else {
            return Ok(false);
        };
        let length = file.len()?;
        if length.div_ceil(BLOCK_BYTES) != (content.len() as u64).div_ceil(BLOCK_BYTES) {
            return Ok(false);
        }
        let former = read_twice(&*file, length as usize)?;
        // An open file would keep its blocks.
        drop(file);
        let written = self.write_new(path, content);
        if written.is_err() {
            // If this fails too, the next load or save writes the copy again.
            let _ = self.write_new(path, &former);
        }
        written.map(|()| true)
    }

    fn path(&self, index: usize) -> String {
        format!("{}.{}", self.name, COPIES[index])
    }

    fn failed(&self, action: &'static str) -> impl Fn(io::Error) -> SmallFileError {
        let name = self.name.clone();
        move |source| SmallFileError::Io { action, name: name.clone(), source }
    }
}

/// Reads a file's content, and tries again after an error. Otherwise a temporary error would make the next save
/// overwrite a good copy.
fn read_twice(file: &dyn DiskFile, length: usize) -> io::Result<Vec<u8>> {
    let mut content = vec![0; length];
    if file.read_exact_at(&mut content, 0).is_err() {
        file.read_exact_at(&mut content, 0)?;
    }
    Ok(content)
}

pub(crate) fn checksum_of(fields: &[u8], path: &str, bytes: &[u8]) -> u32 {
    let sum = crc32c::crc32c_append(crc32c::crc32c(fields), path.as_bytes());
    crc32c::crc32c_append(sum, bytes)
}

#[cfg(test)]
mod tests;
