//! `[telemetry]`: the collector to which the spans of traced requests are sent.

use std::fmt;
use std::str::FromStr;

use hyper::Uri;

/// The path that OTLP over HTTP adds to an endpoint for traces.
const TRACES_PATH: &str = "/v1/traces";
/// Maximum length of an endpoint, in bytes.
const ENDPOINT_BYTES_MAX: usize = 1_024;

/// `[telemetry]`
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TelemetrySettings {
    /// `otlp_endpoint`: the collector of traced requests. `None` (an empty text) switches the export off.
    pub otlp_endpoint: Option<CollectorUrl>,
}

/// The URL of a collector of OpenTelemetry (OTLP over HTTP), without `/v1/traces`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CollectorUrl {
    host: String,
    port: u16,
    /// The URL as it was written, without a slash at its end.
    url: String,
    /// The path to which spans are posted.
    path: String,
}

/// Why a text is not an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CollectorUrlError {
    /// The text is not the URL of a collector.
    #[error("write the URL of a collector of OTLP over HTTP, such as \"http://127.0.0.1:4318\"")]
    NoUrl,
    /// The URL is for HTTPS, which the export does not support.
    #[error(
        "spans are sent by plain http:// only: run a collector on this host, write its URL, such as \
         \"http://127.0.0.1:4318\", and let it send them on by https://"
    )]
    Encrypted,
}

impl CollectorUrl {
    /// The host: an IP address, or a name to be resolved.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The TCP port; 80 if the URL has none.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The path to which spans are posted.
    pub fn path(&self) -> &str {
        &self.path
    }
}

impl fmt::Display for CollectorUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

impl FromStr for CollectorUrl {
    type Err = CollectorUrlError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // The URL parser silently drops everything after a "#".
        if text.len() > ENDPOINT_BYTES_MAX || text.contains('#') {
            return Err(CollectorUrlError::NoUrl);
        }
        let uri: Uri = text.parse().map_err(|_| CollectorUrlError::NoUrl)?;
        match uri.scheme_str() {
            Some("http") => {}
            Some("https") => return Err(CollectorUrlError::Encrypted),
            _ => return Err(CollectorUrlError::NoUrl),
        }
        let authority = uri.authority().ok_or(CollectorUrlError::NoUrl)?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
        let port = authority.port_u16();
        // The parser drops an invalid port, and keeps a password, which would be shown in logs. Compare the parsed
        // host and port with the text to refuse both.
        let whole =
            port.map_or(authority.host().to_owned(), |port| format!("{}:{port}", authority.host()));
        if host.is_empty()
            || port == Some(0)
            || authority.as_str() != whole
            || uri.query().is_some()
        {
            return Err(CollectorUrlError::NoUrl);
        }
        let path = format!("{}{TRACES_PATH}", uri.path().trim_end_matches('/'));
        let url = text.trim_end_matches('/').to_owned();
        Ok(Self { host, port: port.unwrap_or(80), url, path })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_gives_host_port_and_path() {
        for (text, host, port, path) in [
            ("http://127.0.0.1:4318", "127.0.0.1", 4_318, "/v1/traces"),
            ("http://collector/", "collector", 80, "/v1/traces"),
            ("http://[::1]:4318/otlp/", "::1", 4_318, "/otlp/v1/traces"),
        ] {
            let endpoint: CollectorUrl = text.parse().unwrap();
            assert_eq!((endpoint.host(), endpoint.port(), endpoint.path()), (host, port, path));
            assert_eq!(endpoint.to_string().parse(), Ok(endpoint));
        }
    }

    #[test]
    fn wrong_endpoints_are_refused() {
        for text in [
            "127.0.0.1:4318",
            "collector",
            "grpc://127.0.0.1:4317",
            "http://",
            "http://:4318",
            "http://collector:0",
            "http://collector:99999",
            "http://me:secret@collector:4318",
            "http://collector:4318/?key=7",
            "http://collector:4318/#traces",
            "http://two words",
        ] {
            assert_eq!(text.parse::<CollectorUrl>(), Err(CollectorUrlError::NoUrl), "{text}");
        }
        let encrypted = "https://collector:4318".parse::<CollectorUrl>();
        assert_eq!(encrypted, Err(CollectorUrlError::Encrypted));
    }
}
