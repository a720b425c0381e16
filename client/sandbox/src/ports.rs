//! Ports for a cluster, reserved while it runs. Many test processes look for ports at the same time.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use quoit_node::up::{HTTP_PORT_OFFSET, S3_PORT_OFFSET};

/// First port that is used. All are below the range from which systems take the ports of outgoing connections
/// (32,768 and above on Linux). A port of that range could be taken between the check and its use.
const FIRST: u16 = 10_240 + 64;
/// Distance between the ports of two clusters.
const BLOCK: u16 = 256;
const BLOCKS: u32 = 80;
/// Offset of the port that reserves a block: the process that has bound it may use the block.
const CLAIM_OFFSET: u16 = 2 * HTTP_PORT_OFFSET - 64;

/// The ports of a cluster of one node. Other processes that use this module avoid them.
#[derive(Debug)]
pub(crate) struct Ports {
    base: u16,
    _claim: UdpSocket,
}

impl Ports {
    /// Finds and reserves free ports.
    ///
    /// # Panics
    /// If no block of ports is free.
    pub(crate) fn claim() -> Self {
        (0..BLOCKS)
            .map(|attempt| std::process::id().wrapping_add(attempt) % BLOCKS)
            .map(|number| {
                FIRST + BLOCK * u16::try_from(number).expect("the number of a block fits 16 bits")
            })
            .find_map(|base| {
                let claim = UdpSocket::bind((Ipv4Addr::LOCALHOST, base + CLAIM_OFFSET)).ok()?;
                UdpSocket::bind((Ipv4Addr::LOCALHOST, base)).ok()?;
                TcpListener::bind((Ipv4Addr::LOCALHOST, base + HTTP_PORT_OFFSET)).ok()?;
                TcpListener::bind((Ipv4Addr::LOCALHOST, base + S3_PORT_OFFSET)).ok()?;
                Some(Self { base, _claim: claim })
            })
            .expect("some ports are free")
    }

    /// The node's port. HTTP is served [`HTTP_PORT_OFFSET`] above it.
    pub(crate) fn base(&self) -> u16 {
        self.base
    }
}
