//! The parts of `quoit tables` for feeds.

use clap::{Args, ValueEnum};
use quoit_admin::{bytes_text, count_of, duration_text, stored_name};
use quoit_client::tracking::{Awaited, FeedOptions, LaneCount, SweepProgress, TrackingChange};
use quoit_client::{Client, TableSizes};
use quoit_ring::Table;

use crate::duration::TimeToLive;
use crate::failure::{CommandError, one_line};
use crate::progress::Lines;
use crate::render::Grid;

#[derive(Debug, Default, Args)]
pub(super) struct FeedArguments {
    /// Whether the table has a change feed, which `quoit watch` reads. If lost keys stop the feed or an index, `discard` gives
    /// up all events at once, and builds the indexes anew.
    #[arg(long, value_name = "on|off|discard", hide_possible_values = true)]
    feed: Option<Switch>,
    /// How long the feed keeps its events: 1h to 30d [default: 24h].
    #[arg(long, value_name = "DURATION", requires = "feed")]
    retention: Option<TimeToLive>,
    /// The number of lanes, which are published and read in parallel: 1, 2, 4 and so on up to 256. It never changes
    /// [default: 16].
    #[arg(long, value_name = "COUNT", requires = "feed", value_parser = parse_lanes)]
    lanes: Option<LaneCount>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Switch {
    On,
    Off,
    Discard,
}

fn parse_lanes(text: &str) -> Result<LaneCount, String> {
    let count: u16 = text.parse().map_err(|_| "write 1, 2, 4 and so on up to 256")?;
    LaneCount::try_from(count).map_err(|error| error.to_string())
}

impl FeedArguments {
    /// The change of the feed; `None` if the command line names none.
    pub(super) fn change(&self) -> Result<Option<TrackingChange>, CommandError> {
        let mut options = FeedOptions::default();
        options.retention_ms = self.retention.map(TimeToLive::as_millis);
        options.lanes = self.lanes;
        match self.feed {
            None => Ok(None),
            Some(Switch::On) => Ok(Some(TrackingChange::EnableFeed(options))),
            Some(_) if options != FeedOptions::default() => {
                Err(CommandError::BadInput("--retention and --lanes need --feed on".to_owned()))
            }
            Some(Switch::Off) => Ok(Some(TrackingChange::DisableFeed)),
            Some(Switch::Discard) => Ok(Some(TrackingChange::DiscardEvents)),
        }
    }
}

/// Turns the feed or the point-in-time recovery of a table on or off, and waits until the change is complete.
pub(super) async fn alter(
    client: &Client,
    name: &str,
    changes: Vec<TrackingChange>,
) -> Result<(), CommandError> {
    let name = stored_name(name);
    client.change_tracking(&name, changes.clone()).await?;
    for change in changes {
        let (awaited, part) = match change {
            TrackingChange::DisableHistory => continue,
            TrackingChange::EnableHistory { .. } => (Awaited::History, "point-in-time recovery"),
            TrackingChange::DisableFeed | TrackingChange::DiscardEvents => {
                (Awaited::EndOfFeed, "the feed")
            }
            _ => (Awaited::Feed, "the feed"),
        };
        let mut lines = Lines::delayed();
        let show = |SweepProgress { phase, permille, .. }| {
            let done = match permille {
                Some(permille) => format!("{} %", permille / 10),
                None => "all replicas of the table must be up".to_owned(),
            };
            lines.set(&format!("{part} is {phase}: {done}; the nodes go on after Ctrl-C"));
        };
        client.wait_for(&name, awaited, show).await.map_err(|error| {
            CommandError::Unknown(format!(
                "the table was altered, but {}; list the tables to see the phase of {part}",
                one_line(&error)
            ))
        })?;
    }
    Ok(())
}

/// The feed of a table, for a message; `None` if it has none.
pub(super) fn feed_text(table: &Table) -> Option<String> {
    let (feed, lanes) = (table.feed()?, table.tracking.as_ref()?.lanes.get());
    let (lanes, retention) = (count_of(lanes.into(), "lane"), duration_text(feed.retention_ms));
    Some(format!("the feed is {}, has {lanes}, and keeps events for {retention}", feed.phase))
}

/// The feeds and indexes of tables as a table of their own, after an empty line; empty if no table has any.
pub(super) fn render(tables: &[Table], sizes: &TableSizes) -> String {
    let is_shown = |table: &&Table| table.feed().is_some() || !table.indexes().is_empty();
    if !tables.iter().any(|table| is_shown(&table)) {
        return String::new();
    }
    let mut grid = Grid::new(&["TABLE", "FEED", "LANES", "RETENTION", "BYTES", "INDEXES"], &[2, 4]);
    for table in tables.iter().filter(is_shown) {
        let indexes = table.indexes().iter();
        let indexes: Vec<String> =
            indexes.map(|index| format!("{} ({})", index.definition.name, index.phase)).collect();
        let cells = [
            Some(table.name.clone()),
            table.feed().map(|feed| feed.phase.to_string()),
            table.tracking.as_ref().map(|tracking| tracking.lanes.get().to_string()),
            table.feed().map(|feed| duration_text(feed.retention_ms)),
            sizes.of_tracking(table).map(|size| bytes_text(size.bytes() - size.history_bytes)),
            Some(indexes.join(", ")).filter(|text| !text.is_empty()),
        ];
        grid.row(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
    }
    format!("\n{}", grid.render())
}
