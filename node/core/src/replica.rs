//! The replica's side of requests for keys. It checks a request and turns it into one for the storage worker, and
//! turns the storage worker's answer into the replica's. It keeps no state in between: the storage worker's answer
//! carries a tag, which contains the request's origin.

mod answers;

use std::ops::Range;

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_ring::layout::RunningMove;
use quoit_ring::{ClusterRecord, ConflictPolicy, HybridTime, NodeId, Table, VnodeIndex};
use quoit_storage::codec;
use quoit_storage::engine::Direction;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{Change, DeadRunSearch, FallbackWrite, Mutation, Portion};
use quoit_storage::version::{Actor, Dot};

pub use answers::answer;
pub(crate) use answers::{abridge, merged};

use crate::cluster::Cluster;
use crate::cluster::continuity::Life;
use crate::event::{Fence, StorageRequest};
use crate::messages::peer::{
    DeadRunAnswer, Detail, EmptyVnodesAnswer, MergeAnswer, PageAnswer, PeerAccept, PeerDeadRun,
    PeerEmptyVnodes, PeerHead, PeerMerge, PeerMessage, PeerPage, PeerPageDescending, PeerPromise,
    PeerRead, PeerRows, ReadAnswer, Recalled, Refusal, RelayedRequest, RowsAnswer, WireIndexRow,
    WireRow, WireRun, WireSet, out_of_line_values,
};
use crate::turn::Turn;

/// Maximum number of rows in a page.
pub const PAGE_ROWS_MAX: usize = 1_000;
/// Approximate size in bytes at which a page ends.
pub const PAGE_BYTES_MAX: usize = 1 << 20;

/// A coordinator's request to a replica.
#[derive(Debug, Clone, PartialEq)]
pub enum ReplicaRequest {
    /// Read one key.
    Read(PeerRead),
    /// Merge a set.
    Merge(PeerMerge),
    /// Read a page.
    Page(PeerPage, Direction),
    /// Find the dead rows at the beginning of a range.
    DeadRun(Box<PeerDeadRun>),
    /// Read rows of a local index.
    Rows(PeerRows),
    /// Name the virtual nodes in which a table has no keys.
    EmptyVnodes(PeerEmptyVnodes),
    /// Promise to accept no lower ballot, and read the key.
    Promise(PeerPromise),
    /// Accept a state.
    Accept(PeerAccept),
}

impl From<RelayedRequest> for ReplicaRequest {
    fn from(request: RelayedRequest) -> Self {
        match request {
            RelayedRequest::Merge(merge) => Self::Merge(merge),
            RelayedRequest::Accept(accept) => Self::Accept(accept),
        }
    }
}

/// A replica's answer to a [`ReplicaRequest`].
#[derive(Debug, Clone, PartialEq)]
pub enum ReplicaAnswer {
    /// The answer to a read or a promise: the set, and the floor under which it was read.
    Read(Result<WireSet, Refusal>, HybridTime),
    /// The promise for a round with calls.
    Recalled(Box<Recalled>),
    /// The answer to a merge or an accepted state. `Ok` means that the replica has stored it, as durably as it is
    /// configured to.
    Merge(Result<(), Refusal>),
    /// The answer to a request for a page: the rows, whether the range goes on after them, and the floor under
    /// which they were read.
    Page(Result<(Vec<WireRow>, bool), Refusal>, HybridTime),
    /// The dead rows at the beginning of a range.
    DeadRun(Result<WireRun, Refusal>),
    /// The rows of a local index, and whether the range goes on after them.
    Rows(Result<(Vec<WireIndexRow>, bool), Refusal>),
    /// The runs of virtual nodes without keys.
    EmptyVnodes(Result<Vec<Range<u32>>, Refusal>),
}

impl ReplicaRequest {
    /// The request's common fields.
    pub fn head(&self) -> &PeerHead {
        match self {
            Self::Read(read) => &read.head,
            Self::Merge(merge) => &merge.head,
            Self::Page(page, _) => &page.head,
            Self::DeadRun(asked) => &asked.head,
            Self::Rows(rows) => &rows.head,
            Self::EmptyVnodes(asked) => &asked.head,
            Self::Promise(promise) => &promise.head,
            Self::Accept(accept) => &accept.head,
        }
    }

    /// What the replica compares with its record again before it answers.
    pub fn fence(&self) -> Fence {
        let epoch = match self {
            Self::Promise(promise) => Some(promise.epoch),
            Self::Accept(accept) => Some(accept.epoch),
            Self::EmptyVnodes(asked) => Some(asked.epoch),
            Self::Read(_) | Self::Merge(_) | Self::Page(..) | Self::DeadRun(_) | Self::Rows(_) => {
                None
            }
        };
        Fence { epoch, ..self.head().fence() }
    }

    /// The answer that refuses this request.
    pub fn refused(&self, refusal: Refusal) -> ReplicaAnswer {
        match self {
            Self::Read(_) | Self::Promise(_) => ReplicaAnswer::Read(Err(refusal), HybridTime::ZERO),
            Self::Merge(_) | Self::Accept(_) => ReplicaAnswer::Merge(Err(refusal)),
            Self::Page(..) => ReplicaAnswer::Page(Err(refusal), HybridTime::ZERO),
            Self::DeadRun(_) => ReplicaAnswer::DeadRun(Err(refusal)),
            Self::Rows(_) => ReplicaAnswer::Rows(Err(refusal)),
            Self::EmptyVnodes(_) => ReplicaAnswer::EmptyVnodes(Err(refusal)),
        }
    }

    /// Whether the coordinator takes abridged sets.
    pub fn takes_abridged(&self) -> bool {
        match self {
            Self::Read(PeerRead { detail, .. })
            | Self::Page(PeerPage { detail, .. }, _)
            | Self::Promise(PeerPromise { detail, .. }) => *detail == Detail::Abridged,
            Self::Merge(_)
            | Self::Accept(_)
            | Self::DeadRun(_)
            | Self::Rows(_)
            | Self::EmptyVnodes(_) => false,
        }
    }

    /// The time by which the values have expired that the coordinator does not want.
    pub fn expired_at(&self) -> Option<HybridTime> {
        match self {
            Self::Read(read) => read.expired_at,
            Self::Page(page, _) => page.expired_at,
            _ => None,
        }
    }

    /// The message that carries the request to a peer.
    pub fn into_message(self) -> PeerMessage {
        match self {
            Self::Read(read) => read.into(),
            Self::Merge(merge) => merge.into(),
            Self::Page(page, Direction::Ascending) => page.into(),
            Self::Page(page, Direction::Descending) => PeerPageDescending(page).into(),
            Self::DeadRun(asked) => asked.into(),
            Self::Rows(rows) => Box::new(rows).into(),
            Self::EmptyVnodes(asked) => asked.into(),
            Self::Promise(promise) => promise.into(),
            Self::Accept(accept) => accept.into(),
        }
    }
}

impl ReplicaAnswer {
    /// Why the replica refused the request, if it did.
    pub fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Read(found, _) => found.as_ref().err(),
            Self::Recalled(_) => None,
            Self::Merge(merged) => merged.as_ref().err(),
            Self::Page(page, _) => page.as_ref().err(),
            Self::DeadRun(run) => run.as_ref().err(),
            Self::Rows(rows) => rows.as_ref().err(),
            Self::EmptyVnodes(empty) => empty.as_ref().err(),
        }
    }

    /// The answer with which this replica refuses the same request instead.
    #[must_use]
    pub fn refused_as(&self, refusal: Refusal) -> Self {
        match self {
            Self::Read(..) | Self::Recalled(_) => Self::Read(Err(refusal), HybridTime::ZERO),
            Self::Merge(_) => Self::Merge(Err(refusal)),
            Self::Page(..) => Self::Page(Err(refusal), HybridTime::ZERO),
            Self::DeadRun(_) => Self::DeadRun(Err(refusal)),
            Self::Rows(_) => Self::Rows(Err(refusal)),
            Self::EmptyVnodes(_) => Self::EmptyVnodes(Err(refusal)),
        }
    }

    /// The message that carries the answer to a peer.
    pub fn into_message(self, time: HybridTime, life: Option<Life>) -> PeerMessage {
        let sent = |floor: HybridTime| Some(floor).filter(|it| *it > HybridTime::ZERO);
        match self {
            Self::Read(found, floor) => ReadAnswer { time, found, floor: sent(floor) }.into(),
            Self::Recalled(mut recalled) => {
                recalled.time = time;
                recalled.into()
            }
            Self::Merge(merged) => MergeAnswer { time, merged, life }.into(),
            Self::Page(page, floor) => PageAnswer { time, page, floor: sent(floor) }.into(),
            Self::DeadRun(run) => Box::new(DeadRunAnswer { time, run }).into(),
            Self::Rows(rows) => RowsAnswer { time, rows }.into(),
            Self::EmptyVnodes(empty) => EmptyVnodesAnswer { time, empty }.into(),
        }
    }
}

/// Checks a request to this node against the cluster record in force, and turns it into a request to the storage
/// worker. In a sloppy table, members that are no primaries of the key serve it as fallbacks. The out-of-line
/// values in an answer have at most `bytes_max` bytes, unless a single value is larger.
pub fn admit(
    record: &ClusterRecord,
    own: NodeId,
    request: &ReplicaRequest,
    bytes_max: usize,
) -> Result<StorageRequest, Refusal> {
    let head = request.head();
    // The coordinator has chosen its replicas by this number. Under any other number, an answer could count in a list
    // of replicas that is not in force here (invariant 9).
    if head.vnode.0 >= record.vnodes.get() || head.configuration != record.configuration(head.vnode)
    {
        return Err(Refusal::WrongConfiguration);
    }
    let table = record.table_by_id(head.table).ok_or(Refusal::UnknownTable)?;
    let placement = table.placement();
    let stands_in = table.options.sloppy && !record.is_primary(own, head.vnode, placement);
    let learns = is_learner(record, own, head.vnode, table);
    match request {
        // Only clients read so, and their coordinator has missed the drop. Restores and repairs use pages and rounds.
        ReplicaRequest::Read(_) if table.is_kept() => Err(Refusal::UnknownTable),
        ReplicaRequest::Read(read) if stands_in => Ok(StorageRequest::ReadStandIns {
            key: stored_key(record, head, &read.key)?,
            primaries: record.primaries(head.vnode, placement).collect(),
            policy: table.options.policy,
        }),
        ReplicaRequest::Read(read) => Ok(StorageRequest::Read {
            key: stored_key(record, head, &read.key)?,
            placement,
            values: (read.detail == Detail::Values).then(|| Portion {
                after: read.after.map(dot),
                bytes_max,
                part: read.part,
            }),
        }),
        ReplicaRequest::Merge(merge) => match merge.stands_in_for {
            Some(_) if may_depart(record, own) => Err(Refusal::WrongConfiguration),
            Some(primary) if stands_in && record.is_primary(primary, head.vnode, placement) => {
                let mutation = mutation_of(record, table, merge)?;
                let write = Box::new(FallbackWrite { primary, time: HybridTime::ZERO, mutation });
                Ok(StorageRequest::FallbackWrite { write, wants_prepared: false })
            }
            // Values without a set: a merge that is too large for one message sends its out-of-line values ahead.
            None if !stands_in && merge.set.is_empty() && !merge.values.is_empty() => {
                let mutation = mutation_of(record, table, merge)?;
                let mutation = Box::new(Mutation { change: Change::KeepValues, ..mutation });
                Ok(StorageRequest::Apply { mutation, wants_prepared: false })
            }
            None if !stands_in => {
                let mutation = Box::new(mutation_of(record, table, merge)?);
                Ok(match learns {
                    true => StorageRequest::Learn { mutation },
                    false => StorageRequest::Apply { mutation, wants_prepared: false },
                })
            }
            // The coordinator and this node have the same configuration number, so they must agree on who is a primary.
            Some(_) | None => Err(Refusal::Invalid),
        },
        ReplicaRequest::Promise(_) | ReplicaRequest::Accept(_)
            if table.options.policy != ConflictPolicy::Register =>
        {
            Err(Refusal::Invalid)
        }
        // The loss of a disk changes the epoch, but no configuration number. So the epoch is checked too: that ends the
        // rounds that rely on a promise which another replica has lost (invariant 27).
        ReplicaRequest::Promise(PeerPromise { epoch, .. })
        | ReplicaRequest::Accept(PeerAccept { epoch, .. })
        | ReplicaRequest::EmptyVnodes(PeerEmptyVnodes { epoch, .. })
            if *epoch != record.epoch =>
        {
            Err(Refusal::WrongConfiguration)
        }
        ReplicaRequest::Promise(promise) => Ok(StorageRequest::Promise {
            key: stored_key(record, head, &promise.key)?,
            placement,
            ballot: dot(promise.ballot),
            with_values: promise.detail == Detail::Values,
            learns,
            calls: promise.calls.clone(),
        }),
        ReplicaRequest::Accept(accept) => {
            let mutation = Mutation {
                key: stored_key(record, head, &accept.key)?,
                placement,
                policy: table.options.policy,
                change: Change::Merge {
                    set: codec::decode(&accept.set).map_err(|_| Refusal::Invalid)?,
                    rebuild: false,
                    authority: None,
                },
                values: out_of_line_values(accept.values.iter().cloned()),
            };
            let (reserved_until, may_have_intent) =
                (accept.reserved_until, table.has_transactions());
            Ok(StorageRequest::Accept {
                mutation: Box::new(mutation),
                reserved_until,
                learns,
                may_have_intent,
            })
        }
        ReplicaRequest::EmptyVnodes(asked) => Ok(StorageRequest::EmptyVnodes {
            table: table.id,
            placement,
            vnodes: head.vnode.0..asked.end,
        }),
        ReplicaRequest::Rows(rows) => admit_rows(record, table, rows),
        ReplicaRequest::DeadRun(asked) => {
            let PeerDeadRun { from, to, is_descending, at, floor, rows_max, .. } =
                (**asked).clone();
            check_range(record, head, &from, to.as_ref())?;
            let direction =
                if is_descending { Direction::Descending } else { Direction::Ascending };
            let search =
                DeadRunSearch { table: table.id, from, to, direction, at, floor, rows_max };
            Ok(StorageRequest::DeadRun(Box::new(search), placement))
        }
        ReplicaRequest::Page(page, direction) => {
            check_range(record, head, &page.from, page.to.as_ref())?;
            Ok(StorageRequest::Page {
                table: head.table,
                placement,
                from: page.from.clone(),
                to: page.to.clone(),
                direction: *direction,
                rows_max: (page.rows_max as usize).clamp(1, PAGE_ROWS_MAX),
                bytes_max: PAGE_BYTES_MAX,
                with_values: page.detail == Detail::Values,
                folders: page.folders.clone().map(Box::new),
            })
        }
    }
}

/// The configuration number and the trust of this replica hold for one virtual node, so a range must not leave it.
fn check_range(
    record: &ClusterRecord,
    head: &PeerHead,
    from: &Bytes,
    to: Option<&Bytes>,
) -> Result<(), Refusal> {
    let (first, end) = quoit_storage::layout::vnode_range(record.vnodes, head.vnode);
    let inside = *from >= first && end.as_ref().is_none_or(|end| to.is_some_and(|to| to <= end));
    let forwards = to.is_none_or(|to| from <= to);
    if inside && forwards { Ok(()) } else { Err(Refusal::Invalid) }
}

fn admit_rows(
    record: &ClusterRecord,
    table: &Table,
    rows: &PeerRows,
) -> Result<StorageRequest, Refusal> {
    let PeerRows { head, range, rows_max } = rows;
    // States lose the rows of an index that was dropped.
    if table.indexes().iter().all(|index| index.id != range.index) {
        return Err(Refusal::UnknownTable);
    }
    if range.to.as_ref().is_some_and(|to| *to < range.from) {
        return Err(Refusal::Invalid);
    }
    let key = Key { partition: range.partition.clone(), sort: Default::default() };
    Ok(StorageRequest::IndexRows {
        table: table.id,
        placement: table.placement(),
        token: stored_key(record, head, &key)?.token(),
        range: Box::new(range.clone()),
        rows_max: (*rows_max as usize).clamp(1, PAGE_ROWS_MAX),
    })
}

/// Whether a node serves the keys of a table as the learner of a joint configuration. The replicas of a sloppy table
/// change only when the move has finished.
fn is_learner(record: &ClusterRecord, own: NodeId, vnode: VnodeIndex, table: &Table) -> bool {
    let learns = |it: RunningMove| it.learner == own && record.uses_seat(&it, table.placement());
    !table.options.sloppy && record.joint_move(vnode).is_some_and(learns)
}

/// Whether a node is to leave the cluster and owns nothing any more. It may depart at any moment, and would take along
/// what it stores in place of others. A coordinator that still asks it follows an earlier record.
fn may_depart(record: &ClusterRecord, node: NodeId) -> bool {
    record.layout().is_leaving(node) && record.owned_vnodes(node) == 0
}

/// Refuses the step of a round if its ballot is far ahead of this node's clock. The store would extend the lease of
/// this clock beyond the ballot, and a lease cannot be taken back.
///
/// The limit is later than [`crate::cluster::Cluster::time_bound`]. All hybrid times may be ahead of the wall clocks,
/// because these were set back. And a replica that was restarted serves only ballots above its old lease.
pub(crate) fn verify_ballot(
    request: StorageRequest,
    turn: &Turn<'_>,
) -> Result<StorageRequest, Refusal> {
    let time = match &request {
        StorageRequest::Promise { ballot, .. } => Some(ballot.time),
        StorageRequest::Accept { mutation, reserved_until, .. } => match &mutation.change {
            Change::Merge { set, .. } => {
                // A reservation is a promise of the ballot at its end, so that time must be within the limit too.
                set.ballot().map(|ballot| ballot.time).max(*reserved_until)
            }
            _ => None,
        },
        _ => None,
    };
    let Some(time) = time else { return Ok(request) };
    if time > latest_ballot(turn) {
        let reason = "the coordinator's clock is far ahead of this node's";
        return Err(Refusal::Storage(reason.to_owned()));
    }
    Ok(request)
}

/// The latest time of a ballot that [`verify_ballot`] lets pass.
pub(crate) fn latest_ballot(turn: &Turn<'_>) -> HybridTime {
    let config = &turn.cluster.config;
    let ahead_ms = config.clock_offset_ms_max.saturating_add(2 * config.lease_ms);
    turn.time().plus_ms(ahead_ms).max(turn.cluster.time_bound(turn.now))
}

/// Checks an answer of this replica after the storage worker has carried out the request.
///
/// Another record may be in force since the request arrived. Then the answer would count under a configuration that
/// this replica has left: for example a write whose log was being synced while the learner copied the data.
///
/// A learner without all data does not refuse reads as if its data were damaged. The answer [`Refusal::Learning`]
/// counts, because it shows which configuration the learner follows. After a loss of data, the learner must first
/// follow a record that names its new incarnation. Its disk may have held a later record than the one in force
/// here, under which the learner had left this configuration.
pub(crate) fn fenced(fence: Fence, answer: ReplicaAnswer, cluster: &Cluster) -> ReplicaAnswer {
    let consensus = &cluster.consensus;
    if fence.epoch.is_some_and(|epoch| epoch != consensus.epoch()) {
        return answer.refused_as(Refusal::WrongConfiguration);
    }
    // The cleanup may have removed the keys before the storage worker has looked.
    let is_dropped = |record: &ClusterRecord| record.table_by_id(fence.table).is_none();
    if !matches!(answer, ReplicaAnswer::Merge(_)) && consensus.current().is_some_and(is_dropped) {
        return answer.refused_as(Refusal::UnknownTable);
    }
    let Some(record) = consensus.current() else { return answer };
    if record.configuration(fence.vnode) != fence.configuration {
        return answer.refused_as(Refusal::WrongConfiguration);
    }
    let is_of_learner = |table| is_learner(record, cluster.own(), fence.vnode, table);
    let learns = record.table_by_id(fence.table).is_some_and(is_of_learner);
    if !learns {
        return answer;
    }
    if !consensus.is_named() {
        return answer.refused_as(Refusal::Recovering);
    }
    match answer {
        ReplicaAnswer::Read(Err(Refusal::Unreadable), floor) => {
            ReplicaAnswer::Read(Err(Refusal::Learning), floor)
        }
        ReplicaAnswer::Page(Err(Refusal::Unreadable), _)
        | ReplicaAnswer::Rows(Err(Refusal::Unreadable)) => answer.refused_as(Refusal::Learning),
        other => other,
    }
}

fn dot((time, actor): (HybridTime, u64)) -> Dot {
    Dot { time, actor: Actor(actor) }
}

fn mutation_of(
    record: &ClusterRecord,
    table: &Table,
    merge: &PeerMerge,
) -> Result<Mutation, Refusal> {
    Ok(Mutation {
        key: stored_key(record, &merge.head, &merge.key)?,
        placement: table.placement(),
        policy: table.options.policy,
        change: Change::Merge {
            set: codec::decode(&merge.set).map_err(|_| Refusal::Invalid)?,
            rebuild: merge.rebuild,
            authority: merge.floor,
        },
        values: out_of_line_values(merge.values.iter().cloned()),
    })
}

fn stored_key(record: &ClusterRecord, head: &PeerHead, key: &Key) -> Result<StoredKey, Refusal> {
    let token = record.token(&key.partition);
    // `admit` has checked the configuration number of the virtual node in the head. That check says nothing about a key
    // of another virtual node.
    if record.vnodes.vnode_of(token) != head.vnode {
        return Err(Refusal::Invalid);
    }
    StoredKey::new(token, head.table, &key.partition, &key.sort).map_err(|_| Refusal::Invalid)
}

#[cfg(test)]
mod tests {
    use quoit_ring::{ConfigurationNumber, TableId};

    use super::*;
    use crate::turn::bench::{Bench, record};

    #[test]
    fn a_read_that_ends_after_the_drop_of_its_table_does_not_report_an_absent_key() {
        let bench = Bench::new(record(1, Vec::new()));
        let (vnode, configuration) = (VnodeIndex(0), ConfigurationNumber::default());
        let fence = Fence { table: TableId(99), vnode, configuration, epoch: None };
        let absent = ReplicaAnswer::Read(Ok(Default::default()), HybridTime::ZERO);
        assert_eq!(fenced(fence, absent, &bench.cluster).refusal(), Some(&Refusal::UnknownTable));
    }
}
