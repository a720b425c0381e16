//! A job makes one virtual node equal at both replicas of an exchange. While owners change, it copies the virtual node to
//! a new owner, or gives the present owners what a former one still has (see [`Role`]).
//!
//! 1. It walks down the digest trees of the two replicas, to find the leaves that differ (this module).
//! 2. It asks the journals of both replicas which keys of these leaves differ (`changes`). What they have forgotten, the newest runs of
//!    the two stores may tell (`newest`).
//! 3. It compares these keys, and all keys of the other leaves, range by range, and merges the differences in both directions (`ranges`).
//!
//! A job is a state machine without I/O. It returns one [`Step`] at a time, and its transfer ([`super::transfer`]) calls it again with
//! the answer.

mod changes;
mod newest;
mod ranges;

use std::collections::{BTreeSet, VecDeque};

use quoit_ring::{ClusterRecord, HybridTime, Placement, VnodeIndex};
use quoit_storage::journal::LeafChanges;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{KeySpan, Range};
use quoit_storage::trees::depth_of_leaves;

use self::ranges::{Merging, Surveyed};
use super::NODES_MAX;
use crate::event::{StorageAnswer, StorageRequest, TreeLevel};
use crate::messages::peer::{CompareNodes, PeerMessage, Push, Refusal, RepairHead};
use crate::repair::messages::RepairRow;

/// Number of tree levels between two comparisons on the way down to the leaves.
const STRIDE: u8 = 6;
/// Number of keys in the first survey of a job. It may only show that the peer had better fetch the differences itself.
pub(super) const FIRST_ITEMS: usize = 128;

/// What this replica is in the virtual node of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// An owner: the two replicas become equal.
    Owner,
    /// The learner of a move: copies what the peer has, and sends nothing. Like a replica that has lost its data, it
    /// trusts nothing of its own, and accepts the peer's deletions.
    Learner,
    /// A former owner: sends the peer what the peer lacks, and takes nothing. It may hold what was deleted and
    /// garbage-collected since, so the peer must not believe that anything is missing because this replica lacks it.
    FormerOwner,
}

/// The comparison of one virtual node, for the tables of one placement.
pub(super) struct Job {
    role: Role,
    pub(super) vnode: VnodeIndex,
    placement: Placement,
    /// The higher of the two replicas' floors. Both leave out what may be garbage-collected under it.
    pub(super) floor: HybridTime,
    /// Nodes of the tree that are still to be compared, with their depth.
    to_walk: VecDeque<(u8, Vec<u32>)>,
    /// Leaves that differ.
    leaves: BTreeSet<u32>,
    /// Ranges of keys that are still to be compared, ascending.
    ranges: VecDeque<KeySpan>,
    search: newest::Search,
    /// Number of ranges in the present step.
    part_count: usize,
    /// Maximum number of keys in the next survey. Those behind the end of the peer's answer are read in vain.
    items_max: usize,
    state: State,
    pub(super) result: JobResult,
    /// This replica's floor, if it trusts its virtual node: what it pushes to the peer then also tells what was
    /// deleted.
    authority: Option<HybridTime>,
    /// Whether the part of a range that is being compared has keys that are incomplete here.
    has_incomplete: bool,
    /// Keys that need a rebuild at one of the two replicas, and whether that is the peer. They are incomplete there, or
    /// a promise keeps the replica from merging them.
    pub(super) unknown: Vec<(bool, StoredKey)>,
    pub(super) transferred: Transferred,
    /// Number of keys in which the peer was ahead.
    pub(super) gained: usize,
}

/// Amounts of data that were sent and received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Transferred {
    /// Keys received from the peer.
    pub(crate) keys_in: u64,
    /// Keys sent to the peer.
    pub(crate) keys_out: u64,
    /// Bytes of keys and values received from the peer.
    pub(crate) bytes_in: u64,
    /// Bytes of keys and values sent to the peer.
    pub(crate) bytes_out: u64,
    /// Keys of `register` tables that promises have kept this replica from merging.
    pub(crate) keys_blocked: u64,
}

impl Transferred {
    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            keys_in: self.keys_in + other.keys_in,
            keys_out: self.keys_out + other.keys_out,
            bytes_in: self.bytes_in + other.bytes_in,
            bytes_out: self.bytes_out + other.bytes_out,
            keys_blocked: self.keys_blocked + other.keys_blocked,
        }
    }

    pub(crate) fn bytes(self) -> u64 {
        self.bytes_in + self.bytes_out
    }
}

/// The answer that a job waits for.
enum State {
    /// The peer says whether it takes pushes again.
    Knocking,
    /// The storage worker reads this replica's hashes of these tree nodes, at this depth.
    Hashing(u8, Vec<u32>),
    /// The peer compares hashes at this depth with its own.
    ComparingNodes(u8),
    /// The storage worker lists the latest changes in the leaves that differ.
    ListingChanges { bytes_max: usize },
    /// The peer lists its own changes there.
    AskingChanges { own: Vec<LeafChanges>, has_more: bool, bytes_max: usize },
    /// The storage worker reads the digests of the newest keys in this range.
    SurveyingNewest(Range),
    /// The peer compares the digests of these keys with those of its own newest ones.
    ComparingNewest(Range, Vec<StoredKey>),
    /// The storage worker reads the digests of the keys in the first of the ranges.
    Surveying,
    /// The peer compares these digests with its own.
    Reconciling(Surveyed),
    /// The storage worker merges what the peer has sent.
    Merging(Merging),
    /// The storage worker reads the first of these keys, which the peer lacks or holds differently.
    Gathering(VecDeque<StoredKey>),
    /// The peer merges the first `sent` of these keys.
    Pushing { left: VecDeque<StoredKey>, sent: usize },
}

/// How much of what the peer holds is durable here. Later variants are more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pulled {
    /// This replica has only given.
    Unasked,
    Part,
    /// Everything but keys that are damaged at the peer.
    Undamaged,
    All,
}

impl Pulled {
    /// Lowers the amount to `rest`, unless the keys of a step are `complete`.
    pub(super) fn unless(&mut self, complete: bool, rest: Self) {
        if !complete {
            *self = rest.min(*self);
        }
    }
}

/// What is known about a virtual node after a job. Equal roots have the same result without a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct JobResult {
    pub(crate) pulled: Pulled,
    /// The peer trusts its virtual node: it has lost nothing there.
    pub(crate) is_trusted: bool,
    /// This replica trusts its virtual node, and the peer holds everything that this replica holds. A former owner
    /// does not trust it: there it means only that the peer has accepted, or refused as known, everything that can be read.
    pub(crate) is_scattered: bool,
    /// The greatest floor that the peer has reported, if it was higher than this replica's.
    pub(crate) catches_up_to: Option<HybridTime>,
}

/// What a job needs to make a step.
pub(super) struct JobContext<'a> {
    pub(super) record: &'a ClusterRecord,
    /// The common fields of a request to the peer.
    pub(super) head: RepairHead,
    /// About how many bytes of rows a message may have.
    pub(super) bytes_max: usize,
}

/// What a job asks for next.
pub(super) enum Step {
    Storage(StorageRequest),
    Peer {
        message: PeerMessage,
        /// Whether the message causes transfers, and so has to wait for the rate limit.
        is_paced: bool,
    },
    Done(JobResult),
}

/// Why an exchange or a transfer ends early.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// The peer or the storage worker refused a request.
    #[error("{0}")]
    Refused(String),
    /// The peer does not count as a replica yet, so it neither gives data to a learner nor takes any from a former owner.
    #[error("it is being refilled, or checks whether it has lost data")]
    Refilling,
    /// The two replicas follow different versions of the cluster record.
    #[error("the two follow different versions of the cluster record")]
    OtherRecord,
    /// The peer fetches the differences itself. A job under this floor, with this result, may begin again later.
    #[error("it fetches the differences itself")]
    Declined(HybridTime, JobResult),
    /// The peer sent what a correct node never sends.
    #[error("it sent {0}")]
    Malformed(&'static str),
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::WrongConfiguration => Self::OtherRecord,
            Refusal::Recovering => Self::Refilling,
            Refusal::Overloaded => Self::Refused("it is overloaded, or its disk hangs".to_owned()),
            Refusal::Storage(reason) => Self::Refused(reason),
            other => Self::Refused(format!("{other:?}")),
        }
    }
}

impl Failure {
    /// Whether the peer does not count as a replica yet.
    pub(crate) fn is_of_refill(&self) -> bool {
        *self == Self::Refilling
    }
}

impl Job {
    /// A job for a virtual node with different roots. `result` is what the comparison of the roots has shown.
    pub(super) fn new(
        vnode: VnodeIndex,
        placement: Placement,
        floor: HybridTime,
        result: JobResult,
    ) -> Self {
        Self {
            role: Role::Owner,
            vnode,
            placement,
            floor,
            to_walk: VecDeque::new(),
            leaves: BTreeSet::new(),
            ranges: VecDeque::new(),
            search: newest::Search::default(),
            part_count: 1,
            items_max: FIRST_ITEMS,
            state: State::Surveying,
            result,
            authority: None,
            has_incomplete: false,
            unknown: Vec::new(),
            transferred: Transferred::default(),
            gained: 0,
        }
    }

    /// The same job for a replica in another role.
    pub(super) fn with_role(self, role: Role) -> Self {
        Self { role, ..self }
    }

    /// The first step: compares all tree nodes at the depth [`STRIDE`].
    pub(super) fn begin(&mut self, record: &ClusterRecord) -> Step {
        let depth = depth_of_leaves(record.vnodes).min(STRIDE);
        self.hash(depth, (0..1 << depth).collect())
    }

    /// A step before the first one: a push without rows, which the peer refuses as it would a large one.
    pub(super) fn knock(&mut self, head: RepairHead) -> Step {
        self.state = State::Knocking;
        let message = Push { head, vnode: self.vnode, authority: None, rows: Vec::new() };
        Step::Peer { message: message.into(), is_paced: false }
    }

    fn hash(&mut self, depth: u8, indices: Vec<u32>) -> Step {
        self.state = State::Hashing(depth, indices.clone());
        let Self { placement, vnode, floor, .. } = *self;
        let level =
            TreeLevel { placement, vnode, floor, depth, is_moving: self.role == Role::Learner };
        Step::Storage(StorageRequest::Nodes { level, indices })
    }

    /// Handles an answer of the storage worker.
    pub(super) fn on_storage(
        &mut self,
        answer: StorageAnswer,
        context: &JobContext<'_>,
    ) -> Result<Step, Failure> {
        let state = std::mem::replace(&mut self.state, State::Surveying);
        match (state, answer) {
            (State::Hashing(depth, indices), StorageAnswer::Nodes(Some(hashes))) => {
                self.state = State::ComparingNodes(depth);
                let message = CompareNodes {
                    head: context.head,
                    vnode: self.vnode,
                    floor: self.floor,
                    depth,
                    nodes: indices.into_iter().zip(hashes).collect(),
                };
                Ok(Step::Peer { message: message.into(), is_paced: false })
            }
            (
                State::ListingChanges { bytes_max },
                StorageAnswer::Changes(leaves, has_more, is_deep),
            ) => {
                self.search.is_deep = is_deep;
                Ok(self.on_own_changes((leaves, has_more), bytes_max, context))
            }
            (State::Surveying, StorageAnswer::Surveyed(survey)) => {
                Ok(self.on_surveyed(survey, context))
            }
            (State::SurveyingNewest(range), StorageAnswer::Surveyed(survey)) => {
                Ok(self.on_own_newest(range, survey, context))
            }
            (State::Merging(merging), StorageAnswer::AppliedMany(outcomes)) => {
                self.on_merged(merging, &outcomes, context)
            }
            (State::Gathering(left), StorageAnswer::Gathered(read, rows, is_complete)) => {
                // This replica may have lost data since its survey.
                self.has_incomplete |= !is_complete;
                Ok(self.on_gathered(left, read, rows, context))
            }
            (_, StorageAnswer::NotCommitted(reason)) => Err(Failure::Refused(reason)),
            (_, StorageAnswer::TooLate) => {
                Err(Failure::Refused("the storage worker is overloaded".to_owned()))
            }
            (_, answer) => unreachable!("a step of an exchange ended with {answer:?}"),
        }
    }

    /// Handles the list of the tree nodes that differ.
    pub(super) fn on_nodes_compared(
        &mut self,
        differ: Vec<u32>,
        context: &JobContext<'_>,
    ) -> Result<Step, Failure> {
        let State::ComparingNodes(depth) = self.state else {
            return Err(Failure::Malformed("an answer that was not asked for"));
        };
        if differ.iter().any(|index| *index >= 1 << depth) || differ.len() > NODES_MAX {
            return Err(Failure::Malformed("nodes that its tree does not have"));
        }
        let deepest = depth_of_leaves(context.record.vnodes);
        if depth == deepest {
            self.leaves.extend(differ);
        } else {
            let next = (depth + STRIDE).min(deepest);
            let below = |index: u32| {
                let first = index << (next - depth);
                first..first + (1 << (next - depth))
            };
            let nodes: Vec<u32> = differ.into_iter().flat_map(below).collect();
            self.to_walk.extend(nodes.chunks(NODES_MAX).map(|chunk| (next, chunk.to_vec())));
        }
        Ok(match self.to_walk.pop_front() {
            Some((depth, indices)) => self.hash(depth, indices),
            None => self.on_walked(context),
        })
    }
}

/// About how many bytes a row has in a message.
pub(super) fn bytes_of_row((key, (set, values)): &RepairRow) -> usize {
    key.len() + set.len() + values.iter().map(|(.., bytes)| bytes.len()).sum::<usize>()
}

/// About how many bytes changes have in a message.
pub(super) fn bytes_of_changes(leaves: &[LeafChanges]) -> usize {
    leaves.iter().flat_map(|(_, changes)| changes).map(|(key, ..)| key.len() + 32).sum()
}
