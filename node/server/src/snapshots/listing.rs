//! The entries in a node's list of snapshots.

use quoit_protocol::snapshot::{SnapshotInfo, SnapshotState};
use quoit_storage_files::snapshot::Listed;

use super::{Attempt, AttemptOutcome, LACKS_HOLD};

/// The entry of a snapshot of which only the name is known.
pub(super) fn nothing(name: String) -> SnapshotInfo {
    let state = SnapshotState::Making;
    SnapshotInfo { name, state, made_ms: 0, took_ms: 0, files: 0, bytes: 0, own_bytes: 0 }
}

pub(super) fn info(listed: Listed, last: Option<&Attempt>) -> SnapshotInfo {
    let took_ms = match last {
        Some(Attempt { name, outcome: AttemptOutcome::Done { took_ms } })
            if *name == listed.name =>
        {
            *took_ms
        }
        _ => 0,
    };
    let nothing = nothing(listed.name.to_string());
    match listed.manifest {
        Ok(manifest) => SnapshotInfo {
            state: match manifest.lacks_hold() {
                // Clients of all releases report this state with its reason, and do not count the part.
                true => SnapshotState::Damaged(LACKS_HOLD.to_owned()),
                false => SnapshotState::Whole,
            },
            made_ms: manifest.made_ms,
            took_ms,
            files: u32::try_from(manifest.files.len()).unwrap_or(u32::MAX),
            bytes: manifest.bytes(),
            own_bytes: listed.own_bytes,
            ..nothing
        },
        Err(reason) => SnapshotInfo { state: SnapshotState::Damaged(reason), ..nothing },
    }
}
