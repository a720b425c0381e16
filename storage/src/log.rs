//! The commit log. Records that were appended and synced survive a crash. Records that are damaged later are reported,
//! never silently dropped or changed.
//!
//! The log accesses its files through a [`Disk`], so the simulator can crash, corrupt and fill the disk under the real
//! log. `internals/storage.md` describes its role.
//!
//! A reader of the code starts with [`Log::append`] and [`Log::sync`], then `open` and `recovery`.
//!
//! # Files
//! All files are in `log/`. Numbers are little-endian; checksums are CRC-32C. Every checksum of a record starts from
//! `seed`, the checksum of the log's identity.
//! - `00000000000000000001.log`: a segment, named by its first sequence. It is allocated in full when it is created,
//!   and contains zeros where nothing has been written.
//! - `spare`: an allocated file without records, for the next segment. `next` and `filling` are a segment and a spare
//!   that are being created. `dropped`, later `retired`, is an old segment whose space the next spare reuses.
//! - `watermark`: two slots, at 0 and 512: mark `QWATER\x01\0`, identity u64, synced sequence u64, chain value u32,
//!   zeros, checksum u32 of the 36 bytes before.
//!
//! | a segment's header | bytes |
//! |---|---|
//! | magic `QUOITLOG` | 8 |
//! | version, then the version inverted | 2 + 2 |
//! | flags (1: begun after damage at the log's end) | 4 |
//! | identity of the log | 8 |
//! | first sequence | 8 |
//! | last sequence of the segment before | 8 |
//! | length of the file | 8 |
//! | chain value of the segment before | 4 |
//! | checksum: the chain's first value here | 4 |
//!
//! | a record | bytes |
//! |---|---|
//! | mark `qr`, version 1, zero | 4 |
//! | payload length | 4 |
//! | sequence | 8 |
//! | last sequence that was synced when this was written | 8 |
//! | payload checksum | 4 |
//! | chain value of the record before | 4 |
//! | checksum of the header so far: this record's chain value | 4 |
//! | payload | |
//!
//! A header's checksum covers the payload's checksum, so the chain covers the payloads. Yet length and sequence stay
//! trustworthy if only the payload is damaged. Records follow each other without padding, and without gaps in their
//! sequences. The module `recovery` describes how a torn tail is distinguished from damage.
//!
//! # Invariants
//! - A batch is one call of the [`DiskFile`], and never spans segments.
//! - A segment may end before its allocated space does, after a write that found the disk full. (Copy-on-write file
//!   systems may report this even for allocated space.) The next segment's header names the last record before it, so
//!   recovery ignores the rest.
//! - A new segment begins only after everything before it is synced. So only the last segment can have a torn tail.
//! - The length of a segment is in its header. A segment is longer than usual if a batch needs that, and shorter if the
//!   disk is nearly full. A closed segment of large values may be cut behind its last record (`values`).
//! - The space of an old segment is overwritten only after the removal of its name is durable.
//! - After a failed write or sync nothing more is acknowledged: [`LogError::Poisoned`].
//! - Records that recovery delivers are durable once [`Log::open`] has returned. Those above the watermark are written
//!   again: after a failed sync they may be in the page cache only, marked as clean.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::disk::{Disk, DiskFile, is_full, joined};
use crate::engine::{Sequence, ValueFile};

mod open;
mod reader;
mod record;
mod recovery;
mod report;
mod segment;
mod space;
mod values;
mod watermark;

#[cfg(test)]
mod tests;

pub use report::{LossReason, Lost, RecoveredEntry, Recovery, Tail};
pub use segment::{SHORT_SEGMENT_BYTES, SpareKeeper, free_retired, free_spares};

use record::{PAYLOAD_BYTES_MAX, RECORD_HEADER_BYTES};
use segment::{CreateError, SEGMENT_HEADER_BYTES, Segment, SegmentHeader};
use watermark::Mark;

/// Maximum capacity of the batch buffer that is kept for the next batch.
const BUFFER_BYTES_KEPT: usize = 4 << 20;

/// Options for opening a log.
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// Length of a segment. There is also one spare file of this length, and at times an old segment whose space is
    /// reused.
    pub segment_bytes: u64,
    /// Records up to this one are not needed any more. They are not delivered, and damage in them is harmless.
    pub persisted: Sequence,
    /// The caller knows that a log exists, and that its records up to this one were synced. If they are missing,
    /// recovery reports a loss. New records get greater sequences in any case. `None` if there may be no log yet.
    pub known: Option<Sequence>,
    /// A random number that distinguishes this log's records from all other bytes. Used only if a new log is created;
    /// later the log's files contain it.
    pub identity: u64,
}

impl LogOptions {
    /// The default segment length.
    pub const SEGMENT_BYTES: u64 = 64 << 20;
}

impl Default for LogOptions {
    fn default() -> LogOptions {
        LogOptions {
            segment_bytes: LogOptions::SEGMENT_BYTES,
            persisted: Sequence(0),
            known: None,
            identity: 0,
        }
    }
}

/// Why an operation on the log failed.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// An earlier write or sync failed, so it is unknown which of the last batches are durable. Nothing was done.
    /// Restart the process: opening the log finds out which records exist.
    #[error("the log is poisoned by an earlier disk error: restart the process")]
    Poisoned,
    /// There is no space for another segment or for the batch. The log still works: append the same batch again once
    /// space was freed, for instance by [`Log::truncate_before`]. If the process ends before that, the next one may
    /// find some records of the batch.
    #[error("there is no space left for the commit log: free some on its disk")]
    Full(#[source] io::Error),
    /// The disk failed. After [`Log::append`] and [`Log::sync`], it is unknown whether the batch survives a restart,
    /// and the log is poisoned. After [`Log::open`], ignore all delivered records, and try again when the disk works.
    #[error("cannot {action} {file}")]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// The file, relative to the disk's root.
        file: String,
        /// The system's error.
        source: io::Error,
    },
    /// A newer program wrote this log. Nothing changed; start that program again, or a later one.
    #[error("{file} has format version {version}: use the newer program that wrote it")]
    NewerVersion {
        /// The file.
        file: String,
        /// Format version of the file.
        version: u16,
    },
    /// A payload is longer than a record may be. Nothing changed.
    #[error("a record of {bytes} bytes is too large for the commit log")]
    TooLarge {
        /// The payload's length.
        bytes: usize,
    },
}

impl LogError {
    fn io(action: &'static str, file: &str) -> impl Fn(io::Error) -> LogError + use<> {
        let file = file.to_owned();
        move |source| LogError::Io { action, file: file.clone(), source }
    }

    /// As [`LogError::io`], for a write: a full disk becomes [`LogError::Full`].
    fn writing(file: &str) -> impl Fn(io::Error) -> LogError + use<> {
        let failed = LogError::io("write", file);
        move |source| {
            if is_full(&source) { LogError::Full(source) } else { failed(source) }
        }
    }
}

/// An open commit log. One owner appends; only recovery reads.
pub struct Log {
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
    /// See [`Log::leave_free`].
    reserve_bytes: u64,
    /// Whether the present batch is one of [`Log::append_urgently`].
    is_urgent: bool,
    /// Start value of all checksums.
    seed: u32,
    /// Header of the current segment, to which batches are appended.
    header: SegmentHeader,
    /// All segments, ascending; the current one is the last.
    segments: Vec<Segment>,
    /// The file of the current segment.
    file: Box<dyn DiskFile>,
    /// Offset of the next record in `file`.
    end: u64,
    /// For the [`SpareKeeper`].
    usage: Arc<segment::Usage>,
    /// The last appended sequence.
    last: u64,
    /// Chain value of the last record, or of the segment's header if it has no record.
    chain: u32,
    /// The last synced sequence.
    synced: u64,
    watermark: watermark::Writer,
    buffer: Vec<u8>,
    contents: Option<Box<values::Contents>>,
    value_files: Vec<ValueFile>,
    /// A batch that found no space may have left a part after `end`. The next batch goes to a new segment.
    is_spoiled: bool,
    poisoned: bool,
    /// The log reserves its spare itself, because there is no [`SpareKeeper`].
    reserves_spare: bool,
    /// See [`Log::expect_syncs`].
    syncs_each_batch: bool,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Log")
            .field("last", &self.last)
            .field("synced", &self.synced)
            .field("segments", &self.segments)
            .field("poisoned", &self.poisoned)
            .finish_non_exhaustive()
    }
}

impl Log {
    /// Opens the log, or creates it, and delivers its records above [`LogOptions::persisted`] in ascending order.
    /// Rely on them only after this has returned `Ok`. Damage is no error: see [`Recovery`].
    pub fn open(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        visit: &mut dyn FnMut(RecoveredEntry),
    ) -> Result<(Log, Recovery), LogError> {
        open::open(disk, options, visit)
    }

    /// Appends a batch in one write, and returns the sequence of the log's last record. Not durable before
    /// [`Log::sync`].
    pub fn append<P: AsRef<[u8]>>(
        &mut self,
        payloads: impl IntoIterator<Item = P>,
    ) -> Result<Sequence, LogError> {
        self.append_with_values(payloads.into_iter().map(|payload| (payload, None)))
    }

    /// Like [`Log::append`], but a payload may go on with a large value, which is not copied.
    pub fn append_with_values<'a, P: AsRef<[u8]>>(
        &mut self,
        payloads: impl IntoIterator<Item = (P, Option<&'a Bytes>)>,
    ) -> Result<Sequence, LogError> {
        if self.poisoned {
            return Err(LogError::Poisoned);
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.clear();
        let appended = self.append_through(&mut buffer, payloads);
        if buffer.capacity() <= BUFFER_BYTES_KEPT {
            self.buffer = buffer;
        }
        appended
    }

    fn append_through<'a, P: AsRef<[u8]>>(
        &mut self,
        buffer: &mut Vec<u8>,
        payloads: impl IntoIterator<Item = (P, Option<&'a Bytes>)>,
    ) -> Result<Sequence, LogError> {
        let mut values = Vec::new();
        for (head, value) in payloads {
            let rest = value.map_or(&[][..], |value| value);
            let bytes = head.as_ref().len() + rest.len();
            if bytes > PAYLOAD_BYTES_MAX {
                return Err(LogError::TooLarge { bytes });
            }
            record::push_unsealed(buffer, head.as_ref(), rest, self.seed);
            values.extend(value.map(|value| (buffer.len(), value)));
        }
        if buffer.is_empty() {
            return Ok(Sequence(self.last));
        }
        let bytes = values.iter().fold(buffer.len(), |sum, (_, value)| sum + value.len()) as u64;
        if self.is_spoiled || bytes > self.header.length - self.end {
            self.roll(bytes)?;
        }
        if !values.is_empty() {
            self.expect_values();
        }
        self.usage.on_batch(bytes);
        let (last, chain) = record::seal(buffer, self.last, self.synced, self.chain, self.seed);
        let slices = record::interleave(buffer, &values);
        let written = match self.syncs_each_batch {
            true => self.file.append_slices_at(&slices, self.end),
            false => self.file.write_all_at(&joined(&slices), self.end),
        };
        if let Err(error) = written {
            if is_full(&error) {
                // Nothing was acknowledged, and `last` stays as it is. So the next batch gets the same sequences, in
                // a new segment whose header tells recovery to ignore what this write has left.
                self.is_spoiled = true;
                return Err(LogError::Full(error));
            }
            self.poison_on_error("write", Err(error))?;
        }
        self.note_contents(&slices, &values);
        self.set_end(self.end + bytes);
        self.last = last;
        self.chain = chain;
        Ok(Sequence(last))
    }

    /// Makes everything that was appended durable: see [`Log::synced_sequence`].
    pub fn sync(&mut self) -> Result<(), LogError> {
        if self.poisoned {
            return Err(LogError::Poisoned);
        }
        if self.synced < self.last {
            let synced = self.file.sync_data();
            self.poison_on_error("sync", synced)?;
            self.synced = self.last;
            // The watermark is not synced, so it may be too low after a power failure. It must never be too high.
            self.watermark.write(Mark {
                identity: self.header.identity,
                sequence: self.last,
                chain: self.chain,
            });
        }
        Ok(())
    }

    /// Removes the segments that have only records before `sequence`, but never the current segment. The caller must
    /// have these records durably elsewhere: from now on it must open the log with a persisted sequence of at least
    /// `sequence` - 1. After an error some segments may be left for the next call. If there is a [`SpareKeeper`], the
    /// next spare reuses the space of the last removed segment.
    pub fn truncate_before(&mut self, sequence: Sequence) -> Result<(), LogError> {
        if self.poisoned {
            return Err(LogError::Poisoned);
        }
        let mut removed = false;
        let spare_bytes = (!self.reserves_spare).then_some(self.segment_bytes);
        while let [oldest, next, ..] = self.segments[..]
            && next.first <= sequence.0
        {
            segment::drop_name(&*self.disk, oldest, spare_bytes)
                .map_err(LogError::io("remove", &segment::path_of(oldest.first)))?;
            self.segments.remove(0);
            removed = true;
        }
        if removed {
            let synced = self.disk.sync_directory(segment::DIRECTORY);
            self.poison_on_error("sync the names of", synced)?;
            segment::retire_dropped(&*self.disk);
            self.reserve_spare();
        }
        Ok(())
    }

    /// Announces that each batch is synced at once. [`Log::append`] may then wait for the disk, which makes the append and
    /// the sync cheaper.
    pub fn expect_syncs(&mut self) {
        self.syncs_each_batch = true;
    }

    /// Returns a keeper that creates the spares from now on, for a maintenance thread. The log then only uses them.
    pub fn spare_keeper(&mut self) -> SpareKeeper {
        self.reserves_spare = false;
        SpareKeeper::new(self.disk.clone(), self.segment_bytes, self.usage.clone())
    }

    /// Begins a new segment, unless the current one has no records. [`Log::truncate_before`] can then remove all
    /// segments with records, which may be the only space that a full disk can get back.
    pub fn begin_segment(&mut self) -> Result<(), LogError> {
        if self.poisoned {
            return Err(LogError::Poisoned);
        }
        if self.is_unused() { Ok(()) } else { self.roll(0) }
    }

    /// Whether the current segment is short, because the disk had no space for a whole one.
    pub fn is_short(&self) -> bool {
        self.header.length < self.segment_bytes
    }

    /// The random number that distinguishes this log from others: see [`LogOptions::identity`].
    pub fn identity(&self) -> u64 {
        self.header.identity
    }

    /// The last appended sequence.
    pub fn last_sequence(&self) -> Sequence {
        Sequence(self.last)
    }

    /// Everything up to this sequence is durable.
    pub fn synced_sequence(&self) -> Sequence {
        Sequence(self.synced)
    }

    /// The size of all segments.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.length).sum()
    }

    /// Approximate size of the log on disk: its segments and the spare. A maintenance thread creates the spare, so it
    /// may be missing for a moment, or while the disk is full.
    pub fn disk_bytes(&self) -> u64 {
        self.size_bytes() + self.segment_bytes
    }

    /// The number of segments.
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// How often the watermark could not be written. Nothing is lost, but damage at the log's end may then look like a
    /// torn write.
    pub fn watermark_failures(&self) -> u64 {
        self.watermark.failures
    }

    /// Begins a new segment with room for a batch.
    fn roll(&mut self, batch_bytes: u64) -> Result<(), LogError> {
        // Recovery looks for a torn tail in the last segment only.
        self.sync()?;
        let needed = SEGMENT_HEADER_BYTES as u64 + batch_bytes;
        let unused = self.is_unused();
        let mut header = if unused {
            // The current segment has no records, but is too small or spoiled. Replace it: the new one gets its name.
            self.header
        } else {
            SegmentHeader {
                first: self.last + 1,
                previous: self.last,
                previous_chain: self.chain,
                after_loss: false,
                ..self.header
            }
        };
        match self.create_segment(&mut header, needed) {
            Ok(file) => self.file = file,
            Err(CreateError::NoSpace(error) | CreateError::Full(error)) => {
                return Err(LogError::Full(error));
            }
            Err(CreateError::Failed(error)) => {
                self.poison_on_error("begin a segment after", Err(error))?;
            }
        }
        let had_values = self.close_contents();
        if unused {
            self.segments.pop();
        }
        self.segments.push(Segment {
            first: header.first,
            length: header.length,
            is_shared: false,
        });
        self.set_end(SEGMENT_HEADER_BYTES as u64);
        self.chain = header.chain;
        self.header = header;
        self.is_spoiled = false;
        if had_values {
            self.expect_values();
        }
        self.reserve_spare();
        Ok(())
    }

    fn set_end(&mut self, end: u64) {
        self.end = end;
        self.usage.end.store(end, Ordering::Relaxed);
    }

    /// Whether the current segment has no records.
    fn is_unused(&self) -> bool {
        self.end == SEGMENT_HEADER_BYTES as u64
    }

    /// Reserves a spare, if there is no keeper for it. Without space for a spare, the next segment is allocated when
    /// it is needed.
    fn reserve_spare(&self) {
        if self.reserves_spare && !self.takes_reserve(self.segment_bytes) {
            let _ = segment::reserve_spare(&*self.disk, self.segment_bytes);
        }
    }

    /// Makes the log refuse all further writes if `result` is an error.
    fn poison_on_error(
        &mut self,
        action: &'static str,
        result: io::Result<()>,
    ) -> Result<(), LogError> {
        result.map_err(|source| {
            self.poisoned = true;
            LogError::io(action, &segment::path_of(self.header.first))(source)
        })
    }
}

// `record::seal` adds these lengths.
const _: () = assert!(PAYLOAD_BYTES_MAX + RECORD_HEADER_BYTES < u32::MAX as usize);
