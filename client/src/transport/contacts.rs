//! The contact points of a client, as they were written, and the IP addresses that they stand for at the moment.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use quoit_quic::{NameResolver, ResolveError};
use quoit_ring::{Address, canonical};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use crate::transport::connection::LinkEvent;

/// Pause between two lookups of the contact points, while no node is connected.
const RESOLVE_INTERVAL: Duration = Duration::from_millis(500);

/// The contact points, and the resolver for their names.
#[derive(Debug, Clone, Default)]
pub(crate) struct Contacts {
    pub(crate) addresses: Vec<Address>,
    pub(crate) resolver: NameResolver,
}

impl Contacts {
    /// The IP addresses of all contact points, each once, and the errors of the names that have none.
    async fn resolve(&self) -> (Vec<SocketAddr>, Vec<ResolveError>) {
        let lookups = self.addresses.iter().map(|address| self.resolver.resolve(address));
        let (mut found, mut errors) = (Vec::new(), Vec::new());
        for result in join_all(lookups).await {
            match result {
                Ok(addresses) => {
                    let addresses = addresses.into_iter().map(canonical);
                    let new: Vec<_> = addresses.filter(|it| !found.contains(it)).collect();
                    found.extend(new);
                }
                Err(error) => errors.push(error),
            }
        }
        (found, errors)
    }

    /// Like [`Contacts::resolve`], but tries until there is an address, or `timeout` has passed. The last try may begin only then, because the
    /// system's resolver repeats a lost query after 5 s, which is the default timeout too.
    pub(crate) async fn resolve_within(
        &self,
        timeout: Duration,
    ) -> (Vec<SocketAddr>, Vec<ResolveError>) {
        let began = Instant::now();
        loop {
            let (found, errors) = self.resolve().await;
            if !found.is_empty() || began.elapsed() >= timeout {
                return (found, errors);
            }
            sleep(RESOLVE_INTERVAL.min(timeout.saturating_sub(began.elapsed()))).await;
        }
    }

    /// Resolves the names again and again while no node is connected, and reports the results. Ends with the sender of
    /// `is_cut_off`.
    pub(crate) async fn follow(
        self,
        mut is_cut_off: watch::Receiver<bool>,
        events: mpsc::WeakSender<LinkEvent>,
    ) {
        if self.addresses.iter().all(|address| address.as_ip().is_some()) {
            return;
        }
        loop {
            sleep(RESOLVE_INTERVAL).await;
            if is_cut_off.wait_for(|is_cut_off| *is_cut_off).await.is_err() {
                return;
            }
            let (addresses, _) = self.resolve().await;
            // Without any result, the resolver may be down while the nodes are still at their addresses.
            let Some(events) = events.upgrade() else { return };
            if !addresses.is_empty()
                && events.send(LinkEvent::Resolved { addresses }).await.is_err()
            {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_default_timeout_outlasts_a_lost_query() {
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let resolver = NameResolver::new(move |_| {
            std::thread::sleep(Duration::from_secs(5));
            Ok(vec![address])
        });
        let addresses = vec!["nodes:1".parse().expect("an address")];
        let found = Contacts { addresses, resolver }.resolve_within(Duration::from_secs(5)).await;
        assert_eq!(found, (vec![address], Vec::new()));
    }
}
