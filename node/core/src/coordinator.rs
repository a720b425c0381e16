//! The coordinators. Each client request for keys has one. It sends requests to the key's replicas, which may include
//! this node, until enough have answered. As in riak_kv, a coordinator is a state machine without I/O: it receives
//! answers and returns the next requests.
//!
//! | module | what it coordinates |
//! |---|---|
//! | [`read`] | a read of one key, with read repair and background repair |
//! | [`write`] | a write of one key |
//! | `unacknowledged` | after a write has ended: hints for the primaries that have not acknowledged it |
//! | [`scan`] | a page of keys |
//! | `register` | the writes and changes of one key in a `register` table |
//! | `abridged` | for reads, scans and promises: answers without the values that the coordinator has |
//! | `agreement` | for `register` tables: which state a majority of the replicas holds |
//! | [`forward`] | a write that a primary must coordinate instead of this node |
//!
//! `floors` and `portion` serve reads and scans: deletions that some replicas have forgotten, and siblings that are
//! too large for one message.
//!
//! **Other configurations.** While members change, the owners of a key may change during an operation. All answers to
//! an operation must be given under one configuration. So reads and scans begin again under the new one. A write goes
//! on, with the same dot: it asks all other replicas again, and this node's own copy still counts. The files called
//! `repetition` do this.

mod abridged;
pub(crate) mod agreement;
mod floors;
pub mod forward;
mod past;
mod portion;
pub mod read;
pub(crate) mod register;
pub mod scan;
pub(crate) mod span;
pub(crate) mod unacknowledged;
pub mod write;

use std::fmt;

use bytes::Bytes;
use quoit_protocol::{Failure, FailureCode, Sibling};
use quoit_ring::{HybridTime, Level, NodeId};
use quoit_storage::codec;
use quoit_storage::version::{Content, OutOfLineValue, SiblingSet, Version};

use crate::cluster::Cluster;
use crate::cluster::quorum::Tally;
use crate::messages::operation::{Progress, Routing, not_done};
pub use crate::messages::parts::SET_BYTES_MAX;
use crate::messages::peer::Refusal;
use crate::time::Instant;
use crate::turn::Turn;

/// Pause before a coordinator asks again, if it lacks the answer of a replica that follows another cluster record. One
/// of the two nodes gets the newer record meanwhile.
pub(crate) const OTHER_RECORD_MS: u64 = 25;

/// Whether a read or a scan begins again, as a new operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Repetition {
    /// The operation goes on.
    No,
    /// The operation ignores answers, and begins again after a pause or under the next configuration.
    Waiting,
    /// The operation has ended, and a new one takes its place.
    Due,
}

impl Repetition {
    /// Ends an operation that waits to begin again, if its pause is over.
    fn end_pause(&mut self, pause_ends: Instant, turn: &Turn<'_>) -> Progress {
        if turn.instant() < pause_ends {
            return Progress::Continue;
        }
        *self = Self::Due;
        Progress::Done
    }
}

/// Whether a replica that has refused may serve the request once both nodes follow the same cluster record.
pub(crate) fn is_of_other_record(refusal: &Refusal, routing: Routing, turn: &Turn<'_>) -> bool {
    match refusal {
        Refusal::WrongConfiguration => true,
        // The client may have been told of a new table before this replica has saved the record.
        Refusal::UnknownTable => {
            turn.cluster.record().is_ok_and(|it| !it.is_dropped(routing.table))
        }
        _ => false,
    }
}

/// The primaries in the order in which they are read: the most responsive first. In a joint configuration the
/// staying owners come before the source, and the learner is last. For `rotation`, see
/// [`Turn::by_responsiveness`].
pub(crate) fn reading_order(tally: &Tally, rotation: u64, turn: &Turn<'_>) -> Vec<NodeId> {
    let mut order = turn.by_responsiveness(tally.primaries(), rotation);
    order.sort_by_key(|node| tally.rank(*node));
    order
}

/// Whether a replica may be asked for a range. A learner without data counts, although it may hide states that only a minority has, and
/// the level `all` must show these. A learner of the previous release would count even if it had lost its disk.
pub(crate) fn may_send_rows(node: NodeId, tally: &Tally, level: Level, cluster: &Cluster) -> bool {
    !tally.is_learner(node) || (level != Level::All && !cluster.liveness.is_previous(node))
}

/// Whether a key is to be rebuilt at a primary whose refusal the tally has. Always if the request has no primary to spare.
fn deserves_rebuild(tally: &Tally, turn: &mut Turn<'_>) -> bool {
    let reachable = tally.primaries().filter(|node| turn.cluster.is_reachable(*node)).count();
    !tally.can_be_reached()
        || reachable <= tally.required()
        || turn.outbox.admit_optional_rebuild(turn.now.instant)
}

/// The values that are live at the time `at`, as a client gets them. `values` contains the out-of-line values.
pub fn live_siblings(
    versions: &[Version],
    values: &[OutOfLineValue],
    at: HybridTime,
) -> Vec<Sibling> {
    let live = versions.iter().filter(|version| version.is_live(at));
    live.filter_map(|version| {
        let out_of_line = values.iter().find(|value| value.dot == version.dot);
        sibling(version, out_of_line.map(|value| &value.bytes)).unwrap_or_else(|ValueMissing| {
            // Coordinators need not fetch values that have expired. If the clock was set back since, such a value may
            // be live again, and is left out.
            assert!(version.expires.is_some(), "coordinators fetch all live values");
            None
        })
    })
    .collect()
}

/// An out-of-line value is needed, and no replica has sent it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ValueMissing;

/// The value of a version, as a client gets it; `None` for a tombstone. `out_of_line` is its out-of-line value, if that
/// is known.
fn sibling(
    version: &Version,
    out_of_line: Option<&Bytes>,
) -> Result<Option<Sibling>, ValueMissing> {
    let (value, checksum) = match &version.content {
        Content::Value { bytes, checksum } => (bytes.clone(), *checksum),
        Content::OutOfLine { checksum, .. } => {
            (out_of_line.cloned().ok_or(ValueMissing)?, *checksum)
        }
        Content::Tombstone => return Ok(None),
    };
    Ok(Some(Sibling { value, checksum, expires: version.expires, written: version.written() }))
}

/// Encodes a merged set without its out-of-line values, if the result fits into one message.
///
/// # Errors
/// The reason, as text for the client.
pub fn encode_to_send(set: &SiblingSet) -> Result<Bytes, String> {
    let count = set.versions().len().max(set.vector().entries().len());
    if count > codec::ENTRIES_MAX || codec::encoded_bytes(set) > SET_BYTES_MAX {
        return Err(format!("the key's siblings together have more than {SET_BYTES_MAX} bytes"));
    }
    Ok(codec::encode(set))
}

/// The answers that a failed request has got, and those that it needs.
struct Shortage {
    answered: usize,
    required: usize,
    /// The datacenter that lacks answers, as a part of a sentence. Then the numbers are those of this datacenter. Empty if
    /// the answers may come from any datacenter.
    place: String,
}

impl Shortage {
    /// The failure of a request for which there are too few answers.
    fn failure(&self, message: String) -> Failure {
        Failure {
            answered: u8::try_from(self.answered).unwrap_or(u8::MAX),
            required: u8::try_from(self.required).unwrap_or(u8::MAX),
            ..not_done(FailureCode::Unavailable, message)
        }
    }
}

/// "1 of 2 replicas in datacenter dc2".
impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { answered, required, place } = self;
        write!(f, "{answered} of {required} replicas{place}")
    }
}

fn shortage_of(tally: &Tally, cluster: &Cluster) -> Shortage {
    match tally.lacking_part() {
        Some((part, answered)) => {
            let (required, place) = (part.count, cluster.in_datacenter_of(&part.nodes));
            Shortage { answered, required, place }
        }
        None => {
            Shortage { answered: tally.counted(), required: tally.required(), place: String::new() }
        }
    }
}

/// The failure of a read, a scan or a round that too few replicas have answered. `what` says what the counted
/// replicas have done, and `trouble` is the latest problem with another one.
pub(crate) fn too_few_answers(
    tally: &Tally,
    what: &str,
    trouble: Option<String>,
    is_late: bool,
    cluster: &Cluster,
) -> Failure {
    let default = if is_late { "time ran out" } else { "the others cannot be reached" };
    let trouble = trouble.unwrap_or_else(|| default.to_owned());
    let shortage = shortage_of(tally, cluster);
    shortage.failure(format!("{shortage} {what} ({trouble})"))
}

/// Why a replica refused a request, as text for the client.
pub(crate) fn describe_refusal(node: NodeId, refusal: &Refusal) -> String {
    match refusal {
        Refusal::WrongConfiguration => format!("{node} follows another cluster record"),
        Refusal::UnknownTable => format!("{node} does not know the table"),
        Refusal::Older(_) => format!("{node} holds a later write"),
        Refusal::Unreadable => format!("{node} may have lost writes of the key"),
        Refusal::Lacks => format!("{node} lacks large values of the key"),
        Refusal::Overloaded => format!("{node} is overloaded"),
        Refusal::Storage(reason) => format!("{node}: {reason}"),
        Refusal::Invalid => format!("{node} has refused the request as invalid"),
        Refusal::Recovering => {
            format!("{node} is still checking whether it has lost data")
        }
        Refusal::Learning => format!("{node} is still copying the data"),
    }
}
