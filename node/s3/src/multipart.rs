//! Uploads in parts.

use hyper::StatusCode;
use hyper::header::ETAG;
use quoit_client::objects::{
    Checksum, Chosen, Completion, Etag, Multipart, ObjectError, PARTS_MAX, Part, UploadId,
};
use quoit_gateway::objects::condition_of;

use crate::call::Call;
use crate::checksum::{
    self, ALGORITHM_HEADER, ALGORITHMS, Algorithm, TYPE_HEADER, mismatch, type_name,
};
use crate::date::iso;
use crate::error::{Code, Error};
use crate::host::url_of;
use crate::lifecycle;
use crate::objects::{Source, new_attributes, quoted};
use crate::payload::Payload;
use crate::reply::{Outcome, Reply};
use crate::xml::{Document, Element, malformed};

pub(crate) const ROOT: &str = "CompleteMultipartUpload";
/// Maximum number of parts in a page.
const PAGE_PARTS_MAX: usize = 1_000;

/// A part as a completion names it.
pub(crate) struct Named {
    number: u16,
    etag: Etag,
    checksums: Vec<Checksum>,
}

pub(crate) async fn create(call: &Call<'_>) -> Outcome {
    let (bucket, mut multipart) =
        (call.writable().await?, Multipart::new(call.now(), new_attributes(call)?));
    multipart.checksum = match (
        call.header(ALGORITHM_HEADER).map(Algorithm::find).transpose()?,
        call.header(TYPE_HEADER),
    ) {
        (Some(algorithm), asked) => Some((algorithm.name.to_owned(), algorithm.is_full(asked)?)),
        (None, Some(_)) => {
            return Err(Code::InvalidRequest
                .with(format!("The header {TYPE_HEADER} needs {ALGORITHM_HEADER} beside it.")));
        }
        (None, None) => None,
    };
    let headers = multipart.checksum.clone().map(|(name, is_full)| {
        [(ALGORITHM_HEADER, name), (TYPE_HEADER, type_name(is_full).to_owned())]
    });
    let (upload, mut document) = (
        bucket.begin_multipart(call.key(), multipart).await?,
        Document::new("InitiateMultipartUploadResult"),
    );
    document.text("Bucket", bucket.name()).text("Key", call.key()).text("UploadId", upload);
    Ok(Reply::from(document).headers(headers.into_iter().flatten()))
}

pub(crate) async fn upload_part(call: &Call<'_>, payload: &mut Payload) -> Outcome {
    let bucket = call.writable().await?;
    let (upload, multipart) = bucket
        .upload_part(
            call.key(),
            upload_id(call)?,
            part_number(call)?,
            Payload::length(call.headers)?,
        )
        .await?;
    let (staged, checksum) = payload.stage(call, upload, algorithm_of(&multipart)?).await?;
    let part = staged.finish_part(checksum, call.now()).await?;
    Ok(Reply::empty(StatusCode::OK)
        .header(ETAG, quoted(part.etag))
        .headers(checksum::header(part.checksum.as_ref())))
}

pub(crate) async fn copy_part(call: &Call<'_>) -> Outcome {
    let (bucket, source) =
        (call.writable().await?, Source::find(call, call.header("x-amz-copy-source-range")).await?);
    let (upload, multipart) = bucket
        .upload_part(call.key(), upload_id(call)?, part_number(call)?, Some(source.size()))
        .await?;
    let now = call.now();
    Reply::of_long_work(async move {
        let (staged, checksum) = source.stage(upload, algorithm_of(&multipart)?).await?;
        let (part, mut document) =
            (staged.finish_part(checksum, now).await?, Document::new("CopyPartResult"));
        checksum::write(
            document.text("ETag", quoted(part.etag)).text("LastModified", iso(now)),
            part.checksum.as_ref(),
        );
        Ok(document)
    })
    .await
}

pub(crate) async fn complete(call: &Call<'_>, payload: &mut Payload) -> Outcome {
    let (bucket, upload) = (call.writable().await?, upload_id(call)?);
    let named = payload.document(call, (ROOT, false), read_parts).await?;
    let wanted = Vec::from_iter(named.iter().map(|it| (it.number, it.etag)));
    let info = match bucket.choose_parts(call.key(), upload, &wanted).await? {
        Completion::Done(info) => *info,
        Completion::Ready(chosen) => {
            let checksum = verify(call, &chosen, &named)?;
            bucket.complete(*chosen, checksum, call.now(), &condition_of(call.headers)).await?
        }
    };
    let mut document = Document::new("CompleteMultipartUploadResult");
    document.text("Location", url_of(call.head, call.is_encrypted));
    document.text("Bucket", bucket.name()).text("Key", call.key()).text("ETag", quoted(info.etag));
    checksum::write_with_type(&mut document, info.checksum.as_ref());
    Ok(Reply::from(document).headers(lifecycle::expiration(bucket, call.key(), &info)))
}

/// Compares what the request says about the parts and the object with what was uploaded. Returns the object's checksum.
fn verify(call: &Call<'_>, chosen: &Chosen, named: &[Named]) -> Result<Option<Checksum>, Error> {
    let parts = chosen.parts();
    if let Some((part, _)) = parts
        .iter()
        .zip(named)
        .find(|(part, it)| it.checksums.iter().any(|it| part.checksum.as_ref() != Some(it)))
    {
        return Err(Code::InvalidPart
            .with(format!("Part {} was uploaded with another checksum.", part.number)));
    }
    let size: u64 = parts.iter().map(|it| it.size).sum();
    if call.header("x-amz-mp-object-size").is_some_and(|it| it.parse() != Ok(size)) {
        return Err(Code::InvalidRequest
            .with(format!("x-amz-mp-object-size is wrong: the parts have {size} bytes.")));
    }
    let (sent, asked) = (Algorithm::in_headers(call.headers)?, call.header(TYPE_HEADER));
    let (algorithm, is_full) = match (&chosen.multipart.checksum, &sent) {
        (Some((name, is_full)), _) => (Algorithm::find(name)?, *is_full),
        (None, Some((algorithm, _))) => (*algorithm, algorithm.is_full(asked)?),
        (None, None) => return Ok(None),
    };
    if asked.is_some_and(|it| it != type_name(is_full)) {
        return Err(mismatch("checksum type"));
    }
    let missing = || {
        Code::InvalidRequest.with(format!(
            "A part has no checksum {}, so that of the object is unknown.",
            algorithm.name
        ))
    };
    let computed = algorithm.of_parts(parts, is_full).ok_or_else(missing)?;
    match sent {
        // Clients may leave out the number of parts.
        Some((other, sent))
            if other != algorithm || sent.split('-').next() != computed.value.split('-').next() =>
        {
            Err(mismatch(other.name))
        }
        _ => Ok(Some(computed)),
    }
}

pub(crate) fn read_parts(root: &Element) -> Result<Vec<Named>, Error> {
    let read = |part: &Element| {
        let (number, etag) = (part.required("PartNumber")?, part.required::<String>("ETag")?);
        let mut checksums = Vec::new();
        for algorithm in ALGORITHMS {
            let value = part.value::<String>(algorithm.element)?.filter(|it| !it.is_empty());
            checksums.extend(
                value.map(|value| Checksum { algorithm: algorithm.name.to_owned(), value }),
            );
        }
        Ok(Named {
            number,
            etag: Etag::parse(&etag).ok_or(ObjectError::NoPart(number))?,
            checksums,
        })
    };
    let mut parts = root.all("Part").map(read).collect::<Result<Vec<_>, Error>>()?;
    // A client that has sent a part again may name it twice. The later one counts.
    parts.reverse();
    parts.dedup_by_key(|it| it.number);
    parts.reverse();
    if parts.is_empty() { Err(malformed("it must name at least one part")) } else { Ok(parts) }
}

pub(crate) async fn abort(call: &Call<'_>) -> Outcome {
    call.writable().await?.abort(call.key(), upload_id(call)?).await?;
    Ok(Reply::empty(StatusCode::NO_CONTENT))
}

pub(crate) async fn list_parts(call: &Call<'_>) -> Outcome {
    let (bucket, upload) = (call.readable().await?, upload_id(call)?);
    let page = (call.query.number("part-number-marker")?, call.query.number("max-parts")?);
    let ((multipart, parts), mut document) =
        (bucket.list_parts(call.key(), upload).await?, Document::new("ListPartsResult"));
    document.text("Bucket", bucket.name()).text("Key", call.key()).text("UploadId", upload);
    document.owner("Initiator").owner("Owner").text("StorageClass", "STANDARD");
    if let Some((name, is_full)) = &multipart.checksum {
        document.text("ChecksumAlgorithm", name).text("ChecksumType", type_name(*is_full));
    }
    for (number, part) in
        page_of(&mut document, parts.iter().map(|it| (it.number.into(), it)), page)
    {
        document.element("Part", |it| {
            it.text("PartNumber", number)
                .text("LastModified", iso(part.modified))
                .text("ETag", quoted(part.etag));
            checksum::write(it.text("Size", part.size), part.checksum.as_ref());
        });
    }
    Ok(document.into())
}

/// Chooses the parts of a page, by their numbers. Writes where the page begins and ends.
pub(crate) fn page_of<'a>(
    document: &mut Document,
    parts: impl Iterator<Item = (usize, &'a Part)>,
    (after, limit): (Option<usize>, Option<usize>),
) -> Vec<(usize, &'a Part)> {
    let (after, limit) = (after.unwrap_or(0), limit.unwrap_or(PAGE_PARTS_MAX).min(PAGE_PARTS_MAX));
    let mut parts = parts.filter(|(number, _)| *number > after);
    let page = Vec::from_iter(parts.by_ref().take(limit));
    document
        .text("PartNumberMarker", after)
        .each("NextPartNumberMarker", page.last().map(|it| it.0));
    document.text("MaxParts", limit).text("IsTruncated", parts.next().is_some());
    page
}

pub(crate) fn part_number(call: &Call<'_>) -> Result<u16, Error> {
    let number = call
        .query
        .get("partNumber")
        .and_then(|it| it.parse().ok())
        .filter(|it| (1..=PARTS_MAX).contains(it));
    number.ok_or_else(|| {
        Code::InvalidArgument
            .with(format!("Part number must be an integer between 1 and {PARTS_MAX}, inclusive."))
    })
}

fn upload_id(call: &Call<'_>) -> Result<UploadId, Error> {
    Ok(call.query.get("uploadId").and_then(UploadId::parse).ok_or(ObjectError::NoUpload)?)
}

fn algorithm_of(multipart: &Multipart) -> Result<Option<Algorithm>, Error> {
    multipart.checksum.as_ref().map(|(name, _)| Algorithm::find(name)).transpose()
}
