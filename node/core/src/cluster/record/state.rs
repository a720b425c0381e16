//! What a node reads about the cluster record when it starts, and how its store begins a run with this record.

use bytes::Bytes;
use quoit_protocol::RecordDelta;
use quoit_ring::ClusterRecord;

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
