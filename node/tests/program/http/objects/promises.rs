//! No condition is accepted and ignored, and no answer tells of another tenant. The buckets `photos` and `logs` exist.

use quoit_sandbox::Up;
use quoit_signature::Credentials;

use super::{S3, texts};

const OTHER_TAG: &str = "\"00000000000000000000000000000000\"";
const LONG_AGO: &str = "Mon, 01 Jan 2001 00:00:00 GMT";
const FALSE: &str = "412 PreconditionFailed";
const REFUSED: &str = "501 NotImplemented";

pub(super) async fn are_kept_or_refused(s3: &S3) {
    let key = "/photos/guarded";
    s3.done("PUT", key, &[], b"first").await;
    s3.done("PUT", "/photos/source", &[], b"second").await;
    let upload = texts(&s3.done("POST", &format!("{key}?uploads"), &[], b"").await, "UploadId");
    let upload = format!("{key}?uploadId={}", upload[0]);
    let part = format!("{upload}&partNumber=1");
    let tag = s3.done("PUT", &part, &[], b"second").await.header("etag").to_owned();
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{tag}</ETag></Part></CompleteMultipartUpload>"
    );
    let keys = "<Delete><Object><Key>guarded</Key></Object></Delete>";
    let copy = Some(("x-amz-copy-source", "photos/source"));
    // Each write, and the answers to a false condition on its object and on its source.
    for (method, target, source, body, of_object, of_source) in [
        ("PUT", key, None, "second", FALSE, REFUSED),
        ("PUT", key, copy, "", FALSE, FALSE),
        ("DELETE", key, None, "", FALSE, REFUSED),
        ("POST", &upload, None, &parts, FALSE, REFUSED),
        ("POST", "/photos/guarded?uploads", None, "", REFUSED, REFUSED),
        ("PUT", &part, None, "third", REFUSED, REFUSED),
        ("PUT", &part, copy, "", REFUSED, FALSE),
        ("DELETE", &upload, None, "", REFUSED, REFUSED),
        ("POST", "/photos?delete", None, keys, REFUSED, REFUSED),
        ("DELETE", "/photos?lifecycle", None, "", REFUSED, REFUSED),
        ("DELETE", "/photos", None, "", REFUSED, REFUSED),
        ("PUT", "/photos", None, "", REFUSED, REFUSED),
    ] {
        for (name, value, expected) in [
            ("if-match", OTHER_TAG, of_object),
            ("if-none-match", "*", of_object),
            ("x-amz-copy-source-if-match", OTHER_TAG, of_source),
            ("x-amz-copy-source-if-unmodified-since", LONG_AGO, of_source),
            ("if-unmodified-since", LONG_AGO, REFUSED),
            ("if-modified-since", LONG_AGO, REFUSED),
            ("x-amz-if-match-size", "1", REFUSED),
            ("x-amz-expected-bucket-owner", "111122223333", REFUSED),
            ("x-amz-source-expected-bucket-owner", "111122223333", REFUSED),
            ("x-amz-mfa", "device 123456", REFUSED),
            ("x-amz-object-lock-mode", "COMPLIANCE", REFUSED),
            ("x-amz-bucket-object-lock-enabled", "true", REFUSED),
            ("x-amz-server-side-encryption-customer-algorithm", "AES256", REFUSED),
        ] {
            let headers = Vec::from_iter(source.into_iter().chain([(name, value)]));
            let answer = s3.error(method, target, &headers, body.as_bytes()).await;
            assert_eq!(answer, expected, "{method} {target} with {headers:?}");
        }
    }
    let stale = [("if-match", OTHER_TAG)];
    for (method, target, expected) in [
        ("GET", key, FALSE),
        ("GET", "/photos?list-type=2", REFUSED),
        ("DELETE", "/photos/never", "404 NoSuchKey"),
    ] {
        assert_eq!(s3.error(method, target, &stale, b"").await, expected, "{method} {target}");
    }
    for (method, target, expected) in [
        ("PUT", "/photos?versioning", REFUSED),
        ("PUT", "/photos/guarded?retention", REFUSED),
        ("PUT", "/photos/guarded?X-Amz-Expected-Bucket-Owner=111122223333", REFUSED),
        ("DELETE", "/photos/guarded?versionId=7", "400 InvalidArgument"),
    ] {
        assert_eq!(s3.error(method, target, &[], b"").await, expected, "{method} {target}");
    }
    let keys = format!(
        "<Delete><Object><Key>guarded</Key><ETag>{OTHER_TAG}</ETag></Object><Object><Key>never</Key><ETag>{OTHER_TAG}</ETag></Object></Delete>"
    );
    let deleted = s3.done("POST", "/photos?delete", &[], keys.as_bytes()).await;
    assert_eq!(texts(&deleted, "Code"), ["PreconditionFailed", "NoSuchKey"]);
    s3.done("DELETE", "/photos/never", &[], b"").await;
    assert_eq!(s3.done("GET", key, &[], b"").await.body, "first");
}

pub(super) async fn a_tenant_gets_the_same_answers_for_foreign_and_absent_buckets(nodes: &Up) {
    let secret = nodes.run(&["token", "create", "tenant", "--role", "admin", "--table", "logs"]);
    let (id, secret) = ("tenant".to_owned(), secret.trim().to_owned());
    let credentials = Some(Credentials { id, secret, session_token: None });
    let tenant = S3 { credentials, ..S3::of(nodes, 0) };
    assert_eq!(texts(&tenant.done("GET", "/", &[], b"").await, "Name"), ["logs"]);
    for (method, target, header, value) in [
        ("GET", "/NAME?list-type=2", "accept", "*/*"),
        ("GET", "/NAME?location", "accept", "*/*"),
        ("HEAD", "/NAME", "accept", "*/*"),
        ("PUT", "/NAME", "accept", "*/*"),
        ("DELETE", "/NAME", "accept", "*/*"),
        ("GET", "/NAME/good", "accept", "*/*"),
        ("PUT", "/logs/copy", "x-amz-copy-source", "NAME/good"),
        ("GET", "/good", "host", "NAME.s3.test"),
        ("GET", "/logs/own", "host", "NAME.localhost"),
        ("PUT", "/logs/new", "host", "NAME.other.test"),
        ("PUT", "/NAME", "host", "NAME.other.test"),
    ] {
        let mut answers = Vec::new();
        for name in ["photos", "absent"] {
            let (target, value) = (target.replace("NAME", name), value.replace("NAME", name));
            let answer = tenant.ask(method, &target, &[(header, &value)], b"").await;
            answers.push((answer.status, texts(&answer, "Message").concat().replace(name, "NAME")));
        }
        assert_eq!(answers[0], answers[1], "{method} {target} with {value}");
    }
}
