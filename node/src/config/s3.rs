//! `[s3]`: where the S3 endpoint listens. Its certificates, tokens and limits are those of `[http]`.

use std::net::{Ipv4Addr, SocketAddr};

use super::HttpSettings;
use super::document::Section;

/// `[s3]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S3Settings {
    /// `listen`: the TCP address of the endpoint. Without it, the node has none.
    pub listen: Option<SocketAddr>,
    /// `domain`: the host name under which each bucket has a name of its own, in lower case.
    pub domain: Option<String>,
}

pub(super) fn read(section: &mut Section<'_>, http: &HttpSettings) -> S3Settings {
    let written = section.address("listen");
    let listen = written.as_ref().and_then(|it| {
        it.as_ip().or(it.is_loopback().then(|| (Ipv4Addr::LOCALHOST, it.port()).into()))
    });
    let mistake = match (written, listen) {
        (Some(written), None) => Some(format!(
            "{written} has a host name: write an IP address, such as 0.0.0.0:{}",
            written.port()
        )),
        (_, Some(_)) if !http.data => {
            Some("the endpoint serves data, so it needs http.data = true".to_owned())
        }
        (_, Some(listen)) if listen == http.listen => {
            Some("the endpoint needs a port of its own, and this is that of http.listen".to_owned())
        }
        (_, Some(listen)) if !listen.ip().is_loopback() && !http.is_guarded() => Some(format!(
            "{listen} is reached from other hosts, and whoever reaches it has the data: set http.certificate and http.key, and \
             http.require_token, http.client_authority or http.token_file, or listen on 127.0.0.1"
        )),
        _ => None,
    };
    if let Some(mistake) = mistake {
        section.wrong("listen", mistake);
    }
    let domain = section.text("domain").map(|it| it.to_ascii_lowercase());
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
    };
    if domain.as_ref().is_some_and(|it| !it.split('.').all(is_label)) {
        section
            .wrong("domain", "write a host name without a port or a star, such as s3.example.com");
    }
    S3Settings { listen, domain }
}
