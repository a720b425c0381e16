//! Reads the frozen stores of a node's shards as one.
//!
//! After a split, a shard's store still has a stale copy of the other shards' keys, and of the writes that these hold as
//! fallbacks. Such a copy would bring deleted values back. So every question about a key goes only to the shard of its token.

use bytes::Bytes;
use quoit_ring::{Placement, ShardCount, ShardId, TableId, Token, VnodeCount, VnodeIndex};

use crate::engine::EngineError;
use crate::layout::StoredKey;
use crate::store::{Frozen, FrozenRow, Known, Stream};
use crate::version::Version;

/// The frozen stores of all shards of a node. The methods are those of [`Frozen`].
#[derive(Clone)]
pub struct FrozenShards {
    stores: Vec<Frozen>,
    shards: ShardCount,
    vnodes: VnodeCount,
}

impl FrozenShards {
    /// Joins the stores of all shards, which are given by shard index.
    pub fn new(stores: Vec<Frozen>, vnodes: VnodeCount) -> Self {
        let shards = ShardCount::at_most(stores.len());
        assert_eq!(shards.get(), stores.len(), "each shard has one store");
        Self { shards, stores, vnodes }
    }

    /// Whether the shard of a virtual node trusted its data there, in tables with this placement.
    pub fn is_trusted(&self, vnode: VnodeIndex, placement: Placement) -> bool {
        let shard = self.shards.shard_of_vnode(vnode, self.vnodes);
        shard.is_some_and(|shard| self.stores[shard.index()].is_trusted(vnode, placement))
    }

    /// See [`Frozen::is_in_gap`].
    pub fn is_in_gap(&self, key: &StoredKey) -> bool {
        self.store_of(key.token()).is_in_gap(key)
    }

    /// See [`Frozen::has_gap`].
    pub fn has_gap(&self, table: TableId, vnode: VnodeIndex) -> bool {
        self.store_of(self.vnodes.first_token(vnode)).has_gap(table, vnode, self.vnodes)
    }

    /// See [`Frozen::has_gap_in_stand_ins`].
    pub fn has_gap_in_stand_ins(&self) -> bool {
        self.stores.iter().any(Frozen::has_gap_in_stand_ins)
    }

    /// See [`Frozen::absent`].
    pub fn absent(&self, token: Token, placement: Placement) -> Known {
        self.store_of(token).absent(token, placement)
    }

    /// See [`Frozen::rows`]. A stream passes through the shards in the order of their tokens.
    ///
    /// # Errors
    /// The tables cannot be read.
    pub fn rows(
        &self,
        stream: Stream,
        after: Option<&StoredKey>,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<FrozenRow>, EngineError> {
        let first = after.map_or(0, |key| self.shards.shard_of(key.token()).index());
        for (shard, store) in self.shards.all().zip(&self.stores).skip(first) {
            let mut after = after.cloned().max(key_before(shard));
            loop {
                let mut rows = store.rows(stream, after.as_ref(), rows_max, bytes_max)?;
                after = rows.last().map(|row| row.key.clone());
                rows.retain(|row| shard.has_token(row.key.token()));
                if !rows.is_empty() {
                    return Ok(rows);
                }
                if after.as_ref().is_none_or(|last| last.token() >= shard.first_token()) {
                    break;
                }
            }
        }
        Ok(Vec::new())
    }

    /// See [`Frozen::row`].
    ///
    /// # Errors
    /// The tables cannot be read.
    pub fn row(&self, stream: Stream, key: &StoredKey) -> Result<Option<FrozenRow>, EngineError> {
        self.store_of(key.token()).row(stream, key)
    }

    /// See [`Frozen::value`].
    ///
    /// # Errors
    /// The tables cannot be read.
    pub fn value(&self, key: &StoredKey, version: &Version) -> Result<Option<Bytes>, EngineError> {
        self.store_of(key.token()).value(key, version)
    }

    fn store_of(&self, token: Token) -> &Frozen {
        &self.stores[self.shards.shard_of(token).index()]
    }
}

/// A key with the last token before a shard; `None` for the first shard.
fn key_before(shard: ShardId) -> Option<StoredKey> {
    let token = Token(shard.first_token().0.checked_sub(1)?);
    Some(StoredKey::new(token, TableId(0), b"", b"").expect("an empty key is short enough"))
}
