//! Authentication by tokens and client certificates over HTTPS, and limits for slow clients.

use std::fs;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::*;

const TOKEN: &str = "a-token-that-nobody-guesses";

/// The settings in `[http]` for the files of [`issue_certificate`].
const HTTPS: &str = "certificate = '../../http.pem'\nkey = '../../http.key'";

/// Writes a new certificate for HTTPS and its key. Returns the certificate.
fn issue_certificate(launcher: &Launcher) -> String {
    let issued = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).expect("made");
    fs::write(launcher.path("http.pem"), issued.cert.pem()).expect("written");
    fs::write(launcher.path("http.key"), issued.signing_key.serialize_pem()).expect("written");
    issued.cert.pem()
}

/// An HTTPS connector that trusts the authority. It presents the client certificate in the directory
/// `client`, if one is given.
fn connector(authority_pem: &str, client: Option<&Path>) -> TlsConnector {
    let mut roots = rustls::RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(authority_pem.as_bytes()).expect("PEM"))
        .expect("good");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    // So the tests use both versions.
    let version = if client.is_some() { &rustls::version::TLS13 } else { &rustls::version::TLS12 };
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .expect("a known version")
        .with_root_certificates(roots);
    let config = match client {
        None => builder.with_no_client_auth(),
        Some(directory) => {
            let read = |name: &str| fs::read(directory.join(name)).expect("`prepare` made it");
            let chain = vec![CertificateDer::from_pem_slice(&read("client.pem")).expect("PEM")];
            let key = PrivateKeyDer::from_pem_slice(&read("client.key")).expect("PEM");
            builder.with_client_auth_cert(chain, key).expect("the key belongs to the certificate")
        }
    };
    TlsConnector::from(Arc::new(config))
}

async fn connect(
    connector: &TlsConnector,
    address: SocketAddr,
) -> std::io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(address).await.expect("it listens");
    let name = ServerName::try_from("127.0.0.1").expect("an address");
    connector.connect(name, stream).await
}

async fn ask_encrypted(
    connector: &TlsConnector,
    address: SocketAddr,
    headers: &[(&str, &str)],
) -> Answer {
    let stream = connect(connector, address).await.expect("the certificate is good");
    let request = client::request("GET", "/v1/tables");
    let request =
        headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    client::ask_on(stream, address, request, "").await
}

#[tokio::test]
async fn data_requires_https_and_a_token_or_client_certificate() {
    let launcher = cluster();
    let certificate = issue_certificate(&launcher);
    fs::write(launcher.path("tokens"), format!("# ours\n{TOKEN}\n")).expect("written");
    let callers = "token_file = '../../tokens'\nclient_authority = '../authority.pem'";
    let nodes = launcher.configure("[http]", HTTPS).configure("[http]", callers).start();
    let address = nodes.http_address(0);
    // Without encryption, metrics and health are served (`up` has waited for it), but no data.
    assert_eq!(nodes.ask("GET", "/metrics", &[], b"").await.status, 200);
    let bearer = format!("Bearer {TOKEN}");
    let with_token = [("authorization", bearer.as_str())];
    let plain = nodes.ask("GET", "/v1/tables", &with_token, b"").await;
    assert_eq!(plain.problem(), (403, "https-required".into()));
    // The page itself contains no data and is served, but not the data that it shows.
    assert_eq!(nodes.ask("GET", "/ui", &[], b"").await.status, 200);
    let plain = nodes.ask("GET", "/ui/cluster.json", &with_token, b"").await;
    assert_eq!(plain.problem(), (403, "https-required".into()));

    let anonymous = connector(&certificate, None);
    let unauthenticated = ask_encrypted(&anonymous, address, &[]).await;
    assert_eq!(unauthenticated.problem(), (401, "unauthorized".into()));
    assert!(unauthenticated.header("www-authenticate").starts_with("Bearer"));
    let wrong =
        ask_encrypted(&anonymous, address, &[("authorization", "Bearer a-token-that-nobody")])
            .await;
    assert_eq!(wrong.status, 401);
    assert_eq!(ask_encrypted(&anonymous, address, &with_token).await.status, 200);
    let client = nodes.client_directory();
    let with_certificate = connector(&certificate, Some(&client));
    assert_eq!(ask_encrypted(&with_certificate, address, &[]).await.status, 200);

    // The same holds for the DynamoDB API. With a client certificate, the signature does not matter.
    let list_tables = || {
        let request =
            client::request("POST", "/").header("x-amz-target", "DynamoDB_20120810.ListTables");
        ANY_SIGNATURE.iter().fold(request, |request, (name, value)| request.header(*name, *value))
    };
    let plain = ask(address, list_tables(), "{}").await;
    assert!(plain.json().to_string().contains("use https://"), "{plain:?}");
    for (connector, status) in [(&anonymous, 400), (&with_certificate, 200)] {
        let stream = connect(connector, address).await.expect("the certificate is good");
        assert_eq!(client::ask_on(stream, address, list_tables(), "{}").await.status, status);
    }
    // The first table with a schema needs connections between all members.
    until("the token of the file signs", || bench_signed(&nodes, TOKEN) == Some(0));
    assert_eq!(bench_signed(&nodes, "guessed"), Some(5));

    // Replace the certificate and the token while the node runs.
    let certificate = issue_certificate(&nodes);
    fs::write(nodes.path("tokens"), "another-token-that-nobody-guesses\n")
        .expect("the directory belongs to the test");
    nodes.signal("n1", Signal::HUP);
    let renewed = connector(&certificate, None);
    until_async("the node has the new certificate", async || connect(&renewed, address).await)
        .await;
    assert!(
        connect(&anonymous, address).await.is_err(),
        "the node still shows its old certificate"
    );
    assert_eq!(ask_encrypted(&renewed, address, &with_token).await.status, 401);
    let bearer = [("authorization", "Bearer another-token-that-nobody-guesses")];
    assert_eq!(ask_encrypted(&renewed, address, &bearer).await.status, 200);
    let secrets = [TOKEN, "another-token-that-nobody-guesses"];
    assert_eq!(secrets.map(|secret| bench_signed(&nodes, secret)), [Some(5), Some(0)]);

    // A revocation in the cluster record also holds on a connection that is open already.
    let open = connect(&connector(&certificate, Some(&client)), address)
        .await
        .expect("the certificate is good");
    let client = client.display();
    run_ca(&format!("revoke --client {client} --dir {client}/.. {client}/client.pem"));
    let revoked = client::ask_on(open, address, client::request("GET", "/v1/tables"), "").await;
    assert_eq!(revoked.problem(), (401, "unauthorized".into()));
    nodes.stop();
}

/// Writes some items by HTTPS, signed with a token that has no name in the file. Returns the exit code.
fn bench_signed(nodes: &Up, secret: &str) -> Option<i32> {
    let output = nodes
        .quoit()
        .args(
            "bench --workload put --operations 4 --in-flight 2 --api dynamodb --endpoint"
                .split(' '),
        )
        .arg(format!("https://{}", nodes.http_address(0)))
        .envs([
            ("AWS_ACCESS_KEY_ID", "token"),
            ("AWS_SECRET_ACCESS_KEY", secret),
            ("AWS_SESSION_TOKEN", ""),
        ])
        .env("AWS_CA_BUNDLE", nodes.path("http.pem"))
        .output();
    output.expect("the program runs").status.code()
}

/// Runs `quoit ca` with arguments that are separated by spaces.
fn run_ca(arguments: &str) {
    succeeds(Command::new(PROGRAM).arg("ca").args(arguments.split_whitespace()));
}

/// Whether the node accepts a new connection with the connector's certificate and answers a request.
async fn is_accepted(connector: &TlsConnector, address: SocketAddr) -> bool {
    let Ok(mut stream) = connect(connector, address).await else { return false };
    let request = b"GET /v1/tables HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    let mut answer = Vec::new();
    let asked = stream.write_all(request).await;
    let read = stream.read_to_end(&mut answer).await;
    asked.is_ok() && read.is_ok() && answer.starts_with(b"HTTP/1.1 200 ")
}

#[tokio::test]
async fn the_authority_of_http_clients_can_revoke_their_certificates() {
    let launcher = cluster().nodes(1);
    let certificate = issue_certificate(&launcher);
    let path = |name: &str| launcher.path(name);
    let other = path("other").display().to_string();
    run_ca(&format!("init --dir {other}"));
    for name in ["shop", "lost"] {
        run_ca(&format!("issue --dir {other} --for-client {name} --out {}", path(name).display()));
    }
    let callers = "client_authority = '../../other/authority.pem'";
    let nodes = launcher.configure("[http]", HTTPS).configure("[http]", callers).start();
    let address = nodes.http_address(0);
    let (shop, lost) = (
        connector(&certificate, Some(&path("shop"))),
        connector(&certificate, Some(&path("lost"))),
    );
    assert!(is_accepted(&shop, address).await && is_accepted(&lost, address).await);

    run_ca(&format!("revoke --file-only --dir {other} {}/client.pem", path("lost").display()));
    nodes.configure("[tls]", "revoked = '../../other/revoked.pem'");
    nodes.signal("n1", Signal::HUP);
    until_async("the certificate is refused", async || !is_accepted(&lost, address).await).await;
    assert!(is_accepted(&shop, address).await);
    nodes.stop();
}

#[tokio::test]
async fn slow_clients_do_not_block_others_and_are_disconnected() {
    let nodes = cluster().nodes(1).configure("[http]", "connections_max = 8").start();
    nodes.table("plain", r#"{"n": 1}"#).await;
    let mut slow = Vec::new();
    for _ in 0..40 {
        let mut stream = TcpStream::connect(nodes.http_address(0)).await.expect("it listens");
        stream.write_all(b"GET /v1/tables HTTP/1.1\r\nhost: ").await.expect("the node reads");
        slow.push(stream);
    }
    // There are more connections than allowed, but a new client gets an answer nevertheless.
    assert_eq!(nodes.ask("GET", "/v1/tables", &[], b"").await.status, 200);
    let mut byte = [0];
    let first = tokio::time::timeout(LIMIT, slow[0].read(&mut byte))
        .await
        .expect("the node closes the connection");
    assert!(!matches!(first, Ok(1..)), "{first:?}");
    // The last slow client is disconnected when its time for sending the request is over.
    let last = slow.last_mut().expect("there are 40");
    let ended = tokio::time::timeout(LIMIT, last.read_to_end(&mut Vec::new())).await;
    assert!(ended.is_ok(), "the connection is still open");
    nodes.stop();
}

#[test]
fn a_configuration_that_serves_data_without_authentication_is_refused() {
    let launcher = cluster().nodes(1);
    let mut check = launcher.quoit();
    succeeds(check.args(["serve", "--check", "--config"]).arg(launcher.config("n1")));
    launcher.configure("[http]", "token_file = 'nowhere'");
    fails(&mut check, 2, "http.token_file");
    let address = launcher.http_address(0).to_string();
    launcher.edit_config("n1", |it| it.replace(&address, &address.replace("127.0.0.1", "0.0.0.0")));
    fails(&mut check, 2, "is reached from other hosts");
}
