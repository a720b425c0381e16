//! Documents in JSON. `serde_json` skips raw values without recursion, and leaves the digits of numbers as they are.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::Deserializer as _;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::{FieldValue, Member, NoEntry, number};

/// Calls `visit` with each value of an object or an array. `None` unless the bytes are exactly one of these.
pub(super) fn visit_members<'a>(
    bytes: &'a [u8],
    visit: &mut dyn FnMut(Member<'_>, &'a [u8]),
) -> Option<()> {
    let mut input = serde_json::Deserializer::from_str(str::from_utf8(bytes).ok()?);
    input.deserialize_any(Members(visit)).ok()?;
    input.end().ok()
}

/// A valid JSON value as the key of an index.
pub(super) fn field(bytes: &[u8]) -> Result<FieldValue, NoEntry> {
    let text = str::from_utf8(bytes).map_err(|_| NoEntry::WrongType)?;
    match bytes.first() {
        Some(b'"') => string(text).map(|it| it.into_owned().into()).ok_or(NoEntry::WrongType),
        Some(b'-' | b'0'..=b'9') => number(text),
        _ => Err(NoEntry::WrongType),
    }
}

pub(super) fn put_object<T>(
    members: &BTreeMap<String, T>,
    put_value: impl Fn(&T, &mut Vec<u8>),
    out: &mut Vec<u8>,
) {
    out.push(b'{');
    for (at, (name, value)) in members.iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        serde_json::to_writer(&mut *out, name).expect("a string always encodes into memory");
        out.push(b':');
        put_value(value, out);
    }
    out.push(b'}');
}

/// The content of a valid JSON string. `None` if it has half of a surrogate pair, which JSON allows and Unicode does not.
fn string(quoted: &str) -> Option<Cow<'_, str>> {
    match quoted.contains('\\') {
        true => serde_json::from_str::<String>(quoted).ok().map(Cow::Owned),
        false => quoted.strip_prefix('"')?.strip_suffix('"').map(Cow::Borrowed),
    }
}

struct Members<'v, 'a>(&'v mut dyn FnMut(Member<'_>, &'a [u8]));

impl<'a> Visitor<'a> for Members<'_, 'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut object: A) -> Result<(), A::Error> {
        // Names are raw too. Otherwise it would depend on the pointers whether a document is valid.
        while let Some((name, value)) = object.next_entry::<&RawValue, &'a RawValue>()? {
            if let Some(name) = string(name.get()) {
                self.0(Member::Name(&name), value.get().as_bytes());
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut array: A) -> Result<(), A::Error> {
        let mut position = 0;
        while let Some(value) = array.next_element::<&'a RawValue>()? {
            self.0(Member::Position(position), value.get().as_bytes());
            position += 1;
        }
        Ok(())
    }
}
