use std::collections::BTreeMap;

use quoit_signature::Credentials;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::cluster::HttpsCertificate;

const CALLS: u64 = 60;

/// The headers of each complete request that the servers have received.
type Received = Arc<Mutex<Vec<BTreeMap<String, String>>>>;
/// The status for the number of an attempt.
type Script = fn(u32) -> u16;

/// Answers the requests of one connection. The body of each request must be a number in brackets.
async fn serve(stream: TcpStream, tls: TlsAcceptor, script: Script, received: Received) {
    let Ok(mut stream) = tls.accept(stream).await else { return };
    let mut bytes = Vec::new();
    while stream.read_buf(&mut bytes).await.is_ok_and(|count| count > 0) {
        if !bytes.ends_with(b"]") {
            continue;
        }
        let text = String::from_utf8(std::mem::take(&mut bytes)).unwrap();
        let lines = text.lines().map(|line| line.split_once(": ").unwrap_or(("body", line)));
        let request: BTreeMap<_, _> = lines.map(|(a, b)| (a.to_owned(), b.to_owned())).collect();
        let status = script(attempt_of(&request));
        received.lock().unwrap().push(request);
        let response = format!("HTTP/1.1 {status} -\r\ncontent-length: 2\r\n\r\n{{}}");
        let _ = stream.write_all(response.as_bytes()).await;
    }
}

fn attempt_of(request: &BTreeMap<String, String>) -> u32 {
    request["amz-sdk-request"]["attempt=".len()..].split(';').next().unwrap().parse().unwrap()
}

/// Makes calls against two servers on loopback. The body of each call is its index among the outcomes.
async fn run(script: Script, sends_ids: bool) -> (Vec<Outcome>, Counts, Received) {
    let certificate = HttpsCertificate::new().unwrap();
    let key = PrivateKeyDer::try_from(certificate.0.signing_key.serialize_der()).unwrap();
    let config = ServerConfig::builder().with_no_client_auth();
    let config = config.with_single_cert(vec![certificate.0.cert.der().clone()], key).unwrap();
    let (tls, received) = (TlsAcceptor::from(Arc::new(config)), Received::default());
    let mut addresses = Vec::new();
    for _ in 0..2 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        addresses.push(listener.local_addr().unwrap());
        let (tls, received) = (tls.clone(), Arc::clone(&received));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, tls.clone(), script, Arc::clone(&received)));
            }
        });
    }
    let credentials = Credentials { id: "a".into(), secret: "b".into(), session_token: None };
    let endpoint = Endpoint {
        api: crate::cluster::Api::DynamoDb,
        addresses,
        tls: certificate.trusted().unwrap(),
        credentials,
    };
    let sdk = Arc::new(Sdk::new(endpoint, sends_ids, 1));
    let mut calls = JoinSet::new();
    for number in 0..CALLS {
        let sdk = Arc::clone(&sdk);
        let call = async move { sdk.call("GetItem", &json!([number])).await };
        calls.spawn(async move { (number, call.await) });
    }
    let outcomes: BTreeMap<_, _> = calls.join_all().await.into_iter().collect();
    (outcomes.into_values().collect(), sdk.take_counts(), received)
}

#[tokio::test]
async fn all_attempts_of_a_call_and_no_others_have_its_id() {
    let (outcomes, counts, received) =
        run(|attempt| if attempt < 3 { 500 } else { 200 }, true).await;
    let (mut bodies, mut ids) = (BTreeMap::new(), BTreeMap::new());
    for request in received.lock().unwrap().iter() {
        let (id, body) = (&request["amz-sdk-invocation-id"], &request["body"]);
        assert_eq!(bodies.entry(id.clone()).or_insert(body.clone()), body);
        assert_eq!(ids.entry(body.clone()).or_insert(id.clone()), id);
    }
    let done = outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Done(_))).count();
    assert_eq!((counts.calls, counts.rescued), (CALLS, done as u64));
    assert!(done > 0 && (1..counts.repeated).contains(&counts.moved), "{counts}");
}

#[tokio::test]
async fn a_call_is_refused_only_if_none_of_its_attempts_may_have_an_effect() {
    let (outcomes, _, received) = run(|attempt| if attempt == 2 { 500 } else { 503 }, false).await;
    for request in received.lock().unwrap().iter() {
        assert!(!request.contains_key("amz-sdk-invocation-id"));
        let [number]: [usize; 1] = serde_json::from_str(&request["body"]).unwrap();
        if attempt_of(request) == 2 {
            assert!(matches!(outcomes[number], Outcome::Unknown(_)), "{:?}", outcomes[number]);
        }
    }
    assert!(outcomes.iter().any(|outcome| matches!(outcome, Outcome::Refused(_))));
}

#[test]
fn errors_are_refusals_unknown_outcomes_or_unexpected() {
    let of = |status, kind: &str, message: &str| {
        let body = json!({ "__type": format!("com.amazon#{kind}"), "message": message });
        Answer::of(status, body.to_string().as_bytes())
    };
    assert!(matches!(of(400, "ConditionalCheckFailedException", ""), Answer::ConditionFalse(_)));
    assert!(matches!(of(400, "ThrottlingException", ""), Answer::Refused { .. }));
    assert!(matches!(of(500, "InternalServerError", ""), Answer::Unknown(_)));
    assert!(matches!(of(400, "ResourceNotFoundException", ""), Answer::Unexpected(_)));
    assert!(matches!(of(400, "InvalidSignatureException", "no match"), Answer::Unexpected(_)));
    assert!(matches!(Answer::of(200, b"<html>"), Answer::Unexpected(_)));
    let late =
        of(400, "InvalidSignatureException", "Signature expired (20150830T123600Z - 15 min.)");
    let time = Timestamp::parse("20150830T123600Z");
    assert!(matches!(late, Answer::Refused { node_time, .. } if node_time == time), "{late:?}");
}
