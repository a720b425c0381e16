//! `quoit mirror`: keeps a copy of a table at another endpoint of the DynamoDB API. `node/docs/moving.md` is its manual.
//!
//! | step | file |
//! |---|---|
//! | check both tables, and create the target | `preparation.rs` |
//! | store a position in each shard of the source's stream | `marking.rs` |
//! | copy all items, and with `--overwrite` delete those that only the target has | `copy.rs` |
//! | meanwhile and afterwards, refresh the keys that the records after those positions name | `follow.rs`, `reader.rs`, `shards.rs` |
//! | meanwhile, follow or report changes of the source's definition | `changes.rs` |
//! | with `--until-caught-up`, compare both tables before the end | `proof.rs` |
//! | with `--verify`, only compare | `verify.rs` |
//!
//! **Why the tables become equal.** A record only names a key. To **refresh** the key, the mirror reads the source's present
//! item, and writes it to the target, so an old record does no harm. The positions are taken before the first consistent Scan. If
//! a key has no record after its position, the Scan has seen its final state. Otherwise the refresh for its last record sees that
//! state, and no earlier read is written after it (`claims.rs`).
//!
//! **Why a kill does no harm.** The state file is written only after the work that it describes, and repeated work ends with the
//! same items. Each position names a record, so the source refuses it if later records have expired.
//!
//! All work runs on one thread. [`Transport`] is the only way to an endpoint, so tests run it in virtual time.

mod answers;
mod arguments;
mod changes;
mod claims;
mod command;
mod copy;
mod credentials;
pub mod decoding;
mod definition;
mod error;
mod follow;
mod lag;
mod marking;
mod mirror;
mod preparation;
mod profile;
mod progress;
mod proof;
mod rate;
mod reader;
mod renewal;
mod service;
mod shards;
mod state;
mod stream;
mod table;
mod terminal;
mod transport;
mod verify;

pub use arguments::MirrorArguments;
pub use command::{execute, run, usual_streams_url};
pub use mirror::mirror;
pub use progress::{Difference, Observer, Phase, Progress};
pub use transport::Transport;
