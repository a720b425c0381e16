//! The listings of objects and of open uploads.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quoit_client::objects::{ListingRange, Object, UploadId};
use quoit_gateway::Transfer;

use crate::call::Call;
use crate::checksum;
use crate::date::iso;
use crate::error::{Code, Error};
use crate::objects::quoted;
use crate::reply::Outcome;
use crate::xml::Document;

/// The bytes that `encoding-type=url` escapes.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// The memory that an entry of a page takes, roughly. A small object lies in its manifest.
const ENTRY_BYTES: u64 = 2 << 10;

/// What the parameters of all listings have in common.
struct Page {
    range: ListingRange,
    /// Whether keys are to be escaped as in URLs, because XML cannot hold all characters.
    is_escaped: bool,
    _memory: Transfer,
}

pub(crate) async fn objects(call: &Call<'_>) -> Outcome {
    let (bucket, page) = (call.readable().await?, Page::read(call, "marker", "max-keys").await?);
    let (listing, mut document) =
        (bucket.list(&page.range).await?, Document::new("ListBucketResult"));
    // In this version of the listing, the SDKs do not unescape the prefix.
    document
        .text("Name", bucket.name())
        .text("Prefix", &page.range.prefix)
        .text("Marker", page.show(&page.range.after));
    document.each("NextMarker", listing.next.as_deref().map(|it| page.show(it)));
    page.write_head(&mut document, "MaxKeys", listing.next.is_some());
    for object in &listing.objects {
        document.element("Contents", |it| page.write_object(it.owner("Owner"), object));
    }
    page.finish(document, &listing.prefixes)
}

pub(crate) async fn objects_v2(call: &Call<'_>) -> Outcome {
    let (bucket, mut page) =
        (call.readable().await?, Page::read(call, "start-after", "max-keys").await?);
    let token = call.query.get("continuation-token");
    if let Some(token) = token.filter(|it| !it.is_empty()) {
        let after =
            BASE64_URL_SAFE_NO_PAD.decode(token).ok().and_then(|it| String::from_utf8(it).ok());
        page.range.after = after.ok_or_else(|| {
            Code::InvalidArgument.with("The continuation token provided is incorrect.")
        })?;
    }
    let (listing, mut document) =
        (bucket.list(&page.range).await?, Document::new("ListBucketResult"));
    document.text("Name", bucket.name()).text("Prefix", page.show(&page.range.prefix));
    document
        .each("StartAfter", call.query.get("start-after").map(|it| page.show(it)))
        .each("ContinuationToken", token);
    document.each(
        "NextContinuationToken",
        listing.next.as_ref().map(|it| BASE64_URL_SAFE_NO_PAD.encode(it)),
    );
    page.write_head(
        document.text("KeyCount", listing.objects.len() + listing.prefixes.len()),
        "MaxKeys",
        listing.next.is_some(),
    );
    let has_owner = call.query.get("fetch-owner") == Some("true");
    for object in &listing.objects {
        document.element("Contents", |it| {
            page.write_object(if has_owner { it.owner("Owner") } else { it }, object)
        });
    }
    page.finish(document, &listing.prefixes)
}

/// Each object has one version, `null`.
pub(crate) async fn versions(call: &Call<'_>) -> Outcome {
    let (bucket, page) =
        (call.readable().await?, Page::read(call, "key-marker", "max-keys").await?);
    let (listing, mut document) =
        (bucket.list(&page.range).await?, Document::new("ListVersionsResult"));
    document
        .text("Name", bucket.name())
        .text("Prefix", page.show(&page.range.prefix))
        .text("KeyMarker", page.show(&page.range.after));
    document.text("VersionIdMarker", call.query.get("version-id-marker").unwrap_or_default());
    if let Some(next) = &listing.next {
        document.text("NextKeyMarker", page.show(next)).text("NextVersionIdMarker", "null");
    }
    page.write_head(&mut document, "MaxKeys", listing.next.is_some());
    for object in &listing.objects {
        document.element("Version", |it| {
            page.write_object(
                it.text("VersionId", "null").text("IsLatest", true).owner("Owner"),
                object,
            )
        });
    }
    page.finish(document, &listing.prefixes)
}

pub(crate) async fn uploads(call: &Call<'_>) -> Outcome {
    let (bucket, page) =
        (call.readable().await?, Page::read(call, "key-marker", "max-uploads").await?);
    let marker = call.query.get("upload-id-marker").unwrap_or_default();
    let listing = bucket.list_uploads(&page.range, UploadId::parse(marker)).await?;
    let mut document = Document::new("ListMultipartUploadsResult");
    document.text("Bucket", bucket.name()).text("Prefix", page.show(&page.range.prefix));
    document.text("KeyMarker", page.show(&page.range.after)).text("UploadIdMarker", marker);
    if let Some((key, upload)) = &listing.next {
        document.text("NextKeyMarker", page.show(key)).each("NextUploadIdMarker", upload);
    }
    page.write_head(&mut document, "MaxUploads", listing.next.is_some());
    for (key, upload, multipart) in &listing.uploads {
        document.element("Upload", |it| {
            it.text("Key", page.show(key))
                .text("UploadId", upload)
                .owner("Initiator")
                .owner("Owner");
            it.text("StorageClass", "STANDARD").text("Initiated", iso(multipart.initiated));
        });
    }
    page.finish(document, &listing.prefixes)
}

/// A key as it stands in a URL.
pub(crate) fn escaped(key: &str) -> Cow<'_, str> {
    utf8_percent_encode(key, ESCAPED).into()
}

impl Page {
    /// `after` and `limit` are the names of these parameters.
    async fn read(call: &Call<'_>, after: &str, limit: &str) -> Result<Self, Error> {
        let text = |name| call.query.get(name).unwrap_or_default().to_owned();
        let mut range = ListingRange::of(text("prefix"));
        (range.delimiter, range.after) = (text("delimiter"), text(after));
        range.limit = call.query.number(limit)?.unwrap_or(range.limit);
        let _memory =
            call.requester.transfer(Some(range.limit.min(1_000) as u64 * ENTRY_BYTES)).await?;
        match call.query.get("encoding-type") {
            encoding @ (None | Some("url")) => {
                Ok(Self { range, is_escaped: encoding.is_some(), _memory })
            }
            Some(_) => Err(Code::InvalidArgument
                .with("Invalid Encoding Method specified in Request: only url is allowed.")),
        }
    }

    fn show<'a>(&self, key: &'a str) -> Cow<'a, str> {
        if self.is_escaped { escaped(key) } else { key.into() }
    }

    fn write_head(&self, document: &mut Document, limit: &'static str, is_truncated: bool) {
        let delimiter = Some(self.show(&self.range.delimiter)).filter(|it| !it.is_empty());
        document
            .text(limit, self.range.limit)
            .each("Delimiter", delimiter)
            .each("EncodingType", self.is_escaped.then_some("url"));
        document.text("IsTruncated", is_truncated);
    }

    fn write_object(&self, document: &mut Document, Object { key, info, .. }: &Object) {
        document
            .text("Key", self.show(key))
            .text("LastModified", iso(info.modified))
            .text("ETag", quoted(info.etag));
        if let Some(sum) = &info.checksum {
            document
                .text("ChecksumAlgorithm", &sum.algorithm)
                .text("ChecksumType", checksum::type_of(sum));
        }
        document.text("Size", info.size).text("StorageClass", "STANDARD");
    }

    fn finish(&self, mut document: Document, prefixes: &[String]) -> Outcome {
        for prefix in prefixes {
            document.element("CommonPrefixes", |it| _ = it.text("Prefix", self.show(prefix)));
        }
        Ok(document.into())
    }
}
