//! The operations on single objects.

mod copying;
mod deleting;
mod reading;

use hyper::StatusCode;
use hyper::header::ETAG;
use quoit_client::objects::{Attributes, Bucket, Etag, Object, ObjectError};
use quoit_gateway::objects::{attributes_of, condition_of};

pub(crate) use self::copying::{COPY_SOURCE, Source, copy};
pub(crate) use self::deleting::{DELETION_ROOT, delete, delete_many, read_deletion};
pub(crate) use self::reading::{attributes, get};
use crate::call::Call;
use crate::checksum::{self, TYPE_HEADER};
use crate::error::{Code, Error};
use crate::lifecycle;
use crate::payload::Payload;
use crate::reply::{Outcome, Reply};

/// The beginning of the headers with metadata.
const METADATA: &str = "x-amz-meta-";

pub(crate) async fn put(call: &Call<'_>, payload: &mut Payload) -> Outcome {
    let (bucket, attributes) = (call.writable().await?, new_attributes(call)?);
    let upload = bucket.upload(call.key(), Payload::length(call.headers)?)?;
    let (staged, checksum) = payload.stage(call, upload, None).await.map_err(of_put)?;
    let info = staged
        .publish(attributes, checksum, call.now(), &condition_of(call.headers))
        .await
        .map_err(of_put)?;
    Ok(Reply::empty(StatusCode::OK)
        .header(ETAG, quoted(info.etag))
        .headers(checksum::header(info.checksum.as_ref()))
        .headers(info.checksum.iter().map(|it| (TYPE_HEADER, checksum::type_of(it))))
        .headers(lifecycle::expiration(bucket, call.key(), &info)))
}

/// The object of a key that must have one.
pub(crate) async fn find(bucket: &Bucket, key: &str) -> Result<Object, Error> {
    Ok(bucket.head(key).await?.ok_or(ObjectError::NoObject)?)
}

/// The attributes that the headers of a request give to a new object.
pub(crate) fn new_attributes(call: &Call<'_>) -> Result<Attributes, Error> {
    let mut attributes = attributes_of(call.headers, METADATA);
    // That encoding is one of the request, and not of the object.
    if let Some(encodings) = attributes.headers.remove("content-encoding") {
        let others = Vec::from_iter(
            encodings.split(',').filter(|it| !it.trim().eq_ignore_ascii_case("aws-chunked")),
        );
        attributes.headers.extend(
            (!others.is_empty())
                .then(|| ("content-encoding".to_owned(), others.join(",").trim().to_owned())),
        );
    }
    let is_large =
        attributes.metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
            > Attributes::BYTES_MAX;
    attributes.check().map_err(|error| {
        if is_large { Code::MetadataTooLarge.with(error.to_string()) } else { error.into() }
    })?;
    Ok(attributes)
}

pub(crate) fn quoted(etag: Etag) -> String {
    format!("\"{etag}\"")
}

/// The error of a write whose client knows of no upload. The SDKs repeat a request after a timeout.
fn of_put(error: impl Into<Error>) -> Error {
    match error.into() {
        Error { code: Code::NoSuchUpload, .. } => Code::RequestTimeout
            .with("The upload was inactive for longer than the bucket's grace period."),
        error => error,
    }
}
