//! The pass that corrects the expiry of existing items after a table has got another expiry attribute, or has lost it.
//!
//! Coordinators derive the expiry of each item that they write from the schema. The pass reads the table, and asks them to
//! derive it again wherever it differs. Any client may make the pass at any time, also several at once.
//!
//! No item depends on the pass to stay: see [`TableSchema::doubts_expiries_after`]. A majority of each key's replicas is enough to
//! clear [`TableSchema::is_expiry_pending`], but the doubt ends only when all replicas were read.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use quoit_items::Item;
use quoit_protocol::schema::ItemRules;
use quoit_ring::{Level, TableId, TableSchema, VnodeIndex};

use crate::rules::Followers;
use crate::runtime::Backoff;
use crate::{
    Client, Edit, EditError, Key, Profile, ReadError, Table, TableChangeError, TableError,
    Throttling,
};

/// Maximum number of edits that a pass has in flight. It is small, so that the pass leaves room for other requests.
const EDITS_IN_FLIGHT: usize = 16;

/// How long the members may take to say that they follow the schema.
const MEMBERS_PATIENCE: Duration = Duration::from_secs(1);
/// How often [`Client::settle_expiry`] tries the virtual nodes again that have failed. The pauses take about 20 s.
const RETRIES_MAX: usize = 5;

/// Why [`Client::settle_expiry`] has not ended the pass. Call it again later.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SettleExpiryError {
    /// The table was not found.
    #[error(transparent)]
    Table(#[from] TableError),
    /// The items could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// An item could not be corrected.
    #[error(transparent)]
    Edit(#[from] EditError),
    /// The end of the pass could not be noted in the schema, for example because the expiry attribute has changed again.
    #[error(transparent)]
    Schema(#[from] TableChangeError),
    /// All items that were found are corrected. But a majority of some key's replicas is away or follows an older cluster
    /// record, so these replicas could still accept items with the earlier expiry.
    #[error("too many members have not confirmed the table's schema: see `quoit status`")]
    MembersBehind,
}

/// A pass over one table, which knows the virtual nodes that it has finished.
#[derive(Debug)]
pub struct ExpiryPass {
    table: Table,
    schema: TableSchema,
    /// The virtual nodes whose items are not corrected on a majority of their replicas.
    pending: BTreeSet<u32>,
    /// The virtual nodes in which some replica may have an outdated expiry.
    doubted: BTreeSet<u32>,
    read: u64,
    corrected: u64,
}

impl Client {
    /// Gives all items of a table the expiry that follows from its schema, and then clears
    /// [`TableSchema::is_expiry_pending`]. Does nothing unless that is set. Returns the number of corrected items.
    ///
    /// # Errors
    /// See [`SettleExpiryError`].
    pub async fn settle_expiry(&self, name: &str) -> Result<u64, SettleExpiryError> {
        self.settle_expiry_with_progress(name, |_| {}).await
    }

    /// As [`Client::settle_expiry`]. Calls `on_progress` after each page, with the number of items that were read so far.
    ///
    /// # Errors
    /// See [`SettleExpiryError`].
    pub async fn settle_expiry_with_progress(
        &self,
        name: &str,
        mut on_progress: impl FnMut(u64),
    ) -> Result<u64, SettleExpiryError> {
        let pass = ExpiryPass::of(&self.table(name).await?);
        let Some(mut pass) = pass.filter(|pass| pass.schema.is_expiry_pending) else {
            return Ok(0);
        };
        let mut pauses = Backoff::new(600, 10_000).take(RETRIES_MAX);
        loop {
            match (pass.advance(&mut on_progress).await, pauses.next()) {
                // The nodes read the remaining replicas when they can.
                (Err(_), _) if !pass.schema.is_expiry_pending => return Ok(pass.corrected),
                (
                    Err(error @ (SettleExpiryError::Read(_) | SettleExpiryError::Edit(_))),
                    Some(pause),
                ) if error.class().is_transient() => self.runtime().sleep(pause).await,
                (outcome, _) => return outcome.map(|()| pass.corrected),
            }
        }
    }

    /// Notes that the pass for this schema has ended. The pass stays valid if other parts of the schema have changed.
    async fn end_pass(
        &self,
        table: TableId,
        passed: &TableSchema,
        has_read_all_replicas: bool,
    ) -> Result<(), SettleExpiryError> {
        let ended = self.change_schema(|record| {
            let held = record.table_by_id(table).and_then(|table| table.schema.as_deref());
            let held = held
                .filter(|it| it.has_expiry_of(passed))
                .ok_or(TableChangeError::SchemaChanged)?;
            let mut schema = held.clone();
            schema.end_expiry_pass(has_read_all_replicas);
            Ok((schema != *held).then(|| (table, schema, Vec::new())))
        });
        ended.await.map(drop)
    }
}

impl ExpiryPass {
    /// The pass that a table needs, if any.
    pub fn of(table: &Table) -> Option<Self> {
        let schema = table.schema().filter(|schema| schema.needs_expiry_pass())?.clone();
        let vnodes = table.driver.record().vnodes.get();
        let all_if = |is_needed: bool| (0..vnodes).filter(|_| is_needed).collect();
        Some(Self {
            table: table.with_profile(&Profile::new().throttling(Throttling::Exempt)),
            pending: all_if(schema.is_expiry_pending),
            doubted: all_if(schema.doubts_expiries_after().is_some()),
            schema,
            read: 0,
            corrected: 0,
        })
    }

    /// Tries each virtual node that is left, and notes in the schema what is finished.
    ///
    /// # Errors
    /// The first reason for which work is left. The next call does only that work.
    pub async fn advance(
        &mut self,
        on_progress: &mut impl FnMut(u64),
    ) -> Result<(), SettleExpiryError> {
        let client = Client::of_table(&self.table);
        let record = client.record();
        let id = self.table.definition.id;
        // This comes before the items are read. Otherwise an item could be written by the earlier schema after the pass has gone by.
        let mut followers = Followers::of(&client, &record);
        let mut of_all = Ok(());
        if followers.wait(MEMBERS_PATIENCE, Followers::are_all).await && !self.doubted.is_empty() {
            of_all = self.correct(self.doubted.clone(), Level::All, on_progress).await;
        }
        let mut ready = self.pending.clone();
        ready.retain(|vnode| followers.prevail_in(id, VnodeIndex(*vnode)));
        self.correct(ready, Level::Quorum, on_progress).await?;
        if self.pending.is_empty() {
            client.end_pass(id, &self.schema, self.doubted.is_empty()).await?;
            self.schema.is_expiry_pending = false;
        }
        of_all?;
        let is_finished = self.pending.is_empty() && self.doubted.is_empty();
        if is_finished { Ok(()) } else { Err(SettleExpiryError::MembersBehind) }
    }

    /// Corrects the items of these virtual nodes. Goes on after an error, and returns the first one.
    async fn correct(
        &mut self,
        mut vnodes: BTreeSet<u32>,
        level: Level,
        on_progress: &mut impl FnMut(u64),
    ) -> Result<(), SettleExpiryError> {
        let mut outcome = Ok(());
        while let Some(mut run) = first_run(&vnodes) {
            let mut pages = self.table.clone().with_read_level(level).export_vnodes(run.clone());
            let mut failed = BTreeSet::new();
            while let Some(page) = pages.next().await.transpose() {
                let items = match page.map_err(SettleExpiryError::from) {
                    Ok(items) => items,
                    Err(error) if !error.class().is_transient() => return Err(error),
                    Err(error) => {
                        let vnode = pages.finished_vnodes().map_or(run.start, |last| last.0 + 1);
                        failed.insert(vnode);
                        run.end = vnode + 1;
                        outcome = outcome.and(Err(error));
                        break;
                    }
                };
                for (key, error) in self.renew(items).await {
                    failed.insert(self.table.vnode_of(&key.partition).0);
                    outcome = outcome.and(Err(error.into()));
                }
                on_progress(self.read);
            }
            vnodes = vnodes.split_off(&run.end);
            for vnode in run.filter(|vnode| !failed.contains(vnode)) {
                self.pending.remove(&vnode);
                if level == Level::All {
                    self.doubted.remove(&vnode);
                }
            }
        }
        outcome
    }

    /// Has the expiry of these items derived again where it differs. Returns the failures.
    async fn renew(&mut self, items: Vec<crate::Item>) -> Vec<(Key, EditError)> {
        self.read += items.len() as u64;
        let rules = ItemRules::of(&self.schema);
        let is_wrong = |value: &crate::Value| {
            // Times more than five years ago mean no expiry. Judged at the time of the write, an item is asked for once too
            // often at worst: its coordinator judges by the present time.
            let item = Item::decode(&value.bytes).ok();
            let wanted = item.and_then(|item| rules.expiry_ms(&item, value.written.wall().0));
            wanted != value.expires.map(|time| time.wall().0)
        };
        let wrong = items.into_iter().filter(|item| item.siblings.iter().any(is_wrong));
        let keys: Vec<_> = wrong.map(|item| item.key).collect();
        let edits = stream::iter(keys).map(|key| failure_of_renewal(&self.table, key));
        let failures: Vec<_> = edits.buffer_unordered(EDITS_IN_FLIGHT).collect().await;
        self.corrected += failures.iter().filter(|it| it.is_none()).count() as u64;
        failures.into_iter().flatten().collect()
    }
}

/// The first adjacent virtual nodes of a set.
fn first_run(vnodes: &BTreeSet<u32>) -> Option<Range<u32>> {
    let first = *vnodes.first()?;
    Some(first..(first..u32::MAX).find(|vnode| !vnodes.contains(vnode))?)
}

async fn failure_of_renewal(table: &Table, key: Key) -> Option<(Key, EditError)> {
    let error = table.edit(&key, &Edit::renew_expiry()).await.err()?;
    Some((key, error))
}
