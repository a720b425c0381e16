//! What a node reads about the cluster record when it starts, and how its store begins a run with this record.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_protocol::RecordDelta;
use quoit_ring::{ClusterRecord, NodeId, ShardId};
use quoit_storage::store::{BootId, CommitError, Writer};

use super::Vote;
use crate::messages::document::{StateError, read_file};

/// Name of the document with a whole record.
pub const RECORD_FILE: &str = "record";
/// Name of the document with the changes since [`RECORD_FILE`]. It counts only while it has the later epoch.
pub const CHANGES_FILE: &str = "record-changes";
/// Name of the document with the vote.
pub const VOTE_FILE: &str = "vote";

/// What the disk holds about the cluster record.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct RecordState {
    /// The newest record that this node has followed.
    pub record: Option<ClusterRecord>,
    /// This node's last vote.
    pub vote: Vote,
}

impl RecordState {
    /// Begins the run of the store of a node's shard. Returns whether a power failure is the only reason why the store distrusts
    /// virtual nodes that the node owns, or may own already.
    ///
    /// # Errors
    /// The disk has failed or is full.
    pub fn begin_run(
        &self,
        (node, shard): (NodeId, ShardId),
        writer: &mut Writer,
        boot: BootId,
    ) -> Result<bool, CommitError> {
        writer.keep_only(shard)?;
        let count = writer.vnode_count();
        let record = self.record.clone().map(ClusterRecord::reshaped);
        let record = record.as_ref();
        // Without a record, a node counts as an owner of all.
        let is_owner =
            |vnode| shard.has(vnode, count) && record.is_none_or(|it| it.has_seat(node, vnode));
        let learned: BTreeMap<_, _> =
            record.iter().flat_map(|it| it.learned_placements(node)).collect();
        let lost_power = writer.begin_run_owning(boot, is_owner, |it| learned.get(&it).copied())?;
        // The end of a joint configuration may have been decided, although this node has not stored it.
        let may_own = record.is_some_and(|record| {
            record.moves_to(node).any(|it| it.is_joint && shard.has(it.vnode, count))
        });
        Ok(lost_power || (may_own && writer.has_lost_power_last()))
    }

    /// Reads the record and the vote. `load` returns the document of a name, or `None` if it does not exist.
    pub fn load<E: From<StateError>>(
        load: impl Fn(&'static str) -> Result<Option<Bytes>, E>,
    ) -> Result<Self, E> {
        let record = load_record(&load)?;
        let vote: Option<Vote> = read_file(VOTE_FILE, load(VOTE_FILE)?.as_deref())?;
        Ok(Self { record, vote: vote.unwrap_or_default() })
    }
}

/// Reads the record alone, like [`RecordState::load`]. The node may be running.
pub fn load_record<E: From<StateError>>(
    load: impl Fn(&'static str) -> Result<Option<Bytes>, E>,
) -> Result<Option<ClusterRecord>, E> {
    // In this order, a whole record that is saved meanwhile is the later one.
    let changes: Option<RecordDelta> = read_file(CHANGES_FILE, load(CHANGES_FILE)?.as_deref())?;
    let Some(whole) = read_file::<ClusterRecord>(RECORD_FILE, load(RECORD_FILE)?.as_deref())?
    else {
        return Ok(None);
    };
    let wrong = |reason: String| StateError { file: RECORD_FILE, reason };
    let record = match changes.filter(|changes| changes.epoch() > whole.epoch) {
        Some(changes) => changes
            .complete(Some(&whole))
            .ok_or_else(|| wrong(format!("it lacks tables that {CHANGES_FILE} refers to")))?,
        None => whole,
    };
    record.check().map_err(|error| wrong(error.to_string()))?;
    Ok(Some(record))
}
