//! The part of a schedule that uses a table with a schema: calls of SDKs, native requests, and changes of the expiry
//! attribute. It has a random stream of its own, so the rest of a schedule is the same with and without it.

use quoit_core::random::Random;

use super::{narrow, stream};
use crate::workloads::items::{self, ItemAction, KEYS};

/// A table with a schema, and what is done with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Items {
    /// N.
    pub replication: u8,
    /// The number of replicas in each datacenter; empty if all have N.
    pub numbers: Vec<u8>,
    /// Share of the gateways' answers that never reach their SDK, in percent.
    pub lost_percent: u64,
    /// Share of the attempts that take up to seconds to reach their gateway, in percent.
    pub late_percent: u64,
    /// Whether rare races are brought about: SDKs get only their last answer, and items are deleted just ahead of the expiry pass.
    pub is_unlucky: bool,
    /// The operations, ascending by time.
    pub operations: Vec<ItemOperation>,
}

/// An operation in the table with a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ItemOperation {
    /// Milliseconds after the start of the load.
    pub at_ms: u64,
    /// Number of the operation. Items name the operations that have written them.
    pub id: u32,
    /// Number of the key.
    pub key: u32,
    /// What is done.
    pub action: ItemAction,
}

/// How much load the table gets.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    pub(super) length_ms: u64,
    /// Mean time between two groups of operations. The operations of a group compete for one key.
    pub(super) every_ms: u64,
    pub(super) has_large_items: bool,
}

impl Items {
    /// Draws the operations for a table with these replicas.
    pub(super) fn draw(seed: u64, (replication, numbers): (u8, Vec<u8>), load: Load) -> Self {
        let mut random = stream(seed, "items", 0);
        // With all kinds of keys at once, each key would have few rivals.
        let keys: Vec<u32> = (0..2 + random.below(5)).map(|_| draw_key(&mut random)).collect();
        let mut planned = Vec::new();
        let mut at_ms = 0;
        while at_ms < load.length_ms {
            let key = keys[random.below(keys.len() as u64) as usize];
            for _ in 0..=random.below(4) {
                let action = items::action(key, load.has_large_items, &mut random);
                planned.push((at_ms + random.below(10), key, action));
            }
            at_ms += random.below(2 * load.every_ms);
        }
        for _ in 0..random.below(6) {
            let attribute = [None, Some(0), Some(1)][random.below(3) as usize];
            planned.push((random.below(load.length_ms), 0, ItemAction::SetExpiry(attribute)));
        }
        for _ in 0..random.below(12) {
            planned.push((random.below(load.length_ms), 0, ItemAction::Forget));
        }
        planned.sort_by_key(|(at_ms, ..)| *at_ms);
        let numbered = (0..).zip(planned);
        Self {
            replication,
            numbers,
            lost_percent: [2, 10, 30][random.below(3) as usize],
            late_percent: [0, 0, 5][random.below(3) as usize],
            is_unlucky: false,
            operations: numbered
                .map(|(id, (at_ms, key, action))| ItemOperation { at_ms, id, key, action })
                .collect(),
        }
    }
}

fn draw_key(random: &mut Random) -> u32 {
    narrow(random.below(KEYS.into()))
}
