//! Data that this node keeps as a fallback, for a primary that could not be reached (Dynamo, section 4.6: hinted
//! replicas).
//!
//! It is stored separately from the node's own keys: digests, floors, pages and the figures of tables ignore it, and
//! its removal leaves no trace. Each key has one hint, which has the time of the first write that was kept. Data and
//! hint are written in one batch, and removed in one batch.
//!
//! The data was acknowledged, so it never expires. Instead, its total size has a limit above which further writes are
//! refused. All values are in the record itself, the long ones too.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quoit_ring::{ConflictPolicy, HybridTime, NodeId, Placement};

use super::compare::Row;
use super::hints::{FORMAT, Hint};
use super::mutation::UNREADABLE;
use super::stand_in_data::StandInData;
use super::{Change, Found, Mutation, MutationOutcome, ReadResult, Reader, Writer};
use crate::codec;
use crate::engine::EngineError;
use crate::layout::{HintKind, StoredKey, after_prefix, all_hints_prefix, all_stand_ins_prefix};
use crate::version::{Older, SiblingSet};

/// A write that a fallback keeps for a primary.
#[derive(Debug, Clone, PartialEq)]
pub struct FallbackWrite {
    /// The primary.
    pub primary: NodeId,
    /// The time of the hint, if the key has none yet.
    pub time: HybridTime,
    /// The write, which is merged into the data that is kept already: a [`Change::Merge`] or a [`Change::Write`].
    pub mutation: Mutation,
}

/// The row that is handed over to the primary.
fn row_of(key: StoredKey, data: StandInData) -> Row {
    Row { key, set: codec::encode(&data.set), values: data.values }
}

/// Size of an entry in the tables.
fn bytes_of(at: &StoredKey, record: &Bytes) -> i64 {
    i64::try_from(at.bytes().len() + record.len()).expect("bounded")
}

impl Writer {
    /// Keeps a write for a primary; durable once the next [`Writer::commit`] returns. Also returns the hint if a new
    /// one was created.
    pub fn write_as_fallback(&mut self, write: FallbackWrite) -> (MutationOutcome, Option<Hint>) {
        match self.try_write_as_fallback(write) {
            Ok((set, hint)) => (MutationOutcome::Merged(set), hint),
            Err(outcome) => (outcome, None),
        }
    }

    fn try_write_as_fallback(
        &mut self,
        write: FallbackWrite,
    ) -> Result<(Bytes, Option<Hint>), MutationOutcome> {
        let FallbackWrite { primary, time, mutation } = write;
        let Mutation { key, policy, change, values, .. } = mutation;
        self.check_writable().map_err(MutationOutcome::Refused)?;
        let at = key.stand_in_for(primary);
        // This comes before `incoming_set`: damage that is found here retires the actor, and so refuses a write under
        // it.
        let kept = self.kept_after_damage(&at, primary)?;
        let is_new = kept.is_none();
        let (held, before) = kept.unwrap_or_default();
        let set = self.incoming_set(primary, &held.set, policy, change)?;
        self.check_room(&key, policy, &SiblingSet::default(), &set)?;
        let incoming = StandInData { set, values };
        if !incoming.is_intact(key.token()) {
            return Err(MutationOutcome::Corrupt);
        }
        let merged = self.merge_within_limits(held, incoming, policy)?;
        let record = merged.encode();
        let after = bytes_of(&at, &record);
        // The last check that can fail. Nothing is put into the batch before it, so a refused write leaves no record.
        self.count_growth(after - before)?;
        let hint = is_new.then(|| Hint { kind: HintKind::StandIn, target: primary, time, key });
        if let Some(hint) = &hint {
            self.put_value(hint.at(), Placement::NONE, Some(Bytes::from_static(FORMAT)));
        }
        self.put_value(at.clone(), Placement::NONE, Some(record));
        let set = codec::encode(&merged.set);
        self.batch.stand_ins.overlay.insert(at, Some((merged, after)));
        Ok((set, hint))
    }

    /// The set that a write adds to the set `held`, which is kept for the same primary.
    fn incoming_set(
        &mut self,
        primary: NodeId,
        held: &SiblingSet,
        policy: ConflictPolicy,
        change: Change,
    ) -> Result<SiblingSet, MutationOutcome> {
        match change {
            Change::Write { version, .. } if self.lost_actors.contains(&version.dot.actor) => {
                Err(MutationOutcome::Refused("an earlier write was lost: try again"))
            }
            Change::Write { context, version, .. } => {
                self.batch.actors.insert(version.dot.actor);
                self.fallback_actors.insert(primary, version.dot.actor);
                let written = held.write(policy, &context, version);
                written.map_err(|Older(time)| MutationOutcome::Older(time))
            }
            Change::Merge { set, .. } => Ok(set),
            Change::Collect
            | Change::Drop
            | Change::DropDamaged
            | Change::Relabel
            | Change::KeepValues
            | Change::DropValue(_) => {
                Err(MutationOutcome::Refused("a fallback can only merge and write"))
            }
        }
    }

    /// Merges a write into the data that is kept already. Checks the limits of one key.
    fn merge_within_limits(
        &self,
        held: StandInData,
        incoming: StandInData,
        policy: ConflictPolicy,
    ) -> Result<StandInData, MutationOutcome> {
        if policy == ConflictPolicy::Latest
            && let (Some(greatest), Some(new)) =
                (held.set.greatest_dot(), incoming.set.greatest_dot())
            && greatest > new
        {
            return Err(MutationOutcome::Older(greatest.time));
        }
        let siblings_before = held.set.versions().len();
        let merged = held.merge(incoming, policy).ok_or(MutationOutcome::Lacks)?;
        let siblings = merged.set.versions().len();
        // A write that adds no sibling is accepted above the limit too, so that a writer can replace siblings.
        if siblings > self.options.siblings_max && siblings > siblings_before {
            return Err(MutationOutcome::TooManySiblings);
        }
        if merged.set.vector().entries().len() > codec::ENTRIES_MAX
            || codec::whole_bytes(&merged.set) > self.options.set_bytes_max
        {
            return Err(MutationOutcome::TooLarge);
        }
        Ok(merged)
    }

    /// Counts `grown` more bytes of data that is kept for other nodes, if the limit on all of it allows them.
    fn count_growth(&mut self, grown: i64) -> Result<(), MutationOutcome> {
        let bytes_max = i64::try_from(self.options.stand_in_bytes_max).unwrap_or(i64::MAX);
        if grown > 0 && self.stand_in_bytes + self.batch.stand_ins.grown + grown > bytes_max {
            return Err(MutationOutcome::Refused(
                "it keeps the maximum amount of data for other nodes already",
            ));
        }
        self.batch.stand_ins.grown += grown;
        Ok(())
    }

    /// Removes the data that was kept for a primary: it was handed over, or its table was dropped.
    pub(super) fn forget_stand_in(&mut self, key: &StoredKey, primary: NodeId) {
        let at = key.stand_in_for(primary);
        if let Ok(Some((_, bytes))) = self.kept(&at) {
            self.batch.stand_ins.grown -= bytes;
        }
        self.put_value(at.clone(), Placement::NONE, None);
        self.batch.stand_ins.overlay.insert(at, None);
    }

    /// The data that is kept at a place in the tables after all prepared changes, and its size.
    fn kept(&self, at: &StoredKey) -> Result<Option<(StandInData, i64)>, EngineError> {
        // The batch comes first: the tables do not have its changes yet, and a second write of the key would replace
        // the first.
        if let Some(data) = self.batch.stand_ins.overlay.get(at) {
            return Ok(data.clone());
        }
        let Some(record) = self.engine.get(at.bytes())? else { return Ok(None) };
        let bytes = bytes_of(at, &record);
        let data = StandInData::decode(record);
        let damaged = || EngineError::Damaged("a write that is kept for another node".to_owned());
        data.map(|data| Some((data, bytes))).ok_or_else(damaged)
    }

    /// Reads the data as [`Writer::kept`] does, but treats damaged data as lost. It may have contained dots of this
    /// node, so their actor must make no more.
    fn kept_after_damage(
        &mut self,
        at: &StoredKey,
        primary: NodeId,
    ) -> Result<Option<(StandInData, i64)>, MutationOutcome> {
        match self.kept(at) {
            Ok(kept) => Ok(kept),
            Err(EngineError::Damaged(_)) => {
                let actor = self.fallback_actors.remove(&primary);
                self.lose_actors(actor);
                Ok(None)
            }
            Err(EngineError::Io(_)) => Err(MutationOutcome::Refused(UNREADABLE)),
        }
    }
}

impl Reader {
    /// The data that this node keeps for all primaries of a key, merged, with all values.
    pub fn read_stand_ins(
        &self,
        key: &StoredKey,
        primaries: &[NodeId],
        policy: ConflictPolicy,
    ) -> ReadResult {
        let mut all = StandInData::default();
        for primary in primaries {
            let Ok(record) = self.engine.get(key.stand_in_for(*primary).bytes()) else {
                return ReadResult::without_values(Found::Unreadable);
            };
            let Some(record) = record else { continue };
            let data = StandInData::decode(record).and_then(|data| all.merge(data, policy));
            let Some(data) = data else { return ReadResult::without_values(Found::Unreadable) };
            all = data;
        }
        if all.set.is_empty() {
            return ReadResult::without_values(Found::Set(Bytes::new()));
        }
        ReadResult {
            values: all.values,
            ..ReadResult::without_values(Found::Set(codec::encode(&all.set)))
        }
    }

    /// The data that is kept for one primary under some keys, up to about `bytes_max` bytes. Returns the number of keys
    /// that were read, and the rows of those that have undamaged data.
    ///
    /// # Errors
    /// The tables cannot be read now. The data may still be there.
    pub fn gather_stand_ins(
        &self,
        primary: NodeId,
        keys: &[StoredKey],
        bytes_max: usize,
    ) -> Result<(usize, Vec<Row>), EngineError> {
        let (mut keys_read, mut bytes, mut rows) = (0, 0, Vec::new());
        for key in keys {
            let record = match self.engine.get(key.stand_in_for(primary).bytes()) {
                Ok(record) => record,
                // Damaged data is lost, and gives no row. After an error of I/O the data may still be there, so the
                // caller must not take it for lost.
                Err(EngineError::Damaged(_)) => None,
                Err(error @ EngineError::Io(_)) => return Err(error),
            };
            let row = record.and_then(StandInData::decode).map(|data| row_of(key.clone(), data));
            bytes += row.as_ref().map_or(0, Row::bytes);
            // The first row is returned whatever its size. Otherwise a large row could never be handed over.
            if bytes > bytes_max && !rows.is_empty() {
                break;
            }
            keys_read += 1;
            rows.extend(row);
        }
        Ok((keys_read, rows))
    }
}

impl Writer {
    /// Counts the data that is kept for other nodes, and creates missing hints. Slow, because it reads all of the data:
    /// for the start.
    pub(super) fn count_stand_ins(&mut self) {
        let scan = |prefix: &[u8], found: &mut dyn FnMut(StoredKey, Bytes)| {
            self.engine.scan(prefix, after_prefix(prefix).as_deref(), &mut |entry| {
                let Ok((key, record)) = entry else { return false };
                if let Ok(key) = StoredKey::from_bytes(key) {
                    found(key, record);
                }
                true
            });
        };
        let (mut bytes, mut unhinted) = (0, BTreeMap::new());
        scan(&all_stand_ins_prefix(), &mut |at, record| {
            bytes += bytes_of(&at, &record);
            // Data without a hint would never be handed over, and it never expires (invariant 11).
            if let (Some(of), Some(data)) = (at.stand_in(), StandInData::decode(record)) {
                unhinted.insert(of, data.set.vector().greatest());
            }
        });
        if !unhinted.is_empty() {
            scan(&all_hints_prefix(HintKind::StandIn), &mut |at, _| {
                if let Some((_, target, _, key)) = at.hinted() {
                    unhinted.remove(&(target, key));
                }
            });
        }
        self.stand_in_bytes = bytes;
        self.shared.stand_in_bytes.store(u64::try_from(bytes).unwrap_or(0), Ordering::Relaxed);
        for ((target, key), time) in unhinted {
            let hint = Hint { kind: HintKind::StandIn, target, time, key };
            self.put_value(hint.at(), Placement::NONE, Some(Bytes::from_static(FORMAT)));
        }
    }
}
