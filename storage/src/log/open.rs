//! Opening a log: runs the recovery, makes the recovered records durable, and prepares the segment for the next batch.

use std::sync::Arc;

use super::reader::Reader;
use super::record::{RECORD_HEADER_BYTES, seed_of};
use super::recovery::{LastSegment, RecoveredLog, recover};
use super::report::{RecoveredEntry, Recovery, Tail};
use super::segment::{
    self, CreateError, DIRECTORY, SEGMENT_HEADER_BYTES, SPARE, Segment, SegmentHeader,
};
use super::watermark::{Mark, Writer};
use super::{Log, LogError, LogOptions};
use crate::disk::{Disk, DiskFile};
use crate::engine::Sequence;

/// Size of one write when a part of a segment is written again.
const COPY_BYTES: u64 = 1 << 20;

/// See [`Log::open`].
pub(super) fn open(
    disk: Arc<dyn Disk>,
    options: LogOptions,
    visit: &mut dyn FnMut(RecoveredEntry),
) -> Result<(Log, Recovery), LogError> {
    let made = disk.create_directory(DIRECTORY);
    made.map_err(LogError::io("make", DIRECTORY))?;
    let cleared = segment::clear_unfit(&*disk, options.segment_bytes);
    cleared.map_err(LogError::io("clear", SPARE))?;
    let mut recovered = recover(&*disk, &options, visit)?;
    let mut file = None;
    if let (Some(segment), Some(last)) = (recovered.segments.last(), &recovered.last) {
        let path = segment::path_of(segment.first);
        file = Some(make_durable(&*disk, &path, last, &recovered.recovery.tail)?);
    }
    let mut watermark = Writer::open(&*disk, recovered.watermark);
    if recovered.last.as_ref().is_some_and(|last| last.has_records) {
        watermark.write(Mark {
            identity: recovered.identity,
            sequence: recovered.sequence,
            chain: recovered.chain,
        });
    }
    // Never append to a damaged segment: the next recovery must find the same damage in the same place.
    let usable = recovered.last.as_ref().filter(|last| last.sound);
    let current = usable.and_then(|last| Some((file.take()?, last.header?, last.end)));
    let (file, header, end) = match current {
        Some(current) => current,
        None => begin_new_segment(&*disk, &options, &mut recovered)?,
    };
    let last = recovered.sequence;
    recovered.recovery.next_sequence = Sequence(last + 1);
    let log = Log {
        disk,
        segment_bytes: options.segment_bytes,
        reserve_bytes: 0,
        is_urgent: false,
        seed: seed_of(recovered.identity),
        header,
        segments: recovered.segments,
        file,
        end,
        usage: Arc::new(segment::Usage::new(end)),
        last,
        chain: recovered.chain,
        synced: last,
        watermark,
        buffer: Vec::new(),
        contents: None,
        value_files: Vec::new(),
        is_spoiled: false,
        poisoned: false,
        reserves_spare: true,
        syncs_each_batch: false,
    };
    log.reserve_spare();
    Ok((log, recovered.recovery))
}

/// Removes the torn tail, and writes the records again that may not be durable. After a failed sync, the page cache may
/// hold records marked as clean, which no later sync writes to the disk.
fn make_durable(
    disk: &dyn Disk,
    path: &str,
    last: &LastSegment,
    tail: &Tail,
) -> Result<Box<dyn DiskFile>, LogError> {
    let read = LogError::io("read", path);
    let write = LogError::writing(path);
    let mut file = disk.open(path).map_err(LogError::io("open", path))?;
    if let Tail::Torn { offset, bytes, .. } = tail {
        // Overwrite the torn write with zeros. After it there are zeros already.
        let zeros = vec![0; COPY_BYTES.min(*bytes) as usize];
        let (mut at, end) = (*offset, offset + bytes);
        while at < end {
            let size = (end - at).min(COPY_BYTES);
            let written = file.write_all_at(&zeros[..size as usize], at);
            written.map_err(&write)?;
            at += size;
        }
    }
    if !last.unreadable {
        let source = disk.open(path).map_err(LogError::io("open", path))?;
        let mut reader = Reader::new(source).map_err(&read)?;
        let mut at = last.unsynced_from;
        while at < last.end {
            let size = (last.end - at).min(COPY_BYTES);
            let bytes = reader.bytes(at, size).map_err(&read)?;
            file.write_all_at(bytes, at).map_err(&write)?;
            at += size;
        }
    }
    file.sync_data().map_err(LogError::io("sync", path))?;
    let synced = disk.sync_directory(DIRECTORY);
    synced.map_err(LogError::io("sync the names of", DIRECTORY))?;
    Ok(file)
}

/// Begins a segment in a new log, or after damage. A sequence must never name two records, so the first one is above
/// all known sequences, and above all that the damaged part can have contained.
fn begin_new_segment(
    disk: &dyn Disk,
    options: &LogOptions,
    recovered: &mut RecoveredLog,
) -> Result<(Box<dyn DiskFile>, SegmentHeader, u64), LogError> {
    let watermark = recovered.watermark.map_or(0, |mark| mark.sequence);
    let newest = recovered.segments.last().map_or(0, |segment| segment.first);
    let known = options.known.map_or(0, |known| known.0).max(options.persisted.0);
    let seen = recovered.sequence.max(watermark).max(newest).max(known);
    let lost_bytes = match &recovered.last {
        Some(last) if last.open_ended => Some(
            last.length
                .max(last.header.map_or(options.segment_bytes, |header| header.length))
                .saturating_sub(last.end),
        ),
        None if recovered.watermark.is_some() || options.known.is_some() => {
            Some(options.segment_bytes)
        }
        _ => None,
    };
    // As many records as possible: each has at least a header.
    let lost_records = lost_bytes.map_or(0, |bytes| bytes / RECORD_HEADER_BYTES as u64 + 1);
    let mut header = SegmentHeader {
        identity: recovered.identity,
        first: seen + lost_records + 1,
        previous: recovered.sequence,
        length: 0,
        previous_chain: recovered.chain,
        after_loss: lost_bytes.is_some(),
        chain: 0,
    };
    let mut created = segment::create(disk, &mut header, options.segment_bytes);
    if matches!(created, Err(CreateError::NoSpace(_))) {
        let needed = SEGMENT_HEADER_BYTES as u64;
        created = segment::create_short(disk, &mut header, needed, options.segment_bytes);
    }
    let file = match created {
        Ok(file) => file,
        Err(CreateError::NoSpace(error) | CreateError::Full(error)) => {
            return Err(LogError::Full(error));
        }
        Err(CreateError::Failed(error)) => {
            return Err(LogError::io("begin", &segment::path_of(header.first))(error));
        }
    };
    recovered.segments.push(Segment {
        first: header.first,
        length: header.length,
        is_shared: false,
    });
    recovered.sequence = header.first - 1;
    recovered.chain = header.chain;
    Ok((file, header, SEGMENT_HEADER_BYTES as u64))
}
