//! A slow node or too many callers cost only their share (invariants 71 and 72). Some runs end with a phase in which one of these is the
//! only fault, while the cluster record changes. The phases use the client library, and tables of their own.
//!
//! | file | phase |
//! |---|---|
//! | `slow_node` | one member is slow, and no request may fail |
//! | `overload` | ten times the callers that saturate the disks get as much done, and no outcome is unknown |

mod overload;
mod slow_node;

use std::sync::Arc;
use std::time::Duration;

use quoit_client::{Client, Context, NewKind, NewTable, ScanRange, Table, TableOptions};
use quoit_ring::{ConflictPolicy, with_sources};
use quoit_simulated_cluster::{SimulatedCluster, index_of};

use super::World;
use super::tables::register;
use super::tasks::{Link, Role};
use crate::invariants::{Checks, Verdict};
use crate::plan::objects::Delays;

/// Time after which the faults before a phase have no more effect.
const SETTLED_US: u64 = 15_000_000;
/// The library's default timeout.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum duration of a phase.
const ENDS_US: u64 = 300_000_000;
/// Number of attempts for each step that prepares a phase.
const PREPARATIONS_MAX: u32 = 20;
/// Number of tasks in a phase. Each has a session of its own, as far as the run has that many.
const TASKS: usize = 3;
/// The names and policies of the tables.
const TABLES: [(&str, ConflictPolicy); 3] = [
    ("strained_latest", ConflictPolicy::Latest),
    ("strained_siblings", ConflictPolicy::Siblings),
    ("strained_register", ConflictPolicy::Register),
];

/// The kinds of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    Get,
    GetRegister,
    Page,
    Put,
    PutSibling,
    PutRegister,
    Condition,
    Transaction,
}

impl Work {
    const ALL: [Self; 8] = [
        Self::Get,
        Self::GetRegister,
        Self::Page,
        Self::Put,
        Self::PutSibling,
        Self::PutRegister,
        Self::Condition,
        Self::Transaction,
    ];
}

/// A request that has failed.
#[derive(Debug)]
struct Failed {
    is_unknown: bool,
    text: String,
}

/// A task with its handles of [`TABLES`].
struct Caller {
    link: Arc<Link>,
    client: Client,
    tables: [Table; 3],
}

/// Selects the verdict of a phase.
type Invariant = fn(&mut Checks) -> &mut Verdict;

impl World {
    /// Ends all faults, and returns the machines of the members. `None` if the cluster is too small for the tables, or counts its
    /// datacenters separately.
    fn settle(&mut self, cluster: &mut SimulatedCluster) -> Option<Vec<usize>> {
        let record = self.newest_record();
        let members = Vec::from_iter(record.members.iter().map(|it| index_of(it.id)));
        if members.len() < 3 || record.is_separate() {
            return None;
        }
        self.end_all_faults(cluster);
        self.run_for(cluster, SETTLED_US);
        self.refresh_clients_and_wait(cluster);
        Some(members)
    }

    /// Runs a function in each of [`TASKS`] tasks, with the task's number, and waits for their end.
    fn run_callers(
        &mut self,
        cluster: &mut SimulatedCluster,
        invariant: Invariant,
        run: impl AsyncFn(Caller, usize) + Clone + 'static,
    ) {
        for number in 0..TASKS {
            let link = self.link(number % cluster.client_count(), Delays::default(), Role::Program);
            let (own, run) = (link.clone(), run.clone());
            let task = async move {
                match Caller::new(own.clone()).await {
                    Ok(caller) => run(caller, number).await,
                    Err(text) => expect(&own, invariant, false, text),
                }
            };
            self.spawn(cluster, link, Box::pin(task));
        }
        let runs = |world: &Self| world.tasks.has(|role| matches!(role, Role::Program));
        self.run_while(cluster, ENDS_US, |world, _| runs(world));
        let has_ended = !runs(self) || self.checks.is_violated();
        invariant(&mut self.checks).expect(has_ended, || "the load does not end".to_owned());
    }

    /// Creates the tables, and makes the first transaction, which needs the voters.
    fn prepare_tables(&mut self, cluster: &mut SimulatedCluster, invariant: Invariant) {
        self.run_callers(cluster, invariant, async |caller, number| {
            for attempt in 0..PREPARATIONS_MAX {
                let sort = format!("{number} {attempt} {}", caller.link.now_us());
                if caller.perform(Work::Transaction, "first", &sort).await.is_ok() {
                    break;
                }
            }
        });
        self.refresh_clients_and_wait(cluster);
    }
}

impl Caller {
    /// Opens the tables, and creates those that are missing.
    async fn new(link: Arc<Link>) -> Result<Self, String> {
        let client = link.library();
        let open = async |(name, policy): (&str, ConflictPolicy)| {
            let mut error = None;
            for _ in 0..PREPARATIONS_MAX {
                match client.table(name).await {
                    Ok(table) => return Ok(table.with_timeout(TIMEOUT)),
                    Err(_) => error = client.create(new_table(name, policy)).await.err(),
                }
            }
            Err(format!("{name} cannot be created while all nodes run: {error:?}"))
        };
        let tables = [open(TABLES[0]).await?, open(TABLES[1]).await?, open(TABLES[2]).await?];
        Ok(Self { link, client, tables })
    }

    /// Makes one request. No other request may have its key.
    async fn perform(&self, work: Work, partition: &str, sort: &str) -> Result<(), Failed> {
        let ([latest, siblings, register], key) = (&self.tables, (partition, sort));
        let failed = |is_unknown, error: &(dyn std::error::Error + 'static)| Failed {
            is_unknown,
            text: format!("{work:?} of {key:?}: {:.2000}", with_sources(error)),
        };
        let get =
            async |table: &Table| table.get(key).await.map(drop).map_err(|it| failed(false, &it));
        let put = async |table: &Table| {
            let written = table.put(key, "value", &Context::none()).await;
            written.map(drop).map_err(|it| failed(it.is_unknown(), &it))
        };
        match work {
            Work::Get => get(latest).await,
            Work::GetRegister => get(register).await,
            Work::Page => {
                let page = latest.scan(partition, ScanRange::default()).next().await;
                page.map(drop).map_err(|it| failed(false, &it))
            }
            Work::Put => put(latest).await,
            Work::PutSibling => put(siblings).await,
            Work::PutRegister => put(register).await,
            Work::Condition => {
                let written = register.put_if_absent(key, "value").await;
                written.map(drop).map_err(|it| failed(it.is_unknown(), &it))
            }
            Work::Transaction => {
                let call = self.client.transaction().with_timeout(TIMEOUT).add(register, key, 1);
                let call = call.add(register, (partition, format!("{sort} too")), 1);
                call.run().await.map(drop).map_err(|it| failed(it.is_unknown(), &it))
            }
        }
    }

    /// Changes the cluster record, by a table that nobody uses.
    async fn create_table(&self) -> Result<(), String> {
        let name = format!("created_at_{}", self.link.now_us());
        let created = self.client.create(new_table(&name, ConflictPolicy::Latest)).await;
        created
            .map(drop)
            .map_err(|error| format!("{name} is not created: {}", with_sources(&error)))
    }
}

fn new_table(name: &str, policy: ConflictPolicy) -> NewTable {
    NewTable::new(name, NewKind::Plain, TableOptions { policy, ..register(3) })
}

fn expect(link: &Link, invariant: Invariant, holds: bool, text: String) {
    link.tell(move |world, _| invariant(&mut world.checks).expect(holds, || text));
}
