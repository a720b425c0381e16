//! A UDP relay in this process. All packets between nodes pass through it, so that it can cut, delay,
//! reorder, duplicate and damage them in each direction of each link. It needs no special rights.
//!
//! A node listens on one address and advertises another one, its *front*, on which the relay listens, as
//! behind a NAT. The relay recognises the sending node by the packet's source address. It forwards the
//! packet from a socket that belongs to this pair of nodes alone, the sender's *back*. The receiver's
//! answer arrives at that socket, and leaves from the receiver's front, which the sender knows. Every
//! other source address is a client, which gets sockets of its own.
//!
//! ```text
//! n1 --> front of n2 == n1 to n2 ==> back of n1 at n2 --> n2
//! n1 <-- front of n2 <== n2 to n1 == back of n1 at n2 <-- n2
//! ```
//!
//! Nodes identify each other by certificates alone, so the changed source addresses do not matter. Each shard has the
//! next port, and talks only to the same shard of other nodes. So each port has its own fronts and backs.

mod queue;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket as StdSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::net::UdpSocket;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use queue::Queue;
pub(crate) use queue::{Conditions, Counts};

/// Maximum size of a UDP packet, in bytes.
const PACKET_BYTES_MAX: usize = 65_535;
/// Maximum number of client addresses for one node. Packets from further ones are dropped.
const CLIENTS_MAX: usize = 512;
/// Pause after an error of a socket.
const ERROR_PAUSE: Duration = Duration::from_millis(5);

/// The two addresses of a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeAddresses {
    /// The address on which the node listens, and from which it sends.
    pub(crate) listen: SocketAddr,
    /// The advertised address, on which the relay listens for the node. The backs of the node use other
    /// ports of the same IP address.
    pub(crate) front: SocketAddr,
}

/// A running relay. It stops when it is dropped.
#[derive(Debug)]
pub(crate) struct Relay {
    links: Arc<Links>,
    ports: Vec<Arc<Port>>,
    tasks: JoinSet<()>,
}

/// The sockets for one port of all nodes.
#[derive(Debug)]
struct Port {
    nodes: Vec<NodeAddresses>,
    client: IpAddr,
    fronts: Vec<Arc<StdSocket>>,
    /// Backs by receiver and sender.
    backs: Vec<Vec<Arc<StdSocket>>>,
    links: Arc<Links>,
}

/// Directions of links by sender and receiver. The last index stands for all clients.
type Links = Vec<Vec<Direction>>;

/// One direction of a link.
#[derive(Debug)]
struct Direction {
    queue: Mutex<Queue<Destination>>,
    /// Notified when a packet is added to the queue.
    changed: Notify,
}

impl Direction {
    fn queue(&self) -> MutexGuard<'_, Queue<Destination>> {
        // No code panics while it changes the queue, so a poisoned lock is safe to use.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The socket from which the relay sends a packet, and the destination.
#[derive(Debug, Clone)]
struct Destination {
    socket: Arc<StdSocket>,
    to: SocketAddr,
}

impl Destination {
    fn send(&self, packet: &[u8]) {
        // A packet that the socket does not accept is lost, which UDP allows.
        let _ = self.socket.send_to(packet, self.to);
    }
}

impl Relay {
    /// Starts a relay for a number of consecutive ports of the nodes. It forwards the packets of clients from ports of the
    /// address `client`.
    ///
    /// # Errors
    /// If a front is in use, or an address does not belong to this host.
    pub(crate) fn start(
        nodes: &[NodeAddresses],
        port_count: u16,
        client: IpAddr,
        seed: u64,
    ) -> io::Result<Self> {
        let count = nodes.len();
        let direction = |from: usize, to: usize| Direction {
            queue: Mutex::new(Queue::new(seed ^ ((from as u64) << 40 | (to as u64) << 32))),
            changed: Notify::new(),
        };
        let links: Links =
            (0..=count).map(|from| (0..=count).map(|to| direction(from, to)).collect()).collect();
        let mut relay = Self { links: Arc::new(links), ports: Vec::new(), tasks: JoinSet::new() };
        for from in 0..=count {
            for to in (0..=count).filter(|to| *to != from) {
                relay.tasks.spawn(drive(Arc::clone(&relay.links), from, to));
            }
        }
        for offset in 0..port_count {
            let moved = |address: SocketAddr| (address.ip(), address.port() + offset).into();
            let port_of = |node: &NodeAddresses| NodeAddresses {
                listen: moved(node.listen),
                front: moved(node.front),
            };
            relay.add_port(nodes.iter().map(port_of).collect(), client)?;
        }
        Ok(relay)
    }

    fn add_port(&mut self, nodes: Vec<NodeAddresses>, client: IpAddr) -> io::Result<()> {
        let mut fronts = Vec::new();
        let mut readers = Vec::new();
        for node in &nodes {
            let (sender, reader) = open(node.front)?;
            fronts.push(sender);
            readers.push(reader);
        }
        let (mut backs, mut answers) = (Vec::new(), Vec::new());
        for to in 0..nodes.len() {
            let mut senders = Vec::new();
            for (from, node) in nodes.iter().enumerate() {
                let (sender, reader) = open((node.front.ip(), 0).into())?;
                senders.push(sender);
                answers.push((to, from, reader));
            }
            backs.push(senders);
        }
        let port = Arc::new(Port { nodes, client, fronts, backs, links: Arc::clone(&self.links) });
        for (at, reader) in readers.into_iter().enumerate() {
            self.tasks.spawn(read_front(Arc::clone(&port), reader, at));
        }
        for (node, peer, reader) in answers.into_iter().filter(|(to, from, _)| to != from) {
            let destination =
                Destination { socket: Arc::clone(&port.fronts[node]), to: port.nodes[peer].listen };
            self.tasks.spawn(read_back(Arc::clone(&port), reader, (node, peer), destination));
        }
        self.ports.push(port);
        Ok(())
    }

    /// Stops the relay, and waits until its fronts are free for another one.
    pub(crate) async fn stop(mut self) {
        self.tasks.shutdown().await;
        // The tasks for clients are aborted by those that have just ended, and hold the fronts a little longer.
        let fronts = self.ports.iter().flat_map(|port| &port.fronts);
        let fronts: Vec<_> = fronts.map(Arc::downgrade).collect();
        drop(self);
        while fronts.iter().any(|front| front.strong_count() > 0) {
            tokio::task::yield_now().await;
        }
    }

    /// The number of nodes, which is also the index that stands for all clients.
    pub(crate) fn clients(&self) -> usize {
        self.links.len() - 1
    }

    /// Changes the conditions in one direction of a link.
    pub(crate) fn set(&self, from: usize, to: usize, change: impl FnOnce(&mut Conditions)) {
        change(&mut self.links[from][to].queue().conditions);
    }

    /// Removes all conditions. Packets that are already delayed still arrive at their time.
    pub(crate) fn clear(&self) {
        for direction in self.links.iter().flatten() {
            direction.queue().conditions = Conditions::default();
        }
    }

    /// The counts of all directions together.
    pub(crate) fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for direction in self.links.iter().flatten() {
            counts.add(&direction.queue().counts);
        }
        counts
    }
}

/// Opens a socket, with one handle for sending and one for receiving.
fn open(address: SocketAddr) -> io::Result<(Arc<StdSocket>, UdpSocket)> {
    let socket = StdSocket::bind(address)?;
    socket.set_nonblocking(true)?;
    let reader = UdpSocket::from_std(socket.try_clone()?)?;
    Ok((Arc::new(socket), reader))
}

impl Port {
    /// Sends a packet at once, or queues or drops it as the conditions of the link say.
    fn forward(&self, from: usize, to: usize, packet: &[u8], destination: &Destination) {
        let direction = &self.links[from][to];
        if direction.queue().accept(packet, destination, Instant::now()) {
            destination.send(packet);
        } else {
            direction.changed.notify_one();
        }
    }
}

/// The length and the source address of the next packet.
async fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> (usize, SocketAddr) {
    loop {
        match socket.recv_from(buffer).await {
            Ok(received) => return received,
            Err(_) => tokio::time::sleep(ERROR_PAUSE).await,
        }
    }
}

/// Forwards what nodes and clients send to one node.
async fn read_front(port: Arc<Port>, socket: UdpSocket, at: usize) {
    let to = port.nodes[at].listen;
    let mut clients: BTreeMap<SocketAddr, Destination> = BTreeMap::new();
    let mut answers = JoinSet::new();
    let mut buffer = vec![0; PACKET_BYTES_MAX];
    loop {
        let (length, source) = receive(&socket, &mut buffer).await;
        let packet = &buffer[..length];
        if let Some(from) = port.nodes.iter().position(|node| node.listen == source) {
            let socket = Arc::clone(&port.backs[at][from]);
            port.forward(from, at, packet, &Destination { socket, to });
            continue;
        }
        let from = port.nodes.len();
        if !clients.contains_key(&source) && clients.len() < CLIENTS_MAX {
            // Without a socket the packet is dropped, and the client will send it again.
            let Ok((socket, reader)) = open((port.client, 0).into()) else { continue };
            clients.insert(source, Destination { socket, to });
            let destination = Destination { socket: Arc::clone(&port.fronts[at]), to: source };
            answers.spawn(read_back(Arc::clone(&port), reader, (at, from), destination));
        }
        if let Some(destination) = clients.get(&source) {
            port.forward(from, at, packet, destination);
        }
    }
}

/// Forwards what a node answers to one other node, or to one client.
async fn read_back(
    port: Arc<Port>,
    socket: UdpSocket,
    (node, peer): (usize, usize),
    destination: Destination,
) {
    let mut buffer = vec![0; PACKET_BYTES_MAX];
    loop {
        let (length, source) = receive(&socket, &mut buffer).await;
        // Ignore packets from any other address: only the node knows this socket.
        if source == port.nodes[node].listen {
            port.forward(node, peer, &buffer[..length], &destination);
        }
    }
}

/// Sends the delayed packets of one direction when they are due.
async fn drive(links: Arc<Links>, from: usize, to: usize) {
    let direction = &links[from][to];
    loop {
        let next = {
            let mut queue = direction.queue();
            while let Some((packet, destination)) = queue.pop_due(Instant::now()) {
                destination.send(&packet);
            }
            queue.next_due()
        };
        match next {
            Some(at) => tokio::select! {
                () = tokio::time::sleep_until(at.into()) => {}
                () = direction.changed.notified() => {}
            },
            None => direction.changed.notified().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;
    use tokio::time::timeout;

    const WAIT: Duration = Duration::from_secs(10);

    async fn bound() -> UdpSocket {
        UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port")
    }

    fn address(socket: &UdpSocket) -> SocketAddr {
        socket.local_addr().expect("it is bound")
    }

    async fn received_packet(socket: &UdpSocket) -> (Vec<u8>, SocketAddr) {
        let mut buffer = [0; 100];
        let received = timeout(WAIT, socket.recv_from(&mut buffer)).await.expect("it comes");
        let (length, from) = received.expect("it is received");
        (buffer[..length].to_vec(), from)
    }

    async fn two_nodes() -> (Relay, [UdpSocket; 2], [SocketAddr; 2]) {
        let nodes = [bound().await, bound().await];
        // Ports that were free a moment ago.
        let fronts = [address(&bound().await), address(&bound().await)];
        let addresses = nodes.iter().zip(fronts);
        let addresses =
            addresses.map(|(node, front)| NodeAddresses { listen: address(node), front });
        let relay = Relay::start(&Vec::from_iter(addresses), 1, Ipv4Addr::LOCALHOST.into(), 1);
        (relay.expect("the ports are free"), nodes, fronts)
    }

    #[tokio::test]
    async fn answers_to_nodes_and_clients_come_from_the_advertised_address() {
        let (_relay, nodes, fronts) = two_nodes().await;
        let client = bound().await;
        for peer in [&nodes[0], &client] {
            peer.send_to(b"question", fronts[1]).await.expect("sent");
            let (packet, back) = received_packet(&nodes[1]).await;
            assert_eq!(packet, b"question");
            nodes[1].send_to(b"answer", back).await.expect("sent");
            assert_eq!(received_packet(peer).await, (b"answer".to_vec(), fronts[1]));
        }
    }

    #[tokio::test]
    async fn a_cut_drops_packets_in_one_direction_until_it_is_healed() {
        let (relay, nodes, fronts) = two_nodes().await;
        relay.set(0, 1, |conditions| conditions.is_cut = true);
        nodes[0].send_to(b"unheard", fronts[1]).await.expect("sent");
        nodes[1].send_to(b"heard", fronts[0]).await.expect("sent");
        let (packet, back) = received_packet(&nodes[0]).await;
        assert_eq!(packet, b"heard");
        // An answer from node 0 to node 1 uses the cut direction too.
        nodes[0].send_to(b"unheard too", back).await.expect("sent");
        timeout(WAIT, async {
            while relay.counts().lost < 2 {
                tokio::task::yield_now().await;
            }
        })
        .await
        .expect("both are lost");
        relay.clear();
        nodes[0].send_to(b"healed", fronts[1]).await.expect("sent");
        assert_eq!(received_packet(&nodes[1]).await.0, b"healed");
    }

    #[tokio::test]
    async fn a_slow_link_delays_packets() {
        let (relay, nodes, fronts) = two_nodes().await;
        let delay = Duration::from_millis(60);
        relay.set(0, 1, |conditions| conditions.delay = delay);
        let began = Instant::now();
        nodes[0].send_to(b"slow", fronts[1]).await.expect("sent");
        assert_eq!(received_packet(&nodes[1]).await.0, b"slow");
        assert!(began.elapsed() >= delay);
    }
}
