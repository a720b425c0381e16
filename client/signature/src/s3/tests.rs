//! The signatures in these tests are those of the examples in AWS's reference of S3.

use std::sync::Arc;

use http::Request;

use super::*;
use crate::SigningKey;

const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
const SIGNED_AT: &str = "20130524T000000Z";
const URL: &str = "/test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request\
    &X-Amz-Date=20130524T000000Z&X-Amz-Expires=86400&X-Amz-SignedHeaders=host\
    &X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404";
const HOST: (&str, &str) = ("host", "examplebucket.s3.amazonaws.com");

fn head(method: &str, target: &str, headers: &[(&str, &str)]) -> Parts {
    let builder =
        headers.iter().fold(Request::builder().method(method).uri(target), |it, (name, value)| {
            it.header(*name, *value)
        });
    builder.body(()).unwrap().into_parts().0
}

/// The proof of a request with its key, if the signature is right.
fn verified(
    head: &Parts,
    bucket: Option<&str>,
    now: &str,
) -> Result<Option<ChunkSignatures>, Mistake> {
    let now = Timestamp::parse(now).unwrap();
    let signature = Signature::read(head, now)?.unwrap();
    assert_eq!(signature.id(), "AKIAIOSFODNN7EXAMPLE");
    let proof = signature.proof(head, bucket, now)?;
    let key = SigningKey::derive(SECRET, &proof.scope);
    Ok(key
        .has_signed(&proof.text, &proof.signature)
        .then(|| ChunkSignatures::new(proof, Arc::new(key))))
}

#[test]
fn a_presigned_url_is_valid_for_its_request_until_it_expires() {
    let is_valid = |head: &Parts, now| verified(head, None, now).map(|it| it.is_some());
    let get = head("GET", URL, &[HOST]);
    assert_eq!(is_valid(&get, "20130524T235959Z"), Ok(true));
    assert_eq!(
        is_valid(&get, "20130525T000000Z"),
        Err(Mistake::Denied("Request has expired".to_owned()))
    );
    assert_eq!(
        is_valid(&get, "20130523T000000Z"),
        Err(Mistake::Denied("Request is not valid yet".to_owned()))
    );
    assert_eq!(is_valid(&head("DELETE", URL, &[HOST]), SIGNED_AT), Ok(false));
    for other in [URL.replace("test", "text"), URL.replace("86400", "86401"), format!("{URL}&acl")]
    {
        assert_eq!(is_valid(&head("GET", &other, &[HOST]), SIGNED_AT), Ok(false), "{other}");
    }
    assert!(matches!(
        is_valid(&head("GET", &URL.replace("86400", "604801"), &[HOST]), SIGNED_AT),
        Err(Mistake::Query(_))
    ));
    let added = head("GET", URL, &[HOST, ("x-amz-copy-source", "secrets/key")]);
    assert!(
        matches!(is_valid(&added, SIGNED_AT), Err(Mistake::Denied(text)) if text.contains("x-amz-copy-source"))
    );
}

#[test]
fn a_url_of_version_2_covers_its_bucket_and_the_headers_of_aws() {
    let url = "/photos/puppy.jpg?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE&Signature=NpgCjnDzrM%2BWFzoENXmpNDUsSn8%3D&Expires=1175139620";
    let is_valid = |url: &str, bucket, headers| {
        verified(&head("GET", url, headers), bucket, "20070329T030000Z").unwrap().is_some()
    };
    assert!(
        is_valid(url, Some("johnsmith"), &[]) && is_valid(&format!("/johnsmith{url}"), None, &[])
    );
    assert!(
        !is_valid(url, Some("other"), &[])
            && !is_valid(url, Some("johnsmith"), &[("x-amz-copy-source", "a/b")])
    );
    for added in ["&X-Amz-Copy-Source=a/b", "&uploads", "&response-content-type=text/html"] {
        assert!(!is_valid(&format!("{url}{added}"), Some("johnsmith"), &[]), "{added}");
    }
    let swallowing = head("PUT", &format!("{url}&partNumber=1%26uploadId%3D7"), &[]);
    assert!(matches!(verified(&swallowing, None, "20070329T030000Z"), Err(Mistake::Query(_))));
    assert!(verified(&head("GET", url, &[]), Some("johnsmith"), "20070329T040000Z").is_err());
}

#[test]
fn each_chunk_is_signed_after_the_one_before_it() {
    let authorization = "AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request,\
        SignedHeaders=content-encoding;content-length;host;x-amz-content-sha256;x-amz-date;x-amz-decoded-content-length;x-amz-storage-class,\
        Signature=4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9";
    let headers = [
        ("host", "s3.amazonaws.com"),
        ("x-amz-date", SIGNED_AT),
        ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
        ("authorization", authorization),
        (CONTENT_SHA256, "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"),
        ("content-encoding", "aws-chunked"),
        ("x-amz-decoded-content-length", "66560"),
        ("content-length", "66824"),
    ];
    let put = head("PUT", "/examplebucket/chunkObject.txt", &headers);
    let chunks = [
        (65_536, "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648"),
        (1_024, "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497"),
        (0, "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9"),
    ];
    let accepts = |chunks: &[(usize, &str)], byte: u8| {
        let mut signatures = verified(&put, None, SIGNED_AT).unwrap().unwrap();
        chunks.iter().all(|(length, signature)| {
            signatures.update(&vec![byte; *length]);
            signatures.end_chunk(signature)
        })
    };
    assert!(accepts(&chunks, b'a'));
    assert!(
        !accepts(&chunks, b'b')
            && !accepts(&chunks[1..], b'a')
            && !accepts(&[chunks[0], chunks[2]], b'a')
    );
    assert!(matches!(verified(&put, None, "20130524T001600Z"), Err(Mistake::Skewed(_))));
}

#[test]
fn the_header_date_may_have_the_form_of_http() {
    let authorization = "AWS4-HMAC-SHA256 Credential=a/20130524/local/s3/aws4_request,SignedHeaders=date;host;x-amz-content-sha256,Signature=0";
    for date in ["Fri, 24 May 2013 00:00:00 GMT", "Fri, 24 May 2013 00:00:00 -0000"] {
        let headers = [
            HOST,
            ("date", date),
            ("authorization", authorization),
            (CONTENT_SHA256, "UNSIGNED-PAYLOAD"),
        ];
        let (get, now) = (head("GET", "/", &headers), Timestamp::parse(SIGNED_AT).unwrap());
        let proof = Signature::read(&get, now).unwrap().unwrap().proof(&get, None, now).unwrap();
        assert!(String::from_utf8_lossy(&proof.text.0).contains(SIGNED_AT), "{date}");
    }
}
