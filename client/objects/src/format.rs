//! The encoding of stored values: a byte for the format, and MessagePack.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Error;

/// The first byte of each value. A program refuses any other one, and a worker deletes nothing that it cannot read.
pub(crate) const FORMAT: u8 = 1;

/// A value that the protocols store.
pub trait Stored: Serialize + DeserializeOwned {
    /// What errors call the value.
    const NAME: &'static str;

    /// Whether a decoded value has all that its users rely on.
    fn is_valid(&self) -> bool {
        true
    }

    /// The bytes to store.
    fn encode(&self) -> Bytes {
        let mut bytes = vec![FORMAT];
        rmp_serde::encode::write(&mut bytes, self).expect("plain data can be written to memory");
        bytes.into()
    }

    /// Reverses [`Stored::encode`].
    fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let body = bytes.strip_prefix(&[FORMAT]);
        let value = body.and_then(|body| quoit_protocol::decode::<Self>(body).ok());
        value.filter(Self::is_valid).ok_or(Error::Unreadable(Self::NAME))
    }
}
