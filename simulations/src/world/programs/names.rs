//! Keeps a stock and its log in two tables, which transactions change together, and a cache in a third. Meanwhile an operator replaces
//! the first two at once, restores them in place, truncates the cache, and renames it. The stock has a feed, an index and a history.
//!
//! Invariant 70: a handle follows its name without an error, and no transaction sees tables from before and after an exchange of names.
//! A write stays unless a replacement has ended after its beginning, and is gone if one has begun after its end.
//!
//! | keys | contents |
//! |---|---|
//! | `generation` | the number of the exchange that has brought the stock and the log |
//! | `write/0` and so on | what the program writes: to the stock and the log in one transaction, or to the cache |

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join4;
use quoit_client::tracking::{
    FeedOptions, History, IndexDefinition, IndexField, IndexKind, LaneCount, ReplacingError,
    TrackingChange,
};
use quoit_client::{Cause, Class, NewKind, NewTable, Renaming, Table, TableOptions};

use super::{Outcome, Program};

/// The name of the stock. The names of the program's other tables begin with it.
pub(in crate::world) const TABLE: &str = "stock";
const LOG: &str = "stock-log";
const CACHE: &str = "stock-cache";
const INDEX: &str = "by-shelf";
const GENERATION: &str = "generation";
const VALUE: &str = r#"{"shelf":1}"#;
/// How long the operator waits for a restore in place.
const RESTORE_PATIENCE: Duration = Duration::from_secs(20);

/// When a request has begun and ended, in microseconds. A request with an unknown outcome never ends.
#[derive(Debug, Clone, Copy)]
struct Span {
    began_us: u64,
    ended_us: u64,
}

/// What has happened to the tables with one or two names.
#[derive(Default)]
struct Books {
    /// The writes that may have taken effect, each with its key.
    writes: Vec<(String, Span)>,
    /// The changes that may have taken effect, and that remove all keys.
    wipes: Vec<Span>,
    /// The restores that may have taken effect. They may remove any keys.
    restores: Vec<Span>,
}

struct Shop<'a> {
    program: &'a Program,
    /// Handles that follow the names of the stock, the log and the cache.
    tables: [Table; 3],
    of_stock: RefCell<Books>,
    of_cache: RefCell<Books>,
    /// The number of the last exchange that was acknowledged.
    generation: Cell<u64>,
    keys: Cell<u64>,
}

pub(super) fn table(options: TableOptions) -> NewTable {
    let lanes = LaneCount::try_from(2).ok();
    let mut feed = FeedOptions::default();
    feed.lanes = lanes;
    let shelf = IndexKind::Global(IndexField::Pointer("/shelf".to_owned()));
    NewTable::new(TABLE, NewKind::Plain, options).tracked([
        TrackingChange::EnableFeed(feed),
        TrackingChange::EnableHistory { period_ms: History::PERIOD_MS_MAX, lanes },
        TrackingChange::CreateIndex(IndexDefinition::new(INDEX, shelf, None)),
    ])
}

pub(super) async fn run(program: &Program) -> Outcome {
    let mut tables = None;
    while tables.is_none() && program.goes_on(500).await {
        tables = open(program).await.ok();
    }
    let Some(tables) = tables else { return program.after_faults().await };
    let (of_stock, of_cache, generation, keys) = Default::default();
    let shop = Shop { program, tables, of_stock, of_cache, generation, keys };
    join4(shop.write_pairs(), shop.write_cache(), shop.read_generations(), shop.operate()).await;
    program.after_faults().await?;
    let outcome = program.insist(async || shop.compare().await).await;
    shop.expect(outcome.is_ok(), format!("{outcome:?}"));
    Ok(())
}

/// Creates the log and the cache. Every second cache has a history, so that it is kept when it is truncated.
async fn open(program: &Program) -> Outcome<[Table; 3]> {
    let client = &program.client;
    client.create(like_stock(program, LOG, true)).await?;
    client
        .create(like_stock(program, CACHE, (program.load_ends_us / 1_000).is_multiple_of(2)))
        .await?;
    Ok([client.table(TABLE).await?, client.table(LOG).await?, client.table(CACHE).await?])
}

/// A table with the replicas of the stock.
fn like_stock(program: &Program, name: &str, has_history: bool) -> NewTable {
    let stock = program.table.definition();
    let options = TableOptions { replication: stock.replicas_max(), ..stock.options.clone() };
    let is_history = |it: &TrackingChange| matches!(it, TrackingChange::EnableHistory { .. });
    let history = stock.tracking_changes().into_iter().filter(|it| has_history && is_history(it));
    NewTable::like(name, stock, options).in_datacenters(stock.datacenters.clone()).tracked(history)
}

impl Shop<'_> {
    async fn write_pairs(&self) {
        let [stock, log, _] = &self.tables;
        while self.program.goes_on(300).await {
            let (key, began_us) = (self.next_key(), self.program.link.now_us());
            let transaction = self.program.client.transaction();
            let outcome =
                transaction.put(stock, key.clone(), VALUE).put(log, key.clone(), VALUE).run().await;
            let span = self.span(began_us, outcome.err().map(|error| error.class()));
            self.of_stock.borrow_mut().writes.extend(span.map(|span| (key, span)));
        }
    }

    async fn write_cache(&self) {
        let [.., cache] = &self.tables;
        while self.program.goes_on(200).await {
            let (key, began_us) = (self.next_key(), self.program.link.now_us());
            let outcome = cache.replace(key.clone(), VALUE).await;
            let span = self.span(began_us, outcome.err().map(|error| error.class()));
            self.of_cache.borrow_mut().writes.extend(span.map(|span| (key, span)));
        }
    }

    async fn read_generations(&self) {
        let [stock, log, _] = &self.tables;
        while self.program.goes_on(300).await {
            let least = self.generation.get();
            let transaction = self.program.client.transaction();
            let outcome = transaction.get(stock, GENERATION).get(log, GENERATION).run().await;
            self.span(0, outcome.as_ref().err().map(|error| error.class()));
            let Some(results) = outcome.ok().and_then(|committed| committed.results) else {
                continue;
            };
            let number = |bytes: &[u8]| String::from_utf8_lossy(bytes).parse().expect("a number");
            let values =
                results.iter().map(|it| it.value.as_ref().map_or(0, |it| number(&it.bytes)));
            let seen: Vec<u64> = values.collect();
            let text = format!("the generations {seen:?} were read after the exchange {least}");
            self.expect(seen[0] == seen[1] && seen[0] >= least, text);
        }
    }

    /// Makes one change after the other. It stops at an unknown outcome, because later changes could not name their tables.
    async fn operate(&self) {
        let Program { client, link, are_clocks_right, .. } = self.program;
        for number in 1.. {
            if !self.program.goes_on(2_000).await {
                return;
            }
            let began_us = link.now_us();
            let is_known = match link.below(6) {
                0 | 1 => self.exchange(number).await,
                2 if *are_clocks_right => self.restore().await,
                3 => self.rename_cache().await,
                _ => {
                    let outcome = client.truncate_table(CACHE).await;
                    let span = self.span_of_change(began_us, outcome.err().map(|it| it.class()));
                    self.of_cache.borrow_mut().wipes.extend(span);
                    span.is_none_or(Span::has_ended)
                }
            };
            if !is_known {
                return;
            }
        }
    }

    /// Replaces the stock and the log by new tables. Returns whether the outcome is known.
    async fn exchange(&self, number: u64) -> bool {
        let Program { client, link, table, .. } = self.program;
        let prepare = async || -> Outcome<Vec<Renaming>> {
            let mut renamings = Vec::new();
            for name in [TABLE, LOG] {
                let next = format!("{name}.{number}");
                let mut new = like_stock(self.program, &next, true);
                if name == TABLE {
                    new.tracking = table.definition().tracking_changes();
                }
                let record = client.create(new).await?;
                let (next, holder) =
                    record.table(&next).zip(record.table(name)).ok_or("a table is gone")?;
                client.table_of(next).replace(GENERATION, number.to_string()).await?;
                renamings.push(Renaming::new(next, name).replacing(holder));
            }
            Ok(renamings)
        };
        let Ok(renamings) = prepare().await else { return true };
        let began_us = link.now_us();
        let outcome = client.rename_tables(renamings).await;
        if outcome.is_ok() {
            self.generation.set(number);
        }
        let span = self.span_of_change(began_us, outcome.err().map(|it| it.class()));
        self.of_stock.borrow_mut().wipes.extend(span);
        span.is_none_or(Span::has_ended)
    }

    /// Restores the stock and the log to the latest time. Returns whether the outcome is known.
    async fn restore(&self) -> bool {
        let Program { client, link, .. } = self.program;
        let (record, began_us) = (client.record(), link.now_us());
        let sources =
            Vec::from_iter([TABLE, LOG].into_iter().filter_map(|it| record.table(it).cloned()));
        let restored = client.restore_in_place(&sources, None);
        let failure = match client.runtime().within(RESTORE_PATIENCE, restored).await {
            Some(Ok(_)) => None,
            Some(Err(ReplacingError::Exchange(error))) => Some(error.class()),
            Some(Err(_)) => return true,
            None => Some(Class::UNKNOWN),
        };
        let span = self.span_of_change(began_us, failure);
        self.of_stock.borrow_mut().restores.extend(span);
        span.is_none_or(Span::has_ended)
    }

    /// Gives the cache another name, and its own again. Returns whether it certainly has its own.
    async fn rename_cache(&self) -> bool {
        let (client, away) = (&self.program.client, "stock-away");
        if let Err(error) = client.rename_table(CACHE, away).await {
            return !error.is_unknown();
        }
        self.program.goes_on(1_000).await;
        client.rename_table(away, CACHE).await.is_ok()
    }

    async fn compare(&self) -> Outcome {
        let [stock, log, cache] = &self.tables;
        let (in_stock, in_log, in_cache) =
            (keys_of(stock).await?, keys_of(log).await?, keys_of(cache).await?);
        if in_stock != in_log {
            return Err(format!("the stock has {in_stock:?}, and the log {in_log:?}").into());
        }
        self.of_stock.borrow().check(&in_stock)?;
        self.of_cache.borrow().check(&in_cache)?;
        // The index may lag.
        let rows = stock.index(INDEX).await?.scan().collect().await?;
        if rows.len() != in_stock.len() {
            return Err(format!("the index has {} rows for {in_stock:?}", rows.len()).into());
        }
        Ok(())
    }

    fn next_key(&self) -> String {
        format!("write/{}", self.keys.replace(self.keys.get() + 1))
    }

    /// The span of a request for keys that has just ended; `None` if it is certainly not done.
    fn span(&self, began_us: u64, failure: Option<Class>) -> Option<Span> {
        let is_missing = failure.is_some_and(|class| class.cause == Cause::Missing);
        self.expect(!is_missing, "a handle has lost its table".to_owned());
        self.span_of_change(began_us, failure)
    }

    fn span_of_change(&self, began_us: u64, failure: Option<Class>) -> Option<Span> {
        match failure {
            None => Some(Span { began_us, ended_us: self.program.link.now_us() }),
            Some(class) => class.is_unknown.then_some(Span { began_us, ended_us: u64::MAX }),
        }
    }

    fn expect(&self, holds: bool, text: String) {
        self.program.expect(|it| &mut it.names, holds, text);
    }
}

/// The keys that the program has written to a table.
async fn keys_of(table: &Table) -> Outcome<BTreeSet<String>> {
    let items = table.export().collect().await?;
    let keys = items.iter().map(|item| String::from_utf8_lossy(&item.key.partition).into_owned());
    Ok(keys.filter(|key| key != GENERATION).collect())
}

impl Span {
    fn has_ended(self) -> bool {
        self.ended_us < u64::MAX
    }
}

impl Books {
    fn check(&self, keys: &BTreeSet<String>) -> Outcome {
        for (key, write) in &self.writes {
            let mut changes = self.wipes.iter().chain(&self.restores);
            let must_stay = write.has_ended() && changes.all(|it| it.ended_us < write.began_us);
            let is_wiped =
                self.wipes.iter().any(|it| it.has_ended() && write.ended_us < it.began_us);
            if (must_stay && !keys.contains(key)) || (is_wiped && keys.contains(key)) {
                let (wipes, restores) = (&self.wipes, &self.restores);
                return Err(format!(
                    "{key} of {write:?} is wrong after {wipes:?} and {restores:?}"
                )
                .into());
            }
        }
        match keys.iter().find(|key| self.writes.iter().all(|(written, _)| written != *key)) {
            Some(key) => Err(format!("{key} was refused, and is there").into()),
            None => Ok(()),
        }
    }
}
