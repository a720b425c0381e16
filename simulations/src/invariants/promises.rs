//! Invariant 27: in `register` tables, nodes keep their promises, and no round relies on a promise that was lost.
//!
//! A broken promise becomes a wrong result (invariant 25) only if several rare events follow. Checked here is the
//! cause:
//! - A replica's durable lease is later than each ballot that it has promised.
//! - A replica stores no state below a ballot that it has promised, also after a restart. A replica whose data is lost,
//!   damaged or distrusted is not judged.
//! - A replica serves the steps of a round under its own version of the cluster record only.
//! - A replica that has lost its disk counts only after the others have left the version under which it last served.
//! - A coordinator sends no state at or before a time that it has promised for settling. Not judged with several
//!   datacenters: there a state is sent again after its round if a relay has failed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quoit_core::peer::PeerMessage;
use quoit_ring::{Epoch, HybridTime};
use quoit_simulated_cluster::At;
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::version::Dot;

use super::Verdict;
use super::by_shard::ByShard;
use crate::plan::Schedule;

/// The receiver of a request, its sender, and its number.
type Request = (At, usize, u64);

/// What a request asks of its receiver.
#[derive(Clone, Copy)]
enum Asked {
    /// A step of a round, under this version of the record.
    Step(Epoch),
    /// To create no dots up to this time any more.
    Settle(HybridTime),
}

/// A promise for a key whose state has not reached the promised ballot.
struct Open {
    ballot: Dot,
    /// The ballot of the state that the replica held then.
    held: Option<Dot>,
}

/// What a node has promised.
#[derive(Default)]
struct Node {
    open: BTreeMap<StoredKey, Open>,
    /// The keys of the promises that no commit has followed. The batch of a promise may already have changed its key.
    unchecked: Vec<StoredKey>,
    /// The latest version of the record under which the node has served a step of another node.
    served: ByShard<Epoch>,
    /// The same for the disk that the node has lost last.
    served_by_lost_disk: ByShard<Epoch>,
    settled: ByShard<HybridTime>,
}

#[derive(Default)]
pub(crate) struct Promises {
    pub(crate) verdict: Verdict,
    has_relays: bool,
    nodes: BTreeMap<usize, Node>,
    unanswered: BTreeMap<Request, Asked>,
}

impl Promises {
    pub(crate) fn new(schedule: &Schedule) -> Self {
        Self { has_relays: schedule.datacenters.is_some(), ..Self::default() }
    }

    /// Notes a message that has arrived.
    pub(crate) fn on_delivered(&mut self, request: Request, message: &PeerMessage) {
        let asked = match message {
            PeerMessage::PromiseKey(promise) => Asked::Step(promise.epoch),
            PeerMessage::AcceptKey(accept) => Asked::Step(accept.epoch),
            PeerMessage::AskPromise(ask) if !ask.is_clear => Asked::Settle(ask.until),
            _ => return,
        };
        self.unanswered.insert(request, asked);
    }

    /// Checks a message that a node sends while it follows the version `epoch` of the record. For an answer,
    /// `request` is that of [`Promises::on_delivered`].
    pub(crate) fn on_sent(&mut self, request: Request, epoch: Epoch, message: &PeerMessage) {
        let (sender, at) = (self.nodes.entry(request.0.node).or_default(), request.0);
        let is_granted = match message {
            PeerMessage::ReadAnswer(answer) => answer.found.is_ok(),
            PeerMessage::Recalled(_) => true,
            PeerMessage::MergeAnswer(answer) => answer.merged.is_ok(),
            PeerMessage::Promised(answer) => answer.result.is_ok(),
            PeerMessage::AcceptKey(accept) if !self.has_relays => {
                let ballot = codec::decode(&accept.set).ok().and_then(|state| state.ballot());
                let settled = sender.settled.get(at.shard);
                return self.verdict.expect(ballot.is_some_and(|it| it.time > settled), || {
                    format!("{at} sends {ballot:?} after its promise to settle {settled}")
                });
            }
            _ => return,
        };
        match self.unanswered.remove(&request).filter(|_| is_granted) {
            Some(Asked::Step(asked)) => {
                sender.served.set(at.shard, epoch);
                self.verdict.expect(asked == epoch, || {
                    format!("{at} follows version {epoch}, and serves a round of version {asked}")
                });
            }
            Some(Asked::Settle(until)) => {
                sender.settled.set(at.shard, sender.settled.get(at.shard).max(until));
            }
            None => {}
        }
    }

    /// Forgets the requests from and to a process that has ended. The next process uses their numbers again.
    pub(crate) fn on_ended(&mut self, node: usize) {
        self.unanswered.retain(|(to, from, _), _| node != to.node && node != *from);
    }

    /// Checks a promise whose batch is committed. `held` is the ballot of the state that the replica has returned.
    pub(crate) fn on_promised(
        &mut self,
        node: usize,
        key: StoredKey,
        (ballot, held): (Dot, Option<Dot>),
        lease: HybridTime,
    ) {
        self.verdict.expect(ballot.time < lease, || {
            format!("n{} promises {ballot:?}, but a restart would find the lease {lease}", node + 1)
        });
        let node = self.nodes.entry(node).or_default();
        node.unchecked.push(key.clone());
        node.open.insert(key, Open { ballot, held });
    }

    /// Checks the open promises after a commit, if they are new or if their keys are among those that have `changed` in the tables.
    /// `held` is the ballot of a key's present state.
    pub(crate) fn on_committed(
        &mut self,
        at: At,
        changed: BTreeSet<Bytes>,
        held: impl Fn(&StoredKey) -> Option<Dot>,
    ) {
        let Node { open, unchecked, .. } = self.nodes.entry(at.node).or_default();
        let is_own = |key: &StoredKey| at.shard.has_token(key.token());
        let changed = changed.into_iter().filter_map(|key| StoredKey::from_bytes(key).ok());
        for key in unchecked.extract_if(.., |key| is_own(key)).chain(changed.filter(is_own)) {
            let Some(&Open { ballot: promised, held: before }) = open.get(&key) else { continue };
            let now = held(&key);
            self.verdict.expect(now <= before || now >= Some(promised), || {
                format!("{at} has promised {promised:?} for {key:?}, and stores {now:?}")
            });
            if now >= Some(promised) {
                open.remove(&key);
            }
        }
    }

    /// Releases a replica from its promises for keys, because it has to copy their states from the others.
    pub(crate) fn on_distrusted(&mut self, at: At) {
        let open = &mut self.nodes.entry(at.node).or_default().open;
        open.retain(|key, _| !at.shard.has_token(key.token()));
    }

    /// Notes that a shard has lost its disk, and with it all promises.
    pub(crate) fn on_disk_lost(&mut self, at: At) {
        self.on_distrusted(at);
        let node = self.nodes.entry(at.node).or_default();
        node.served_by_lost_disk.copy(at.shard, &node.served);
        node.settled.set(at.shard, HybridTime::ZERO);
    }

    /// Checks another replica of a key, which follows the version `epoch`, when `at` counts for the key again.
    pub(crate) fn on_trusted(&mut self, at: At, other: usize, epoch: Epoch) {
        let lost = self.nodes.entry(at.node).or_default().served_by_lost_disk.get(at.shard);
        self.verdict.expect(epoch > lost, || {
            format!(
                "{at} counts again, but n{} still follows version {epoch}, under which the lost disk made promises",
                other + 1
            )
        });
    }
}
