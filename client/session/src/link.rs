//! The life of a connection: open, greet, use, lose, open again.

use std::net::SocketAddr;

use quoit_protocol::{
    AskRecord, ClientRequest, ClientResponse, FailureCode, Hello, PROTOCOL_VERSION,
    PROTOCOL_VERSION_MIN, Welcome,
};
use quoit_ring::{ClusterId, NodeId};

use crate::peer::{CONNECT_TIMEOUT_US, LinkState, Peer, PeerId};
use crate::{Effect, Instant, LinkFailure, LinkId, Session};

impl Session {
    /// Sends a hello over a new connection.
    pub(crate) fn on_opened(&mut self, now: Instant, link: LinkId, effects: &mut Vec<Effect>) {
        let Some(id) = self.peers.of_link(link) else {
            return; // Closed in the meantime.
        };
        let request = self.next_request();
        let peer = self.peers.get_mut(id).expect("a link's peer is known");
        assert_eq!(peer.state, LinkState::Opening { link }, "a connection opens once");
        peer.state = LinkState::Greeting { link, request };
        peer.vigil.asked_at = now;
        let hello = hello(self.configuration.cluster, &self.configuration.client);
        effects.push(Effect::Send { link, request, message: hello.into() });
    }

    /// Handles the answer to the hello.
    pub(crate) fn on_greeting(
        &mut self,
        now: Instant,
        link: LinkId,
        response: ClientResponse,
        effects: &mut Vec<Effect>,
    ) {
        let failure = match response {
            ClientResponse::Welcome(welcome) => {
                match self.on_welcome(now, link, *welcome, effects) {
                    Ok(()) => return,
                    Err(failure) => failure,
                }
            }
            ClientResponse::Failure(failure) if failure.code == FailureCode::Forbidden => {
                LinkFailure::Forbidden(failure.message)
            }
            ClientResponse::Failure(failure) if failure.code == FailureCode::Protocol => {
                LinkFailure::Refused(format!("the node refuses this client: {}", failure.message))
            }
            ClientResponse::Failure(failure) => LinkFailure::Unreachable(failure.message),
            _ => LinkFailure::Unreachable("the answer to the hello is of the wrong kind".into()),
        };
        self.close(now, link, failure, effects);
    }

    fn on_welcome(
        &mut self,
        now: Instant,
        link: LinkId,
        welcome: Welcome,
        effects: &mut Vec<Effect>,
    ) -> Result<(), LinkFailure> {
        if !(PROTOCOL_VERSION_MIN..=PROTOCOL_VERSION).contains(&welcome.version) {
            return Err(LinkFailure::Refused(format!(
                "{} speaks protocol version {}, this client {PROTOCOL_VERSION_MIN} to {PROTOCOL_VERSION}",
                welcome.node, welcome.version
            )));
        }
        let Some(record) = welcome.record else {
            let text = format!("{} knows no cluster record yet", welcome.node);
            return Err(LinkFailure::Unreachable(text));
        };
        self.check_record(&record).map_err(LinkFailure::Refused)?;
        let id = self.peers.of_link(link).expect("a greeted link is known");
        let node = welcome.node;
        let mut vigil =
            std::mem::take(&mut self.peers.get_mut(id).expect("a link's peer is known").vigil);
        vigil.on_echo(now);
        self.adopt(now, record.into_record(), effects);
        // The node's record may be newer, and have the expected node elsewhere or not at all. Then the connection was
        // just closed.
        if self.peers.of_link(link).is_none() {
            return Ok(());
        }
        if let PeerId::Node(expected) = id
            && expected != node
        {
            // Addresses are used again. The expected node announces its new one when it has started.
            return Err(LinkFailure::Unreachable(format!("{node} answered instead of {expected}")));
        }
        let Some(peer) = self.peers.nodes.get(&node) else {
            return Err(LinkFailure::Unreachable(format!("{node} is no member of the cluster")));
        };
        if matches!(id, PeerId::Contact(_)) {
            if peer.up().is_some() {
                self.release_contact(now, id, effects);
                return Ok(());
            }
            self.hand_over(now, id, node, effects);
        }
        self.limits = Some(crate::check::limits_that_fit(welcome.limits));
        let peer = self.peers.node_mut(node).expect("it was looked up above");
        peer.state = LinkState::Up { link };
        peer.version = welcome.version;
        peer.vigil = vigil;
        peer.failures = 0;
        peer.problem = None;
        peer.avoid_until = Instant(0);
        self.arm_peers();
        self.dispatch_waiting(now, effects);
        Ok(())
    }

    /// Replaces the contact points. Those that stay keep their attempts and their pauses.
    pub(crate) fn on_resolved(
        &mut self,
        now: Instant,
        addresses: &[SocketAddr],
        effects: &mut Vec<Effect>,
    ) {
        // Timers and links refer to contact points by their indexes, which are about to change.
        (0..self.peers.contacts.len())
            .for_each(|at| self.set_peer_timer(PeerId::Contact(at), None));
        let mut former = std::mem::take(&mut self.peers.contacts);
        for (at, &address) in addresses.iter().enumerate() {
            let staying = former.iter().position(|contact| contact.address == address);
            let contact =
                staying.map_or_else(|| Peer::new(address, now), |it| former.swap_remove(it));
            if let Some(link) = contact.link() {
                self.peers.rebind(link, PeerId::Contact(at));
            }
            self.peers.contacts.push(contact);
        }
        self.peers.contacts.iter_mut().for_each(|contact| contact.is_resolved = true);
        for link in former.iter().filter_map(Peer::link) {
            self.peers.unbind(link);
            effects.push(Effect::Close { link, reason: "the name has other addresses".into() });
        }
        self.arm_peers();
    }

    /// Closes a contact point's connection, because its node is connected already.
    fn release_contact(&mut self, now: Instant, id: PeerId, effects: &mut Vec<Effect>) {
        let contact = self.peers.get_mut(id).expect("the contact point is known");
        let link = contact.link().expect("it was just greeted");
        contact.go_idle(now, None);
        self.peers.unbind(link);
        effects.push(Effect::Close { link, reason: "connected already".into() });
        self.arm_peers();
    }

    /// Turns a contact point's connection into that of the node that has answered.
    fn hand_over(&mut self, now: Instant, id: PeerId, node: NodeId, effects: &mut Vec<Effect>) {
        let contact = self.peers.get_mut(id).expect("the contact point is known");
        let link = contact.link().expect("it was just greeted");
        contact.failures = 0;
        contact.go_idle(now, None);
        let peer = self.peers.node_mut(node).expect("the caller looked it up");
        if let Some(spare) = peer.link() {
            peer.go_idle(now, None);
            self.peers.unbind(spare);
            effects.push(Effect::Close { link: spare, reason: "connected already".into() });
        }
        self.peers.rebind(link, PeerId::Node(node));
    }

    /// Ends a connection on the session's own initiative.
    pub(crate) fn close(
        &mut self,
        now: Instant,
        link: LinkId,
        failure: LinkFailure,
        effects: &mut Vec<Effect>,
    ) {
        effects.push(Effect::Close { link, reason: failure.to_string() });
        self.on_lost(now, link, failure, effects);
    }

    /// Handles the end of a connection, or the failure to open it.
    pub(crate) fn on_lost(
        &mut self,
        now: Instant,
        link: LinkId,
        failure: LinkFailure,
        effects: &mut Vec<Effect>,
    ) {
        let Some(id) = self.peers.of_link(link) else {
            return; // Closed in the meantime.
        };
        // The link is unbound and the peer is idle before any operation is dispatched again, so none chooses this
        // connection.
        self.peers.unbind(link);
        let peer = self.peers.get_mut(id).expect("a link's peer is known");
        peer.failures = peer.failures.saturating_add(1);
        let pause_us = peer.reconnect_us();
        let retry_at = now.plus_us(self.random.jitter_us(pause_us));
        let text = failure.to_string();
        let peer = self.peers.get_mut(id).expect("a link's peer is known");
        peer.go_idle(retry_at, Some(failure));
        self.arm_peers();
        self.fail_attempts(now, link, &text, effects);
        if let PeerId::Node(node) = id {
            self.redispatch_queued(now, node, effects);
        }
        self.dispatch_confined(now, effects);
        self.fail_unservable(effects);
    }

    pub(crate) fn on_peer_timer(&mut self, now: Instant, id: PeerId, effects: &mut Vec<Effect>) {
        let peer = self.peers.get(id).expect("a peer's timer ends with it");
        match peer.state {
            LinkState::Idle => self.connect(now, id, effects),
            LinkState::Opening { link } | LinkState::Greeting { link, .. } => {
                let failure = LinkFailure::Unreachable("did not answer in time".to_owned());
                self.close(now, link, failure, effects);
            }
            LinkState::Up { .. } => unreachable!("a connection that is up has no timer"),
        }
    }

    /// Opens a connection at once, even if the pause after an earlier failure has not ended. Does nothing if the peer
    /// has a connection, or one is being opened.
    pub(crate) fn connect(&mut self, now: Instant, id: PeerId, effects: &mut Vec<Effect>) {
        let peer = self.peers.get(id).expect("the peer is known");
        if peer.state != LinkState::Idle {
            return;
        }
        let address = peer.address;
        let node = match id {
            PeerId::Contact(_) => None,
            PeerId::Node(node) => Some(node),
        };
        let link = self.peers.next_link(id);
        let peer = self.peers.get_mut(id).expect("the peer is known");
        peer.state = LinkState::Opening { link };
        peer.act_at = now.plus_us(CONNECT_TIMEOUT_US);
        effects.push(Effect::Connect { link, address, node });
        self.arm_peers();
    }

    /// Sets the timers of all peers. A connection that is being opened times out. An idle member is connected
    /// again; an idle contact point only while no member is connected.
    pub(crate) fn arm_peers(&mut self) {
        let cut_off = !self.peers.any_node_is_up();
        for id in self.peers.ids() {
            let peer = self.peers.get(id).expect("its id was just listed");
            let wanted = cut_off || matches!(id, PeerId::Node(_));
            let timer = match peer.state {
                LinkState::Up { .. } => None,
                LinkState::Idle if !wanted => None,
                LinkState::Idle | LinkState::Opening { .. } | LinkState::Greeting { .. } => {
                    Some(peer.act_at)
                }
            };
            self.set_peer_timer(id, timer);
        }
    }

    /// Asks a node for its cluster record, on the session's own behalf. Does nothing while such a request is
    /// unanswered.
    pub(crate) fn ask_record(&mut self, node: NodeId, effects: &mut Vec<Effect>) {
        let request = self.next_request();
        let Some(peer) = self.peers.node_mut(node) else {
            return;
        };
        if let (Some(link), None) = (peer.up(), peer.record_request) {
            peer.record_request = Some(request);
            let mut message = ClientRequest::AskRecord(AskRecord::default());
            self.describe_tables(&mut message, node, None);
            effects.push(Effect::Send { link, request, message });
        }
    }
}

/// The first request on each connection of the client with this name.
pub fn hello(cluster: ClusterId, client: &str) -> Hello {
    Hello {
        version_min: PROTOCOL_VERSION_MIN,
        version_max: PROTOCOL_VERSION,
        cluster: Some(cluster),
        client: client.to_owned(),
    }
}
