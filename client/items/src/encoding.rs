//! The binary forms of items and trees: the stored form of an item, and conditions and updates in messages.
//!
//! Each form begins with a format byte. It has no checksum, because the value or the frame around it has one. All forms
//! are canonical: equal things have equal bytes, and a decoder refuses bytes that the encoder would not write.
//!
//! Counts and lengths are unsigned LEB128: seven bits in each byte, the lowest first. Strings and binary values are a
//! length and their bytes. The submodules describe the rest.

mod items;
mod to_json;
mod trees;

/// Why bytes are no item, condition or update. They are damaged, or another program has written them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The first byte names no format that this program knows.
    #[error("unknown format {0}")]
    UnknownFormat(u8),
    /// The bytes end too early.
    #[error("the bytes end too early")]
    Truncated,
    /// No encoder writes these bytes.
    #[error("the bytes are malformed")]
    Malformed,
    /// The contents are nested deeper than the limit.
    #[error("the contents are nested too deeply")]
    TooDeep,
    /// The contents are larger than the limit.
    #[error("the contents are too large")]
    TooLarge,
}

/// Why a condition or an update cannot be sent. Only trees that a program has built itself have these faults.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TreeError {
    /// The tree has too many nodes, or its names and values are too large. See [`limits`](crate::limits).
    #[error("Expression size has exceeded the maximum allowed size;")]
    TooLarge,
    /// The tree is deeper than [`TREE_LEVELS_MAX`](crate::limits::TREE_LEVELS_MAX).
    #[error("The expression is nested too deeply;")]
    TooDeep,
    /// A path has this number of steps, more than [`LEVELS_MAX`](crate::limits::LEVELS_MAX).
    #[error("The document path has too many nesting levels; nesting levels: {0}")]
    PathTooLong(usize),
    /// A name or a value in the tree is invalid.
    #[error(transparent)]
    Value(#[from] crate::ValueError),
}

/// The bytes that are left to decode, and the size that their contents may still have.
struct Reader<'a> {
    rest: &'a [u8],
    /// By DynamoDB's formula. Contents are charged before memory is allocated for them.
    allowed_bytes: usize,
}

impl<'a> Reader<'a> {
    fn new(bytes: &'a [u8], format: u8, allowed_bytes: usize) -> Result<Self, DecodeError> {
        let mut reader = Self { rest: bytes, allowed_bytes };
        match reader.byte()? {
            found if found == format => Ok(reader),
            found => Err(DecodeError::UnknownFormat(found)),
        }
    }

    fn finish(self) -> Result<(), DecodeError> {
        if self.rest.is_empty() { Ok(()) } else { Err(DecodeError::Malformed) }
    }

    fn charge(&mut self, size_bytes: usize) -> Result<(), DecodeError> {
        self.allowed_bytes =
            self.allowed_bytes.checked_sub(size_bytes).ok_or(DecodeError::TooLarge)?;
        Ok(())
    }

    fn byte(&mut self) -> Result<u8, DecodeError> {
        self.rest.split_off_first().copied().ok_or(DecodeError::Truncated)
    }

    fn flag(&mut self) -> Result<bool, DecodeError> {
        match self.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError::Malformed),
        }
    }

    fn integer(&mut self) -> Result<u32, DecodeError> {
        let mut integer = 0u64;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.byte()?;
            integer |= u64::from(byte & 0x7f) << shift;
            match byte {
                0 if shift > 0 => break,
                0..0x80 => return integer.try_into().map_err(|_| DecodeError::Malformed),
                _ => {}
            }
        }
        Err(DecodeError::Malformed)
    }

    /// Reads the number of things that follow. Each of them takes at least one byte.
    fn count(&mut self) -> Result<usize, DecodeError> {
        let count = self.integer()? as usize;
        if count <= self.rest.len() { Ok(count) } else { Err(DecodeError::Truncated) }
    }

    fn slice(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = self.count()?;
        self.rest.split_off(..length).ok_or(DecodeError::Truncated)
    }

    fn binary(&mut self) -> Result<Vec<u8>, DecodeError> {
        let bytes = self.slice()?;
        self.charge(bytes.len())?;
        Ok(bytes.to_vec())
    }

    fn string(&mut self) -> Result<String, DecodeError> {
        self.text().map(str::to_owned)
    }

    fn text(&mut self) -> Result<&'a str, DecodeError> {
        let bytes = self.slice()?;
        self.charge(bytes.len())?;
        str::from_utf8(bytes).map_err(|_| DecodeError::Malformed)
    }

    fn name(&mut self) -> Result<String, DecodeError> {
        let name = self.string()?;
        crate::value::check_name(&name).map_err(|_| DecodeError::Malformed)?;
        Ok(name)
    }

    /// Reads `count` things. The caller has compared `count` with a limit.
    fn several<T>(
        &mut self,
        count: usize,
        mut read: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let mut things = Vec::with_capacity(count);
        for _ in 0..count {
            things.push(read(self)?);
        }
        Ok(things)
    }
}

fn put_integer(out: &mut Vec<u8>, mut integer: usize) {
    while integer >= 0x80 {
        out.push(integer as u8 | 0x80);
        integer >>= 7;
    }
    out.push(integer as u8);
}

fn put_slice(out: &mut Vec<u8>, bytes: &[u8]) {
    put_integer(out, bytes.len());
    out.extend_from_slice(bytes);
}

fn put_several<T>(out: &mut Vec<u8>, things: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
    put_integer(out, things.len());
    for thing in things {
        put(out, thing);
    }
}
