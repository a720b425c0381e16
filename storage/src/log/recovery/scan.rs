//! The scan of the log: reads the records of each segment, delivers them, and classifies damage.

use std::io;

use bytes::Bytes;

use super::{LastSegment, RecoveredLog, SegmentFile};
use crate::disk::Disk;
use crate::engine::{COPIED_BYTES_MAX, Sequence};
use crate::log::reader::Reader;
use crate::log::record::{RECORD_HEADER_BYTES, RecordHeader};
use crate::log::report::{LossReason, Lost, RecoveredEntry, Recovery, Tail, push_bounded};
use crate::log::segment::{DIRECTORY, SEGMENT_HEADER_BYTES, Segment, SegmentHeader};
use crate::log::watermark::Mark;
use crate::log::{LogError, LogOptions};

/// The last record that was read: its sequence, and its chain value if that is known.
#[derive(Clone, Copy)]
struct Position {
    last: u64,
    chain: Option<u32>,
}

/// What begins at an offset of a segment.
enum Next {
    /// The record that is expected there. Its payload may be damaged.
    Record { header: RecordHeader, intact: bool },
    /// The end of the segment: only zeros follow.
    End,
    /// Anything else. `to` is the end of the bytes that belong to the bad record for certain.
    Bad { reason: LossReason, to: u64 },
}

/// The state of a scan.
pub(super) struct Scan<'a> {
    disk: &'a dyn Disk,
    visit: &'a mut dyn FnMut(RecoveredEntry),
    /// Start value of the log's checksums.
    seed: u32,
    /// Records up to this one are not needed any more.
    persisted: u64,
    known: Option<Sequence>,
    /// The watermark.
    mark: Option<Mark>,
    position: Option<Position>,
    /// The last record that was delivered.
    delivered: u64,
    /// The greatest synced sequence that a header after the first bad place names; `None` before there was one.
    synced_by_headers: Option<u64>,
    last: Option<LastSegment>,
    recovery: Recovery,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        disk: &'a dyn Disk,
        options: &LogOptions,
        seed: u32,
        mark: Option<Mark>,
        visit: &'a mut dyn FnMut(RecoveredEntry),
    ) -> Self {
        Self {
            disk,
            visit,
            seed,
            persisted: options.persisted.0,
            known: options.known,
            mark,
            position: None,
            delivered: options.persisted.0,
            synced_by_headers: None,
            last: None,
            recovery: Recovery {
                next_sequence: Sequence(0),
                tail: Tail::Clean,
                lost: Vec::new(),
                harmless: Vec::new(),
                intact_records: 0,
                damaged_records: 0,
            },
        }
    }

    /// Reads a segment. `next` is the segment after it; `None` for the last one.
    pub(super) fn read_segment(
        &mut self,
        segment: &SegmentFile,
        next: Option<&SegmentFile>,
    ) -> Result<(), LogError> {
        let file = self.disk.open(&segment.path);
        let file = file.map_err(LogError::io("open", &segment.path))?;
        let mut reader = Reader::new(file).map_err(LogError::io("open", &segment.path))?;
        let mut offset = SEGMENT_HEADER_BYTES as u64;
        let mut last = LastSegment {
            header: segment.header,
            length: reader.length(),
            end: offset,
            unsynced_from: u64::MAX,
            has_records: false,
            has_large_value: false,
            unreadable: false,
            sound: segment.header.is_some_and(|header| header.length == reader.length()),
            open_ended: false,
        };
        if let Some(header) = &segment.header {
            self.enter(&segment.path, header);
        }
        let read = self.read_records(segment, next, &mut reader, &mut offset, &mut last);
        read.map_err(LogError::io("read", &segment.path))?;
        last.unreadable = reader.met_unreadable();
        last.sound &= !last.unreadable;
        if last.unsynced_from == u64::MAX {
            last.unsynced_from = last.end;
        }
        if let Some(header) = &segment.header
            && header.length != reader.length()
        {
            // A last segment that is too short may have lost records, unless that is reported already.
            let is_cut = next.is_none() && reader.length() < header.length;
            if is_cut && !last.open_ended {
                last.open_ended = true;
                self.report_loss(&segment.path, reader.length(), None, LossReason::FileLength);
            } else if next.is_none() || !last.has_large_value || reader.length() != last.end {
                // The tables cut a segment of large values behind its last record.
                self.report_harmless(&segment.path, reader.length(), LossReason::FileLength);
            }
        }
        last.sound &= !last.open_ended;
        self.last = Some(last);
        Ok(())
    }

    /// Moves to the beginning of a segment with a good header, and reports records that are missing before it.
    fn enter(&mut self, path: &str, header: &SegmentHeader) {
        let before = Some(header.previous + 1);
        match self.position {
            None if header.previous > self.persisted => {
                self.report_loss(path, 0, before, LossReason::Gap);
            }
            None => {}
            Some(position) => {
                let is_other_chain =
                    position.chain.is_some_and(|chain| chain != header.previous_chain);
                if position.last != header.previous || is_other_chain {
                    self.report_loss(path, 0, before, LossReason::Gap);
                }
            }
        }
        self.position = Some(Position { last: header.previous, chain: Some(header.chain) });
        // The sequences between `previous` and `first` stand for records that an earlier start has found to be lost.
        // The caller may have ended before it saved that, so report the loss again until `first` is persisted.
        if header.after_loss {
            self.report_loss(path, 0, Some(header.first), LossReason::FoundEarlier);
        }
        self.position = Some(Position { last: header.first - 1, chain: Some(header.chain) });
    }

    /// Reads the records of a segment from `offset` on.
    fn read_records(
        &mut self,
        segment: &SegmentFile,
        next: Option<&SegmentFile>,
        reader: &mut Reader,
        offset: &mut u64,
        last: &mut LastSegment,
    ) -> io::Result<()> {
        let follower = next.and_then(|next| next.header);
        let mut has_start = segment.header.is_some();
        loop {
            // The next segment names the last record before it. Anything after that record is the rest of a write that
            // found no space.
            if follower.is_some_and(|header| self.is_followed_by(&header)) {
                return Ok(());
            }
            // Without a segment header, the first record has nothing to be chained to: search for it.
            let found = if has_start {
                self.next_at(reader, *offset)?
            } else {
                Next::Bad { reason: LossReason::SegmentHeader, to: *offset }
            };
            has_start = true;
            match found {
                Next::End => {
                    if next.is_none() && self.last_sequence() < self.synced_floor() {
                        last.open_ended = true;
                        self.report_loss(&segment.path, *offset, None, LossReason::EndsEarly);
                    }
                    return Ok(());
                }
                Next::Record { header, intact } => {
                    let is_torn = !intact
                        && next.is_none()
                        && self.is_torn(reader, *offset, record_end(*offset, &header))?;
                    if is_torn {
                        return self.cut_tail(&segment.path, reader, *offset);
                    }
                    last.sound &= intact;
                    last.has_records = true;
                    last.has_large_value |= header.length as usize > COPIED_BYTES_MAX;
                    if header.sequence > self.watermark() {
                        last.unsynced_from = last.unsynced_from.min(*offset);
                    }
                    self.deliver(&segment.path, reader, *offset, &header, intact)?;
                    *offset = record_end(*offset, &header);
                    last.end = *offset;
                }
                Next::Bad { reason, to } => {
                    if next.is_none() && self.is_torn(reader, *offset, to)? {
                        return self.cut_tail(&segment.path, reader, *offset);
                    }
                    last.sound = false;
                    if !self.resynchronise(segment, next, reader, offset, reason)? {
                        last.open_ended = next.is_none();
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Finds out what begins at an offset.
    fn next_at(&mut self, reader: &mut Reader, offset: u64) -> io::Result<Next> {
        let header_end = offset + RECORD_HEADER_BYTES as u64;
        let Some(header) = reader.header(offset, self.seed)? else {
            // This reads the rest of the segment only if it begins with zeros.
            let is_end = reader.is_zero_from(offset)?;
            return Ok(if is_end {
                Next::End
            } else {
                Next::Bad { reason: LossReason::NoRecord, to: header_end }
            });
        };
        let end = record_end(offset, &header);
        // An earlier use of the file may have left a whole record here. Only the chain tells.
        let is_expected = self.position.is_some_and(|position| {
            header.sequence == position.last + 1
                && position.chain.is_none_or(|chain| chain == header.previous_chain)
        });
        if !is_expected || end > reader.length() {
            let reason =
                if is_expected { LossReason::FileLength } else { LossReason::ForeignRecord };
            return Ok(Next::Bad { reason, to: offset });
        }
        let payload = reader.bytes(header_end, u64::from(header.length))?;
        let intact = header.matches_payload(payload, self.seed);
        Ok(Next::Record { header, intact })
    }

    /// Whether the bad bytes from `from` to `to`, in the last segment, are the beginning of a torn tail and not damage.
    /// The module `recovery` has the rules.
    fn is_torn(&mut self, reader: &mut Reader, from: u64, to: u64) -> io::Result<bool> {
        if reader.met_unreadable() || !reader.has_unwritten_sector(from, to)? {
            return Ok(false);
        }
        // A record that was written after a sync proves that everything before that sync must exist.
        let synced_by_headers = match self.synced_by_headers {
            Some(synced) => synced,
            None => {
                let mut synced = 0;
                reader.headers_from(from + 1, self.seed, &mut |_, _, header| {
                    synced = synced.max(header.synced);
                    Ok(true)
                })?;
                synced
            }
        };
        self.synced_by_headers = Some(synced_by_headers);
        Ok(self.last_sequence() >= self.synced_floor().max(synced_by_headers))
    }

    /// Notes that the log ends with a torn tail. `open` overwrites it.
    fn cut_tail(&mut self, path: &str, reader: &mut Reader, offset: u64) -> io::Result<()> {
        let end = reader.content_end(offset)?.unwrap_or(offset);
        self.recovery.tail = Tail::Torn { segment: path.to_owned(), offset, bytes: end - offset };
        Ok(())
    }

    /// Searches for the next whole record after damage, and continues there. Returns `false` if the segment has none.
    fn resynchronise(
        &mut self,
        segment: &SegmentFile,
        next: Option<&SegmentFile>,
        reader: &mut Reader,
        offset: &mut u64,
        reason: LossReason,
    ) -> io::Result<bool> {
        let last = self.last_sequence();
        let lacks_header = reason == LossReason::SegmentHeader;
        let from = if lacks_header { *offset } else { *offset + 1 };
        let follower = next.and_then(|next| next.header);
        let before_follower = follower.map_or(u64::MAX, |header| header.previous);
        let seed = self.seed;
        let mut candidate = None;
        reader.headers_from(from, seed, &mut |reader, at, header| {
            // Old records may follow that an earlier use of the file has left. So accept a sequence only if the records
            // in between fit into the damaged bytes, and if the next segment continues after it.
            let lost_max = (at - *offset) / RECORD_HEADER_BYTES as u64;
            let sequence_max = if lacks_header { u64::MAX } else { last + 1 + lost_max };
            let is_plausible = header.sequence > last
                && header.sequence <= sequence_max.min(before_follower)
                && record_end(at, &header) <= reader.length();
            if is_plausible {
                let start = at + RECORD_HEADER_BYTES as u64;
                let payload = reader.bytes(start, u64::from(header.length))?;
                if header.matches_payload(payload, seed) {
                    candidate = Some((at, header));
                }
            }
            Ok(candidate.is_none())
        })?;
        let Some((at, header)) = candidate else {
            // If another segment follows, its header tells whether records are missing.
            if next.is_none() {
                self.report_loss(&segment.path, *offset, None, reason);
            } else {
                self.report_harmless(&segment.path, *offset, reason);
            }
            return Ok(false);
        };
        if lacks_header && header.sequence == last + 1 {
            self.report_harmless(&segment.path, *offset, reason);
        } else {
            self.report_loss(&segment.path, *offset, Some(header.sequence), reason);
        }
        self.position =
            Some(Position { last: header.sequence - 1, chain: Some(header.previous_chain) });
        *offset = at;
        Ok(true)
    }

    /// Delivers a record to the caller, unless it is persisted.
    fn deliver(
        &mut self,
        path: &str,
        reader: &mut Reader,
        offset: u64,
        header: &RecordHeader,
        intact: bool,
    ) -> io::Result<()> {
        self.position = Some(Position { last: header.sequence, chain: Some(header.chain) });
        // The same sequence with another chain value: the files are from another copy of the log, which went on
        // differently.
        let other_history =
            self.mark.filter(|mark| mark.sequence == header.sequence && mark.chain != header.chain);
        if other_history.is_some() {
            self.report_loss(path, offset, Some(header.sequence + 1), LossReason::OtherHistory);
        }
        if header.sequence <= self.delivered {
            if !intact {
                self.report_harmless(path, offset, LossReason::Payload);
            }
            return Ok(());
        }
        self.delivered = header.sequence;
        let start = offset + RECORD_HEADER_BYTES as u64;
        let payload = Bytes::copy_from_slice(reader.bytes(start, u64::from(header.length))?);
        let sequence = Sequence(header.sequence);
        (self.visit)(if intact {
            self.recovery.intact_records += 1;
            RecoveredEntry::Intact { sequence, payload }
        } else {
            self.recovery.damaged_records += 1;
            RecoveredEntry::Damaged { sequence, payload_as_found: payload }
        });
        Ok(())
    }

    /// Whether a segment continues the last record that was read.
    fn is_followed_by(&self, next: &SegmentHeader) -> bool {
        self.position.is_some_and(|position| {
            position.last == next.previous && position.chain == Some(next.previous_chain)
        })
    }

    /// The last record that was read.
    fn last_sequence(&self) -> u64 {
        self.position.map_or(self.persisted, |position| position.last)
    }

    fn watermark(&self) -> u64 {
        self.mark.map_or(0, |mark| mark.sequence)
    }

    /// Everything up to this sequence was synced, as far as is known without the headers after a bad place.
    fn synced_floor(&self) -> u64 {
        let known = self.known.map_or(0, |known| known.0);
        self.watermark().max(self.persisted).max(known)
    }

    /// Reports that records between the last one and `before` may be missing (`None`: up to the log's end). This is
    /// harmless if all of them are persisted.
    fn report_loss(&mut self, path: &str, offset: u64, before: Option<u64>, reason: LossReason) {
        let lost = Lost {
            segment: path.to_owned(),
            from_offset: offset,
            after_sequence: Sequence(self.last_sequence()),
            before_sequence: before.map(Sequence),
            reason,
        };
        let is_needed = before.is_none_or(|before| before > self.persisted + 1);
        if is_needed {
            push_bounded(&mut self.recovery.lost, lost);
        } else {
            push_bounded(&mut self.recovery.harmless, lost);
        }
    }

    /// Reports damage that no needed record has suffered.
    pub(super) fn report_harmless(&mut self, path: &str, offset: u64, reason: LossReason) {
        let after_sequence = Sequence(self.last_sequence());
        let lost = Lost {
            segment: path.to_owned(),
            from_offset: offset,
            after_sequence,
            before_sequence: Some(Sequence(after_sequence.0 + 1)),
            reason,
        };
        push_bounded(&mut self.recovery.harmless, lost);
    }

    /// Ends the scan after the last segment.
    pub(super) fn finish(mut self, segments: Vec<Segment>, identity: u64) -> RecoveredLog {
        if segments.is_empty() && (self.mark.is_some() || self.known.is_some()) {
            self.report_loss(DIRECTORY, 0, None, LossReason::EndsEarly);
        }
        let position = self.position.unwrap_or(Position { last: self.persisted, chain: None });
        RecoveredLog {
            identity,
            watermark: self.mark,
            segments,
            sequence: position.last,
            chain: position.chain.unwrap_or(0),
            last: self.last,
            recovery: self.recovery,
        }
    }
}

/// Where a record ends that begins at `offset`.
fn record_end(offset: u64, header: &RecordHeader) -> u64 {
    offset + RECORD_HEADER_BYTES as u64 + u64::from(header.length)
}
