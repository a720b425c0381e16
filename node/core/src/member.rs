//! What concerns a member as a whole, if it has several shards (`internals/shards.md`).
//!
//! Each shard has a core of its own, which works without the others: it has its own connections, pings, corrected clock, copy of the
//! cluster record and continuity. The cores share no memory, and send each other [letters]. The **first shard** also acts for
//! the member: it votes, proposes versions of the record, and answers operators.
//!
//! | file | job |
//! |---|---|
//! | [`letters`] | what shards send each other |
//! | [`wishes`] | combines the changes of the record that the shards want |
//! | [`gathering`] | answers a client with the replies of all shards |
//! | [`status`] | adds up the statuses of all shards |
//!
//! A member with one shard uses none of this.

pub(crate) mod gathering;
pub(crate) mod letters;
pub(crate) mod status;
pub(crate) mod wishes;

use quoit_ring::ShardId;

use self::gathering::Gatherings;
use self::wishes::Wishes;

/// What a shard knows of the shards of its member.
pub(crate) struct Siblings {
    /// The wishes of each shard, by its index. Only the first shard hears those of the others.
    pub(crate) wishes: Vec<Wishes>,
    pub(crate) gatherings: Gatherings,
}

impl Siblings {
    pub(crate) fn new(own: ShardId) -> Self {
        let wishes = vec![Wishes::default(); own.count().get()];
        Self { wishes, gatherings: Gatherings::default() }
    }
}
