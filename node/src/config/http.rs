//! `[http]`: what the HTTP server offers, its certificates, tokens and limits.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quoit_gateway::{GatewaySettings, HttpTlsSettings, TestAccess, TrustedProxies};
use quoit_ring::Address;

use super::document::Section;
use crate::descriptors::Descriptors;

/// Default maximum number of open HTTP connections in a node without a limit on memory.
const CONNECTIONS_MAX: usize = 4_096;
/// With a limit, the default is one connection for each this many bytes, within these bounds.
const MEMORY_PER_CONNECTION: u64 = 512 << 10;
const CONNECTIONS_BOUNDS: (u64, u64) = (1_024, 16_384);
/// Default of `idle_seconds`. Balancers keep an idle connection for 60 s, and must be the ones that close it.
const IDLE_SECONDS: u64 = 75;
/// Default of `stop_notice_seconds`. The balancers of the large clouds probe every 5 s at best, need two or three failures, and then
/// take some seconds to tell all their hosts.
const STOP_NOTICE_SECONDS: u64 = 20;
/// Default maximum number of operations that the endpoints have in progress.
const IN_FLIGHT_MAX: usize = 256;
/// A node with little memory has one such operation for this number of bytes. Each may gather a page of a MiB.
const MEMORY_PER_OPERATION: u64 = 4 << 20;

/// `[http]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpSettings {
    /// `listen`: the TCP address of `/healthz`, `/readyz`, `/metrics` and `/v1`. Default: on loopback,
    /// [`HTTP_PORT_OFFSET`](super::HTTP_PORT_OFFSET) above the node's UDP port.
    pub listen: SocketAddr,
    /// `listen`, if it has another host name than `localhost`. Until the node has resolved the name, the field `listen` has
    /// the address that says "any".
    pub host: Option<Address>,
    /// `data`: whether `/v1` serves the cluster's data.
    pub data: bool,
    /// `page`: whether the web page about the cluster is served.
    pub page: bool,
    /// `certificate`, `key`, `client_authority`: credentials for HTTPS. If they are set, data is served by HTTPS
    /// only.
    pub tls: Option<HttpTlsSettings>,
    /// `token_file`: a file with one token per line. A client without a certificate must send one of them to get
    /// data.
    pub token_file: Option<PathBuf>,
    /// `require_token`: whether a client without a certificate must send a token, even before the cluster has one.
    pub require_token: bool,
    /// `connections_max`: maximum number of open connections.
    pub connections_max: usize,
    /// `connections_per_source_max`: maximum number of open connections from one address.
    pub connections_per_source_max: usize,
    /// `in_flight_max`: maximum number of operations that the endpoints have in progress.
    pub in_flight_max: usize,
    /// `idle_seconds`: how long a connection may wait for a request.
    pub idle_seconds: u64,
    /// `stop_notice_seconds`: how long a stopping node fails the probes of load balancers before it closes its ports.
    pub stop_notice_seconds: u64,
    /// `trusted_proxies`: the proxies that may name the address of a client.
    pub trusted_proxies: TrustedProxies,
    /// `plain_from_proxies`: whether these proxies end TLS, and get data by plain HTTP. Clients then always need credentials.
    pub plain_from_proxies: bool,
    /// `threads`: number of threads that serve HTTP and the endpoints for DynamoDB and S3. 0: half of the cores.
    pub threads: usize,
}

impl HttpSettings {
    /// The URL of data or of the page on this node, which are served by HTTPS only if it is configured.
    pub fn url(&self, path: &str) -> String {
        format!("{}://{}{path}", self.scheme(), self.written_listen())
    }

    /// The beginning of the URLs of data.
    pub fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    /// `listen` as the configuration has it.
    pub fn written_listen(&self) -> Address {
        self.host.clone().unwrap_or_else(|| self.listen.into())
    }

    /// The settings of the gateway behind the API.
    pub(super) fn gateway(
        &self,
        s3_listen: Option<SocketAddr>,
        memory_bytes: Option<u64>,
        test_access: Option<TestAccess>,
    ) -> GatewaySettings {
        GatewaySettings {
            listen: self.listen,
            s3_listen,
            tls: self.tls.clone(),
            token_file: self.token_file.clone(),
            require_token: self.require_token,
            connections_max: self.connections_max.min(Descriptors::of_process().connections()),
            connections_per_source_max: self.connections_per_source_max,
            in_flight_max: self.in_flight_max,
            memory_bytes,
            idle: Duration::from_secs(self.idle_seconds),
            stop_notice: Duration::from_secs(self.stop_notice_seconds),
            trusted_proxies: self.trusted_proxies.clone(),
            plain_from_proxies: self.plain_from_proxies,
            threads: if self.threads == 0 { fitting_threads() } else { self.threads },
            // For the page alone, the gateway connects when the page is first opened.
            connects_at_once: self.data,
            test_access,
        }
    }

    /// Whether data may be served to other hosts: by HTTPS, and only to clients that authenticate.
    pub fn is_guarded(&self) -> bool {
        self.plain_from_proxies
            || self.tls.as_ref().is_some_and(|tls| {
                tls.client_authority.is_some() || self.token_file.is_some() || self.require_token
            })
    }
}

pub(super) fn read(
    section: &mut Section<'_>,
    directory: &Path,
    default: SocketAddr,
    memory_bytes: Option<u64>,
) -> HttpSettings {
    let written = section.address("listen").unwrap_or_else(|| default.into());
    let (listen, host) = match written.if_named() {
        Some(host) if host.is_loopback() => ((Ipv4Addr::LOCALHOST, host.port()).into(), None),
        host => (written.unresolved(), host),
    };
    let data = section.switch("data", false);
    // The page shows keys. If other hosts can reach it, it must be switched on explicitly.
    let page = section.switch("page", data || listen.ip().is_loopback());
    let mut path = |key| section.path(key, directory);
    let (certificate, key) = (path("certificate"), path("key"));
    let (client_authority, token_file) = (path("client_authority"), path("token_file"));
    match (&certificate, &key) {
        (Some(_), None) => section.wrong("certificate", "needs http.key beside it"),
        (None, Some(_)) => section.wrong("key", "needs http.certificate beside it"),
        (None, None) if client_authority.is_some() => section.wrong(
            "client_authority",
            "clients show certificates by HTTPS only: set http.certificate and http.key too",
        ),
        (Some(_), Some(_)) | (None, None) => {}
    }
    for (key, given) in [("client_authority", &client_authority), ("token_file", &token_file)] {
        if given.is_some() && !data && !page {
            section.wrong(key, "protects only data and the page, which are not served: set http.data or http.page = true too");
        }
    }
    let tls = match (certificate, key) {
        (Some(certificate), Some(key)) => {
            Some(HttpTlsSettings { certificate, key, client_authority })
        }
        _ => None,
    };
    let (least, most) = CONNECTIONS_BOUNDS;
    let fitting = memory_bytes
        .map_or(CONNECTIONS_MAX, |it| (it / MEMORY_PER_CONNECTION).clamp(least, most) as usize);
    let connections_max = section.number("connections_max", 8..=100_000, fitting);
    let in_flight = memory_bytes.map_or(IN_FLIGHT_MAX, |it| {
        ((it / MEMORY_PER_OPERATION) as usize).clamp(IN_FLIGHT_MAX / 4, IN_FLIGHT_MAX)
    });
    let (trusted_proxies, plain_from_proxies) = read_proxies(section);
    let settings = HttpSettings {
        listen,
        host,
        data,
        page,
        tls,
        token_file,
        require_token: section.switch("require_token", false),
        connections_max,
        trusted_proxies,
        plain_from_proxies,
        idle_seconds: section.number("idle_seconds", 1..=86_400, IDLE_SECONDS),
        stop_notice_seconds: section.number("stop_notice_seconds", 0..=600, STOP_NOTICE_SECONDS),
        connections_per_source_max: section.number(
            "connections_per_source_max",
            1..=100_000,
            connections_max,
        ),
        in_flight_max: section.number("in_flight_max", 1..=4_096, in_flight),
        threads: section.number("threads", 0..=256, 0),
    };
    if (data || page) && !listen.ip().is_loopback() && !settings.is_guarded() {
        let (served, what) = match data {
            true => ("http.data", "has the data"),
            false => ("http.page", "sees the cluster, and some of its keys"),
        };
        section.wrong(
            "listen",
            format!(
                "{written} is reached from other hosts, and with {served} = true whoever reaches it \
                 {what}: set http.certificate and http.key, and http.require_token, \
                 http.client_authority or http.token_file, or listen on 127.0.0.1; behind a proxy that ends TLS, set http.plain_from_proxies"
            ),
        );
    }
    settings
}

fn read_proxies(section: &mut Section<'_>) -> (TrustedProxies, bool) {
    let texts = section.texts("trusted_proxies", "[\"192.0.2.0/24\"]").unwrap_or_default();
    let proxies =
        TrustedProxies::parse(&texts).map_err(|error| section.wrong("trusted_proxies", error));
    let is_plain = section.switch("plain_from_proxies", false);
    if is_plain && texts.is_empty() {
        section.wrong(
            "plain_from_proxies",
            "needs the addresses of the proxies in http.trusted_proxies",
        );
    }
    (proxies.unwrap_or_default(), is_plain)
}

/// Half of the cores that the process may use. The others are for the event loop and the storage threads.
fn fitting_threads() -> usize {
    (quoit_server::storage_worker::cores() / 2).clamp(1, 16)
}
