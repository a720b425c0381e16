//! Damages, copies and removes the files of a node, and fills its disk.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use fastrand::Rng;

use crate::cluster::{ClusterError, file};

/// Name of the file that fills the disk.
const FILLER: &str = "filler";
const FILL_BYTES: usize = 1 << 20;
/// Maximum size of the file that fills the disk, in case the disk is larger than expected.
const FILL_BYTES_MAX: u64 = 1 << 30;
/// Maximum number of places that are damaged at a time.
const PLACES_MAX: usize = 3;
/// Size of the unit that is damaged, in bytes.
const PAGE: usize = 4_096;

/// Fills the disk, and returns the number of bytes that this took.
pub(crate) fn fill(data: &Path) -> Result<u64, ClusterError> {
    let path = data.join(FILLER);
    let mut filler = File::create(&path).map_err(file("made", &path))?;
    let (mut written, mut step) = (0, FILL_BYTES);
    let block = vec![0x5a; FILL_BYTES];
    while written < FILL_BYTES_MAX && step > 0 {
        match filler.write(&block[..step]) {
            Ok(count) => written += count as u64,
            // Smaller and smaller writes use up the last free bytes too.
            Err(error) if error.kind() == ErrorKind::StorageFull => step /= 2,
            Err(error) => return Err(file("written", &path)(error)),
        }
    }
    Ok(written)
}

/// Frees the space again. Returns whether the disk was filled before.
pub(crate) fn free(data: &Path) -> Result<bool, ClusterError> {
    let path = data.join(FILLER);
    Ok(unless_removed(fs::remove_file(&path)).map_err(file("removed", &path))?.is_some())
}

/// Removes a directory with its content, if it exists.
pub(super) fn wipe(data: &Path) -> Result<(), ClusterError> {
    unless_removed(fs::remove_dir_all(data)).map(drop).map_err(file("removed", data))
}

/// Copies a directory with its content.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), ClusterError> {
    let work = || -> io::Result<()> {
        for path in files(from)? {
            let target = to.join(path.strip_prefix(from).unwrap_or(&path));
            if let Some(parent) = target.parent() {
                fs::create_dir_all(parent)?;
            }
            fs::copy(&path, &target)?;
        }
        Ok(())
    };
    work().map_err(file("copied", from))
}

/// All files below a directory, sorted by path.
fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut left = vec![directory.to_owned()];
    while let Some(directory) = left.pop() {
        for entry in unless_removed(fs::read_dir(&directory))?.into_iter().flatten() {
            let path = entry?.path();
            if path.is_dir() { left.push(path) } else { found.push(path) }
        }
    }
    found.sort();
    Ok(found)
}

/// The table files and blob files of all shards, without the files that list them.
fn table_files(data: &Path) -> Result<Vec<PathBuf>, ClusterError> {
    let mut found = files(data).map_err(file("read", data))?;
    found.retain(|path| path.parent().is_some_and(|parent| parent.ends_with("tables/tables")));
    Ok(found)
}

/// `None` if the file is gone: a node that runs may remove it at any time.
fn unless_removed<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Flips a bit or zeroes a page in one table file or blob file, and describes the place. The node may be running.
pub(crate) fn damage_table(data: &Path, random: &mut Rng) -> Result<String, ClusterError> {
    let mut found = table_files(data)?;
    found.retain(|path| path.metadata().is_ok_and(|file| file.len() > 0));
    random.shuffle(&mut found);
    for path in found {
        if let Some(what) =
            unless_removed(damage_file(&path, random)).map_err(file("damaged", &path))?
        {
            return Ok(format!("{what} in {}", path.display()));
        }
    }
    Err(ClusterError::Wrong(format!("{} has no table file", data.display())))
}

/// Flips a bit of a large value in each file that has it. Returns whether there is such a file. The node may be running.
pub(crate) fn damage_value(data: &Path, value: &[u8]) -> Result<bool, ClusterError> {
    let sample = &value[value.len() / 2..][..16];
    let mut is_found = false;
    for path in table_files(data)? {
        let mut work = || -> io::Result<()> {
            let bytes = fs::read(&path)?;
            if let Some(at) = memchr::memmem::find(&bytes, sample) {
                OpenOptions::new()
                    .write(true)
                    .open(&path)?
                    .write_all_at(&[bytes[at] ^ 1], at as u64)?;
                is_found = true;
            }
            Ok(())
        };
        unless_removed(work()).map_err(file("damaged", &path))?;
    }
    Ok(is_found)
}

/// Flips bits or zeroes pages in the commit log or the tables, and describes the places. The small files
/// with the node's identity are left alone: each has a second copy.
pub(super) fn damage(data: &Path, random: &mut Rng) -> Result<String, ClusterError> {
    let is_data = |path: &PathBuf| {
        let text = path.strip_prefix(data).unwrap_or(path).to_string_lossy().into_owned();
        text.contains("tables/") || text.contains("log") || text.contains("segment")
    };
    let mut found = files(data).map_err(file("read", data))?;
    found.retain(|path| is_data(path) && path.metadata().is_ok_and(|file| file.len() > 0));
    let mut descriptions = Vec::new();
    for _ in 0..random.usize(1..=PLACES_MAX) {
        if found.is_empty() {
            break;
        }
        let path = &found[random.usize(..found.len())];
        let what = damage_file(path, random).map_err(file("damaged", path))?;
        descriptions
            .push(format!("{what} in {}", path.strip_prefix(data).unwrap_or(path).display()));
    }
    Ok(descriptions.join(", "))
}

/// Flips a bit in every page of the first half of each table. That half holds the data blocks; the index
/// is behind them and stays readable.
pub(super) fn damage_everywhere(data: &Path, random: &mut Rng) -> Result<String, ClusterError> {
    let found = table_files(data)?;
    let mut pages = 0;
    for path in &found {
        let work = |random: &mut Rng| -> io::Result<usize> {
            let mut bytes = fs::read(path)?;
            let half = bytes.len() / 2;
            for page in bytes[..half].chunks_mut(PAGE) {
                let at = random.usize(..page.len());
                page[at] ^= 1 << random.u8(..8);
            }
            fs::write(path, &bytes)?;
            Ok(half.div_ceil(PAGE))
        };
        pages += work(random).map_err(file("damaged", path))?;
    }
    Ok(format!("a bit flipped in each of {pages} pages of {} tables", found.len()))
}

/// Flips one bit or zeroes one page at a random place, and describes it.
fn damage_file(path: &Path, random: &mut Rng) -> io::Result<String> {
    let mut opened = OpenOptions::new().read(true).write(true).open(path)?;
    let length = used(&mut opened)?.max(1);
    let at = random.u64(..length);
    opened.seek(SeekFrom::Start(at))?;
    let what = if random.bool() {
        let mut byte = [0];
        opened.read_exact(&mut byte)?;
        opened.seek(SeekFrom::Start(at))?;
        opened.write_all(&[byte[0] ^ (1 << random.u8(..8))])?;
        format!("a bit flipped at {at}")
    } else {
        let page = usize::try_from(length - at).unwrap_or(PAGE).min(PAGE);
        opened.write_all(&vec![0; page])?;
        format!("{page} bytes zeroed at {at}")
    };
    opened.sync_all()?;
    Ok(what)
}

/// Length of the part that was written: segments of the log are allocated in advance and end with zeros.
fn used(opened: &mut File) -> io::Result<u64> {
    let mut bytes = Vec::new();
    opened.read_to_end(&mut bytes)?;
    let last = bytes.iter().rposition(|byte| *byte != 0);
    Ok(last.map_or(0, |last| last as u64 + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_hits_the_tables_and_a_copy_restores_them() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let (data, copied) = (scratch.path().join("data"), scratch.path().join("copy"));
        fs::create_dir_all(data.join("tables")).expect("made");
        let table = data.join("tables").join("1");
        fs::write(&table, vec![7; 10_000]).expect("written");
        fs::write(data.join("identity"), b"me").expect("written");
        copy(&data, &copied).expect("copied");
        let descriptions = damage(&data, &mut Rng::with_seed(5)).expect("damaged");
        assert!(descriptions.contains("in tables/1"), "{descriptions}");
        assert_ne!(fs::read(&table).expect("there"), vec![7; 10_000]);
        assert_eq!(fs::read(data.join("identity")).expect("there"), b"me");
        wipe(&data).expect("wiped");
        wipe(&data).expect("nothing is there");
        copy(&copied, &data).expect("copied");
        assert_eq!(fs::read(&table).expect("there"), vec![7; 10_000]);
        assert!(!free(&data).expect("it was never full"));
    }
}
