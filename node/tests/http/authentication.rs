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

/// Adds lines to the section `[http]` of a node's configuration.
fn add_http_settings(config: &Path, lines: &str) {
    let text = fs::read_to_string(config).expect("it was made");
    fs::write(config, text.replace("data = true\n", &format!("data = true\n{lines}")))
        .expect("the directory belongs to the test");
}

/// An HTTPS connector that trusts the authority. It presents the client certificate in the directory
/// `client`, if one is given.
fn connector(authority_pem: &str, client: Option<&Path>) -> TlsConnector {
    let mut roots = rustls::RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(authority_pem.as_bytes()).expect("PEM"))
        .expect("good");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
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
    let issued = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).expect("made");
    let certificate = issued.cert.pem();
    let nodes = Nodes::start_with(|directory, config| {
        let path = |name: &str| directory.join(name).display().to_string();
        fs::write(path("http.pem"), &certificate).expect("the directory belongs to the test");
        fs::write(path("http.key"), issued.signing_key.serialize_pem())
            .expect("the directory belongs to the test");
        fs::write(path("tokens"), format!("# ours\n{TOKEN}\n"))
            .expect("the directory belongs to the test");
        let files = format!(
            "certificate = {:?}\nkey = {:?}\ntoken_file = {:?}\nclient_authority = {:?}\n",
            path("http.pem"),
            path("http.key"),
            path("tokens"),
            path("data/authority.pem"),
        );
        add_http_settings(config, &files);
    })
    .await;
    let address = nodes.address(0);
    // Without encryption, metrics and health are served (`up` has waited for it), but no data.
    assert_eq!(nodes.ask("GET", "/metrics", &[], b"").await.status, 200);
    let bearer = format!("Bearer {TOKEN}");
    let with_token = [("authorization", bearer.as_str())];
    let plain = nodes.ask("GET", "/v1/tables", &with_token, b"").await;
    assert_eq!(plain.problem(), (403, "https-required".into()));
    // The page itself contains no data and is served, but not the data that it shows.
    assert_eq!(nodes.ask("GET", "/", &[], b"").await.status, 200);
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
    let client = nodes.directory.path().join("data/client");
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
    let began = std::time::Instant::now();
    while bench_signed(&nodes, TOKEN) != Some(0) {
        assert!(began.elapsed() < LIMIT, "the token of the file does not sign");
    }
    assert_eq!(bench_signed(&nodes, "guessed"), Some(5));

    // Replace the certificate and the token while the node runs.
    let issued = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).expect("made");
    let write = |name: &str, text: &str| fs::write(nodes.directory.path().join(name), text);
    write("http.pem", &issued.cert.pem()).expect("the directory belongs to the test");
    write("http.key", &issued.signing_key.serialize_pem())
        .expect("the directory belongs to the test");
    write("tokens", "another-token-that-nobody-guesses\n")
        .expect("the directory belongs to the test");
    nodes.signal(0, "-HUP");
    let renewed = connector(&issued.cert.pem(), None);
    let began = std::time::Instant::now();
    while connect(&renewed, address).await.is_err() {
        assert!(began.elapsed() < LIMIT, "the node still uses its old certificate");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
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
    let open = connect(&connector(&issued.cert.pem(), Some(&client)), address)
        .await
        .expect("the certificate is good");
    let client = client.display();
    run_ca(&format!("revoke --strict --client {client} --dir {client}/.. {client}/client.pem"));
    let revoked = client::ask_on(open, address, client::request("GET", "/v1/tables"), "").await;
    assert_eq!(revoked.problem(), (401, "unauthorized".into()));
    nodes.stop().await;
}

/// Writes some items by HTTPS, signed with a token that has no name in the file. Returns the exit code.
fn bench_signed(nodes: &Nodes, secret: &str) -> Option<i32> {
    let output = Command::new(PROGRAM)
        .args(
            "bench --workload put --operations 4 --in-flight 2 --api dynamodb --endpoint"
                .split(' '),
        )
        .arg(format!("https://{}", nodes.address(0)))
        .envs([
            ("AWS_ACCESS_KEY_ID", "token"),
            ("AWS_SECRET_ACCESS_KEY", secret),
            ("AWS_SESSION_TOKEN", ""),
        ])
        .env("AWS_CA_BUNDLE", nodes.directory.path().join("http.pem"))
        .output();
    output.expect("the program runs").status.code()
}

/// Runs `quoit ca` with arguments that are separated by spaces.
fn run_ca(arguments: &str) {
    let output = Command::new(PROGRAM).arg("ca").args(arguments.split_whitespace()).output();
    let output = output.expect("the program runs");
    assert!(output.status.success(), "{arguments}: {output:?}");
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
    let issued = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).expect("made");
    let certificate = issued.cert.pem();
    let nodes = Nodes::start_with(|directory, config| {
        let path = |name: &str| directory.join(name).display().to_string();
        if !directory.join("other").exists() {
            let other = path("other");
            run_ca(&format!("init --dir {other}"));
            for name in ["shop", "lost"] {
                run_ca(&format!("issue --dir {other} --for-client {name} --out {}", path(name)));
            }
            fs::write(path("http.pem"), &certificate).expect("the directory belongs to the test");
            fs::write(path("http.key"), issued.signing_key.serialize_pem())
                .expect("the directory belongs to the test");
        }
        let files = format!(
            "certificate = {:?}\nkey = {:?}\nclient_authority = {:?}\n",
            path("http.pem"),
            path("http.key"),
            path("other/authority.pem"),
        );
        add_http_settings(config, &files);
    })
    .await;
    let (address, path) = (nodes.address(0), |name: &str| nodes.directory.path().join(name));
    let (shop, lost) = (
        connector(&certificate, Some(&path("shop"))),
        connector(&certificate, Some(&path("lost"))),
    );
    assert!(is_accepted(&shop, address).await && is_accepted(&lost, address).await);

    run_ca(&format!(
        "revoke --dir {} {}/client.pem",
        path("other").display(),
        path("lost").display()
    ));
    let config = path("data/n1/quoit.toml");
    let text = fs::read_to_string(&config).expect("it was made");
    let revoked = format!("[tls]\nrevoked = {:?}\n", path("other/revoked.pem"));
    fs::write(&config, text.replace("[tls]\n", &revoked))
        .expect("the directory belongs to the test");
    nodes.signal(0, "-HUP");
    let began = std::time::Instant::now();
    while is_accepted(&lost, address).await {
        assert!(began.elapsed() < LIMIT, "the revoked certificate is still accepted");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(is_accepted(&shop, address).await);
    nodes.stop().await;
}

#[tokio::test]
async fn slow_clients_do_not_block_others_and_are_disconnected() {
    let nodes =
        Nodes::start_with(|_, config| add_http_settings(config, "connections_max = 8\n")).await;
    nodes.table("plain", "").await;
    let mut slow = Vec::new();
    for _ in 0..40 {
        let mut stream = TcpStream::connect(nodes.address(0)).await.expect("it listens");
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
    nodes.stop().await;
}

#[tokio::test]
async fn a_configuration_that_serves_data_without_authentication_is_refused() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = UpOptions {
        directory: directory.path().join("data"),
        nodes: Some(1),
        replication: None,
        base_port: Some(free_base_port()),
        vnodes: None,
        datacenters: None,
        distance: None,
    };
    let config = prepare(&options).expect("it is new").nodes[0].config_path.clone();
    let check = || {
        let check =
            Command::new(PROGRAM).args(["serve", "--check", "--config"]).arg(&config).output();
        let output = check.expect("it runs");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert_eq!(check().0, Some(0));
    add_http_settings(&config, "token_file = \"nowhere\"\n");
    let (code, text) = check();
    assert!(code == Some(2) && text.contains("http.token_file"), "{text}");
    let text = fs::read_to_string(&config).expect("it was made");
    let port = text.find("[http]\nlisten = \"127.0.0.1").expect("as it is made");
    let (before, after) = text.split_at(port);
    fs::write(&config, format!("{before}{}", after.replacen("127.0.0.1", "0.0.0.0", 1)))
        .expect("the directory belongs to the test");
    let (code, text) = check();
    assert!(code == Some(2) && text.contains("is reached from other hosts"), "{text}");
}
