//! The protocols of ordered tables and of buckets (`internals/ordered-tables.md`, `internals/objects.md`). They run in clients, and need only the ordinary
//! requests of `register` and `latest` tables.
//!
//! The protocols are async functions over the trait [`Cluster`]. The client library implements it with real connections, and the
//! simulator with virtual ones, so both run the same code.
//!
//! | type | job |
//! |---|---|
//! | [`Directory`] | keeps the keys of a table in order |
//! | [`Bucket`] | stores each object as a manifest and chunks |
//! | [`Worker`] | splits and merges the ranges of a directory, and deletes the chunks that no object needs |
//! | [`Coder`] | converts chunks into the fragments of an erasure code, and rebuilds lost fragments |
//!
//! Clocks decide only when cleaning begins, never whether a write is safe. Ages are differences of the nodes' hybrid times, so the
//! clock of a client does not matter.
//!
//! **Absent by design:** I/O, clocks, threads and an executor.

mod bucket;
mod cluster;
mod coder;
pub mod decoding;
mod directory;
mod error;
pub mod format;
mod frozen;
mod id;
pub mod table;
mod tuning;
mod worker;

pub use bucket::{
    Attributes, Bucket, Checksum, Chosen, Completion, Condition, Etag, EtagHasher, HEADERS,
    Listing, ListingRange, Multipart, Object, ObjectInfo, PARTS_MAX, Part, Reader, Tags, Upload,
    UploadListing,
};
pub use cluster::{Answered, Cluster, Failed};
pub use coder::Coder;
pub use directory::{Cursor, Directory, KEY_BYTES_MAX, ViewCache};
pub use error::Error;
pub use frozen::Frozen;
pub use id::Id;
pub use tuning::Tuning;
pub use worker::failures::{ObjectWalk, Retries};
pub use worker::{Chore, Counts, Worker};
