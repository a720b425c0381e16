//! Converts a file to text: unpacks gzip, and converts to UTF-8 from the encoding that a byte order mark or the user names. Without
//! either, the bytes stay unchanged.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::read::MultiGzDecoder;

use crate::definitions::Definitions;
use crate::failure::CommandError;

/// Maximum number of bytes that are examined to determine the format of a file.
const SAMPLE_BYTES_MAX: usize = 64 << 10;

const GZIP: &[u8] = b"\x1f\x8b";

/// Input that can be moved to the thread that reads it.
pub(crate) type Input = Box<dyn Read + Send>;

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
    /// Whether the text was converted from another encoding: see [`is_damaged`].
    pub(crate) is_decoded: bool,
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
) -> io::Result<Text> {
    let (mut left_out, mut is_converted) = (Vec::new(), false);
    let mut input = Sampled::new(input, is_live)?;
    if input.sample().starts_with(GZIP) {
        input = Sampled::new(Box::new(MultiGzDecoder::new(input)), is_live)?;
        is_converted = true;
        left_out.push("the packing by gzip".to_owned());
    }
    let marked = Encoding::for_bom(input.sample());
    if let Some((_, mark_bytes)) = marked {
        input.taken += mark_bytes;
        left_out.push("the byte order mark".to_owned());
    }
    let encoding = marked.map(|(encoding, _)| encoding).or(encoding).filter(|it| *it != UTF_8);
    if let Some(known) = encoding {
        let decoded = DecodeReaderBytesBuilder::new().encoding(encoding).build(input);
        input = Sampled::new(Box::new(decoded), is_live)?;
        is_converted = true;
        left_out.push(format!("the encoding {}", known.name()));
    }
    Ok(Text {
        input,
        left_out,
        is_converted,
        is_decoded: encoding.is_some(),
        skipped_bytes: 0,
        skipped_lines: 0,
        definitions: None,
    })
}

/// Whether a part of a decoded text has the character that replaces invalid bytes. With it, two keys could become one.
pub(crate) fn is_damaged(text: &[u8]) -> bool {
    memchr::memmem::find(text, "\u{fffd}".as_bytes()).is_some()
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
    fn utf_16_is_read_by_its_byte_order_mark() {
        let text = "id,name\r\n1001,Zoë 👩\r\n1002,Зоя\r\n".repeat(9_000);
        for bytes in [
            utf16(&text, b"\xff\xfe", u16::to_le_bytes),
            utf16(&text, b"\xfe\xff", u16::to_be_bytes),
        ] {
            assert!(read(&bytes, None).as_ref() == Ok(&text), "{:?}", &bytes[..8]);
        }
    }

    #[test]
    fn a_byte_order_mark_has_priority_over_the_named_encoding() {
        assert_eq!(read(b"Zo\xeb\n", Some(WINDOWS_1252)).as_deref(), Ok("Zoë\n"));
        let marked = "\u{feff}Zoë\n".as_bytes();
        assert_eq!(read(marked, Some(WINDOWS_1252)).as_deref(), Ok("Zoë\n"));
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
