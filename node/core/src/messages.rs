//! The formats of the bytes that leave the core and come back: messages between nodes, the contexts that clients carry,
//! and the documents in the data directory. Other versions of Quoit read these bytes too.
//!
//! The messages of repair and of the cluster record are defined beside their protocols. [`peer`] lists all messages.

pub(crate) mod calls;
pub mod context;
pub(crate) mod dead_runs;
pub mod decision;
pub mod decoding;
pub(crate) mod document;
pub(crate) mod expired;
pub mod flags;
pub mod handshake;
pub mod history;
pub(crate) mod holds;
pub mod lane;
pub mod operation;
pub(crate) mod parts;
pub mod peer;
pub(crate) mod rows;
pub(crate) mod spans;
pub(crate) mod sweeps;
pub mod tasks;
pub mod transactions;
