//! Segment files: their names and headers, how they are created and removed, and the spare for the next one.
//!
//! A segment is created under a temporary name: allocated, given its header, synced, and only then renamed. So
//! whenever a crash happens, a file with a segment's name has a whole header and its full length. If it does not, it
//! is damaged.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::record::{seed_of, u32_at, u64_at};
use crate::disk::{Disk, DiskFile, is_full, remove_if_there};

/// The directory of the log's files.
pub(super) const DIRECTORY: &str = "log";

/// The spare: an allocated file without records. With it, the log has room for one more segment when the disk is full.
pub(super) const SPARE: &str = "log/spare";

/// A segment that is being created. Only the log's writer uses this name.
const NEXT: &str = "log/next";

/// A spare that is being created. Only the [`SpareKeeper`] uses this name.
const FILLING: &str = "log/filling";

/// An old segment whose removal is not durable yet: after a crash it may have its old name again. Only the log's writer
/// uses this name.
const DROPPED: &str = "log/dropped";

/// An old segment whose removal is durable. The [`SpareKeeper`] overwrites it to make the next spare.
const RETIRED: &str = "log/retired";

/// Length of a segment on a nearly full disk. It is short, so that the tables' flush gets the rest of the free space:
/// see [`super::Log::leave_free`].
pub const SHORT_SEGMENT_BYTES: u64 = 1 << 20;

/// Size of one write when a spare is filled with zeros.
const FILL_BYTES: u64 = if cfg!(test) { 256 } else { 1 << 20 };
/// Maximum number of such writes in one call of the [`SpareKeeper`]. The log's syncs and the flushes wait for them.
const FILLS_MAX: usize = 8;

/// Size of batches from which on spares are not filled. The zeros would cost more than the slower syncs.
const BULK_BYTES: u64 = 256 << 10;

/// Bytes before a segment's first record.
pub(super) const SEGMENT_HEADER_BYTES: usize = 56;

const MAGIC: [u8; 8] = *b"QUOITLOG";
const VERSION: u16 = 1;
const FLAG_AFTER_LOSS: u32 = 1;

/// The header of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    /// The identity of the log.
    pub(super) identity: u64,
    /// The sequence of the first record, even if that is not written yet.
    pub(super) first: u64,
    /// The last sequence of the segment before. Sequences between `previous` and `first` were never used.
    pub(super) previous: u64,
    /// The length of the file.
    pub(super) length: u64,
    /// The last chain value of the segment before.
    pub(super) previous_chain: u32,
    /// The segment was begun because the log before it was damaged at its end.
    pub(super) after_loss: bool,
    /// The checksum of the header, and the first chain value of the segment.
    pub(super) chain: u32,
}

/// A segment of the open log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) first: u64,
    pub(super) length: u64,
    /// The file may be a blob file too (see `values`), so it must never be overwritten.
    pub(super) is_shared: bool,
}

/// Why a segment was not created.
#[derive(Debug)]
pub(super) enum CreateError {
    /// There is no space for a file of this length. Nothing changed, and a shorter one may fit.
    NoSpace(io::Error),
    /// The disk is full: a write found no space, although the file's length was reserved. Nothing changed.
    Full(io::Error),
    /// The disk failed, and it is unknown whether the segment exists.
    Failed(io::Error),
}

/// The result of decoding a segment's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decoded {
    Valid(SegmentHeader),
    /// A newer program wrote the header, in this version of the format.
    Newer(u16),
    Bad,
}

impl SegmentHeader {
    pub(super) fn encode(&mut self) -> [u8; SEGMENT_HEADER_BYTES] {
        let mut bytes = [0; SEGMENT_HEADER_BYTES];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..10].copy_from_slice(&VERSION.to_le_bytes());
        bytes[10..12].copy_from_slice(&(!VERSION).to_le_bytes());
        let flags = if self.after_loss { FLAG_AFTER_LOSS } else { 0 };
        bytes[12..16].copy_from_slice(&flags.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.identity.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.first.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.previous.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.length.to_le_bytes());
        bytes[48..52].copy_from_slice(&self.previous_chain.to_le_bytes());
        self.chain = crc32c::crc32c_append(seed_of(self.identity), &bytes[..52]);
        bytes[52..56].copy_from_slice(&self.chain.to_le_bytes());
        bytes
    }

    /// Decodes a header. Every version of the format has the version number twice, the second time inverted, so a
    /// flipped bit never looks like a newer version.
    pub(super) fn decode(bytes: &[u8; SEGMENT_HEADER_BYTES]) -> Decoded {
        let version = u16::from_le_bytes([bytes[8], bytes[9]]);
        let inverted = u16::from_le_bytes([bytes[10], bytes[11]]);
        if bytes[..8] != MAGIC || version != !inverted {
            return Decoded::Bad;
        }
        if version > VERSION {
            return Decoded::Newer(version);
        }
        let flags = u32_at(bytes, 12);
        let header = SegmentHeader {
            identity: u64_at(bytes, 16),
            first: u64_at(bytes, 24),
            previous: u64_at(bytes, 32),
            length: u64_at(bytes, 40),
            previous_chain: u32_at(bytes, 48),
            after_loss: flags & FLAG_AFTER_LOSS != 0,
            chain: u32_at(bytes, 52),
        };
        let sound = crc32c::crc32c_append(seed_of(header.identity), &bytes[..52]) == header.chain
            && version == VERSION
            && flags & !FLAG_AFTER_LOSS == 0
            && header.previous < header.first;
        if sound { Decoded::Valid(header) } else { Decoded::Bad }
    }
}

/// The path of the segment that begins with sequence `first`.
pub(super) fn path_of(first: u64) -> String {
    format!("{DIRECTORY}/{first:020}.log")
}

/// The first sequences of all segments, ascending, from the names of the files.
pub(super) fn list(disk: &dyn Disk) -> io::Result<Vec<u64>> {
    let names = disk.list(DIRECTORY)?;
    let firsts = names.iter().filter_map(|name| {
        let digits = name.strip_suffix(".log")?;
        let plain = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
        plain.then(|| digits.parse().ok()).flatten()
    });
    let mut firsts: Vec<u64> = firsts.collect();
    firsts.sort_unstable();
    Ok(firsts)
}

/// Creates a segment of at least `length` bytes, and sets the header's length and chain value. On return, the name and
/// the header are durable.
pub(super) fn create(
    disk: &dyn Disk,
    header: &mut SegmentHeader,
    length: u64,
) -> Result<Box<dyn DiskFile>, CreateError> {
    let full_or_failed = |error: io::Error| match is_full(&error) {
        true => CreateError::Full(error),
        false => CreateError::Failed(error),
    };
    let mut file = take_file(disk, length).map_err(|error| match is_full(&error) {
        true => CreateError::NoSpace(error),
        false => CreateError::Failed(error),
    })?;
    header.length = file.len().map_err(CreateError::Failed)?;
    let bytes = header.encode();
    if let Err(error) = file.write_all_at(&bytes, 0).and_then(|()| file.sync_data()) {
        if is_full(&error) {
            // The file has no records yet. It must not become a spare again: after a failed sync its content is
            // unknown.
            let _ = disk.remove(NEXT);
        }
        return Err(full_or_failed(error));
    }
    if let Err(error) = disk.rename(NEXT, &path_of(header.first)) {
        give_back(disk, &*file);
        return Err(full_or_failed(error));
    }
    let synced = disk.sync_directory(DIRECTORY);
    synced.map_err(CreateError::Failed)?;
    Ok(file)
}

/// Creates a segment on a disk without space for a whole one: a short segment, or even one with just `needed` bytes.
pub(super) fn create_short(
    disk: &dyn Disk,
    header: &mut SegmentHeader,
    needed: u64,
    segment_bytes: u64,
) -> Result<Box<dyn DiskFile>, CreateError> {
    match create(disk, header, short_length(needed, segment_bytes)) {
        Err(CreateError::NoSpace(_)) => create(disk, header, needed),
        created => created,
    }
}

/// The length of a short segment with at least `needed` bytes. With a small `segment_bytes`, it is half of that.
pub(super) fn short_length(needed: u64, segment_bytes: u64) -> u64 {
    SHORT_SEGMENT_BYTES.min(segment_bytes / 2).max(needed)
}

/// Returns a file for a new segment, under the name [`NEXT`]: the spare, or a new file. It has at least `length` bytes,
/// all zero. After an error nothing has changed.
fn take_file(disk: &dyn Disk, length: u64) -> io::Result<Box<dyn DiskFile>> {
    let made = match disk.rename(SPARE, NEXT) {
        Ok(()) => disk.open(NEXT),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            remove_if_there(disk, NEXT)?;
            disk.create(NEXT)
        }
        Err(error) => Err(error),
    };
    let mut file = made?;
    let allocated = match file.len() {
        Ok(at_hand) if at_hand >= length => Ok(()),
        Ok(_) => file.allocate(length),
        Err(error) => Err(error),
    };
    match allocated {
        Ok(()) => Ok(file),
        Err(error) => {
            give_back(disk, &*file);
            Err(error)
        }
    }
}

/// Undoes [`take_file`]: the spare becomes the spare again, and a new file is removed.
fn give_back(disk: &dyn Disk, file: &dyn DiskFile) {
    // If this fails, the next attempt or the next start removes the file.
    let _ = match file.len() {
        Ok(length) if length > 0 => disk.rename(NEXT, SPARE),
        Ok(_) | Err(_) => disk.remove(NEXT),
    };
}

/// Removes a segment's name; durable once the directory is synced. If the segment is as long as a spare, its file stays
/// as [`DROPPED`], and replaces the one before.
pub(super) fn drop_name(
    disk: &dyn Disk,
    segment: Segment,
    spare_bytes: Option<u64>,
) -> io::Result<()> {
    let path = path_of(segment.first);
    // On a full disk a rename may fail, but a removal works.
    if spare_bytes == Some(segment.length)
        && !segment.is_shared
        && disk.rename(&path, DROPPED).is_ok()
    {
        return Ok(());
    }
    remove_if_there(disk, &path)
}

/// Allows the [`SpareKeeper`] to overwrite the dropped segment. Call this once the directory is synced.
pub(super) fn retire_dropped(disk: &dyn Disk) {
    if disk.rename(DROPPED, RETIRED).is_err() {
        // Usually there is no dropped segment. If one stays, the next start removes it.
        let _ = disk.remove(DROPPED);
    }
}

/// Frees the space that a log keeps for its next spare. Returns whether there was any. For callers other than the log,
/// when the disk is full.
pub fn free_retired(disk: &dyn Disk) -> bool {
    let had_retired = disk.remove(RETIRED).is_ok();
    disk.remove(FILLING).is_ok() || had_retired
}

/// Frees all space that a log keeps for later segments, the spare included. Returns whether there was any. For callers
/// that need the space more urgently: the log can allocate its next segment when it needs one.
pub fn free_spares(disk: &dyn Disk) -> bool {
    let had_spare = disk.remove(SPARE).is_ok();
    free_retired(disk) || had_spare
}

/// Removes temporary files that a crash has left, and a spare of another length.
pub(super) fn clear_unfit(disk: &dyn Disk, segment_bytes: u64) -> io::Result<()> {
    remove_if_there(disk, NEXT)?;
    remove_if_there(disk, FILLING)?;
    remove_if_there(disk, DROPPED)?;
    remove_if_there(disk, RETIRED)?;
    if spare_length(disk)?.is_some_and(|length| length != segment_bytes) {
        disk.remove(SPARE)?;
    }
    Ok(())
}

/// Reserves the space of a spare if there is none, without writing to it. After an error nothing is left.
pub(super) fn reserve_spare(disk: &dyn Disk, segment_bytes: u64) -> io::Result<()> {
    if spare_length(disk)?.is_some() {
        return Ok(());
    }
    let allocated = disk.create(SPARE)?.allocate(segment_bytes);
    if allocated.is_err() {
        disk.remove(SPARE)?;
    }
    allocated
}

/// Whether there is a spare, so that a new segment takes no free space.
pub(super) fn has_spare(disk: &dyn Disk) -> bool {
    matches!(spare_length(disk), Ok(Some(_)))
}

fn spare_length(disk: &dyn Disk) -> io::Result<Option<u64>> {
    match disk.open(SPARE) {
        Ok(file) => Ok(Some(file.len()?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// What the log tells its [`SpareKeeper`].
#[derive(Default)]
pub(super) struct Usage {
    /// How far the log has filled its segment.
    pub(super) end: AtomicU64,
    /// The moving average of the size of batches.
    batch_bytes: AtomicU64,
}

impl Usage {
    pub(super) fn new(end: u64) -> Self {
        Self { end: end.into(), ..Self::default() }
    }

    pub(super) fn on_batch(&self, bytes: u64) {
        let before = self.batch_bytes.load(Ordering::Relaxed);
        self.batch_bytes.store(before - before / 16 + bytes / 16, Ordering::Relaxed);
    }

    fn is_bulk(&self) -> bool {
        self.batch_bytes.load(Ordering::Relaxed) >= BULK_BYTES
    }
}

/// Creates the spares, filled with zeros, from a maintenance thread.
///
/// The first write to a reserved block makes the file system update its metadata, which doubles the time of a sync.
/// With blocks that were written before, the log's writer avoids this. Old segments are overwritten instead of
/// removed, so the keeper avoids it as well, and the file system need not free and allocate the space.
///
/// A spare is filled in parts, twice as fast as the log fills its segment. A whole spare at once would keep the disk from
/// the log for a second.
pub struct SpareKeeper {
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
    usage: Arc<Usage>,
    /// How far the next spare is filled. `None` if none is in progress.
    filled: Option<u64>,
    /// This keeper has created the current spare, so its blocks are written.
    is_filled: bool,
}

impl SpareKeeper {
    pub(super) fn new(disk: Arc<dyn Disk>, segment_bytes: u64, usage: Arc<Usage>) -> Self {
        Self { disk, segment_bytes, usage, filled: None, is_filled: false }
    }

    /// Fills the next part of a spare if there is none, and returns whether this has completed it. Call it several times
    /// a second. May run at the same time as calls of the log. An error, such as a full disk, is harmless: the log then
    /// allocates its next segment itself.
    pub fn keep(&mut self) -> io::Result<bool> {
        if self.filled.is_none() && spare_length(&*self.disk)?.is_some() {
            return Ok(false);
        }
        if self.usage.is_bulk() {
            return self.reserve().inspect_err(|_| _ = free_retired(&*self.disk)).map(|()| true);
        }
        self.fill()
    }

    /// Begins to replace a spare that is only reserved, as after opening the log, by one that is filled.
    /// [`SpareKeeper::keep`] does the rest. Needs the space of both meanwhile, so call it only when the log is in use.
    /// After an error the old spare stays.
    pub fn fill_reserved(&mut self) -> io::Result<()> {
        if self.is_filled
            || self.usage.is_bulk()
            || self.filled.is_some()
            || spare_length(&*self.disk)?.is_none()
        {
            return Ok(());
        }
        self.fill().map(drop)
    }

    /// Creates a spare that is only reserved. A retired segment is of no use for that, because it has old records.
    fn reserve(&mut self) -> io::Result<()> {
        (self.filled, self.is_filled) = (None, false);
        free_retired(&*self.disk);
        self.disk.create(FILLING)?.allocate(self.segment_bytes)?;
        self.disk.rename(FILLING, SPARE)
    }

    /// Fills the next part. Returns whether the spare is complete.
    fn fill(&mut self) -> io::Result<bool> {
        let from = self.filled.take();
        match self.fill_from(from) {
            Ok(end) if end == self.segment_bytes => self.is_filled = true,
            Ok(end) => self.filled = Some(end),
            Err(error) => {
                remove_if_there(&*self.disk, FILLING)?;
                return Err(error);
            }
        }
        Ok(self.filled.is_none())
    }

    /// Returns a file to fill, with its space: a retired segment, or a new file.
    fn take_file(&self) -> io::Result<Box<dyn DiskFile>> {
        let mut file = match self.disk.rename(RETIRED, FILLING) {
            Ok(()) => self.disk.open(FILLING)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                remove_if_there(&*self.disk, FILLING)?;
                self.disk.create(FILLING)?
            }
            Err(error) => return Err(error),
        };
        file.allocate(self.segment_bytes)?;
        Ok(file)
    }

    /// Fills a part of a file with zeros, and makes the file the spare once it is full. `from` is the end of the last part;
    /// `None` begins a new file. Returns the end of this part.
    fn fill_from(&self, from: Option<u64>) -> io::Result<u64> {
        let (mut file, mut at) = match from {
            // If the disk is full, others remove the file meanwhile.
            Some(end) => (self.disk.open(FILLING)?, end),
            None => (self.take_file()?, 0),
        };
        for _ in 0..FILLS_MAX {
            let size = FILL_BYTES.min(self.segment_bytes - at);
            file.append_zeros(size as usize, at)?;
            // Sync in small portions, so that the log's own syncs do not wait for one large one.
            file.sync_data()?;
            at += size;
            if at == self.segment_bytes {
                // Last, because the log may take the spare at any moment.
                self.disk.rename(FILLING, SPARE)?;
                return Ok(at);
            }
            if at >= 2 * self.usage.end.load(Ordering::Relaxed) {
                break;
            }
        }
        Ok(at)
    }
}
