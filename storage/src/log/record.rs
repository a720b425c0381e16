//! Encoding of the log's records. The module `log` has the layout.

use bytes::Bytes;

/// Bytes before a record's payload.
pub(super) const RECORD_HEADER_BYTES: usize = 36;

/// Maximum length of a payload: far above what the store writes, and far below the limit of `u32`.
pub(super) const PAYLOAD_BYTES_MAX: usize = 1 << 30;

const MARK: [u8; 2] = *b"qr";
const VERSION: u8 = 1;

/// The header of a record. It has its own checksum, so it is trustworthy even if the payload is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordHeader {
    pub(super) length: u32,
    pub(super) sequence: u64,
    /// The last sequence that was synced when this record was written. If recovery finds this header, it must find all
    /// records up to that sequence as well.
    pub(super) synced: u64,
    pub(super) payload_checksum: u32,
    /// Chain value of the record before this one, or of the segment's header.
    pub(super) previous_chain: u32,
    /// This record's chain value: the checksum of its header. It covers the payload's checksum and the previous chain
    /// value, and so the whole segment up to here.
    pub(super) chain: u32,
}

impl RecordHeader {
    /// Decodes a header; `None` if this log did not write these bytes.
    pub(super) fn decode(bytes: &[u8; RECORD_HEADER_BYTES], seed: u32) -> Option<RecordHeader> {
        if bytes[..2] != MARK || bytes[2] != VERSION || bytes[3] != 0 {
            return None;
        }
        let header = RecordHeader {
            length: u32_at(bytes, 4),
            sequence: u64_at(bytes, 8),
            synced: u64_at(bytes, 16),
            payload_checksum: u32_at(bytes, 24),
            previous_chain: u32_at(bytes, 28),
            chain: u32_at(bytes, 32),
        };
        (crc32c::crc32c_append(seed, &bytes[..32]) == header.chain).then_some(header)
    }

    /// Whether the payload is intact.
    pub(super) fn matches_payload(&self, payload: &[u8], seed: u32) -> bool {
        payload.len() == self.length as usize
            && crc32c::crc32c_append(seed, payload) == self.payload_checksum
    }
}

/// Whether a header may begin here: a cheap check before [`RecordHeader::decode`].
pub(super) fn may_begin_header(bytes: &[u8]) -> bool {
    bytes.len() >= 4 && bytes[..2] == MARK && bytes[2] == VERSION && bytes[3] == 0
}

/// The start value of all checksums of a log. Because of it, bytes in a client's value, or records of another log,
/// never look like records of this log.
pub(super) fn seed_of(identity: u64) -> u32 {
    crc32c::crc32c(&identity.to_le_bytes())
}

/// Adds a record to a buffer, without its sequence and its chain values: see [`seal`]. The payload is `head` and then `value`, which
/// stays out of the buffer.
pub(super) fn push_unsealed(buffer: &mut Vec<u8>, head: &[u8], value: &[u8], seed: u32) {
    let length = head.len() + value.len();
    let mut checksum = crc32c::crc32c_append(seed, head);
    if !value.is_empty() {
        checksum = crc32c::crc32c_append(checksum, value);
    }
    assert!(length <= PAYLOAD_BYTES_MAX, "checked by the caller");
    buffer.extend_from_slice(&MARK);
    buffer.extend_from_slice(&[VERSION, 0]);
    buffer.extend_from_slice(&(length as u32).to_le_bytes());
    // Until the seal, the place of the sequence says where the next record begins.
    buffer.extend_from_slice(&(head.len() as u128).to_le_bytes());
    buffer.extend_from_slice(&checksum.to_le_bytes());
    buffer.extend_from_slice(&[0; 8]);
    buffer.extend_from_slice(head);
}

/// Gives the records in a buffer their sequences, from `last` + 1, and chains them to `chain`. Returns the last
/// sequence and the last chain value.
pub(super) fn seal(
    buffer: &mut [u8],
    mut last: u64,
    synced: u64,
    mut chain: u32,
    seed: u32,
) -> (u64, u32) {
    let mut at = 0;
    while at < buffer.len() {
        let header = &mut buffer[at..at + RECORD_HEADER_BYTES];
        at += RECORD_HEADER_BYTES + u32_at(header, 8) as usize;
        last += 1;
        header[8..16].copy_from_slice(&last.to_le_bytes());
        header[16..24].copy_from_slice(&synced.to_le_bytes());
        header[28..32].copy_from_slice(&chain.to_le_bytes());
        chain = crc32c::crc32c_append(seed, &header[..32]);
        header[32..36].copy_from_slice(&chain.to_le_bytes());
    }
    assert_eq!(at, buffer.len(), "the buffer holds whole records");
    (last, chain)
}

/// The bytes of a batch in their order: those of the buffer, and the values that belong at some of its positions.
pub(super) fn interleave<'a>(buffer: &'a [u8], values: &[(usize, &'a Bytes)]) -> Vec<&'a [u8]> {
    let mut slices = Vec::with_capacity(2 * values.len() + 1);
    let mut from = 0;
    for &(at, value) in values {
        slices.extend([&buffer[from..at], value]);
        from = at;
    }
    slices.push(&buffer[from..]);
    slices
}

/// Reads a little-endian number. The caller has checked the length.
pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut number = [0; 4];
    number.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(number)
}

/// As [`u32_at`], for eight bytes.
pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut number = [0; 8];
    number.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(number)
}
