//! What a mirror reports.

use quoit_cli::CommandError;
use quoit_items::Item;
use serde::Serialize;

/// Receives the reports of a mirror. Texts may come from servers, and are not yet safe for a terminal.
pub trait Observer {
    /// A message for people.
    fn note(&self, text: &str);

    /// The state of the work: every second, and at its end.
    fn progress(&self, progress: &Progress);

    /// A key that `--verify` has found.
    ///
    /// # Errors
    /// If the key cannot be shown. The comparison stops then.
    fn difference(&self, difference: Difference, key: &Item) -> Result<(), CommandError>;
}

/// The state of a mirror or of a comparison. The counts of a mirror include its earlier runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Progress {
    /// The present step.
    pub phase: Phase,
    /// Number of items of the source that were copied or compared.
    pub scanned: u64,
    /// Number of items that the source's description named at the start. It may be hours old.
    pub items_estimate: Option<u64>,
    /// Number of items that `--overwrite` has deleted.
    pub removed: u64,
    /// Number of records of the stream that were applied.
    pub changes: u64,
    /// Number of keys that the latest comparison has found.
    pub differences: u64,
    /// How far the target is behind, in seconds. It is 0 only if no shard has had a record for `--settle`, and `None` while
    /// it is unknown.
    pub lag_s: Option<u64>,
    /// The side whose calls were recently repeated, and the reason.
    pub waiting_for: Option<String>,
    /// Once the mirror has caught up: the time from which the records of the target's stream are those of other writers, in seconds
    /// since 1970. `None` if the target has no stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumers_begin_s: Option<u64>,
}

/// The steps of a mirror in their order, and then those of a comparison.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The tables are checked or created, and the positions in the stream are taken.
    #[default]
    Preparing,
    /// The items of the source are copied.
    Copying,
    /// The items that only the target has are deleted.
    Sweeping,
    /// The stream is applied.
    Following,
    /// `--until-caught-up` has reached its end.
    CaughtUp,
    /// The tables are compared, also before [`Phase::CaughtUp`].
    Verifying,
    /// The comparison is complete.
    Verified,
}

/// How the tables differ in one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    /// Only the source has the item.
    Missing,
    /// Only the target has the item.
    Extra,
    /// The two items are not equal.
    Different,
}
