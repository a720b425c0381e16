//! `--max-rate` and `--max-bytes`, for tables, buckets and prefixes.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use clap::Args;
use quoit_admin::{bytes_text, limits_text, quota_text};
use quoit_client::{Client, ClusterRecord, QuotaChange, TableSizes};
use quoit_ring::{Quota, Table};

use crate::failure::CommandError;
use crate::size::parse_size;

/// The flags for the limits of a table.
#[derive(Debug, Default, Args)]
#[command(about = None, long_about = None)]
pub struct QuotaArguments {
    /// Most units in a second, or `none`. A request costs one unit, and one more for each 16 KiB.
    #[arg(long, value_name = "UNITS", value_parser = parse_rate, allow_negative_numbers = true)]
    max_rate: Option<QuotaChange>,
    /// Most data in all replicas together, such as 30G, or `none`. Above it, only reads and deletions go on.
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes, allow_negative_numbers = true)]
    max_bytes: Option<QuotaChange>,
}

fn parse_rate(text: &str) -> Result<QuotaChange, String> {
    match text.trim().trim_end_matches("/s").parse() {
        Ok(rate) => Ok(QuotaChange::Rate(Some(rate))),
        Err(_) if text.eq_ignore_ascii_case("none") => Ok(QuotaChange::Rate(None)),
        Err(_) => Err("write a whole number of at least 1, or `none` for no limit".to_owned()),
    }
}

fn parse_bytes(text: &str) -> Result<QuotaChange, String> {
    match parse_size(text) {
        Ok(bytes) => Ok(QuotaChange::Bytes(NonZeroU64::new(bytes))),
        Err(_) if text.eq_ignore_ascii_case("none") => Ok(QuotaChange::Bytes(None)),
        Err(why) => Err(format!("{why}; `none` means no limit")),
    }
}

impl QuotaArguments {
    pub(crate) fn is_given(&self) -> bool {
        self.max_rate.is_some() || self.max_bytes.is_some()
    }

    pub(crate) fn changes(&self) -> Vec<QuotaChange> {
        self.max_rate.into_iter().chain(self.max_bytes).collect()
    }

    /// Gives a table the limits that the flags name, and returns it.
    pub(crate) async fn apply(&self, client: &Client, name: &str) -> Result<Table, CommandError> {
        let table = super::find(client, name).await?;
        let record = table.change_quota(self.changes()).await?;
        Ok(record.table(table.name()).unwrap_or(table.definition()).clone())
    }

    /// The same for a table that was just created.
    ///
    /// # Errors
    /// Why the limits were not set, with the remark that the table exists.
    pub async fn complete(&self, client: &Client, table: &Table) -> Result<Table, CommandError> {
        if !self.is_given() {
            return Ok(table.clone());
        }
        let limited = self.apply(client, &table.name).await;
        limited.map_err(|error| {
            error.prefixed(&format!("{} is there, but its limits are not set", table.name))
        })
    }
}

/// The limits of a table as the end of a sentence; empty if it has none.
pub(crate) fn suffix(table: &Table) -> String {
    quota_text(table).map(|text| format!("; {text}")).unwrap_or_default()
}

/// A line for each of these tables that has limits, and for each of their prefixes that has.
pub(crate) fn render<'a>(
    tables: impl Iterator<Item = &'a Table>,
    record: &ClusterRecord,
    sizes: &TableSizes,
) -> String {
    let line = |name: &str, quota: Quota, used: Option<u64>| {
        let used = quota.bytes_max.and(used);
        let used = used
            .map(|bytes| format!(", of which {} are used", bytes_text(bytes)))
            .unwrap_or_default();
        let full = if quota.is_full { "; FULL" } else { "" };
        Some(format!("{name}: {}{used}{full}\n", limits_text(quota)?))
    };
    let (mut text, mut prefixes) = (String::new(), BTreeMap::new());
    for table in tables {
        text.extend(line(&table.name, table.own_quota(), sizes.stored_bytes(record, table)));
        prefixes.extend(table.prefix_quotas().iter().cloned());
    }
    for (prefix, quota) in prefixes {
        let used = sizes.bytes_for_quota(record, &prefix);
        text.extend(line(&format!("{prefix} together"), quota, used));
    }
    text
}
