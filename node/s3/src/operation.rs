//! Finds the operation of a request, from its method, its address and its **subresource**: a parameter such as `?uploads`.

use hyper::Method;

use crate::address::{Address, Query};
use crate::error::{Code, Error, excerpt};

/// Defines [`Operation`]. Each has its method, whether it is about the service, a bucket or an object, and its subresource.
macro_rules! operations {
    ($($name:ident = $method:literal $level:ident $subresource:literal,)*) => {
        /// An operation, under the name that it has in AWS's reference.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Operation {
            $($name,)*
        }

        const OPERATIONS: &[(Operation, &str, &str, Level, &str)] =
            &[$((Operation::$name, stringify!($name), $method, Level::$level, $subresource),)*];
    };
}

operations! {
    ListBuckets = "GET" Service "",
    CreateBucket = "PUT" Bucket "",
    DeleteBucket = "DELETE" Bucket "",
    HeadBucket = "HEAD" Bucket "",
    GetBucketLocation = "GET" Bucket "location",
    GetBucketVersioning = "GET" Bucket "versioning",
    GetBucketAcl = "GET" Bucket "acl",
    PutBucketAcl = "PUT" Bucket "acl",
    GetBucketTagging = "GET" Bucket "tagging",
    GetBucketPolicy = "GET" Bucket "policy",
    GetBucketPolicyStatus = "GET" Bucket "policyStatus",
    GetObjectLockConfiguration = "GET" Bucket "object-lock",
    GetBucketEncryption = "GET" Bucket "encryption",
    GetBucketWebsite = "GET" Bucket "website",
    GetBucketReplication = "GET" Bucket "replication",
    GetPublicAccessBlock = "GET" Bucket "publicAccessBlock",
    GetBucketOwnershipControls = "GET" Bucket "ownershipControls",
    GetBucketCors = "GET" Bucket "cors",
    PutBucketCors = "PUT" Bucket "cors",
    DeleteBucketCors = "DELETE" Bucket "cors",
    GetBucketLifecycleConfiguration = "GET" Bucket "lifecycle",
    PutBucketLifecycleConfiguration = "PUT" Bucket "lifecycle",
    DeleteBucketLifecycle = "DELETE" Bucket "lifecycle",
    ListObjects = "GET" Bucket "",
    ListObjectsV2 = "GET" Bucket "list-type",
    ListObjectVersions = "GET" Bucket "versions",
    ListMultipartUploads = "GET" Bucket "uploads",
    DeleteObjects = "POST" Bucket "delete",
    GetObject = "GET" Object "",
    HeadObject = "HEAD" Object "",
    PutObject = "PUT" Object "",
    CopyObject = "COPY" Object "",
    DeleteObject = "DELETE" Object "",
    GetObjectAttributes = "GET" Object "attributes",
    GetObjectAcl = "GET" Object "acl",
    PutObjectAcl = "PUT" Object "acl",
    GetObjectTagging = "GET" Object "tagging",
    CreateMultipartUpload = "POST" Object "uploads",
    UploadPart = "PUT" Object "uploadId",
    UploadPartCopy = "COPY" Object "uploadId",
    CompleteMultipartUpload = "POST" Object "uploadId",
    AbortMultipartUpload = "DELETE" Object "uploadId",
    ListParts = "GET" Object "uploadId",
}

/// The subresources of AWS's other operations that read.
const OTHER_SUBRESOURCES: &str = "abac accelerate analytics intelligent-tiering inventory legal-hold logging \
    metadataConfiguration metadataTable metrics notification requestPayment retention session torrent";
/// The parameters that a write may have beside its subresource and those that stand for headers.
const WRITE_PARAMETERS: [&str; 8] = [
    "x-id",
    "partNumber",
    "versionId",
    "AWSAccessKeyId",
    "Expires",
    "Signature",
    "content-type",
    "content-md5",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    Service,
    Bucket,
    Object,
}

impl Operation {
    /// `is_copy` says whether the request has the header `x-amz-copy-source`.
    pub(crate) fn find(
        method: &Method,
        address: &Address,
        query: &Query,
        is_copy: bool,
    ) -> Result<Self, Error> {
        let level = match (address.bucket.as_str(), address.key.as_str()) {
            ("", _) => Level::Service,
            (_, "") => Level::Bucket,
            _ => Level::Object,
        };
        let is_subresource = |name: &str| {
            // A read ignores unknown parameters, with which browsers get past caches. A write must not: `DELETE /bucket?anything` is
            // meant to delete a setting, and not the bucket.
            match *method {
                _ if name.is_empty() => false,
                Method::GET | Method::HEAD => {
                    OPERATIONS.iter().any(|it| it.4 == name)
                        || OTHER_SUBRESOURCES.split_whitespace().any(|it| it == name)
                }
                _ => !name.starts_with("x-amz-") && !WRITE_PARAMETERS.contains(&name),
            }
        };
        let subresource =
            Vec::from_iter(query.all().map(|(name, _)| name).filter(|name| is_subresource(name)))
                .join("&");
        let verb = match method.as_str() {
            "PUT" if is_copy => "COPY",
            verb @ ("GET" | "HEAD" | "PUT" | "POST" | "DELETE") => verb,
            _ => {
                return Err(Code::MethodNotAllowed
                    .with("The specified method is not allowed against this resource."));
            }
        };
        // Otherwise the part would become the whole object.
        if !method.is_safe() && query.has("partNumber") && !query.has("uploadId") {
            return Err(
                Code::InvalidRequest.with("The parameter partNumber needs uploadId beside it.")
            );
        }
        let found = OPERATIONS.iter().find(|it| (it.2, it.3, it.4) == (verb, level, &subresource));
        found.map(|it| it.0).ok_or_else(|| {
            let (level, mark) = (
                format!("{level:?}").to_lowercase(),
                if subresource.is_empty() { "" } else { "?" },
            );
            Code::NotImplemented.with(format!(
                "Quoit does not implement {method} /{level}{mark}{}.",
                excerpt(&subresource)
            ))
        })
    }

    pub(crate) fn name(self) -> &'static str {
        OPERATIONS[self as usize].1
    }
}

#[cfg(test)]
mod tests {
    use quoit_gateway::Hosted;

    use super::*;

    fn find(method: Method, target: &str) -> Result<Operation, Code> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        Operation::find(
            &method,
            &Address::of(path, &Hosted::Elsewhere).unwrap(),
            &Query::parse(query),
            false,
        )
        .map_err(|it| it.code)
    }

    #[test]
    fn an_unknown_subresource_never_becomes_a_write_of_the_bucket_or_the_object() {
        for target in
            ["/b?policy", "/b?invented", "/b/k?tagging", "/b/k?invented", "/b?cors&lifecycle"]
        {
            assert_eq!(find(Method::DELETE, target), Err(Code::NotImplemented), "{target}");
            assert_eq!(find(Method::PUT, target), Err(Code::NotImplemented), "{target}");
        }
        assert_eq!(find(Method::GET, "/b/k?cache=7&X-Amz-Date=1"), Ok(Operation::GetObject));
        assert_eq!(
            find(Method::PUT, "/b/k?partNumber=1%26uploadId%3D7"),
            Err(Code::InvalidRequest)
        );
        assert_eq!(find(Method::GET, "/b?logging"), Err(Code::NotImplemented));
        assert_eq!(
            find(Method::PUT, "/b/k?partNumber=1&uploadId=7&x-id=UploadPart&X-Amz-Date=1"),
            Ok(Operation::UploadPart)
        );
    }
}
