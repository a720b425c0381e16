//! JSON pointers (RFC 6901) into a **document**: a value that is one object or array in JSON or MessagePack.
//!
//! The first byte tells the two formats apart. A document is never decoded into a tree. One pass checks it and finds the members
//! that the pointers begin with, and only these are read again. So recursion and memory follow the pointers, whatever the value is.
//! Of several members with one name the last counts, as in most parsers.

mod json;
mod message_pack;

use std::collections::BTreeMap;

use super::{FieldValue, NoEntry};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The parts of a document that some pointers lead to.
#[derive(Debug, Clone)]
pub(super) struct Document<'a> {
    format: Format,
    root: Part<'a>,
}

#[derive(Debug, Clone, Copy)]
enum Format {
    Json,
    MessagePack,
}

/// A place that a pointer leads to or passes.
#[derive(Debug, Clone, Default)]
struct Part<'a> {
    /// The encoded value at this place, if the document has one.
    bytes: Option<&'a [u8]>,
    members: BTreeMap<String, Self>,
}

/// How an object or an array names one of its values.
enum Member<'a> {
    Name(&'a str),
    Position(usize),
}

impl<'a> Document<'a> {
    /// Finds the parts at these pointers. `None` if the value is no document.
    pub(super) fn read<'p>(
        value: &'a [u8],
        pointers: impl Iterator<Item = &'p str>,
    ) -> Option<Self> {
        let (format, bytes) = match value.first() {
            Some(first) if message_pack::begins_container(*first) => (Format::MessagePack, value),
            _ => (Format::Json, value.strip_prefix(BYTE_ORDER_MARK).unwrap_or(value)),
        };
        let mut root = Part::default();
        for pointer in pointers {
            root.insert(pointer);
        }
        root.fill(bytes, format)?;
        Some(Self { format, root })
    }

    /// Whether the document was read for this pointer.
    pub(super) fn covers(&self, pointer: &str) -> bool {
        self.part(pointer).is_some()
    }

    /// The value at a pointer, as the key of an index.
    pub(super) fn field(&self, pointer: &str) -> Result<FieldValue, NoEntry> {
        let bytes = self.part(pointer).and_then(|part| part.bytes).ok_or(NoEntry::MissingField)?;
        match self.format {
            Format::Json => json::field(bytes),
            Format::MessagePack => message_pack::field(bytes),
        }
    }

    /// A document of the same format with only the values at these pointers. The same pointers lead to them: an array on the way
    /// becomes an object, whose names are the positions.
    pub(super) fn project<'p>(&self, pointers: impl Iterator<Item = &'p str>) -> Vec<u8> {
        let mut kept = Part::default();
        for pointer in pointers {
            if let Some(bytes) = self.part(pointer).and_then(|part| part.bytes) {
                kept.insert(pointer).bytes = Some(bytes);
            }
        }
        let mut out = Vec::new();
        kept.put(self.format, &mut out);
        out
    }

    fn part(&self, pointer: &str) -> Option<&Part<'a>> {
        steps(pointer).try_fold(&self.root, |part, step| part.members.get(&step))
    }
}

impl<'a> Part<'a> {
    fn insert(&mut self, pointer: &str) -> &mut Self {
        steps(pointer).fold(self, |part, step| part.members.entry(step).or_default())
    }

    /// Finds the members in the value at this place. `None` unless that is a valid object or array.
    fn fill(&mut self, bytes: &'a [u8], format: Format) -> Option<()> {
        let position_of = |name: &String| {
            let position = name.parse::<usize>().ok().filter(|it| it.to_string() == *name)?;
            Some((position, name.clone()))
        };
        let positions: BTreeMap<usize, String> =
            self.members.keys().filter_map(position_of).collect();
        let mut note = |member: Member<'_>, value: &'a [u8]| {
            let name = match member {
                Member::Name(name) => Some(name),
                Member::Position(position) => positions.get(&position).map(String::as_str),
            };
            if let Some(part) = name.and_then(|name| self.members.get_mut(name)) {
                part.bytes = Some(value);
            }
        };
        match format {
            Format::Json => json::visit_members(bytes, &mut note)?,
            Format::MessagePack => message_pack::visit_members(bytes, &mut note)?,
        }
        for part in self.members.values_mut().filter(|part| !part.members.is_empty()) {
            // The value was checked above. If it is no object or array, the pointers through it find nothing.
            part.bytes.and_then(|bytes| part.fill(bytes, format));
        }
        Some(())
    }

    fn put(&self, format: Format, out: &mut Vec<u8>) {
        if let Some(bytes) = self.bytes {
            return out.extend_from_slice(bytes);
        }
        let put_value = |part: &Self, out: &mut Vec<u8>| part.put(format, out);
        match format {
            Format::Json => json::put_object(&self.members, put_value, out),
            Format::MessagePack => message_pack::put_map(&self.members, put_value, out),
        }
    }
}

/// The names in a pointer, without their escapes.
fn steps(pointer: &str) -> impl Iterator<Item = String> {
    pointer.split('/').skip(1).map(|step| step.replace("~1", "/").replace("~0", "~"))
}

/// A number from its decimal text.
fn number(text: &str) -> Result<FieldValue, NoEntry> {
    text.parse().map(FieldValue::Number).map_err(|_| NoEntry::UnfitNumber)
}
