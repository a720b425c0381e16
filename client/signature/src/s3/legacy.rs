//! Presigned URLs of Signature Version 2, which boto3 makes by default for the older regions.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::request::Parts;

use super::{Mistake, Query, check_expiry};
use crate::{StringToSign, Timestamp};

/// The parameters that the signature covers, beside those that begin with `response-`.
const COVERED: &str = "accelerate acl analytics cors defaultObjectAcl delete inventory lifecycle location logging metrics notification \
    object-lock partNumber policy replication requestPayment restore select select-type storageClass tagging torrent uploadId uploads \
    versionId versioning versions website";

#[derive(Debug)]
pub(super) struct Presigned<'a> {
    pub(super) id: Cow<'a, str>,
    /// In hexadecimal digits, like a signature of version 4.
    pub(super) signature: String,
    expires: Cow<'a, str>,
    query: Query<'a>,
}

impl<'a> Presigned<'a> {
    pub(super) fn read(query: Query<'a>, now: Timestamp) -> Result<Self, Mistake> {
        let expires = query.require("Expires")?;
        let wrong = |_| Mistake::Query("Expires must be a number of seconds since 1970".to_owned());
        check_expiry(
            Timestamp::of_unix_ms(expires.parse::<u64>().map_err(wrong)?.saturating_mul(1_000)),
            now,
        )?;
        // The signature covers the decoded parameters, so it would not notice that one has swallowed the next.
        if query.0.iter().any(|(name, value)| is_subresource(name) && value.contains('&')) {
            return Err(Mistake::Query("the value of a subresource must not contain &".to_owned()));
        }
        // A signature that cannot be decoded is a wrong one.
        let signature = BASE64_STANDARD.decode(&*query.require("Signature")?).unwrap_or_default();
        let signature = signature.iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(Self { id: query.require("AWSAccessKeyId")?, signature, expires, query })
    }

    pub(super) fn string_to_sign(&self, head: &Parts, hosted_bucket: Option<&str>) -> StringToSign {
        // A header may also stand in the query. If it stands in both, the header counts, here and in the endpoint.
        let mut headers = BTreeMap::new();
        for (name, value) in &self.query.0 {
            headers.entry(name.to_ascii_lowercase()).or_insert_with(|| value.as_bytes().to_vec());
        }
        for name in head.headers.keys() {
            let values = Vec::from_iter(head.headers.get_all(name).iter().map(|it| it.as_bytes()));
            headers.insert(name.as_str().to_owned(), values.join(&b','));
        }
        let header = |name: &str| headers.get(name).cloned().unwrap_or_default();
        let mut lines = vec![
            head.method.as_str().into(),
            header("content-md5"),
            header("content-type"),
            self.expires.as_bytes().into(),
        ];
        let of_aws = headers.iter().filter(|(name, _)| name.starts_with("x-amz-"));
        lines.extend(
            of_aws.map(|(name, value)| [name.as_bytes(), b":", value.trim_ascii()].concat()),
        );

        let is_covered = |name: &str| name.starts_with("response-") || is_subresource(name);
        let mut covered = Vec::from_iter(self.query.0.iter().filter(|(name, _)| is_covered(name)));
        covered.sort_by_key(|(name, _)| name);
        let mut resource =
            hosted_bucket.map_or_else(String::new, |bucket| format!("/{bucket}")) + head.uri.path();
        // The resource of a bucket ends with a slash, also if the path does not.
        if resource.len() > 1 && resource.rfind('/') == Some(0) {
            resource.push('/');
        }
        for (at, (name, value)) in covered.into_iter().enumerate() {
            resource.extend([
                if at == 0 { "?" } else { "&" },
                name,
                if value.is_empty() { "" } else { "=" },
                value,
            ]);
        }
        lines.push(resource.into_bytes());
        StringToSign(lines.join(&b'\n'))
    }
}

fn is_subresource(name: &str) -> bool {
    COVERED.split_whitespace().any(|it| it == name)
}
