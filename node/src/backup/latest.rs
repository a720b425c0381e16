//! Chooses among backups by their times. One from the future was made while clocks were ahead, and may lack any recent write.

use std::time::{SystemTime, UNIX_EPOCH};

use quoit_backup::{has_come, name_of};
use quoit_cli::note;
use quoit_protocol::backup::ListedBackup;
use quoit_ring::backup::BackupTime;

/// This host's clock.
pub(crate) fn host_time() -> BackupTime {
    BackupTime(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs())
}

/// Says which of these backups are from the future, if any.
pub(crate) fn note_future(times: impl Iterator<Item = BackupTime>, now: BackupTime) {
    let future: Vec<BackupTime> = times.filter(|time| !has_come(*time, now)).collect();
    let (Some(first), Some(last)) = (future.iter().min(), future.iter().max()) else { return };
    let names = match first == last {
        true => name_of(*first),
        false => format!("{} to {}", name_of(*first), name_of(*last)),
    };
    note(&format!(
        "backups from the future are skipped: {names}; it is {} now, so a clock was or is wrong",
        name_of(now)
    ));
}

/// The complete backups whose time has come. Prints a note about those from the future.
pub(super) fn complete<'a>(
    listed: impl Iterator<Item = &'a ListedBackup> + Clone,
    now: BackupTime,
) -> impl Iterator<Item = &'a ListedBackup> {
    note_future(listed.clone().map(|backup| backup.time), now);
    listed.filter(move |backup| backup.shortage.is_none() && has_come(backup.time, now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_incomplete_backups_nor_those_from_the_future_count() {
        let listed = [100, 200, 1_030, 1_031].map(|time| ListedBackup {
            time: BackupTime(time),
            shortage: (time == 200).then(String::new),
            nodes: Vec::new(),
            unusable: Vec::new(),
            files: 0,
            bytes: 0,
        });
        let times = complete(listed.iter(), BackupTime(1_000)).map(|backup| backup.time.0);
        assert_eq!(Vec::from_iter(times), [100, 1_030]);
    }
}
