//! Opening the tables. Damaged tables are moved aside, and replaced by empty ones.
//!
//! The directory has the two copies of the file list, and the folder `tables` with the table files and blob files. Next to it there are
//! files with its name and an ending:
//!
//! - `.lock`: locked while the tables are open.
//! - `.marker`: tables exist, and their format.
//! - `.condemned`: the next open must rebuild the tables, and the reason. Only earlier releases write this file.
//! - `.rebuilt`: the tables were rebuilt, and the caller has not acknowledged it. So a crash in between cannot make lost
//!   keys look absent.
//! - `.damaged-1`, `.damaged-2`: damaged tables, the newest first.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use lsm_tree::Table;
use quoit_storage::file_list::FileList;

use super::guard::{Flaw, list_tables, open_table};
use super::list_copies::{self, Loaded};
use super::marker::{self, FORMAT, Marker};
use super::pinned::BlockReader;
use super::{OpenReport, TablesError, TablesOptions, migration, suspects};
use crate::disk::remove_directory;
use crate::file_operations::{FileOperations, FileSystem};

const TABLES_FOLDER: &str = "tables";
/// Number of damaged directories that are kept for an investigation.
const ASIDE_COUNT_MAX: u32 = 2;
/// Maximum number of bytes that are read of a reason in a note.
const NOTE_BYTES_MAX: usize = 4_096;

/// Open tables.
pub(super) struct Opened {
    pub(super) contents: Contents,
    pub(super) blocks: BlockReader,
    /// Locked until the tables are closed; `None` for a snapshot.
    pub(super) lock: Option<File>,
}

/// A file list, and its open files.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) list: FileList,
    pub(super) tables: Vec<Table>,
}

/// The paths of the tables' directory and of the files next to it.
#[derive(Debug, Clone)]
pub(super) struct TablesPaths {
    pub(super) directory: PathBuf,
}

/// What an open finds in the directory.
enum Found {
    /// There are no tables, or their creation was interrupted.
    Nothing,
    /// Tables of this format, and the copies of their list.
    Listed(Contents, Loaded),
    /// Tables of format 1.
    Unlisted(Contents),
}

impl TablesPaths {
    /// The path of a table's file, relative to the directory.
    pub(super) fn table_name(number: u64) -> String {
        format!("{TABLES_FOLDER}/{number}")
    }

    pub(super) fn table(&self, number: u64) -> PathBuf {
        self.directory.join(Self::table_name(number))
    }

    fn folder(&self) -> PathBuf {
        self.directory.join(TABLES_FOLDER)
    }

    pub(super) fn beside(&self, ending: &str) -> PathBuf {
        let mut name: OsString = self.directory.as_os_str().to_owned();
        name.push(ending);
        name.into()
    }

    fn aside(&self, number: u32) -> PathBuf {
        self.beside(&format!(".damaged-{number}"))
    }

    pub(super) fn condemned(&self) -> PathBuf {
        self.beside(".condemned")
    }

    pub(super) fn rebuilt(&self) -> PathBuf {
        self.beside(".rebuilt")
    }

    fn marker(&self) -> PathBuf {
        self.beside(".marker")
    }

    fn lock(&self) -> Result<File, TablesError> {
        if let Some(parent) = self.directory.parent() {
            fs::create_dir_all(parent).map_err(TablesError::io(parent))?;
        }
        let path = self.beside(".lock");
        let lock = File::create(&path).map_err(TablesError::io(&path))?;
        match lock.try_lock() {
            Ok(()) => Ok(lock),
            Err(TryLockError::WouldBlock) => Err(TablesError::Locked(self.directory.clone())),
            Err(TryLockError::Error(error)) => Err(TablesError::io(&path)(error)),
        }
    }
}

/// Opens the tables, creates them, or rebuilds them if they are damaged.
pub(super) fn open(
    paths: &TablesPaths,
    options: &TablesOptions,
    operations: &dyn FileOperations,
) -> Result<(Opened, OpenReport), TablesError> {
    let (lock, failed) = (paths.lock()?, TablesError::io(&paths.directory));
    let marker = Marker::read(&paths.marker()).map_err(TablesError::io(&paths.marker()))?;
    if let Marker::Format(found) = marker
        && found > FORMAT
    {
        return Err(TablesError::NewerVersion { found, known: FORMAT });
    }
    let blocks = BlockReader::new(options);
    let found = match find(paths, &blocks, marker) {
        Ok(Found::Nothing) if options.expect_existing || marker != Marker::Missing => {
            Err(Flaw::Damaged("the tables are gone".to_owned()))
        }
        found => found,
    };
    let is_created = matches!(found, Ok(Found::Nothing));
    let save =
        |it: Contents| Ok(list_copies::save(operations, &paths.directory, &it.list).map(|()| it)?);
    let create =
        || operations.make_directory(&paths.folder()).and_then(|()| save(Contents::default()));
    let contents = match found {
        Ok(Found::Listed(contents, loaded)) => {
            loaded.settle(operations, &paths.directory).map(|()| contents)
        }
        Ok(Found::Unlisted(contents)) => save(contents),
        Ok(Found::Nothing) => create(),
        Err(Flaw::Damaged(reason)) => set_aside(operations, paths, &reason).and_then(|()| create()),
        Err(flaw) => return Err(flaw.into_error(&paths.directory)),
    };
    let contents = contents.map_err(failed)?;
    finish_open(operations, paths, marker, &contents.list).map_err(failed)?;
    let report = report(paths, is_created).map_err(TablesError::io(&paths.rebuilt()))?;
    Ok((Opened { contents, blocks, lock: Some(lock) }, report))
}

/// Deletes the files that a crash has left in the tables' `directory`. An open does the same, but may fail before if the
/// disk is full. The caller owns the directory, and the tables are closed.
///
/// # Errors
/// The disk failed, or it is unknown which files are needed. In this case open the tables.
pub fn remove_leftovers(directory: &Path) -> io::Result<()> {
    let paths = TablesPaths { directory: directory.to_owned() };
    if paths.condemned().try_exists()? {
        return Ok(());
    }
    let unknown = |flaw: Flaw| io::Error::other(format!("{flaw:?}"));
    let needed = match migration::has_list(directory).map_err(unknown)? {
        true => migration::numbers(directory).map_err(unknown)?.into_iter().collect(),
        false => match list_copies::load(directory).map_err(unknown)? {
            Some(loaded @ Loaded { stale: None, .. }) => {
                loaded.settle(&FileSystem, directory)?;
                loaded.list.checksums().into_keys().collect()
            }
            // The open decides between the copies.
            Some(_) | None => return Ok(()),
        },
    };
    keep_only(&FileSystem, &paths, &needed)
}

/// Verifies and opens the files of a list.
pub(super) fn open_listed(
    paths: &TablesPaths,
    blocks: &BlockReader,
    list: FileList,
) -> Result<Contents, Flaw> {
    /// Each file takes a few reads, one after the other. A disk can do many at a time.
    const THREADS_MAX: usize = 16;
    let open = |number: &u64| open_table(paths, blocks, *number).map(|(table, _)| table);
    let numbers: Vec<u64> = list.files().into_keys().collect();
    let tables = std::thread::scope(|scope| {
        let shares = numbers.chunks(numbers.len().div_ceil(THREADS_MAX).max(THREADS_MAX));
        let threads: Vec<_> =
            shares.map(|it| scope.spawn(|| Vec::from_iter(it.iter().map(open)))).collect();
        let opened = threads.into_iter().flat_map(|it| it.join().expect("opening catches panics"));
        opened.collect::<Result<_, _>>()
    })?;
    Ok(Contents { list, tables })
}

fn find(paths: &TablesPaths, blocks: &BlockReader, marker: Marker) -> Result<Found, Flaw> {
    let (directory, condemned) = (&paths.directory, paths.condemned());
    if let Some(reason) = read_note(&condemned).map_err(|error| Flaw::Io(condemned, error))? {
        return Err(Flaw::Damaged(reason));
    }
    match fs::metadata(directory) {
        Ok(metadata) if metadata.is_dir() => {}
        Ok(_) => return Err(Flaw::Foreign(directory.to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Nothing),
        Err(error) => return Err(Flaw::Io(directory.to_owned(), error)),
    }
    let present = list_tables(&paths.folder())?;
    let has_old_list = migration::has_list(directory)?;
    // Until the marker has this format, a file list may be left from a migration after which an older program has run.
    let counts = marker == Marker::Format(FORMAT) || !has_old_list;
    match if counts { list_copies::load(directory)? } else { None } {
        Some(loaded) => Ok(Found::Listed(open_listed(paths, blocks, loaded.list.clone())?, loaded)),
        None if has_old_list => migration::open(paths, blocks).map(Found::Unlisted),
        None if present.is_empty() => Ok(Found::Nothing),
        None => Err(Flaw::Damaged("there are table files, but no list of them".to_owned())),
    }
}

/// Moves damaged tables aside.
fn set_aside(operations: &dyn FileOperations, paths: &TablesPaths, reason: &str) -> io::Result<()> {
    tracing::error!(reason, "the sorted tables are rebuilt empty");
    // Before anything else: from now on every open reports the loss, even after a crash.
    marker::replace(operations, &paths.rebuilt(), reason.as_bytes())?;
    if paths.directory.try_exists()? {
        for number in (1..=ASIDE_COUNT_MAX).rev() {
            if number == ASIDE_COUNT_MAX {
                remove_directory(&paths.aside(number))?;
            } else if paths.aside(number).try_exists()? {
                fs::rename(paths.aside(number), paths.aside(number + 1))?;
            }
        }
        fs::rename(&paths.directory, paths.aside(1))?;
    }
    marker::sync_parent(operations, &paths.directory)
}

/// Updates the marker once the list is durable, and deletes the files that are not needed.
fn finish_open(
    operations: &dyn FileOperations,
    paths: &TablesPaths,
    marker: Marker,
    list: &FileList,
) -> io::Result<()> {
    if marker == Marker::Damaged {
        tracing::warn!(file = %paths.marker().display(), "the marker of the tables is damaged; writing it again");
    }
    if marker != Marker::Format(FORMAT) {
        Marker::write(operations, &paths.marker(), FORMAT)?;
    }
    marker::remove(operations, &paths.condemned())?;
    migration::clean(operations, paths)?;
    operations.make_directory(&paths.folder())?;
    for entry in fs::read_dir(&paths.directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if (name.starts_with(".tmp") && name != suspects::NOTE_FILE) || name.ends_with(".new") {
            operations.remove_file(&entry.path())?;
        }
    }
    keep_only(operations, paths, &list.checksums().into_keys().collect())
}

/// Deletes all table files and blob files but these.
fn keep_only(
    operations: &dyn FileOperations,
    paths: &TablesPaths,
    needed: &BTreeSet<u64>,
) -> io::Result<()> {
    let present = list_tables(&paths.folder()).map_err(|it| io::Error::other(format!("{it:?}")))?;
    let mut surplus = present.into_iter().filter(|number| !needed.contains(number));
    surplus.try_for_each(|number| operations.remove_file(&paths.table(number)))
}

fn report(paths: &TablesPaths, created: bool) -> io::Result<OpenReport> {
    Ok(match read_note(&paths.rebuilt())? {
        Some(reason) => {
            let aside = paths.aside(1);
            OpenReport::Rebuilt { reason, aside: aside.try_exists()?.then_some(aside) }
        }
        None if created => OpenReport::Created,
        None => OpenReport::Opened,
    })
}

fn read_note(path: &Path) -> io::Result<Option<String>> {
    match fs::read(path) {
        Ok(mut bytes) => {
            bytes.truncate(NOTE_BYTES_MAX);
            Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
