//! Invariant 15: after a crash, a replica has every write that it had synced to disk, and never
//! treats a damaged record as absent (Ganesan et al., FAST 2017; FAILURES rows 21 and 23). At each
//! start the store is compared with what it had reported as durable before.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_ring::{ConflictPolicy, HybridTime, Placement, TableId};
use quoit_simulated_cluster::Process;
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::Found;

use super::Verdict;

#[derive(Default)]
pub(crate) struct Crashes {
    pub(crate) verdict: Verdict,
}

impl Crashes {
    /// Checks a store that was just opened. `durable` maps each key to the sibling set that the
    /// store last reported as durable. Unreadable keys are accepted only if the disk `is_damaged`.
    pub(crate) fn on_start(
        &mut self,
        node: usize,
        process: &Process,
        durable: &BTreeMap<Bytes, Bytes>,
        is_damaged: bool,
        table_of: impl Fn(TableId) -> Option<(ConflictPolicy, Placement)>,
    ) {
        for (key, before) in durable {
            let key = StoredKey::from_bytes(key.clone()).expect("the store returned this key");
            let Some((policy, placement)) = table_of(key.table()) else { continue };
            let reader = process.reader(key.token()).for_placement(placement);
            // Pairs below the floor may have been garbage-collected since.
            let floor = reader.floor_at(key.bytes());
            let before =
                codec::decode(before).expect("the store encoded it").without_collectible(floor);
            let holds = match reader.read(&key) {
                Found::Set(bytes) => codec::decode(&bytes).is_ok_and(|now| {
                    let now = now.without_collectible(floor);
                    let both = match policy {
                        ConflictPolicy::Latest | ConflictPolicy::Siblings => {
                            now.clone().with_base(floor).merge(&before, policy)
                        }
                        // The base of such a state says nothing about other states.
                        ConflictPolicy::Register => {
                            now.merge_knowing(floor, &before, HybridTime::ZERO, policy)
                        }
                    };
                    // The store may hold more than it had reported, but merging the reported set
                    // must not add anything.
                    both.versions() == now.versions()
                }),
                Found::Unreadable => is_damaged,
            };
            self.verdict.expect(holds, || {
                format!("n{} had {before:?} of {key:?}, and has {:?}", node + 1, reader.read(&key))
            });
        }
    }
}
