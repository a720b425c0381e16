//! Refuses a second node with the id of a running one, for example a copy of its virtual machine.
//!
//! Both have a valid certificate. If both were accepted, answers for one would reach the other, and they would count as one
//! replica although each has only a part of the writes. A node that was restarted at another address looks the same at
//! first, because its former connections stay open until they time out. The difference is that these stay silent.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::Connection;
use quoit_core::handshake::Twin;
use quoit_core::peer::PeerHello;
use quoit_ring::canonical;
use tokio::time::sleep;

use super::link::Link;
use super::shared::Shared;

/// Time after which the last packets of a process that has ended have arrived.
const LAST_PACKETS: Duration = Duration::from_millis(250);
/// How long the connections of a node are watched for a sign of life. A running node sends at least every 500 ms.
const WATCH: Duration = Duration::from_millis(1_250);
/// Pause between two looks at these connections.
const LOOK: Duration = Duration::from_millis(25);
/// How long a refusal is reported. A node that is refused tries again after five seconds at most.
const REPORTED: Duration = Duration::from_secs(12);
/// Maximum number of refused nodes that are reported.
const TWINS_MAX: usize = 16;

/// The nodes that were lately refused, each with the time of its last attempt.
#[derive(Debug, Default)]
pub(super) struct Twins(BTreeMap<Twin, Instant>);

impl Twins {
    pub(super) fn add(&mut self, twin: Twin, now: Instant) {
        self.forget_old(now);
        if self.0.len() < TWINS_MAX || self.0.contains_key(&twin) {
            self.0.insert(twin, now);
        }
    }

    /// The nodes that are still being refused.
    pub(super) fn recent(&mut self, now: Instant) -> Vec<Twin> {
        self.forget_old(now);
        self.0.keys().copied().collect()
    }

    fn forget_old(&mut self, now: Instant) {
        self.0.retain(|_, at| now.duration_since(*at) < REPORTED);
    }
}

/// Checks that no other running node has the id of a peer that has opened a connection. This takes no time unless the peer
/// is at another address than before.
///
/// # Errors
/// The reason for the refusal, as text for the operators of both nodes.
pub(super) async fn check(
    shared: &Shared,
    connection: &Connection,
    theirs: &PeerHello,
) -> Result<(), String> {
    let (node, listens) = (theirs.node, canonical(theirs.address));
    let source = canonical(connection.remote_address());
    let began = Instant::now();
    let mut watched: Vec<(Arc<Link>, u64)> = Vec::new();
    while began.elapsed() < LAST_PACKETS + WATCH {
        let dialled = shared.dialled(node);
        if dialled.as_ref().is_some_and(|link| source_of(link) == source) {
            return Ok(());
        }
        // This node may have just started, and not have reached the member at its known address yet.
        let may_have_rival = dialled.is_none() && shared.is_known_elsewhere(node, listens);
        // A node with several addresses may send from another one than this node has dialled. A copy of a node may name
        // the same address as the original, but cannot send from it.
        let dialled = dialled.filter(|link| link.address != listens);
        let accepted = shared.accepted(node).filter(|link| source_of(link) != source);
        let rivals: Vec<Arc<Link>> = dialled.into_iter().chain(accepted).collect();
        if rivals.is_empty() && !may_have_rival {
            return Ok(());
        }
        for rival in rivals.into_iter().filter(|_| began.elapsed() >= LAST_PACKETS) {
            match watched.iter().find(|(link, _)| Arc::ptr_eq(link, &rival)) {
                Some((_, before)) if frames_of(&rival) > *before => {
                    let (running, refused) = match rival.address == listens {
                        true => (source_of(&rival), source),
                        false => (rival.address, listens),
                    };
                    let twin = Twin { node, running, refused };
                    shared.twins().add(twin, Instant::now());
                    return Err(twin.to_string());
                }
                Some(_) => {}
                None => watched.push((Arc::clone(&rival), frames_of(&rival))),
            }
        }
        sleep(LOOK).await;
    }
    Ok(())
}

/// The address from which the other side of a link sends.
fn source_of(link: &Link) -> SocketAddr {
    canonical(link.connection.remote_address())
}

/// Number of received frames that only a running process sends. A process that stops sends others, which close the
/// connection.
fn frames_of(link: &Link) -> u64 {
    let frames = link.connection.stats().frame_rx;
    frames.acks + frames.ping + frames.stream
}

#[cfg(test)]
mod tests {
    use quoit_ring::NodeId;

    use super::*;

    #[test]
    fn a_refused_node_is_reported_until_it_stops_trying() {
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let twin = Twin { node: NodeId(2), running: at(1), refused: at(2) };
        let (mut twins, start) = (Twins::default(), Instant::now());
        twins.add(twin, start);
        twins.add(twin, start + REPORTED / 2);
        assert_eq!(twins.recent(start + REPORTED), [twin]);
        assert_eq!(twins.recent(start + 2 * REPORTED), []);
    }
}
