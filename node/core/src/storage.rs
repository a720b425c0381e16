//! The vocabulary between the core and the storage worker: what the core asks ([`StorageRequest`]) and what the
//! worker answers ([`StorageAnswer`]). `execution` carries the requests out on a store.

mod execution;
pub(crate) mod listing;
pub(crate) mod tag;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range as Span;

use bytes::Bytes;
use quoit_ring::{ConflictPolicy, HybridTime, NodeId, Placement, TableId, Token, VnodeIndex};
use quoit_storage::engine::Direction;
use quoit_storage::journal::LeafChanges;
use quoit_storage::layout::{HintKind, StoredKey};
use quoit_storage::store::{
    CallFence, Cause, ChangeSearch, Cleaned, CleanupPosition, Collectible, DeadRun, DeadRunSearch,
    DistrustList, DueKeys, DueSearch, FallbackWrite, FlagChange, FlagState, Hint, Hints,
    LabelSearch, Mislabelled, Mutation, MutationOutcome, PageRow, PlacementSet, Portion, Promised,
    Range, ReadResult, Reconciliation, Root, RootsCompared, Row, Saving, Scope, ScrubStep,
    Scrubbed, StoreFigures, Survey, Unwanted,
};
use quoit_storage::stored::Era;
use quoit_storage::stored::Flag;
use quoit_storage::version::Dot;

use crate::messages::calls::{AskedCall, Recollection};
use crate::messages::rows::{RowRange, WireIndexRow};
use crate::messages::sweeps::KeyList;
use crate::storage::listing::KeySearch;

/// Purpose of a read. Each class has its own queue in the storage worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadClass {
    /// One key for a waiting client of this or another node; also figures of the store.
    Foreground,
    /// Pages of scans and exports.
    Bulk,
    /// Hints, and the data that hinted handoff delivers.
    Handoff,
    /// Ranges of keys that anti-entropy compares.
    Repair,
    /// Verification of stored data.
    Scrub,
}

/// A request of the core to the storage worker.
///
/// Requests with a [`StorageRequest::read_class`] may run at any time and in any order. All others run one after
/// the other, in the order in which the core asked, and are committed in batches. Documents
/// ([`StorageRequest::Save`]) need to be in order among themselves only, so another thread may save them.
#[derive(Debug, Clone, PartialEq)]
pub enum StorageRequest {
    /// Read one key. Answered by [`StorageAnswer::Found`].
    Read {
        /// The key.
        key: StoredKey,
        /// N of the key's table.
        placement: Placement,
        /// Which out-of-line values to return with the set; `None`: none of them.
        values: Option<Portion>,
    },
    /// Read a page of keys. Answered by [`StorageAnswer::Page`].
    Page {
        /// The table whose keys are read.
        table: TableId,
        /// N of the table.
        placement: Placement,
        /// Stored bytes of the first key (included).
        from: Bytes,
        /// Stored bytes of the key at which the page ends (excluded).
        to: Option<Bytes>,
        /// The order of the rows. A descending page begins with the last key before `to`.
        direction: Direction,
        /// Maximum number of rows.
        rows_max: usize,
        /// Approximate maximum size of the rows. The first row is returned whatever its size.
        bytes_max: usize,
        /// Whether to return out-of-line values with their sets.
        with_values: bool,
        /// See [`PageRange::folders`](quoit_storage::store::PageRange::folders).
        folders: Option<Box<(usize, Bytes)>>,
    },
    /// Find the dead rows at the beginning of a range, in a table with this N. Answered by [`StorageAnswer::DeadRun`].
    DeadRun(Box<DeadRunSearch>, Placement),
    /// Read rows of a local index. Answered by [`StorageAnswer::IndexRows`].
    IndexRows {
        /// The table of the items.
        table: TableId,
        /// N of the table.
        placement: Placement,
        /// The token of the range's partition key.
        token: Token,
        /// The rows that are wanted.
        range: Box<RowRange>,
        /// Maximum number of rows.
        rows_max: usize,
    },
    /// Find virtual nodes in which a table has no keys. Answered by [`StorageAnswer::EmptyVnodes`].
    EmptyVnodes {
        /// The table.
        table: TableId,
        /// N of the table.
        placement: Placement,
        /// The virtual nodes to search.
        vnodes: Span<u32>,
    },
    /// Merge a mutation into its key.
    ///
    /// If `wants_prepared` and the merge succeeds, [`StorageAnswer::Prepared`] comes first, before the commit. In
    /// any case the last answer is [`StorageAnswer::Applied`], after the commit or the rejection.
    Apply {
        /// The mutation.
        mutation: Box<Mutation>,
        /// Whether the core wants the merged set before it is durable.
        wants_prepared: bool,
    },
    /// Merge a mutation as the learner of a joint configuration. As [`StorageRequest::Apply`], but
    /// `MutationOutcome::Merged` means only that the mutation is durable here, although the virtual node is distrusted.
    Learn {
        /// The mutation, a `Change::Merge`.
        mutation: Box<Mutation>,
    },
    /// Promise to accept no lower ballot for a key of a `register` table, and return its state. Answered by
    /// [`StorageAnswer::Promised`], once everything that the state contains is durable.
    Promise {
        /// The key.
        key: StoredKey,
        /// N of the key's table.
        placement: Placement,
        /// The ballot.
        ballot: Dot,
        /// Whether to return the out-of-line value as well.
        with_values: bool,
        /// Whether this node is the learner of a joint configuration. It returns what it holds before it has all data.
        learns: bool,
        /// The calls of the round.
        calls: Vec<AskedCall>,
    },
    /// Store entries about calls, and remove expired ones. Answered by [`StorageAnswer::CallsKept`].
    KeepCalls {
        /// The time since the start.
        uptime_seconds: u64,
        /// The fences that peers have reported.
        fences: Vec<CallFence>,
        /// The virtual nodes whose receipts so far prove nothing; `None` stands for all.
        gaps: BTreeSet<Option<VnodeIndex>>,
    },
    /// Accept a state of a key in a `register` table, if its ballot is not lower than what this replica has promised.
    /// Answered by [`StorageAnswer::Applied`]. `MutationOutcome::Merged` means that exactly this state is durable here,
    /// whatever the store's durability is.
    Accept {
        /// The state, as a `Change::Merge`.
        mutation: Box<Mutation>,
        /// The key is reserved until this time for the coordinator that sends the state.
        reserved_until: Option<HybridTime>,
        /// Whether this node is the learner of a joint configuration. It accepts states before it has all data.
        learns: bool,
        /// Whether the table has transactions. Then no blind write replaces a state that was lost.
        may_have_intent: bool,
    },
    /// Extend the lease of hybrid time. Answered by [`StorageAnswer::Saved`].
    ExtendLease {
        /// The new end of the lease.
        lease: HybridTime,
    },
    /// Report how far the commit log is durable. Answered by [`StorageAnswer::Durable`].
    Durable,
    /// Distrust every virtual node, because this replica has lost an unknown set of writes. Answered by
    /// [`StorageAnswer::Distrusted`].
    BeginEra,
    /// Add an entry to the list of distrust. Answered by [`StorageAnswer::Distrusted`].
    Distrust {
        /// The virtual nodes.
        vnodes: Vec<VnodeIndex>,
        /// Why they are distrusted.
        cause: Cause,
        /// Their tables that are distrusted.
        scope: Scope,
    },
    /// Forget the promises for keys of `register` tables in virtual nodes that this node is to learn. Answered by
    /// [`StorageAnswer::Saved`].
    ForgetPromises {
        /// The virtual nodes.
        vnodes: BTreeSet<VnodeIndex>,
        /// The table whose promises are forgotten; `None` for all tables.
        only: Option<TableId>,
    },
    /// Take a step of the cleanup. Answered by [`StorageAnswer::Cleaned`], or by a failed [`StorageAnswer::Saved`].
    Clean {
        /// The data to remove.
        unwanted: Box<Unwanted>,
        /// Where the pass is.
        position: CleanupPosition,
    },
    /// Trust a virtual node again, after the data of enough other replicas was merged. Answered by
    /// [`StorageAnswer::Saved`].
    Trust {
        /// The virtual node.
        vnode: VnodeIndex,
        /// Placements of the tables that stay distrusted in this virtual node.
        except: PlacementSet,
    },
    /// Confirm that the core knows of the loss which [`StorageAnswer::Durable`] reported. Until then the store
    /// refuses [`StorageRequest::Trust`], because the core may have asked before it knew of the loss. Answered by
    /// [`StorageAnswer::Saved`].
    NoteLoss,
    /// Sync everything that was asked before, even if the store's durability is `periodic`. Answered by
    /// [`StorageAnswer::Saved`].
    Barrier,
    /// Raise the floor of virtual nodes. Answered by [`StorageAnswer::Saved`].
    ///
    /// Every replica must have applied all dots up to the new floor, and no node may create such a dot any more.
    RaiseFloors {
        /// The virtual nodes.
        vnodes: Vec<VnodeIndex>,
        /// The new floor. A virtual node with a higher floor keeps it.
        floor: HybridTime,
    },
    /// List keys that hold garbage under the floor of their virtual node, a bounded number at a time. Answered by
    /// [`StorageAnswer::Collectible`].
    Collectible {
        /// The virtual node.
        vnode: VnodeIndex,
        /// Where the previous step ended; empty in the first step.
        from: Bytes,
        /// Maximum number of keys.
        keys_max: usize,
    },
    /// Merge independent mutations in one batch. Answered by [`StorageAnswer::AppliedMany`].
    ApplyMany {
        /// The mutations.
        mutations: Vec<Mutation>,
        /// When they are durable.
        saving: Saving,
    },
    /// Return the roots of the Merkle trees of virtual nodes. Answered by [`StorageAnswer::Roots`].
    Roots {
        /// N of the tables in the trees.
        placement: Placement,
        /// The virtual nodes.
        vnodes: Vec<VnodeIndex>,
    },
    /// Compare a peer's roots with those of this replica. Answered by [`StorageAnswer::RootsCompared`].
    CompareRoots {
        /// N of the tables in the trees.
        placement: Placement,
        /// The virtual nodes.
        vnodes: Vec<VnodeIndex>,
        /// The peer's roots, one for each virtual node, in the same order.
        theirs: Vec<Root>,
    },
    /// Return hashes of nodes of a Merkle tree. Answered by [`StorageAnswer::Nodes`].
    Nodes {
        /// The tree and the depth.
        level: TreeLevel,
        /// Indices of the nodes at this depth.
        indices: Vec<u32>,
    },
    /// Compare a peer's hashes of tree nodes with those of this replica. Answered by
    /// [`StorageAnswer::NodesCompared`].
    CompareNodes {
        /// The tree and the depth.
        level: TreeLevel,
        /// Index and the peer's hash of each node.
        theirs: Vec<(u32, u64)>,
    },
    /// List the latest changes in some leaves. Answered by [`StorageAnswer::Changes`].
    Changes(ChangeSearch),
    /// List the keys of a range with a digest of each. Answered by [`StorageAnswer::Surveyed`].
    Survey {
        /// The range.
        range: Range,
        /// Maximum number of keys.
        items_max: usize,
    },
    /// Find the differences between a range here and a peer's digests of it. Answered by
    /// [`StorageAnswer::Reconciled`].
    Reconcile {
        /// The range.
        range: Range,
        /// The peer's digests of all its keys in the range.
        items: Vec<u64>,
        /// Maximum number of rows.
        rows_max: usize,
        /// Approximate maximum size of the rows. The first row is returned whatever its size.
        bytes_max: usize,
    },
    /// Read several keys with all their values. Answered by [`StorageAnswer::Gathered`], or by a failed
    /// [`StorageAnswer::Saved`] if data that was taken for a primary cannot be read now.
    Gather {
        /// `Some`: read what this node took as a fallback for this primary. `None`: read its own data.
        stand_in_for: Option<NodeId>,
        /// The keys.
        keys: Vec<StoredKey>,
        /// Approximate maximum size of the answer.
        bytes_max: usize,
    },
    /// Durably replace a small document. Answered by [`StorageAnswer::Saved`].
    Save {
        /// Name of the document.
        name: &'static str,
        /// New content.
        bytes: Bytes,
    },
    /// Read what this node took for a key as a fallback, with all values. Answered by [`StorageAnswer::Found`].
    ReadStandIns {
        /// The key.
        key: StoredKey,
        /// The primaries for which this node may have taken writes.
        primaries: Vec<NodeId>,
        /// Conflict policy of the key's table.
        policy: ConflictPolicy,
    },
    /// Take a write as a fallback, in the place of a primary.
    ///
    /// If `wants_prepared` and the merge succeeds, [`StorageAnswer::Prepared`] comes first, before the commit. In
    /// any case the last answer is [`StorageAnswer::FallbackWritten`].
    FallbackWrite {
        /// The write, and the primary that misses it.
        write: Box<FallbackWrite>,
        /// Whether the core wants the merged set before it is durable.
        wants_prepared: bool,
    },
    /// Read hints of one kind for one node, oldest first. Answered by [`StorageAnswer::Hints`].
    NextHints {
        /// Kind and target of the hints.
        queue: (HintKind, NodeId),
        /// Time of the oldest hint to return.
        from: HybridTime,
        /// Maximum number of hints.
        count_max: usize,
    },
    /// Read and verify the next entries of the store. Answered by [`StorageAnswer::Scrubbed`].
    Scrub(Box<ScrubStep>),
    /// Find the next keys whose labels are not the placements of their tables. Answered by [`StorageAnswer::Mislabelled`].
    FindMislabelled(Box<LabelSearch>),
    /// List the next keys of a table for a sweep. Answered by [`StorageAnswer::Listed`].
    ListKeys(Box<KeySearch>),
    /// Compute leaf digests anew from the stored data. Answered by [`StorageAnswer::Recounted`].
    RecountLeaves {
        /// Indices of the leaves.
        leaves: Span<usize>,
    },
    /// Correct the derived entries that the scrub has found wrong. Answered by [`StorageAnswer::Saved`].
    Rederive(Vec<StoredKey>),
    /// Take a step through the due lists of all tracked tables. Answered by [`StorageAnswer::Due`].
    Due(Vec<DueSearch>),
    /// Flag the changes of these tables from now on, each up to a time. Answered by [`StorageAnswer::Saved`].
    FlagTables(BTreeMap<TableId, HybridTime>),
    /// Sync the changes of these tables from now on, whatever the durability. Answered by [`StorageAnswer::Saved`].
    SyncTables(BTreeSet<TableId>),
    /// Read the flag of a key, with the placement of its table. Answered by [`StorageAnswer::FlagRead`].
    ReadFlag(StoredKey, Placement),
    /// Clear, move or set the flag of a key. Answered by [`StorageAnswer::FlagChanged`].
    ChangeFlag {
        /// The key.
        key: StoredKey,
        /// N of the key's table.
        placement: Placement,
        /// Conflict policy of the key's table.
        policy: ConflictPolicy,
        /// The reason.
        change: Box<FlagChange>,
    },
    /// Add and remove hints. Answered by [`StorageAnswer::Saved`].
    ChangeHints(HintChanges),
    /// Return the store's figures for status and metrics. Answered by [`StorageAnswer::Figures`].
    Figures,
}

/// Hints to add and to remove, in one batch.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HintChanges {
    /// New hints.
    pub added: Vec<Hint>,
    /// Hints whose target has confirmed that the data is durable there.
    pub delivered: Vec<Hint>,
    /// Hints that will never be delivered. Each has been counted as dropped.
    pub dropped: Vec<Hint>,
}

impl HintChanges {
    /// All hints to remove: the delivered and the dropped ones.
    pub fn removed(&self) -> impl Iterator<Item = &Hint> {
        self.delivered.iter().chain(&self.dropped)
    }

    /// Whether nothing changes.
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed().next().is_none()
    }
}

/// One depth of the Merkle tree of a virtual node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TreeLevel {
    /// N of the tables in the tree.
    pub placement: Placement,
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// Floor under which the hashes are computed: garbage up to this time is left out.
    pub floor: HybridTime,
    /// Depth in the tree; 0 is the root.
    pub depth: u8,
    /// Whether the comparison is for a move, which repeats it until little differs.
    pub is_moving: bool,
}

/// An answer of the storage worker.
#[derive(Debug, Clone, PartialEq)]
pub enum StorageAnswer {
    /// The content of a key.
    Found(ReadResult),
    /// The rows of a page and whether more may follow; `None` if rows may be missing, because a part of the range is
    /// damaged or distrusted here. The second field is the floor of the virtual node when the read began.
    Page(Option<(Vec<PageRow>, bool)>, HybridTime),
    /// A run of dead rows; `None` if rows may be missing, as in a page.
    DeadRun(Option<DeadRun>),
    /// The rows of a local index and whether more may follow; `None` if rows may be missing, as in a page.
    IndexRows(Option<(Vec<WireIndexRow>, bool)>),
    /// Ascending runs of trusted virtual nodes without keys.
    EmptyVnodes(Vec<Span<u32>>),
    /// The mutation was merged, and this is the encoded set that the key will hold. Not durable yet.
    Prepared(Bytes),
    /// Result of a mutation. It is durable if the outcome is `MutationOutcome::Merged`.
    Applied(MutationOutcome),
    /// Result of a write that was to be taken as a fallback.
    FallbackWritten {
        /// The primary that misses the write.
        primary: NodeId,
        /// The key.
        key: StoredKey,
        /// The hint that was stored with the write, if it is the first for this key and primary.
        hint: Option<Hint>,
        /// As in [`StorageAnswer::Applied`]; an error if the batch was not committed, as in
        /// [`StorageAnswer::NotCommitted`].
        outcome: Result<MutationOutcome, String>,
    },
    /// The state of a key for which this replica has made a promise, or the reason why it has made none. With
    /// `MutationOutcome::Incomplete`, it does not know the whole state.
    Promised(Result<Box<Promised>, MutationOutcome>, Option<Box<Recollection>>),
    /// The entries about calls were kept.
    CallsKept {
        /// Whether further entries may have expired.
        has_more: bool,
    },
    /// The mutation was merged, but its batch was not committed, for the reason given. Whether the mutation is there
    /// after a restart is unknown.
    NotCommitted(String),
    /// `Ok`: the request is durable. Otherwise the reason why it may not be.
    Saved(Result<(), String>),
    /// Keys that hold garbage, or the reason why the tables cannot be read.
    Collectible(Result<Collectible, String>),
    /// Results of the mutations of a committed batch, in their order.
    AppliedMany(Vec<MutationOutcome>),
    /// The roots, in the order of the request.
    Roots(Vec<Root>),
    /// The virtual nodes whose roots differ.
    RootsCompared(RootsCompared),
    /// The hashes, in the order of the request; `None` if the tree has no such nodes.
    Nodes(Option<Vec<u64>>),
    /// Indices of the nodes whose hashes differ; `None` if the tree has no such nodes.
    NodesCompared(Option<Vec<u32>>),
    /// Leaves with their latest changes, whether earlier changes were left out, and whether the store is deep.
    Changes(Vec<LeafChanges>, bool, bool),
    /// The keys of the range and their digests.
    Surveyed(Survey),
    /// The differences in the range.
    Reconciled(Reconciliation),
    /// Number of keys of the request that this answer covers, and the rows of those that hold anything.
    ///
    /// The flag says whether all rows are complete, so that they can prove deletions.
    Gathered(usize, Vec<Row>, bool),
    /// What one step of the scrub has read and found.
    Scrubbed(Box<Scrubbed>),
    /// What one step of the cleanup has done.
    Cleaned(Cleaned),
    /// The keys with wrong labels, or why the tables cannot be read now.
    Mislabelled(Result<Mislabelled, String>),
    /// The keys; `None` if some may be missing, because a part of the range is damaged or distrusted here.
    Listed(Option<KeyList>),
    /// The leaf digests were computed anew.
    Recounted {
        /// Indices of the leaves.
        leaves: std::ops::Range<usize>,
        /// Whether damage in the tables still hides keys of these leaves.
        hides_keys: bool,
    },
    /// The keys that are due, in the order of the request.
    Due(Vec<DueKeys>),
    /// The flag of a key; `None` if the key is incomplete here.
    FlagRead(Option<Box<FlagState>>),
    /// The flag that the key has now, or the reason why the change may not be durable.
    FlagChanged(Result<Option<Flag>, String>),
    /// The era of a new entry in the list of distrust, or the reason why it may not be durable.
    Distrusted(Result<Era, String>),
    /// The hints.
    Hints(Hints),
    /// How far the commit log is durable, and whether data was lost.
    Durable {
        /// Sequence number of the last durable log record.
        sequence: u64,
        /// `Some` if the store has lost data since this was last asked: its list of distrust, and its lease then.
        lost: Option<(DistrustList, HybridTime)>,
    },
    /// The request was not carried out, because its `until` had passed.
    TooLate,
    /// Figures for status and metrics.
    Figures(Box<StoreFigures>),
}

impl StorageRequest {
    /// The queue of a request that only reads, and so may run beside the writer; `None` if the request is for the
    /// writer.
    pub fn read_class(&self) -> Option<ReadClass> {
        match self {
            Self::Read { .. } | Self::ReadFlag(..) | Self::Figures | Self::Durable => {
                Some(ReadClass::Foreground)
            }
            Self::Page { .. }
            | Self::DeadRun(..)
            | Self::IndexRows { .. }
            | Self::EmptyVnodes { .. } => Some(ReadClass::Bulk),
            Self::Gather { .. } | Self::ReadStandIns { .. } | Self::NextHints { .. } => {
                Some(ReadClass::Handoff)
            }
            Self::Survey { .. }
            | Self::Reconcile { .. }
            | Self::FindMislabelled(_)
            | Self::ListKeys(_) => Some(ReadClass::Repair),
            Self::Scrub(_) => Some(ReadClass::Scrub),
            Self::Apply { .. }
            | Self::Learn { .. }
            | Self::Promise { .. }
            | Self::Accept { .. }
            | Self::FallbackWrite { .. }
            | Self::ApplyMany { .. }
            | Self::Roots { .. }
            | Self::CompareRoots { .. }
            | Self::Nodes { .. }
            | Self::CompareNodes { .. }
            | Self::Changes(_)
            | Self::ExtendLease { .. }
            | Self::BeginEra
            | Self::Distrust { .. }
            | Self::ForgetPromises { .. }
            | Self::Clean { .. }
            | Self::Trust { .. }
            | Self::NoteLoss
            | Self::Barrier
            | Self::RaiseFloors { .. }
            | Self::Collectible { .. }
            | Self::ChangeHints(_)
            | Self::RecountLeaves { .. }
            | Self::Rederive(_)
            | Self::Due(_)
            | Self::FlagTables(_)
            | Self::SyncTables(_)
            | Self::KeepCalls { .. }
            | Self::ChangeFlag { .. }
            | Self::Save { .. } => None,
        }
    }

    /// Whether the request is a [`StorageRequest::Save`].
    pub fn is_document(&self) -> bool {
        matches!(self, Self::Save { .. })
    }

    /// Whether the request only reads, and may be done beside the writer.
    pub fn is_read(&self) -> bool {
        self.read_class().is_some()
    }
}
