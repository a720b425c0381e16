//! The documents that the core keeps in the data directory: how they are encoded, and what happens if one is damaged.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A document in the data directory does not have the content that it should have. The node must not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the content of the file {file} in the data directory is wrong ({reason}): restore the file as it was when the node last ran; do not start the node without it, because it might contradict its earlier votes and promises"
)]
pub struct StateError {
    pub(crate) file: &'static str,
    pub(crate) reason: String,
}

/// Decodes the document `file`; `None` stands for a document that does not exist.
pub(crate) fn read_file<T: DeserializeOwned>(
    file: &'static str,
    bytes: Option<&[u8]>,
) -> Result<Option<T>, StateError> {
    bytes
        .map(|bytes| {
            quoit_protocol::decode(bytes)
                .map_err(|error| StateError { file, reason: error.to_string() })
        })
        .transpose()
}

/// Encodes a document.
pub(crate) fn write_file(value: &impl Serialize) -> Bytes {
    rmp_serde::to_vec(value).expect("plain data always encodes").into()
}
