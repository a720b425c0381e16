//! The canonical form of a request, on which the client and the server must agree byte for byte.

use aws_lc_rs::digest::{SHA256, digest};
use http::request::Parts;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use crate::s3::SIGNATURE_PARAMETER;
use crate::{ALGORITHM, StringToSign};

/// The bytes that are written with `%`: all but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Size of a typical canonical request, in bytes.
const USUAL_BYTES: usize = 512;

/// What a signature covers beside the body. `signed_headers` are distinct names in lower case, separated by `;`.
pub(crate) struct Covered<'a> {
    pub(crate) head: &'a Parts,
    pub(crate) signed_headers: &'a str,
    pub(crate) time: &'a str,
    pub(crate) scope: &'a str,
    pub(crate) service: &'a str,
    /// Whether the signature is a parameter of the query.
    pub(crate) is_presigned: bool,
}

impl Covered<'_> {
    pub(crate) fn string_to_sign(&self, body: &[u8]) -> StringToSign {
        self.string_to_sign_of(&hexadecimal(digest(&SHA256, body).as_ref()))
    }

    /// `payload` is the hash of the body in hexadecimal digits, or a word in its place.
    pub(crate) fn string_to_sign_of(&self, payload: &[u8]) -> StringToSign {
        let mut text = self.request(payload);
        let hash = hexadecimal(digest(&SHA256, &text).as_ref());
        text.clear();
        for line in [ALGORITHM, self.time, self.scope] {
            text.extend_from_slice(line.as_bytes());
            text.push(b'\n');
        }
        text.extend_from_slice(&hash);
        StringToSign(text)
    }

    fn request(&self, payload: &[u8]) -> Vec<u8> {
        let mut text = Vec::with_capacity(USUAL_BYTES);
        text.extend_from_slice(self.head.method.as_str().as_bytes());
        text.push(b'\n');
        match self.service {
            "s3" => write_object_path(&mut text, self.head.uri.path()),
            _ => write_path(&mut text, self.head.uri.path()),
        }
        text.push(b'\n');
        let query = self.head.uri.query().unwrap_or_default();
        match self.service {
            // S3 reads a plus sign as a space.
            "s3" => write_query(&mut text, &query.replace('+', " "), self.is_presigned),
            _ => write_query(&mut text, query, false),
        }
        text.push(b'\n');
        for name in self.signed_headers.split(';') {
            text.extend_from_slice(name.as_bytes());
            text.push(b':');
            for (at, value) in self.head.headers.get_all(name).iter().enumerate() {
                text.extend((at > 0).then_some(b','));
                write_header_value(&mut text, value.as_bytes());
            }
            text.push(b'\n');
        }
        text.push(b'\n');
        text.extend_from_slice(self.signed_headers.as_bytes());
        text.push(b'\n');
        text.extend_from_slice(payload);
        text
    }
}

/// Writes a path without empty segments, `.` and `..`. The path is escaped already, and is escaped a second time.
fn write_path(text: &mut Vec<u8>, path: &str) {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    for segment in &segments {
        text.push(b'/');
        text.extend(percent_encode(segment.as_bytes(), ESCAPED).flat_map(str::bytes));
    }
    text.extend((segments.is_empty() || path.ends_with('/')).then_some(b'/'));
}

/// Writes a path of S3. It is the name of an object, so all its segments count, and it is escaped only once.
fn write_object_path(text: &mut Vec<u8>, path: &str) {
    let segments: Vec<_> = path.split('/').map(escaped_once).collect();
    text.extend_from_slice(segments.join("/").as_bytes());
}

fn write_query(text: &mut Vec<u8>, query: &str, is_presigned: bool) {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let mut pairs: Vec<_> =
        pairs.map(|(name, value)| [escaped_once(name), escaped_once(value)]).collect();
    pairs.retain(|[name, _]| !is_presigned || name != SIGNATURE_PARAMETER);
    pairs.sort_unstable();
    for (at, pair) in pairs.iter().enumerate() {
        text.extend((at > 0).then_some(b'&'));
        text.extend_from_slice(pair.join("=").as_bytes());
    }
}

fn escaped_once(part: &str) -> String {
    percent_encode(&percent_decode_str(part).collect::<Vec<_>>(), ESCAPED).collect()
}

/// Writes the words of a value with one space between them.
fn write_header_value(text: &mut Vec<u8>, value: &[u8]) {
    let words = value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    for (at, word) in words.enumerate() {
        text.extend((at > 0).then_some(b' '));
        text.extend_from_slice(word);
    }
}

/// The digits of a hash of up to 32 bytes, in lower case.
pub(crate) fn hexadecimal(hash: &[u8]) -> [u8; 64] {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = [0; 64];
    for (pair, byte) in text.chunks_exact_mut(2).zip(hash) {
        pair[0] = DIGITS[usize::from(byte >> 4)];
        pair[1] = DIGITS[usize::from(byte & 15)];
    }
    text
}
