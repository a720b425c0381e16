//! `quoit ready`: asks the node on this host whether it is ready. It is the health check of containers, whose image has no
//! other program that speaks HTTP.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use crate::up::fetch;

/// Deadline of the answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Why a node does not count as ready. It may be ready later.
#[derive(Debug, thiserror::Error)]
pub enum NotReady {
    /// The node has answered with these reasons.
    #[error("the node is not ready: {}", .0.join("; "))]
    Reasons(Vec<String>),
    /// Nothing has answered. Start the node, or give this command the node's settings.
    #[error("no node answers at {address} (http.listen)")]
    Silent {
        /// The address that was asked.
        address: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
}

/// Asks `/readyz` of the node whose `http.listen` is `listen`; with `is_full`, asks `/readyz?full`.
///
/// # Errors
/// See [`NotReady`].
pub async fn check(listen: SocketAddr, is_full: bool) -> Result<(), NotReady> {
    let address = match listen {
        _ if !listen.ip().is_unspecified() => listen,
        SocketAddr::V4(_) => (Ipv4Addr::LOCALHOST, listen.port()).into(),
        SocketAddr::V6(_) => (Ipv6Addr::LOCALHOST, listen.port()).into(),
    };
    let path = if is_full { "/readyz?full" } else { "/readyz" };
    match fetch(address, path, TIMEOUT).await {
        Ok(answer) if answer.status == 200 => Ok(()),
        Ok(answer) => Err(NotReady::Reasons(answer.body.lines().map(str::to_owned).collect())),
        Err(source) => Err(NotReady::Silent { address, source }),
    }
}

#[cfg(test)]
mod tests {
    use quoit_server::health::NodeHealth;

    use super::*;
    use crate::endpoints::tests::open;

    #[tokio::test]
    async fn the_check_follows_the_node_and_asks_loopback_for_any_address() {
        let health = NodeHealth::new();
        let (server, api) = open(([127, 0, 0, 1], 0).into(), health.clone()).unwrap();
        let any = ([0, 0, 0, 0], server.address().port()).into();
        let http = server.start(api).unwrap();
        let error = async |is_full| check(any, is_full).await.unwrap_err().to_string();

        assert_eq!(error(false).await, "the node is not ready: starting");
        health.set_ready();
        health.set_replica(quoit_ring::NodeId(1), 7);
        assert!(check(any, false).await.is_ok());
        assert!(error(true).await.contains("refilling 7 virtual nodes"));
        http.stop(quoit_gateway::Stop::Quick).await;
        assert!(error(false).await.starts_with("no node answers at 127.0.0.1:"));
    }
}
