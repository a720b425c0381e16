//! Documents in MessagePack. `rmp-serde` can neither return the bytes of a value nor skip one without recursion, so this uses `rmp`.

use std::collections::BTreeMap;

use rmp::{Marker, decode, encode};

use super::{FieldValue, Member, NoEntry, number};

const IN_MEMORY: &str = "plain data always encodes into memory";

/// What follows the marker and the length of a value.
enum Head {
    /// This number of bytes.
    Bytes(u64),
    /// This number of values.
    Array(u64),
    /// This number of pairs of values.
    Map(u64),
}

/// Whether a map or an array begins with this byte. No text in UTF-8 that is JSON does.
pub(super) fn begins_container(byte: u8) -> bool {
    use Marker::{Array16, Array32, FixArray, FixMap, Map16, Map32};
    matches!(Marker::from_u8(byte), FixMap(_) | Map16 | Map32 | FixArray(_) | Array16 | Array32)
}

/// Calls `visit` with each value of a map or an array. `None` unless the bytes are exactly one of these. A value whose key is no
/// string is left out.
pub(super) fn visit_members<'a>(
    mut bytes: &'a [u8],
    visit: &mut dyn FnMut(Member<'_>, &'a [u8]),
) -> Option<()> {
    match take_head(&mut bytes)? {
        Head::Bytes(_) => return None,
        Head::Array(count) => {
            for position in 0..usize::try_from(count).ok()? {
                visit(Member::Position(position), take_value(&mut bytes)?);
            }
        }
        Head::Map(count) => {
            for _ in 0..count {
                let (key, value) = (take_value(&mut bytes)?, take_value(&mut bytes)?);
                if let Some(name) = string(key) {
                    visit(Member::Name(name), value);
                }
            }
        }
    }
    bytes.is_empty().then_some(())
}

/// A valid value as the key of an index. A float is the shortest decimal number that has its bits, so 0.1 equals JSON's 0.1.
pub(super) fn field(bytes: &[u8]) -> Result<FieldValue, NoEntry> {
    if let Some(text) = string(bytes) {
        return Ok(text.into());
    }
    let mut rest = bytes;
    if decode::read_bin_len(&mut rest).is_ok() {
        return Ok(rest.into());
    }
    if let Ok(integer) = decode::read_int::<i128, _>(&mut &*bytes) {
        return number(&integer.to_string());
    }
    match (decode::read_f32(&mut &*bytes), decode::read_f64(&mut &*bytes)) {
        (Ok(float), _) if float.is_finite() => number(&format!("{float:e}")),
        (_, Ok(float)) if float.is_finite() => number(&format!("{float:e}")),
        _ => Err(NoEntry::WrongType),
    }
}

pub(super) fn put_map<T>(
    members: &BTreeMap<String, T>,
    put_value: impl Fn(&T, &mut Vec<u8>),
    out: &mut Vec<u8>,
) {
    let count = u32::try_from(members.len()).expect("an index names few fields");
    encode::write_map_len(out, count).expect(IN_MEMORY);
    for (name, value) in members {
        encode::write_str(out, name).expect(IN_MEMORY);
        put_value(value, out);
    }
}

/// The content of a valid value that is a string in UTF-8.
fn string(mut value: &[u8]) -> Option<&str> {
    decode::read_str_len(&mut value).ok()?;
    str::from_utf8(value).ok()
}

/// Takes one value with all that is nested in it. Each step takes at least one byte, whatever the lengths claim.
fn take_value<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (whole, mut left) = (*input, 1_u64);
    while left > 0 {
        let nested = match take_head(input)? {
            Head::Bytes(length) => input.split_off(..usize::try_from(length).ok()?).map(|_| 0)?,
            Head::Array(count) => count,
            Head::Map(count) => 2 * count,
        };
        left = (left - 1).checked_add(nested)?;
    }
    Some(&whole[..whole.len() - input.len()])
}

fn take_head(input: &mut &[u8]) -> Option<Head> {
    let marker = Marker::from_u8(*input.split_off_first()?);
    let mut length = |bytes: usize| {
        Some(input.split_off(..bytes)?.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    };
    Some(match marker {
        Marker::Reserved => return None,
        Marker::Null | Marker::True | Marker::False | Marker::FixPos(_) | Marker::FixNeg(_) => {
            Head::Bytes(0)
        }
        Marker::U8 | Marker::I8 => Head::Bytes(1),
        Marker::U16 | Marker::I16 => Head::Bytes(2),
        Marker::U32 | Marker::I32 | Marker::F32 => Head::Bytes(4),
        Marker::U64 | Marker::I64 | Marker::F64 => Head::Bytes(8),
        Marker::FixStr(length) => Head::Bytes(length.into()),
        Marker::Str8 | Marker::Bin8 => Head::Bytes(length(1)?),
        Marker::Str16 | Marker::Bin16 => Head::Bytes(length(2)?),
        Marker::Str32 | Marker::Bin32 => Head::Bytes(length(4)?),
        // An extension has one more byte, for its type.
        Marker::FixExt1 => Head::Bytes(1 + 1),
        Marker::FixExt2 => Head::Bytes(1 + 2),
        Marker::FixExt4 => Head::Bytes(1 + 4),
        Marker::FixExt8 => Head::Bytes(1 + 8),
        Marker::FixExt16 => Head::Bytes(1 + 16),
        Marker::Ext8 => Head::Bytes(1 + length(1)?),
        Marker::Ext16 => Head::Bytes(1 + length(2)?),
        Marker::Ext32 => Head::Bytes(1 + length(4)?),
        Marker::FixArray(count) => Head::Array(count.into()),
        Marker::Array16 => Head::Array(length(2)?),
        Marker::Array32 => Head::Array(length(4)?),
        Marker::FixMap(count) => Head::Map(count.into()),
        Marker::Map16 => Head::Map(length(2)?),
        Marker::Map32 => Head::Map(length(4)?),
    })
}
