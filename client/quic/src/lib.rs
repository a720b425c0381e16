//! The part of QUIC that clients and nodes have in common.

mod dates;
mod distance;
mod resolver;
mod shortcut;
#[cfg(unix)]
mod socket;

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use quinn::congestion::CubicConfig;
use quinn::{
    AckFrequencyConfig, AsyncUdpSocket, Endpoint, EndpointConfig, MtuDiscoveryConfig, Runtime,
    ServerConfig, TransportConfig,
};

pub use dates::with_dates;
pub use distance::Distance;
pub use resolver::{NameResolver, ResolveError};
pub use shortcut::{Offer, Shortcut};

use distance::DistantSocket;

/// Maximum size of a packet on loopback. Above 6,500 bytes, segmentation offload becomes very slow.
pub const LOOPBACK_PACKET_BYTES_MAX: u16 = 6_400;
/// Maximum size of a received packet. It must not be smaller than the packets that the other side sends.
pub const RECEIVED_PACKET_BYTES_MAX: u16 = 6_500;
/// Maximum size of a packet elsewhere, in an Ethernet frame.
const PACKET_BYTES_MAX: u16 = 1_452;
/// Number of packets that a new connection on loopback may send before the first acknowledgement. Elsewhere it is ten
/// (RFC 9002, section 7.2).
const LOOPBACK_INITIAL_WINDOW_PACKETS: u64 = 26;

/// What the other side may leave unacknowledged while it has nothing to send. Acknowledgements that travel with
/// messages cost nothing, but one that is alone costs as much as a small message.
struct Unacknowledged {
    /// Number of packets. A sender with a full congestion window waits, so this is less than half of the initial
    /// window, which two losses leave.
    packets_max: u32,
    /// The delay bounds how long a sender with a small window waits, and how late the loss of a last packet is noticed.
    delay_max: Duration,
}

impl Unacknowledged {
    const ON_NETWORKS: Self = Self { packets_max: 4, delay_max: Duration::from_millis(5) };
    /// Loopback hardly loses packets. So the acknowledgement of a burst of requests waits for their answers.
    const ON_LOOPBACK: Self = Self { packets_max: 11, delay_max: Duration::from_millis(15) };
}

/// Creates an endpoint that sends and receives through a UDP socket. `server` has the settings for accepted
/// connections; `None` accepts none.
///
/// # Errors
/// Outside a tokio runtime, or if the system refuses an option of the socket.
pub fn endpoint(
    config: EndpointConfig,
    server: Option<ServerConfig>,
    socket: UdpSocket,
) -> io::Result<Endpoint> {
    let runtime = runtime()?;
    let socket = wrap(socket, &*runtime)?;
    Endpoint::new_with_abstract_socket(config, server, socket, runtime)
}

/// As [`endpoint`], but packets to far addresses leave late, as `distance` says. For tests and trials.
///
/// # Errors
/// As [`endpoint`].
pub fn distant_endpoint(
    config: EndpointConfig,
    server: Option<ServerConfig>,
    socket: UdpSocket,
    distance: Arc<Distance>,
) -> io::Result<Endpoint> {
    let runtime = runtime()?;
    let socket = DistantSocket::new(wrap(socket, &*runtime)?, distance);
    Endpoint::new_with_abstract_socket(config, server, Arc::new(socket), runtime)
}

/// The settings that all connections have in common, on both sides. `remote` is the address of the other side.
///
/// Packets on loopback are large from the start. The usual search for the packet size would send a dozen large probes.
/// They would use up the congestion window of a new connection, and delay its first messages.
pub fn transport(remote: IpAddr) -> TransportConfig {
    let mut transport = TransportConfig::default();
    transport.datagram_receive_buffer_size(None);
    let mut packets = MtuDiscoveryConfig::default();
    let unacknowledged = if remote.to_canonical().is_loopback() {
        packets.upper_bound(LOOPBACK_PACKET_BYTES_MAX);
        transport.initial_mtu(LOOPBACK_PACKET_BYTES_MAX);
        let mut congestion = CubicConfig::default();
        congestion
            .initial_window(LOOPBACK_INITIAL_WINDOW_PACKETS * u64::from(LOOPBACK_PACKET_BYTES_MAX));
        transport.congestion_controller_factory(Arc::new(congestion));
        Unacknowledged::ON_LOOPBACK
    } else {
        packets.upper_bound(PACKET_BYTES_MAX);
        Unacknowledged::ON_NETWORKS
    };
    transport.mtu_discovery_config(Some(packets));
    let mut acknowledgements = AckFrequencyConfig::default();
    acknowledgements.ack_eliciting_threshold(unacknowledged.packets_max.into());
    acknowledgements.max_ack_delay(Some(unacknowledged.delay_max));
    transport.ack_frequency_config(Some(acknowledgements));
    transport
}

/// Lets all other ready tasks run once. A task that writes to a stream waits for this, so that one write carries what
/// the others have to send.
///
/// `tokio::task::yield_now` would also have the runtime look for new packets, which takes a system call.
pub async fn let_others_run() {
    let mut have_run = false;
    poll_fn(|context| {
        if have_run {
            return Poll::Ready(());
        }
        have_run = true;
        // The runtime puts the task behind all that are ready.
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn runtime() -> io::Result<Arc<dyn Runtime>> {
    quinn::default_runtime()
        .ok_or_else(|| io::Error::other("a QUIC endpoint needs a tokio runtime"))
}

#[cfg(unix)]
fn wrap(socket: UdpSocket, _: &dyn Runtime) -> io::Result<Arc<dyn AsyncUdpSocket>> {
    Ok(Arc::new(socket::Socket::new(socket)?))
}

#[cfg(not(unix))]
fn wrap(socket: UdpSocket, runtime: &dyn Runtime) -> io::Result<Arc<dyn AsyncUdpSocket>> {
    runtime.wrap_udp_socket(socket)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::let_others_run;

    #[tokio::test]
    async fn a_task_runs_after_the_others_that_are_ready() {
        let (order, ran) = channel();
        let other_order = order.clone();
        let patient = tokio::spawn(async move {
            let_others_run().await;
            order.send("patient").unwrap();
        });
        let other = tokio::spawn(async move { other_order.send("other").unwrap() });
        patient.await.unwrap();
        other.await.unwrap();
        assert_eq!(ran.iter().collect::<Vec<_>>(), ["other", "patient"]);
    }
}
