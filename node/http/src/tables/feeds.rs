//! The option `feed` of a table.

use quoit_client::tracking::{Feed, FeedOptions, LaneCount, TrackingChange, TrackingError};
use serde::Deserialize;
use serde_json::Value as Json;

use super::{invalid, normalize_numbers, null_of, take_option};
use crate::problem::Problem;

/// The settings of a feed that is turned on.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FeedJson {
    retention_ms: Option<u64>,
    lanes: Option<LaneCount>,
}

/// Removes `feed` from the options of a table, and returns its change; `None` if the options lack it.
pub(super) fn take(options: &mut Json) -> Result<Option<TrackingChange>, Problem> {
    let Some(mut feed) = take_option(options, "feed") else { return Ok(None) };
    normalize_numbers(&mut feed);
    let wrong = |reason: &dyn std::fmt::Display| invalid(format!("feed is wrong: {reason}"));
    let given = match feed {
        Json::Bool(false) => return Ok(Some(TrackingChange::DisableFeed)),
        Json::Bool(true) => FeedJson { retention_ms: None, lanes: None },
        Json::Object(_) if null_of(&feed).is_none() => {
            serde_json::from_value(feed).map_err(|error| wrong(&error))?
        }
        _ => {
            return Err(wrong(
                &"write true, false, or an object with numbers in retention_ms and lanes",
            ));
        }
    };
    let retentions = Feed::RETENTION_MS_MIN..=Feed::RETENTION_MS_MAX;
    if given.retention_ms.is_some_and(|it| !retentions.contains(&it)) {
        return Err(wrong(&TrackingError::Retention));
    }
    let mut options = FeedOptions::default();
    (options.retention_ms, options.lanes) = (given.retention_ms, given.lanes);
    Ok(Some(TrackingChange::EnableFeed(options)))
}
