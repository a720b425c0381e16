//! Addresses as people write them: an IP address or a host name, and a port.
//!
//! This package never resolves a name. An address says where to try; only the certificate says which node has answered.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{canonical, odd_character_hint};

/// Maximum length of a host name without its final dot, in bytes (RFC 1035, section 2.3.4).
const HOST_BYTES_MAX: usize = 253;
/// Maximum length of one label of a host name, in bytes.
pub(crate) const LABEL_BYTES_MAX: usize = 63;
/// Maximum number of characters of a wrong text that an error repeats.
const SHOWN_CHARACTERS_MAX: usize = 80;

/// The UDP address of a node, such as `192.0.2.1:7101`, `[2001:db8::1]:7101` or `db1.example.com:7101`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Address(Form);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Form {
    Ip(SocketAddr),
    /// A host name in lower case, and a port.
    Host(String, u16),
}

/// A text that is not an address.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} {cause}")]
pub struct ParseAddressError {
    text: String,
    cause: String,
}

crate::debug_as_sentence!(ParseAddressError);

impl Address {
    /// The IP address and the port; `None` for a host name.
    pub fn as_ip(&self) -> Option<SocketAddr> {
        match self.0 {
            Form::Ip(address) => Some(address),
            Form::Host(..) => None,
        }
    }

    /// This address, if it has a host name.
    pub fn if_named(&self) -> Option<Self> {
        self.as_ip().is_none().then(|| self.clone())
    }

    /// The IP address for [`Member::address`](crate::Member::address) before a name is resolved. For a host name, this is
    /// the address that says "any", which nobody can dial.
    pub fn unresolved(&self) -> SocketAddr {
        self.as_ip().unwrap_or_else(|| (Ipv4Addr::UNSPECIFIED, self.port()).into())
    }

    /// The port.
    pub fn port(&self) -> u16 {
        match self.0 {
            Form::Ip(address) => address.port(),
            Form::Host(_, port) => port,
        }
    }

    /// Whether this is the IP address that says "any".
    pub fn is_unspecified(&self) -> bool {
        self.as_ip().is_some_and(|address| address.ip().is_unspecified())
    }

    /// Whether only the own host is certain to be reached here. Of all names, only `localhost` counts: any other one may
    /// resolve to another host tomorrow.
    pub fn is_loopback(&self) -> bool {
        match &self.0 {
            Form::Ip(address) => address.ip().is_loopback(),
            Form::Host(host, _) => host == "localhost",
        }
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self(Form::Ip(canonical(address)))
    }
}

impl FromStr for Address {
    type Err = ParseAddressError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).map_err(|cause| {
            let hint = odd_character_hint(text, 0).map(|hint| format!("; {hint}"));
            ParseAddressError {
                text: text.chars().take(SHOWN_CHARACTERS_MAX).collect(),
                cause: format!("{cause}{}", hint.unwrap_or_default()),
            }
        })
    }
}

fn parse(text: &str) -> Result<Address, &'static str> {
    const NO_ADDRESS: &str = "is not an IP address or a host name with a port, such as \"192.0.2.1:7101\" or \"db1:7101\"";
    let address = match text.parse::<SocketAddr>() {
        Ok(address) => address.into(),
        Err(_) if text.contains("://") => return Err("is a URL: write only the host and the port"),
        Err(_) => {
            let (host, port) = text.rsplit_once(':').ok_or(NO_ADDRESS)?;
            if host.contains(':') && !host.starts_with('[') {
                return Err(
                    "has several colons: write an IPv6 address as in \"[2001:db8::1]:7101\"",
                );
            }
            if !is_host(host) || !port.bytes().all(|byte| byte.is_ascii_digit()) {
                return Err(NO_ADDRESS);
            }
            Address(Form::Host(host.to_ascii_lowercase(), port.parse().map_err(|_| NO_ADDRESS)?))
        }
    };
    match address.port() {
        0 => Err("has port 0, which others cannot know"),
        _ => Ok(address),
    }
}

/// Whether a text is a host name. Underscores are allowed, because the names of containers have them.
fn is_host(text: &str) -> bool {
    let text = text.strip_suffix('.').unwrap_or(text);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(is_allowed)
            && !label.starts_with('-')
    };
    // A resolver would take "10.0.1" or "010.0.0.1" for an IP address, and not for the one that was meant.
    let is_number = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
    text.len() <= HOST_BYTES_MAX
        && text.split('.').all(is_label)
        && !text.rsplit('.').next().is_some_and(is_number)
}

impl TryFrom<String> for Address {
    type Error = ParseAddressError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Address> for String {
    fn from(address: Address) -> Self {
        address.to_string()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Form::Ip(address) => address.fmt(f),
            Form::Host(host, port) => write!(f, "{host}:{port}"),
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_address_is_an_ip_address_or_a_host_name_with_a_port() {
        for (text, shown, is_named) in [
            ("192.0.2.1:7101", "192.0.2.1:7101", false),
            ("[::ffff:192.0.2.1]:7101", "192.0.2.1:7101", false),
            ("[2001:db8::1]:1", "[2001:db8::1]:1", false),
            ("DB1.Example.com.:7101", "db1.example.com.:7101", true),
            ("shop_quoit-1:07101", "shop_quoit-1:7101", true),
        ] {
            let address: Address = text.parse().expect("an address");
            assert_eq!(
                (address.to_string().as_str(), address.as_ip().is_none()),
                (shown, is_named)
            );
        }
    }

    #[test]
    fn a_mistake_is_named() {
        let long = format!("{}a:1", "a.".repeat(127));
        for (text, cause) in [
            ("db1", "with a port"),
            ("db1:", "with a port"),
            (":7101", "with a port"),
            ("db1:+1", "with a port"),
            ("db1:65536", "with a port"),
            ("db..com:1", "with a port"),
            ("10.0.1:7101", "with a port"),
            ("10.0.0.256:7101", "with a port"),
            (&long, "with a port"),
            ("db1:0", "port 0"),
            ("udp://db1:7101", "URL"),
            ("2001:db8::1:7101", "IPv6"),
            ("db1\u{a0}:7101", "U+00A0"),
        ] {
            let error = text.parse::<Address>().expect_err(text).to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn only_localhost_is_a_name_for_loopback() {
        let is_loopback = |text: &str| text.parse::<Address>().expect("an address").is_loopback();
        assert_eq!(
            ["LocalHost:1", "[::1]:1", "localhost.net:1"].map(is_loopback),
            [true, true, false]
        );
    }

    proptest! {
        #[test]
        fn what_is_shown_reads_back(text in r"[\[\]a-cA0-2:._-]{0,9}(:[0-9]{1,5})?") {
            if let Ok(address) = text.parse::<Address>() {
                prop_assert_eq!(address.to_string().parse(), Ok(address));
            }
        }
    }
}
