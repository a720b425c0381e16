//! The operations on an object store that backups need, as a trait, so that tests can make each of them fail.

mod s3;

use std::collections::BTreeMap;

pub(crate) use s3::S3Bucket;

use crate::error::BackupError;
use crate::sealing::Sink;

/// Gives the next piece of an object; `None` at its end.
pub(crate) type Source<'a> = &'a mut dyn FnMut() -> Result<Option<Vec<u8>>, BackupError>;

/// What is directly in a folder.
#[derive(Debug, Default)]
pub(crate) struct Entries {
    /// The names of the objects, with their lengths.
    pub(crate) objects: BTreeMap<String, u64>,
    /// The names of the folders.
    pub(crate) folders: Vec<String>,
}

/// A destination in an object store. Paths are relative to it.
///
/// An object appears as a whole or not at all, and lists show it as soon as its upload has succeeded. A change that has
/// failed may take effect nevertheless, at any later time.
pub(crate) trait Bucket: Send + Sync {
    /// Lists a folder. One that does not exist is empty.
    fn list(&self, folder: &str) -> Result<Entries, BackupError>;

    /// Reads an object.
    fn get(&self, path: &str, sink: Sink<'_>) -> Result<(), BackupError>;

    /// Creates or replaces an object. If the source fails, nothing changes.
    fn put(&self, path: &str, source: Source<'_>) -> Result<(), BackupError>;

    /// Deletes an object, if it exists.
    fn delete(&self, path: &str) -> Result<(), BackupError>;
}
