//! How replicas become equal again after failures, and how deleted data is removed for good.
//!
//! Two kinds of repair are part of reads, so they are in the coordinator (`coordinator::read`), not here:
//! - **read repair**: before a quorum read returns, replicas that lack the merged result receive it;
//! - **background repair**: the same for replicas whose answers come after the read has returned.
//!
//! So is the **rebuild** of a key that a replica has lost, or that is damaged there. It follows a client's read that
//! finds such a key, or a read that this node makes for the purpose. This folder requests such reads
//! ([`anti_entropy::request_rebuild`]).
//!
//! In this folder:
//! - [`hints`]: notes which replicas have missed writes;
//! - [`handoff`]: hinted handoff, the delivery of what these replicas have missed;
//! - [`anti_entropy`]: replicas compare everything that they hold, and merge the differences;
//! - [`completion`]: the rule that says when a copy is complete;
//! - [`refill`]: lets a replica that has lost its data count again;
//! - [`scrub`]: reads and verifies everything that a replica holds, and has damaged keys rebuilt;
//! - [`cleanup`]: removes the data of dropped tables, and of virtual nodes that were handed over;
//! - [`settle`]: finds the time up to which all replicas are equal, and garbage-collects what was deleted before;
//! - [`messages`]: the messages between replicas for all of this.

pub(crate) mod anti_entropy;
pub(crate) mod cleanup;
pub(crate) mod completion;
pub(crate) mod handoff;
pub(crate) mod hints;
pub(crate) mod messages;
pub(crate) mod refill;
pub(crate) mod scrub;
pub(crate) mod settle;
mod window;
