//! Holding the tables' files of one moment, for a snapshot; and reading such a snapshot.
//!
//! Table files never change after they are written. While they are held, none of them is deleted, so there is time to make
//! hard links.

mod salvage;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quoit_storage::engine::Scope;

use super::files::Files;
use super::open::TablesPaths;
use super::{Tables, TablesError, TablesOptions};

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
    /// Whether the free space was below the reserve. Further links to blob files then keep their space from being reclaimed.
    pub is_disk_full: bool,
    pub(super) files: Arc<Files>,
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
            is_disk_full: self.last_balance().is_some_and(|it| it.free_bytes < it.reserve_bytes),
            files,
        }
    }

    /// Opens the tables of a snapshot of any release. The caller has verified its files, and only reads.
    ///
    /// # Errors
    /// [`TablesError`]; damage is an [`std::io::ErrorKind::InvalidData`].
    pub fn open_frozen(directory: &Path, options: &TablesOptions) -> Result<Tables, TablesError> {
        let opened =
            Self::open_intact(directory, options, Scope::All, &BTreeSet::new(), Path::new(""));
        opened.map(|(tables, _)| tables)
    }
}
