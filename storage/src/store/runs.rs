//! Detects whether a power failure has taken acknowledged writes.
//!
//! With [`Durability::Periodic`] a write is acknowledged before it is synced. A process that is killed loses
//! no such write, because the system still holds it. A power failure takes all writes since the last sync,
//! and the log does not show that: it only ends earlier.
//!
//! So a run that may leave writes unsynced saves a note in a small file: the id of the machine's present boot. It
//! removes the note when it has synced everything. If the next run finds the note of another boot, it begins a
//! new era: the replica counts for no key until it has been compared with the others.
//!
//! The file also names the era that began after the last power failure, or a later one that a move or a split has begun. As long as
//! that era lasts, the power failure is the only loss, and the replica need not wait for others that cannot be reached.
//!
//! **`register` tables** lose nothing in a power failure. So the replica keeps its promises in such an era, as after any
//! restart, and takes part in rounds. Both are necessary. Without its promises, it could copy a state that it has
//! promised to refuse, and count with it although the later state is on a replica that cannot be reached. Without rounds,
//! nothing would end these promises after all replicas have lost their power.

use bytes::{Buf, BufMut, BytesMut};
use quoit_ring::{Placement, ShardId, VnodeCount, VnodeIndex};

use super::vnodes::Vnodes;
use super::{CommitError, Distrust, Durability, Writer};
use crate::small_file::SmallFile;
use crate::stored::Era;

/// The small file that holds the note.
pub const RUN_FILE: &str = "run";

const FORMAT: u8 = 1;
const NOTE_BYTES: usize = 21;

/// Stands for an unknown boot. The next run then takes unsynced writes for lost.
const UNKNOWN_BOOT: u128 = u128::MAX;

/// Identifies one boot of a machine; never 0. If it has changed, the power may have been off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BootId(pub u128);

/// The content of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Note {
    /// The boot of a run that may have left writes unsynced; 0 if there is none.
    boot: u128,
    /// The era that began after the last power failure; 0 if there was none.
    era: Era,
}

impl Note {
    /// `u8 format | u128 boot | u32 era`
    fn encode(self) -> BytesMut {
        let mut out = BytesMut::with_capacity(NOTE_BYTES);
        out.put_u8(FORMAT);
        out.put_u128_le(self.boot);
        out.put_u32_le(self.era.0);
        out
    }

    fn decode(mut bytes: &[u8]) -> Option<Self> {
        if bytes.len() != NOTE_BYTES || bytes.get_u8() != FORMAT {
            return None;
        }
        Some(Self { boot: bytes.get_u128_le(), era: Era(bytes.get_u32_le()) })
    }
}

impl Writer {
    /// To be called once, before the first write. If a power failure has taken writes, every virtual node is
    /// distrusted from now on.
    ///
    /// Returns whether something is distrusted for no other reason than a power failure.
    ///
    /// # Errors
    /// The disk has failed or is full.
    pub fn begin_run(&mut self, boot: BootId) -> Result<bool, CommitError> {
        self.begin_run_owning(boot, |_| true, |_| None)
    }

    /// As [`Writer::begin_run`], for a node that may have handed over virtual nodes, or may be copying some. Those are
    /// distrusted although nothing was lost there. `owns` says of which virtual nodes the node is an owner. `learns` gives
    /// the placement that the node is copying in a virtual node that it owns, because a table's N is raised.
    ///
    /// # Errors
    /// The disk has failed or is full.
    pub fn begin_run_owning(
        &mut self,
        boot: BootId,
        owns: impl Fn(VnodeIndex) -> bool,
        learns: impl Fn(VnodeIndex) -> Option<Placement>,
    ) -> Result<bool, CommitError> {
        let is_loss = |(vnode, distrust): (VnodeIndex, Distrust)| {
            owns(vnode) && learns(vnode).is_none_or(|it| distrust != Distrust::Of(it.into()))
        };
        let has_lost = |vnodes: &Vnodes| vnodes.distrusted().any(is_loss);
        let is_periodic = self.options.durability == Durability::Periodic;
        // A program that wrote no notes may have left writes unsynced.
        let is_upgraded = is_periodic && self.log.last_sequence().0 > 0;
        let unknown = Note { boot: if is_upgraded { UNKNOWN_BOOT } else { 0 }, era: Era(0) };
        let last = self.last_run().unwrap_or(unknown);
        let mut era = last.era;
        if last.boot != 0 && last.boot != boot.0 {
            // If virtual nodes are still distrusted for another reason, the power failure is not the only loss. The note is
            // an era ahead if a start has failed below.
            let is_first_loss = !has_lost(&self.vnodes) || last.era >= self.vnodes.era();
            era = if is_first_loss { Era(self.vnodes.era().0 + 1) } else { Era(0) };
            // Save the era before it begins. After a crash in between, the next run would otherwise find an era of
            // unknown origin, and take it for a loss of another kind.
            self.note_run(Note { era, ..last })?;
            self.begin_era();
            self.commit()?;
        }
        if !is_periodic {
            self.sync()?;
        }
        let note = Note { boot: if is_periodic { boot.0 } else { 0 }, era };
        if self.last_run() != Some(note) {
            self.note_run(note)?;
        }
        let has_only_lost_power = has_lost(&self.vnodes) && era == self.vnodes.era();
        if has_only_lost_power {
            self.vnodes.on_power_failure(&owns);
        }
        Ok(has_only_lost_power)
    }

    /// Notes that the start has found a loss of another kind. Its era may have the number that the note has for a power failure.
    pub(super) fn note_other_loss(&mut self) -> Result<(), CommitError> {
        match self.last_run() {
            Some(last) if last.era != Era(0) => self.note_run(Note { era: Era(0), ..last }),
            Some(_) | None => Ok(()),
        }
    }

    /// An era has begun. If a move has begun it during the refill after a power failure, that is still the only loss.
    pub(super) fn note_era_of_move(&mut self) {
        if self.vnodes.is_refilled_after_power_failure()
            && let Some(last) = self.last_run()
        {
            // Without the note, the next run takes the loss for a worse one.
            let _ = self.note_run(Note { era: self.vnodes.era(), ..last });
        }
    }

    /// The number of virtual nodes in the ring.
    pub fn vnode_count(&self) -> VnodeCount {
        self.options.vnodes
    }

    /// Distrusts the virtual nodes of all other shards, durably. After a split, the store has a copy of their data, which the
    /// cleanup then removes. Call this before the beginning of the run.
    ///
    /// # Errors
    /// The disk has failed or is full.
    pub fn keep_only(&mut self, shard: ShardId) -> Result<(), CommitError> {
        let foreign = shard.foreign_vnodes(self.options.vnodes);
        let trusted: Vec<VnodeIndex> = foreign.filter(|it| !self.may_forget(*it)).collect();
        if trusted.is_empty() {
            return Ok(());
        }
        // This begins an era, which the next run must not take for a loss of another kind than the last one.
        if let Some(last) = self.last_run().filter(|_| self.has_lost_power_last()) {
            self.note_run(Note { era: Era(last.era.0 + 1), ..last })?;
        }
        self.distrust(&trusted);
        self.commit()?;
        self.sync()
    }

    /// Whether the last loss of this store was a power failure, however long ago. Call this after the beginning of the run.
    pub fn has_lost_power_last(&self) -> bool {
        self.last_run().is_some_and(|last| last.era != Era(0) && last.era == self.vnodes.era())
    }

    /// Syncs everything, and removes the note. To be called after the last write.
    ///
    /// # Errors
    /// The disk has failed or is full: the next run may take that for a power failure.
    pub fn end_run(&mut self) -> Result<(), CommitError> {
        self.sync()?;
        match self.last_run() {
            Some(last) if last.boot != 0 => self.note_run(Note { boot: 0, ..last }),
            Some(_) | None => Ok(()),
        }
    }

    /// Notes that the disk has failed, so that it is unknown which unsynced writes it holds. The next run takes them
    /// for lost, also under the same boot.
    pub(super) fn note_failure(&self) {
        if self.options.durability == Durability::Periodic {
            let last = self.last_run().unwrap_or(Note { boot: 0, era: Era(0) });
            let note = Note { boot: UNKNOWN_BOOT, ..last }.encode();
            // A disk that takes no note either has probably failed for good.
            let _ = SmallFile::new(self.disk.clone(), RUN_FILE).save(&note);
        }
    }

    /// The last note. An unreadable note counts as that of another boot.
    fn last_run(&self) -> Option<Note> {
        let unreadable = Note { boot: UNKNOWN_BOOT, era: Era(0) };
        match SmallFile::new(self.disk.clone(), RUN_FILE).load() {
            Ok(None) => None,
            Ok(Some(found)) => Some(Note::decode(&found.bytes).unwrap_or(unreadable)),
            Err(_) => Some(unreadable),
        }
    }

    fn note_run(&mut self, note: Note) -> Result<(), CommitError> {
        self.save_file(&SmallFile::new(self.disk.clone(), RUN_FILE).urgent(), &note.encode())
    }
}
