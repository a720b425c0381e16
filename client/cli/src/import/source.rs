//! Converts a file to text: unpacks gzip, converts UTF-16 and other encodings to UTF-8, and removes the byte
//! order mark. A file that does not consist of lines of text is refused, with a command that converts it. Text
//! in UTF-8 or in an unknown encoding stays unchanged.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};
use flate2::read::MultiGzDecoder;

use super::binary::is_binary;
use super::unsupported::{self, UnsupportedFormat};
use crate::definitions::Definitions;
use crate::failure::CommandError;

/// Maximum number of bytes that are examined to determine the format of a file.
const SAMPLE_BYTES_MAX: usize = 64 << 10;
/// Number of bytes that are decoded at once.
const PIECE_BYTES: usize = 64 << 10;
/// Minimum number of NUL bytes in a text that is recognised as UTF-16 without a byte order mark.
const NULS_OF_UTF16_MIN: usize = 3;

const GZIP: &[u8] = b"\x1f\x8b";

/// Input that can be moved to the thread that reads it.
pub(crate) type Input = Box<dyn Read + Send>;

/// Why a file cannot be converted to text. Nothing was stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SourceError {
    /// The file cannot be read, or its packing or its encoding is broken.
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The file holds no lines of text.
    #[error("it is {0}")]
    UnsupportedFormat(UnsupportedFormat),
}

/// An input whose first bytes can be examined before it is read.
pub(crate) struct Sampled {
    sample: Vec<u8>,
    /// Number of bytes of the sample that were read or skipped.
    taken: usize,
    /// Whether the sample is the whole input.
    is_whole: bool,
    rest: Input,
}

impl Sampled {
    /// Reads the sample. If the input is live, such as a pipe, one line or the beginning of a packed text is enough,
    /// because more may not come soon.
    fn new(mut rest: Input, is_live: bool) -> io::Result<Self> {
        let (mut sample, mut length, mut is_whole) = (vec![0; SAMPLE_BYTES_MAX], 0, false);
        let is_enough = |sample: &[u8]| sample.contains(&b'\n') || sample.starts_with(GZIP);
        while length < sample.len() && !(is_live && is_enough(&sample[..length])) {
            match rest.read(&mut sample[length..]) {
                Ok(0) => {
                    is_whole = true;
                    break;
                }
                Ok(read) => length += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        sample.truncate(length);
        Ok(Self { sample, taken: 0, is_whole, rest })
    }

    /// Returns the part of the sample that has not been read yet.
    pub(crate) fn sample(&self) -> &[u8] {
        &self.sample[self.taken..]
    }

    /// Whether the sample is the whole input.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// Leaves out lines, and takes a new sample. Returns the rest and the number of bytes that were left out; `None` if
    /// the input has fewer lines.
    pub(crate) fn skip_lines(
        self,
        count: u32,
        line_end: u8,
        is_live: bool,
    ) -> io::Result<Option<(Self, u64)>> {
        let (mut rest, mut bytes) = (BufReader::with_capacity(SAMPLE_BYTES_MAX, self), 0);
        for _ in 0..count {
            match rest.skip_until(line_end)? {
                0 => return Ok(None),
                length => bytes += length as u64,
            }
        }
        Ok(Some((Self::new(Box::new(rest), is_live)?, bytes)))
    }

    /// Takes the first line with its line feed, or its first `bytes_max` bytes, and takes a new sample.
    pub(crate) fn take_line(self, bytes_max: usize, is_live: bool) -> io::Result<(Vec<u8>, Self)> {
        let (mut rest, mut line) = (BufReader::with_capacity(SAMPLE_BYTES_MAX, self), Vec::new());
        rest.by_ref().take(bytes_max as u64).read_until(b'\n', &mut line)?;
        Ok((line, Self::new(Box::new(rest), is_live)?))
    }
}

impl Read for Sampled {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.taken < self.sample.len() {
            let read = (&self.sample[self.taken..]).read(buffer)?;
            self.taken += read;
            return Ok(read);
        }
        // Do not read a terminal again after its end (Ctrl-D): it would wait for more input.
        if self.is_whole { Ok(0) } else { self.rest.read(buffer) }
    }
}

/// Opens the file, and returns its length if it has one.
pub(crate) fn open(path: &Path) -> Result<(Input, Option<u64>), CommandError> {
    if path == Path::new("-") {
        return Ok((Box::new(io::stdin()), None));
    }
    let unreadable = |error| unreadable(path, &error);
    let file = File::open(path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    if metadata.is_dir() {
        return Err(unreadable(io::ErrorKind::IsADirectory.into()));
    }
    if !metadata.is_file() {
        return Ok((Box::new(file), None));
    }
    let length = metadata.len();
    Ok((Box::new(WholeFile { file, bytes_left: length }), Some(length)))
}

/// A file whose end is an error if the file has become shorter since it was opened. Otherwise nobody would notice
/// that rows are missing.
struct WholeFile {
    file: File,
    /// Number of bytes that the file still has, if it has not changed.
    bytes_left: u64,
}

impl Read for WholeFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buffer)?;
        if read == 0 && !buffer.is_empty() && self.bytes_left > 0 {
            return Err(io::Error::other("it has become shorter since the import began"));
        }
        self.bytes_left = self.bytes_left.saturating_sub(read as u64);
        Ok(read)
    }
}

/// The error for a file that cannot be opened or read.
pub(super) fn unreadable(path: &Path, error: &io::Error) -> CommandError {
    CommandError::BadInput(format!("{} cannot be read: {error}", path.display()))
}

/// A file's text.
pub(crate) struct Text {
    /// The text, in UTF-8 if its encoding is known.
    pub(crate) input: Sampled,
    /// The parts of the file that an export does not return, such as "the byte order mark".
    pub(crate) left_out: Vec<String>,
    /// Whether the input has another length than the file.
    pub(crate) is_converted: bool,
    /// Whether the bytes are not text in any encoding. Then `input` has them unchanged.
    pub(crate) is_binary: bool,
    /// Length of the lines that were left out before `input`, in bytes.
    pub(crate) skipped_bytes: u64,
    /// Number of these lines.
    pub(crate) skipped_lines: u32,
    /// The options, the feed and the indexes that the first line of an export has named.
    pub(crate) definitions: Option<Definitions>,
}

/// Converts the bytes of a file to text. A byte order mark has priority over `encoding`.
pub(crate) fn text(
    input: Input,
    is_live: bool,
    encoding: Option<&'static Encoding>,
) -> Result<Text, SourceError> {
    let (mut left_out, mut is_converted) = (Vec::new(), false);
    let mut input = Sampled::new(input, is_live)?;
    if input.sample().starts_with(GZIP) {
        input = Sampled::new(Box::new(MultiGzDecoder::new(input)), is_live)?;
        is_converted = true;
        left_out.push("the packing by gzip".to_owned());
    }
    if let Some(unsupported) = unsupported::of_bytes(input.sample()) {
        return Err(SourceError::UnsupportedFormat(unsupported));
    }
    let marked = Encoding::for_bom(input.sample());
    if let Some((_, mark_bytes)) = marked {
        input.taken += mark_bytes;
        left_out.push("the byte order mark".to_owned());
    }
    let known = marked.map(|(encoding, _)| encoding).or(encoding);
    let guessed = utf16_without_mark(input.sample());
    let is_binary = known.is_none() && is_binary(input.sample(), guessed);
    let known = known.or(if is_binary { None } else { guessed });
    if let Some(encoding) = known.filter(|&encoding| encoding != UTF_8) {
        input = Sampled::new(Box::new(Decoding::new(input, encoding)), is_live)?;
        is_converted = true;
        left_out.push(format!("the encoding {}", encoding.name()));
    }
    if let Some(unsupported) = unsupported::of_text(input.sample()) {
        return Err(SourceError::UnsupportedFormat(unsupported));
    }
    Ok(Text {
        input,
        left_out,
        is_converted,
        is_binary,
        skipped_bytes: 0,
        skipped_lines: 0,
        definitions: None,
    })
}

/// Recognises UTF-16 without a byte order mark. In such a text one byte of each ASCII character is NUL, nearly
/// always the same one of the two. A text in another encoding that merely contains some NUL bytes has more
/// pairs of ASCII characters than NUL bytes.
fn utf16_without_mark(sample: &[u8]) -> Option<&'static Encoding> {
    let (pairs, _) = sample.as_chunks::<2>();
    let count = |wanted: fn(&[u8; 2]) -> bool| pairs.iter().filter(|pair| wanted(pair)).count();
    let is_text = |byte: &u8| matches!(byte, b'\t' | b'\n' | b'\r' | b' '..=b'~');
    let big_endian = count(|pair| pair[0] == 0);
    let little_endian = count(|pair| pair[1] == 0);
    let ascii = pairs.iter().filter(|pair| pair.iter().all(is_text)).count();
    let nuls_min = NULS_OF_UTF16_MIN.max(ascii + 1);
    if little_endian >= nuls_min && little_endian > 10 * big_endian {
        Some(UTF_16LE)
    } else if big_endian >= nuls_min && big_endian > 10 * little_endian {
        Some(UTF_16BE)
    } else {
        None
    }
}

/// Reads text in any encoding as UTF-8.
struct Decoding {
    input: Sampled,
    encoding: &'static Encoding,
    decoder: encoding_rs::Decoder,
    piece: Vec<u8>,
    text: Vec<u8>,
    /// Number of bytes of `text` that were read.
    taken: usize,
    state: DecodingState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DecodingState {
    Reading,
    /// The whole input was decoded.
    Ended,
    /// The bytes after `text` are not valid in the encoding.
    Broken,
}

impl Decoding {
    fn new(input: Sampled, encoding: &'static Encoding) -> Self {
        Self {
            input,
            encoding,
            decoder: encoding.new_decoder_without_bom_handling(),
            piece: vec![0; PIECE_BYTES],
            text: Vec::new(),
            taken: 0,
            state: DecodingState::Reading,
        }
    }

    /// Decodes the next piece.
    fn fill(&mut self) -> io::Result<()> {
        let read = self.input.read(&mut self.piece)?;
        let is_last = read == 0;
        let longest = self.decoder.max_utf8_buffer_length_without_replacement(read);
        self.text.resize(longest.ok_or(io::ErrorKind::OutOfMemory)?, 0);
        self.taken = 0;
        let piece = &self.piece[..read];
        let (result, _, written) =
            self.decoder.decode_to_utf8_without_replacement(piece, &mut self.text, is_last);
        self.text.truncate(written);
        self.state = match result {
            DecoderResult::InputEmpty if is_last => DecodingState::Ended,
            DecoderResult::InputEmpty => DecodingState::Reading,
            DecoderResult::Malformed(..) | DecoderResult::OutputFull => DecodingState::Broken,
        };
        Ok(())
    }
}

impl Read for Decoding {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.taken == self.text.len() {
            match self.state {
                DecodingState::Reading => self.fill()?,
                DecodingState::Ended => return Ok(0),
                DecodingState::Broken => {
                    let name = self.encoding.name();
                    let why =
                        format!("what follows is not {name}; name its encoding with --encoding");
                    return Err(io::Error::new(io::ErrorKind::InvalidData, why));
                }
            }
        }
        let read = (&self.text[self.taken..]).read(buffer)?;
        self.taken += read;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    use encoding_rs::WINDOWS_1252;
    use flate2::write::GzEncoder;

    fn read(bytes: &[u8], encoding: Option<&'static Encoding>) -> Result<String, String> {
        let input = Box::new(io::Cursor::new(bytes.to_vec()));
        let mut text = text(input, false, encoding).map_err(|error| error.to_string())?;
        let mut all = String::new();
        text.input.read_to_string(&mut all).map_err(|error| error.to_string())?;
        Ok(all)
    }

    fn utf16(text: &str, mark: &[u8], to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        [mark, &text.encode_utf16().flat_map(to_bytes).collect::<Vec<_>>()].concat()
    }

    #[test]
    fn utf_16_is_read_with_and_without_a_byte_order_mark() {
        let text = "id,name\r\n1001,Zoë 👩\r\n1002,Зоя\r\n".repeat(9_000);
        for bytes in [
            utf16(&text, b"\xff\xfe", u16::to_le_bytes),
            utf16(&text, b"\xfe\xff", u16::to_be_bytes),
            utf16(&text, b"", u16::to_le_bytes),
            utf16(&text, b"", u16::to_be_bytes),
        ] {
            assert!(read(&bytes, None).as_ref() == Ok(&text), "{:?}", &bytes[..8]);
        }
    }

    #[test]
    fn a_nul_in_a_text_does_not_make_it_utf_16() {
        for line in ["1001,Zoe\0\n", "1001,Zoe\0\0\0\0\n", "12,Ann\0\n", "1,Ann\0\0\n", "a\n"] {
            let text = line.repeat(5);
            assert_eq!(read(text.as_bytes(), None).as_ref(), Ok(&text));
        }
    }

    #[test]
    fn a_byte_order_mark_has_priority_over_the_named_encoding() {
        assert_eq!(read(b"Zo\xeb\n", Some(WINDOWS_1252)).as_deref(), Ok("Zoë\n"));
        let marked = "\u{feff}Zoë\n".as_bytes();
        assert_eq!(read(marked, Some(WINDOWS_1252)).as_deref(), Ok("Zoë\n"));
    }

    #[test]
    fn bytes_that_are_not_in_the_encoding_are_an_error_and_not_a_replacement_character() {
        let half = utf16("1001,Zoe\r\n", b"\xff\xfe", u16::to_le_bytes);
        let why = read(&half[..half.len() - 1], None).expect_err("half a character");
        assert!(why.contains("not UTF-16LE"), "{why}");
    }

    #[test]
    fn gzip_is_unpacked_and_a_truncated_file_is_an_error() {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        let text: String = (0..40_000).map(|number| format!("{number},x\n")).collect();
        encoder.write_all(text.as_bytes()).expect("memory");
        let mut packed = encoder.finish().expect("memory");
        let twice = [packed.clone(), packed.clone()].concat();
        assert!(read(&packed, None).as_ref() == Ok(&text));
        assert!(read(&twice, None) == Ok(text.repeat(2)), "members follow each other");
        packed.truncate(packed.len() / 2);
        assert!(read(&packed, None).is_err());
    }

    /// The part of a live input that has not arrived yet.
    struct Outstanding;

    impl Read for Outstanding {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("this read would wait"))
        }
    }

    #[test]
    fn the_first_lines_of_a_live_packed_input_do_not_wait_for_more() {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(b"1001,Zoe\n").expect("memory");
        let packed = encoder.finish().expect("memory");
        let input = Box::new(io::Cursor::new(packed).chain(Outstanding));
        let text = text(input, true, None).expect("a line is there");
        assert_eq!(text.input.sample(), b"1001,Zoe\n");
    }

    #[test]
    fn a_file_that_becomes_shorter_is_an_error() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("a.csv");
        std::fs::write(&path, "1001,Zoe\n1002,Anna\n").expect("writes");
        let (mut input, length) = open(&path).expect("opens");
        assert_eq!(length, Some(19));
        let file = File::options().write(true).open(&path).expect("opens");
        file.set_len(9).expect("cuts");
        let error = input.read_to_end(&mut Vec::new()).expect_err("a line is gone");
        assert!(error.to_string().contains("shorter"), "{error}");
    }
}
