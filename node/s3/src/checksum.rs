//! The further checksums that a client can choose beside the ETag.

use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use crc_fast::{CrcAlgorithm, checksum_combine};
use hyper::HeaderMap;
use quoit_client::objects::{Checksum, Digest, Part};

use crate::call::text_of;
use crate::error::{Code, Error, excerpt};
use crate::xml::Document;

pub(crate) const ALGORITHM_HEADER: &str = "x-amz-checksum-algorithm";
pub(crate) const TYPE_HEADER: &str = "x-amz-checksum-type";

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Algorithm {
    pub(crate) name: &'static str,
    pub(crate) header: &'static str,
    pub(crate) element: &'static str,
    crc: Option<CrcAlgorithm>,
    bytes: usize,
}

pub(crate) const ALGORITHMS: [Algorithm; 5] = [
    Algorithm::new(
        "CRC32",
        "x-amz-checksum-crc32",
        "ChecksumCRC32",
        Some(CrcAlgorithm::Crc32IsoHdlc),
        4,
    ),
    Algorithm::new(
        "CRC32C",
        "x-amz-checksum-crc32c",
        "ChecksumCRC32C",
        Some(CrcAlgorithm::Crc32Iscsi),
        4,
    ),
    Algorithm::new(
        "CRC64NVME",
        "x-amz-checksum-crc64nvme",
        "ChecksumCRC64NVME",
        Some(CrcAlgorithm::Crc64Nvme),
        8,
    ),
    Algorithm::new("SHA1", "x-amz-checksum-sha1", "ChecksumSHA1", None, 20),
    Algorithm::new("SHA256", "x-amz-checksum-sha256", "ChecksumSHA256", None, 32),
];

/// Computes the checksum of bytes that arrive piece by piece, if there is an algorithm.
pub(crate) enum Hasher {
    None,
    Crc(Algorithm, Box<crc_fast::Digest>),
    Sha(Algorithm, Box<Context>),
}

impl Algorithm {
    const fn new(
        name: &'static str,
        header: &'static str,
        element: &'static str,
        crc: Option<CrcAlgorithm>,
        bytes: usize,
    ) -> Self {
        Self { name, header, element, crc, bytes }
    }

    /// Finds an algorithm by its name or by that of its header.
    pub(crate) fn find(text: &str) -> Result<Self, Error> {
        let found = ALGORITHMS.iter().find(|it| {
            [it.name, it.header].iter().any(|name| name.eq_ignore_ascii_case(text.trim()))
        });
        let names = || ALGORITHMS.map(|it| it.name).join(", ");
        found.copied().ok_or_else(|| {
            Code::InvalidRequest.with(format!(
                "The checksum {} is unknown: use one of {}.",
                excerpt(text),
                names()
            ))
        })
    }

    /// The checksum in the headers of a request or in its trailer, if there is one.
    pub(crate) fn in_headers(headers: &HeaderMap) -> Result<Option<(Self, String)>, Error> {
        let is_value = |name: &&str| {
            name.strip_prefix("x-amz-checksum-")
                .is_some_and(|it| !["algorithm", "type", "mode"].contains(&it))
        };
        let mut names = headers.keys().map(|it| it.as_str()).filter(is_value);
        match (names.next(), names.next()) {
            (None, _) => Ok(None),
            (Some(name), None) => Ok(Some((Self::find(name)?, text_of(headers, name).unwrap_or_default().trim().to_owned()))),
            _ => Err(Code::InvalidRequest.with("Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.")),
        }
    }

    /// Whether the object's checksum is that of its bytes, for the header `x-amz-checksum-type` of a multipart upload.
    pub(crate) fn is_full(self, asked: Option<&str>) -> Result<bool, Error> {
        let is_only_full = self.crc == Some(CrcAlgorithm::Crc64Nvme);
        match asked {
            None => Ok(is_only_full),
            Some("FULL_OBJECT") if self.crc.is_some() => Ok(true),
            Some("COMPOSITE") if !is_only_full => Ok(false),
            Some(asked) => Err(Code::InvalidRequest.with(format!(
                "The checksum type {} cannot be used with {}.",
                excerpt(asked),
                self.name
            ))),
        }
    }

    /// The checksum of an object from those of its parts; `None` if a part has none of this algorithm.
    pub(crate) fn of_parts(self, parts: &[Part], is_full: bool) -> Option<Checksum> {
        let (mut whole, mut hasher) = (0, Hasher::new(Some(self)));
        for part in parts {
            let value = BASE64_STANDARD
                .decode(&part.checksum.as_ref().filter(|it| it.algorithm == self.name)?.value)
                .ok()?;
            match self.crc.filter(|_| is_full) {
                Some(crc) => {
                    whole = checksum_combine(
                        crc,
                        whole,
                        value.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
                        part.size,
                    )
                }
                None => hasher.update(&value),
            }
        }
        match is_full {
            true => Some(self.checksum(&whole.to_be_bytes())),
            false => hasher
                .finish()
                .map(|it| Checksum { value: format!("{}-{}", it.value, parts.len()), ..it }),
        }
    }

    /// The checksum in the last of these bytes.
    fn checksum(self, bytes: &[u8]) -> Checksum {
        Checksum {
            algorithm: self.name.to_owned(),
            value: BASE64_STANDARD.encode(&bytes[bytes.len().saturating_sub(self.bytes)..]),
        }
    }
}

/// Whether a header has a checksum, and another one than that of an empty body.
pub(crate) fn is_of_some_bytes(header: &str, value: &str) -> bool {
    Hasher::new(Algorithm::find(header).ok()).finish().is_some_and(|empty| empty.value != value)
}

impl Hasher {
    pub(crate) fn new(algorithm: Option<Algorithm>) -> Self {
        let Some(algorithm) = algorithm else { return Self::None };
        match algorithm.crc {
            Some(crc) => Self::Crc(algorithm, Box::new(crc_fast::Digest::new(crc))),
            None => Self::Sha(
                algorithm,
                Box::new(Context::new(if algorithm.name == "SHA1" {
                    &SHA1_FOR_LEGACY_USE_ONLY
                } else {
                    &SHA256
                })),
            ),
        }
    }

    pub(crate) fn finish(self) -> Option<Checksum> {
        match self {
            Self::None => None,
            Self::Crc(algorithm, digest) => {
                Some(algorithm.checksum(&digest.finalize().to_be_bytes()))
            }
            Self::Sha(algorithm, context) => Some(algorithm.checksum(context.finish().as_ref())),
        }
    }
}

impl Digest for Hasher {
    fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::None => {}
            Self::Crc(_, digest) => digest.update(bytes),
            Self::Sha(_, context) => context.update(bytes),
        }
    }
}

/// The error for a checksum of the client that differs from the computed one.
pub(crate) fn mismatch(name: &str) -> Error {
    Code::BadDigest.with(format!(
        "The {name} you specified did not match the calculated checksum. Nothing was stored."
    ))
}

pub(crate) fn type_name(is_full: bool) -> &'static str {
    if is_full { "FULL_OBJECT" } else { "COMPOSITE" }
}

pub(crate) fn type_of(checksum: &Checksum) -> &'static str {
    type_name(!checksum.value.contains('-'))
}

/// The header with a checksum.
pub(crate) fn header(checksum: Option<&Checksum>) -> Option<(&'static str, &str)> {
    checksum.and_then(|it| Some((Algorithm::find(&it.algorithm).ok()?.header, it.value.as_str())))
}

/// Adds the element with a checksum.
pub(crate) fn write(document: &mut Document, checksum: Option<&Checksum>) {
    if let Some((checksum, Ok(algorithm))) = checksum.map(|it| (it, Algorithm::find(&it.algorithm)))
    {
        document.text(algorithm.element, &checksum.value);
    }
}

/// Adds the elements with the checksum of a whole object, and with its type.
pub(crate) fn write_with_type(document: &mut Document, checksum: Option<&Checksum>) {
    write(document.each("ChecksumType", checksum.map(type_of)), checksum);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_algorithm_gives_its_published_check_value() {
        let expected = [
            "y/Q5Jg==",
            "4waSgw==",
            "rosUhgp5mIg=",
            "98O8HYCOBHMq32eZZczDTKeuNEE=",
            "FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU=",
        ];
        for (algorithm, expected) in ALGORITHMS.into_iter().zip(expected) {
            let mut hasher = Hasher::new(Some(algorithm));
            hasher.update(b"1234");
            hasher.update(b"56789");
            assert_eq!(hasher.finish().unwrap().value, expected, "{}", algorithm.name);
        }
    }
}
