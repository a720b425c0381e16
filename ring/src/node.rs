//! The members of a cluster: their ids, addresses and zones.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The permanent id of a node, unique in its cluster. People read and write it as `n7`.
///
/// The operator chooses the id, and the node's certificate contains it. Two running machines must never have the same
/// id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A text that is not a node id.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a node id: write n and a number, such as n1")]
pub struct ParseNodeIdError {
    text: String,
}

impl FromStr for NodeId {
    type Err = ParseNodeIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.strip_prefix('n')
            .filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))
            .and_then(|digits| digits.parse().ok())
            .map(NodeId)
            .ok_or_else(|| ParseNodeIdError { text: text.chars().take(64).collect() })
    }
}

/// The 128-bit id of a cluster, drawn once by its authority. Nodes of different clusters refuse each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(pub u128);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A text that is not a cluster id.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("a cluster id is 32 hexadecimal digits")]
pub struct ParseClusterIdError;

impl FromStr for ClusterId {
    type Err = ParseClusterIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(ParseClusterIdError);
        }
        u128::from_str_radix(text, 16).map(ClusterId).map_err(|_| ParseClusterIdError)
    }
}

/// The location of a node: its datacenter and its rack. All nodes of a rack may fail together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Zone {
    /// The datacenter's name.
    pub datacenter: String,
    /// The rack's name, unique in its datacenter.
    pub rack: String,
}

impl Zone {
    /// Maximum length of the name of a datacenter or a rack, in bytes.
    pub const NAME_BYTES_MAX: usize = 64;

    /// Whether a datacenter or a rack may have this name.
    pub fn is_name(name: &str) -> bool {
        let is_allowed = |c: char| !c.is_control() && !c.is_whitespace() && c != '/';
        (1..=Self::NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed)
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.datacenter, self.rack)
    }
}

/// A text that is not a zone.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "write the datacenter, a slash and the rack, such as dc1/r2; each name has 1 to {} bytes without spaces",
    Zone::NAME_BYTES_MAX
)]
pub struct ParseZoneError;

impl FromStr for Zone {
    type Err = ParseZoneError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('/') {
            Some((datacenter, rack)) if Self::is_name(datacenter) && Self::is_name(rack) => {
                Ok(Self { datacenter: datacenter.to_owned(), rack: rack.to_owned() })
            }
            _ => Err(ParseZoneError),
        }
    }
}

/// A member of the cluster, as the cluster record describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The id of the node.
    pub id: NodeId,
    /// The address at which peers and clients reach the node (QUIC over UDP).
    pub address: SocketAddr,
    /// The location of the node.
    pub zone: Zone,
    /// Share of the ring, relative to the other members; at least 1.
    pub capacity: u32,
}

/// An address in its usual form. A socket for both IPv6 and IPv4 shows an IPv4 address as an IPv6 one
/// (`::ffff:192.0.2.1`), although both are the same address. So compare addresses only in this form.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => (ip, address.port()).into(),
        // Unchanged, with its scope.
        IpAddr::V6(_) => address,
    }
}

/// The address by which the connections of a client are counted. IPv6 addresses count by their first 64 bits, since one
/// customer usually has all addresses that share them.
pub fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0).into()
        }
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_is_a_datacenter_and_a_rack() {
        let zone = Zone { datacenter: "local".to_owned(), rack: "r1".to_owned() };
        assert_eq!("local/r1".parse::<Zone>(), Ok(zone));
        assert_eq!("dc1/r4".parse::<Zone>().unwrap().to_string(), "dc1/r4");
        for wrong in ["", "local", "/r1", "local/", "a/b/c", "a b/c", "dc 1/r4", &"x/".repeat(50)] {
            assert!(wrong.parse::<Zone>().is_err(), "{wrong}");
        }
    }
}
