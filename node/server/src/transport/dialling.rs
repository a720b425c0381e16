//! Connections that this node opens: one to each other member. If a connection is lost, the member is dialled
//! again. This node sends its requests on these connections and gets the answers there.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quinn::{Connection, ConnectionError, SendStream};
use quoit_certificates::authority::any_node_name;
use quoit_certificates::bearer::{Bearer, bearer_of_connection};
use quoit_core::peer::{KIND_OPEN, PeerHello, PeerMessage};
use quoit_protocol::frame::put_frame;
use quoit_ring::NodeId;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::closing::{Close, Fault, explain};
use super::connection::{BACKGROUND_PRIORITY, FOREGROUND_PRIORITY, Tasks, framed};
use super::inbox::Inbound;
use super::limits::{HANDSHAKE_TIMEOUT, LINGER_TIMEOUT};
use super::link::Link;
use super::origin::Origin;
use super::reading::FrameReader;
use super::revalidation::revalidate_new;
use super::shared::Shared;
use crate::log_target;

/// How long the first address of a member is tried alone before the next one is tried as well (RFC 8305,
/// section 5).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);
/// Maximum length of a peer's reason, in characters. The rest is cut off.
const THEIR_REASON_LENGTH_MAX: usize = 500;

/// Why dialling a peer failed.
pub(super) enum DialError {
    /// The peer did not answer. It may be starting, so it is dialled again soon.
    Unreachable(String),
    /// One of the two nodes refused the other. Somebody has to correct the cause first, so dialling again
    /// soon is useless.
    Refused(String),
}

/// A new connection on which the peer has welcomed this node.
struct Welcomed {
    link: Arc<Link>,
    /// The version of the peer protocol that both nodes use.
    version: u16,
    background: (SendStream, FrameReader),
    foreground: (SendStream, FrameReader),
}

/// Runs the tasks of a connection and returns why the connection ended.
type Running = Pin<Box<dyn Future<Output = ConnectionError> + Send>>;

/// Keeps one member connected until the member is removed.
pub(super) struct Dialler {
    shared: Arc<Shared>,
    node: NodeId,
    /// The addresses at which the member may be.
    addresses: watch::Receiver<Vec<SocketAddr>>,
    reachable: Arc<Notify>,
    /// Number of failed attempts since a connection last lasted for a while.
    failures: u32,
    /// The reason that was last logged for this member, so that the log does not repeat it.
    last_logged: Option<String>,
}

impl Dialler {
    pub(super) fn new(
        shared: Arc<Shared>,
        node: NodeId,
        addresses: watch::Receiver<Vec<SocketAddr>>,
        reachable: Arc<Notify>,
    ) -> Self {
        Self { shared, node, addresses, reachable, failures: 0, last_logged: None }
    }

    pub(super) async fn run(mut self, mut removed: oneshot::Receiver<()>) {
        loop {
            let candidates = self.candidates();
            let dialled = tokio::select! {
                _ = &mut removed => return,
                () = self.found_at_new_address(&candidates) => continue,
                dialled = dial_one_of(&self.shared, self.node, &candidates) => dialled,
            };
            let refused = match dialled {
                Ok((address, welcomed)) => {
                    if self.serve(address, welcomed, &mut removed).await.is_break() {
                        return;
                    }
                    false
                }
                Err(failures) => self.log_failures(&failures),
            };
            tokio::select! {
                _ = &mut removed => return,
                () = self.pause(refused, &candidates) => {}
            }
        }
    }

    /// The addresses to try. Those that the member has named or at which it was found come first, because they are newer.
    fn candidates(&mut self) -> Vec<SocketAddr> {
        let set = self.addresses.borrow_and_update().clone();
        let mut candidates = Vec::new();
        for address in self.shared.other_addresses(self.node) {
            if !set.contains(&address) && !candidates.contains(&address) {
                candidates.push(address);
            }
        }
        candidates.extend(set);
        candidates
    }

    /// Returns when the member has an address that is not among the candidates.
    async fn found_at_new_address(&self, candidates: &[SocketAddr]) {
        loop {
            // Register before looking, so that no address is missed in between.
            let notified = self.reachable.notified();
            if self.shared.other_addresses(self.node).iter().any(|it| !candidates.contains(it)) {
                return;
            }
            notified.await;
        }
    }

    /// Logs why the member could not be dialled. Returns whether somebody has to correct the cause first.
    fn log_failures(&mut self, failures: &[(SocketAddr, DialError)]) -> bool {
        if failures.is_empty() {
            self.log_once("its address is not known yet".to_owned());
            return false;
        }
        let mut reasons = Vec::new();
        for (address, failure) in failures {
            let (DialError::Unreachable(reason) | DialError::Refused(reason)) = failure;
            if matches!(failure, DialError::Refused(_)) {
                self.shared.record_refusal(*address, reason);
            }
            reasons.push(format!("{address}: {reason}"));
        }
        self.log_once(reasons.join("; "));
        failures.iter().all(|(_, failure)| matches!(failure, DialError::Refused(_)))
    }

    /// Uses the connection until it ends. Returns `Break` if the member is not wanted any more, and
    /// `Continue` if it should be dialled again. If the certificates change, a second connection replaces the
    /// first one without a gap.
    async fn serve(
        &mut self,
        address: SocketAddr,
        welcomed: Welcomed,
        removed: &mut oneshot::Receiver<()>,
    ) -> ControlFlow<()> {
        let node = self.node;
        tracing::info!(target: log_target::TRANSPORT_DIALLING, %node, %address, "connected");
        self.last_logged = None;
        let start = Instant::now();
        let mut renewals = self.shared.renewals.subscribe();
        let mut version = welcomed.version;
        let (mut link, mut running) = self.start_using(welcomed);
        self.shared.inbox.send_event(Inbound::PeerConnected { node, version });
        let ending = loop {
            tokio::select! {
                ending = &mut running => break ControlFlow::Continue(ending),
                _ = &mut *removed => {
                    Close::NotMember.close(&link.connection, "no longer a member");
                    break ControlFlow::Break(running.await);
                }
                Ok(()) = self.addresses.changed() => {
                    if self.candidates().contains(&address) {
                        continue;
                    }
                    Close::NotMember.close(&link.connection, "no longer a member at this address");
                    break ControlFlow::Continue(running.await);
                }
                Ok(()) = renewals.changed() => {}
            }
            // The certificates have changed. The old connection stays in use until the new one is ready.
            let again = tokio::select! {
                ending = &mut running => break ControlFlow::Continue(ending),
                again = dial(&self.shared, node, address) => again,
            };
            match again {
                Ok(welcomed) => {
                    let newer_version = welcomed.version;
                    let (newer, newer_running) = self.start_using(welcomed);
                    if newer_version != version {
                        version = newer_version;
                        self.shared.inbox.send_event(Inbound::PeerConnected { node, version });
                    }
                    let older = std::mem::replace(&mut link, newer);
                    let older_running = std::mem::replace(&mut running, newer_running);
                    tokio::spawn(linger(older, older_running));
                }
                Err(DialError::Unreachable(reason) | DialError::Refused(reason)) => {
                    self.log_once(format!("the new certificates are not used yet: {reason}"));
                }
            }
        };
        self.shared.remove_dialled(node, &link);
        self.shared.inbox.send_event(Inbound::PeerDisconnected { node });
        let ControlFlow::Continue(ending) = ending else { return ControlFlow::Break(()) };
        if !self.shared.is_closing() {
            let reason = explain(&ending);
            tracing::warn!(
                target: log_target::TRANSPORT_DIALLING,
                %node, %address, reason, "connection lost"
            );
        }
        // Reset the back-off only if the connection lasted. A peer that welcomes and then disconnects at once
        // must not be dialled without a pause.
        if start.elapsed() >= Duration::from_millis(self.shared.limits.redial_ms_max) {
            self.failures = 0;
        }
        ControlFlow::Continue(())
    }

    /// Sends requests on this connection from here on.
    fn start_using(&self, welcomed: Welcomed) -> (Arc<Link>, Running) {
        let Welcomed { link, background, foreground, .. } = welcomed;
        let from = Origin::Peer { node: self.node, address: link.address, dialled: true };
        let mut tasks = Tasks::new(Arc::clone(&self.shared), Arc::clone(&link), from);
        tasks.background(background.0, background.1);
        tasks.foreground(foreground.0, foreground.1);
        self.shared.add_dialled(self.node, &link);
        revalidate_new(&self.shared, &link);
        (link, Box::pin(tasks.run()))
    }

    /// Logs why there is no connection, unless this was the last reason that was logged.
    fn log_once(&mut self, reason: String) {
        if self.last_logged.as_ref() != Some(&reason) {
            tracing::warn!(
                target: log_target::TRANSPORT_DIALLING,
                node = %self.node, reason, "not connected"
            );
            self.last_logged = Some(reason);
        }
    }

    /// Waits before the next attempt, twice as long each time. The wait ends early if the member may have
    /// become reachable.
    async fn pause(&mut self, refused: bool, tried: &[SocketAddr]) {
        let limits = &self.shared.limits;
        let doubled = limits.redial_ms_min.saturating_mul(1 << self.failures.min(16));
        let most =
            if refused { limits.redial_refused_ms } else { doubled.min(limits.redial_ms_max) };
        self.failures = self.failures.saturating_add(1);
        let wait = Duration::from_millis(jittered(most));
        let (mut hello, mut addresses) = (self.shared.hello.subscribe(), self.addresses.clone());
        tokio::select! {
            () = sleep(wait) => {}
            Ok(()) = addresses.changed() => {}
            () = self.found_at_new_address(tried) => {}
            // If a node has refused the other, a connection in the opposite direction does not change the
            // cause.
            () = self.reachable.notified(), if !refused => {}
            _ = hello.changed() => {}
        }
    }
}

/// Keeps a replaced connection open until the requests on it have been answered, but no longer than
/// [`LINGER_TIMEOUT`].
async fn linger(link: Arc<Link>, running: Running) {
    if timeout(LINGER_TIMEOUT, running).await.is_err() {
        Close::Replaced.close(&link.connection, "a newer connection replaces this one");
    }
}

/// A random duration between half of `most` and `most`, so that nodes that lost each other at the same time
/// do not dial at the same time.
fn jittered(most: u64) -> u64 {
    // The hasher's keys are random. That is random enough here and needs no dependency.
    let random = RandomState::new().build_hasher().finish();
    most / 2 + random % (most / 2 + 1)
}

/// Dials the addresses of a member, each one [`NEXT_ADDRESS_AFTER`] later than the one before, and returns
/// the first connection that is welcomed. No other node can pretend to be the member, because the certificate
/// must contain the member's id or name.
async fn dial_one_of(
    shared: &Arc<Shared>,
    node: NodeId,
    mut addresses: &[SocketAddr],
) -> Result<(SocketAddr, Welcomed), Vec<(SocketAddr, DialError)>> {
    let mut dials = FuturesUnordered::new();
    let mut failures = Vec::new();
    loop {
        if let Some((&address, others)) = addresses.split_first() {
            addresses = others;
            dials.push(async move { (address, dial(shared, node, address).await) });
        }
        tokio::select! {
            dialled = dials.next() => match dialled {
                Some((address, Ok(welcomed))) => return Ok((address, welcomed)),
                Some((address, Err(failure))) => failures.push((address, failure)),
                None => return Err(failures),
            },
            () = sleep(NEXT_ADDRESS_AFTER), if !addresses.is_empty() => {}
        }
    }
}

async fn dial(
    shared: &Arc<Shared>,
    node: NodeId,
    address: SocketAddr,
) -> Result<Welcomed, DialError> {
    let own = own_hello(shared).await;
    let (connection, bearer) = connect(shared, address).await?;
    if !shared.directory.borrow().certifies(&bearer, node) {
        // Addresses are used again, so this is no mistake that somebody must correct.
        Close::Probed.close(&connection, "another member was expected at this address");
        return Err(DialError::Unreachable(format!("{bearer} answers there")));
    }
    let exchange = exchange_hellos(shared, &connection, own, node);
    match timeout(HANDSHAKE_TIMEOUT, exchange).await {
        Err(_) => {
            Close::TooSlow.close(&connection, "no welcome came");
            Err(DialError::Unreachable("it accepted the connection but sent no welcome".into()))
        }
        Ok(Err(Fault::Close(close, reason))) => {
            close.close(&connection, &reason);
            Err(match close {
                Close::Splitting => DialError::Unreachable(reason),
                _ => DialError::Refused(reason),
            })
        }
        Ok(Err(Fault::Lost)) => Err(dial_error(&connection.closed().await)),
        Ok(Ok(welcomed)) => Ok(welcomed),
    }
}

/// Connects to whichever node of the cluster is at an address. Returns the connection, and the bearer of its certificate.
pub(super) async fn connect(
    shared: &Shared,
    address: SocketAddr,
) -> Result<(Connection, Bearer), DialError> {
    let connecting = shared
        .endpoint
        .connect_with(shared.tls().dial(address), address, &any_node_name(shared.cluster))
        .map_err(|error| DialError::Unreachable(format!("cannot dial: {error}")))?;
    let slow = |_| DialError::Unreachable("no answer".into());
    let connection = timeout(HANDSHAKE_TIMEOUT, connecting)
        .await
        .map_err(slow)?
        .map_err(|error| dial_error(&error))?;
    let bearer = bearer_of_connection(connection.peer_identity(), shared.cluster);
    Ok((connection, bearer.map_err(|error| DialError::Refused(error.to_string()))?))
}

/// This node's hello. Waits until the core has provided it.
pub(super) async fn own_hello(shared: &Shared) -> PeerHello {
    let mut hello = shared.hello.subscribe();
    let hello = hello.wait_for(Option::is_some).await.expect("the transport holds the sender");
    hello.clone().expect("it was waited for")
}

/// Sends this node's hello and reads the peer's welcome. Both nodes check what the other one says.
async fn exchange_hellos(
    shared: &Arc<Shared>,
    connection: &Connection,
    own: PeerHello,
    node: NodeId,
) -> Result<Welcomed, Fault> {
    let opened = connection.open_bi().await.map_err(|_| Fault::Lost)?;
    let (mut send, mut frames) = framed(shared, opened, BACKGROUND_PRIORITY)?;
    send_now(&mut send, &PeerMessage::Hello(own.clone())).await?;
    let first = frames.first().await?;
    let PeerMessage::Welcome(welcome) = PeerMessage::read(&first).map_err(Fault::garbage)? else {
        return Err(Fault::garbage("the first answer is no welcome"));
    };
    let verdict = shared
        .judge(&own, &welcome.hello, node)
        .and_then(|()| shared.check_process(&welcome.hello));
    if let (Err(reason), true) = (&verdict, own.shard.count() != welcome.hello.shard.count()) {
        return Err(Fault::Close(Close::Splitting, reason.clone()));
    }
    if let Some(theirs) = welcome.refused {
        let theirs: String = theirs.chars().take(THEIR_REASON_LENGTH_MAX).collect();
        let ours = verdict.err().unwrap_or_else(|| "no objection".into());
        return Err(Fault::Close(Close::Refused, format!("{node} says: {theirs}; here: {ours}")));
    }
    verdict.map_err(|reason| Fault::Close(Close::Refused, reason))?;
    let opened = connection.open_bi().await.map_err(|_| Fault::Lost)?;
    let (mut open, answers) = framed(shared, opened, FOREGROUND_PRIORITY)?;
    let mut frame = BytesMut::new();
    put_frame(&mut frame, KIND_OPEN, 0, |_| Ok::<(), ()>(())).expect("nothing is written");
    open.write_chunk(frame.freeze()).await.map_err(|_| Fault::Lost)?;
    let link = shared.peer_link(connection.clone(), welcome.hello.address);
    let version = own.common_version(&welcome.hello);
    link.shard_ports.get_or_init(|| welcome.hello.shard_ports);
    Ok(Welcomed { link, version, background: (send, frames), foreground: (open, answers) })
}

/// Sends one message of the handshake at once, without an outbox.
pub(super) async fn send_now(send: &mut SendStream, message: &PeerMessage) -> Result<(), Fault> {
    let mut frame = BytesMut::new();
    message.put(0, &mut frame);
    send.write_chunk(frame.freeze()).await.map_err(|_| Fault::Lost)
}

fn dial_error(error: &quinn::ConnectionError) -> DialError {
    use quinn::ConnectionError as E;
    let reason = explain(error);
    let refused =
        matches!(error, E::TransportError(_) | E::ConnectionClosed(_)) || Close::Refused.is(error);
    if refused { DialError::Refused(reason) } else { DialError::Unreachable(reason) }
}
