//! Keeps a bank in a table with point-in-time recovery, and has the table restored to moments of its load, during the faults and after
//! them. Meanwhile a feed comes and goes.
//!
//! Invariant 69: a restored table has a prefix of each key's writes, with whole transactions and all that these have read. A write
//! outside of transactions is in it exactly if its cut time is not after the point in time. That is the time of its dot. If the dot is
//! far ahead of the clocks, it is the stored time, which must lie between the clocks and the dot. A restore that begins between a
//! write's first round and its answer may lack it: the restore may have ended before the write does.
//!
//! | keys | contents |
//! |---|---|
//! | `account/0` and so on | balances, which transfers change |
//! | `transfer/0` and so on | for each transfer, in the same transaction: its accounts, its amount, and the day that it has checked |
//! | `day` | a number that plain writes raise |
//! | `note/0` and so on | plain writes and deletions; some values expire |

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all, join4};
use quoit_client::tracking::{Awaited, FeedOptions, History, LaneCount, TrackingChange, WaitError};
use quoit_client::{Context, Item, Key, KeyCondition, NewKind, NewTable, TableOptions, WallTime};
use quoit_ring::TableId;
use quoit_storage::version::{Actor, Dot};

use super::{Outcome, Program};
use crate::decisions::Line;
use crate::plan::transactions::clock_error_ms;
use crate::world::tracking::stored_key;
use crate::world::{World, recovery};

pub(super) const TABLE: &str = "bank";
const DAY: &str = "day";
const ACCOUNTS: u64 = 6;
const NOTES: [&str; 3] = ["note/0", "note/1", "note/2"];
/// Number of restores during the load, and after it.
const RESTORES: usize = 3;
/// A dot that is no further ahead of all clocks is the cut time of its write, in milliseconds.
const TIMELY_MS: u64 = 200;

/// What the program has done.
#[derive(Default)]
struct Books {
    /// The plain writes of each key, in their order.
    writes: BTreeMap<&'static str, Vec<Write>>,
    /// For each transfer that was acknowledged: the day that it has checked.
    transfers: BTreeMap<u64, u64>,
    /// Number of transfers that were begun.
    begun: u64,
    /// Times at which a restore could go wrong.
    moments: Vec<WallTime>,
}

#[derive(Debug)]
struct Write {
    /// `None` deletes the key.
    value: Option<String>,
    expires: bool,
    /// The least and the greatest cut time that the write may have; `None` if the outcome is unknown.
    times: Option<(WallTime, WallTime)>,
    /// The tables whose restore has begun while the write was under way.
    overtaken_by: Vec<TableId>,
}

/// The table. In every second run, it gets its history only during the load.
pub(super) fn table(options: TableOptions, seed: u64) -> NewTable {
    NewTable::new(TABLE, NewKind::Plain, options).tracked(seed.is_multiple_of(2).then(history))
}

fn history() -> TrackingChange {
    TrackingChange::EnableHistory {
        period_ms: History::PERIOD_MS_MAX,
        lanes: LaneCount::try_from(2).ok(),
    }
}

pub(super) async fn run(program: &Program) -> Outcome {
    let books = &RefCell::default();
    let transfers = join(transfer(program, books), transfer(program, books));
    let notes = join_all(NOTES.map(|key| write(program, books, key, 400)));
    let days = write(program, books, DAY, 600);
    join4(transfers, notes, days, operate(program, books)).await;
    program.after_faults().await?;

    let Program { client, link, .. } = program;
    program.insist(async || Ok(client.change_tracking(TABLE, [history()]).await?)).await?;
    program.insist(async || Ok(client.wait_for(TABLE, Awaited::History, drop).await?)).await?;
    for number in 0..2 * RESTORES {
        let name = format!("restored-{number}");
        program.insist(async || restore(program, books, &name).await).await?;
        let wait = async || match client.wait_for_restore(&name).await {
            Err(WaitError::Record(error)) => Err(error.into()),
            ended => Ok(ended),
        };
        let ended = program.insist(wait).await?;
        let table = program.insist(async || Ok(client.table(&name).await?)).await?;
        let id = table.definition().id;
        let restore = table.definition().restore.as_ref().ok_or("it is no restore")?;
        let (at, history, has_failed) = (restore.at, restore.history, ended.is_err());
        let is_judged = move |world: &World, _: &_| {
            world.tables.number_of(id).is_some_and(|it| world.is_unharmed(it))
                && !(has_failed && is_interrupted(world, history))
        };
        if !link.look(is_judged).await {
            continue;
        }
        ended?;
        let items = program.insist(async || Ok(table.export().collect().await?)).await?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let values = BTreeMap::from_iter(
            items.iter().map(|it| (text(&it.key.partition), text(&it.siblings[0].bytes))),
        );
        let has_other_expiry = |item: &&Item| {
            let (key, value) = (text(&item.key.partition), &item.siblings[0]);
            books.borrow().expires(&key, &text(&value.bytes)) != value.expires.is_some()
        };
        let wrong = items.iter().find(has_other_expiry);
        let fault = books.borrow().fault_in(&values, id, at);
        let fault = fault.or(wrong.map(|it| format!("{it:?} has another expiry than its write")));
        program.expect(
            |it| &mut it.restores,
            fault.is_none(),
            format!("{name} at {at:?}: {fault:?} in {values:?}"),
        );
    }
    Ok(())
}

async fn transfer(program: &Program, books: &RefCell<Books>) {
    let Program { client, table, link, .. } = program;
    while program.goes_on(300).await {
        let Ok(reading) = table.get(DAY).await else { continue };
        let day = reading.single().map(|it| it.bytes.clone());
        let checked =
            day.as_ref().map_or(0, |it| String::from_utf8_lossy(it).parse().expect("a number"));
        let (from, amount) = (link.below(ACCOUNTS), 1 + link.below(50) as i64);
        let to = (from + 1 + link.below(ACCOUNTS - 1)) % ACCOUNTS;
        let number = books.borrow().begun;
        books.borrow_mut().begun += 1;
        let transaction = (client.transaction())
            .check(table, DAY, day.map_or(KeyCondition::Absent, KeyCondition::Value))
            .add(table, format!("account/{from}"), -amount)
            .add(table, format!("account/{to}"), amount)
            .put(table, format!("transfer/{number}"), format!("{from} {to} {amount} {checked}"));
        if transaction.run().await.is_ok() {
            let books = &mut *books.borrow_mut();
            books.transfers.insert(number, checked);
            // The keys are released around this time.
            books.moments.push(link.wall());
        }
    }
}

/// Writes ascending numbers to a key, one after the other.
async fn write(program: &Program, books: &RefCell<Books>, key: &'static str, pause_ms_max: u64) {
    let Program { table, link, .. } = program;
    let spread_ms = link.look(|world, _| 2 * clock_error_ms(&world.schedule) + 50).await;
    for number in 1.. {
        if !program.goes_on(pause_ms_max).await {
            return;
        }
        let choice = if key == DAY { 2 } else { link.below(6) };
        let (value, expires) = ((choice > 0).then(|| number.to_string()), choice == 1);
        let table = if expires {
            table.clone().with_ttl(Duration::from_millis(100))
        } else {
            table.clone()
        };
        let slowest = WallTime(link.wall().0.saturating_sub(spread_ms));
        let outcome = match &value {
            Some(value) => table.replace(key, value.clone()).await,
            None => table.delete(key, &Context::none()).await,
        };
        if outcome.as_ref().is_err_and(|error| !error.class().is_unknown) {
            continue;
        }
        let dot = outcome.ok().map(|it| Dot { time: it.dot.time, actor: Actor(it.dot.actor) });
        let time = dot.map(|it| it.time.wall());
        let allowed = time.map(|it| (if it.0 <= slowest.0 + TIMELY_MS { it } else { slowest }, it));
        let id = table.definition().id;
        let stored = link.look(move |world, _| stored_cut(world, id, key, dot?)).await;
        // A stored time that is not allowed must not excuse a wrong restore.
        let exact =
            stored.filter(|it| allowed.is_some_and(|(least, most)| (least..=most).contains(it)));
        let overtaken_by = link
            .look(move |world, _| restores_since(world, id, key, dot?))
            .await
            .unwrap_or_default();
        let times = exact.map(|it| (it, it)).or(allowed);
        let books = &mut *books.borrow_mut();
        books.writes.entry(key).or_default().push(Write { value, expires, times, overtaken_by });
        books.moments.extend(time.map(|it| it.min(link.wall())));
    }
}

/// The cut time that the replicas have stored for a write; `None` if its first decided state has a later write or its expiry too.
fn stored_cut(world: &World, table: TableId, key: &'static str, dot: Dot) -> Option<WallTime> {
    let states = line(world, table, key)?.states();
    let mut extensions = states.filter_map(|state| state.version.extension.as_deref());
    extensions.find(|it| it.stamp.is_some_and(|stamp| stamp.dot == dot)).map(|it| it.cut)
}

/// The tables whose restore has begun since the round that made a write.
fn restores_since(
    world: &World,
    table: TableId,
    key: &'static str,
    dot: Dot,
) -> Option<Vec<TableId>> {
    let made = line(world, table, key)?.proposed_in(dot)?;
    let tables = world.newest_record().tables.iter();
    let later = tables.filter(|it| it.restore.as_ref().is_some_and(|it| it.began > made));
    Some(later.map(|it| it.id).collect())
}

/// Whether a loss has broken this history. An operator accepts a loss for all tables with the same replicas, also for intact ones.
fn is_interrupted(world: &World, history: TableId) -> bool {
    let record = world.newest_record();
    let mut histories = record.tables.iter().filter_map(|it| it.history());
    (world.ledger.has_loss || recovery::count(record) > 0)
        && histories.all(|it| it.id != history || it.breaks.base() > 0)
}

fn line<'a>(world: &'a World, table: TableId, key: &'static str) -> Option<&'a Line> {
    let key = Key { partition: key.into(), sort: Default::default() };
    world.decisions.line(&stored_key(world.newest_record(), table, &key))
}

/// Turns the history on, the feed on and off, and begins restores.
async fn operate(program: &Program, books: &RefCell<Books>) {
    let Program { client, link, .. } = program;
    let mut restores = 0;
    while program.goes_on(3_000).await {
        if client.record().table(TABLE).is_some_and(|it| it.history().is_none()) {
            _ = client.change_tracking(TABLE, [history()]).await;
        } else if restores < RESTORES && link.below(2) == 0 {
            restores +=
                usize::from(restore(program, books, &format!("restored-{restores}")).await.is_ok());
        } else {
            let change = link.pick(&[
                TrackingChange::EnableFeed(FeedOptions::default()),
                TrackingChange::DisableFeed,
            ]);
            _ = client.change_tracking(TABLE, [change]).await;
        }
    }
}

/// Begins a restore into a table, unless the table exists. It goes to about a moment of the load, or to the latest possible time.
async fn restore(program: &Program, books: &RefCell<Books>, name: &str) -> Outcome {
    let Program { client, link, .. } = program;
    let record = client.refresh_record().await?;
    if record.table(name).is_some() {
        return Ok(());
    }
    let source = record.table(TABLE).ok_or("the bank is gone")?;
    let since = source.history().ok_or("the bank has no history")?.since;
    let moments =
        Vec::from_iter(books.borrow().moments.iter().copied().filter(|it| it.0 > since.0 + 2));
    let has_moment = !moments.is_empty() && link.below(4) > 0;
    let at = has_moment.then(|| WallTime(link.pick(&moments).0 + link.below(5) - 2));
    client.create(NewTable::restored(name, source, at)).await?;
    Ok(())
}

impl Books {
    /// Whether this value of a key was written with a time to live.
    fn expires(&self, key: &str, value: &str) -> bool {
        let mut writes = self.writes.get(key).into_iter().flatten();
        writes.any(|it| it.expires && it.value.as_deref() == Some(value))
    }

    /// What is wrong with the values of a table that was restored to this time.
    fn fault_in(
        &self,
        values: &BTreeMap<String, String>,
        table: TableId,
        at: WallTime,
    ) -> Option<String> {
        for (key, writes) in &self.writes {
            let is_certain = |it: &&Write| {
                it.times.is_some_and(|(_, most)| most <= at) && !it.overtaken_by.contains(&table)
            };
            let last = writes.iter().rfind(is_certain);
            let is_open =
                |it: &&Write| it.times.is_none_or(|(least, _)| least <= at) && !is_certain(it);
            let mut possible = writes.iter().filter(is_open).chain(last);
            let value = values.get(*key);
            let fits = |it: &Write| it.value.as_ref() == value || (it.expires && value.is_none());
            if !possible.any(fits) && (last.is_some() || value.is_some()) {
                return Some(format!("{key} should be as after {last:?}"));
            }
        }
        let day: u64 = values.get(DAY).map_or(0, |it| it.parse().expect("a number"));
        let mut balances = [0; ACCOUNTS as usize];
        for (key, value) in values.iter().filter(|(key, _)| key.starts_with("transfer/")) {
            let numbers =
                Vec::from_iter(value.split(' ').map(|it| it.parse::<i64>().expect("a number")));
            let [from, to, amount, checked] = numbers[..] else {
                return Some(format!("{key} is damaged"));
            };
            balances[from as usize] -= amount;
            balances[to as usize] += amount;
            if self.is_before(day, checked as u64) {
                return Some(format!("{key} has checked a later day"));
            }
        }
        let is_missing = |(number, checked): &(&u64, &u64)| {
            self.is_before(**checked, day) && !values.contains_key(&format!("transfer/{number}"))
        };
        if let Some((number, _)) = self.transfers.iter().find(is_missing) {
            return Some(format!(
                "transfer/{number} is missing, although the day has changed after it"
            ));
        }
        let balance =
            |account| values.get(&format!("account/{account}")).map_or(Ok(0), |it| it.parse());
        let wrong = (0..balances.len()).find(|account| balance(*account) != Ok(balances[*account]));
        wrong.map(|account| {
            format!("account/{account} should be {} after these transfers", balances[account])
        })
    }

    /// Whether one day was certainly replaced before the other. A write with an unknown outcome may take effect at any time.
    fn is_before(&self, one: u64, other: u64) -> bool {
        let is_acknowledged = |day: u64| {
            let mut writes = self.writes.get(DAY).into_iter().flatten();
            day == 0 || writes.any(|it| it.value == Some(day.to_string()) && it.times.is_some())
        };
        one < other && is_acknowledged(one)
    }
}
