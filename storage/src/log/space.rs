//! Space for new segments: on a nearly full disk they are short, and leave the rest to the caller's flush.

use std::io;

use bytes::Bytes;

use super::segment::{self, CreateError, SHORT_SEGMENT_BYTES, SegmentHeader};
use super::{Log, LogError};
use crate::disk::DiskFile;
use crate::engine::Sequence;

impl Log {
    /// Makes new segments leave this much space of the disk free, for the flush that lets the caller remove old
    /// segments. On a nearly full disk the log then takes short segments. It takes space of the reserve only for one
    /// segment of at most [`SHORT_SEGMENT_BYTES`], until the older segments are removed.
    pub fn leave_free(&mut self, bytes: u64) {
        self.reserve_bytes = bytes;
    }

    /// Like [`Log::append`], but may take space of the reserve. For a short record that frees space.
    pub fn append_urgently(&mut self, payload: &[u8]) -> Result<Sequence, LogError> {
        self.append_all_urgently([(payload, None)])
    }

    /// Like [`Log::append_urgently`], for a batch.
    pub fn append_all_urgently<'a>(
        &mut self,
        payloads: impl IntoIterator<Item = (&'a [u8], Option<&'a Bytes>)>,
    ) -> Result<Sequence, LogError> {
        self.is_urgent = true;
        let appended = self.append_with_values(payloads);
        self.is_urgent = false;
        appended
    }

    /// Creates a segment with at least `needed` bytes: a whole one, or a short one if the disk is nearly full.
    pub(super) fn create_segment(
        &self,
        header: &mut SegmentHeader,
        needed: u64,
    ) -> Result<Box<dyn DiskFile>, CreateError> {
        let whole = needed.max(self.segment_bytes);
        let mut created = self.create_beside_reserve(header, whole);
        if matches!(created, Err(CreateError::NoSpace(_) | CreateError::Full(_)))
            && segment::free_retired(&*self.disk)
        {
            // This space was the log's before, so it is not taken from the reserve.
            created = segment::create(&*self.disk, header, whole);
        }
        if matches!(created, Err(CreateError::NoSpace(_))) {
            let short = segment::short_length(needed, self.segment_bytes);
            created = self.create_beside_reserve(header, short);
        }
        if matches!(created, Err(CreateError::NoSpace(_))) && self.may_use_reserve(needed) {
            created = segment::create_short(&*self.disk, header, needed, self.segment_bytes);
        }
        created
    }

    /// Whether a segment with `needed` bytes may take space of the reserve. If every refused batch did so, the flush
    /// would never find enough. So one short segment may, until older ones are removed.
    fn may_use_reserve(&self, needed: u64) -> bool {
        let has_older = self.segments.len() > 1;
        if needed <= SHORT_SEGMENT_BYTES {
            self.is_urgent || self.is_unused() || !self.is_short() || !has_older
        } else {
            // Without any record, nothing waits for a flush.
            self.is_urgent || (self.is_unused() && !has_older)
        }
    }

    /// Creates a segment of this length if that leaves the reserve free. The spare takes no free space.
    fn create_beside_reserve(
        &self,
        header: &mut SegmentHeader,
        length: u64,
    ) -> Result<Box<dyn DiskFile>, CreateError> {
        if !segment::has_spare(&*self.disk) && self.takes_reserve(length) {
            return Err(CreateError::NoSpace(io::ErrorKind::StorageFull.into()));
        }
        segment::create(&*self.disk, header, length)
    }

    /// Whether a new file of this length would take space of the reserve ([`Log::leave_free`]).
    pub(super) fn takes_reserve(&self, length: u64) -> bool {
        let is_short = |free: u64| free < length.saturating_add(self.reserve_bytes);
        self.reserve_bytes > 0 && self.disk.free_bytes().is_some_and(is_short)
    }
}
