//! The errors of buckets and of puts.

use super::ObjectError;
use crate::{ReadError, TableChangeError, TableError};

/// Why a bucket was not found, created or deleted.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BucketError {
    /// The cluster has neither a table nor a bucket with the name, or could not be asked.
    #[error(transparent)]
    Table(#[from] TableError),
    /// The name is that of a table. Nothing was changed.
    #[error("{name} is a table, and no bucket: `quoit buckets` lists the buckets")]
    NoBucket {
        /// The name.
        name: String,
    },
    /// The cluster record was not changed, or that is unknown.
    #[error(transparent)]
    Change(#[from] TableChangeError),
    /// It could not be found out whether the bucket is empty. Nothing was changed.
    #[error(transparent)]
    Read(ReadError),
    /// The bucket is not empty, or its objects could not be listed.
    #[error(transparent)]
    Objects(#[from] ObjectError),
}

/// Why a put was not confirmed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum PutError {
    /// The bytes could not be read. Nothing was changed.
    #[error("the bytes of the object cannot be read")]
    Body(#[source] std::io::Error),
    /// The object was not written, or that is unknown.
    #[error(transparent)]
    Object(#[from] ObjectError),
}

quoit_ring::debug_as_sentence!(BucketError, PutError);
