//! Checks that the ports of a node are free before its process is started, so that the error can name the port.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};

use quoit_ring::NodeId;

use super::UpError;

/// Fails if one of the addresses cannot be used. `otherwise` says what people can do instead of stopping the
/// program that uses the port.
pub(super) fn check(
    node: NodeId,
    udp: SocketAddr,
    (http, s3): (SocketAddr, Option<SocketAddr>),
    otherwise: &str,
) -> Result<(), UpError> {
    check_port(node, "UDP", udp, UdpSocket::bind(udp).map(drop), otherwise)?;
    [http].into_iter().chain(s3).try_for_each(|tcp| {
        check_port(node, "TCP", tcp, TcpListener::bind(tcp).map(drop), otherwise)
    })
}

fn check_port(
    node: NodeId,
    protocol: &'static str,
    address: SocketAddr,
    bound: io::Result<()>,
    otherwise: &str,
) -> Result<(), UpError> {
    match bound {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            let port = format!("{}/{}", address.port(), protocol.to_lowercase());
            let advice = format!(
                "stop the program that has it (`fuser {port}` tells its process), or {otherwise}"
            );
            Err(UpError::PortInUse { protocol, address, node, advice })
        }
        Err(source) => Err(UpError::Listen { address, node, source }),
    }
}
