//! Finds free ports for test clusters: three in a row for QUIC, three for HTTP 100 above, and three for S3 170 above.

use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// The first port to try. It is below the ports that the system assigns to clients (from 32,768 on Linux), because
/// such a port could be taken between the check and its use.
const FIRST: u16 = 10_240;
/// Distance between the first ports of two clusters.
const BLOCK: u16 = 256;
/// Number of clusters that fit into the range.
const BLOCKS: u32 = 80;

/// A base port for `quoit up` whose ports are all free. The next calls in this process return other ports.
pub(crate) fn free_base_port() -> u16 {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    (0..BLOCKS)
        .map(|_| {
            let number = std::process::id() + TAKEN.fetch_add(1, Ordering::Relaxed);
            FIRST + BLOCK * u16::try_from(number % BLOCKS).expect("there are fewer")
        })
        .find(|base| {
            (0..3).all(|at| {
                UdpSocket::bind(("127.0.0.1", base + at)).is_ok()
                    && [100, 170]
                        .iter()
                        .all(|offset| TcpListener::bind(("127.0.0.1", base + offset + at)).is_ok())
            })
        })
        .expect("some ports are free")
}
