//! The protocol between clients and nodes: frames, messages, and the logic that depends on contexts.

pub mod access;
pub mod activity;
mod backoff;
pub mod backup;
pub mod change;
mod class;
mod client_message;
pub mod decoding;
pub mod delays;
pub mod disks;
pub mod edit;
mod exchange;
pub mod expiry;
pub mod facts;
pub mod feed;
pub mod founding;
pub mod frame;
mod get;
mod hello;
pub mod index;
pub mod kept;
pub mod members;
pub mod message;
mod page;
pub mod past;
pub mod quota;
mod record;
mod repair;
pub mod rights;
pub mod schema;
pub mod seen;
pub mod share;
pub mod snapshot;
pub mod status;
mod table_change;
pub mod trace;
pub mod transaction;
mod version;
pub mod vigil;
mod write;

pub use backoff::Backoff;
pub use class::{Cause, Class};
pub use client_message::{ClientRequest, ClientResponse};
pub use expiry::Expiry;
pub use frame::{Frame, FrameError};
pub use get::{Get, GetPart, Got, Sibling};
pub use hello::{Hello, Limits, Welcome};
pub use message::*;
pub use page::{
    Export, ExportKeys, ExportSpan, Item, KeyPage, Page, Scan, ScanDescending, ScanFolders,
    SpanPage,
};
pub use record::{AskNewerRecord, AskRecord, KnownTables, RecordAnswer, RecordDelta, SharedRecord};
pub use repair::{AcceptLoss, AskLosses, AskRepair, Losses, RunScrub};
pub use seen::Seen;
pub use status::AskStatus;
pub use table_change::{ChangeTables, TableChange};
pub use trace::{Stage, StageKind, TraceId, TraceIdError, Traced};
pub use version::{ALPN_CLIENT, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN};
pub use write::{Write, WriteId, Written};

use quoit_ring::Token;

/// The end-to-end checksum of a value: XXH3-64, seeded with the key's token, so that a value under a wrong
/// partition key is detected too. The writing client computes it. The coordinator, each replica (before it stores
/// and before it answers) and the reading client verify it.
pub fn value_checksum(token: Token, value: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(value, token.0)
}
