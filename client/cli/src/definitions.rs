//! The definitions of a table's feed and indexes, and how `quoit restore` and `quoit import` give them to another table.
//!
//! A feed or an index refuses some values, but a table may hold such values from before it was tracked. So a feed or an index that
//! could refuse a value is created after the data. Then no value is lost, and the same command continues after an interruption.

mod options;
pub(crate) mod text;

use std::time::{Duration, Instant};

use quoit_admin::{ClusterView, STATUS_PATIENCE, TrackedTable, names_text};
use quoit_client::{Client, ConflictPolicy};
use quoit_ring::TableKind;
use quoit_ring::tracking::{
    FeedOptions, IndexDefinition, TRACKED_VALUE_BYTES_MAX, TrackingChange, TrackingError,
};
use quoit_ring::{ClusterRecord, Table, TableId, WallTime};

use self::options::Options;
use crate::command;
use crate::failure::CommandError;
use crate::output::note;
use crate::progress::Lines;

/// Pause between two looks at the phases.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a command waits for a sweep that cannot go on. That is enough for the restart of a node.
const HINDRANCE_MAX: Duration = Duration::from_secs(20);

/// The feed, the indexes and the point-in-time recovery of a table, without their contents, and whether its keys are ordered.
/// Those of an export also have the options of its table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Definitions {
    feed: Option<FeedOptions>,
    indexes: Vec<IndexDefinition>,
    recovery_ms: Option<u64>,
    is_ordered: bool,
    options: Option<Options>,
}

impl Definitions {
    /// Those of a table, in any phase. A feed that was turned off is left out.
    pub fn of(table: &Table) -> Self {
        let feed = table.feed().filter(|feed| feed.last.is_none()).map(|feed| {
            let mut options = FeedOptions::default();
            options.retention_ms = Some(feed.retention_ms);
            options.lanes = table.tracking.as_ref().map(|tracking| tracking.lanes);
            options.label.clone_from(&feed.label);
            options
        });
        Self {
            feed,
            indexes: table.indexes().iter().map(|it| it.definition.clone()).collect(),
            recovery_ms: table.history().map(|history| history.period_ms),
            is_ordered: table.kind() == TableKind::Ordered,
            options: None,
        }
    }

    /// Adds the options of a table.
    pub(crate) fn with_options_of(self, table: &Table) -> Self {
        Self { options: Some(Options::of(table)), ..self }
    }

    /// A table with the options, if these are known.
    pub(crate) fn table(&self, name: &str) -> Option<Table> {
        self.options.as_ref().map(|options| options.table(name))
    }

    /// Adds the feed, the indexes and the recovery of `other` that these definitions lack.
    pub(crate) fn or(mut self, mut other: Self) -> Self {
        other.indexes.retain(|index| self.indexes.iter().all(|it| it.name != index.name));
        self.indexes.append(&mut other.indexes);
        Self {
            feed: self.feed.or(other.feed),
            recovery_ms: other.recovery_ms.max(self.recovery_ms),
            ..self
        }
    }

    /// Whether there is no feed, no index, no point-in-time recovery and no order.
    pub fn is_empty(&self) -> bool {
        self.feed.is_none()
            && self.indexes.is_empty()
            && self.recovery_ms.is_none()
            && !self.is_ordered
    }

    pub(crate) fn is_ordered(&self) -> bool {
        self.is_ordered
    }

    /// Whether there is a feed.
    pub fn has_feed(&self) -> bool {
        self.feed.is_some()
    }

    /// The names of the indexes.
    pub fn index_names(&self) -> Vec<&str> {
        self.indexes.iter().map(|index| index.name.as_str()).collect()
    }

    /// Names the parts for a sentence: `a feed and the index by-user`.
    pub fn parts_text(&self) -> String {
        let indexes = match &self.index_names()[..] {
            [] => None,
            [name] => Some(format!("the index {name}")),
            names => Some(format!("the indexes {}", names_text(names))),
        };
        let feed = self.feed.as_ref().map(|_| "a feed".to_owned());
        let order = self.is_ordered.then(|| "ordered keys".to_owned());
        let recovery = self.recovery_ms.map(|_| "point-in-time recovery".to_owned());
        names_text(
            &order.into_iter().chain(feed).chain(indexes).chain(recovery).collect::<Vec<_>>(),
        )
    }

    /// What a new table with this policy is created with: its feed, which then has an event for each value. But a feed limits
    /// the size of the values in a `register` table, so it has to wait if the cluster takes larger ones.
    pub(crate) fn at_creation(
        &self,
        client: &Client,
        policy: ConflictPolicy,
    ) -> Vec<TrackingChange> {
        let takes_larger = client.limits().value_bytes_max as usize > TRACKED_VALUE_BYTES_MAX;
        let may_refuse = takes_larger && policy == ConflictPolicy::Register;
        self.feed.iter().filter(|_| !may_refuse).cloned().map(TrackingChange::EnableFeed).collect()
    }

    /// Checks that a new table like this one can have the feed and the indexes, by the rules of the nodes.
    pub(crate) fn check(&self, record: &ClusterRecord, like: Table) -> Result<(), TrackingError> {
        let table = Table { id: TableId(1), tracking: None, ..like };
        let mut trial =
            ClusterRecord { tables: vec![table], table_id_next: TableId(2), ..record.clone() };
        trial.change_tracking(TableId(1), &self.changes(), true, WallTime(0))
    }

    /// The parts that a table lacks, and can get. What it has stays as it is. Also returns a sentence for each part that it
    /// cannot get.
    pub(crate) fn missing_in(&self, table: &Table) -> (Self, Vec<String>) {
        let mut feed = self.feed.clone().filter(|_| table.feed().is_none());
        if let (Some(feed), Some(_)) = (&mut feed, &table.tracking) {
            // The lanes of a table never change.
            feed.lanes = None;
        }
        let (mut indexes, mut left_out, policy) = (Vec::new(), Vec::new(), table.options.policy);
        if self.has_feed() && table.feed().is_some_and(|feed| feed.last.is_some()) {
            left_out.push(format!(
                "the table {} does not get a feed: {}",
                table.name,
                TrackingError::Draining
            ));
        }
        if self.is_ordered && !table.facts().has_directory {
            left_out.push(format!(
                "the table {} does not get ordered keys: only a new register table can",
                table.name
            ));
        }
        for wanted in &self.indexes {
            let why = match table.index(&wanted.name) {
                Some(held) if held.definition == *wanted => continue,
                Some(_) => "it has another index with this name".to_owned(),
                None if policy != ConflictPolicy::Register => {
                    TrackingError::Policy(policy).to_string()
                }
                None => {
                    indexes.push(wanted.clone());
                    continue;
                }
            };
            left_out.push(format!(
                "the table {} does not get the index {}: {why}",
                table.name, wanted.name
            ));
        }
        let mut recovery_ms = self.recovery_ms.filter(|_| table.history().is_none());
        if recovery_ms.take_if(|_| policy != ConflictPolicy::Register).is_some() {
            let why = TrackingError::HistoryPolicy(policy);
            left_out.push(format!(
                "the table {} does not get point-in-time recovery: {why}",
                table.name
            ));
        }
        (Self { feed, indexes, recovery_ms, is_ordered: false, options: None }, left_out)
    }

    /// Gives a table that has its data the parts that it lacks. [`Definitions::wait`] waits until they are active. Messages
    /// call the table `name`.
    ///
    /// # Errors
    /// The nodes have refused the change, or could not be reached.
    pub(crate) async fn complete(
        &self,
        client: &Client,
        stored: &str,
        name: &str,
    ) -> Result<(), CommandError> {
        if self.is_empty() {
            return Ok(());
        }
        client.refresh_record().await?;
        let table =
            Table { name: name.to_owned(), ..client.table(stored).await?.definition().clone() };
        let (missing, left_out) = self.missing_in(&table);
        left_out.iter().for_each(|sentence| note(sentence));
        if missing.is_empty() {
            return Ok(());
        }
        let parts = missing.parts_text();
        client.change_tracking(stored, missing.changes()).await.map_err(|error| {
            CommandError::from(error)
                .prefixed(&format!("the table {name} has its data, and is to get {parts}"))
                .advised("--untracked leaves out feeds and indexes")
        })?;
        note(&format!("the table {name} gets {parts}"));
        if missing.has_feed() {
            note("this feed begins after the data, and has no events for it");
        }
        Ok(())
    }

    /// Waits until the feeds and indexes of these tables are active, and shows the progress. The nodes do the work, so this
    /// ends early, with a note, if they are kept from it or cannot be reached.
    pub(crate) async fn wait(client: &Client, names: &[&str]) {
        let (mut lines, mut hindered_since) = (Lines::delayed(), None);
        let why = loop {
            let Ok(record) = client.refresh_record().await else {
                break "the cluster does not answer".to_owned();
            };
            // A client with a role for its tables only gets no status. It sees the phases, but not their progress.
            let (view, _) = ClusterView::ask(client, STATUS_PATIENCE).await;
            let view = ClusterView { record, ..view };
            let mut tables = view.tracked_tables();
            tables.retain(|it| it.is_changing() && names.contains(&it.table.name.as_str()));
            if tables.is_empty() {
                return client.wait_for_members(&view.record).await;
            }
            match tables.iter().find_map(|it| view.sweep_wait(&it.table.name)) {
                Some(why)
                    if hindered_since.get_or_insert_with(Instant::now).elapsed()
                        > HINDRANCE_MAX =>
                {
                    break why.to_owned();
                }
                Some(_) => {}
                None => hindered_since = None,
            }
            lines.set(&tables.iter().filter_map(progress_text).collect::<Vec<_>>().join("\n"));
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        drop(lines);
        note(&format!(
            "not all feeds and indexes are active yet: {why}; the nodes go on by themselves, see `{} status`",
            command::client()
        ));
    }

    fn changes(&self) -> Vec<TrackingChange> {
        // The feed comes first, because the first change fixes the number of lanes.
        let feed = self.feed.iter().cloned().map(TrackingChange::EnableFeed);
        let history = self
            .recovery_ms
            .map(|period_ms| TrackingChange::EnableHistory { period_ms, lanes: None });
        feed.chain(self.indexes.iter().cloned().map(TrackingChange::CreateIndex))
            .chain(history)
            .collect()
    }
}

/// The phase of a table's slowest part: `orders: filling 42 %`.
fn progress_text(tracked: &TrackedTable<'_>) -> Option<String> {
    let phase = tracked.table.tracking.as_ref()?.phases().min()?;
    Some(format!("{}: {}", tracked.table.name, tracked.phase_text(phase)))
}

#[cfg(test)]
mod tests;
