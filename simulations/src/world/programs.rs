//! Programs that have a table to themselves, and use only the library. Each works during the load, and checks its data after the faults.
//!
//! | file | table | invariant |
//! |---|---|---|
//! | `lifecycle` | a bucket whose rules come and go | 66: a rule that has ended deletes nothing |
//! | `sessions` | items of awkward sizes, whose expiry is turned off | 66; and 67: what is within the limits is stored and indexed |
//! | `documents` | JSON values, in transactions of 100 keys | 67 |
//! | `bank` | transfers, with point-in-time recovery | 69: a restore to a point in time is a consistent cut |
//! | `names` | tables that are replaced, restored in place, truncated and renamed | 70: clients follow names |

mod bank;
mod documents;
mod lifecycle;
pub(super) mod names;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;

use quoit_client::{Client, NewTable, TableOptions};
use quoit_simulated_cluster::SimulatedCluster;
use tokio::sync::watch;

use super::World;
use super::tables::register;
use super::tasks::{Link, Role};
use crate::invariants::{Checks, Verdict};

/// The name of the bucket with lifecycle rules.
pub(super) const LOGS: &str = "logs";
/// Maximum number of attempts of a step after the faults. A second passes between two.
const ATTEMPTS_MAX: u32 = 120;
/// Maximum time until all programs have ended, in seconds.
const ENDS_S: u32 = 1_500;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

#[derive(Default)]
pub(super) struct Programs {
    /// The numbers of their tables, by name.
    pub(super) tables: BTreeMap<String, u32>,
    /// The numbers of all tables that they have ever had.
    pub(super) numbers: BTreeSet<u32>,
    /// Number of programs that have not ended their load.
    working: usize,
    /// Whether the cluster has recovered from all faults.
    has_recovered: watch::Sender<bool>,
}

/// What a program has.
struct Program {
    link: Arc<Link>,
    client: Client,
    table: quoit_client::Table,
    number: u32,
    load_ends_us: u64,
    are_clocks_right: bool,
    has_recovered: watch::Receiver<bool>,
}

impl Programs {
    pub(super) fn has(&self, table: u32) -> bool {
        self.numbers.contains(&table)
    }
}

impl World {
    /// The tables of the run's programs. They have the replicas of another table.
    pub(super) fn program_tables(&self) -> Vec<NewTable> {
        let extras = &self.schedule.extras;
        let define = |table: fn(TableOptions) -> NewTable, replication, numbers: &[u8]| {
            self.placed(table(register(replication)), numbers)
        };
        let of_objects = extras
            .objects
            .iter()
            .filter(|_| extras.has_jobs)
            .map(|it| define(lifecycle::table, it.replication, &it.numbers));
        let of_limits =
            if self.schedule.seed.is_multiple_of(3) { documents::table } else { sessions::table };
        let of_items = extras
            .items
            .iter()
            .filter(|_| extras.has_limits)
            .map(|it| define(of_limits, it.replication, &it.numbers));
        let of_bank = extras.bank.iter().map(|(replication, numbers)| {
            self.placed(bank::table(register(*replication), self.schedule.seed), numbers)
        });
        let of_stock = extras
            .stock
            .iter()
            .map(|(replication, numbers)| define(names::table, *replication, numbers));
        of_objects.chain(of_items).chain(of_bank).chain(of_stock).collect()
    }

    /// Creates these tables before the load. Returns whether that has succeeded.
    pub(super) fn create_program_tables(&mut self, cluster: &mut SimulatedCluster) -> bool {
        self.program_tables().into_iter().all(|table| {
            self.refresh_clients(cluster);
            self.wait_for_clients(cluster, super::requests::PATIENCE_US);
            (0..super::load::CREATIONS_MAX).any(|_| {
                let new = table.clone();
                self.run_task(cluster, 0, Role::User, async move |link| {
                    link.log(format!(
                        "PROGRAM creates: {:?}",
                        link.library().create(new).await.err()
                    ))
                });
                self.wait_for_tasks(cluster);
                self.run_for(cluster, 500_000);
                self.programs.tables.contains_key(&table.name)
            })
        })
    }

    pub(super) fn start_programs(&mut self, cluster: &mut SimulatedCluster) {
        for (name, number) in self.programs.tables.clone() {
            let definition = self.newest_record().table(&name).expect("it was created").clone();
            let load_ends_us = self.load_ends_us();
            let are_clocks_right = self.schedule.bounds.expiry_error_ms.is_some();
            let has_recovered = self.programs.has_recovered.subscribe();
            self.programs.working += 1;
            self.run_task(cluster, number as usize, Role::Program, async move |link| {
                let client = link.library();
                let table = client.table_of(&definition);
                let program = Program {
                    link,
                    client,
                    table,
                    number,
                    load_ends_us,
                    are_clocks_right,
                    has_recovered,
                };
                let outcome = match &*name {
                    LOGS => lifecycle::run(&program).await,
                    bank::TABLE => bank::run(&program).await,
                    names::TABLE => names::run(&program).await,
                    sessions::TABLE => sessions::run(&program).await,
                    _ => documents::run(&program).await,
                };
                program.expect(
                    |it| &mut it.progress,
                    outcome.is_ok(),
                    format!("after the faults: {outcome:?}"),
                );
            });
        }
    }

    /// Lets the programs end their load.
    pub(super) fn wait_for_programs(&mut self, cluster: &mut SimulatedCluster) {
        self.run_while(cluster, u64::from(ENDS_S) * 1_000_000, |world, _| {
            world.programs.working > 0
        });
    }

    /// Lets the programs check their data.
    pub(super) fn end_programs(&mut self, cluster: &mut SimulatedCluster) {
        if self.schedule.extras.bank.is_some() {
            // No restore begins before that.
            self.finish_upgrade(cluster);
        }
        self.programs.has_recovered.send_replace(true);
        self.poll_woken(cluster);
        let left = self.repair_until_gone(cluster, ENDS_S, |world, _| {
            world.tasks.has(|role| matches!(role, Role::Program)).then_some(())
        });
        self.checks.progress.expect(left.is_none(), || "a program does not end".to_owned());
    }

    /// Whether no loss has harmed a table, and no recovery may have taken back a change of its rules.
    fn is_unharmed(&self, table: u32) -> bool {
        !self.ledger.may_have_lost(table)
            && !self.tracking.exposed.contains(&table)
            && super::recovery::count(self.newest_record()) == 0
    }
}

impl Program {
    /// Pauses for a random time. Returns whether the load goes on.
    async fn goes_on(&self, pause_ms_max: u64) -> bool {
        self.link.pause_us(self.link.below(pause_ms_max * 1_000)).await;
        self.link.now_us() < self.load_ends_us
    }

    /// Waits until the cluster has recovered. Fails if the table proves nothing.
    async fn after_faults(&self) -> Outcome {
        self.link.tell(|world, _| world.programs.working -= 1);
        self.has_recovered.clone().wait_for(|it| *it).await?;
        let number = self.number;
        if self.link.look(move |world, _| world.is_unharmed(number)).await {
            Ok(())
        } else {
            Err("a loss has struck".into())
        }
    }

    /// Repeats a step until it succeeds.
    async fn insist<T>(&self, step: impl AsyncFn() -> Outcome<T>) -> Outcome<T> {
        let mut attempts = 1;
        loop {
            match step().await {
                Err(_) if attempts < ATTEMPTS_MAX => attempts += 1,
                outcome => return outcome,
            }
            self.link.pause_us(1_000_000).await;
        }
    }

    fn expect(&self, invariant: fn(&mut Checks) -> &mut Verdict, holds: bool, text: String) {
        let text = format!("{}: {text:.2000}", self.table.name());
        let number = self.number;
        self.link.tell(move |world, _| {
            if world.is_unharmed(number) {
                invariant(&mut world.checks).expect(holds, || text);
            }
        });
    }
}
