//! The sizes of the tables, from the figures that each node keeps for its own replicas.
//!
//! A node's figures are exact: each write updates them, and the commit log has the change. The sum over the nodes counts a
//! key once for each replica, so it is divided by the number of replicas that these nodes have, and not by N. Otherwise a
//! table would seem to shrink while a node is down.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use quoit_ring::{ClusterRecord, Companion, NodeId, Placement, Table, TableId, VnodeIndex};

use crate::runtime::unless;
use crate::{Client, NodeStatus, StatusError};

/// Upper limit of the time that a caller may allow. A greater one could overflow the deadline.
const PATIENCE_MAX: Duration = Duration::from_secs(3_600);

/// The size of a table. Each key counts once, however many replicas it has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableSize {
    /// Number of keys with a value. An expired value counts until it is garbage-collected.
    pub live_keys: u64,
    /// Number of deleted keys that are not garbage-collected yet.
    pub tombstones: u64,
    /// Size of the keys and values before compression, with 14 bytes for the position of each key.
    pub bytes: u64,
}

/// The size of what the nodes keep for the feed and the indexes of a table, counted like a [`TableSize`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TrackingSize {
    /// Size of the published events, until they are garbage-collected. A table without a feed has a few of them too.
    pub feed_bytes: u64,
    /// Size of the entries of all global indexes.
    pub index_bytes: u64,
    /// Size of the replaced values that point-in-time recovery keeps.
    pub history_bytes: u64,
}

impl TrackingSize {
    /// All sizes together.
    pub fn bytes(self) -> u64 {
        self.feed_bytes.saturating_add(self.index_bytes).saturating_add(self.history_bytes)
    }
}

/// The sizes of all tables at one moment: see [`Client::table_sizes`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableSizes {
    by_table: BTreeMap<TableId, TableSize>,
}

impl Client {
    /// Asks all members for the sizes of the tables. Reads no data.
    ///
    /// The sizes are exact if all members answer, replicas are in sync, and no data moves. Otherwise they are estimates.
    /// The function waits up to `patience` for a member, and not at all once the others report it as down.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use std::time::Duration;
    /// use quoit_client::{Context, TableOptions};
    ///
    /// let options = TableOptions { replication: 1, ..TableOptions::default() };
    /// let record = client.create_table("parcels", options).await?;
    /// client.table("parcels").await?.put("one", "a book", &Context::none()).await?;
    ///
    /// let sizes = client.table_sizes(Duration::from_secs(30)).await?;
    /// let parcels = record.table("parcels").expect("it was created");
    /// assert_eq!(sizes.get(parcels.id).map(|size| size.live_keys), Some(1));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// The client has no role for the whole cluster.
    pub async fn table_sizes(&self, patience: Duration) -> Result<TableSizes, StatusError> {
        self.sizes_in(&self.record(), patience).await
    }

    /// As [`Client::table_sizes`], for the tables of another record.
    #[doc(hidden)]
    pub async fn sizes_in(
        &self,
        record: &ClusterRecord,
        patience: Duration,
    ) -> Result<TableSizes, StatusError> {
        let mut deadline = self.runtime().sleep(patience.min(PATIENCE_MAX));
        let mut missing: Vec<NodeId> = record.members.iter().map(|member| member.id).collect();
        let ask = |&node| async move { (node, self.status(node).await) };
        let mut asked: FuturesUnordered<_> = missing.iter().map(ask).collect();
        let mut answers = BTreeMap::new();
        while !missing.iter().all(|node| is_down(*node, &answers)) {
            let Some(Some((node, answer))) = unless(&mut deadline, asked.next()).await else {
                break;
            };
            missing.retain(|other| *other != node);
            match answer {
                Ok(status) => drop(answers.insert(node, status)),
                Err(error @ StatusError::Forbidden { .. }) => return Err(error),
                Err(_) => {}
            }
        }
        Ok(TableSizes::of(record, &answers))
    }
}

/// Whether members have answered, and none of them reaches `node`.
fn is_down(node: NodeId, answers: &BTreeMap<NodeId, NodeStatus>) -> bool {
    let mut opinions = answers.values().flat_map(|status| &status.members);
    !answers.is_empty() && !opinions.any(|member| member.node == node && member.up)
}

impl TableSizes {
    /// Computes the sizes from the status of each member that has answered.
    pub fn of(record: &ClusterRecord, answers: &BTreeMap<NodeId, NodeStatus>) -> Self {
        let mut tables = BTreeMap::<Placement, Vec<TableId>>::new();
        for table in record.owning_tables() {
            for id in table.with_hidden_tables() {
                tables.entry(table.placement_of(id)).or_default().push(id);
            }
        }
        let mut by_table = BTreeMap::new();
        for (placement, tables) in tables {
            let replicas = counted_replicas(record, placement, answers);
            if replicas.is_empty() {
                continue;
            }
            let mut sums: BTreeMap<TableId, [u128; 3]> =
                tables.into_iter().map(|table| (table, [0; 3])).collect();
            for held in replicas.keys().flat_map(|node| &answers[node].tables) {
                if let Some([live_keys, tombstones, bytes]) = sums.get_mut(&held.table) {
                    *live_keys += u128::from(held.live_keys);
                    *tombstones += u128::from(held.tombstones);
                    *bytes += u128::from(held.bytes);
                }
            }
            let (counted, vnodes) = (replicas.values().sum::<u128>(), record.vnodes.get());
            let once = |sum: u128| {
                let rounded = (sum * u128::from(vnodes) + counted / 2) / counted;
                u64::try_from(rounded).unwrap_or(u64::MAX)
            };
            by_table.extend(sums.into_iter().map(|(table, sums)| {
                let [live_keys, tombstones, bytes] = sums.map(once);
                (table, TableSize { live_keys, tombstones, bytes })
            }));
        }
        Self { by_table }
    }

    /// Returns the size of a table; `None` if none of its replicas has answered, or if the table was created later. With the
    /// [id of a global index](crate::tracking::Index::id), returns the number and the size of its entries.
    pub fn get(&self, table: TableId) -> Option<TableSize> {
        self.by_table.get(&table).copied()
    }

    /// Like [`TableSizes::get`], but the bytes of a bucket include its chunks, also those that wait for their deletion. Those of
    /// a table of volumes include its pieces.
    pub fn with_chunks(&self, table: &Table) -> Option<TableSize> {
        let size = self.get(table.id)?;
        // The k fragments of data have the bytes of their chunk.
        let data = (0..table.code().map_or(0, |code| code.data())).map(Companion::Fragments);
        let holders = data.chain(
            table.companions().filter(|it| matches!(it, Companion::Chunks | Companion::Pieces)),
        );
        let bytes = holders.filter_map(|it| Some(self.get(it.of(table.id))?.bytes));
        Some(TableSize { bytes: bytes.fold(size.bytes, u64::saturating_add), ..size })
    }

    /// The sum of the [stored bytes](Self::stored_bytes) of all tables that [count for](Table::counts_for) a name or a prefix.
    pub fn bytes_for_quota(&self, record: &ClusterRecord, quota_name: &str) -> Option<u64> {
        let mut tables = record.tables.iter().filter(|table| table.counts_for(quota_name));
        tables.try_fold(0_u64, |sum, it| Some(sum.saturating_add(self.stored_bytes(record, it)?)))
    }

    /// The size that counts for [`Quota::bytes_max`](crate::Quota::bytes_max): that of a table and its hidden tables, in all replicas.
    /// Quoit's own records do not count, because no tenant can delete them: decisions, the backlog of a code, and a log without a feed.
    pub fn stored_bytes(&self, record: &ClusterRecord, table: &Table) -> Option<u64> {
        let stored = |id| {
            let replicas = record.replica_count(VnodeIndex(0), table.placement_of(id));
            Some(self.get(id)?.bytes.saturating_mul(replicas as u64))
        };
        let idle_log = table.tracking.as_ref().filter(|it| it.feeds.is_empty()).map(|it| it.log);
        let backlog = table.code().map(|_| Companion::Backlog.of(table.id));
        let own = [table.decisions, idle_log, backlog];
        let mut counted = table.with_hidden_tables().filter(|id| !own.contains(&Some(*id)));
        counted.try_fold(0_u64, |sum, id| Some(sum.saturating_add(stored(id)?)))
    }

    /// Returns the size of a table's feed and global indexes; `None` as in [`TableSizes::get`], or if it has never had any.
    pub fn of_tracking(&self, table: &Table) -> Option<TrackingSize> {
        let feed_bytes = self.get(table.tracking.as_ref()?.log)?.bytes;
        let indexes = table.indexes().iter().filter_map(|index| self.get(index.id));
        let index_bytes = indexes.map(|size| size.bytes).fold(0, u64::saturating_add);
        let history_bytes =
            table.history().and_then(|it| self.get(it.id)).map_or(0, |size| size.bytes);
        Some(TrackingSize { feed_bytes, index_bytes, history_bytes })
    }
}

/// The nodes whose figures count for a placement, each with its number of virtual nodes.
///
/// A node that has lost data would make the tables seem smaller, and a starting node may not know of its loss yet. Such
/// nodes count only if no other replica has answered.
fn counted_replicas(
    record: &ClusterRecord,
    placement: Placement,
    answers: &BTreeMap<NodeId, NodeStatus>,
) -> BTreeMap<NodeId, u128> {
    let mut replicas = BTreeMap::new();
    let primaries = record.vnodes.all().flat_map(|vnode| record.primaries(vnode, placement));
    for node in primaries.filter(|node| answers.contains_key(node)) {
        *replicas.entry(node).or_default() += 1;
    }
    let is_complete =
        |node: &NodeId| answers[node].recovering_vnodes == 0 && answers[node].state != "starting";
    if replicas.keys().any(is_complete) {
        replicas.retain(|node, _| is_complete(node));
    }
    replicas
}
