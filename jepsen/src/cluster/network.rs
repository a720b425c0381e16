//! The network between the nodes: a bridge with a network namespace for each node, or loopback.
//!
//! In namespaces nftables drops packets at the receiver. On loopback, where all nodes are on one host, a
//! relay does this, and every packet passes through it. The relay also delays, reorders, duplicates and
//! damages packets in both cases. In namespaces it only runs for nemeses that need this.
//!
//! For nemeses that change addresses, the nodes have host names (module `names`), and each listens at a *place* that may
//! change. HTTP keeps the first address of its host.

mod names;

use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::PathBuf;

use self::names::Names;
use super::SHARDS_MAX;
use super::error::ClusterError;
use super::namespaces;
use super::program::run_with_input;
use crate::relay::{Conditions, Counts, NodeAddresses, Relay};

/// Port on which nodes listen inside their namespaces.
const PORT: u16 = 7101;
const HTTP_PORT: u16 = 7201;
/// Distance of the relay's ports from the nodes' ports, on loopback.
const FRONT_OFFSET: u16 = 50;
/// Distance of the HTTP ports from the nodes' ports, on loopback.
const HTTP_OFFSET: u16 = 100;
/// Distance of the ports for S3 from those for HTTP.
const S3_OFFSET: u16 = 70;
/// Where the ports begin, on loopback. From 32,768 on, an outgoing connection could take the port of a node that is down.
const BASE_PORTS: Range<u16> = 10_000..32_000;
/// Number of random port ranges that are tried.
const PORT_TRIES: usize = 200;
/// The networks inside the namespaces, of the nodes and of the relay. They are not visible outside.
const NETWORK: [u8; 3] = [10, 77, 0];
const FRONTS: [u8; 3] = [10, 77, 1];
/// The same networks for nodes with host names.
const NAMED_NETWORK: [u8; 3] = [10, 77, 2];
const NAMED_FRONTS: [u8; 3] = [10, 77, 3];
/// The places of such nodes: the last byte of their addresses.
pub(crate) const PLACES: Range<u8> = 1..100;
/// Last byte of the address that the clients use.
const CONTROL: u8 = 254;
/// Maximum percentage of lost packets. With more loss no connection survives, which is a partition.
pub(crate) const LOSS_PERCENT_MAX: u8 = 60;

/// How the nodes are connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum NetworkKind {
    /// Each node has a network namespace on a bridge (needs root).
    Namespaces,
    /// All nodes on 127.0.0.1, with a relay between them (needs no rights).
    Loopback,
}

/// The network. The kernel removes it together with the namespaces (see `namespaces`).
#[derive(Debug)]
pub(crate) struct Network {
    kind: NetworkKind,
    nodes: u16,
    base_port: u16,
    relay: Option<Relay>,
    seed: u64,
    /// The place of each node.
    places: Vec<u8>,
    names: Option<Names>,
}

impl Network {
    /// Creates the network. `is_disturbed`: whether the nemesis needs a relay also in namespaces.
    /// `hosts_files`: a directory for the nodes' host names, if they are to have any. On loopback they have none.
    ///
    /// # Errors
    /// [`ClusterError::Command`], [`ClusterError::Ports`] and [`ClusterError::Relay`].
    pub(super) async fn make(
        kind: NetworkKind,
        nodes: u16,
        is_disturbed: bool,
        hosts_files: Option<PathBuf>,
        seed: u64,
    ) -> Result<Self, ClusterError> {
        let base_port = match kind {
            NetworkKind::Namespaces => PORT,
            NetworkKind::Loopback => free_ports(nodes).ok_or(ClusterError::Ports)?,
        };
        let mut network = Self {
            kind,
            nodes,
            base_port,
            relay: None,
            seed,
            places: PLACES.take(nodes.into()).collect(),
            names: None,
        };
        match kind {
            NetworkKind::Namespaces => network.make_namespaces().await?,
            // The suite is inside namespaces only to mount disks. The loopback of a new network
            // namespace is down at first.
            NetworkKind::Loopback if namespaces::is_inside() => {
                run_with_input("ip", &["link", "set", "lo", "up"], "").await?;
            }
            NetworkKind::Loopback => {}
        }
        if let (Some(directory), NetworkKind::Namespaces) = (hosts_files, kind) {
            network.names = Some(Names::install(directory).await?);
            network.change_addresses("add", &Vec::from_iter(0..nodes.into())).await?;
        }
        if is_disturbed || kind == NetworkKind::Loopback {
            network.relay = Some(network.start_relay()?);
        }
        for reader in (0..usize::from(nodes)).map(Some).chain([None]) {
            network.publish_names(reader)?;
        }
        Ok(network)
    }

    /// Whether the nodes have host names, and can move.
    pub(crate) fn has_names(&self) -> bool {
        self.names.is_some()
    }

    pub(crate) fn places(&self) -> &[u8] {
        &self.places
    }

    /// Gives the nodes these places. Nodes whose place changes must not run, and their names keep the old addresses until
    /// [`Network::publish_names`]. A relay begins anew, without its faults.
    ///
    /// # Errors
    /// [`ClusterError::Command`] and [`ClusterError::Relay`].
    pub(crate) async fn move_to(&mut self, places: Vec<u8>) -> Result<(), ClusterError> {
        let had_relay = self.relay.is_some();
        if let Some(relay) = self.relay.take() {
            relay.stop().await;
        }
        let moved = |at: &usize| places[*at] != self.places[*at];
        let moving: Vec<usize> = (0..places.len()).filter(moved).collect();
        self.change_addresses("del", &moving).await?;
        self.places = places;
        self.change_addresses("add", &moving).await?;
        // The network of a container engine announces a reused address, so that nobody keeps the old hardware address.
        run_with_input("ip", &["neigh", "flush", "all"], "").await?;
        run_with_input("ip", &["-all", "netns", "exec", "ip", "neigh", "flush", "all"], "").await?;
        if had_relay {
            self.relay = Some(self.start_relay()?);
        }
        Ok(())
    }

    /// Adds or deletes the addresses at the present places of some nodes.
    async fn change_addresses(&self, verb: &str, some: &[usize]) -> Result<(), ClusterError> {
        for at in some {
            let [own, front] =
                [self.listen(*at), self.front(*at)].map(|it| format!("{}/16", it.ip()));
            let namespace = format!("n{}", at + 1);
            run_with_input("ip", &["-n", &namespace, "addr", verb, &own, "dev", "eth0"], "")
                .await?;
            run_with_input("ip", &["addr", verb, &front, "dev", "quoit0"], "").await?;
        }
        Ok(())
    }

    /// Lets one node, or with `None` the clients, resolve all names to the present addresses.
    pub(crate) fn publish_names(&self, reader: Option<usize>) -> Result<(), ClusterError> {
        self.names.as_ref().map_or(Ok(()), |names| names.write(reader, &self.addresses()))
    }

    fn start_relay(&self) -> Result<Relay, ClusterError> {
        let addresses = |at| NodeAddresses { listen: self.listen(at), front: self.front(at) };
        let nodes = Vec::from_iter((0..usize::from(self.nodes)).map(addresses));
        let (client, ports) = match self.kind {
            NetworkKind::Namespaces => (host(NETWORK, CONTROL), SHARDS_MAX),
            // Further shards take any free port there.
            NetworkKind::Loopback => (Ipv4Addr::LOCALHOST, 1),
        };
        Relay::start(&nodes, ports.into(), client.into(), self.seed).map_err(ClusterError::Relay)
    }

    async fn make_namespaces(&self) -> Result<(), ClusterError> {
        // Names of network namespaces are files in /run. A private /run keeps them from other tests.
        run_with_input("mount", &["-t", "tmpfs", "jepsen", "/run"], "").await?;
        let mut lines = format!(
            "link set lo up\nlink add quoit0 type bridge\naddr add {}/16 dev quoit0\n\
             link set quoit0 up\n",
            host(NETWORK, CONTROL)
        );
        for number in 1..=self.nodes {
            let front = self.front(usize::from(number) - 1).ip();
            let _ = write!(
                lines,
                "addr add {front}/16 dev quoit0\n\
                 netns add n{number}\nlink add veth{number} type veth peer name eth0 netns \
                 n{number}\nlink set veth{number} master quoit0 up\n"
            );
        }
        run_with_input("ip", &["-batch", "-"], &lines).await?;
        for at in 0..usize::from(self.nodes) {
            let address = self.listen(at).ip();
            let lines =
                format!("link set lo up\naddr add {address}/16 dev eth0\nlink set eth0 up\n");
            let name = format!("n{}", at + 1);
            run_with_input("ip", &["-n", &name, "-batch", "-"], &lines).await?;
            self.filter(
                at,
                "add table inet jepsen\n\
                 add chain inet jepsen input { type filter hook input priority 0 ; policy accept ; }\n",
            )
            .await?;
        }
        Ok(())
    }

    /// The address on which a node listens.
    pub(super) fn listen(&self, at: usize) -> SocketAddr {
        self.socket_address(at, if self.has_names() { NAMED_NETWORK } else { NETWORK }, 0)
    }

    /// The address on which the relay receives packets for a node.
    fn front(&self, at: usize) -> SocketAddr {
        self.socket_address(at, if self.has_names() { NAMED_FRONTS } else { FRONTS }, FRONT_OFFSET)
    }

    fn socket_address(&self, at: usize, network: [u8; 3], offset: u16) -> SocketAddr {
        let number = self.places[at];
        match self.kind {
            NetworkKind::Namespaces => (host(network, number), PORT).into(),
            NetworkKind::Loopback => {
                (Ipv4Addr::LOCALHOST, self.base_port + offset + u16::from(number) - 1).into()
            }
        }
    }

    /// The address that a node advertises to other nodes and clients.
    pub(crate) fn address(&self, at: usize) -> SocketAddr {
        if self.relay.is_some() { self.front(at) } else { self.listen(at) }
    }

    pub(crate) fn http_address(&self, at: usize) -> SocketAddr {
        match self.kind {
            NetworkKind::Namespaces => {
                (host(NETWORK, u8::try_from(at + 1).unwrap_or(u8::MAX)), HTTP_PORT).into()
            }
            NetworkKind::Loopback => self.socket_address(at, NETWORK, HTTP_OFFSET),
        }
    }

    /// The address of a host's S3 endpoint.
    pub(crate) fn s3_address(&self, at: usize) -> SocketAddr {
        let http = self.http_address(at);
        (http.ip(), http.port() + S3_OFFSET).into()
    }

    /// [`Network::address`] as configurations have it: with the host name, if there is one.
    pub(super) fn written_address(&self, at: usize) -> String {
        match self.has_names() {
            true => format!("{}:{PORT}", Names::of(at)),
            false => self.address(at).to_string(),
        }
    }

    pub(super) fn written_addresses(&self) -> Vec<String> {
        (0..usize::from(self.nodes)).map(|at| self.written_address(at)).collect()
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        (0..usize::from(self.nodes)).map(|at| self.address(at)).collect()
    }

    /// The command that runs another program on a node's host, in the same process.
    pub(super) fn command(&self, at: usize) -> (&'static str, Vec<String>) {
        match self.kind {
            NetworkKind::Namespaces => {
                let mut arguments = vec![format!("--net=/run/netns/n{}", at + 1)];
                arguments.extend(self.names.iter().flat_map(|names| names.command(at)));
                ("nsenter", arguments)
            }
            // On loopback no namespace ends the node when this process is killed.
            NetworkKind::Loopback => ("setpriv", vec!["--pdeathsig".to_owned(), "KILL".to_owned()]),
        }
    }

    /// Runs a script of nftables in a node's namespace.
    async fn filter(&self, at: usize, lines: &str) -> Result<(), ClusterError> {
        let namespace = format!("--net=/run/netns/n{}", at + 1);
        run_with_input("nsenter", &[&namespace, "nft", "-f", "-"], lines).await
    }

    /// The relay, if it must also drop packets: nftables would drop them for all nodes on loopback.
    fn dropping_relay(&self) -> Option<&Relay> {
        self.relay.as_ref().filter(|_| self.kind == NetworkKind::Loopback)
    }

    /// Drops all packets from the nodes `from` to the node `to`.
    ///
    /// # Errors
    /// [`ClusterError::Command`].
    pub(crate) async fn cut(&self, to: usize, from: &[usize]) -> Result<(), ClusterError> {
        if let Some(relay) = self.dropping_relay() {
            for from in from {
                relay.set(*from, to, |conditions| conditions.is_cut = true);
            }
            return Ok(());
        }
        if from.is_empty() {
            return Ok(());
        }
        // A packet may come directly or through the relay, which has an address for each sender.
        let both =
            |at: &usize| [self.listen(*at).ip().to_string(), self.front(*at).ip().to_string()];
        let from = from.iter().flat_map(both).collect::<Vec<_>>().join(", ");
        self.filter(to, &format!("add rule inet jepsen input ip saddr {{ {from} }} drop\n")).await
    }

    /// Drops a percentage of the packets that other nodes and clients send to a node.
    ///
    /// # Errors
    /// [`ClusterError::Command`].
    pub(crate) async fn lose(&self, to: usize, percent: u8) -> Result<(), ClusterError> {
        let percent = percent.min(LOSS_PERCENT_MAX);
        if let Some(relay) = self.dropping_relay() {
            for from in (0..=relay.clients()).filter(|from| *from != to) {
                relay.set(from, to, |conditions| conditions.lost_percent = percent);
            }
            return Ok(());
        }
        let rule = format!("add rule inet jepsen input numgen random mod 100 < {percent} drop\n");
        self.filter(to, &rule).await
    }

    /// Delays, reorders, duplicates or damages packets from one node to another. Cuts and losses on the
    /// link stay as they are.
    pub(crate) fn disturb(&self, from: usize, to: usize, disturbed: &Conditions) {
        let relay = self.relay.as_ref().expect("nemeses that disturb packets get a relay");
        relay.set(from, to, |conditions| {
            let Conditions { is_cut, lost_percent, .. } = *conditions;
            *conditions = Conditions { is_cut, lost_percent, ..*disturbed };
        });
    }

    /// Removes all faults of the network.
    ///
    /// # Errors
    /// [`ClusterError::Command`].
    pub(crate) async fn heal(&self) -> Result<(), ClusterError> {
        if let Some(relay) = &self.relay {
            relay.clear();
        }
        if self.kind == NetworkKind::Namespaces {
            for at in 0..usize::from(self.nodes) {
                self.filter(at, "flush chain inet jepsen input\n").await?;
            }
        }
        Ok(())
    }

    /// The relay's counts so far, if there is a relay.
    pub(crate) fn relayed(&self) -> Option<Counts> {
        self.relay.as_ref().map(Relay::counts)
    }
}

fn host([a, b, c]: [u8; 3], last: u8) -> Ipv4Addr {
    Ipv4Addr::new(a, b, c, last)
}

/// The first port of a range in which all ports that the nodes and the relay need are free.
fn free_ports(nodes: u16) -> Option<u16> {
    let is_free = |base: u16| {
        (0..nodes).all(|at| {
            UdpSocket::bind((Ipv4Addr::LOCALHOST, base + at)).is_ok()
                && UdpSocket::bind((Ipv4Addr::LOCALHOST, base + FRONT_OFFSET + at)).is_ok()
                && TcpListener::bind((Ipv4Addr::LOCALHOST, base + HTTP_OFFSET + at)).is_ok()
                && TcpListener::bind((Ipv4Addr::LOCALHOST, base + HTTP_OFFSET + S3_OFFSET + at))
                    .is_ok()
        })
    };
    (0..PORT_TRIES).map(|_| fastrand::u16(BASE_PORTS)).find(|base| is_free(*base))
}
