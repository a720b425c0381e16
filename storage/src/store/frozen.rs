//! Reading a frozen store, such as a snapshot. Nothing is ever written.
//!
//! A restore merges the snapshots of several replicas, key by key: a pair that one replica holds, and another one has
//! seen deleted, is deleted. A complete replica has seen all dots up to the floor of the virtual node (see
//! `version::floor`), not only those that its sets name. So each row has this time, and an absent key has one too.
//!
//! A snapshot whose files were damaged afterwards has **gaps**. In a gap, a row may be outdated and an absent key may be lost, so
//! neither has such a time.

pub(super) mod shards;

use std::sync::Arc;

use bytes::Bytes;
use quoit_ring::{
    ConflictPolicy, HybridTime, NodeId, Placement, TableId, Token, VnodeCount, VnodeIndex,
};

use super::flushed::{Flushed, FlushedError};
use super::stand_in_data::StandInData;
use super::vnodes::Vnodes;
use crate::codec;
use crate::engine::{Engine, EngineError};
use crate::file_list::{Border, FamilyId, KeyRange, overlap};
use crate::layout::{
    StoredKey, after_prefix, all_stand_ins_prefix, stand_ins_prefix, vnode_contents,
};
use crate::stored::Stored;
use crate::version::{OutOfLineValue, SiblingSet, Version};

/// Which rows are read. The keys of a stream ascend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    /// The node's own keys.
    Own,
    /// The data that the node kept for this primary.
    StandInsFor(NodeId),
}

/// The knowledge of a replica about a key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Known {
    /// The key's set.
    pub set: SiblingSet,
    /// The replica had seen all dots up to this time. Pairs up to here that are not in the set were deleted.
    pub until: HybridTime,
}

impl Known {
    /// Merges the knowledge of two replicas.
    pub fn merge(&self, other: &Self, policy: ConflictPolicy) -> Self {
        let set = self.set.merge_knowing(self.until, &other.set, other.until, policy);
        Self { set, until: self.until.max(other.until) }
    }
}

/// A stored key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrozenRow {
    /// The key.
    pub key: StoredKey,
    /// What the replica knew about the key.
    pub known: Known,
    /// Whether the stored bytes are damaged. Then `known` is empty.
    pub is_damaged: bool,
    /// Whether the row is older than the node's last loss. Then `known.until` holds only if the key's table [is
    /// trusted](Frozen::is_trusted): the row's label may be a former placement.
    pub is_before_loss: bool,
    /// Whether the node held the key as a primary, not as a fallback.
    pub is_own: bool,
    /// The out-of-line values of the set, if the row itself contains them. Otherwise see [`Frozen::value`].
    pub values: Vec<OutOfLineValue>,
}

impl FrozenRow {
    fn bytes(&self) -> usize {
        self.key.bytes().len() + codec::whole_bytes(&self.known.set)
    }
}

/// Which data of a frozen store its node trusted. Unlike [`Frozen`], this needs no tables.
#[derive(Debug, Clone)]
pub struct FrozenTrust(Vnodes);

impl FrozenTrust {
    /// Decodes the state that [`super::Maintainer::freeze`] has returned.
    ///
    /// # Errors
    /// [`FlushedError`].
    pub fn decode(flushed: &[u8]) -> Result<Self, FlushedError> {
        Ok(Self(Flushed::decode(flushed)?.vnodes))
    }

    /// See [`Frozen::is_trusted`].
    pub fn is_trusted(&self, vnode: VnodeIndex, placement: Placement) -> bool {
        !self.0.is_distrusted(vnode, Some(placement))
    }
}

/// A frozen store.
#[derive(Clone)]
pub struct Frozen {
    engine: Arc<dyn Engine>,
    /// `None` if the state is lost.
    vnodes: Option<Vnodes>,
    gaps: Vec<(FamilyId, KeyRange)>,
}

impl Frozen {
    /// Freezes a running store, for the simulator. `engine` must be a copy of its tables that no longer changes.
    pub fn of_running(reader: &super::Reader, engine: Arc<dyn Engine>) -> Self {
        Self { engine, vnodes: Some(Vnodes::clone(&reader.vnodes.get())), gaps: Vec::new() }
    }

    /// Opens a frozen store from its tables and the state that [`super::Maintainer::freeze`] returned with them.
    ///
    /// # Errors
    /// [`FlushedError`].
    pub fn open(engine: Arc<dyn Engine>, flushed: &[u8]) -> Result<Self, FlushedError> {
        Ok(Self { engine, vnodes: Some(Flushed::decode(flushed)?.vnodes), gaps: Vec::new() })
    }

    /// Opens a frozen store whose state is lost. Its rows can be read, but none of its data is trusted.
    pub fn without_state(engine: Arc<dyn Engine>) -> Self {
        Self { engine, vnodes: None, gaps: Vec::new() }
    }

    /// Sets the ranges of keys in which the files of each family have lost entries.
    #[must_use]
    pub fn with_gaps(self, gaps: Vec<(FamilyId, KeyRange)>) -> Self {
        Self { gaps, ..self }
    }

    /// Whether the node's own row of a key may be lost or outdated.
    pub fn is_in_gap(&self, key: &StoredKey) -> bool {
        let bytes = key.bytes();
        self.gaps_of(key.table()).any(|gap| !gap.start.is_after(bytes) && gap.end.is_after(bytes))
    }

    /// Whether a table has a gap in a virtual node.
    pub fn has_gap(&self, table: TableId, vnode: VnodeIndex, vnodes: VnodeCount) -> bool {
        self.gaps_of(table).any(|gap| {
            let keys = vnode_contents(vnodes, vnode);
            overlap(gap, &(Border::before(&keys.start)..Border::before(&keys.end))).is_some()
        })
    }

    /// Whether writes that the node kept for other nodes may be lost.
    pub fn has_gap_in_stand_ins(&self) -> bool {
        self.gaps.iter().filter(|(id, _)| *id == FamilyId::Shared).any(|(_, gap)| {
            let prefix = all_stand_ins_prefix();
            let end = after_prefix(&prefix).map_or(Border::END, |end| Border::before(&end));
            overlap(gap, &(Border::before(&prefix)..end)).is_some()
        })
    }

    fn gaps_of(&self, table: TableId) -> impl Iterator<Item = &KeyRange> {
        let own = self.gaps.iter().filter(move |(id, _)| match id {
            FamilyId::Shared => !self.engine.is_separate(table),
            FamilyId::Table(of) => *of == table,
        });
        own.map(|(_, gap)| gap)
    }

    /// Whether the node trusted its data of a virtual node, in tables with this placement.
    pub fn is_trusted(&self, vnode: VnodeIndex, placement: Placement) -> bool {
        self.vnodes.as_ref().is_some_and(|it| !it.is_distrusted(vnode, Some(placement)))
    }

    /// What the node knew about a key without a row, if it was a primary of the key. `placement` is that of the key's
    /// table. Does not hold for a key [in a gap](Self::is_in_gap).
    pub fn absent(&self, token: Token, placement: Placement) -> Known {
        let Some(vnodes) = &self.vnodes else { return Known::default() };
        let vnode = vnodes.vnode_of(token);
        let is_trusted = self.is_trusted(vnode, placement);
        let until = if is_trusted { vnodes.floor(vnode) } else { HybridTime::ZERO };
        Known { set: SiblingSet::default(), until }
    }

    /// The rows of a stream after a key: at most `rows_max` rows and about `bytes_max` bytes, but at least one row
    /// unless the stream has ended.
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
        let (prefix, end) = match stream {
            Stream::Own => (Bytes::new(), None),
            Stream::StandInsFor(node) => {
                (stand_ins_prefix(node), after_prefix(&stand_ins_prefix(node)))
            }
        };
        let from = match (stream, after) {
            (_, None) => prefix,
            (Stream::Own, Some(key)) => next_after(key),
            (Stream::StandInsFor(node), Some(key)) => next_after(&key.stand_in_for(node)),
        };
        let (mut rows, mut bytes, mut failed) = (Vec::new(), 0, None);
        self.engine.scan(&from, end.as_deref(), &mut |entry| {
            let (at, value) = match entry {
                Ok((key, value)) => (StoredKey::from_bytes(key), value),
                Err(error) => {
                    failed = Some(error);
                    return false;
                }
            };
            let Ok(at) = at else {
                failed = Some(EngineError::Damaged("a key is not laid out as keys are".to_owned()));
                return false;
            };
            let row = match (stream, at.stand_in()) {
                (Stream::Own, _) if at.is_for_others() => return false,
                (Stream::Own, _) if at.is_out_of_line() => return true,
                (Stream::Own, _) => self.own_row(at, &value),
                (Stream::StandInsFor(_), Some((_, key))) => stand_in_row(key, value),
                (Stream::StandInsFor(_), None) => return false,
            };
            bytes += row.bytes();
            rows.push(row);
            rows.len() < rows_max && bytes < bytes_max
        });
        match failed {
            Some(error) => Err(error),
            None => Ok(rows),
        }
    }

    /// One key's row of a stream.
    ///
    /// # Errors
    /// The tables cannot be read.
    pub fn row(&self, stream: Stream, key: &StoredKey) -> Result<Option<FrozenRow>, EngineError> {
        Ok(match stream {
            Stream::Own => {
                self.engine.get(key.bytes())?.map(|sealed| self.own_row(key.clone(), &sealed))
            }
            Stream::StandInsFor(node) => {
                let record = self.engine.get(key.stand_in_for(node).bytes())?;
                record.map(|record| stand_in_row(key.clone(), record))
            }
        })
    }

    /// The out-of-line value of a pair, if it exists and is intact.
    ///
    /// # Errors
    /// The tables cannot be read.
    pub fn value(&self, key: &StoredKey, version: &Version) -> Result<Option<Bytes>, EngineError> {
        let found = match self.engine.get(key.value_key(version.dot).bytes()) {
            Err(EngineError::Damaged(_)) => None,
            found => found?,
        };
        Ok(found.filter(|bytes| version.is_value(bytes, key.token())))
    }

    fn own_row(&self, key: StoredKey, sealed: &Bytes) -> FrozenRow {
        let opened = Stored::open(key.bytes(), sealed).ok();
        let opened = opened.and_then(|it| Some((it.standing, codec::decode(&it.set).ok()?)));
        let Some((standing, set)) = opened else { return damaged_row(key, true) };
        let complete = self.vnodes.as_ref().filter(|vnodes| {
            let trusted_from = vnodes.trusted_from(&key, Some(standing.placement));
            !standing.incomplete && standing.era >= trusted_from && !self.is_in_gap(&key)
        });
        let until = complete.map_or(HybridTime::ZERO, |vnodes| vnodes.floor_of(key.token()));
        let known = Known { set, until };
        let is_before_loss = complete.is_some_and(|vnodes| standing.era < vnodes.era());
        FrozenRow {
            key,
            known,
            is_damaged: false,
            is_before_loss,
            is_own: true,
            values: Vec::new(),
        }
    }
}

fn stand_in_row(key: StoredKey, record: Bytes) -> FrozenRow {
    let Some(StandInData { set, values }) = StandInData::decode(record) else {
        return damaged_row(key, false);
    };
    let known = Known { set, until: HybridTime::ZERO };
    FrozenRow { key, known, is_damaged: false, is_before_loss: false, is_own: false, values }
}

fn damaged_row(key: StoredKey, is_own: bool) -> FrozenRow {
    let known = Known::default();
    FrozenRow { key, known, is_damaged: true, is_before_loss: false, is_own, values: Vec::new() }
}

/// The smallest possible key after this one.
fn next_after(key: &StoredKey) -> Bytes {
    [&key.bytes()[..], &[0]].concat().into()
}
