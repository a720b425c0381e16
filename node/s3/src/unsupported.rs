//! Refuses the headers that ask for something that Quoit does not do. A client must never believe that its object is encrypted or locked.

use hyper::http::request::Parts;
use hyper::{HeaderMap, Method};

use crate::address::Query;
use crate::call::text_of;
use crate::error::{Code, Error, excerpt};

/// The beginnings of such headers, what they ask for, and the values that ask for nothing.
const HEADERS: [(&str, &str, &[&str]); 13] = [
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
