//! Measures how much a client notices when thousands of other connections burden one node.
//!
//! With a cluster of `quoit up` running, `cargo run --release -p quoit-node --example crowd` measures a
//! foreground client alone, and then beside a crowd of 5,000 connections from 64 loopback addresses. A third
//! of them are idle (they send only a hello), a third are slow (they send the hello byte by byte), and a
//! third are greedy (they send requests without end and do not wait for the answers). The speed of a machine
//! changes from minute to minute, so both are measured three times in alternation, and the client alone once
//! more. The program prints the latencies of each measurement, the ratio of all latencies, the fate of the
//! crowd, and the node's counters. `crowd COUNT DIRECTORY` uses another number of connections, and the
//! credentials in another directory.
//!
//! The crowd is a process of its own that gets the processor only when nobody else needs it (`chrt --idle`).
//! On separate machines its own work would not slow the node down either.

use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{Connection, Endpoint};
use quoit_client::runtime::Backoff;
use quoit_client::{Client, ClientBuilder, Context, TableOptions};
use quoit_node::up::fetch;
use quoit_protocol::{ALPN_CLIENT, AskRecord, ClientRequest, Hello, PROTOCOL_VERSION};
use quoit_ring::ClusterId;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

type Failure = Box<dyn Error + Send + Sync>;

/// Number of tasks of the foreground client. Each has one request in progress.
const FOREGROUND_TASKS: usize = 4;
const KEYS: u64 = 1_000;
const TURNS: usize = 3;
const MEASURED_ALONE: Duration = Duration::from_secs(10);
const MEASURED_BESIDE: Duration = Duration::from_secs(10);
/// How long the crowd connects before the foreground client is measured beside it.
const CROWD_ARRIVAL: Duration = Duration::from_secs(30);
/// How long after the crowd has gone the next measurement begins. By then the node has dropped the
/// connections.
const PAUSE_AFTER_CROWD: Duration = Duration::from_secs(5);
const SOURCES: usize = 64;
/// The pauses of a refused connection before its next attempts.
const PAUSES: Backoff = Backoff::new(100, 10_000);
/// Number of requests that a greedy connection writes before other tasks run.
const GREEDY_BURST: usize = 64;

/// Counters of what happened to the crowd's connections.
#[derive(Default)]
struct CrowdCounters {
    refused: AtomicU64,
    connected: AtomicU64,
    ended: AtomicU64,
    requests: AtomicU64,
}

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if let [flag, count, directory, address] = &arguments[..]
        && flag == "--as-crowd"
    {
        return runtime.block_on(crowd(count.parse()?, Path::new(directory), address.parse()?));
    }
    let count = arguments.first().map_or(Ok(5_000), |text| text.parse())?;
    let directory = arguments.get(1).map_or_else(|| "quoit-data/client".into(), PathBuf::from);
    runtime.block_on(measure(count, &directory))
}

async fn measure(count: usize, directory: &Path) -> Result<(), Failure> {
    let client = ClientBuilder::from_directory(directory)?.connect().await?;
    client.create_table("crowd", TableOptions::default()).await?;
    let table = client.table("crowd").await?.idempotent(true);
    for key in 0..KEYS {
        table.put(format!("key{key}"), vec![1; 1_024], &Context::none()).await?;
    }
    let node = client.record().members[0].address;
    foreground(&client, Duration::from_secs(2)).await?;
    let (mut alone, mut beside) = (Latencies::default(), Latencies::default());
    for _ in 0..TURNS {
        alone.add("alone: ", foreground(&client, MEASURED_ALONE).await?);
        let mut crowd = Command::new("chrt")
            .args(["--idle", "0"])
            .arg(std::env::current_exe()?)
            .args(["--as-crowd", &count.to_string()])
            .arg(directory)
            .arg(node.to_string())
            .stdin(Stdio::null())
            .spawn()?;
        tokio::time::sleep(CROWD_ARRIVAL).await;
        beside.add("beside:", foreground(&client, MEASURED_BESIDE).await?);
        print_connection_metrics(node).await?;
        // Wait without blocking the runtime, since the foreground client has to stay connected.
        tokio::task::spawn_blocking(move || crowd.wait()).await??;
        tokio::time::sleep(PAUSE_AFTER_CROWD).await;
    }
    alone.add("alone: ", foreground(&client, MEASURED_ALONE).await?);
    let ratio = |at: usize| beside.at(at).as_secs_f64() / alone.at(at).as_secs_f64();
    println!("in all, alone:  {alone}");
    println!("in all, beside: {beside}");
    println!(
        "beside {count} connections: p50 {:.2} times what it is alone, p99 {:.2}",
        ratio(50),
        ratio(99)
    );
    client.close().await;
    Ok(())
}

/// Prints the node's counters of accepted and refused connections.
async fn print_connection_metrics(node: SocketAddr) -> Result<(), Failure> {
    let http = SocketAddr::new(node.ip(), node.port() + quoit_node::config::HTTP_PORT_OFFSET);
    let metrics = fetch(http, "/metrics", Duration::from_secs(5)).await?.body;
    let shown = ["quoit_transport_refused_connections_total", "quoit_connections{"];
    for line in metrics.lines().filter(|line| shown.iter().any(|name| line.starts_with(name))) {
        println!("{line}");
    }
    Ok(())
}

/// The latencies and failures of the foreground client.
#[derive(Default)]
struct Latencies {
    /// In ascending order.
    times: Vec<Duration>,
    failed: usize,
}

impl Latencies {
    /// Adds the result of one measurement, and prints it.
    fn add(&mut self, turn: &str, mut latencies: Self) {
        println!("{turn} {latencies}");
        self.times.append(&mut latencies.times);
        self.times.sort_unstable();
        self.failed += latencies.failed;
    }

    fn at(&self, percent: usize) -> Duration {
        self.times.get(self.times.len() * percent / 100).copied().unwrap_or_default()
    }
}

impl std::fmt::Display for Latencies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (requests, failed, p50, p99) =
            (self.times.len(), self.failed, self.at(50), self.at(99));
        write!(f, "{requests} requests, {failed} failed, p50 {p50:.2?}, p99 {p99:.2?}")
    }
}

/// Sends requests for `length`, half of them reads and half writes.
async fn foreground(client: &Client, length: Duration) -> Result<Latencies, Failure> {
    let until = Instant::now() + length;
    let mut tasks = tokio::task::JoinSet::new();
    for task in 0..FOREGROUND_TASKS as u64 {
        let table = client.table("crowd").await?.idempotent(true);
        tasks.spawn(async move {
            let (mut times, mut failed, mut number) = (Vec::new(), 0, task * 7_919);
            while Instant::now() < until {
                number += 1;
                let key = format!("key{}", number * 31 % KEYS);
                let began = Instant::now();
                let done = if number % 2 == 0 {
                    table.get(key).await.is_ok()
                } else {
                    table.put(key, vec![1; 1_024], &Context::none()).await.is_ok()
                };
                times.push(began.elapsed());
                failed += usize::from(!done);
            }
            (times, failed)
        });
    }
    let mut latencies = Latencies::default();
    while let Some(done) = tasks.join_next().await {
        let (times, failed) = done?;
        latencies.times.extend(times);
        latencies.failed += failed;
    }
    latencies.times.sort_unstable();
    Ok(latencies)
}

/// Runs the crowd until the foreground client has been measured.
async fn crowd(count: usize, directory: &Path, node: SocketAddr) -> Result<(), Failure> {
    let (config, cluster) = identity(directory)?;
    let endpoints: Vec<Endpoint> = (0..SOURCES)
        .map(|number| {
            let host = 2 + u8::try_from(number).unwrap_or(0);
            let mut endpoint = Endpoint::client((Ipv4Addr::new(127, 0, 0, host), 0).into())?;
            endpoint.set_default_client_config(config.clone());
            Ok(endpoint)
        })
        .collect::<std::io::Result<_>>()?;
    let counters = Arc::new(CrowdCounters::default());
    let until = Instant::now() + CROWD_ARRIVAL + MEASURED_BESIDE + Duration::from_secs(1);
    let mut tasks = tokio::task::JoinSet::new();
    for number in 0..count {
        let (endpoint, counters) = (endpoints[number % SOURCES].clone(), Arc::clone(&counters));
        tasks.spawn(async move {
            let name = format!("node.{cluster}.quoit");
            let mut pauses = PAUSES;
            while Instant::now() < until {
                let visit = visit(number, &endpoint, node, &name, &counters);
                let was_accepted =
                    tokio::time::timeout_at(until.into(), visit).await.unwrap_or(true);
                // A refused connection waits longer each time, as the client library does.
                if was_accepted {
                    pauses = PAUSES;
                }
                tokio::time::sleep(pauses.pause()).await;
            }
        });
    }
    while tasks.join_next().await.is_some() {}
    let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    println!(
        "the crowd: {} handshakes, {} refused or unanswered, {} connections ended early, {} requests",
        read(&counters.connected),
        read(&counters.refused),
        read(&counters.ended),
        read(&counters.requests)
    );
    Ok(())
}

/// Opens one connection of the crowd and uses it until it ends. Returns whether the node accepted it.
async fn visit(
    number: usize,
    endpoint: &Endpoint,
    node: SocketAddr,
    name: &str,
    counters: &CrowdCounters,
) -> bool {
    let connecting = async { endpoint.connect(node, name).ok()?.await.ok() };
    let Some(connection) = connecting.await else {
        counters.refused.fetch_add(1, Ordering::Relaxed);
        return false;
    };
    counters.connected.fetch_add(1, Ordering::Relaxed);
    let ended = match number % 3 {
        0 => idle(&connection).await,
        1 => slow(&connection).await,
        _ => greedy(&connection, counters).await,
    };
    if ended.is_err() {
        counters.ended.fetch_add(1, Ordering::Relaxed);
    }
    // Slow connections never complete their hello, so the node never accepts them.
    number % 3 != 1
}

async fn idle(connection: &Connection) -> Result<(), Failure> {
    let (mut send, _receive) = connection.open_bi().await?;
    send.write_all(&frame(1, hello())).await?;
    Err(connection.closed().await.into())
}

async fn slow(connection: &Connection) -> Result<(), Failure> {
    let (mut send, _receive) = connection.open_bi().await?;
    for byte in frame(1, hello()) {
        send.write_all(&[byte]).await?;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Err(connection.closed().await.into())
}

async fn greedy(connection: &Connection, counters: &CrowdCounters) -> Result<(), Failure> {
    let (mut send, mut receive) = connection.open_bi().await?;
    send.write_all(&frame(1, hello())).await?;
    let asking = async {
        for request in 0_u64.. {
            let frame = frame(request, AskRecord::default().into());
            send.write_all(&frame).await?;
            counters.requests.fetch_add(1, Ordering::Relaxed);
            if request % GREEDY_BURST as u64 == 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok::<(), Failure>(())
    };
    let reading = async {
        while receive.read_chunk(1 << 16, true).await?.is_some() {}
        Ok::<(), Failure>(())
    };
    tokio::try_join!(asking, reading).map(|_| ())
}

fn hello() -> ClientRequest {
    ClientRequest::Hello(Hello {
        version_min: PROTOCOL_VERSION,
        version_max: PROTOCOL_VERSION,
        cluster: None,
        client: "crowd".into(),
    })
}

fn frame(id: u64, request: ClientRequest) -> BytesMut {
    let mut buffer = BytesMut::new();
    request.put(id, &mut buffer);
    buffer
}

/// The certificate and the cluster id in a client's directory.
fn identity(directory: &Path) -> Result<(quinn::ClientConfig, ClusterId), Failure> {
    let read = |name: &str| std::fs::read(directory.join(name));
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&read("authority.pem")?)?)?;
    let chain = CertificateDer::pem_slice_iter(&read("client.pem")?).collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(&read("client.key")?)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)?;
    tls.alpn_protocols = vec![ALPN_CLIENT.to_vec()];
    let mut transport = quinn::TransportConfig::default();
    transport.keep_alive_interval(Some(Duration::from_secs(5)));
    let mut config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?));
    config.transport_config(Arc::new(transport));
    let text = String::from_utf8(read("client.toml")?)?;
    let document: toml::Table = text.parse()?;
    let cluster = document.get("cluster").and_then(toml::Value::as_str).unwrap_or_default();
    Ok((config, cluster.parse()?))
}
