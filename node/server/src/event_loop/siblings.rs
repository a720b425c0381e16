//! What an event loop exchanges with those of the node's other shards.

use quoit_core::operation::not_done;
use quoit_core::{Effect, Effects, Event, Now};
use quoit_protocol::FailureCode;
use quoit_ring::NodeId;

use super::EventLoop;
use crate::shards::Post;

impl EventLoop {
    pub(super) fn on_post(&mut self, post: Post, now: Now, effects: &mut Effects) {
        let letter = match post {
            Post::Answer(connection, request, message) => {
                return self.answer_client(connection, request, message);
            }
            Post::Letter(letter) => letter,
        };
        // Flow control cannot stop this client, because it is connected to another shard.
        if let Some((connection, request)) = letter.passed_write().filter(|_| !self.has_room()) {
            let reason = "too many writes wait for this node's disk: try again later";
            let message = not_done(FailureCode::Overloaded, reason).into();
            return effects.push(Effect::ToClient { connection, request, message });
        }
        self.core.handle(now, Event::Letter(letter), effects);
    }

    /// Sends the post of this batch, in one piece for each shard.
    pub(super) fn send_post(&mut self) {
        for (to, post) in self.outgoing.iter_mut().enumerate().filter(|(_, it)| !it.is_empty()) {
            self.shards.send(to, std::mem::take(post));
        }
    }

    /// When the first shard has connected to a member, tells the other shards the addresses of that member's further shards.
    pub(super) fn share_addresses_of(&self, node: NodeId) {
        let is_needed = self.shard.is_first() && !self.shard.is_whole();
        if let Some(heard) = self.transport.shard_addresses_of(node).filter(|_| is_needed) {
            self.shards.addresses.send_modify(|all| _ = all.insert(node, heard));
        }
    }

    /// The shard, for a line of the log; `None` if the node has only one.
    pub(super) fn logged_shard(&self) -> Option<usize> {
        (!self.shard.is_whole()).then(|| self.shard.index())
    }
}
