//! [`Context`]: states what a writer has read.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use quoit_protocol::Seen;
use quoit_protocol::change::KeyCondition;

/// Covers the values of a reading, so that a write can replace exactly these. Valid only for the key that was read.
/// Plain writes take a context only in `siblings` tables. In `register` tables it is the condition of
/// [`put_if_context`](crate::Table::put_if_context).
///
/// The contents are opaque. As text, a context is hexadecimal; [`Context::none`] is the empty text.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::Context;
///
/// carts.replace("alice", "3 apples").await?;
/// // A web page can keep the context as text until the user submits a change.
/// let text = carts.get("alice").await?.context.to_string();
/// carts.put("alice", "2 apples", &text.parse::<Context>()?).await?;
/// assert_eq!(carts.get("alice").await?.single().unwrap().bytes, "2 apples");
/// # Ok(()) });
/// ```
#[derive(Clone, Default)]
pub struct Context {
    pub(crate) bytes: Bytes,
    /// False only for [`Context::none`]. The reading of a key that was never written has no bytes either, but its
    /// writer expects to replace nothing.
    pub(crate) is_read: bool,
}

impl PartialEq for Context {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Context {}

impl Context {
    /// The context of a writer that has read nothing.
    pub fn none() -> Self {
        Self::default()
    }

    /// Whether nothing was read, or the key had never been written.
    pub fn is_none(&self) -> bool {
        // In a `register` table, the context of such a key covers no version, but says when the key was read.
        self.bytes.is_empty()
            || Seen::of_context(&self.bytes).is_some_and(|seen| seen.is_of_absent_key())
    }

    /// Whether the key has more siblings than the reading, because all of them are too large for one answer. The
    /// context covers only those in the reading. Write the value that replaces them, and the next reading returns
    /// others.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// let mut reading = carts.get("alice").await?;
    /// while reading.context.is_partial() {
    ///     let longest = reading.siblings.into_iter().max_by_key(|value| value.bytes.len());
    ///     let kept = longest.expect("one at least is given").bytes;
    ///     carts.put("alice", kept, &reading.context).await?;
    ///     reading = carts.get("alice").await?;
    /// }
    /// # Ok(()) });
    /// ```
    pub fn is_partial(&self) -> bool {
        Seen::of_context(&self.bytes).is_some_and(|seen| seen.is_partial())
    }

    /// The context as bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Creates a context from bytes of [`Context::as_bytes`]. The cluster refuses other bytes.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Self {
        Self { bytes: bytes.into(), is_read: true }
    }
}

/// The condition that a key has not changed since it was read.
impl From<&Context> for KeyCondition {
    fn from(context: &Context) -> Self {
        Self::Context(context.bytes.clone())
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Context({self})")
    }
}

/// The text is not a context.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("a context is an even number of hexadecimal digits, as a read showed it")]
pub struct ParseContextError;

impl FromStr for Context {
    type Err = ParseContextError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digit = |byte: u8| (byte as char).to_digit(16).ok_or(ParseContextError);
        if !text.len().is_multiple_of(2) {
            return Err(ParseContextError);
        }
        text.as_bytes()
            .chunks_exact(2)
            .map(|pair| Ok((digit(pair[0])? * 16 + digit(pair[1])?) as u8))
            .collect::<Result<Vec<u8>, _>>()
            .map(Self::from_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_reads_back_as_it_was_written() {
        let context = Context::from_bytes(vec![0, 0x7f, 0xff]);
        assert_eq!(context.to_string(), "007fff");
        assert_eq!("007FFF".parse(), Ok(context));
        assert_eq!("".parse(), Ok(Context::none()));
        for wrong in ["0", "0g", "+1", "ä0"] {
            assert_eq!(wrong.parse::<Context>(), Err(ParseContextError), "{wrong:?}");
        }
    }
}
