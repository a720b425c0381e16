//! The durable state of one replica: sibling sets and digests, in a commit log and in sorted tables.
//!
//! This package does no input or output of its own. The caller provides the disk, the tables, the time and the
//! threads, and [`twin`] has replacements in memory for tests and the simulator.
//!
//! **A write:** [`store::Writer::prepare`] merges it into its key. [`store::Writer::commit`] appends all prepared
//! changes to the [`log`], with one write and one fsync, and then inserts them into the sorted tables
//! ([`engine::Engine`]), where readers find them. So a reader never sees a change that a crash could undo.
//!
//! **A start:** [`store::open()`] loads the last checkpoint, and replays the records of the log after it into the
//! tables.

pub mod codec;
pub mod compaction;
pub mod decoding;
pub mod digest;
pub mod disk;
pub mod engine;
pub mod file_list;
pub mod journal;
pub mod layout;
pub mod log;
pub mod prefetch;
mod put;
pub mod small_file;
pub mod store;
pub mod stored;
pub mod trees;
pub mod twin;
pub mod version;
