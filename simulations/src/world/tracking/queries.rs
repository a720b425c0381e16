//! Programs that query the indexes of the table with a schema, page by page and in both directions.

use bytes::Bytes;
use quoit_client::index::{IndexError, IndexRow, SortRange};
use quoit_protocol::index::{EntryContent, FieldValue};
use quoit_protocol::{Key, Sibling};
use quoit_ring::NodeId;
use quoit_ring::tracking::{Index, Phase};
use quoit_simulated_cluster::{SimulatedCluster, index_of};

use super::rounds::{is_majority, stored_key};
use crate::decisions::Line;
use crate::invariants::items::Span;
use crate::invariants::local_indexes;
use crate::plan::stream;
use crate::workloads;
use crate::workloads::indexes::{INDEXES, IndexModel};
use crate::workloads::items::{self, KEYS};
use crate::world::World;
use crate::world::floors::set_of;
use crate::world::tasks::Role;

/// A query, and the rows that it has got, ascending.
struct Query {
    index: IndexModel,
    partition: Vec<FieldValue>,
    began_us: u64,
    rows: Vec<EntryContent>,
}

impl World {
    /// Begins a planned query, of the partition in which some item is now.
    pub(super) fn begin_planned_query(&mut self, cluster: &mut SimulatedCluster, at: usize) {
        let name = INDEXES[self.tracking_plan().queries[at].index as usize].name;
        let table = self.newest_record().table(items::TABLE);
        let Some(index) = table.and_then(|table| table.index(name)).cloned() else { return };
        let partitions = self.partitions_of(&index);
        let choice = stream(self.schedule.seed, "query", at as u64).below(1 << 16) as usize;
        if index.phase == Phase::Active && !partitions.is_empty() {
            self.begin_query(
                cluster,
                &index,
                partitions[choice % partitions.len()].clone(),
                choice >> 8,
            );
        }
    }

    /// The partitions of an index in which items are or have been last.
    pub(super) fn partitions_of(&self, index: &Index) -> Vec<Vec<FieldValue>> {
        let model = IndexModel::named(&index.definition.name);
        let last =
            |key| self.line_of_item(key)?.states().rev().find_map(|state| state.bytes.clone());
        (0..KEYS).filter_map(|key| Some(model.place(&last(key)?)?.0)).collect()
    }

    /// Begins a query. `choice` selects the session, the direction and the size of the pages.
    pub(super) fn begin_query(
        &mut self,
        cluster: &mut SimulatedCluster,
        index: &Index,
        partition: Vec<FieldValue>,
        choice: usize,
    ) {
        let definition =
            self.newest_record().table(items::TABLE).expect("it has the index").clone();
        let index = IndexModel::named(&index.definition.name);
        let began_us = cluster.time_us();
        self.run_task(cluster, choice / 6, Role::User, async move |link| {
            let read = async {
                let handle = link.library().table_of(&definition).index(index.name).await?;
                let pages = handle
                    .query_fields(partition.clone(), SortRange::All)
                    .page_items([2, 3, 100][choice % 3]);
                if choice.is_multiple_of(2) {
                    return Ok::<_, IndexError>(pages.collect().await?);
                }
                Ok(pages.descending().collect().await?.into_iter().rev().collect())
            };
            let outcome = read.await;
            link.tell(move |world, cluster| match outcome {
                Ok(rows) => {
                    let span = Span { operation: u32::MAX, began_us, ended_us: cluster.time_us() };
                    rows.iter()
                        .filter(|_| index.is_local())
                        .for_each(|row| world.on_local_row(row, span));
                    let rows = rows
                        .into_iter()
                        .map(|it| EntryContent { key: it.key, value: it.value })
                        .collect();
                    world.judge_query(cluster, &Query { index, partition, began_us, rows });
                }
                Err(error) => world.tracking.failure = Some(error.to_string()),
            });
        });
    }

    /// The row of a local index is a read of its item.
    fn on_local_row(&mut self, row: &IndexRow, span: Span) {
        let key = (0..KEYS)
            .find(|key| workloads::key(*key) == row.key)
            .expect("only these keys are used");
        let value = Sibling {
            value: row.value.clone(),
            expires: row.expires,
            checksum: 0,
            written: Default::default(),
        };
        self.checks.items.on_read(key, Some(&value), span);
    }

    fn judge_query(&mut self, cluster: &SimulatedCluster, query: &Query) {
        if !self.is_judged_table(self.item_table_id()) {
            return;
        }

        // A global index lags behind each change since the outboxes were empty, such as an expiry.
        let since_us =
            if query.index.is_local() { Some(query.began_us) } else { self.tracking.published_us };
        let unchanged = Vec::from_iter(
            (0..KEYS).filter_map(|key| self.unchanged_item(cluster, key, since_us?)),
        );
        let fault =
            local_indexes::find_fault((query.index, &query.partition), &query.rows, &unchanged);
        let (verdict, name) = match query.index.is_local() {
            true => (&mut self.checks.local_indexes, "local queries"),
            false => (&mut self.checks.global_indexes, "global queries"),
        };
        verdict.expect(fault.is_none(), || fault.unwrap_or_default());
        self.count_tracking(name, 1);
        if query.index.definition().is_composite() {
            self.count_tracking("rows of composite indexes", query.rows.len());
        }
    }

    /// A key with its item, if that has certainly been the same since a time, and cannot have expired.
    fn unchanged_item(
        &self,
        cluster: &SimulatedCluster,
        key: u32,
        since_us: u64,
    ) -> Option<(Key, Option<Bytes>)> {
        let (record, line) = (self.newest_record(), self.line_of_item(key)?);
        let state = line.unchanged_since(since_us)?;
        let (table, key) = (record.table(items::TABLE)?, workloads::key(key));
        let stored = stored_key(record, table.id, &key);
        // Repair can give a state to a majority without a round, and a read then returns it.
        let may_hold_later = |node: NodeId| {
            let process = cluster.machines[index_of(node)].process.as_ref();
            let set = process.and_then(|it| {
                set_of(&it.reader(stored.token()).for_placement(table.placement()).read(&stored))
            });
            set.is_none_or(|set| set.ballot() > line.ballot())
        };
        let is_open =
            self.decisions.is_open(&stored) && is_majority(record, table, &stored, may_hold_later);
        // A transaction that was committed before has changed the item, although the state does not show that yet.
        let intent =
            line.states().next_back()?.version.intent().filter(|it| {
                self.checks.tries.committed_us(it).is_some_and(|at_us| at_us < since_us)
            });
        let (value, expires) = match intent.and_then(|intent| intent.write.as_ref()) {
            Some(write) => (write.value.clone().map(|(bytes, _)| bytes), write.expires),
            None => (state.bytes.clone(), state.version.expires),
        };
        let may_expire = expires.is_some_and(|end| end <= self.expiry_clocks(cluster).1);
        (!is_open && !may_expire).then_some((key, value))
    }

    fn line_of_item(&self, key: u32) -> Option<&Line> {
        let table = self.item_table_id();
        self.decisions.line(&stored_key(self.newest_record(), table, &workloads::key(key)))
    }
}
