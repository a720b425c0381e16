//! Splits JSON into its objects, whatever its layout is: one object on each line, objects on several lines, an array of
//! objects, or the list `Items` in the output of `aws dynamodb scan`.
//!
//! The splitter follows only strings and brackets, and leaves the syntax of an object to the parser. It holds one object
//! at a time, so an array or a list may have any length.

use crate::import::malformed::Malformed;

/// Maximum length of an object without its indentation, in bytes. The JSON of the largest item has less than half of it.
pub(crate) const OBJECT_BYTES_MAX: usize = 8 << 20;

/// A part of the text.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    /// The line on which the part begins, from 1.
    pub(crate) line: u64,
    /// Number of bytes of the text since the part before.
    pub(crate) file_bytes: u64,
    pub(crate) content: Content,
}

/// What a [`Piece`] is. The texts have their line ends, but not their indentation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Object(Vec<u8>),
    /// An object with the list `Items`, without the elements of this list. They were pieces of their own.
    Page(Vec<u8>),
    Malformed(Malformed),
}

/// The state before the next byte.
#[derive(Debug)]
pub(crate) struct Splitter {
    /// Whether the elements of a list `Items` are pieces. In ordinary JSON, such a list may be a field of a record.
    opens_pages: bool,
    line: u64,
    previous: u8,
    file_bytes: u64,
    in_array: bool,
    /// The page whose list is being read.
    page: Option<Object>,
    object: Option<Object>,
    /// Whether the rest of the line is left out, because it is no object.
    is_skipping: bool,
    /// Whether the last object had only one line.
    has_lines: bool,
    pieces: Vec<Piece>,
}

/// An object that has not ended.
#[derive(Debug, Default)]
struct Object {
    line: u64,
    text: Vec<u8>,
    /// Number of open objects and arrays.
    depth: u64,
    in_string: bool,
    is_escaped: bool,
    is_page: bool,
    /// Whether the object was reported as too long. Its text is not kept then.
    is_too_long: bool,
}

impl Splitter {
    /// A splitter for a text that begins with this line of its file.
    pub(crate) fn new(line: u64, opens_pages: bool) -> Self {
        Self {
            opens_pages,
            line,
            previous: b'\n',
            file_bytes: 0,
            in_array: false,
            page: None,
            object: None,
            is_skipping: false,
            has_lines: false,
            pieces: Vec::new(),
        }
    }

    /// Takes the next bytes, and returns the pieces that end in them.
    pub(crate) fn take(&mut self, bytes: &[u8]) -> Vec<Piece> {
        for &byte in bytes {
            self.file_bytes += 1;
            if byte != b'\n' || self.previous != b'\r' {
                let plain = if byte == b'\r' { b'\n' } else { byte };
                match self.object.is_some() {
                    true => self.take_inside(plain),
                    false => self.take_between(plain),
                }
                self.line += u64::from(plain == b'\n');
            }
            self.previous = byte;
        }
        std::mem::take(&mut self.pieces)
    }

    /// Ends the text. Returns a malformed piece if it was cut off.
    pub(crate) fn finish(mut self) -> Option<Piece> {
        let open = self.object.as_ref().filter(|object| !object.is_too_long);
        let in_list = self.in_array || self.page.is_some();
        let line = open.map(|object| object.line).or(in_list.then_some(self.line))?;
        self.push(line, Content::Malformed(Malformed::CutOff));
        self.pieces.pop()
    }

    fn take_between(&mut self, byte: u8) {
        if self.is_skipping {
            self.is_skipping = byte != b'\n';
            return;
        }
        match byte {
            // Files that were joined have byte order marks in the middle, and some files end with padding.
            b' ' | b'\t' | b'\n' | b',' | 0xef | 0xbb | 0xbf | 0 | 0x1a => {}
            b'{' => {
                self.object = Some(Object {
                    line: self.line,
                    text: vec![byte],
                    depth: 1,
                    ..Object::default()
                });
            }
            b'[' if !self.in_array && self.page.is_none() => self.in_array = true,
            b']' if self.page.is_some() => {
                self.object = self.page.take();
                self.take_inside(byte);
            }
            b']' if self.in_array => self.in_array = false,
            _ => {
                let why = format!("it begins with '{}'", byte.escape_ascii());
                self.push(self.line, Content::Malformed(Malformed::Json(why)));
                self.is_skipping = true;
            }
        }
    }

    fn take_inside(&mut self, byte: u8) {
        if self.shows_break(byte) {
            // The next line is read by itself, so that one broken line does not take the rest of the file with it.
            if let Some(object) = self.object.take().filter(|object| !object.is_too_long) {
                let why = "a quote or a bracket in it is not closed".to_owned();
                self.push(object.line, Content::Malformed(Malformed::Json(why)));
            }
            return self.take_between(byte);
        }
        let may_open_page = self.opens_pages && self.page.is_none();
        let Some(object) = &mut self.object else { return };
        let opens_page = may_open_page && byte == b'[' && object.expects_items();
        object.take(byte);
        let line = object.line;
        if object.text.len() > OBJECT_BYTES_MAX {
            (object.text, object.is_too_long) = (Vec::new(), true);
            self.push(line, Content::Malformed(Malformed::TooLong { limit: OBJECT_BYTES_MAX }));
        } else if opens_page {
            object.is_page = true;
            self.page = self.object.take();
        }
        let ended = self.object.take_if(|object| object.depth == 0);
        if let Some(Object { text, is_page, is_too_long: false, .. }) = ended {
            self.has_lines = line == self.line;
            self.push(line, if is_page { Content::Page(text) } else { Content::Object(text) });
        }
    }

    /// Whether this byte shows that the open object is broken.
    fn shows_break(&self, byte: u8) -> bool {
        let Some(object) = &self.object else { return false };
        if object.in_string {
            return byte == b'\n';
        }
        let begins_line = byte == b'{' && matches!(self.previous, b'\n' | b'\r');
        let expects_value =
            || matches!(object.text.trim_ascii_end().last(), Some(b'[' | b',' | b':'));
        begins_line && ((self.has_lines && object.line + 1 == self.line) || !expects_value())
    }

    fn push(&mut self, line: u64, content: Content) {
        self.pieces.push(Piece { line, file_bytes: std::mem::take(&mut self.file_bytes), content });
    }
}

impl Object {
    fn take(&mut self, byte: u8) {
        if self.in_string {
            self.in_string = self.is_escaped || byte != b'"';
            self.is_escaped = !self.is_escaped && byte == b'\\';
        } else {
            match byte {
                b' ' | b'\t' if self.text.last().is_some_and(u8::is_ascii_whitespace) => return,
                b'"' => self.in_string = true,
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth -= 1,
                _ => {}
            }
        }
        if !self.is_too_long {
            self.text.push(byte);
        }
    }

    /// Whether the value of the field `Items` comes next. No attribute of an item is an array, so an array is a page's.
    fn expects_items(&self) -> bool {
        let name = || self.text.trim_ascii_end().strip_suffix(b":").map(<[u8]>::trim_ascii_end);
        self.depth == 1
            && !self.in_string
            && name().is_some_and(|name| name.ends_with(b"\"Items\""))
    }
}
