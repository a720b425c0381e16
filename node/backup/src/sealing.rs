//! The format of an object: a header, and numbered frames that are encrypted and authenticated one by one.
//!
//! ```text
//! "quoitbk" FORMAT SALT(32)   FRAME TAG(16)   FRAME TAG(16) ...   LAST-FRAME TAG(16)
//! ```
//!
//! This is the STREAM construction (Hoang, Reyhanitabar, Rogaway and Vizár, 2015) with AES-256-GCM. A frame's nonce is its
//! number and a mark for the last one, so frames cannot be reordered, and an object cannot be cut off. The random salt gives
//! each upload a key of its own, so no nonce is used twice. Only the last frame is shorter than [`FRAME_BYTES`]; it may be
//! empty. Without a key, frames are not encrypted, and a tag is a checksum.

use aws_lc_rs::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use xxhash_rust::xxh3::Xxh3Default;

use crate::error::BackupError;
use crate::key::Protection;

/// Number of content bytes in each frame but the last.
pub(crate) const FRAME_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;
/// Length of such a frame with its tag.
pub(crate) const SEALED_FRAME_BYTES: usize = FRAME_BYTES + TAG_BYTES;
const MAGIC: &[u8] = b"quoitbk";
const FORMAT: u8 = 1;
const SALT_BYTES: usize = 32;
const HEADER_BYTES: usize = MAGIC.len() + 1 + SALT_BYTES;

/// Receives the content of an object, piece by piece.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), BackupError>;

/// The length of the object for a content of this length.
pub(crate) fn sealed_bytes(bytes: u64) -> u64 {
    let frames = bytes / FRAME_BYTES as u64 + 1;
    bytes.saturating_add(HEADER_BYTES as u64 + frames * TAG_BYTES as u64)
}

/// Turns a content into an object.
pub(crate) struct Sealer(Frames);

impl Sealer {
    /// Begins the object with this path. Also returns its header.
    pub(crate) fn new(protection: &Protection, path: &str) -> (Self, Vec<u8>) {
        let mut salt = [0; SALT_BYTES];
        aws_lc_rs::rand::fill(&mut salt).expect("the system gives random numbers");
        let header = [MAGIC, &[FORMAT], &salt].concat();
        (Self(Frames::new(protection, path, &header)), header)
    }

    /// Seals the next frame in place. A frame with fewer than [`FRAME_BYTES`] bytes ends the object.
    pub(crate) fn seal(&mut self, frame: &mut Vec<u8>) {
        assert!(frame.len() <= FRAME_BYTES, "a frame has a limited length");
        let nonce = self.0.next_nonce(frame.len() < FRAME_BYTES);
        match &self.0.cipher {
            Some(cipher) => cipher
                .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), self.0.aad(), frame)
                .expect("a frame is short enough for AES-GCM"),
            None => frame.extend(self.0.checksum(nonce, frame)),
        }
    }
}

/// Turns an object, which arrives in pieces of any length, back into its content. Holds at most one frame.
///
/// A damaged frame becomes zeros, and the error comes at the end. So a restore can use the other frames.
pub(crate) struct Opener<'a> {
    protection: &'a Protection,
    path: &'a str,
    /// `None` until the header is complete.
    frames: Option<Frames>,
    buffer: Vec<u8>,
    has_damage: bool,
}

impl<'a> Opener<'a> {
    pub(crate) fn new(protection: &'a Protection, path: &'a str) -> Self {
        Self { protection, path, frames: None, buffer: Vec::new(), has_damage: false }
    }

    /// Takes the next piece, and passes on the frames that it completes.
    pub(crate) fn push(&mut self, mut piece: &[u8], sink: Sink<'_>) -> Result<(), BackupError> {
        while !piece.is_empty() {
            let wanted = if self.frames.is_some() { SEALED_FRAME_BYTES } else { HEADER_BYTES };
            let (taken, rest) = piece.split_at(piece.len().min(wanted - self.buffer.len()));
            self.buffer.extend_from_slice(taken);
            piece = rest;
            if self.buffer.len() == wanted {
                if self.frames.is_some() {
                    self.open(sink)?
                } else {
                    self.read_header()?
                }
                self.buffer.clear();
            }
        }
        Ok(())
    }

    /// Passes on the last frame. The content is whole only if this succeeds.
    pub(crate) fn finish(mut self, sink: Sink<'_>) -> Result<(), BackupError> {
        self.open(sink)?;
        if self.has_damage {
            return Err(self.damaged("it has changed since its upload, or its end is missing"));
        }
        Ok(())
    }

    fn read_header(&mut self) -> Result<(), BackupError> {
        match self.buffer.strip_prefix(MAGIC) {
            Some([FORMAT, ..]) => {}
            Some([format, ..]) if *format > FORMAT => {
                return Err(BackupError::Newer(self.path.to_owned()));
            }
            _ => return Err(self.damaged("it does not begin like an object of a backup")),
        }
        self.frames = Some(Frames::new(self.protection, self.path, &self.buffer));
        Ok(())
    }

    fn open(&mut self, sink: Sink<'_>) -> Result<(), BackupError> {
        let (Some(frames), Some(length)) =
            (&mut self.frames, self.buffer.len().checked_sub(TAG_BYTES))
        else {
            return Err(self.damaged("its end is missing"));
        };
        let nonce = frames.next_nonce(length < FRAME_BYTES);
        let is_intact = match &frames.cipher {
            Some(cipher) => {
                let nonce = Nonce::assume_unique_for_key(nonce);
                cipher.open_in_place(nonce, frames.aad(), &mut self.buffer).is_ok()
            }
            None => frames.checksum(nonce, &self.buffer[..length]) == self.buffer[length..],
        };
        if !is_intact {
            self.has_damage = true;
            self.buffer.fill(0);
        }
        sink(&self.buffer[..length])
    }

    fn damaged(&self, reason: &'static str) -> BackupError {
        BackupError::Damaged { object: self.path.to_owned(), reason }
    }
}

/// What sealing and opening the frames of one object have in common.
struct Frames {
    cipher: Option<LessSafeKey>,
    /// The header and the path, which each tag covers.
    context: Vec<u8>,
    count: u64,
}

impl Frames {
    fn new(protection: &Protection, path: &str, header: &[u8]) -> Self {
        let cipher = protection.cipher(&header[HEADER_BYTES - SALT_BYTES..], path);
        Self { cipher, context: [header, path.as_bytes()].concat(), count: 0 }
    }

    fn next_nonce(&mut self, is_last: bool) -> [u8; NONCE_LEN] {
        let mut nonce = [0; NONCE_LEN];
        nonce[..8].copy_from_slice(&self.count.to_be_bytes());
        nonce[NONCE_LEN - 1] = u8::from(is_last);
        self.count += 1;
        nonce
    }

    fn aad(&self) -> Aad<&[u8]> {
        Aad::from(&self.context[..])
    }

    fn checksum(&self, nonce: [u8; NONCE_LEN], frame: &[u8]) -> [u8; TAG_BYTES] {
        let mut hasher = Xxh3Default::new();
        [&self.context[..], &nonce, frame].into_iter().for_each(|bytes| hasher.update(bytes));
        hasher.digest128().to_be_bytes()
    }
}

/// The object for a content that is in memory.
pub(crate) fn seal(protection: &Protection, path: &str, content: &[u8]) -> Vec<u8> {
    let (mut sealer, mut object) = Sealer::new(protection, path);
    for start in (0..=content.len()).step_by(FRAME_BYTES) {
        let mut frame = content[start..content.len().min(start + FRAME_BYTES)].to_vec();
        sealer.seal(&mut frame);
        object.append(&mut frame);
    }
    object
}

/// The content of an object that is in memory.
pub(crate) fn open(
    protection: &Protection,
    path: &str,
    object: &[u8],
) -> Result<Vec<u8>, BackupError> {
    let (mut opener, mut content) = (Opener::new(protection, path), Vec::new());
    let mut sink = |piece: &[u8]| {
        content.extend_from_slice(piece);
        Ok(())
    };
    opener.push(object, &mut sink)?;
    opener.finish(&mut sink)?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const KEY: Protection = Protection::Key([1; 32]);

    #[test]
    fn an_object_that_another_implementation_has_sealed_opens() {
        let object = "71756f6974626b010202020202020202020202020202020202020202020202020202020202020202\
                      dd23d9622e7b5f42dc5d5f7242dcdbfc75bae3d7b1";
        let digits = |at| u8::from_str_radix(&object[at..at + 2], 16).expect("hexadecimal");
        let object: Vec<u8> = (0..object.len()).step_by(2).map(digits).collect();
        assert_eq!(open(&KEY, "a/b", &object).expect("intact"), b"quoit");
    }

    #[test]
    fn a_damaged_frame_becomes_zeros_and_the_later_ones_arrive() {
        let mut object = seal(&KEY, "a", &vec![1; FRAME_BYTES + 5]);
        object[HEADER_BYTES] ^= 1;
        let mut opener = Opener::new(&KEY, "a");
        let mut content = Vec::new();
        let mut sink = |piece: &[u8]| {
            content.extend_from_slice(piece);
            Ok(())
        };
        opener.push(&object, &mut sink).expect("the error comes at the end");
        assert!(opener.finish(&mut sink).is_err());
        assert!(content == [vec![0; FRAME_BYTES], vec![1; 5]].concat());
    }

    #[test]
    fn only_the_same_key_and_path_open_an_object() {
        let object = seal(&KEY, "a", b"the content");
        assert!(!object.windows(7).any(|window| window == b"content"));
        assert_ne!(object, seal(&KEY, "a", b"the content"), "each upload has its own salt");
        assert!(open(&KEY, "b", &object).is_err());
        assert!(open(&Protection::Key([2; 32]), "a", &object).is_err());
        assert!(open(&KEY, "a", &seal(&Protection::Plain, "a", b"the content")).is_err());
    }

    #[test]
    fn frames_cannot_be_swapped_or_left_out() {
        for protection in [KEY, Protection::Plain] {
            let object = seal(&protection, "a", &vec![7; 2 * FRAME_BYTES]);
            let (header, frames) = object.split_at(HEADER_BYTES);
            let frames: Vec<&[u8]> = frames.chunks(SEALED_FRAME_BYTES).collect();
            for order in [&[1, 0, 2][..], &[0, 1], &[0, 2], &[2], &[], &[0, 1, 2, 2]] {
                let body: Vec<u8> = order.iter().flat_map(|at| frames[*at]).copied().collect();
                assert!(open(&protection, "a", &[header, &body].concat()).is_err(), "{order:?}");
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn opening_reverses_sealing_and_notices_every_change(
            is_plain: bool,
            length in prop_oneof![0..100_usize, FRAME_BYTES - 1..FRAME_BYTES + 2],
            place: prop::sample::Index,
            flipped in 1..=u8::MAX,
        ) {
            let protection = if is_plain { Protection::Plain } else { KEY };
            let content = vec![flipped; length];
            let mut object = seal(&protection, "a", &content);
            prop_assert_eq!(object.len() as u64, sealed_bytes(length as u64));
            prop_assert!(open(&protection, "a", &object).is_ok_and(|opened| opened == content));
            let at = place.index(object.len());
            prop_assert!(open(&protection, "a", &object[..at]).is_err());
            object[at] ^= flipped;
            prop_assert!(open(&protection, "a", &object).is_err());
        }
    }
}
