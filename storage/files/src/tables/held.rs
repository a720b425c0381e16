//! Holding the tables' files of one moment, for a snapshot.
//!
//! Table files never change after they are written. While a version of the tree is held, lsm-tree deletes none of its
//! files, so there is time to make hard links. The two small files that describe a version are read at once, because
//! the next compaction replaces them.

use std::any::Any;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io, thread};

use lsm_tree::AbstractTree;
use quoit_storage::engine::EngineError;

use super::excised::Excised;
use super::guard::{self, CURRENT_FILE, Contents, Flaw, TABLES_FOLDER};
use super::leftovers::Reading;
use super::open::{self, TreePaths};
use super::{Tables, TablesError, TablesOptions};

/// Maximum number of attempts to read the files of the tree's version. A compaction writes the new version file a
/// moment before the tree uses it, so the two may differ.
const TRIES_MAX: u32 = 400;
/// Pause between two attempts.
const TRY_PAUSE: Duration = Duration::from_millis(5);
/// Maximum number of attempts to read `current` and the version file that it names. They may change between the reads.
const CURRENT_READS_MAX: u32 = 3;

/// Names and contents of small files.
pub type SmallFiles = Vec<(String, Vec<u8>)>;

/// One file of the tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldFile {
    /// The path, relative to the tables' directory.
    pub name: String,
    /// The xxh3-128 of the file when it was written.
    pub checksum: u128,
}

/// The tables' files of one moment. They are not deleted until this is dropped.
pub struct HeldTables {
    /// The tables' directory.
    pub directory: PathBuf,
    /// The table files.
    pub tables: Vec<HeldFile>,
    /// The small files that describe the version. The next compaction replaces them on the disk.
    pub small: SmallFiles,
    _version: Box<dyn Any + Send + Sync>,
    _reading: Reading,
}

impl Tables {
    /// Takes hold of the current files. They lack the data that is in memory only.
    ///
    /// # Errors
    /// The files cannot be read.
    pub fn hold(&self) -> Result<HeldTables, EngineError> {
        let directory = self.paths.directory.clone();
        let mut failure = String::new();
        let reading = self.views.reading();
        for _ in 0..TRIES_MAX {
            let version = self.tree.current_version();
            match read_current(&directory) {
                Ok((contents, small)) if contents.version == version.id() => {
                    let tables = held_files(&contents, &self.excised());
                    return Ok(HeldTables {
                        directory,
                        tables,
                        small,
                        _version: Box::new(version),
                        _reading: reading,
                    });
                }
                Ok(_) => failure = "compactions do not come to rest".to_owned(),
                Err(Flaw::Damaged(reason)) => failure = reason,
                Err(flaw) => return Err(EngineError::Io(format!("{flaw:?}"))),
            }
            thread::sleep(TRY_PAUSE);
        }
        Err(EngineError::Damaged(failure))
    }

    /// Opens the tables of a snapshot for reading, without changing their directory. Creates links to the files in
    /// `scratch`, a directory of the caller.
    ///
    /// # Errors
    /// [`TablesError`]; damage is an [`io::ErrorKind::InvalidData`].
    pub fn open_frozen(
        directory: &Path,
        scratch: &Path,
        options: &TablesOptions,
    ) -> Result<Tables, TablesError> {
        let failed = TablesError::io(directory);
        let damaged = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
        let contents = match guard::read_version(directory, &directory.join(CURRENT_FILE)) {
            Ok(contents) => contents,
            Err(Flaw::Damaged(reason)) => return Err(failed(damaged(reason))),
            Err(Flaw::Newer(found)) => {
                return Err(TablesError::NewerVersion { found: found.into(), known: open::FORMAT });
            }
            Err(Flaw::Foreign(path)) => return Err(TablesError::Foreign(path)),
            Err(Flaw::Io(path, error)) => return Err(TablesError::io(&path)(error)),
        };
        link_beside(directory, scratch, &contents).map_err(failed)?;
        let paths = TreePaths { directory: scratch.to_owned() };
        open::open_frozen(paths, options)
    }
}

fn held_files(contents: &Contents, excised: &Excised) -> Vec<HeldFile> {
    contents
        .file
        .tables()
        .map(|table| HeldFile {
            name: format!("{TABLES_FOLDER}/{}", table.number),
            checksum: excised.checksum(table.number, table.checksum),
        })
        .collect()
}

/// Reads the version that `current` names, with the contents of `current` and of the version file.
fn read_current(directory: &Path) -> Result<(Contents, SmallFiles), Flaw> {
    let path = directory.join(CURRENT_FILE);
    let read = |path: &Path| fs::read(path).map_err(|error| Flaw::reading(path, error));
    let mut flaw = None;
    for _ in 0..CURRENT_READS_MAX {
        let current = read(&path)?;
        let found = guard::read_version(directory, &path).and_then(|contents| {
            let name = format!("v{}", contents.version);
            let version = read(&directory.join(&name))?;
            Ok((contents, vec![(name, version)]))
        });
        match found {
            Ok((contents, mut small)) if read(&path)? == current => {
                small.push((CURRENT_FILE.to_owned(), current));
                return Ok((contents, small));
            }
            Ok(_) => {}
            Err(found) => flaw = Some(found),
        }
    }
    Err(flaw.unwrap_or_else(|| Flaw::Damaged("`current` changes all the time".to_owned())))
}

/// Links the table files into `scratch`. If lsm-tree then deletes files that it considers leftovers, it deletes only
/// links.
fn link_beside(directory: &Path, scratch: &Path, contents: &Contents) -> io::Result<()> {
    let directory = fs::canonicalize(directory)?;
    fs::create_dir_all(scratch.join(TABLES_FOLDER))?;
    for name in [CURRENT_FILE.to_owned(), format!("v{}", contents.version)] {
        fs::copy(directory.join(&name), scratch.join(&name))?;
    }
    contents.tables.iter().try_for_each(|number| {
        let name = format!("{TABLES_FOLDER}/{number}");
        std::os::unix::fs::symlink(directory.join(&name), scratch.join(&name))
    })
}
