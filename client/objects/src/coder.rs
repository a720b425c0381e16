//! The background work of buckets with an erasure code (`internals/erasure-coding.md`). Unlike a [`Worker`](crate::Worker), a **coder** reads
//! and writes the bytes of objects. So each node has one, for some virtual nodes of all such buckets. Two coders at once only waste work.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use quoit_protocol::members::{ChangeMembers, MembersChange};
use quoit_ring::layout::Marks;
use quoit_ring::{ClusterRecord, Table, TableId, VnodeIndex};
use quoit_session::Request;

use crate::{Bucket, Cluster, Counts, Directory, Error, Retries, Tuning, ViewCache};

/// A call begins no further virtual node after this time, in milliseconds, so that its caller can bring a newer record.
const CALL_MS: u64 = 10_000;
/// Minimum time between the looks at the backlogs of two virtual nodes, in milliseconds.
const STEP_MS_MIN: u64 = 20;

/// Converts chunks into fragments, and rebuilds lost fragments.
pub struct Coder {
    cluster: Arc<dyn Cluster>,
    tuning: Box<dyn Fn(&Table) -> Tuning + Send + Sync>,
    counts: Arc<Counts>,
    /// For each bucket, the virtual node whose backlog is next, and the monotonic clock at which it is due.
    positions: BTreeMap<TableId, (u32, u64)>,
    /// The monotonic clock of the last failed rebuild of each marked virtual node.
    failures: BTreeMap<VnodeIndex, u64>,
    /// The backlogs whose conversion has failed.
    retries: Retries<(TableId, VnodeIndex)>,
}

impl Coder {
    /// A coder whose client has the role `admin`.
    pub fn new(
        cluster: Arc<dyn Cluster>,
        tuning: impl Fn(&Table) -> Tuning + Send + Sync + 'static,
        counts: Arc<Counts>,
    ) -> Self {
        Self {
            cluster,
            tuning: Box::new(tuning),
            counts,
            positions: BTreeMap::new(),
            failures: BTreeMap::new(),
            retries: Retries::default(),
        }
    }

    /// Converts the chunks that are due. Repeated calls visit each virtual node that `is_own` about once in a grace period.
    ///
    /// # Errors
    /// Some chunk has failed, in this call or before. It keeps its replicas, and later calls try it again.
    pub async fn convert(
        &mut self,
        record: &ClusterRecord,
        is_own: impl Fn(VnodeIndex) -> bool,
    ) -> Result<(), Error> {
        self.positions.retain(|table, _| record.table_by_id(*table).is_some());
        let vnodes = record.vnodes.get();
        for (table, code) in Vec::from_iter(record.coded_buckets()) {
            let (bucket, now_ms) = (self.bucket(table), self.cluster.elapsed_ms());
            let step_ms = (bucket.directory.tuning.grace_ms / u64::from(vnodes)).max(STEP_MS_MIN);
            // With a fixed beginning, a node that restarts often would never reach the last virtual nodes.
            let anywhere = || (self.cluster.random() as u32 % vnodes, now_ms);
            let (next, due_ms) = self.positions.entry(table.id).or_insert_with(anywhere);
            *due_ms = now_ms.saturating_sub(step_ms * u64::from(vnodes)).max(*due_ms);
            while *due_ms <= now_ms && self.cluster.elapsed_ms() < now_ms + CALL_MS {
                let vnode = VnodeIndex(*next);
                (*next, *due_ms) = ((*next + 1) % vnodes, *due_ms + step_ms);
                if is_own(vnode) && !record.is_crowded(vnode, code) {
                    let outcome = bucket.convert(code, vnode, &self.counts).await;
                    self.retries.note((table.id, vnode), outcome, self.cluster.elapsed_ms());
                }
            }
        }
        let began_ms = self.cluster.elapsed_ms();
        while let Some((id, vnode)) = self.retries.due(began_ms)
            && self.cluster.elapsed_ms() < began_ms + CALL_MS
        {
            let coded = record.coded_buckets().find(|(table, _)| table.id == id);
            let outcome = match coded {
                Some((table, code)) if is_own(vnode) && !record.is_crowded(vnode, code) => {
                    self.bucket(table).convert(code, vnode, &self.counts).await
                }
                Some(_) | None => Ok(()),
            };
            self.retries.note((id, vnode), outcome, self.cluster.elapsed_ms());
        }
        self.retries.outcome()
    }

    /// Rebuilds the fragments of marked virtual nodes, and clears their marks. `record` must have its layout.
    ///
    /// # Errors
    /// The first error. Its virtual node keeps its mark.
    pub async fn rebuild(
        &mut self,
        record: &ClusterRecord,
        is_own: impl Fn(VnodeIndex) -> bool,
    ) -> Result<(), Error> {
        self.failures.retain(|vnode, _| record.marks().contains_key(vnode));
        let mut marks =
            Vec::from_iter(record.marks().clone().into_iter().filter(|(vnode, _)| is_own(*vnode)));
        // The most marked seats go first, but a virtual node that fails again and again must not take all time.
        marks.sort_by_key(|(vnode, mark)| {
            (self.failures.get(vnode).copied(), Reverse(mark.count()))
        });
        let (began_ms, mut rebuilt, mut outcome) =
            (self.cluster.elapsed_ms(), Marks::new(), Ok(()));
        for (vnode, mark) in marks {
            let mut of_vnode = Ok(());
            for (table, code) in Vec::from_iter(record.coded_buckets()) {
                of_vnode =
                    of_vnode.and(self.bucket(table).rebuild(code, vnode, &self.counts).await);
            }
            let now_ms = self.cluster.elapsed_ms();
            match of_vnode.is_ok() {
                true => _ = rebuilt.insert(vnode, mark),
                false => _ = self.failures.insert(vnode, now_ms),
            }
            outcome = outcome.and(of_vnode);
            if now_ms >= began_ms + CALL_MS {
                break;
            }
        }
        // Each change of the record interrupts the rounds of `register` tables, so all marks of a call are cleared together.
        if !rebuilt.is_empty() {
            let change = ChangeMembers { change: MembersChange::Rebuilt(rebuilt), deadline_ms: 0 };
            self.cluster.perform(Request::new(change), None).await?;
        }
        outcome
    }

    fn bucket(&self, table: &Table) -> Bucket {
        let directory = Directory::new(
            Arc::clone(&self.cluster),
            table.id,
            (self.tuning)(table),
            ViewCache::default(),
        );
        Bucket::new(directory, table.code())
    }
}
