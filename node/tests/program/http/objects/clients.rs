//! What the clients of S3 rely on beyond plain puts and gets. The bucket `photos` exists.

use super::{S3, bytes, texts};
use crate::http::client::{ask, request};

pub(super) async fn what_quoit_lacks_is_answered_as_by_s3(s3: &S3) {
    for (target, expected) in [
        ("/photos?policy", "404 NoSuchBucketPolicy"),
        ("/photos?object-lock", "404 ObjectLockConfigurationNotFoundError"),
        ("/photos?encryption", "404 ServerSideEncryptionConfigurationNotFoundError"),
        ("/absent?policy", "404 NoSuchBucket"),
    ] {
        assert_eq!(s3.error("GET", target, &[], b"").await, expected);
    }
    let unpack = [("x-amz-meta-snowball-auto-extract", "true")];
    assert_eq!(s3.error("PUT", "/photos/tar", &unpack, b"x").await, "501 NotImplemented");
    let form = request("POST", "/photos").header("content-type", "multipart/form-data; boundary=x");
    assert_eq!(ask(s3.address, form, "--x--").await.status, 501);

    let rules = b"<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status>\
        <NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays>\
        </NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";
    s3.done("PUT", "/photos?lifecycle", &[], rules).await;
    let stored = s3.done("GET", "/photos?lifecycle", &[], b"").await;
    assert_eq!(texts(&stored, "NoncurrentDays"), ["3"]);
    assert!(!String::from_utf8_lossy(&stored.body).contains("<?quoit"));
    assert!(texts(&stored, "Expiration").is_empty());
}

pub(super) async fn a_checksum_in_the_url_is_verified(s3: &S3) {
    let of_hello =
        "/photos/url?x-amz-checksum-sha256=LPJNul%2Bwow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ%3D";
    assert_eq!(s3.error("PUT", of_hello, &[], b"other").await, "400 BadDigest");
    s3.done("PUT", of_hello, &[], b"hello").await;
    let of_nothing = "/photos/url?x-amz-checksum-crc32=AAAAAA%3D%3D";
    s3.done("PUT", of_nothing, &[], b"hello").await;
    let of_payload = format!("/photos/url?X-Amz-Content-Sha256={}", "0".repeat(64));
    assert_eq!(s3.error("PUT", &of_payload, &[], b"hello").await, "400 XAmzContentSHA256Mismatch");
}

pub(super) async fn a_plus_in_the_source_of_a_copy_is_a_space(s3: &S3) {
    s3.done("PUT", "/photos/a%20b", &[], b"space").await;
    s3.done("PUT", "/photos/a+b", &[], b"plus").await;
    for (source, expected) in [("photos/a+b", "space"), ("photos/a%2Bb", "plus")] {
        s3.done("PUT", "/photos/copy", &[("x-amz-copy-source", source)], b"").await;
        assert_eq!(s3.done("GET", "/photos/copy", &[], b"").await.body, expected);
    }
}

pub(super) async fn a_copy_onto_itself_undoes_no_put(s3: &S3, other: &S3) {
    let copy = [("x-amz-copy-source", "photos/own"), ("x-amz-metadata-directive", "REPLACE")];
    s3.done("PUT", "/photos/own", &[], &bytes(2 << 20)).await;
    tokio::join!(
        s3.ask("PUT", "/photos/own", &copy, b""),
        other.done("PUT", "/photos/own", &[], b"newer")
    );
    s3.done("PUT", "/photos/own", &copy, b"").await;
    assert!(s3.done("GET", "/photos/own", &[], b"").await.body == "newer");
}

/// The client has a token, and the bucket `logs` exists too.
pub(super) async fn a_bucket_in_the_host_name_is_reached_or_refused(s3: &S3) {
    s3.done("PUT", "/logs/hosted", &[("host", "photos.localhost:9")], b"x").await;
    for (host, target) in [
        ("photos.other.test", "/logs/hosted"),
        ("photos.other.test", "/folder/"),
        ("new.other.test", "/"),
        ("other.test", "/other"),
        ("new.other.test", "/folder/?x-id=PutObject"),
    ] {
        let refusal = s3.ask("PUT", target, &[("host", host)], b"").await;
        assert!(texts(&refusal, "Message").concat().contains("[s3] domain"), "{refusal:?}");
    }
    assert_eq!(s3.error("GET", "/logs/hosted", &[], b"").await, "404 NoSuchKey");
    assert_eq!(s3.ask("HEAD", "/", &[("host", "absent.localhost")], b"").await.status, 404);
    s3.done("GET", "/logs?list-type=2", &[("host", "photos.other.test")], b"").await;
    for host in ["s3.localhost", "other.test", "photos.other.test"] {
        s3.done("GET", "/photos/logs/hosted", &[("host", host)], b"").await;
    }
}
