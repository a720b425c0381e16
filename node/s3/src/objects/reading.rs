//! GetObject, HeadObject and GetObjectAttributes.

use std::ops::Range;

use hyper::StatusCode;
use hyper::header::{
    CACHE_CONTROL, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, EXPIRES, HeaderValue,
    LAST_MODIFIED, RANGE,
};
use quoit_client::objects::{Bucket, Checksum, HEADERS, Object};
use quoit_gateway::objects::{Verdict, Wanted, content_range, download, headers_of, http_date};

use super::{METADATA, find};
use crate::call::Call;
use crate::checksum::{self, TYPE_HEADER};
use crate::error::{Code, Error};
use crate::reply::{Outcome, Reply};
use crate::xml::Document;
use crate::{lifecycle, multipart};

/// What S3 answers for an object without a media type.
const DEFAULT_TYPE: &str = "binary/octet-stream";

/// Without `has_body`, this is HeadObject.
pub(crate) async fn get(call: &Call<'_>, has_body: bool) -> Outcome {
    let bucket = call.readable().await?;
    let object = find(bucket, call.key()).await?;
    let (info, mut headers) = (&object.info, headers_of(&object.info, METADATA));
    match Verdict::of(call.headers, "", info) {
        Verdict::Send => {}
        Verdict::Failed => return Err(Error::condition_false()),
        Verdict::NotModified => {
            let mut reply = Reply::empty(StatusCode::NOT_MODIFIED);
            let kept = [ETAG, LAST_MODIFIED, CACHE_CONTROL, EXPIRES]
                .into_iter()
                .filter_map(|name| Some((headers.remove(&name)?, name)));
            reply.0.headers_mut().extend(kept.map(|(value, name)| (name, value)));
            return Ok(reply);
        }
    }
    headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static(DEFAULT_TYPE));
    for (name, value) in HEADERS
        .iter()
        .filter_map(|name| Some((*name, call.query.get(&format!("response-{name}"))?)))
    {
        let wrong = |_| {
            Code::InvalidArgument
                .with(format!("The parameter response-{name} has a control character."))
        };
        headers.insert(name, HeaderValue::from_bytes(value.as_bytes()).map_err(wrong)?);
    }
    let (part, checksum) = select(call, bucket, &object).await?;
    let range = part.clone().unwrap_or(0..info.size);
    let length = range.end - range.start;
    let mut reply = if has_body {
        Reply(download::<Error>(&call.requester, bucket, &object, range).await?)
    } else {
        Reply::empty(StatusCode::OK)
    };
    *reply.0.headers_mut() = headers;
    let checksum = checksum.filter(|_| {
        call.header("x-amz-checksum-mode").is_some_and(|it| it.eq_ignore_ascii_case("enabled"))
    });
    Ok(reply
        .status(if part.is_some() { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK })
        .header(CONTENT_LENGTH, length)
        .headers(part.map(|range| (CONTENT_RANGE, content_range(&range, info.size))))
        .headers(
            info.etag
                .parts()
                .filter(|_| call.query.has("partNumber"))
                .map(|count| ("x-amz-mp-parts-count", count)),
        )
        .headers(checksum::header(checksum.as_ref()))
        .headers(
            checksum
                .as_ref()
                .and(info.checksum.as_ref())
                .map(|it| (TYPE_HEADER, checksum::type_of(it))),
        )
        .headers(lifecycle::expiration(bucket, call.key(), info)))
}

/// The bytes that a request asks for unless it asks for all, and their checksum if that is known.
async fn select(
    call: &Call<'_>,
    bucket: &Bucket,
    object: &Object,
) -> Result<(Option<Range<u64>>, Option<Checksum>), Error> {
    let info = &object.info;
    if !call.query.has("partNumber") {
        return match Wanted::of(call.headers, info) {
            Wanted::Whole => Ok((None, info.checksum.clone())),
            Wanted::Range(range) => Ok((Some(range), None)),
            Wanted::Unsatisfiable => {
                let error = Code::InvalidRange.with(format!(
                    "The requested range is not satisfiable: the object has {} bytes.",
                    info.size
                ));
                Err(Error {
                    header: Some((CONTENT_RANGE, content_range(&(0..0), info.size))),
                    ..error
                })
            }
        };
    }
    if call.headers.contains_key(RANGE) {
        return Err(Code::InvalidRequest
            .with("Cannot specify both Range header and partNumber query parameter."));
    }
    // The completion of an upload numbers its parts anew, without gaps.
    let (index, parts) =
        (usize::from(multipart::part_number(call)?) - 1, bucket.parts_of(object).await?);
    let (size, checksum) = match parts.get(index) {
        Some(part) => (part.size, &part.checksum),
        None if index == 0 => (info.size, &info.checksum),
        None => {
            return Err(Code::InvalidPart
                .with(format!("The object has only {} parts.", parts.len().max(1))));
        }
    };
    let start = parts[..index].iter().map(|it| it.size).sum();
    Ok((
        Some(start..start + size).filter(|_| info.size > 0),
        checksum.clone().filter(|_| info.checksum.is_some()),
    ))
}

pub(crate) async fn attributes(call: &Call<'_>) -> Outcome {
    let bucket = call.readable().await?;
    let object = find(bucket, call.key()).await?;
    let asked = call.headers.get_all("x-amz-object-attributes");
    let is_asked = |name: &str| {
        asked
            .iter()
            .filter_map(|it| it.to_str().ok())
            .flat_map(|it| it.split(','))
            .any(|it| it.trim() == name)
    };
    let (info, mut document) = (&object.info, Document::new("GetObjectAttributesResponse"));
    match Verdict::of(call.headers, "", info) {
        Verdict::Send => {}
        Verdict::Failed => return Err(Error::condition_false()),
        Verdict::NotModified => return Ok(Reply::empty(StatusCode::NOT_MODIFIED)),
    }
    document.each("ETag", is_asked("ETag").then_some(info.etag));
    if let Some(whole) = info.checksum.as_ref().filter(|_| is_asked("Checksum")) {
        document.element("Checksum", |it| checksum::write_with_type(it, Some(whole)));
    }
    if info.etag.parts().is_some() && is_asked("ObjectParts") {
        let number = |name| {
            call.header(name)
                .map(str::parse)
                .transpose()
                .map_err(|_| Code::InvalidArgument.with(format!("{name} must be a number.")))
        };
        let (parts, page) = (
            bucket.parts_of(&object).await?,
            (number("x-amz-part-number-marker")?, number("x-amz-max-parts")?),
        );
        document.element("ObjectParts", |it| {
            for (number, part) in
                multipart::page_of(it.text("PartsCount", parts.len()), (1..).zip(&parts), page)
            {
                it.element("Part", |it| {
                    checksum::write(
                        it.text("PartNumber", number).text("Size", part.size),
                        part.checksum.as_ref(),
                    )
                });
            }
        });
    }
    document
        .each("StorageClass", is_asked("StorageClass").then_some("STANDARD"))
        .each("ObjectSize", is_asked("ObjectSize").then_some(info.size));
    Ok(Reply::from(document).header(LAST_MODIFIED, http_date(info.modified)))
}
