//! Refuses the headers that ask for something that Quoit does not do. A client must never believe that its object is encrypted or locked.

use hyper::http::request::Parts;
use hyper::{HeaderMap, Method};

use crate::address::Query;
use crate::call::text_of;
use crate::error::{Code, Error, excerpt};
use crate::operation::Operation;

/// The beginnings of such headers, what they ask for, and the values that ask for nothing.
const HEADERS: [(&str, &str, &[&str]); 16] = [
    ("x-amz-expected-bucket-owner", "owners of buckets: use roles", &["quoit"]),
    ("x-amz-source-expected-bucket-owner", "owners of buckets: use roles", &["quoit"]),
    ("x-amz-mfa", "multi-factor authentication: use roles", &[]),
    (
        "x-amz-server-side-encryption",
        "server-side encryption: encrypt the disks, or encrypt in the client",
        &[],
    ),
    ("x-amz-copy-source-server-side-encryption", "server-side encryption", &[]),
    ("x-amz-object-lock-", "object locks", &[]),
    ("x-amz-bucket-object-lock-enabled", "object locks", &["false"]),
    ("x-amz-tagging-directive", "tags", &["COPY", "REPLACE"]),
    ("x-amz-tagging", "tags: use metadata", &[""]),
    (
        "x-amz-acl",
        "ACLs: use roles, or presigned URLs",
        &["private", "bucket-owner-full-control", "bucket-owner-read"],
    ),
    ("x-amz-grant-", "ACLs: use roles, or presigned URLs", &[]),
    ("x-amz-meta-snowball-auto-extract", "unpacking archives: put each object", &["false"]),
    ("x-amz-website-redirect-location", "websites", &[]),
    ("x-amz-write-offset-bytes", "appending to objects", &[]),
    ("x-amz-if-match-", "conditions on sizes and times: use If-Match", &[]),
    ("x-amz-storage-class", "storage classes", &["STANDARD", "REDUCED_REDUNDANCY"]),
];

pub(crate) fn check(headers: &HeaderMap, query: &Query) -> Result<(), Error> {
    check_version(query.get("versionId"))?;
    for (name, value) in headers {
        let Some((beginning, what, harmless)) =
            HEADERS.iter().find(|it| name.as_str().starts_with(it.0))
        else {
            continue;
        };
        if !harmless.iter().any(|it| it.as_bytes().eq_ignore_ascii_case(value.as_bytes())) {
            let code = if *beginning == "x-amz-storage-class" {
                Code::InvalidStorageClass
            } else {
                Code::NotImplemented
            };
            return Err(code.with(format!(
                "The header {} is refused. Quoit does not implement {what}.",
                excerpt(name.as_str())
            )));
        }
    }
    Ok(())
}

/// Refuses the conditions that an operation would not evaluate.
pub(crate) fn check_conditions(
    operation: Operation,
    head: &Parts,
    headers: &HeaderMap,
) -> Result<(), Error> {
    use Operation::{
        CompleteMultipartUpload, CopyObject, DeleteObject, GetObject, GetObjectAttributes,
        HeadObject, PutObject, UploadPartCopy,
    };
    let reads_object = matches!(operation, GetObject | HeadObject | GetObjectAttributes);
    let changes_object =
        matches!(operation, PutObject | CopyObject | CompleteMultipartUpload | DeleteObject);
    // A read that ignores the validators of a cache only sends more than was needed.
    let is_kept = |name: &str| match name {
        "if-match" => reads_object || changes_object,
        "if-none-match" => head.method.is_safe() || changes_object,
        "if-unmodified-since" => reads_object,
        "if-modified-since" => head.method.is_safe(),
        _ if name.starts_with("x-amz-copy-source-if-") => {
            matches!(operation, CopyObject | UploadPartCopy)
        }
        _ => true,
    };
    let Some(name) = headers.keys().find(|name| !is_kept(name.as_str())) else { return Ok(()) };
    Err(Code::NotImplemented.with(format!(
        "{} cannot keep the condition {}. Use If-Match or If-None-Match with PutObject, CopyObject, CompleteMultipartUpload or \
         DeleteObject.",
        operation.name(),
        excerpt(name.as_str())
    )))
}

/// Refuses the upload of an HTML form.
pub(crate) fn check_form(head: &Parts) -> Result<(), Error> {
    let media_type =
        text_of(&head.headers, "content-type").unwrap_or_default().to_ascii_lowercase();
    if head.method == Method::POST && media_type.starts_with("multipart/form-data") {
        return Err(Code::NotImplemented
            .with("Quoit does not implement form uploads: use a presigned PUT."));
    }
    Ok(())
}

/// Refuses any version but the one that each object has.
pub(crate) fn check_version(version: Option<&str>) -> Result<(), Error> {
    match version {
        None | Some("null") => Ok(()),
        Some(_) => Err(Code::InvalidArgument.with(
            "Invalid version id specified: versioning is off, so each object has the version null.",
        )),
    }
}
