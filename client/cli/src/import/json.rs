//! Reads JSON in the forms that programs write: finds the keys of an object, and puts objects from an array or
//! from several lines on one line each.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Read};

use serde_json::error::Category;
use serde_json::value::RawValue;

use super::columns::KeyPair;
use super::malformed::Malformed;

/// Number of bytes of JSON that are converted at once.
const PIECE_BYTES: usize = 64 << 10;
/// Maximum exponent of a number that is written out. Numbers with greater exponents keep their form.
const EXPONENT_MAX: usize = 40;

const ENDS_LATER: &str =
    "it does not end on its line; `jq -c . FILE` writes each object on a line of its own";

pub(super) const NOT_UTF_8: &str =
    "it is not UTF-8; name the file's encoding, such as --encoding windows-1252";

/// Length of the text that the message about a syntax error shows, in characters.
const SHOWN_CHARACTERS_MAX: usize = 12;

type Object<'a> = BTreeMap<Cow<'a, str>, &'a RawValue>;

/// Returns the keys of an object: the values of the fields `key` and `sort`.
pub(crate) fn json_keys(
    record: &[u8],
    key: &str,
    sort: Option<&str>,
) -> Result<KeyPair, Malformed> {
    let object: Object<'_> = serde_json::from_slice(record).map_err(|error| {
        Malformed::Json(match std::str::from_utf8(record) {
            Err(_) => NOT_UTF_8.to_owned(),
            Ok(_) if error.classify() == Category::Eof => ENDS_LATER.to_owned(),
            Ok(text) => syntax_error(text, &error),
        })
    })?;
    let repeated = repeated_names(record);
    let find = |name: &str| {
        // The record is stored whole, so only a key can lose a value. Any repeated name counts that its path has, at any depth.
        let is_on_path = |it: &&String| format!(".{name}.").contains(&format!(".{it}."));
        if let Some(twice) = repeated.iter().find(is_on_path) {
            return Err(Malformed::RepeatedName(twice.clone()));
        }
        let raw = field(&object, name).ok_or_else(|| Malformed::MissingField(name.to_owned()))?;
        match raw.as_bytes().first() {
            Some(b'"') => serde_json::from_str::<String>(raw)
                .map(String::into_bytes)
                .map_err(|error| Malformed::Json(error.to_string())),
            Some(b'-' | b'0'..=b'9') => Ok(number_text(raw).into_owned().into_bytes()),
            _ => Err(Malformed::FieldKind(name.to_owned())),
        }
    };
    Ok((find(key)?, sort.map(find).transpose()?.unwrap_or_default()))
}

/// Returns the names that one object in a JSON text has twice, at any depth. Parsers keep only the last value of such a name.
pub(super) fn repeated_names(json: &[u8]) -> Vec<String> {
    let (mut open, mut names, mut string) = (Vec::new(), Vec::new(), &json[..0]);
    let mut bytes = json.iter().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'{' => open.push(at),
            b'}' => open.truncate(open.len().saturating_sub(1)),
            b'"' => {
                let mut is_escaped = false;
                let end = bytes.find(|(_, byte)| {
                    let is_end = !is_escaped && **byte == b'"';
                    is_escaped = !is_escaped && **byte == b'\\';
                    is_end
                });
                string = &json[at..=end.map_or(at, |(end, _)| end)];
            }
            b':' => {
                let name = serde_json::from_slice::<String>(std::mem::take(&mut string));
                names.extend(open.last().copied().zip(name.ok()));
            }
            _ => {}
        }
    }
    names.sort_unstable();
    names.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0].1.clone()).collect()
}

/// Describes a syntax error, and shows the text at its place. Leaves out the line number of the error: it is always 1,
/// because the parser sees only this line.
pub(super) fn syntax_error(record: &str, error: &serde_json::Error) -> String {
    let (text, column) = (error.to_string(), error.column().max(1));
    let what = text.split(" at line ").next().unwrap_or(&text);
    let rest = record.get(column - 1..).unwrap_or_default();
    let shown: String = rest.chars().take(SHOWN_CHARACTERS_MAX).collect();
    format!("{what} at column {column}, near {shown:?}")
}

/// Returns the field of this name. If there is none, the name is a path into inner objects, such as `user.id`.
fn field<'a>(object: &Object<'a>, name: &str) -> Option<&'a str> {
    if let Some(found) = object.get(name) {
        return Some(found.get());
    }
    name.match_indices('.').find_map(|(dot, _)| {
        let inner: Object<'a> = serde_json::from_str(object.get(&name[..dot])?.get()).ok()?;
        field(&inner, &name[dot + 1..])
    })
}

/// Returns a number as a key. The key keeps all digits, but does not depend on the program that wrote the
/// number: 1002.0 and 1.002e3 become 1002.
fn number_text(raw: &str) -> Cow<'_, str> {
    let (mantissa, exponent) = raw.split_once(['e', 'E']).unwrap_or((raw, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = exponent.trim_start_matches(['+', '-']);
    let Some(shift) = digits.parse().ok().filter(|&shift| shift <= EXPONENT_MAX) else {
        return raw.into();
    };
    let (sign, whole) = whole.strip_prefix('-').map_or(("", whole), |whole| ("-", whole));
    let (whole, fraction) = if exponent.starts_with('-') {
        let padded = format!("{}{whole}", "0".repeat(shift));
        let (whole, moved) = padded.split_at(padded.len() - shift);
        (whole.to_owned(), format!("{moved}{fraction}"))
    } else {
        let padded = format!("{fraction}{}", "0".repeat(shift.saturating_sub(fraction.len())));
        let (moved, fraction) = padded.split_at(shift);
        (format!("{whole}{moved}"), fraction.to_owned())
    };
    let whole = Some(whole.trim_start_matches('0')).filter(|whole| !whole.is_empty());
    let whole = whole.unwrap_or("0");
    if fraction.bytes().all(|digit| digit == b'0') {
        format!("{sign}{whole}").into()
    } else {
        format!("{sign}{whole}.{fraction}").into()
    }
}

/// Whether the text seems to be JSON: it begins with an object, or with an array of objects.
pub(crate) fn is_json(sample: &[u8]) -> bool {
    let Some((first, rest)) = sample.trim_ascii_start().split_first() else {
        return false;
    };
    let next = rest.trim_ascii_start().first();
    // Python prints its dictionaries with single quotes.
    matches!((first, next), (b'{', Some(b'"' | b'\'' | b'}')) | (b'[', Some(b'{')))
}

/// Whether [`JsonLines`] must convert the text: the first object is in an array, does not end on its
/// line, or is not alone on it.
pub(crate) fn needs_conversion(sample: &[u8]) -> bool {
    let text = sample.trim_ascii_start();
    let Some(end) = text.iter().position(|&byte| byte == b'\n') else {
        return text.starts_with(b"[");
    };
    let (mut layout, mut lines) = (Layout::default(), Vec::new());
    text[..end].iter().for_each(|&byte| layout.take(byte, &mut lines));
    let objects = lines.iter().filter(|&&byte| byte == b'\n').count();
    text.starts_with(b"[") || layout.depth > 0 || objects > 1
}

/// Converts JSON that is an array or has objects on several lines to one object on each line, as `jq -c` writes
/// it.
pub(crate) struct JsonLines<R> {
    input: R,
    piece: Vec<u8>,
    layout: Layout,
    lines: Vec<u8>,
    /// Number of bytes of `lines` that were read.
    taken: usize,
}

/// The state of the conversion before the next byte.
#[derive(Debug, Default)]
struct Layout {
    /// Whether the objects are elements of an array.
    in_array: bool,
    /// Number of open objects and arrays, without the array that contains all objects.
    depth: usize,
    in_string: bool,
    is_escaped: bool,
    /// Whether the current output line has any content.
    has_begun: bool,
    /// Whether the last byte that was not a space belongs to a number, a string or another word.
    after_word: bool,
    /// Whether spaces were left out after this byte.
    has_gap: bool,
}

impl Layout {
    fn take(&mut self, byte: u8, lines: &mut Vec<u8>) {
        if self.in_string {
            self.in_string = self.is_escaped || byte != b'"';
            self.is_escaped = !self.is_escaped && byte == b'\\';
            lines.push(byte);
            return;
        }
        let is_outside = self.depth == 0;
        match byte {
            b' ' | b'\t' | b'\r' | b'\n' if is_outside => self.end_line(lines),
            b' ' | b'\t' | b'\r' | b'\n' => self.has_gap = true,
            b'[' if is_outside && !self.in_array && !self.has_begun => self.in_array = true,
            b']' if is_outside && self.in_array => {
                self.end_line(lines);
                self.in_array = false;
            }
            b',' if is_outside && self.in_array => self.end_line(lines),
            _ => {
                // In correct JSON, no word follows another. Without the space, 10 01 would become the number 1001.
                let is_word = !b"{}[],:".contains(&byte);
                if self.has_gap && self.after_word && is_word {
                    lines.push(b' ');
                }
                (self.after_word, self.has_gap) = (is_word, false);
                lines.push(byte);
                self.has_begun = true;
                self.in_string = byte == b'"';
                match byte {
                    b'{' | b'[' => self.depth += 1,
                    b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                    _ => {}
                }
                if self.depth == 0 && !is_outside {
                    self.end_line(lines);
                }
            }
        }
    }

    fn end_line(&mut self, lines: &mut Vec<u8>) {
        if std::mem::take(&mut self.has_begun) {
            lines.push(b'\n');
        }
    }
}

impl<R: Read> JsonLines<R> {
    pub(crate) fn new(input: R) -> Self {
        let piece = vec![0; PIECE_BYTES];
        Self { input, piece, layout: Layout::default(), lines: Vec::new(), taken: 0 }
    }
}

impl<R: Read> Read for JsonLines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.taken == self.lines.len() {
            let read = self.input.read(&mut self.piece)?;
            if read == 0 && self.layout.in_array {
                let why = "the JSON array does not end: the file was cut off";
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, why));
            }
            if read == 0 {
                return Ok(0);
            }
            self.lines.clear();
            self.taken = 0;
            self.piece[..read].iter().for_each(|&byte| self.layout.take(byte, &mut self.lines));
        }
        let read = (&self.lines[self.taken..]).read(buffer)?;
        self.taken += read;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn lines(text: &str) -> Result<String, String> {
        let mut lines = String::new();
        let read = JsonLines::new(text.as_bytes()).read_to_string(&mut lines);
        read.map(|_| lines).map_err(|error| error.to_string())
    }

    #[test]
    fn each_object_becomes_one_line() {
        let one = "{\"id\":\"a, b\\\\\\\" ]\",\"x\":[1,{\"y\":2}]}\n";
        let pretty = "{\n  \"id\": \"a, b\\\\\\\" ]\",\r\n\t\"x\": [1, {\"y\": 2}]\n}";
        for text in [pretty.to_owned(), format!("[{pretty}]"), format!("\n[\n {pretty}\n]\n")] {
            assert_eq!(lines(&text).as_deref(), Ok(one), "{text}");
        }
        for (before, between, behind) in
            [("", "", ""), ("", "\n", "\n"), ("[", " , ", "]"), ("[", "][", "]")]
        {
            let text = format!("{before}{pretty}{between}{pretty}{behind}");
            assert_eq!(lines(&text), Ok(one.repeat(2)), "{text}");
        }
    }

    #[test]
    fn a_truncated_file_is_an_error() {
        assert!(lines("[{\"id\":1},\n").is_err());
        let cut = lines("{\n \"id\":1,").expect("it is read");
        assert_eq!(json_keys(cut.as_bytes(), "id", None), Err(Malformed::Json(ENDS_LATER.into())));
    }

    #[test]
    fn words_with_a_space_between_them_stay_wrong() {
        for object in ["{\n\"id\":10 01}", "{\n\"id\":1,\"x\":tr\nue}", "{\n\"id\":1,\"x\":- 1}"] {
            let line = lines(object).expect("it is read");
            assert!(matches!(json_keys(line.as_bytes(), "id", None), Err(Malformed::Json(_))));
        }
    }

    #[test]
    fn another_encoding_than_utf_8_is_named_as_the_cause() {
        let refused = json_keys(b"{\"id\":1,\"name\":\"Zo\xeb\"}", "id", None);
        assert_eq!(refused, Err(Malformed::Json(NOT_UTF_8.into())));
    }

    #[test]
    fn a_syntax_error_shows_the_text_at_its_place() {
        for (record, expected) in [
            ("{\"id\":1,\"x\":NaN}", "expected value at column 13, near \"NaN}\""),
            ("{'id':1}", "at column 2, near \"'id':1}\""),
            ("// written by hand", "at column 1, near \"// written b\""),
        ] {
            let refused = json_keys(record.as_bytes(), "id", None).expect_err("it is no JSON");
            assert!(refused.to_string().ends_with(expected), "{refused}");
        }
    }

    #[test]
    fn arrays_and_objects_on_several_lines_need_conversion() {
        for text in ["[{\"id\":1}]", "[\n", "{\n", "\n{\"id\":\n1}", "{} {}\n"] {
            assert!(needs_conversion(text.as_bytes()), "{text}");
        }
        for text in ["", "{\"id\":1}\n{\"id\":2}\n", "{\"id\":\"{\"}\n{", "{\"id\":1}"] {
            assert!(!needs_conversion(text.as_bytes()), "{text}");
        }
        assert!(is_json(b" {\"id\":1}") && is_json(b"[ {") && is_json(b"{}"));
        assert!(!is_json(b"{a},b") && !is_json(b"[1],2") && !is_json(b"") && !is_json(b"id,name"));
    }

    #[test]
    fn a_name_with_dots_is_a_path_unless_a_field_has_that_name() {
        let keys = |record: &str, name| {
            let (key, _) = json_keys(record.as_bytes(), name, None)?;
            Ok(String::from_utf8(key).expect("text"))
        };
        let nested = r#"{"user":{"id":1001,"a.b":{"c":"x"}},"name":"Zoe"}"#;
        assert_eq!(keys(nested, "user.id").as_deref(), Ok("1001"));
        assert_eq!(keys(nested, "user.a.b.c").as_deref(), Ok("x"));
        assert_eq!(keys(r#"{"user.id":2,"user":{"id":1}}"#, "user.id").as_deref(), Ok("2"));
        assert_eq!(keys(nested, "user.x"), Err(Malformed::MissingField("user.x".into())));
        assert_eq!(keys(nested, "user"), Err(Malformed::FieldKind("user".into())));
    }

    #[test]
    fn a_number_is_the_same_key_in_every_notation() {
        for (raw, key) in [
            ("1002", "1002"),
            ("1002.0", "1002"),
            ("1.002e3", "1002"),
            ("1.5E+16", "15000000000000000"),
            ("-20.00", "-20"),
            ("1200e-2", "12"),
            ("0.0", "0"),
            ("12.50", "12.50"),
            ("1.25e1", "12.5"),
            ("5e-3", "0.005"),
            ("1e400", "1e400"),
            ("12345678901234567890123", "12345678901234567890123"),
        ] {
            assert_eq!(number_text(raw), key, "{raw}");
        }
    }

    proptest! {
        #[test]
        fn no_input_panics(text in "[\\[\\]{}\",:\\\\ \n1eE.+-]{0,60}") {
            let _ = lines(&text);
            needs_conversion(text.as_bytes());
            let _ = json_keys(text.as_bytes(), "1.1", None);
        }
    }
}
