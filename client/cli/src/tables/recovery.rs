//! The parts of `quoit tables` for point-in-time recovery.

use clap::Args;
use quoit_admin::{bytes_text, duration_text, safe_text};
use quoit_client::TableSizes;
use quoit_client::tracking::TrackingChange;
use quoit_ring::{Table, WallTime};

use crate::clock::{now_ms, utc_text};
use crate::duration::TimeToLive;
use crate::render::Grid;

#[derive(Debug, Default, Args)]
pub(super) struct RecoveryArguments {
    /// How far back `quoit restore --at` can go: 1h to 35d. `off` deletes the table's history. Only for register tables.
    #[arg(long, value_name = "DURATION|off", value_parser = parse_recovery)]
    recovery: Option<TrackingChange>,
}

fn parse_recovery(text: &str) -> Result<TrackingChange, String> {
    if matches!(text, "off" | "none") {
        return Ok(TrackingChange::DisableHistory);
    }
    let period: TimeToLive =
        text.parse().map_err(|_| "write a period from 1h to 35d, such as 7d, or off")?;
    Ok(TrackingChange::EnableHistory { period_ms: period.as_millis(), lanes: None })
}

impl RecoveryArguments {
    /// The change; `None` if the command line names none.
    pub(super) fn change(&self) -> Option<TrackingChange> {
        self.recovery.clone()
    }
}

/// The point-in-time recovery of a table, for a message; `None` if it is off.
pub(super) fn recovery_text(table: &Table) -> Option<String> {
    let history = table.history()?;
    Some(format!(
        "point-in-time recovery is {}, for {}",
        history.phase,
        duration_text(history.period_ms)
    ))
}

/// The windows of tables as a table of their own, after an empty line, and a line for each restore that is not done.
pub(super) fn render(tables: &[Table], sizes: &TableSizes) -> String {
    let mut grid = Grid::new(&["TABLE", "RECOVERY", "PERIOD", "EARLIEST TIME", "BYTES"], &[4]);
    let histories =
        Vec::from_iter(tables.iter().filter_map(|table| Some((table, table.history()?))));
    for (table, history) in &histories {
        // The text has whole seconds, and must name a time within the window.
        let earliest = history.window(WallTime(now_ms())).map(|it| utc_text(it.earliest.0 + 999));
        grid.row([
            table.name.clone(),
            history.phase.to_string(),
            duration_text(history.period_ms),
            earliest.unwrap_or_else(|| "-".to_owned()),
            sizes.get(history.id).map_or_else(|| "-".to_owned(), |size| bytes_text(size.bytes)),
        ]);
    }
    let mut text =
        if histories.is_empty() { String::new() } else { format!("\n{}", grid.render()) };
    for refusal in tables.iter().filter_map(Table::refusal_while_restored) {
        text += &format!("\n{}\n", safe_text(&refusal));
    }
    text
}
