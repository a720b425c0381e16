//! Scheduled backups in object storage: incremental, encrypted, and without a leader.
//!
//! When a backup is due, each node makes a snapshot, its **part**. It uploads the files that the bucket lacks, and then the
//! part's manifest. Except for the hold that transactions need and the claim of the series, nodes exchange no messages about backups: the schedule is in the cluster record, and everything else is
//! in the bucket. So the bucket and the key are enough to tell which backups are complete, even if no node is left.
//!
//! | module | contents |
//! |---|---|
//! | `rules` | the decisions, without I/O: what is due, what is complete, and what may be deleted |
//! | `series`, `part`, `sealing` | the formats: names of objects, manifests, encryption |
//! | `survey` | applies the rules to what a bucket holds |
//! | `agent` | what a node does in the bucket: uploads, repairs and deletions |
//! | `claims`, `site`, `kinship` | what keeps the backups of a cluster and those of its clones apart |
//! | `verification`, `download` | what operators do: `quoit backup verify` and `quoit restore` |
//! | `service`, `spool` | the threads of a node, and its snapshots that wait for their upload |
//! | `bucket`, `settings`, `patience` | the object store, how it is reached, and how failed reads are repeated |
//!
//! Invariant: a complete backup stays complete until it has expired and a later one is complete, unless the bucket loses or
//! damages an object. That holds although requests fail, take effect late or twice, and nodes crash or lose their disks.
//!
//! All functions block. Call them outside of an async runtime.

mod agent;
mod bucket;
mod claims;
pub mod decoding;
mod download;
mod error;
mod key;
mod kinship;
mod log_target;
mod name;
mod part;
mod patience;
mod rules;
mod sealing;
mod series;
mod service;
mod settings;
mod site;
mod spool;
mod survey;
#[cfg(test)]
mod tests;
mod verification;

pub use download::{Downloaded, Wanted, download, find};
pub use error::BackupError;
pub use kinship::{Heir, Inheritance};
pub use name::{ParseNameError, name_of, parse_name};
pub use rules::has_come;
pub use series::Series;
pub use service::{BackupService, Host};
pub use settings::{BackupSettings, Endpoint, EndpointError, MIB_PER_SECOND};
pub use survey::{Backup, inventory};
pub use verification::verify;
