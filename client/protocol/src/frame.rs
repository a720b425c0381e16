//! Frames: the format of messages on a stream, between clients and nodes and between nodes.
//!
//! ```text
//! offset size
//!      0    4  length of the body, little endian
//!      4    1  frame version, 1
//!      5    1  kind: what the body is (see `message` and the node's peer messages)
//!      6    2  zero
//!      8    8  request id, chosen by the asker, repeated by the answer
//!     16    4  CRC-32C of bytes 0..16 and the body
//!     20       the body, MessagePack
//! ```
//!
//! The header is checked before the body has arrived: a length above the limit ends the connection before any
//! memory is allocated for it. QUIC's encryption already protects against third parties. The checksum detects
//! faults in memory and code at both ends.

use std::ops::Deref;

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Length of the header.
pub const HEADER_BYTES: usize = 20;
/// Version of this format.
pub const FRAME_VERSION: u8 = 1;
/// Maximum length of a body: a full sibling set (16 MiB) and the rest of its message.
pub const BODY_BYTES_MAX: usize = 17 << 20;
/// Maximum length of a body on the shared stream. A longer frame goes on another stream, so that it does not
/// delay others.
pub const SHARED_STREAM_BODY_BYTES_MAX: usize = 64 << 10;

/// A decoded frame, whose body is still encoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// Kind of message.
    pub kind: u8,
    /// Request id.
    pub request: u64,
    /// Body, as MessagePack.
    pub body: Bytes,
}

/// Why bytes are not a valid frame. Nothing after them can be read: close the connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The other side uses another format.
    #[error("frame version {0} is not spoken here (this program speaks {FRAME_VERSION})")]
    Version(u8),
    /// The body is longer than the limit.
    #[error("a frame of {length} bytes is over the limit of {limit}")]
    TooLong {
        /// Length according to the header.
        length: usize,
        /// The limit.
        limit: usize,
    },
    /// Reserved bytes are not zero, or the checksum is wrong.
    #[error("a frame is damaged")]
    Damaged,
}

/// Removes the next complete frame from `buffer`; `None` if more bytes are needed. The body shares the buffer's
/// memory.
pub fn take_frame(
    buffer: &mut (impl Buf + Deref<Target = [u8]>),
    body_bytes_max: usize,
) -> Result<Option<Frame>, FrameError> {
    if buffer.len() < HEADER_BYTES {
        return Ok(None);
    }
    let mut header = &buffer[..HEADER_BYTES];
    let length = header.get_u32_le() as usize;
    let version = header.get_u8();
    let kind = header.get_u8();
    let reserved = header.get_u16_le();
    let request = header.get_u64_le();
    let checksum = header.get_u32_le();
    if version != FRAME_VERSION {
        return Err(FrameError::Version(version));
    }
    if reserved != 0 {
        return Err(FrameError::Damaged);
    }
    if length > body_bytes_max {
        return Err(FrameError::TooLong { length, limit: body_bytes_max });
    }
    if buffer.len() < HEADER_BYTES + length {
        return Ok(None);
    }
    let mut bytes = buffer.copy_to_bytes(HEADER_BYTES + length);
    if frame_checksum(&bytes[..16], &bytes[HEADER_BYTES..]) != checksum {
        return Err(FrameError::Damaged);
    }
    bytes.advance(HEADER_BYTES);
    Ok(Some(Frame { kind, request, body: bytes }))
}

/// Appends a frame to `buffer`. `write_body` writes the body directly into the buffer.
///
/// # Panics
/// If the body is longer than [`BODY_BYTES_MAX`]. Callers only send what has passed the limits.
pub fn put_frame<E>(
    buffer: &mut BytesMut,
    kind: u8,
    request: u64,
    write_body: impl FnOnce(&mut bytes::buf::Writer<&mut BytesMut>) -> Result<(), E>,
) -> Result<(), E> {
    let start = buffer.len();
    buffer.put_bytes(0, HEADER_BYTES);
    let mut writer = buffer.writer();
    if let Err(error) = write_body(&mut writer) {
        buffer.truncate(start);
        return Err(error);
    }
    let length = buffer.len() - start - HEADER_BYTES;
    assert!(length <= BODY_BYTES_MAX, "a body of {length} bytes was made");
    let mut header = [0; 16];
    let mut fields = &mut header[..];
    fields.put_u32_le(u32::try_from(length).expect("the bound fits 32 bits"));
    fields.put_u8(FRAME_VERSION);
    fields.put_u8(kind);
    fields.put_u16_le(0);
    fields.put_u64_le(request);
    let checksum = frame_checksum(&header, &buffer[start + HEADER_BYTES..]);
    buffer[start..start + 16].copy_from_slice(&header);
    buffer[start + 16..start + HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
    Ok(())
}

fn frame_checksum(header: &[u8], body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(header), body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn frame(kind: u8, request: u64, body: &[u8]) -> BytesMut {
        let mut buffer = BytesMut::new();
        put_frame(&mut buffer, kind, request, |writer| std::io::Write::write_all(writer, body))
            .expect("writing to memory succeeds");
        buffer
    }

    #[test]
    fn the_layout_is_golden() {
        let bytes = frame(3, 0x0102, b"quoit");
        assert_eq!(&bytes[..16], [5, 0, 0, 0, 1, 3, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0]);
        assert_eq!(&bytes[HEADER_BYTES..], b"quoit");
        assert_eq!(bytes[16..20], frame_checksum(&bytes[..16], b"quoit").to_le_bytes());
    }

    #[test]
    fn a_huge_length_is_refused_from_the_header_alone() {
        let mut bytes = frame(3, 1, b"");
        bytes[..4].copy_from_slice(&u32::MAX.to_le_bytes());
        assert_eq!(
            take_frame(&mut bytes, BODY_BYTES_MAX),
            Err(FrameError::TooLong { length: u32::MAX as usize, limit: BODY_BYTES_MAX })
        );
    }

    proptest! {
        #[test]
        fn frames_are_read_from_pieces_of_any_size(
            frames in prop::collection::vec((any::<u8>(), any::<u64>(), prop::collection::vec(any::<u8>(), 0..200)), 0..20),
            piece in 1usize..50,
        ) {
            let mut wire = BytesMut::new();
            for (kind, request, body) in &frames {
                wire.extend_from_slice(&frame(*kind, *request, body));
            }
            let mut buffer = BytesMut::new();
            let mut taken = Vec::new();
            for chunk in wire.chunks(piece) {
                buffer.extend_from_slice(chunk);
                while let Some(frame) = take_frame(&mut buffer, BODY_BYTES_MAX).expect("intact") {
                    taken.push((frame.kind, frame.request, frame.body.to_vec()));
                }
            }
            prop_assert_eq!(taken, frames);
        }

        #[test]
        fn a_flipped_bit_never_yields_another_frame(
            body in prop::collection::vec(any::<u8>(), 0..60), at in any::<prop::sample::Index>(), bit in 0u8..8,
        ) {
            let mut bytes = frame(1, 7, &body);
            let at = at.index(bytes.len());
            bytes[at] ^= 1 << bit;
            // Either an error, or a wait for more bytes.
            prop_assert!(!matches!(take_frame(&mut bytes, BODY_BYTES_MAX), Ok(Some(_))));
        }

        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            let mut buffer = BytesMut::from(&bytes[..]);
            while let Ok(Some(_)) = take_frame(&mut buffer, BODY_BYTES_MAX) {}
        }
    }
}
