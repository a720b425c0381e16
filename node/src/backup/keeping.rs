//! Guards the backups in a bucket against a mistyped `--keep`, by which the nodes would delete them within seconds.

use quoit_backup::name_of;
use quoit_ring::backup::{BackupPolicy, BackupTime};

use super::period_text;

/// What a new policy costs, if the operator has to confirm it. `times` are the backups at its destination, ascending.
pub(super) fn loss(
    present: Option<&BackupPolicy>,
    new: &BackupPolicy,
    times: &[BackupTime],
    now: BackupTime,
) -> Option<String> {
    let going = &times[..times.partition_point(|time| now.since(*time) > new.keep_seconds)];
    let keep = period_text(new.keep_seconds);
    let change = match present {
        Some(it) if new.keep_seconds < it.keep_seconds => {
            format!("--keep {keep} is shorter than the present {}", period_text(it.keep_seconds))
        }
        Some(it) if it.destination == new.destination => return None,
        _ if going.is_empty() => return None,
        // After a stop, or at a former destination, nobody knows for how long the backups were to be kept.
        _ => format!("--keep {keep} also holds for the earlier backups in {}", new.destination),
    };
    Some(match (going.first(), going.last()) {
        (Some(first), Some(last)) => format!(
            "{change}: {} of {} backups would be deleted for good, from {} to {}",
            going.len(),
            times.len(),
            name_of(*first),
            name_of(*last)
        ),
        _ => format!("{change}: no backup is that old yet, but each would be deleted at that age"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_time_needs_confirmation_and_so_do_old_backups_without_a_schedule() {
        let policy = |to: &str, keep_seconds| BackupPolicy {
            destination: to.parse().expect("a destination"),
            interval_seconds: 100,
            keep_seconds,
        };
        let (here, elsewhere) = (policy("s3://here", 600), policy("s3://elsewhere", 600));
        let lost = |present, keep| {
            let times = [100, 500, 900].map(BackupTime);
            loss(present, &policy("s3://here", keep), &times, BackupTime(1_000)).unwrap_or_default()
        };
        assert!(lost(Some(&here), 180).contains("2 of 3 backups"));
        assert!(lost(Some(&elsewhere), 600).contains("1 of 3 backups"));
        assert!(lost(None, 600).contains("1 of 3 backups"));
        assert_eq!([lost(Some(&here), 600), lost(Some(&here), 700), lost(None, 900)], [""; 3]);
    }
}
