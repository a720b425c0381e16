//! Receives the body of a request, and verifies its length, its signatures and its checksums.
//!
//! Invariant: a body's bytes are given out for use only when all of that is verified. Those of an object are written before, but nobody
//! sees them.

mod chunked;

use std::time::Instant;

use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hyper::HeaderMap;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONTENT_LENGTH, EXPECT, TRANSFER_ENCODING};
use quoit_client::objects::{Checksum, Digest, Etag, Staged, Upload, Writer};
use quoit_gateway::objects::next_bytes;
use quoit_gateway::{HttpRequest, Refusal, discard_body};
use quoit_signature::s3::{CONTENT_SHA256, ChunkSignatures, UNSIGNED_PAYLOAD};

pub(crate) use self::chunked::Decoder;
use crate::call::{Call, text_of};
use crate::checksum::{Algorithm, Hasher, mismatch};
use crate::error::{Code, Error};
use crate::xml::Element;

/// Maximum size of an object or a part in one request, as in S3.
pub(crate) const OBJECT_BYTES_MAX: u64 = 5 << 30;
/// Maximum size of the XML of a request.
const DOCUMENT_BYTES_MAX: u64 = 4 << 20;
/// How many times its size a document takes in memory as a tree, at most, and the most that any document takes.
const TREE_FACTOR: u64 = 64;
const TREE_BYTES_MAX: u64 = 24 << 20;

/// The body of a request. What is left of it is discarded when this value is dropped.
#[derive(Debug)]
pub(crate) struct Payload {
    /// `None` only while the value is dropped.
    body: Option<Incoming>,
    /// Whether the client waits for `100 Continue`, which is sent when the body is first read.
    awaits_continue: bool,
    has_ended: bool,
    pub(crate) signatures: Option<ChunkSignatures>,
}

/// What the head of a request says about the body, and how much of that has arrived.
struct Reception<'a> {
    payload: &'a mut Payload,
    /// For `aws-chunked`: the decoder, and the bytes that it has not taken yet.
    chunked: Option<(Decoder, Bytes)>,
    length: Option<u64>,
    received: u64,
    md5: Option<Vec<u8>>,
    /// In hexadecimal digits.
    sha256: Option<&'a str>,
    /// The algorithm, and the value unless that stands in the trailer.
    checksum: Option<(Algorithm, Option<String>)>,
}

/// The hashes of a body beside its MD5.
struct Hashes(Option<Context>, Hasher);

impl Payload {
    pub(crate) fn new(headers: &HeaderMap, body: Incoming) -> Self {
        Self {
            has_ended: body.is_end_stream(),
            body: Some(body),
            awaits_continue: headers.contains_key(EXPECT),
            signatures: None,
        }
    }

    /// Whether the connection cannot be used again, because the client has got no `100 Continue`. It may or may not send the body.
    pub(crate) fn is_withheld(&self) -> bool {
        self.awaits_continue
    }

    /// The size of the body without its encoding, if the client has said it.
    pub(crate) fn length(headers: &HeaderMap) -> Result<Option<u64>, Error> {
        let name = if is_chunked(headers) {
            "x-amz-decoded-content-length"
        } else {
            CONTENT_LENGTH.as_str()
        };
        let Some(text) = text_of(headers, name) else {
            let missing = || {
                Code::MissingContentLength.with(format!("You must provide the {name} HTTP header."))
            };
            return headers.contains_key(TRANSFER_ENCODING).then_some(None).ok_or_else(missing);
        };
        let length = text.parse().map_err(|_| {
            Code::InvalidArgument.with(format!("{name} must be a number of bytes."))
        })?;
        check_size(length).map(|()| Some(length))
    }

    /// Writes the body as an object or a part. Also returns its checksum: of the `required` algorithm, or else of the client's.
    pub(crate) async fn stage(
        &mut self,
        call: &Call<'_>,
        upload: Upload,
        required: Option<Algorithm>,
    ) -> Result<(Staged, Option<Checksum>), Error> {
        let mut reception = Reception::new(self, call.headers, Self::length(call.headers)?, true)?;
        let algorithm = match (reception.checksum.as_ref().map(|it| it.0), required) {
            (Some(sent), Some(required)) if sent != required => {
                let text = format!(
                    "Checksum Type mismatch occurred, expected checksum Type: {}, actual checksum Type: {}",
                    required.name, sent.name
                );
                return Err(Code::InvalidRequest.with(text));
            }
            (sent, _) => sent.or(required),
        };
        let mut transfer = call.requester.transfer(reception.length).await?;
        let mut writer = Writer::new(upload, reception.hashes(algorithm));
        while let (since, Some(bytes)) = (Instant::now(), reception.next().await?) {
            writer.set_ahead(transfer.pace(bytes.len(), since));
            check_size(reception.received)?;
            writer.write(bytes).await?;
        }
        let (staged, hashes) = writer.finish().await;
        let checksum = reception.verify(|| staged.etag(), hashes)?;
        Ok((staged, checksum))
    }

    /// Reads the body as XML with this root, and converts it. An empty body gives an empty element. Without `has_checksum`, a header
    /// `x-amz-checksum-*` describes something else.
    pub(crate) async fn document<T>(
        &mut self,
        call: &Call<'_>,
        (root, has_checksum): (&str, bool),
        convert: impl FnOnce(&Element) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let length = Self::length(call.headers)
            .or_else(|error| if self.has_ended { Ok(Some(0)) } else { Err(error) })?;
        let check = |bytes| {
            if bytes > DOCUMENT_BYTES_MAX {
                Err(Refusal::BodyTooLarge(DOCUMENT_BYTES_MAX))
            } else {
                Ok(())
            }
        };
        check(length.unwrap_or(0))?;
        let mut memory = call.requester.reserve(0)?;
        let (mut reception, mut whole) =
            (Reception::new(self, call.headers, length, has_checksum)?, Vec::new());
        while let Some(bytes) = reception.next().await? {
            check(reception.received)?;
            call.requester.reserve_more(&mut memory, whole.len() + bytes.len())?;
            whole.extend_from_slice(&bytes);
        }
        let tree_bytes = (whole.len() as u64 * TREE_FACTOR).min(TREE_BYTES_MAX);
        call.requester.reserve_more(&mut memory, tree_bytes as usize)?;
        let mut hashes = reception.hashes(reception.checksum.as_ref().map(|it| it.0));
        hashes.update(&whole);
        reception.verify(|| Etag::of(&whole), hashes)?;
        call.requester.confirm()?;
        convert(&if whole.is_empty() { Element::default() } else { Element::parse(&whole, root)? })
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        // An empty body gets no `100 Continue`, and botocore then misreads the next answer on its connection.
        self.awaits_continue &= self.has_ended;
        let bytes = next_bytes(self.body.as_mut().expect("the value is not being dropped")).await?;
        self.has_ended = bytes.is_none();
        Ok(bytes)
    }
}

impl Drop for Payload {
    fn drop(&mut self) {
        if let Some(body) = self.body.take().filter(|_| !self.has_ended && !self.awaits_continue) {
            discard_body(HttpRequest::new(body));
        }
    }
}

impl<'a> Reception<'a> {
    fn new(
        payload: &'a mut Payload,
        headers: &'a HeaderMap,
        length: Option<u64>,
        has_checksum: bool,
    ) -> Result<Self, Error> {
        let signatures = payload.signatures.take();
        let (decoder, sha256) = match text_of(headers, CONTENT_SHA256).unwrap_or(UNSIGNED_PAYLOAD) {
            UNSIGNED_PAYLOAD => (None, None),
            "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => (Some(Decoder::new(None)), None),
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" | "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => {
                (Some(Decoder::new(signatures)), None)
            }
            hash if hash.len() == 64 && hash.bytes().all(|it| it.is_ascii_hexdigit()) => {
                (None, Some(hash))
            }
            _ => {
                let text = format!(
                    "{CONTENT_SHA256} must be {UNSIGNED_PAYLOAD}, a form of STREAMING with HMAC-SHA256, or a SHA-256."
                );
                return Err(Code::InvalidArgument.with(text));
            }
        };
        let invalid = || {
            Code::InvalidDigest
                .with("The Content-MD5 you specified is not valid: it must be 16 bytes in Base64.")
        };
        let md5 = text_of(headers, "content-md5").map(|it| {
            BASE64_STANDARD.decode(it).ok().filter(|it| it.len() == 16).ok_or_else(invalid)
        });
        let checksum = match text_of(headers, "x-amz-trailer") {
            _ if !has_checksum => None,
            Some(name) => Some((Algorithm::find(name)?, None)),
            None => {
                Algorithm::in_headers(headers)?.map(|(algorithm, value)| (algorithm, Some(value)))
            }
        };
        let chunked = decoder.map(|it| (it, Bytes::new()));
        Ok(Self { payload, chunked, length, received: 0, md5: md5.transpose()?, sha256, checksum })
    }

    fn hashes(&self, algorithm: Option<Algorithm>) -> Hashes {
        Hashes(self.sha256.map(|_| Context::new(&SHA256)), Hasher::new(algorithm))
    }

    /// The next bytes without their encoding, not verified yet; `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let bytes = match &mut self.chunked {
            None => self.payload.next().await?,
            Some((decoder, input)) => loop {
                if let Some(bytes) = decoder.decode(input)? {
                    break Some(bytes);
                }
                let Some(more) = self.payload.next().await? else { break None };
                *input = more;
            },
        };
        self.received += bytes.as_ref().map_or(0, |it| it.len() as u64);
        match self.length.filter(|length| {
            if bytes.is_some() { self.received > *length } else { self.received != *length }
        }) {
            Some(length) => Err(Code::IncompleteBody.with(format!(
                "The body does not have the {length} bytes that its head announces."
            ))),
            None => Ok(bytes),
        }
    }

    fn verify(
        self,
        etag: impl FnOnce() -> Etag,
        Hashes(sha256, hasher): Hashes,
    ) -> Result<Option<Checksum>, Error> {
        let trailer =
            self.chunked.map(|(decoder, _)| decoder.finish()).transpose()?.unwrap_or_default();
        let digits = |hash: Context| {
            String::from_iter(hash.finish().as_ref().iter().map(|byte| format!("{byte:02x}")))
        };
        if self
            .sha256
            .zip(sha256)
            .is_some_and(|(sent, computed)| !sent.eq_ignore_ascii_case(&digits(computed)))
        {
            return Err(Code::XAmzContentSHA256Mismatch.with(format!(
                "The provided '{CONTENT_SHA256}' header does not match what was computed."
            )));
        }
        if self.md5.is_some_and(|sent| sent != etag().md5()) {
            return Err(mismatch("Content-MD5"));
        }
        let computed = hasher.finish();
        if let Some((algorithm, sent)) = self.checksum {
            let missing = || {
                Code::InvalidRequest
                    .with(format!("The body ends without the trailer {}.", algorithm.header))
            };
            let sent =
                sent.as_deref().or(text_of(&trailer, algorithm.header)).ok_or_else(missing)?;
            if computed.as_ref().is_none_or(|it| it.value != sent) {
                return Err(mismatch(algorithm.name));
            }
        }
        Ok(computed)
    }
}

impl Digest for Hashes {
    fn update(&mut self, bytes: &[u8]) {
        self.0.iter_mut().for_each(|sha256| sha256.update(bytes));
        self.1.update(bytes);
    }
}

fn is_chunked(headers: &HeaderMap) -> bool {
    text_of(headers, CONTENT_SHA256).is_some_and(|it| it.starts_with("STREAMING-"))
}

fn check_size(bytes: u64) -> Result<(), Error> {
    match bytes {
        ..=OBJECT_BYTES_MAX => Ok(()),
        _ => Err(Code::EntityTooLarge.with("One request may have 5 GiB: use a multipart upload.")),
    }
}
