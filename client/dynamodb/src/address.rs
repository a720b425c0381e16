//! The URL of an endpoint, and how a connection to it is opened.

use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Uri;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::HeaderValue;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tower_service::Service;

/// Sends requests over a connection. The connection is closed when this value is dropped.
pub(super) type Sender = SendRequest<Full<Bytes>>;

/// The URL of an endpoint.
#[derive(Clone)]
pub struct Address {
    pub(super) url: String,
    /// The value of the header `Host`.
    pub(super) authority: HeaderValue,
    pub(super) path: Uri,
    host: String,
    port: u16,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    /// The proxy that connects to the host.
    proxy: Option<Intercept>,
}

/// Why a URL cannot be used. Nothing was sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The text is malformed, or has a password. So the message does not repeat the text.
    #[error("it is no URL such as http://127.0.0.1:7201")]
    NoUrl,
    /// The file with this path cannot be read, for this reason.
    #[error("{0} (AWS_CA_BUNDLE) cannot be read: {1}")]
    Bundle(String, String),
    /// Neither the file nor the system has the certificate of an authority.
    #[error(
        "no authority for HTTPS is known: set AWS_CA_BUNDLE to a PEM file with its certificate"
    )]
    NoAuthority,
    /// The URL of the proxy is malformed, or of another kind. It may have a password, so the message does not repeat it.
    #[error("HTTPS_PROXY is no URL such as http://proxy.example.com:3128")]
    Proxy,
}

impl Address {
    /// Reads a URL. For HTTPS, it also reads the trusted authorities: those in the file `bundle`, or else the system's.
    ///
    /// # Errors
    /// See [`AddressError`].
    pub fn parse(url: &str, bundle: Option<&str>) -> Result<Self, AddressError> {
        let wrong = || AddressError::NoUrl;
        let uri: Uri = url.parse().map_err(|_| wrong())?;
        let authority =
            uri.authority().filter(|it| !it.host().is_empty() && !it.as_str().contains('@'));
        let authority = authority.ok_or_else(wrong)?;
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let (default_port, tls) = match uri.scheme_str() {
            Some("http") => (80, None),
            Some("https") => {
                let name = ServerName::try_from(host.clone()).map_err(|_| wrong())?;
                (443, Some((connector(bundle)?, name)))
            }
            _ => return Err(wrong()),
        };
        let has_port = authority.as_str() != authority.host();
        Ok(Self {
            url: url.to_owned(),
            authority: authority.as_str().parse().map_err(|_| wrong())?,
            path: uri.path().parse().map_err(|_| wrong())?,
            port: if has_port { authority.port_u16().ok_or_else(wrong)? } else { default_port },
            host,
            tls,
            proxy: None,
        })
    }

    /// Reaches an endpoint with HTTPS through a proxy, unless its host is among the `exceptions`. The texts are those of the
    /// variables `HTTPS_PROXY` and `NO_PROXY`.
    ///
    /// # Errors
    /// [`AddressError::Proxy`].
    pub fn through(self, proxy: &str, exceptions: &str) -> Result<Self, AddressError> {
        let uri = self.url.parse().map_err(|_| AddressError::NoUrl)?;
        let is_meant = Matcher::builder().https("proxy").no(exceptions).build().intercept(&uri);
        if is_meant.is_none() {
            return Ok(self);
        }
        let proxy = Matcher::builder().https(proxy).build().intercept(&uri);
        let proxy = proxy.filter(|it| it.uri().scheme_str() == Some("http"));
        Ok(Self { proxy: Some(proxy.ok_or(AddressError::Proxy)?), ..self })
    }

    /// The name or the IP address of the host.
    pub fn host(&self) -> &str {
        &self.host
    }

    pub(super) async fn connect(&self) -> Result<Sender, Box<dyn Error + Send + Sync>> {
        let stream = match &self.proxy {
            Some(proxy) => tunnel(proxy, self.url.parse()?).await?,
            None => TcpStream::connect((self.host.as_str(), self.port)).await?,
        };
        stream.set_nodelay(true)?;
        Ok(match &self.tls {
            Some((tls, name)) => start(tls.connect(name.clone(), stream).await?).await?,
            None => start(stream).await?,
        })
    }
}

async fn tunnel(proxy: &Intercept, to: Uri) -> Result<TcpStream, String> {
    let mut tunnel = Tunnel::new(proxy.uri().clone(), HttpConnector::new());
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    let connected = tunnel.call(to).await.map(TokioIo::into_inner);
    connected.map_err(|error| format!("{error} (the proxy is {}, from HTTPS_PROXY)", proxy.uri()))
}

async fn start(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> hyper::Result<Sender> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The sender reports the errors of the connection.
    tokio::spawn(connection);
    Ok(sender)
}

fn connector(bundle: Option<&str>) -> Result<TlsConnector, AddressError> {
    let certificates = match bundle {
        Some(path) => {
            let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
            read.map_err(|error| AddressError::Bundle(path.to_owned(), error.to_string()))?
        }
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        return Err(AddressError::NoAuthority);
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(
        rustls::crypto::aws_lc_rs::default_provider(),
    ));
    let builder = builder
        .with_safe_default_protocol_versions()
        .expect("the default provider has the default versions");
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_serves_only_https_and_no_exceptions() {
        let proxy_of = |url: &str, proxy: &str| {
            let address = Address { url: url.to_owned(), ..Address::parse("http://a", None)? };
            Ok(address
                .through(proxy, "inner.example, 10.0.0.0/8")?
                .proxy
                .map(|it| it.uri().to_string()))
        };
        assert_eq!(
            proxy_of("https://a.example", "proxy:3128"),
            Ok(Some("http://proxy:3128/".to_owned()))
        );
        for url in ["http://a.example", "https://q.inner.example:8201", "https://10.1.2.3"] {
            assert_eq!(proxy_of(url, "proxy:3128"), Ok(None), "{url}");
        }
        for proxy in ["socks5://proxy", "http://", "two words"] {
            assert_eq!(proxy_of("https://a.example", proxy), Err(AddressError::Proxy), "{proxy}");
        }
    }

    #[test]
    fn an_endpoint_is_a_url_with_a_scheme_and_a_host() {
        let address = Address::parse("http://[::1]:7201", None).unwrap();
        assert_eq!((address.host.as_str(), address.port, address.path.path()), ("::1", 7201, "/"));
        assert_eq!(address.authority, "[::1]:7201");
        assert_eq!(Address::parse("http://localhost/", None).unwrap().port, 80);
        for wrong in [
            "",
            "127.0.0.1:7201",
            "ftp://a",
            "http://",
            "http://:80",
            "http://a:99999",
            "http://me:secret@a",
        ] {
            assert!(matches!(Address::parse(wrong, None), Err(AddressError::NoUrl)), "{wrong}");
        }
        let unread = Address::parse("https://localhost", Some("/nowhere"));
        assert!(unread.is_err_and(|error| error.to_string().contains("AWS_CA_BUNDLE")));
    }
}
