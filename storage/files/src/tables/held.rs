//! Holding the tables' files of one moment, for a snapshot; and reading such a snapshot.
//!
//! Table files never change after they are written. While they are held, none of them is deleted, so there is time to make
//! hard links.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::files::Files;
use super::open::{Opened, TablesPaths, open_listed};
use super::pinned::BlockReader;
use super::{Tables, TablesError, TablesOptions, list_copies, migration};
use crate::file_operations::FileSystem;

/// The name of the file list in a snapshot.
const LIST_FILE: &str = "list";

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
    /// The table files and blob files.
    pub tables: Vec<HeldFile>,
    /// The small files that a snapshot needs beside the table files.
    pub small: SmallFiles,
    _files: Arc<Files>,
}

impl Tables {
    /// Takes hold of the current files. They lack the data that is in memory only.
    pub fn hold(&self) -> HeldTables {
        let files = self.views.files();
        let tables = files
            .list
            .checksums()
            .into_iter()
            .map(|(number, checksum)| HeldFile { name: TablesPaths::table_name(number), checksum });
        HeldTables {
            directory: self.paths.directory.clone(),
            tables: tables.collect(),
            small: vec![(LIST_FILE.to_owned(), files.list.encode())],
            _files: files,
        }
    }

    /// Opens the tables of a snapshot of any release. The caller has verified its files, and only reads.
    ///
    /// # Errors
    /// [`TablesError`]; damage is an [`std::io::ErrorKind::InvalidData`].
    pub fn open_frozen(directory: &Path, options: &TablesOptions) -> Result<Tables, TablesError> {
        let paths = TablesPaths { directory: directory.to_owned() };
        let (blocks, path) = (BlockReader::new(options), directory.join(LIST_FILE));
        let opened = match path.try_exists().map_err(TablesError::io(&path))? {
            true => list_copies::read(&path).and_then(|list| open_listed(&paths, &blocks, list)),
            false => migration::open(&paths, &blocks),
        };
        let contents = opened.map_err(|flaw| flaw.into_error(directory))?;
        let opened = Opened { contents, blocks, lock: None };
        Ok(Tables::new(paths, opened, options.clone(), Arc::new(FileSystem)))
    }
}
