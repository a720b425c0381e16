//! The address of a client whose request has passed proxies.

use std::net::{IpAddr, SocketAddr};

use hyper::HeaderMap;
use ipnet::IpNet;

/// The load balancers and other proxies whose header `X-Forwarded-For` is believed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrustedProxies(pub Vec<IpNet>);

impl TrustedProxies {
    /// Reads addresses and networks.
    ///
    /// # Errors
    /// The first text that is neither, with advice.
    pub fn parse(texts: &[impl AsRef<str>]) -> Result<Self, String> {
        let parse = |text: &str| {
            let single = |_| text.parse().map(|it: IpAddr| it.to_canonical().into());
            text.parse().or_else(single).map_err(|_| {
                format!(
                    "{text:?} is no address and no network: write \"192.0.2.7\" or \"192.0.2.0/24\""
                )
            })
        };
        texts.iter().map(|it| parse(it.as_ref().trim())).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address))
    }

    /// The client of a request from `peer`, with the port 0 if no proxy has named one. Each proxy appends the address that it has seen,
    /// and a client can invent all entries before its own. So the list is read from its end, up to the first address of no proxy.
    pub fn client_of(&self, peer: SocketAddr, headers: &HeaderMap) -> SocketAddr {
        let lines = headers.get_all("x-forwarded-for").iter().rev();
        let mut entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        let mut client = peer;
        while self.contains(client.ip())
            && let Some(earlier) = entries.next().and_then(address_of)
        {
            client = earlier;
        }
        client
    }
}

fn address_of(entry: &[u8]) -> Option<SocketAddr> {
    let text = str::from_utf8(entry).ok()?.trim();
    let without_port = || Some(SocketAddr::new(text.trim_matches(['[', ']']).parse().ok()?, 0));
    text.parse().ok().or_else(without_port).map(quoit_ring::canonical)
}

#[cfg(test)]
mod tests {
    use hyper::header::{HeaderName, HeaderValue};

    use super::*;

    fn client(peer: &str, lines: &[&str]) -> String {
        let header = |line: &&str| {
            (
                HeaderName::from_static("x-forwarded-for"),
                HeaderValue::from_bytes(line.as_bytes()).unwrap(),
            )
        };
        let proxies = TrustedProxies::parse(&["10.0.0.0/8", "::1"]).unwrap();
        proxies.client_of(peer.parse().unwrap(), &lines.iter().map(header).collect()).to_string()
    }

    #[test]
    fn the_client_is_the_last_address_that_is_no_proxy() {
        assert_eq!(client("10.0.0.1:9", &["1.1.1.1", "192.0.2.7, 10.0.0.2"]), "192.0.2.7:0");
        assert_eq!(client("[::1]:9", &["[2001:db8::7]:80"]), "[2001:db8::7]:80");
        assert_eq!(client("10.0.0.1:9", &["192.0.2.7, unknown"]), "10.0.0.1:9");
        assert!(TrustedProxies::parse(&["balancer"]).unwrap_err().contains("192.0.2.0/24"));
    }

    proptest::proptest! {
        #[test]
        fn nothing_that_a_client_writes_changes_its_address(written in r"([ -~é]|10\.0\.0\.3|1\.1\.1\.1|,){0,12}") {
            assert_eq!(client("192.0.2.7:9", &[&written]), "192.0.2.7:9");
            assert_eq!(client("10.0.0.1:9", &[&format!("{written}, 192.0.2.7")]), "192.0.2.7:0");
        }
    }
}
