//! The bucket and the ordered table of a run ([`crate::plan::Objects`]). Their clients and workers run the protocols of `quoit-objects`,
//! as the library does.
//!
//! | file | job |
//! |---|---|
//! | `user` | what a client has, and how it records what it is told |
//! | `bucket`, `ordered` | the operations on each table |
//! | `coding` | the coders, and the check that no fragment is missing |
//! | `snapshots` | what a restore finds of the bucket |
//! | `ending` | the last listing, and the wait until the space has returned |

mod bucket;
mod coding;
mod ending;
mod ordered;
mod snapshots;
mod user;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use quoit_client::{NewKind, NewTable};
use quoit_objects::{Chore, Counts, Directory, Tuning, ViewCache, Worker};
use quoit_ring::ClusterRecord;
use quoit_simulated_cluster::SimulatedCluster;

pub(super) use self::ending::keys_of;
use self::user::{Observations, User};
use super::World;
use super::tables::register;
use crate::plan::objects::CHUNK_BYTES;
use crate::plan::{Delays, ObjectAction, ObjectOperation, Objects};
use crate::plan::{PASS_MS, Schedule};
use crate::world::tasks::Role;

/// The names of the bucket and of the ordered table. Their positions are used wherever something exists for both.
pub(super) const NAMES: [&str; 2] = ["bucket", "ordered"];
pub(super) const BUCKET: usize = 0;
const ORDERED: usize = 1;

/// The state of the clients and workers of both tables.
#[derive(Default)]
pub(super) struct ObjectUsers {
    /// The number of each table, once it exists.
    pub(super) tables: [Option<u32>; 2],
    observations: [Rc<Observations>; 2],
    /// What each client knows of each directory.
    views: BTreeMap<(usize, u32), ViewCache>,
    counts: Arc<Counts>,
    /// Whether the coders of the load go on. Plans and further losses wait for them.
    is_coding: Rc<Cell<bool>>,
}

impl World {
    /// Creates both tables before the load. Returns whether that has succeeded.
    pub(super) fn create_object_tables(&mut self, cluster: &mut SimulatedCluster) -> bool {
        let Some(plan) = self.schedule.extras.objects.clone() else { return true };
        let bucket = NewKind::Bucket { grace_ms: plan.grace_ms, code: plan.code };
        [(BUCKET, bucket), (ORDERED, NewKind::Ordered)].into_iter().all(|(at, kind)| {
            let table = NewTable::new(NAMES[at], kind, register(plan.replication));
            let change = self.creation_of(table, &plan.numbers);
            self.change_until(cluster, &change, |world| world.objects.tables[at].is_some())
        })
    }

    /// Schedules the planned operations, and starts the workers.
    pub(super) fn plan_objects(&mut self, cluster: &mut SimulatedCluster) {
        let Some(plan) = self.schedule.extras.objects.clone() else { return };
        for (at, operation) in plan.operations.iter().enumerate() {
            self.plan(cluster, operation.at_ms, move |world, cluster| {
                world.begin_object_operation(cluster, at)
            });
        }
        self.plan_snapshots(cluster, "objects", &plan.snapshots_ms);
        self.start_coders(cluster);
        let (record, load_ends_us) = (self.newest_record().clone(), self.load_ends_us());
        for table in [BUCKET, ORDERED]
            .into_iter()
            .filter(|table| plan.operations.iter().any(|it| table_of(it) == *table))
        {
            for (client, delays) in (1..).zip(&plan.workers) {
                let (record, counts) = (record.clone(), Arc::clone(&self.objects.counts));
                self.begin_task(cluster, (table, client), *delays, async move |user| {
                    work(&user, &record, counts, load_ends_us).await
                });
            }
        }
    }

    pub(super) fn begin_object_operation(&mut self, cluster: &mut SimulatedCluster, at: usize) {
        let operation = self.objects_plan().operations[at];
        cluster.log(|| format!("OBJECTS {operation:?}"));
        self.tally.submitted += 1;
        self.begin_task(
            cluster,
            (table_of(&operation), operation.client),
            operation.delays,
            async move |user| {
                let ObjectOperation { id, key, .. } = operation;
                let outcome = match operation.action {
                    ObjectAction::Put(bytes, guard) => user.put(key, id, bytes, guard).await,
                    ObjectAction::PutInParts => user.put_in_parts(key, id).await,
                    ObjectAction::Delete(guard) => user.delete(key, id, guard).await,
                    ObjectAction::Get(is_slow) => user.get(key, id, is_slow).await.map(drop),
                    ObjectAction::List(is_of_top) => user.list(id, is_of_top, false).await,
                    ObjectAction::Close => user.close(id).await,
                    ObjectAction::Set(guard) => user.set(key, id, guard).await,
                    ObjectAction::Unset => user.unset(key, id).await,
                    ObjectAction::Scan(is_descending) => user.scan(id, is_descending, false).await,
                };
                user.log(format!("OBJECTS {id} ends: {outcome:?}"));
                user.count(outcome.map_or_else(
                    |error| if error.is_unknown() { "unknown" } else { "not done" },
                    |()| "done",
                ));
            },
        );
    }

    /// Judges the histories of the tables that no loss may have harmed.
    pub(crate) fn check_objects(&mut self) {
        for table in
            [BUCKET, ORDERED].into_iter().filter(|_| self.schedule.extras.objects.is_some())
        {
            let observations = &self.objects.observations[table];
            for (what, count) in observations.counts.take() {
                *self.tally.objects.entry(what).or_default() += count;
            }
            if self.is_object_table_judged(table) {
                self.checks.objects.judge(observations.history.take(), table == BUCKET);
            }
        }
        self.tally.objects.extend(
            Chore::ALL
                .map(|(chore, name)| (name, self.objects.counts.get(chore)))
                .into_iter()
                .filter(|it| it.1 > 0),
        );
    }

    fn is_object_table_judged(&self, table: usize) -> bool {
        self.objects.tables[table].is_some_and(|number| {
            !self.ledger.may_have_lost(number) && !self.tables.is_dropped(number)
        })
    }

    fn objects_plan(&self) -> &Objects {
        self.schedule.extras.objects.as_ref().expect("the run has objects")
    }

    /// Runs a function as a client of one of the tables.
    fn begin_task(
        &mut self,
        cluster: &mut SimulatedCluster,
        (table, client): (usize, u32),
        delays: Delays,
        run: impl AsyncFnOnce(User) + 'static,
    ) {
        let is_time_steady = self.objects_plan().is_time_steady;
        let tuning = tuning(&self.schedule);
        let id = self.objects.tables[table]
            .and_then(|number| self.tables.get(number))
            .expect("the table was created before the load");
        let link = self.link(client as usize % cluster.client_count(), delays, Role::User);
        let directory = Directory::new(
            link.clone(),
            id,
            tuning,
            self.objects.views.entry((table, client)).or_default().clone(),
        );
        let user = User {
            table: self.newest_record().table_by_id(id).expect("nobody drops the table").clone(),
            link: link.clone(),
            directory,
            tuning,
            is_time_steady,
            observations: Rc::clone(&self.objects.observations[table]),
        };
        self.spawn(cluster, link, Box::pin(run(user)));
    }
}

fn table_of(operation: &ObjectOperation) -> usize {
    match operation.action {
        ObjectAction::Set(_) | ObjectAction::Unset | ObjectAction::Scan(_) => ORDERED,
        _ => BUCKET,
    }
}

/// Tidies a table until a time, as any client may. Several do so at once, with delays.
async fn work(user: &User, record: &ClusterRecord, counts: Arc<Counts>, until_us: u64) {
    let mut worker = Worker::new(user.directory.clone(), &user.table, counts);
    while user.now_us() < until_us {
        user.sleep(worker.tick_ms()).await;
        // The next tick goes on.
        let _ = worker.tick(record).await;
    }
}

/// Sizes and periods that are small enough for a run.
pub(super) fn tuning(schedule: &Schedule) -> Tuning {
    let plan = schedule.extras.objects.as_ref();
    let (grace_ms, pass_ms, split_entries) =
        plan.map_or((1_000, PASS_MS, 2), |it| (it.grace_ms, it.pass_ms, it.split_entries));
    Tuning {
        split_entries,
        hot_entries: 3,
        merge_entries: split_entries,
        note_every: 1,
        chunk_bytes: CHUNK_BYTES,
        inline_bytes: CHUNK_BYTES as usize / 2,
        coded_bytes_min: (CHUNK_BYTES / 2).into(),
        part_bytes_min: 1,
        grace_ms,
        multipart_ms: 3 * grace_ms,
        pass_ms,
    }
}
