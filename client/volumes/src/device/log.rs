//! The end of a writer's log: the pieces that are not durable yet, and the flushes that wait for them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::piece::{Piece, Region};

/// Size of the unacknowledged pieces from which on writes wait.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// Maximum size of the pieces that are sent at the same time.
const SENT_BYTES_MAX: usize = 8 << 20;
/// The least size with which a piece counts. So small pieces do not make a flush wait much longer than large ones.
const PIECE_BYTES_MIN: usize = 32 << 10;

/// A piece that no quorum has acknowledged yet.
#[derive(Clone)]
pub(super) struct Queued {
    pub(super) region: Region,
    pub(super) piece: Piece,
    pub(super) value: Bytes,
    /// The last number before the piece's write.
    pub(super) before: u64,
}

#[derive(Default)]
pub(super) struct Log {
    /// The number of the last piece.
    pub(super) last: u64,
    /// The cut, as far as the writer knows.
    pub(super) cut: u64,
    /// The pieces whose last attempt has found the table full.
    pub(super) refused: BTreeSet<u64>,
    queued: BTreeMap<u64, Queued>,
    queued_bytes: usize,
    /// The number of the last piece that was sent.
    sent: u64,
    sent_bytes: usize,
    /// The numbers above the cut for which flushes wait.
    wanted: BTreeSet<u64>,
}

impl Queued {
    fn weight(&self) -> usize {
        self.value.len().max(PIECE_BYTES_MIN)
    }
}

impl Log {
    pub(super) fn has_room(&self) -> bool {
        self.queued_bytes < QUEUED_BYTES_MAX
    }

    pub(super) fn push(&mut self, queued: Queued) {
        self.last = queued.piece.point.number;
        self.queued_bytes += queued.weight();
        self.queued.insert(self.last, queued);
    }

    /// The value of a piece that the cluster may not have yet.
    pub(super) fn value(&self, piece: Piece) -> Option<Bytes> {
        self.queued
            .get(&piece.point.number)
            .filter(|it| it.piece == piece)
            .map(|it| it.value.clone())
    }

    /// The regions of these pieces.
    pub(super) fn regions(&self) -> BTreeSet<Region> {
        self.queued.values().map(|it| it.region).collect()
    }

    pub(super) fn next_to_send(&mut self) -> Option<Queued> {
        let next =
            self.queued.get(&(self.sent + 1)).filter(|_| self.sent_bytes < SENT_BYTES_MAX)?;
        self.sent += 1;
        self.sent_bytes += next.weight();
        Some(next.clone())
    }

    pub(super) fn on_acknowledged(&mut self, number: u64) {
        let weight = self.queued.remove(&number).expect("each piece is acknowledged once").weight();
        self.queued_bytes -= weight;
        self.sent_bytes -= weight;
        self.refused.remove(&number);
    }

    /// The number of acknowledged pieces.
    pub(super) fn acknowledged(&self) -> u64 {
        self.last - self.queued.len() as u64
    }

    /// The greatest number at which a write ends and up to which all pieces are durable. The cut may go there.
    pub(super) fn durable(&self) -> u64 {
        self.queued.values().next().map_or(self.last, |oldest| oldest.before)
    }

    /// Notes a flush, and returns the number that the cut must reach.
    pub(super) fn on_flush(&mut self) -> u64 {
        self.wanted.extend(Some(self.last).filter(|last| *last > self.cut));
        self.last
    }

    /// Whether a cut at [`Log::durable`] would end a flush.
    pub(super) fn is_cut_wanted(&self) -> bool {
        self.wanted.first().is_some_and(|wanted| *wanted <= self.durable())
    }

    pub(super) fn on_cut(&mut self, cut: u64) {
        self.cut = cut;
        self.wanted.retain(|wanted| *wanted > cut);
    }
}
