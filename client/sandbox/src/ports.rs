//! Ports for a cluster, reserved while it runs. Many test processes look for ports at the same time.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

use quoit_node::up::{HTTP_PORT_OFFSET, S3_PORT_OFFSET};

/// First port that is used. All are below the range from which systems take the ports of outgoing connections
/// (32,768 and above on Linux). A port of that range could be taken between the check and its use.
const FIRST: u16 = 10_240 + 64;
/// Distance between the ports of two clusters.
const BLOCK: u16 = 256;
const BLOCKS: u32 = 80;
/// Maximum number of nodes of a cluster.
const NODES_MAX: u16 = 7;
/// Offset of the port that reserves a block: the process that has bound it may use the block.
const CLAIM_OFFSET: u16 = 2 * HTTP_PORT_OFFSET - 64;

/// The ports of a cluster. Other tests, also in other processes, avoid them.
#[derive(Debug)]
pub struct Ports {
    base: u16,
    _claim: UdpSocket,
}

impl Ports {
    /// Finds and reserves free ports.
    ///
    /// # Panics
    /// If no block of ports is free.
    pub fn claim() -> Self {
        // Blocks are used in turn, so that late packets for one cluster do not reach the next.
        static TRIED: AtomicU32 = AtomicU32::new(0);
        (0..BLOCKS)
            .map(|_| (std::process::id() + TRIED.fetch_add(1, Ordering::Relaxed)) % BLOCKS)
            .map(|number| {
                FIRST + BLOCK * u16::try_from(number).expect("the number of a block fits 16 bits")
            })
            .find_map(|base| {
                let claim = UdpSocket::bind((Ipv4Addr::LOCALHOST, base + CLAIM_OFFSET)).ok()?;
                (base..base + NODES_MAX).all(is_free).then_some(Self { base, _claim: claim })
            })
            .expect("some ports are free")
    }

    /// The first node's port. HTTP is served [`HTTP_PORT_OFFSET`] above it.
    pub fn base(&self) -> u16 {
        self.base
    }
}

/// Whether the three ports of a node are free, given its UDP port.
fn is_free(port: u16) -> bool {
    let can_listen = |offset| TcpListener::bind((Ipv4Addr::LOCALHOST, port + offset)).is_ok();
    UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        && [HTTP_PORT_OFFSET, S3_PORT_OFFSET].into_iter().all(can_listen)
}
