//! DescribeContinuousBackups and UpdateContinuousBackups: the point-in-time recovery of a table.

use std::time::Duration;

use quoit_client::tracking::{Awaited, LaneCount, TrackingChange};
use serde_json::json;

use super::stream::lanes_for;
use super::{Catalog, StoredTable, audited, remove_nulls, seconds};
use crate::context::Context;
use crate::error::{Error, Kind};
use crate::model::Constraint::{AtLeast, AtMost, Required};
use crate::model::{self, present, structure};
use crate::operation::{Operation, Request};
use crate::reply::Reply;
use crate::table_name::TableName;

/// The longest period, which is also AWS's default.
const DAYS_MAX: i32 = 35;
const DAY_MS: u64 = 86_400_000;
/// How long an update waits until the recovery is active. Programs expect that in the answer, but a large table takes longer.
const PATIENCE: Duration = Duration::from_secs(3);

structure! {
    pub(crate) struct DescribeContinuousBackups {
        "TableName" table: String,
    }
}

structure! {
    pub(crate) struct UpdateContinuousBackups {
        "TableName" table: String,
        "PointInTimeRecoverySpecification" recovery: PointInTimeRecoverySpecification = [Required],
    }
}

structure! {
    pub(crate) struct PointInTimeRecoverySpecification {
        "PointInTimeRecoveryEnabled" is_enabled: bool = [Required],
        "RecoveryPeriodInDays" days: i32 = [AtLeast(1), AtMost(DAYS_MAX as i64)],
    }
}

struct Question(TableName);

struct Change {
    table: TableName,
    is_enabled: bool,
    /// `None` keeps the present period.
    period_ms: Option<u64>,
}

impl Request for DescribeContinuousBackups {
    fn validate(self) -> Result<impl Operation, Error> {
        TableName::of_items(self.table).map(Question)
    }
}

impl Operation for Question {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let catalog = Catalog::for_reading(context, &self.0).await?;
        Ok(describe(&catalog.backed_up_table(&self.0)?, context))
    }
}

impl Request for UpdateContinuousBackups {
    fn validate(mut self) -> Result<impl Operation, Error> {
        let table = TableName::of_items(self.table.take())?;
        model::check(&self)?;
        let recovery = present(self.recovery);
        let period_ms = recovery.days.map(|days| u64::from(days.unsigned_abs()) * DAY_MS);
        Ok(Change { table, is_enabled: present(recovery.is_enabled), period_ms })
    }
}

impl Operation for Change {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let mut catalog = Catalog::for_changing(context, &self.table).await?;
        catalog.backed_up_table(&self.table)?;
        let change =
            catalog.change(context, &self.table, |table| Ok(Vec::from_iter(self.for_table(table))));
        audited(context, &self.table, change).await?;
        if self.is_enabled {
            let name = self.table.in_record();
            // Either way, the answer has the status that the record has by then.
            _ = tokio::time::timeout(
                PATIENCE,
                catalog.client.wait_for(&name, Awaited::History, drop),
            )
            .await;
            catalog.record = catalog.client.record();
        }
        Ok(describe(&catalog.backed_up_table(&self.table)?, context))
    }
}

impl Change {
    /// The change of a table, unless it is as wanted.
    fn for_table(&self, table: &StoredTable) -> Option<TrackingChange> {
        let held_ms = table.history().map(|history| history.period_ms);
        if !self.is_enabled {
            return held_ms.map(|_| TrackingChange::DisableHistory);
        }
        let period_ms = self.period_ms.or(held_ms).unwrap_or(DAYS_MAX as u64 * DAY_MS);
        // The lanes are also those of later indexes and streams, so they are no fewer than an index would fix.
        let lanes = [lanes_for(table.settings.write_units()), LaneCount::DEFAULT];
        let lanes = lanes.into_iter().max_by_key(|count| count.get());
        (held_ms != Some(period_ms)).then_some(TrackingChange::EnableHistory { period_ms, lanes })
    }
}

impl Catalog {
    /// Like [`Catalog::table`], with the error of operations on backups.
    pub(super) fn backed_up_table(&self, name: &TableName) -> Result<StoredTable, Error> {
        let not_found = || Error::new(Kind::TableNotFound, format!("Table not found: {name}"));
        self.find(name)?.ok_or_else(not_found)
    }
}

fn describe(table: &StoredTable, context: &Context<'_>) -> Reply {
    let history = table.history();
    let window = history.and_then(|history| history.window(context.now()));
    let status = match (history, window) {
        (None, _) => "DISABLED",
        // Nothing can be restored yet. Terraform waits while it sees this status.
        (Some(_), None) => "ENABLING",
        (Some(_), Some(_)) => "ENABLED",
    };
    let mut description = json!({
        "ContinuousBackupsStatus": if history.is_some() { "ENABLED" } else { "DISABLED" },
        "PointInTimeRecoveryDescription": {
            "PointInTimeRecoveryStatus": status,
            "RecoveryPeriodInDays": history.map(|it| it.period_ms.div_ceil(DAY_MS)),
            "EarliestRestorableDateTime": window.map(|it| seconds(it.earliest.0)),
            "LatestRestorableDateTime": window.map(|it| seconds(it.latest.0)),
        },
    });
    remove_nulls(&mut description);
    Reply::of(&json!({ "ContinuousBackupsDescription": description }))
}
