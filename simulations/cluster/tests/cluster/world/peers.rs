//! Messages that a test gives to a node in the name of another node.

use bytes::{Bytes, BytesMut};
use quoit_core::peer::{Class, PeerHead, PeerMerge, PeerMessage};
use quoit_core::{Effect, Event};
use quoit_protocol::Head;
use quoit_ring::{NodeId, TableId};

use super::{World, key, node};

impl World {
    /// The result of an action, and the number of bytes that the nodes send each other for clients meanwhile.
    pub fn with_traffic<T>(&mut self, act: impl FnOnce(&mut Self) -> T) -> (T, usize) {
        self.seen = Some(Vec::new());
        let result = act(self);
        let mut sent = BytesMut::new();
        for (_, effect) in self.seen.take().expect("set above") {
            if let Effect::ToPeer { request, message, .. } = effect
                && message.class() == Class::Foreground
            {
                message.put(request, &mut sent);
            }
        }
        (result, sent.len())
    }

    /// Gives a node a message whose answer does not matter.
    pub fn tell(&mut self, from: NodeId, to: NodeId, message: impl Into<PeerMessage>) {
        self.pass_event(to, Event::Peer { from, request: 0, message: message.into() });
    }

    /// Gives a node a request in the name of another one, which ignores the answer. Returns the number for [`World::wait_for_peer`].
    pub fn send_as_peer(&mut self, from: NodeId, to: NodeId, message: PeerMessage) -> u64 {
        self.next_request += 1;
        // No node counts its own requests up to this number.
        let request = 1 << 62 | self.next_request;
        self.peer_answers.insert(request, None);
        self.pass_event(to, Event::Peer { from, request, message });
        request
    }

    pub fn wait_for_peer(&mut self, request: u64) -> PeerMessage {
        self.run_until("an answer to a peer", |world| world.peer_answers[&request].is_some());
        self.peer_answers[&request].clone().expect("just answered")
    }

    /// Gives a node a request of node 2, lets `wait_ms` pass, and returns all answers. Resets [`World::seen`].
    pub fn answers_to_peer(
        &mut self,
        at: NodeId,
        message: impl Into<PeerMessage>,
        wait_ms: u64,
    ) -> Vec<PeerMessage> {
        const REQUEST: u64 = 99;
        let from = node(2);
        self.seen = Some(Vec::new());
        self.pass_event(at, Event::Peer { from, request: REQUEST, message: message.into() });
        self.run_ms(wait_ms);
        let answer = |(sender, effect)| match effect {
            Effect::ToPeer { to, request: REQUEST, message } if (sender, to) == (at, from) => {
                Some(message)
            }
            _ => None,
        };
        self.seen.take().into_iter().flatten().filter_map(answer).collect()
    }

    /// The head of a request to a replica, by the record of node `id`.
    pub fn peer_head(&self, id: NodeId, table: TableId, partition: &[u8]) -> PeerHead {
        let Head { vnode, configuration, time, deadline_ms, .. } = self.head(id, table, partition);
        PeerHead { table, vnode, configuration, time, deadline_ms, trace: None }
    }
}

/// A request to merge an encoded set without out-of-line values into a key.
pub fn merge_of(head: PeerHead, name: &str, set: Bytes) -> PeerMerge {
    let key = key(name);
    PeerMerge {
        head,
        key,
        set,
        rebuild: false,
        values: Vec::new(),
        stands_in_for: None,
        floor: None,
    }
}
