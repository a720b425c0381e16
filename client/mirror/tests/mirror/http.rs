//! Real connections on loopback: hosts, TLS, credentials and regions.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fs;
use std::rc::Rc;
use std::sync::Arc;

use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{LocalSet, spawn_local};
use tokio_rustls::TlsAcceptor;

use super::*;

/// For each kind of call that a host has received: the API, the access key id, the region and the session token.
type Seen = Rc<RefCell<BTreeSet<String>>>;

#[tokio::test]
async fn each_host_gets_only_its_calls_with_the_credentials_of_its_side() {
    let Pair { source, target, reports, folder } = Pair::new(3);
    let (source, target) = (Rc::new(source), Rc::new(target));
    let (tls, authority) = tls();
    let home = folder.path().display().to_string();
    fs::create_dir(format!("{home}/.aws")).unwrap();
    fs::write(format!("{home}/authority"), authority).unwrap();
    let config = "[profile other]\nregion = wrong\n[profile  old] # ours\ns3 =\n  region = wrong\nregion=eu-west-1\n  region = wrong\n";
    fs::write(format!("{home}/.aws/config"), config).unwrap();
    let keys = "[old]\r\n; a comment\r\nAWS_ACCESS_KEY_ID = ann\r\naws_secret_access_key = a\r\naws_session_token = t1==\r\n";
    fs::write(format!("{home}/.aws/credentials"), keys).unwrap();
    let variables = BTreeMap::from([
        ("HOME", home.clone()),
        ("AWS_CA_BUNDLE", format!("{home}/authority")),
        ("AWS_SESSION_TOKEN", "wrong".to_owned()),
        ("TO_AWS_ACCESS_KEY_ID", "bob".to_owned()),
        ("TO_AWS_SECRET_ACCESS_KEY", "b".to_owned()),
        ("TO_AWS_SESSION_TOKEN", "t2".to_owned()),
    ]);

    source.before("Scan", 1, |_| Some(Fault::Damaged));
    let run = async {
        let (from, at_from) = listen(&source, &tls).await;
        let (streams, at_streams) = listen(&source, &tls).await;
        let (to, at_to) = listen(&target, &tls).await;
        let arguments = arguments(&format!(
            "--from {from} --from-streams {streams} --from-profile old --to {to} --to-region local \
             --state {home}/state --until-caught-up --settle 1 --segments 1"
        ));
        let variables = |name: &str| variables.get(name).cloned();
        assert_eq!(quoit_mirror::execute(&arguments, LIMIT, &variables, &reports).await, Ok(()));
        [at_from, at_streams, at_to].map(|seen| Vec::from_iter(seen.take()))
    };
    let expected = [
        ["DynamoDB_20120810 ann eu-west-1 t1=="],
        ["DynamoDBStreams_20120810 ann eu-west-1 t1=="],
        ["DynamoDB_20120810 bob local t2"],
    ];
    assert_eq!(LocalSet::new().run_until(run).await, expected);
    assert_eq!(target.world().items, source.world().items);
}

#[tokio::test]
async fn credentials_are_renewed_and_calls_pass_the_proxy() {
    let Pair { source, target, reports, folder } = Pair::new(3);
    let (source, target) = (Rc::new(source), Rc::new(target));
    let (home, (tls, authority)) = (folder.path().display().to_string(), tls());
    fs::write(format!("{home}/authority"), authority).unwrap();
    // Each call prints another key. The source's keys have expired at once, and the target's name no end. The third call fails.
    let script = r#"echo >> "$0.$1"; [ "$(wc -l < "$0.$1")" != 3 ] && printf '{"Version": 1, "AccessKeyId": "%s%s", "SecretAccessKey": "s", "SessionToken": "t" %s}' \
        "$1" "$(wc -l < "$0.$1")" "$2""#;
    fs::write(format!("{home}/keys"), script).unwrap();
    let end = r#"', "Expiration": "2020-01-01T02:00:00+02:00"'"#;
    let config = format!(
        "[profile old]\ncredential_process = sh {home}/keys ann {end}\n[profile new]\ncredential_process = sh {home}/keys bob"
    );
    fs::write(format!("{home}/config"), config).unwrap();
    target.before("BatchWriteItem", 1, |_| Some(Fault::Refusal("ExpiredTokenException")));
    let run = async {
        let ((from, at_from), (to, at_to)) =
            (listen(&source, &tls).await, listen(&target, &tls).await);
        let (proxy, at_proxy) = proxy().await;
        let variables = |name: &str| match name {
            "AWS_CA_BUNDLE" => Some(format!("{home}/authority")),
            "AWS_CONFIG_FILE" => Some(format!("{home}/config")),
            "https_proxy" => Some(format!("http://me:secret@{proxy}")),
            _ => None,
        };
        let arguments = arguments(&format!(
            "--from {from} --from-profile old --to {to} --to-profile new --state {home}/state --until-caught-up --settle 2"
        ));
        assert_eq!(quoit_mirror::execute(&arguments, LIMIT, &variables, &reports).await, Ok(()));
        let has = |seen: &Seen, text: &str| seen.borrow().iter().any(|it| it.contains(text));
        assert!(has(&at_from, " ann1 ") && has(&at_from, " ann2 "), "{at_from:?}");
        assert!(has(&at_to, " bob2 ") && !has(&at_to, " bob3 "), "{at_to:?}");
        for url in [from, to] {
            assert!(has(&at_proxy, &url.replace("https://", "CONNECT ")), "{at_proxy:?}");
        }
        assert!(has(&at_proxy, "Basic bWU6c2VjcmV0"), "{at_proxy:?}");
    };
    LocalSet::new().run_until(run).await;
    assert_eq!(target.world().items, source.world().items);
    assert!(reports.progress.borrow().last().unwrap().consumers_begin_s.is_some());
}

#[tokio::test]
async fn unusable_urls_and_credentials_are_refused_before_any_call() {
    let folder = TempDir::new().unwrap();
    let config = folder.path().join("config");
    let role = "[profile role]\nrole_arn = x\naws_access_key_id = a\naws_secret_access_key = b";
    let processes = "[profile fails]\ncredential_process = exit 7\n[profile prints]\ncredential_process = echo me:secret";
    fs::write(&config, format!("{role}\n{processes}")).unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let host = listener.local_addr().unwrap().to_string();
    let variables = |name: &str| match name {
        "TO_AWS_ACCESS_KEY_ID" => Some("bob".to_owned()),
        "AWS_CONFIG_FILE" => Some(config.display().to_string()),
        _ => None,
    };
    for (options, because) in [
        ("--from HOST", "--from: it is no URL"),
        ("--from http://me:secret@HOST", "--from: it is no URL"),
        ("--from http://HOST --from-streams HOST", "--from-streams: it is no URL"),
        ("--from http://HOST --from-profile absent", "the profile absent is missing"),
        ("--from http://HOST --from-profile role", "no access key of its own"),
        (
            "--from http://HOST --from-profile fails",
            "the profile fails has failed (exit status: 7)",
        ),
        ("--from http://HOST --from-profile prints", "has not printed JSON"),
        ("--from http://HOST", "set both TO_AWS_ACCESS_KEY_ID and"),
    ] {
        let arguments =
            arguments(&format!("--to http://HOST --verify {options}").replace("HOST", &host));
        let ended =
            quoit_mirror::execute(&arguments, Duration::ZERO, &variables, &Reports::default())
                .await;
        let Err(CommandError::BadInput(text)) = ended else { panic!("{options}: {ended:?}") };
        assert!(text.contains(because) && !text.contains("me:secret"), "{options}: {text}");
    }
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err());
}

#[test]
fn only_the_hosts_of_dynamodb_have_their_streams_elsewhere() {
    for (host, region_and_domain) in [
        ("dynamodb.eu-west-1.amazonaws.com", Some("eu-west-1.amazonaws.com")),
        ("dynamodb.eu-west-1.api.aws", Some("eu-west-1.amazonaws.com")),
        ("123.ddb.us-east-2.amazonaws.com", Some("us-east-2.amazonaws.com")),
        ("vpce-1.dynamodb.us-east-2.vpce.amazonaws.com", Some("us-east-2.amazonaws.com")),
        ("dynamodb.cn-north-1.amazonaws.com.cn", Some("cn-north-1.amazonaws.com.cn")),
        ("quoit-1.elb.eu-west-1.amazonaws.com", None),
        ("dynamodb.eu-west-1.example.com", None),
    ] {
        let expected = region_and_domain.map(|it| format!("https://streams.dynamodb.{it}"));
        assert_eq!(quoit_mirror::usual_streams_url(host), expected, "{host}");
    }
}

#[test]
fn a_command_line_needs_both_endpoints_and_a_plain_name() {
    let parses = |line: &str| Line::try_parse_from(line.split(' ')).is_ok();
    assert!(parses("mirror --from a --to b --table orders --verify --rate 1"));
    for wrong in [
        "mirror --from a --table orders",
        "mirror --to b --table orders",
        "mirror --from a --to b --table ../orders",
        "mirror --from a --to b --table orders --rate 0",
        "mirror --from a --to b --table orders --segments 0",
        "mirror --from a --to b --table orders --verify --overwrite",
    ] {
        assert!(!parses(wrong), "{wrong}");
    }
}

/// The TLS of a server on loopback, and its certificate.
fn tls() -> (TlsAcceptor, String) {
    let issued =
        rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).expect("TLS works");
    let key = PrivateKeyDer::Pkcs8(issued.signing_key.serialize_der().into());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let tls = tls
        .expect("TLS works")
        .with_no_client_auth()
        .with_single_cert(vec![issued.cert.der().clone()], key);
    let tls = TlsAcceptor::from(Arc::new(tls.expect("TLS works")));
    (tls, issued.cert.pem())
}

/// A proxy on a port of its own. Returns its address, and the heads of its requests.
async fn proxy() -> (String, Seen) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let (address, seen) = (listener.local_addr().expect("an address").to_string(), Seen::default());
    let noted = seen.clone();
    spawn_local(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(client.read_u8().await.expect("a head").into());
            }
            let host = head.split(' ').nth(1).expect("a host");
            let mut server = TcpStream::connect(host).await.expect("it listens");
            noted.borrow_mut().insert(head);
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("it reads");
            spawn_local(async move { copy_bidirectional(&mut client, &mut server).await });
        }
    });
    (address, seen)
}

/// Serves HTTPS on a port of its own, and returns the URL.
async fn listen(server: &Rc<Server>, tls: &TlsAcceptor) -> (String, Seen) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("https://{}", listener.local_addr().expect("an address"));
    let seen = Seen::default();
    let (server, tls, noted) = (server.clone(), tls.clone(), seen.clone());
    spawn_local(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let stream = TokioIo::new(tls.accept(stream).await.expect("a handshake"));
            let (server, seen) = (server.clone(), noted.clone());
            let service = service_fn(move |request| serve(server.clone(), seen.clone(), request));
            spawn_local(http1::Builder::new().serve_connection(stream, service));
        }
    });
    (url, seen)
}

async fn serve(
    server: Rc<Server>,
    seen: Seen,
    request: Request<Incoming>,
) -> Result<Response<Full<bytes::Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let header = |name: &str| head.headers[name].to_str().expect("text");
    let (api, _) = header("x-amz-target").split_once('.').expect("an API");
    let scope: Vec<_> = header("authorization").split(['=', '/']).collect();
    let token = header("x-amz-security-token");
    seen.borrow_mut().insert(format!("{api} {} {} {token}", scope[1], scope[3]));
    let body = body.collect().await.expect("a body").to_bytes();
    let answer = server.answer(header("x-amz-target"), &body).await.expect("an answer");
    let response = Response::builder().status(answer.status);
    let response = response.header("x-amz-crc32", answer.checksum.expect("a checksum"));
    Ok(response.body(Full::new(answer.body)).expect("a response"))
}
