//! What the writer of an object says about it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Error;

/// The HTTP headers that an object can have.
pub const HEADERS: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];

/// Texts that are stored with an object, and that HTTP returns as headers. So they contain no control characters.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Attributes {
    /// Some of [`HEADERS`], by name.
    pub headers: BTreeMap<String, String>,
    /// The writer's own texts, by names in lower case. S3 shows them as `x-amz-meta-NAME`.
    pub metadata: BTreeMap<String, String>,
}

/// A checksum that the writer has chosen, in the words of S3. The endpoint has verified it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    /// The algorithm, such as `CRC32`.
    pub algorithm: String,
    /// The checksum in Base64. That of the checksums of parts ends with a hyphen and their number.
    pub value: String,
}

impl Attributes {
    /// Maximum size of the names and values of an object's metadata together, and of its headers, in bytes.
    pub const BYTES_MAX: usize = 2 << 10;

    /// Attributes with only the media type, such as `image/jpeg`.
    pub fn of_type(content_type: impl Into<String>) -> Self {
        Self {
            headers: [("content-type".to_owned(), content_type.into())].into(),
            ..Self::default()
        }
    }

    /// Checks names, characters and sizes.
    ///
    /// # Errors
    /// [`Error::Invalid`].
    pub fn check(&self) -> Result<(), Error> {
        let is_token = |byte: u8| {
            matches!(byte, b'a'..=b'z' | b'0'..=b'9') || b"!#$%&'*+-.^_`|~".contains(&byte)
        };
        let short = |name: &String| name.chars().take(80).collect::<String>();
        let has_control =
            |value: &String| value.contains(|it: char| it.is_ascii_control() && it != '\t');
        let bytes = |texts: &BTreeMap<String, String>| {
            texts.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
        };
        let mistake = if let Some(name) =
            self.headers.keys().find(|it| !HEADERS.contains(&it.as_str()))
        {
            format!(
                "an object cannot have the header {:?}: it can have {}",
                short(name),
                HEADERS.join(", ")
            )
        } else if let Some(name) =
            self.metadata.keys().find(|it| it.is_empty() || !it.bytes().all(is_token))
        {
            format!(
                "{:?} is no name for metadata: use the characters of HTTP's header names, in lower case",
                short(name)
            )
        } else if let Some((name, _)) =
            self.headers.iter().chain(&self.metadata).find(|(_, value)| has_control(value))
        {
            format!("the value of {:?} has a control character", short(name))
        } else if bytes(&self.headers).max(bytes(&self.metadata)) > Self::BYTES_MAX {
            format!(
                "the metadata of an object may have {} bytes, and so may its headers",
                Self::BYTES_MAX
            )
        } else {
            return Ok(());
        };
        Err(Error::Invalid(mistake))
    }
}
