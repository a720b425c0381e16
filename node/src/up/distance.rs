//! `--distance`: a delay between the datacenters of a cluster on one host, so that people can see what consistency
//! levels cost.

use std::time::Duration;

use super::UpError;
use crate::config::DISTANCE_MS_MAX;

/// Passes the distance to a node. It is not in the nodes' configurations, so that it may differ at each start.
const VARIABLE: &str = "QUOIT_NODE_DISTANCE_MS";

/// Parses the value of `--distance`, such as `40ms` or `1s`.
///
/// # Errors
/// A text for people that says what to write.
pub(super) fn parse_distance(text: &str) -> Result<Duration, String> {
    quoit_admin::parse_duration(text)
        .ok()
        .filter(is_allowed)
        .ok_or_else(|| format!("write milliseconds from 0ms to {DISTANCE_MS_MAX}ms, such as 40ms"))
}

/// Refuses a distance that is out of range, or that would have no effect.
pub(super) fn check(distance: Option<Duration>, datacenters: u16) -> Result<(), UpError> {
    let Some(distance) = distance else { return Ok(()) };
    if !is_allowed(&distance) {
        let text = format!("a distance of {distance:?}: choose at most {DISTANCE_MS_MAX}ms");
        return Err(UpError::Option(text));
    }
    if datacenters == 1 {
        let text = "--distance is the time between datacenters, and this cluster has only one: make a cluster with \
                    --datacenters, or leave --distance out";
        return Err(UpError::Option(text.to_owned()));
    }
    Ok(())
}

fn is_allowed(distance: &Duration) -> bool {
    *distance <= Duration::from_millis(DISTANCE_MS_MAX.into())
}

/// The environment variable that passes the distance to a node, and its value.
pub(super) fn variable(distance: Duration) -> (&'static str, String) {
    (VARIABLE, distance.as_millis().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distance_has_a_unit() {
        assert_eq!(parse_distance("40ms"), Ok(Duration::from_millis(40)));
        assert_eq!(parse_distance("2s"), Ok(Duration::from_secs(2)));
        for wrong in ["40", "-1ms", "2001ms", "99999999999999999999s", "ms", ""] {
            assert!(parse_distance(wrong).is_err(), "{wrong:?}");
        }
    }
}
