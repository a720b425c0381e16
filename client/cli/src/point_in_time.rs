//! `quoit restore --at`: has the nodes restore a table to a point in time, and waits for them.

use std::str::FromStr;
use std::time::Duration;

use quoit_admin::{ClusterView, STATUS_PATIENCE, safe_text, stored_name};
use quoit_client::runtime::unless;
use quoit_client::tracking::{TrackingChange, WaitError};
use quoit_client::{Client, NewTable, TableChangeError, WallTime};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::failure::{CommandError, one_line};
use crate::output::Output;
use crate::progress::Lines;
use crate::tables::{find, table_json};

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
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORMS: &str =
            "write a time such as \"10 minutes ago\", \"1h30m ago\", 2027-01-03T09:30:00Z or now";
        let text = Some(text.trim())
            .filter(|it| it.len() <= TEXT_BYTES_MAX)
            .ok_or(FORMS)?
            .to_ascii_lowercase();
        if matches!(text.as_str(), "now" | "latest") {
            return Ok(Self::Latest);
        }
        if let Some(duration) = text.strip_suffix("ago") {
            return humantime::parse_duration(duration.trim()).map(Self::Ago).map_err(|_| FORMS);
        }
        let text = text.strip_suffix(" utc").map_or(text.clone(), |time| format!("{time}z"));
        match OffsetDateTime::parse(&text, &Rfc3339) {
            Ok(time) => {
                let ms = u64::try_from(time.unix_timestamp_nanos() / 1_000_000);
                Ok(Self::At(WallTime(ms.unwrap_or(0))))
            }
            // A guess could be hours off.
            Err(_) if OffsetDateTime::parse(&format!("{text}z"), &Rfc3339).is_ok() => {
                Err("the time has no zone: end it with Z for UTC, or with an offset such as +01:00")
            }
            Err(_) => Err(FORMS),
        }
    }
}

impl PointInTime {
    /// Restores the table `source` into the new table `into`. `now` is the cluster's clock.
    ///
    /// # Errors
    /// The nodes have refused the restore, it has failed, or its end is unknown.
    pub async fn restore(
        self,
        client: &Client,
        (source, into): (&str, &str),
        has_indexes: bool,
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
        let name = stored_name(into);
        let mut table = NewTable::restored(into, find(client, source).await?.definition(), at);
        table
            .tracking
            .retain(|change| has_indexes || !matches!(change, TrackingChange::CreateIndex(_)));
        let record = client.create(table).await.map_err(|error| match error {
            TableChangeError::Exists => CommandError::BadInput(format!(
                "the table {into} exists, and a restore needs a new one: choose another name; `quoit tables` shows a restore that has begun"
            )),
            error => error.into(),
        })?;
        let at = record
            .table(&name)
            .and_then(|it| Some(it.restore.as_ref()?.at.utc_text()))
            .unwrap_or_default();
        let waited = unless(show_progress(client, &name), client.wait_for_restore(&name)).await;
        waited.expect("the progress never ends").map_err(|error| match error {
            WaitError::Withdrawn(reason) => CommandError::NotDone(reason),
            error => CommandError::Unknown(format!(
                "the nodes go on with the restore, but {}",
                one_line(&error)
            )),
        })?;
        let answer = table_json(find(client, into).await?.definition());
        output.tell(
            &answer,
            &format!(
                "the table {into} has the values that {source} had at {at}; they do not expire"
            ),
        )
    }
}

async fn show_progress(client: &Client, table: &str) {
    let mut lines = Lines::delayed();
    loop {
        // A client with a role for its tables only gets no status.
        let (view, _) = ClusterView::ask(client, STATUS_PATIENCE).await;
        let mut jobs = view.jobs().into_iter().map(|(_, job)| job);
        let job = jobs.find(|job| job.job == "restore" && job.table.as_deref() == Some(table));
        let progress = job.map_or("no progress is known yet", |job| match &job.last_error {
            Some(error) if job.keeps_failing => error,
            _ => &job.progress,
        });
        lines.set(&format!("restoring; the nodes go on after Ctrl-C: {}", safe_text(progress)));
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
