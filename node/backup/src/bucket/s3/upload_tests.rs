//! Uploads to a server on loopback that refuses some of them.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc;
use std::thread;

use super::*;

/// Uploads an object. `refuse` gets the head of each `PUT`, and may return an error code. Returns the lengths of the accepted bodies.
fn upload(
    bytes: usize,
    mut refuse: impl FnMut(&str) -> Option<&'static str> + Send + 'static,
) -> Vec<usize> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let connection = Connection {
        endpoint: Some(format!("http://{}", listener.local_addr().unwrap()).parse().unwrap()),
        region: "any".to_owned(),
        credentials: Credentials::Static { id: "a".into(), secret: "b".into(), token: None },
        authority_pem: None,
    };
    let (sender, accepted) = mpsc::channel();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head).unwrap() > 0 {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let length = length.map_or(0, |it| it.parse().unwrap());
            reader.read_exact(&mut vec![0; length]).unwrap();
            let (status, body) = match head.starts_with("PUT").then(|| refuse(&head)) {
                Some(Some(code)) => (400, format!("<Error><Code>{code}</Code></Error>")),
                Some(None) => sender.send(length).map(|()| (200, String::new())).unwrap(),
                None => (200, "<Result><UploadId>1</UploadId><ETag>1</ETag></Result>".to_owned()),
            };
            let answer =
                format!("HTTP/1.1 {status} Status\r\netag: 1\r\nconnection: close\r\n\r\n{body}");
            stream.write_all(answer.as_bytes()).unwrap();
        }
    });
    let bucket = S3Bucket::new(&"s3://bucket".parse().unwrap(), &connection).unwrap();
    let mut content = Some(vec![0; bytes]);
    bucket.put("object", &mut || Ok(content.take())).unwrap();
    accepted.try_iter().collect()
}

#[test]
fn uploads_suit_a_server_that_needs_checksums_and_one_that_knows_none() {
    for (needs_them, code) in [(true, "InvalidRequest"), (false, "NotImplemented")] {
        let refuse = move |head: &str| {
            (head.contains("x-amz-checksum-sha256:") != needs_them).then_some(code)
        };
        assert_eq!(upload(5, refuse), [5]);
        assert_eq!(upload(PART_BYTES + 5, refuse), [PART_BYTES, 5]);
    }
}

#[test]
fn a_request_timeout_repeats_only_its_part() {
    let mut once = Some("RequestTimeout");
    let refuse = move |head: &str| once.take_if(|_| head.contains("partNumber=2"));
    assert_eq!(upload(PART_BYTES + 5, refuse), [PART_BYTES, 5]);
}
