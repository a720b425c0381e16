//! Thin block volumes with snapshots and clones (`internals/volumes.md`). A volume is a log with one writer, which is a client.
//!
//! Each write is stored as immutable, numbered **pieces**. A flush advances the writer's **cut**: the number up to which all pieces are
//! durable. Only pieces up to a cut ever count, so a crash leaves a prefix of the writes, and a snapshot is just a number.
//!
//! | file | job |
//! |---|---|
//! | `piece` | the keys of pieces, and which of them show |
//! | `catalog` | the names of a table's volumes and snapshots, and how they descend from each other |
//! | `cut` | advancing and sealing cuts, which fences writers |
//! | `volumes` | [`Volumes`]: creates, snapshots, clones, resizes and deletes |
//! | `device` | [`Device`]: reads, writes and flushes |
//! | `losses` | which sectors an accepted loss may have taken |
//! | `collection` | deletes the pieces that nothing shows |
//! | `restoration` | [`Restoration`]: copies volumes out of a backup |
//! | `reservation` | protects the pieces of a restore for as long as it runs |
//!
//! All are async functions over [`quoit_objects::Cluster`], so the simulator runs the same code as `quoit volume`. No safety property
//! depends on a clock.
//!
//! **Absent by design:** I/O, clocks, threads, an executor, and NBD.

mod catalog;
mod collection;
mod cut;
pub mod decoding;
mod device;
mod error;
mod losses;
mod piece;
mod reservation;
mod restoration;
mod tuning;
mod volumes;

pub use catalog::{Image, check_name, check_size};
pub use device::{Content, Device, Stretch};
pub use error::Error;
pub use piece::{REGION_BYTES, SECTOR_BYTES};
pub use restoration::Restoration;
pub use tuning::Tuning;
pub use volumes::Volumes;
