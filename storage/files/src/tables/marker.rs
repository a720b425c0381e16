//! The marker next to the tables' directory, which says that there are tables, and of which format; and the durable
//! replacement of such small files.

use std::path::{Path, PathBuf};
use std::{fs, io};

use xxhash_rust::xxh3::xxh3_64;

use crate::file_operations::FileOperations;

/// The format that this code writes. Raise it if an older program cannot read the tables any more.
pub(super) const FORMAT: u32 = 2;
const MARKER_MAGIC: &[u8; 8] = b"QTTABLES";
const CHECKSUM_BYTES: usize = 8;

/// The content of the marker next to the tables' directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Marker {
    /// There is no marker, so there never were tables.
    Missing,
    /// The marker is damaged. There were tables.
    Damaged,
    /// There were tables of this format.
    Format(u32),
}

impl Marker {
    pub(super) fn read(path: &Path) -> io::Result<Marker> {
        let bytes = match fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Marker::Missing),
            Err(error) => return Err(error),
        };
        let format = unsealed(&bytes)
            .and_then(|content| content.strip_prefix(MARKER_MAGIC)?.try_into().ok())
            .map(u32::from_le_bytes);
        Ok(format.map_or(Marker::Damaged, Marker::Format))
    }

    pub(super) fn write(
        operations: &dyn FileOperations,
        path: &Path,
        format: u32,
    ) -> io::Result<()> {
        let mut bytes = MARKER_MAGIC.to_vec();
        bytes.extend(format.to_le_bytes());
        replace(operations, path, &sealed(bytes))
    }
}

/// The name under which a file is written before it replaces another one.
pub(super) fn temporary(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    name.into()
}

/// Durably replaces a file. A crash leaves the old one or the new one.
pub(super) fn replace(
    operations: &dyn FileOperations,
    path: &Path,
    bytes: &[u8],
) -> io::Result<()> {
    operations.write(&temporary(path), bytes)?;
    operations.rename(&temporary(path), path)?;
    sync_parent(operations, path)
}

/// Durably removes a file, if it exists.
pub(super) fn remove(operations: &dyn FileOperations, path: &Path) -> io::Result<()> {
    if !path.try_exists()? {
        return Ok(());
    }
    operations.remove_file(path)?;
    sync_parent(operations, path)
}

/// Syncs the directory that contains `path`.
pub(super) fn sync_parent(operations: &dyn FileOperations, path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    operations.sync_directory(parent.unwrap_or(Path::new(".")))
}

/// Adds a checksum.
pub(super) fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    let checksum = xxh3_64(&bytes);
    bytes.extend(checksum.to_le_bytes());
    bytes
}

/// Removes the checksum; `None` if it is wrong.
pub(super) fn unsealed(bytes: &[u8]) -> Option<&[u8]> {
    let (content, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
    (xxh3_64(content) == u64::from_le_bytes(*checksum)).then_some(content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file_operations::FileSystem;

    #[test]
    fn a_damaged_marker_is_not_taken_for_a_missing_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("marker");
        assert_eq!(Marker::read(&path).unwrap(), Marker::Missing);
        Marker::write(&FileSystem, &path, 3).unwrap();
        assert_eq!(Marker::read(&path).unwrap(), Marker::Format(3));
        let whole = fs::read(&path).unwrap();
        for bit in 0..whole.len() * 8 {
            let mut damaged = whole.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, damaged).unwrap();
            assert_eq!(Marker::read(&path).unwrap(), Marker::Damaged);
        }
    }
}
