//! `quoit restore --at`: has the nodes restore a table to a point in time, and waits for them.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::time::Duration;

use quoit_admin::{
    ClusterView, ParseDurationError, STATUS_PATIENCE, parse_duration, safe_text, stored_name,
};
use quoit_client::runtime::unless;
use quoit_client::tracking::{ReplacingError, TrackingChange, WaitError, interim_name};
use quoit_client::{Client, NewTable, TableChangeError, WallTime};
use quoit_ring::Table;
use quoit_ring::tracking::Phase;
use serde_json::json;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::consent::Consent;
use crate::failure::{CommandError, one_line};
use crate::output::Output;
use crate::progress::Lines;
use crate::tables::names::check_protection;
use crate::tables::{find, losses, table_json};

/// Pause between two looks at the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum length of a written time.
const TEXT_BYTES_MAX: usize = 100;

/// A point in time, as a user writes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointInTime {
    /// `now`: the latest possible time.
    Latest,
    /// `10 minutes ago`
    Ago(Duration),
    /// `2027-01-03T09:30:00Z`
    At(WallTime),
}

impl FromStr for PointInTime {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORMS: &str =
            "write a time such as \"10 minutes ago\", \"1h30m ago\", 2027-01-03T09:30:00Z or now";
        let written = Some(text.trim()).filter(|it| it.len() <= TEXT_BYTES_MAX).ok_or(FORMS)?;
        let text = written.to_ascii_lowercase();
        if matches!(text.as_str(), "now" | "latest") {
            return Ok(Self::Latest);
        }
        if let Some(duration) = text.strip_suffix("ago") {
            // The duration keeps its case, so that `M` is refused.
            return match parse_duration(&written[..duration.len()]) {
                Ok(duration) => Ok(Self::Ago(duration)),
                Err(ParseDurationError::Form) => Err(FORMS.into()),
                Err(error) => Err(error.to_string()),
            };
        }
        let text = text.strip_suffix(" utc").map_or(text.clone(), |time| format!("{time}z"));
        match OffsetDateTime::parse(&text, &Rfc3339) {
            Ok(time) => {
                let ms = u64::try_from(time.unix_timestamp_nanos() / 1_000_000);
                Ok(Self::At(WallTime(ms.unwrap_or(0))))
            }
            // A guess could be hours off.
            Err(_) if OffsetDateTime::parse(&format!("{text}z"), &Rfc3339).is_ok() => {
                Err("the time has no zone: end it with Z for UTC, or with an offset such as +01:00"
                    .into())
            }
            Err(_) => Err(FORMS.into()),
        }
    }
}

/// What `quoit restore --at` is to do.
#[derive(Debug, Clone, Copy)]
pub struct PastTables<'a> {
    /// The tables; none for all that have point-in-time recovery.
    pub tables: &'a [String],
    /// The name of a new table for the only source; `None` for a restore in place.
    pub into: Option<&'a str>,
    /// Whether the user has chosen to replace tables that exist.
    pub replaces: bool,
    /// Whether the user has agreed to that already.
    pub consent: Consent,
    /// Whether a new table gets the indexes of its source.
    pub has_indexes: bool,
}

impl PointInTime {
    /// Restores tables to this time. `now` is the cluster's clock.
    ///
    /// # Errors
    /// The nodes have refused the restore, it has failed, or its end is unknown.
    pub async fn restore(
        self,
        client: &Client,
        wanted: PastTables<'_>,
        now: WallTime,
        output: Output,
    ) -> Result<(), CommandError> {
        let at = match self {
            Self::Latest => None,
            Self::Ago(time) => Some(WallTime(
                u64::try_from(time.as_millis()).map_or(0, |ms| now.0.saturating_sub(ms)),
            )),
            Self::At(at) => Some(at),
        };
        let sources = sources(client, wanted.tables, at).await?;
        match (wanted.into, sources.as_slice()) {
            (Some(into), [source]) => {
                restore_into(client, source, at, into, wanted.has_indexes, output).await
            }
            (Some(_), _) => Err(CommandError::BadInput("--into needs one --table".to_owned())),
            (None, _) if !wanted.has_indexes => Err(CommandError::BadInput(
                "a table that is restored in place keeps its feed and its indexes: leave out --untracked, or use --into".to_owned(),
            )),
            (None, _) => restore_in_place(client, &sources, at, wanted, output).await,
        }
    }
}

/// The tables that had these names at a time. Without names: all that can be restored.
async fn sources(
    client: &Client,
    names: &[String],
    at: Option<WallTime>,
) -> Result<Vec<Table>, CommandError> {
    if names.is_empty() {
        return all_sources(client, at).await;
    }
    let mut sources = Vec::new();
    for name in BTreeSet::from_iter(names) {
        sources.push(match client.table_at(name, at).await? {
            Some(table) => table,
            // The table may be very new. Otherwise this gives the usual error.
            None => find(client, name).await?.definition().clone(),
        });
    }
    Ok(sources)
}

/// For each name, the table whose history reaches back to a time. A dropped table has had the name before the present one.
async fn all_sources(client: &Client, at: Option<WallTime>) -> Result<Vec<Table>, CommandError> {
    let (record, mut dropped) = (client.refresh_record().await?, client.dropped_tables().await?);
    dropped.retain(|table| at.is_some() && at < table.dropped);
    dropped.sort_by_key(|table| table.dropped);
    let mut sources = BTreeMap::new();
    for table in dropped.iter().chain(&record.tables).filter(|it| obstacle(it, at).is_none()) {
        sources.entry(table.role_name()).or_insert_with(|| table.clone());
    }
    if sources.is_empty() {
        let text = "no table had point-in-time recovery at that time: `quoit tables` shows the earliest times; or restore a snapshot or a backup";
        return Err(CommandError::BadInput(text.to_owned()));
    }
    Ok(sources.into_values().collect())
}

/// Why a restore of all tables passes over this one. A time that has left the table's window is no reason: the nodes refuse it.
fn obstacle(table: &Table, at: Option<WallTime>) -> Option<&'static str> {
    let Some(history) = table.history() else { return Some("it has no point-in-time recovery") };
    let is_later = history.phase != Phase::Active || at.is_some_and(|at| at < history.since);
    is_later.then_some("its history begins after that time")
}

async fn restore_into(
    client: &Client,
    source: &Table,
    at: Option<WallTime>,
    into: &str,
    has_indexes: bool,
    output: Output,
) -> Result<(), CommandError> {
    let name = stored_name(into);
    let mut table = NewTable::restored(into, source, at);
    table
        .tracking
        .retain(|change| has_indexes || !matches!(change, TrackingChange::CreateIndex(_)));
    client.create(table).await.map_err(|error| match error {
        TableChangeError::Exists => CommandError::BadInput(format!(
            "the table {into} exists, and --into needs a new one: choose another name; `quoit tables` shows a restore that has begun"
        )),
        error => error.into(),
    })?;
    let progress =
        show_progress(client, std::slice::from_ref(&name), "the nodes go on after Ctrl-C");
    let waited = unless(progress, client.wait_for_restore(&name)).await;
    waited.expect("the progress never ends").map_err(|error| match error {
        WaitError::Withdrawn(reason) => CommandError::NotDone(reason),
        error => CommandError::Unknown(format!(
            "the nodes go on with the restore, but {}",
            one_line(&error)
        )),
    })?;
    let table = find(client, into).await?;
    let (source, at) = (source.full_name(), time_of(table.definition()));
    let text = format!("the table {into} has the values that {source} had at {at}");
    output.tell(&table_json(table.definition()), &text)
}

async fn restore_in_place(
    client: &Client,
    sources: &[Table],
    at: Option<WallTime>,
    wanted: PastTables<'_>,
    output: Output,
) -> Result<(), CommandError> {
    let record = client.record();
    let holders = Vec::from_iter(sources.iter().filter_map(|it| record.table(it.role_name())));
    if let Some(holder) = holders.first().filter(|_| !wanted.replaces) {
        return Err(CommandError::BadInput(format!(
            "nothing was changed: the table {} exists: add --replace, or restore it beside that one with --into NAME",
            holder.full_name()
        )));
    }
    let filled = Vec::from_iter(sources.iter().map(|source| interim_name(source.role_name())));
    // A user who names no table expects all to go back, and must learn which do not.
    let is_left = |table: &&Table| {
        wanted.tables.is_empty() && !holders.contains(table) && !filled.contains(&table.name)
    };
    let left = record.tables.iter().filter(is_left);
    let left = Vec::from_iter(left.filter_map(|it| Some((it.full_name(), obstacle(it, at)?))));
    let remarks =
        left.iter().map(|(name, why)| format!("the table {name} is left as it is, because {why}"));
    if !holders.is_empty() {
        holders.iter().try_for_each(|holder| check_protection(holder))?;
        let losses = holders.iter().map(|holder| losses::of_replacement(holder));
        let losses = Vec::from_iter(losses.chain(remarks.clone()));
        let loss = format!("the restore replaces what is there: {}", losses.join("; "));
        wanted.consent.require(client, &loss, "restore")?;
    }
    let progress = show_progress(client, &filled, "the tables change only at the end");
    let restored = unless(progress, client.restore_in_place(sources, at)).await;
    let record = restored.expect("the progress never ends").map_err(|error| match error {
        ReplacingError::Begin(error) if !error.is_unknown() => error.into(),
        ReplacingError::Exchange(error) => error.into(),
        error => CommandError::NotDone(format!("no table was changed: {}", one_line(&error))),
    })?;
    let tables = Vec::from_iter(sources.iter().filter_map(|it| record.table(it.role_name())));
    let lines = tables.iter().map(|table| {
        format!("the table {} has the values that it had at {}", table.full_name(), time_of(table))
    });
    let answer = json!({
        "tables": Vec::from_iter(tables.iter().map(|it| table_json(it))),
        "left": Vec::from_iter(left.iter().map(|(name, why)| json!({ "table": name, "reason": why }))),
    });
    output.tell(&answer, &Vec::from_iter(lines.chain(remarks)).join("\n"))
}

/// The time to which a table was restored.
fn time_of(table: &Table) -> String {
    table.restore.as_ref().map(|restore| restore.at.utc_text()).unwrap_or_default()
}

async fn show_progress(client: &Client, tables: &[String], remark: &str) {
    let mut lines = Lines::delayed();
    loop {
        // A client with a role for its tables only gets no status.
        let (view, _) = ClusterView::ask(client, STATUS_PATIENCE).await;
        let mut jobs = view.jobs().into_iter().map(|(_, job)| job);
        let job = jobs.find(|job| {
            job.job == "restore" && job.table.as_ref().is_some_and(|it| tables.contains(it))
        });
        let progress = job.map_or("no progress is known yet", |job| match &job.last_error {
            Some(error) if job.keeps_failing => error,
            _ => &job.progress,
        });
        lines.set(&format!("restoring; {remark}: {}", safe_text(progress)));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_time_is_read_as_people_and_programs_write_it() {
        let at = PointInTime::At(WallTime(1_798_968_600_000));
        let ago = |seconds| PointInTime::Ago(Duration::from_secs(seconds));
        for (text, time) in [
            ("10 minutes ago", ago(600)),
            ("1 Hour 30 min ago", ago(5_400)),
            (" 2d ago ", ago(172_800)),
            ("now", PointInTime::Latest),
            ("2027-01-03T09:30:00Z", at),
            ("2027-01-03 09:30:00Z", at),
            ("2027-01-03 09:30:00 UTC", at),
            ("2027-01-03T10:30:00.000+01:00", at),
        ] {
            assert_eq!(text.parse(), Ok(time), "{text}");
        }
        assert!("2027-01-03 09:30:00".parse::<PointInTime>().unwrap_err().contains("no zone"));
        assert!("10M ago".parse::<PointInTime>().unwrap_err().contains("minutes or months"));
        for text in
            ["", "ago", "10 ago", "10 minutes", "yesterday", "-5m ago", "2027-02-30T00:00:00Z"]
        {
            assert!(text.parse::<PointInTime>().unwrap_err().contains("such as"), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_time_that_an_error_names_is_read_back(ms in 0_u64..200_000_000_000_000) {
            prop_assert_eq!(WallTime(ms).utc_text().parse(), Ok(PointInTime::At(WallTime(ms))));
        }

        #[test]
        fn no_text_causes_a_panic(text in "[0-9a-z:+. -]{0,40}( ago|Z)?") {
            crate::decoding::points_in_time(text.as_bytes());
        }
    }
}
