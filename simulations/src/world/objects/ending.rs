//! After the faults: reads all keys, lists them, and lets a worker run until nothing is left that no object and no key needs.

use std::collections::BTreeSet;
use std::sync::Arc;

use quoit_objects::table::{PAGE_ROWS, Table};
use quoit_objects::{Counts, Error, Worker};
use quoit_protocol::Key;
use quoit_ring::{ClusterRecord, Companion};
use quoit_simulated_cluster::SimulatedCluster;

use super::user::User;
use super::{BUCKET, ORDERED};
use crate::invariants::lines::Held;
use crate::plan::Delays;
use crate::plan::objects::{CHUNK_BYTES, KEYS};
use crate::world::World;

/// Maximum time until all tasks have ended.
const TASKS_END_US: u64 = 900_000_000;
/// Maximum number of attempts to read everything, and of passes of the worker. A grace period passes between two.
pub(super) const ROUNDS_MAX: u32 = 40;
/// Maximum number of grace periods for the jobs of the nodes. An upload needs three of their ticks, and across datacenters a tick with
/// all steps of a pass takes half a minute.
const JOB_ROUNDS_MAX: u32 = 160;
/// The number of the operations in this file.
const ID: u32 = 1 << 24;

/// Numbers of keys: entries of the directory, records of uploads, chunks in either form, and chunks that wait for their conversion.
type Stock = [usize; 4];

impl World {
    /// Waits until the clients and workers have ended.
    pub(in crate::world) fn wait_for_tasks(&mut self, cluster: &mut SimulatedCluster) {
        self.objects.is_coding.set(false);
        let have_ended =
            self.run_while(cluster, TASKS_END_US, |world, _| world.tasks.are_running());
        // A violation ends every wait, and must not be hidden by this one.
        let holds = have_ended || self.checks.is_violated();
        self.checks.convergence.expect(holds, || "a task does not end".to_owned());
    }

    pub(in crate::world) fn end_objects(&mut self, cluster: &mut SimulatedCluster) {
        let Some(does_time_pass) =
            self.schedule.extras.objects.as_ref().map(|it| it.does_time_pass)
        else {
            return;
        };
        for table in [BUCKET, ORDERED] {
            let (record, counts) = (self.newest_record().clone(), Arc::clone(&self.objects.counts));
            if !self.is_object_table_judged(table) {
                continue;
            }
            // A node may stop between the removal of a damaged fragment and its mark. Then only the pass finds the gap.
            let are_losses_marked = !self.histories.iter().any(|history| history.is_damaged);
            let snapshots = if table == BUCKET { self.stored_snapshots() } else { Vec::new() };
            // Without workers of its own, a run relies on the jobs of the nodes.
            let has_workers = !self.objects_plan().workers.is_empty();
            self.begin_task(cluster, (table, 0), Delays::default(), async move |user| {
                let is_bucket = table == BUCKET;
                let Some(needed) = user.read_all_patiently(is_bucket, true).await else { return };
                user.clear_marks(Arc::clone(&counts)).await;
                if are_losses_marked {
                    user.check_fragments().await;
                }
                // The nodes drop a closed bucket with all that is left in it.
                if does_time_pass && user.directory.is_closed().await == Ok(false) {
                    user.wait_for_space(&record, needed, Arc::clone(&counts), has_workers).await;
                    user.clear_marks(counts).await;
                    // The worker must not have taken too much.
                    user.read_all_patiently(is_bucket, false).await;
                    user.check_fragments().await;
                    for parts in &snapshots {
                        user.check_snapshot(parts).await;
                    }
                }
            });
        }
        // A damaged block stops the listing of its seat until the node gives the block up.
        for _ in 0..TASKS_END_US / 1_000_000 {
            if self.objects_plan().code.is_some() && self.tasks.are_running() {
                self.remove_damage(cluster);
                self.run_for(cluster, 1_000_000);
            }
        }
        self.wait_for_tasks(cluster);
    }
}

impl User {
    async fn read_all_patiently(&self, is_bucket: bool, is_first: bool) -> Option<Stock> {
        let mut outcome = self.read_all(is_bucket, is_first).await;
        for _ in 0..ROUNDS_MAX {
            if outcome.as_ref().is_err_and(Error::is_transient) {
                self.sleep(1_000).await;
                outcome = self.read_all(is_bucket, is_first).await;
            }
        }
        self.checks().chunks.expect(outcome.is_ok(), || {
            format!("after the faults, not all can be read: {outcome:?}")
        });
        outcome.ok()
    }

    /// Reads and lists all keys. Returns what they need.
    async fn read_all(&self, is_bucket: bool, is_first: bool) -> Result<Stock, Error> {
        let [mut entries, mut records, mut chunks, backlog] = Stock::default();
        for key in 0..KEYS.len() {
            if !is_bucket {
                entries += usize::from(self.read_value(key, ID).await?.0 != Held::Nothing);
            } else if let Some(object) = self.get(key, ID, false).await? {
                let (size, parts) = (object.info.size, self.bucket().parts_of(&object).await?);
                let own = match &parts[..] {
                    [] if size as usize <= self.tuning.inline_bytes => 0,
                    [] => size.div_ceil(CHUNK_BYTES.into()),
                    // The list of the parts is a chunk too.
                    parts => {
                        1 + parts.iter().map(|it| it.size.div_ceil(CHUNK_BYTES.into())).sum::<u64>()
                    }
                };
                (entries, records, chunks) =
                    (entries + 1, records + usize::from(own > 0), chunks + own as usize);
            }
        }
        if is_bucket {
            self.list(ID, false, is_first).await
        } else {
            self.scan(ID, false, is_first).await
        }
        .map(|()| [entries, records, chunks, backlog])
    }

    async fn wait_for_space(
        &self,
        record: &ClusterRecord,
        needed: Stock,
        counts: Arc<Counts>,
        works: bool,
    ) {
        let mut coder = self.coder(Arc::clone(&counts));
        let (mut worker, mut found) =
            (Worker::new(self.directory.clone(), &self.table, counts), Err(Error::Contended));
        for _ in 0..if works { ROUNDS_MAX } else { JOB_ROUNDS_MAX } {
            let pass = async {
                if !works {
                    return self.stock(record).await;
                }
                worker.tick(record).await?;
                for vnode in record.vnodes.all() {
                    worker.examine(vnode, record).await?;
                }
                coder.convert(record, |_| true).await?;
                self.stock(record).await
            };
            found = pass.await;
            if found == Ok(needed) {
                break;
            }
            self.sleep(self.tuning.grace_ms).await;
        }
        let text = || {
            format!(
                "[entries, uploads, chunks, backlog]: {needed:?} are needed, and the worker leaves {found:?}"
            )
        };
        self.checks().surplus.expect(found.as_ref().is_ok_and(|it| it[0] == needed[0]), text);
        self.checks().space.expect(found.as_ref().is_ok_and(|it| it[1..] == needed[1..]), text);
    }

    async fn stock(&self, record: &ClusterRecord) -> Result<Stock, Error> {
        let (mut stock, mut chunks) = (Stock::default(), BTreeSet::new());
        let crowded = record.crowded_vnodes();
        let is_convertible =
            |key: &Key| !crowded.contains(&record.vnodes.vnode_of(record.token(&key.partition)));
        for companion in self.table.companions() {
            let table = Table { cluster: self.link.clone(), id: companion.of(self.table.id) };
            let keys = keys_of(&table, record).await?.into_iter();
            match companion {
                Companion::Directory => {
                    stock[0] =
                        keys.filter(|key| KEYS.iter().any(|it| key.sort == it.as_bytes())).count()
                }
                Companion::Uploads => stock[1] = keys.filter(|key| key.sort.is_empty()).count(),
                Companion::Chunks | Companion::Fragments(_) | Companion::Pieces => {
                    chunks.extend(keys)
                }
                Companion::Backlog => stock[3] = keys.filter(is_convertible).count(),
            }
        }
        stock[2] = chunks.len();
        Ok(stock)
    }
}

/// All keys of a table.
pub(in crate::world) async fn keys_of(
    table: &Table,
    record: &ClusterRecord,
) -> Result<Vec<Key>, Error> {
    let mut keys = Vec::new();
    for vnode in record.vnodes.all() {
        let mut page = table.some_keys(vnode, None, PAGE_ROWS).await?;
        while page.after.is_some() {
            keys.append(&mut page.keys);
            page = table.some_keys(vnode, page.after, PAGE_ROWS).await?;
        }
        keys.extend(page.keys);
    }
    Ok(keys)
}
