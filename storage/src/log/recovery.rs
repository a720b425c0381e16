//! Recovery: reads the log after a start, delivers its records, and reports what is missing.
//!
//! The hard question is what the first bytes mean that are no whole record, in the last segment. A crash during a write
//! leaves a *torn tail*, which was never acknowledged and can be removed. Damage of synced records looks similar, but
//! must be reported. Recovery decides as follows:
//!
//! 1. Everything up to a certain sequence was synced, so it must exist. This *synced floor* is the greatest of the
//!    watermark, the caller's knowledge ([`LogOptions::known`]), and the synced sequence that any later whole header
//!    names. If records up to there are missing, they are lost.
//! 2. Above the synced floor, the bytes are a torn write if a sector of the bad record looks unwritten, because a disk
//!    writes a sector completely or not at all.
//! 3. Everything else is damage. If in doubt, it is damage.
//!
//! This module lists the segments; `scan` reads their records.

mod scan;

use super::reader::Reader;
use super::record::seed_of;
use super::report::{LossReason, RecoveredEntry, Recovery};
use super::segment::{
    DIRECTORY, Decoded, SEGMENT_HEADER_BYTES, Segment, SegmentHeader, list, path_of,
};
use super::watermark::{self, Mark};
use super::{LogError, LogOptions};
use crate::disk::Disk;
use scan::Scan;

/// The recovered log, before it is prepared for new records.
pub(super) struct RecoveredLog {
    pub(super) recovery: Recovery,
    pub(super) identity: u64,
    pub(super) watermark: Option<Mark>,
    pub(super) segments: Vec<Segment>,
    pub(super) last: Option<LastSegment>,
    /// The last recovered sequence.
    pub(super) sequence: u64,
    /// The chain value of that record.
    pub(super) chain: u32,
}

/// The state of the last segment.
pub(super) struct LastSegment {
    pub(super) header: Option<SegmentHeader>,
    pub(super) length: u64,
    /// Where the last good record ends.
    pub(super) end: u64,
    /// Where the first record begins that may not be durable.
    pub(super) unsynced_from: u64,
    /// Whether the segment has records.
    pub(super) has_records: bool,
    /// Whether a record has a large value. Only then may the tables have shortened the file.
    pub(super) has_large_value: bool,
    /// Whether the disk could not read some of its sectors.
    pub(super) unreadable: bool,
    /// Whether new records may be appended: the segment has no damage at all.
    pub(super) sound: bool,
    /// Whether an unknown number of records is missing at its end.
    pub(super) open_ended: bool,
}

/// A segment's file.
struct SegmentFile {
    /// The first sequence, from the file's name.
    first: u64,
    path: String,
    length: u64,
    /// `None` if the header is damaged or belongs to another log.
    header: Option<SegmentHeader>,
}

/// Reads the whole log.
pub(super) fn recover(
    disk: &dyn Disk,
    options: &LogOptions,
    visit: &mut dyn FnMut(RecoveredEntry),
) -> Result<RecoveredLog, LogError> {
    let firsts = list(disk).map_err(LogError::io("list", DIRECTORY))?;
    let (mark, mark_damaged) = watermark::load(disk);
    let mut segments = Vec::new();
    for &first in &firsts {
        segments.push(open_segment(disk, first)?);
    }
    let newest = segments.iter().rev().find_map(|segment| segment.header);
    let identity = mark
        .map(|mark| mark.identity)
        .or(newest.map(|header| header.identity))
        .unwrap_or(options.identity);
    for segment in &mut segments {
        segment.header = segment.header.filter(|header| header.identity == identity);
    }
    let mut scan = Scan::new(disk, options, seed_of(identity), mark, visit);
    if mark_damaged {
        scan.report_harmless(watermark::PATH, 0, LossReason::Watermark);
    }
    // Skip the segments before the last one that begins at or below `persisted` + 1: all their records are persisted.
    let persisted = options.persisted.0;
    let is_start =
        |segment: &SegmentFile| segment.header.is_some_and(|header| header.first <= persisted + 1);
    let start = segments.iter().rposition(is_start).unwrap_or(0);
    for index in start..segments.len() {
        let next = segments.get(index + 1);
        scan.read_segment(&segments[index], next)?;
    }
    let segments = segments.iter().map(|file| Segment {
        first: file.first,
        length: file.length,
        is_shared: file.header.is_none_or(|header| header.length != file.length),
    });
    Ok(scan.finish(segments.collect(), identity))
}

/// Opens a segment's file, and reads its header.
fn open_segment(disk: &dyn Disk, first: u64) -> Result<SegmentFile, LogError> {
    let path = path_of(first);
    let failed = LogError::io("open", &path);
    let file = disk.open(&path).map_err(&failed)?;
    let mut reader = Reader::new(file).map_err(&failed)?;
    let size = SEGMENT_HEADER_BYTES as u64;
    let mut header = None;
    if reader.length() >= size {
        let mut bytes = [0; SEGMENT_HEADER_BYTES];
        let read = reader.bytes(0, size).map_err(LogError::io("read", &path))?;
        bytes.copy_from_slice(read);
        header = match SegmentHeader::decode(&bytes) {
            Decoded::Valid(header) if header.first == first => Some(header),
            Decoded::Valid(_) | Decoded::Bad => None,
            Decoded::Newer(version) => {
                return Err(LogError::NewerVersion { file: path, version });
            }
        };
    }
    Ok(SegmentFile { first, length: reader.length(), path, header })
}
