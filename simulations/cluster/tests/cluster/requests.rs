//! What small requests cost: rounds, steps and bytes.

mod abridged;
mod counts;
mod lag;

use bytes::BytesMut;
use quoit_core::peer::Class;
use quoit_core::{Effect, StorageRequest};
use quoit_ring::ConflictPolicy;

use crate::world::World;

const POLICIES: [ConflictPolicy; 3] =
    [ConflictPolicy::Latest, ConflictPolicy::Siblings, ConflictPolicy::Register];

/// Sums over all nodes.
#[derive(Debug, Default)]
struct Cost {
    /// Promises and acceptances.
    steps: usize,
    /// The size of the foreground messages between nodes.
    bytes: usize,
}

impl World {
    fn begin_counting(&mut self) {
        self.run_ms(500);
        self.seen = Some(Vec::new());
    }

    /// The cost since [`World::begin_counting`], with the background work that follows.
    fn cost(&mut self) -> Cost {
        self.run_ms(500);
        let mut cost = Cost::default();
        for (_, effect) in self.seen.take().expect("the counting has begun") {
            match effect {
                Effect::ToStorage {
                    request: StorageRequest::Promise { .. } | StorageRequest::Accept { .. },
                    ..
                } => cost.steps += 1,
                Effect::ToPeer { request, message, .. } if message.class() == Class::Foreground => {
                    let mut frame = BytesMut::new();
                    message.put(request, &mut frame);
                    cost.bytes += frame.len();
                }
                _ => {}
            }
        }
        cost
    }
}

/// A value of 1 KiB.
fn kibibyte(letter: &str) -> String {
    letter.repeat(1_024)
}
