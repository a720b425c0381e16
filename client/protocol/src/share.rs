//! The rule by which the pools of a node leave room for other clients.
//!
//! A client may hold three times what it leaves free. So one client gets three quarters of a pool, a second one three quarters of the
//! rest, and clients that all want more approach equal shares. Nothing is configured, and nothing is reserved for idle clients. These are
//! the dynamic thresholds of switches with shared memory (Choudhury and Hahne, 1998).

use std::hash::{DefaultHasher, Hash, Hasher};

/// The end of the message with which a node refuses a client that has its share.
pub const SHARE_IS_USED: &str = "the rest is for other clients: send fewer at a time";

/// All connections and tokens with one name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tenant(u64);

impl Tenant {
    /// The tenant with this name.
    pub fn of(name: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// Whether a client may hold this much of a pool, if `free` is then left.
pub fn leaves_room(held: usize, free: usize) -> bool {
    held <= free.saturating_mul(3)
}
