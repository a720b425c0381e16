//! The comparisons that this node has finished, by virtual node, placement and peer.
//!
//! The ledger is kept in memory only, and only this file voids its entries:
//!
//! - **A new configuration number** voids those of its virtual node. The owners may have acknowledged writes since that the
//!   comparison has not seen, and the peer may be no owner any more.
//! - **A loss** voids all. Further comparisons count only if they began after this node had a record that names the loss. That record
//!   contains every table that had data before the loss. It also ends all rounds of `register` tables that rely on what this node had
//!   promised or accepted. The coordinators of other writes forget the acknowledgement of a node when they lose the connection to it.

use std::collections::BTreeMap;

use quoit_ring::{ClusterRecord, ConfigurationNumber, HybridTime, NodeId, Placement, VnodeIndex};

use crate::repair::anti_entropy::transfer::{Ended, TransferId};
use crate::repair::anti_entropy::{Merged, Pulled};
use crate::time::Instant;

/// What a comparison has made durable here of a peer's copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Got {
    /// Not all keys that the peer can read.
    Part,
    /// All but the keys that are damaged at the peer.
    Undamaged,
    /// Everything, from a peer that distrusts its data. Its floor does not matter: it cannot pass it on, and may itself wait for this node.
    Untrusted,
    /// Everything, from a peer that trusts its data.
    All,
    /// The same, and **the floor came first**. The peer may have garbage-collected a deletion, so that its data does not show it. With a
    /// lower floor, this node would accept the deleted value from a late message (invariant 14). `repair::settle` raises the floor, and
    /// the next comparison counts.
    Whole,
}

/// All comparisons of one copy with one peer.
#[derive(Debug, Clone, Default)]
pub(super) struct Compared {
    configuration: ConfigurationNumber,
    /// For each kind of [`Got`], when the first such comparison ended.
    firsts: [Option<Instant>; 5],
    /// When the latest comparison began that has brought [`Got::All`].
    pub(super) in_sync: Option<HybridTime>,
    /// Since when comparisons have left keys behind.
    pub(super) differs_since: Option<Instant>,
    /// When the latest comparison began that has given everything to a trusted peer.
    pub(super) pushed: Option<Instant>,
    /// When the latest comparison began.
    pub(super) began: Instant,
    /// Whether the peer did not count as a replica when it was last asked.
    pub(super) is_distrusted: bool,
}

impl Compared {
    pub(super) fn first(&self, got: Got) -> Option<Instant> {
        self.firsts[got as usize]
    }

    pub(super) fn has(&self, got: Got) -> bool {
        self.first(got).is_some()
    }

    /// Whether the peer distrusts its data, and has shown that it follows this configuration. A refusal does not show as much: its
    /// sender may be starting, with intact data and an earlier record.
    pub(super) fn has_answered_distrusted(&self) -> bool {
        self.is_distrusted && self.firsts.iter().any(Option::is_some)
    }

    fn note(&mut self, merged: &Merged, now: Instant) {
        let has_floor = merged.catches_up_to.is_none();
        let got: &[Got] = match (merged.pulled, merged.is_trusted) {
            (Pulled::Unasked, _) => &[],
            (Pulled::Part, _) => &[Got::Part],
            (Pulled::Undamaged, _) => &[Got::Undamaged],
            (Pulled::All, false) => &[Got::Untrusted],
            (Pulled::All, true) if has_floor => &[Got::All, Got::Whole],
            (Pulled::All, true) => &[Got::All],
        };
        got.iter().for_each(|got| _ = self.firsts[*got as usize].get_or_insert(now));
        (self.is_distrusted, self.began) = (!merged.is_trusted, merged.began);
        if got.contains(&Got::All) {
            (self.in_sync, self.differs_since) = (Some(merged.since), None);
        } else if merged.is_trusted && !got.is_empty() {
            self.differs_since.get_or_insert(now);
        }
        if merged.is_scattered && merged.is_trusted {
            self.pushed = Some(merged.began);
        }
    }
}

/// The finished comparisons that still count. The default has none.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    entries: BTreeMap<(VnodeIndex, Placement, NodeId), Compared>,
    /// The entry of a peer that was not compared.
    nothing: Compared,
    /// Since when this node has followed a record that names its last loss.
    since: Option<Instant>,
}

impl Ledger {
    pub(super) fn of(&self, vnode: VnodeIndex, placement: Placement, peer: NodeId) -> &Compared {
        self.entries.get(&(vnode, placement, peer)).unwrap_or(&self.nothing)
    }

    /// Whether comparisons that begin from now on count.
    pub(crate) fn is_open(&self) -> bool {
        self.since.is_some()
    }

    /// Notes a comparison that has come to its end. `record` is the one in force.
    pub(crate) fn note(&mut self, merged: &Merged, record: &ClusterRecord, now: Instant) {
        let Merged { vnode, placement, peer, configuration, began, .. } = *merged;
        if let Some(entry) =
            self.entry(TransferId { vnode, placement, peer }, configuration, began, record)
        {
            entry.note(merged, now);
        }
    }

    /// Notes a transfer, which may have failed.
    pub(crate) fn note_transfer(&mut self, ended: &Ended, record: &ClusterRecord, now: Instant) {
        if let Some(merged) = ended.merged() {
            self.note(&merged, record, now);
        } else if ended.result.as_ref().is_err_and(|it| it.is_of_refill())
            && let Some(entry) = self.entry(ended.id, ended.configuration, ended.began, record)
        {
            entry.is_distrusted = true;
        }
    }

    /// The entry for a comparison; `None` if it does not count.
    fn entry(
        &mut self,
        TransferId { vnode, placement, peer }: TransferId,
        configuration: ConfigurationNumber,
        began: Instant,
        record: &ClusterRecord,
    ) -> Option<&mut Compared> {
        let counts = self.since.is_some_and(|since| began > since)
            && configuration == record.configuration(vnode);
        let new = Compared { configuration, ..Compared::default() };
        counts.then(|| self.entries.entry((vnode, placement, peer)).or_insert(new))
    }

    /// Another record is in force.
    pub(crate) fn on_record(&mut self, record: &ClusterRecord) {
        self.entries.retain(|(vnode, ..), it| it.configuration == record.configuration(*vnode));
    }

    /// Sets whether the record in force names this node's last loss.
    pub(crate) fn set_named(&mut self, is_named: bool, now: Instant) {
        // A later time would discard the comparisons that are under way.
        self.since = self.since.or(Some(now)).filter(|_| is_named);
    }

    /// This node has lost data.
    pub(crate) fn void_all(&mut self) {
        *self = Self::default();
    }

    /// This node distrusts some virtual nodes from now on, which ascend.
    pub(crate) fn void(&mut self, vnodes: &[VnodeIndex]) {
        self.entries.retain(|(vnode, ..), _| vnodes.binary_search(vnode).is_err());
    }
}
