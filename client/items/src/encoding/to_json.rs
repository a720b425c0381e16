//! Writes the stored form of an item as DynamoDB JSON, without allocating its names and strings.

use serde::Serialize;

use super::items::FORMAT;
use super::{DecodeError, Reader};
use crate::limits::ITEM_BYTES_MAX;
use crate::value::check_name;
use crate::{AttributeType, Item};

impl Item {
    /// Appends what [`Item::decode`] and [`Item::to_json`] would give, and returns [`Item::size_bytes`]. After an error, `out` may
    /// have a part of the item.
    pub fn write_stored_as_json(stored: &[u8], out: &mut Vec<u8>) -> Result<usize, DecodeError> {
        let mut reader = Reader::new(stored, FORMAT, ITEM_BYTES_MAX)?;
        let mut previous = "";
        out.push(b'{');
        for position in 0..reader.count()? {
            let name = reader.text()?;
            if name <= previous || check_name(name).is_err() {
                return Err(DecodeError::Malformed);
            }
            previous = name;
            if position > 0 {
                out.push(b',');
            }
            put_text(out, name);
            out.push(b':');
            if let Some(rest) = reader.rest.strip_prefix(&[AttributeType::String as u8]) {
                reader.rest = rest;
                out.extend_from_slice(br#"{"S":"#);
                put_text(out, reader.text()?);
                out.push(b'}');
            } else {
                put_json(out, &reader.value(1)?);
            }
        }
        out.push(b'}');
        let size_bytes = ITEM_BYTES_MAX - reader.allowed_bytes;
        reader.finish()?;
        Ok(size_bytes)
    }
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    // Without an early exit, the compiler tests many bytes at once.
    let needs_escape =
        text.bytes().fold(false, |any, it| any | (it < b' ') | (it == b'"') | (it == b'\\'));
    if needs_escape {
        return put_json(out, &text);
    }
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

fn put_json(out: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(out, value).expect("values always encode into memory");
}
