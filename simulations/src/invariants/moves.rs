//! Invariant 24: changes of members end, and leave nothing behind. `world/moves.rs` makes the checks
//! after the faults:
//!
//! 1. Each joint configuration ends within [`JOINT_MS_MAX`].
//! 2. All moves end. Members that were to leave have left, and nobody else.
//! 3. No node keeps keys of virtual nodes that it does not own any more.
//!
//! While the run goes on, a node leaves only after it was taken out of the cluster record, and a member that knows that it
//! was removed stores no write.

use quoit_core::peer::PeerMessage;
use quoit_core::{Effect, Event, StorageRequest};
use quoit_protocol::ClientRequest;

use super::Verdict;

/// Maximum length of a joint configuration while all members are up: its learner abandons the move
/// after 30 s.
pub(crate) const JOINT_MS_MAX: u64 = 35_000;

/// Whether an event asks a node to store a write, as a coordinator or as a replica.
pub(crate) fn is_write(event: &Event) -> bool {
    matches!(
        event,
        Event::Client { message: ClientRequest::Write(_) | ClientRequest::ChangeKey(_), .. }
            | Event::Peer {
                message: PeerMessage::Merge(_)
                    | PeerMessage::AcceptKey(_)
                    | PeerMessage::Forward(_),
                ..
            }
    )
}

/// Checks what a member does with a write while it knows that it was declared dead. No move copies from such a member, so
/// the write would be left behind.
pub(crate) fn check_dead_member(verdict: &mut Verdict, node: usize, effects: &[Effect]) {
    let stores = |effect: &Effect| {
        matches!(effect, Effect::ToStorage { request: StorageRequest::Apply { .. }, .. })
    };
    verdict.expect(!effects.iter().any(stores), || {
        format!("n{} stores a write, although it knows that it was removed", node + 1)
    });
}
