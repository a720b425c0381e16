//! Detects whether a power failure has taken acknowledged writes.
//!
//! With [`Durability::Periodic`] a write is acknowledged before it is synced. A process that is killed loses
//! no such write, because the system still holds it. A power failure takes all writes since the last sync,
//! and the log does not show that: it only ends earlier.
//!
//! So a run that may leave writes unsynced saves a note in a small file: the id of the machine's present boot. It
//! removes the note when it has synced everything. If the next run finds the note of another boot, it distrusts everything as
//! [`Cause::Unsynced`]: the replica counts for no key until it has been compared with the others.
//!
//! **`register` tables** lose nothing in a power failure. So the replica keeps its promises under this cause, as after any
//! restart, and takes part in rounds. Both are necessary. Without its promises, it could copy a state that it has
//! promised to refuse, and count with it although the later state is on a replica that cannot be reached. Without rounds,
//! nothing would end these promises after all replicas have lost their power.

use bytes::{Buf, BufMut, BytesMut};
use quoit_ring::{ShardId, VnodeCount, VnodeIndex};

use super::{Cause, CommitError, Durability, Scope, Writer};
use crate::small_file::SmallFile;

/// The small file that holds the note.
pub const RUN_FILE: &str = "run";

const FORMAT: u8 = 1;
const NOTE_BYTES: usize = 21;

/// Stands for an unknown boot. The next run then takes unsynced writes for lost.
const UNKNOWN_BOOT: u128 = u128::MAX;

/// Identifies one boot of a machine; never 0. If it has changed, the power may have been off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BootId(pub u128);

/// `u8 format | u128 boot of a run that may have left writes unsynced, or 0 | 4 bytes that only earlier releases use`
fn encode_note(boot: u128) -> BytesMut {
    let mut out = BytesMut::with_capacity(NOTE_BYTES);
    out.put_u8(FORMAT);
    out.put_u128_le(boot);
    out.put_u32_le(0);
    out
}

fn decode_note(mut bytes: &[u8]) -> Option<u128> {
    (bytes.len() == NOTE_BYTES && bytes.get_u8() == FORMAT).then(|| bytes.get_u128_le())
}

impl Writer {
    /// To be called once, before the first write. If a power failure has taken writes, every virtual node is
    /// distrusted from now on, and `true` is returned.
    ///
    /// # Errors
    /// The disk has failed or is full.
    pub fn begin_run(&mut self, boot: BootId) -> Result<bool, CommitError> {
        let is_periodic = self.options.durability == Durability::Periodic;
        // A program that wrote no notes may have left writes unsynced.
        let is_upgraded = is_periodic && self.log.last_sequence().0 > 0;
        let noted = self.noted_boot();
        let last = noted.unwrap_or(if is_upgraded { UNKNOWN_BOOT } else { 0 });
        let has_failed = last != 0 && last != boot.0;
        if has_failed {
            self.distrust(&Vec::from_iter(self.options.vnodes.all()), Cause::Unsynced, Scope::All);
            self.commit()?;
        }
        // The entry must be durable before the note is replaced, which is the only other sign of the failure.
        if has_failed || !is_periodic {
            self.sync()?;
        }
        let present = if is_periodic { boot.0 } else { 0 };
        if noted != Some(present) {
            self.note_boot(present)?;
        }
        Ok(has_failed)
    }

    /// The number of virtual nodes in the ring.
    pub fn vnode_count(&self) -> VnodeCount {
        self.options.vnodes
    }

    /// Distrusts the virtual nodes of all other shards, durably. After a split, the store has a copy of their data, which the
    /// cleanup then removes.
    ///
    /// # Errors
    /// The disk has failed or is full.
    pub fn keep_only(&mut self, shard: ShardId) -> Result<(), CommitError> {
        let foreign = shard.foreign_vnodes(self.options.vnodes);
        let kept: Vec<VnodeIndex> = foreign.filter(|it| !self.may_forget(*it)).collect();
        if kept.is_empty() {
            return Ok(());
        }
        self.distrust(&kept, Cause::HandedOver, Scope::All);
        self.commit()?;
        self.sync()
    }

    /// Syncs everything, and removes the note. To be called after the last write.
    ///
    /// # Errors
    /// The disk has failed or is full: the next run may take that for a power failure.
    pub fn end_run(&mut self) -> Result<(), CommitError> {
        self.sync()?;
        if self.noted_boot().is_some_and(|boot| boot != 0) { self.note_boot(0) } else { Ok(()) }
    }

    /// Notes that the disk has failed, so that it is unknown which unsynced writes it holds. The next run takes them
    /// for lost, also under the same boot.
    pub(super) fn note_failure(&self) {
        if self.options.durability == Durability::Periodic {
            // A disk that takes no note either has probably failed for good.
            let _ = SmallFile::new(self.disk.clone(), RUN_FILE).save(&encode_note(UNKNOWN_BOOT));
        }
    }

    /// The boot in the note. An unreadable note counts as that of another boot.
    fn noted_boot(&self) -> Option<u128> {
        match SmallFile::new(self.disk.clone(), RUN_FILE).load() {
            Ok(found) => found.map(|it| decode_note(&it.bytes).unwrap_or(UNKNOWN_BOOT)),
            Err(_) => Some(UNKNOWN_BOOT),
        }
    }

    fn note_boot(&mut self, boot: u128) -> Result<(), CommitError> {
        self.save_file(&SmallFile::new(self.disk.clone(), RUN_FILE).urgent(), &encode_note(boot))
    }
}
