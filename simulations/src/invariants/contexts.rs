//! Invariant 3: a context covers every dot that was returned with it, and is refused for any other
//! key (Preguiça et al., "Dotted Version Vectors", 2010, define what a context claims).

use bytes::Bytes;
use quoit_core::context;
use quoit_protocol::{Key, Sibling};
use quoit_ring::{ClusterId, HybridTime, RingKey, TableId};
use quoit_storage::layout::StoredKey;
use quoit_storage::version::VersionVector;

use super::Verdict;
use crate::workloads;

/// The facts about the cluster that are needed to open a context.
pub(crate) struct Truth {
    pub(crate) cluster: ClusterId,
    pub(crate) ring_key: RingKey,
    /// The id of each table, by table number.
    pub(crate) tables: Vec<TableId>,
    /// The greatest floor of any node: deletions up to it may have been garbage-collected.
    pub(crate) floor: HybridTime,
}

impl Truth {
    fn stored(&self, table: u32, key: &Key) -> StoredKey {
        let token = self.ring_key.token(&key.partition);
        StoredKey::new(token, self.tables[table as usize], &key.partition, &key.sort)
            .expect("keys are short here")
    }
}

/// Checks the context that came with siblings, and returns its version vector.
pub(crate) fn check(
    verdict: &mut Verdict,
    truth: &Truth,
    (table, number): (u32, u32),
    siblings: &[Sibling],
    context: &Bytes,
) -> VersionVector {
    let key = workloads::key(number);
    let stored = truth.stored(table, &key);
    let Ok(seen) = context::open(truth.cluster, truth.ring_key, &stored, context) else {
        verdict.expect(false, || format!("a context of {key:?} is refused for its own key"));
        return VersionVector::default();
    };
    let latest = siblings.iter().map(|sibling| sibling.written).max().unwrap_or_default();
    verdict.expect(seen.greatest() >= latest, || {
        format!("the context of {key:?}, {seen:?}, does not cover what was written at {latest}")
    });
    if !context.is_empty() {
        let other = Key { partition: key.partition.clone(), sort: Bytes::from_static(b"other") };
        let opened =
            context::open(truth.cluster, truth.ring_key, &truth.stored(table, &other), context);
        verdict.expect(opened.is_err(), || format!("the context of {key:?} opens for another key"));
    }
    seen
}
