//! Resolves the host names by which a node's configuration describes the node itself, and the initial members.
//!
//! A name that does not resolve is no mistake of the configuration: the records of a container appear after its start. The
//! node waits and says why.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use futures_util::future::join_all;
use quoit_quic::NameResolver;
use quoit_ring::{Address, canonical};
use tokio::time::{Instant, sleep};

use crate::config::{Config, NodeSettings};

/// Pause between two lookups of the node's own name.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);
/// How long the node's own name may resolve to another host's address, before that address is taken for a translated one.
/// After a restart, resolvers give the former address until their caches expire: usually within 30 s.
const STALE_FOR_MAX: Duration = Duration::from_secs(60);

/// The IP addresses of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place {
    /// The address of the UDP socket.
    pub(crate) listen: SocketAddr,
    /// The address at which others reach the node.
    pub(crate) advertise: SocketAddr,
}

/// Finds the node's own addresses.
pub(super) struct Locator<'a> {
    pub(super) resolver: NameResolver,
    /// Whether an address belongs to this host.
    pub(super) is_own: fn(IpAddr) -> bool,
    /// Takes the reason why the node waits.
    pub(super) report: &'a dyn Fn(String),
}

impl Locator<'_> {
    /// Waits until `listen` and `advertise` have usable addresses.
    pub(super) async fn place(&self, node: &NodeSettings) -> Place {
        let listen = self.own_address(&node.listen, Duration::MAX).await;
        let advertise = match node.advertise == node.listen {
            true => listen,
            // The operator has named the host's own address, so the other one may well be a translated one.
            false if !listen.ip().is_unspecified() => {
                self.address_for(&node.advertise, listen).await
            }
            false => self.own_address(&node.advertise, STALE_FOR_MAX).await,
        };
        if advertise.ip().is_loopback()
            && node.advertise.as_ip().is_none()
            && !node.advertise.is_loopback()
        {
            tracing::warn!(name = %node.advertise, %advertise, "other hosts cannot reach this node: see /etc/hosts");
        }
        Place { listen, advertise }
    }

    /// An address of this host that a name has. After `patience`, any address of the name will do.
    pub(super) async fn own_address(&self, name: &Address, patience: Duration) -> SocketAddr {
        if let Some(address) = name.as_ip() {
            return address;
        }
        let began = Instant::now();
        loop {
            let found = self.resolve(name).await;
            let own = found.iter().filter(|address| (self.is_own)(address.ip()));
            match own.min_by_key(|address| address.ip().is_loopback()) {
                Some(address) => return *address,
                None if began.elapsed() >= patience => return found[0],
                None => (self.report)(format!(
                    "the name {name} resolves to {}, which is no address of this host: waiting for the name to change",
                    found[0].ip()
                )),
            }
            sleep(LOOKUP_INTERVAL).await;
        }
    }

    /// The address of a name that fits best to the one on which the node listens.
    async fn address_for(&self, name: &Address, listen: SocketAddr) -> SocketAddr {
        let found = self.resolve(name).await.into_iter();
        let best =
            found.min_by_key(|it| (it.ip() != listen.ip(), it.is_ipv4() != listen.is_ipv4()));
        best.expect("a name that resolves has an address")
    }

    /// Waits until a name has addresses.
    async fn resolve(&self, name: &Address) -> Vec<SocketAddr> {
        loop {
            match self.resolver.resolve(name).await {
                Ok(found) => return found.into_iter().map(canonical).collect(),
                Err(error) => {
                    (self.report)(format!("{error}, and it is this node's own: waiting for it"))
                }
            }
            sleep(LOOKUP_INTERVAL).await;
        }
    }

    /// Gives the configured members with host names their present addresses, as far as these are known. Each member corrects
    /// its address in the cluster record later.
    pub(super) async fn locate_members(&self, config: &mut Config, place: Place) {
        let (own, names) = (config.node.id, &config.cluster.names);
        let lookups =
            config.cluster.members.iter_mut().map(async |member| match names.host_of(member.id) {
                _ if member.id == own => member.address = place.advertise,
                Some(host) => {
                    let found = self.resolver.resolve(host).await.unwrap_or_default();
                    member.address = found.first().map_or(member.address, |it| canonical(*it));
                }
                None => {}
            });
        join_all(lookups).await;
    }
}

/// Whether an address belongs to this host.
pub(super) fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::io;
    use std::sync::Mutex;

    use quoit_ring::NodeId;

    use super::*;

    /// The place of a node whose host has the addresses 10.0.0.1 and 127.0.1.1, and the node's reports. The resolver gives
    /// these answers in order.
    async fn place(listen: &str, answers: &'static [&[&str]]) -> (String, Vec<String>) {
        let answers = Mutex::new(answers.iter());
        let resolver = NameResolver::new(move |_| match answers.lock().unwrap().next().unwrap() {
            [] => Err(io::Error::other("unknown")),
            found => Ok(found.iter().map(|ip| format!("{ip}:1").parse().unwrap()).collect()),
        });
        let reports = RefCell::new(Vec::new());
        let is_own = |ip: IpAddr| ["10.0.0.1", "127.0.1.1"].contains(&ip.to_string().as_str());
        let locator = Locator { resolver, is_own, report: &|text| reports.borrow_mut().push(text) };
        let node = NodeSettings {
            id: NodeId(1),
            name: None,
            data_directory: "data".into(),
            data_directories: Vec::new(),
            listen: listen.parse().unwrap(),
            advertise: "db:1".parse().unwrap(),
            shard_port: None,
            distance_ms: 0,
        };
        let Place { listen, advertise } = locator.place(&node).await;
        (format!("{listen} {advertise}"), reports.take())
    }

    #[tokio::test]
    async fn a_node_waits_for_a_name_that_is_late_or_stale() {
        let (found, reports) = place("0.0.0.0:1", &[&[], &["10.0.0.9"], &["10.0.0.1"]]).await;
        assert_eq!(found, "0.0.0.0:1 10.0.0.1:1");
        assert!(reports[0].contains("db:1 does not resolve (unknown)"), "{reports:?}");
        assert!(reports[1].contains("10.0.0.9, which is no address of this host"), "{reports:?}");
    }

    #[tokio::test]
    async fn a_node_takes_the_address_that_other_hosts_reach() {
        let own = place("db:1", &[&["9.0.0.9", "127.0.1.1", "10.0.0.1"]]).await;
        assert_eq!(own, ("10.0.0.1:1 10.0.0.1:1".to_owned(), Vec::new()));
        let translated = place("10.0.0.1:1", &[&["9.0.0.9"]]).await;
        assert_eq!(translated, ("10.0.0.1:1 9.0.0.9:1".to_owned(), Vec::new()));
    }
}
