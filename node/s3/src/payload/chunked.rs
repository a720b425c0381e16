//! Decodes the content encoding `aws-chunked`, in constant memory:
//!
//! ```text
//! 5;chunk-signature=…␍␊hello␍␊0;chunk-signature=…␍␊x-amz-checksum-crc32:NhCmhg==␍␊x-amz-trailer-signature:…␍␊␍␊
//! ```
//!
//! The signatures and the trailer are optional.

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use quoit_signature::s3::ChunkSignatures;

use crate::error::{Code, Error};

/// Maximum length of a line that is not data, in bytes.
const LINE_BYTES_MAX: usize = 256;
/// Maximum number of lines in the trailer, empty ones included.
const TRAILER_LINES_MAX: usize = 8;
const TRAILER_SIGNATURE: &str = "x-amz-trailer-signature";

#[derive(Debug)]
pub(crate) struct Decoder {
    state: State,
    /// The part of a line that has arrived.
    line: Vec<u8>,
    /// `None` if the chunks are not signed, or if any signature is accepted.
    signatures: Option<ChunkSignatures>,
    /// The signature of the present chunk.
    signature: String,
    trailer: HeaderMap,
    /// Whether the trailer has lines that no signature has covered yet.
    is_trailer_open: bool,
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// Before the line with the size of a chunk.
    Size,
    /// Before this number of bytes of data.
    Data(u64),
    /// Before the end of the line that follows the data.
    AfterData,
    /// After the last chunk, and this number of lines.
    Trailer(usize),
}

impl Decoder {
    pub(crate) fn new(signatures: Option<ChunkSignatures>) -> Self {
        Self {
            state: State::Size,
            line: Vec::new(),
            signatures,
            signature: String::new(),
            trailer: HeaderMap::new(),
            is_trailer_open: false,
        }
    }

    /// Takes bytes from the beginning of `input`, and returns the next data among them; `None` if all input is taken.
    pub(crate) fn decode(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, Error> {
        while !input.is_empty() {
            if let State::Data(left) = self.state {
                let data =
                    input.split_to(usize::try_from(left).unwrap_or(usize::MAX).min(input.len()));
                self.signatures.iter_mut().for_each(|it| it.update(&data));
                let left = left - data.len() as u64;
                self.state = if left == 0 { State::AfterData } else { State::Data(left) };
                return Ok(Some(data));
            }
            let end = input.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n');
            self.line
                .extend(input.split_to(end.map_or(input.len().min(LINE_BYTES_MAX), |at| at + 1)));
            if self.line.len() >= LINE_BYTES_MAX {
                return Err(wrong("a line is too long"));
            } else if end.is_some() {
                self.end_line()?;
            }
        }
        Ok(None)
    }

    /// Ends the input, and returns the trailer.
    pub(crate) fn finish(mut self) -> Result<HeaderMap, Error> {
        if !matches!(self.state, State::Trailer(_)) {
            return Err(
                Code::IncompleteBody.with("The body in aws-chunked ends before its last chunk.")
            );
        }
        if !self.line.is_empty() {
            self.end_line()?;
        }
        if self.is_trailer_open && self.signatures.is_some() {
            Err(forged("the trailer"))
        } else {
            Ok(self.trailer)
        }
    }

    fn end_line(&mut self) -> Result<(), Error> {
        let line = String::from_utf8(std::mem::take(&mut self.line))
            .map_err(|_| wrong("a line is no text"))?;
        let line = line.trim_end_matches(['\r', '\n']);
        self.state = match self.state {
            State::Size => {
                let (size, signature) = line.split_once(";chunk-signature=").unwrap_or((line, ""));
                signature.clone_into(&mut self.signature);
                match u64::from_str_radix(size, 16)
                    .map_err(|_| wrong("a chunk does not begin with its size"))?
                {
                    0 => self.end_chunk().map(|()| State::Trailer(0))?,
                    size => State::Data(size),
                }
            }
            State::AfterData if line.is_empty() => self.end_chunk().map(|()| State::Size)?,
            State::AfterData | State::Data(_) => {
                return Err(wrong("a chunk is longer than its size"));
            }
            State::Trailer(TRAILER_LINES_MAX) => return Err(wrong("the trailer is too long")),
            State::Trailer(lines) => {
                self.add_to_trailer(line).map(|()| State::Trailer(lines + 1))?
            }
        };
        Ok(())
    }

    fn end_chunk(&mut self) -> Result<(), Error> {
        if self.signatures.as_mut().is_none_or(|it| it.end_chunk(&self.signature)) {
            Ok(())
        } else {
            Err(forged("a chunk"))
        }
    }

    fn add_to_trailer(&mut self, line: &str) -> Result<(), Error> {
        if line.is_empty() {
            return Ok(());
        }
        let field = line
            .split_once(':')
            .and_then(|(name, value)| Some((HeaderName::try_from(name).ok()?, value.trim())));
        let (name, value) = field.ok_or_else(|| wrong("a line of the trailer is no header"))?;
        self.is_trailer_open = name != TRAILER_SIGNATURE;
        if self.is_trailer_open {
            self.signatures
                .iter_mut()
                .for_each(|it| it.update(format!("{name}:{value}\n").as_bytes()));
            self.trailer.insert(
                name,
                HeaderValue::try_from(value)
                    .map_err(|_| wrong("a line of the trailer is no header"))?,
            );
        } else if self.signatures.as_mut().is_some_and(|it| !it.end_trailer(value)) {
            return Err(forged("the trailer"));
        }
        Ok(())
    }
}

fn wrong(cause: &str) -> Error {
    Code::InvalidRequest
        .with(format!("The body is not encoded in aws-chunked, as its head says: {cause}."))
}

fn forged(what: &str) -> Error {
    Code::SignatureDoesNotMatch
        .with(format!("The signature of {what} is missing or wrong. Nothing was stored."))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::decoding::decode_in_pieces;

    #[test]
    fn a_wrong_encoding_is_refused() {
        let code = |body: &[u8]| decode_in_pieces(body, 3).unwrap_err().code;
        for cut in [&b""[..], b"5\r\nhel", b"5\r\nhello\r\n", b"ffffffffffffffff\r\nhello"] {
            assert_eq!(code(cut), Code::IncompleteBody);
        }
        let endless = [&b"0\r\n"[..], &b"\r\n".repeat(99)].concat();
        for wrong in [
            &b"hello\r\n"[..],
            b"4\r\nhello\r\n0\r\n",
            b"-1\r\n",
            &[b'1'; 999],
            b"0\r\nno colon\r\n",
            &endless,
        ] {
            assert_eq!(code(wrong), Code::InvalidRequest);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(61), ..ProptestConfig::default() })]

        #[test]
        fn chunks_are_decoded_however_they_arrive(chunks in vec(vec(any::<u8>(), 1..400), 0..5), piece in 1..500_usize) {
            let encode = |chunk: &Vec<u8>| [format!("{:x};chunk-signature=ab\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat();
            let body = [Vec::from_iter(chunks.iter().flat_map(encode)), b"0\r\nX-Amz-Checksum-Crc32: AAAA\r\n\r\n".to_vec()].concat();
            let (data, trailer) = decode_in_pieces(&body, piece).unwrap();
            prop_assert_eq!((data, trailer["x-amz-checksum-crc32"].as_bytes()), (chunks.concat(), &b"AAAA"[..]));
        }
    }
}
