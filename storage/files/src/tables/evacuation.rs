//! The state of evacuations, which empty blob files that are damaged or have many dead values. [`blobs_to_evacuate`] chooses
//! them. Nothing here is saved: after a restart, a file that is partly evacuated has even more dead values.
//!
//! No other compaction reads a blob file, so damage in a blob file never makes writers wait. A damaged file must still go,
//! because its checksum spoils every snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use lsm_tree::InternalValue;
use lsm_tree::table::filter::standard_bloom::Builder;
use quoit_storage::compaction::{EvacuationOutlook, blobs_to_evacuate, blobs_to_join, due_blobs};
use quoit_storage::engine::Room;
use quoit_storage::file_list::Pointer;
use xxhash_rust::xxh3::xxh3_64;

use super::Tables;
use super::blobs::{BlobFile, BlobFiles, pointer_of};
use super::budget::LinkedBlob;
use super::files::Files;
use super::guard::says_damage;
use super::pinned::Reach;

/// How often the choice is repeated while the list stays the same. The free space may have changed.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);
/// Pause of all evacuations after a failure.
const FAILURE_PAUSE: Duration = Duration::from_secs(60);
/// How long a blob file is left out after the disk could not read it.
const UNREADABLE_PAUSE: Duration = Duration::from_secs(600);
/// Time in which all blob files are verified as a whole.
const VERIFY_PERIOD: Duration = Duration::from_secs(7 * 24 * 3_600);
/// Longest pause between the verifications of two files.
const VERIFY_PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// Space is scarce if the free space is less than the size of the files divided by this.
const SCARCE_DIVISOR: u64 = 2;

/// The evacuations of all threads.
pub(super) struct Evacuations(Mutex<State>);

#[derive(Default)]
struct State {
    /// The blob files of the running evacuation.
    chosen: BTreeSet<u64>,
    damaged: BTreeSet<u64>,
    /// The blob files that the disk could not read, and when.
    unreadable: BTreeMap<u64, Instant>,
    /// The number of changes of the list and of the linked blob files at the last choice, and its time.
    looked: Option<(u64, Instant)>,
    failed: Option<Instant>,
    /// When the pause before the next verification began.
    verified_at: Option<Instant>,
    /// The number of the last blob file that was verified.
    verified: Option<u64>,
}

impl Evacuations {
    /// Begins with the blob files that an open has found.
    pub(super) fn of(blobs: &BlobFiles) -> Self {
        let damaged = blobs.iter().filter(|(_, it)| !it.seems_whole()).map(|(number, _)| *number);
        Self(Mutex::new(State { damaged: damaged.collect(), ..State::default() }))
    }

    pub(super) fn note_damage(&self, number: u64) {
        let mut state = self.state();
        if state.damaged.insert(number) {
            state.looked = None;
        }
    }

    /// Ends the running evacuation, because a job has failed or finds no room.
    pub(super) fn give_up(&self) {
        let mut state = self.state();
        state.chosen.clear();
        state.failed = Some(Instant::now());
    }

    #[cfg(test)]
    pub(super) fn end_pause(&self) {
        let mut state = self.state();
        (state.failed, state.looked) = (None, None);
    }

    /// Reads a value in order to copy it; `None` if its bytes are wrong or gone. An error of the disk may pass, so it fails the
    /// job instead. If such an error stays, the file goes once the store has written the value again.
    pub(super) fn read(&self, blob: &BlobFile, pointer: &Pointer) -> io::Result<Option<Vec<u8>>> {
        blob.read(pointer).map(Some).or_else(|error| {
            use ErrorKind::{InvalidData, NotFound, UnexpectedEof};
            if matches!(error.kind(), InvalidData | NotFound | UnexpectedEof) {
                tracing::error!(
                    file = pointer.number, %error,
                    "a value in a blob file is lost; its key is rebuilt from the other replicas, if it has any"
                );
                return Ok(None);
            }
            self.state().unreadable.insert(pointer.number, Instant::now());
            Err(error)
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tables {
    /// Whether a blob file is known to be damaged, and is not evacuated yet.
    pub(super) fn has_damaged_blobs(&self) -> bool {
        let (mut state, files) = (self.evacuations.state(), self.views.files());
        state.damaged.retain(|number| files.blobs.contains_key(number));
        !state.damaged.is_empty()
    }

    /// Verifies one blob file if that is due. The scrub reads only live values, but damage in a dead one spoils snapshots too.
    pub(super) fn verify_blob_if_due(&self) {
        let Some(pause) = VERIFY_PERIOD.checked_div(self.views.files().blobs.len() as u32) else {
            return;
        };
        let mut state = self.evacuations.state();
        if state.verified_at.get_or_insert_with(Instant::now).elapsed()
            >= pause.min(VERIFY_PAUSE_MAX)
        {
            state.verified_at = None;
            drop(state);
            self.verify_next_blob();
        }
    }

    pub(super) fn verify_next_blob(&self) {
        let (files, mut state) = (self.views.files(), self.evacuations.state());
        let next = match state.verified {
            // Downwards, so that new files cannot keep the old ones waiting.
            Some(last) => files.blobs.range(..last).next_back().or(files.blobs.last_key_value()),
            // Anywhere, so that a node that often restarts does not always verify the same files.
            None => {
                let random = xxh3_64(&files.list.generation.to_le_bytes()) as usize;
                files.blobs.iter().nth(random % files.blobs.len().max(1))
            }
        };
        let Some((number, blob)) = next.map(|(number, blob)| (*number, blob.clone())) else {
            return;
        };
        state.verified = Some(number);
        drop((state, files));
        if !blob.is_intact().unwrap_or_else(|error| !says_damage(&error)) {
            tracing::warn!(file = number, "a blob file is damaged; copying its intact values");
            self.note_damaged_blob(number);
        }
    }

    /// The numbers of the blob files that are being evacuated. If there are none, begins the next evacuation that is due.
    pub(super) fn continue_evacuation(&self, files: &Files) -> BTreeSet<u64> {
        let mut state = self.evacuations.state();
        let generation = files.list.generation + self.space.account.linked_changes();
        state.chosen.retain(|number| files.blobs.contains_key(number));
        let rests = state.failed.is_some_and(|at| at.elapsed() < FAILURE_PAUSE)
            || state
                .looked
                .is_some_and(|(of, at)| of == generation && at.elapsed() < LOOK_INTERVAL);
        if state.chosen.is_empty() && !rests {
            state.looked = Some((generation, Instant::now()));
            state.unreadable.retain(|_, at| at.elapsed() < UNREADABLE_PAUSE);
            state.chosen = self.choose_blobs(files, &state);
        }
        state.chosen.clone()
    }

    fn choose_blobs(&self, files: &Files, state: &State) -> BTreeSet<u64> {
        let balance = self.balance();
        let unreadable = state.unreadable.keys().copied().collect();
        // The shards divide the surplus. Without one, the reserve has room for one blob file.
        let share_bytes = balance.surplus_bytes() / 2 / balance.shards;
        let largest = files.list.blobs().values().map(|blob| blob.bytes).max().unwrap_or(0);
        let outlook = EvacuationOutlook {
            job_bytes: self.options.limits().job_bytes,
            room_bytes: share_bytes.max(largest.min(balance.job_room_bytes() / 4 * 3)),
            is_space_scarce: self.is_short_of_space(&balance)
                || balance.free_bytes < balance.needs.stored / SCARCE_DIVISOR,
            is_disk_full: balance.room() != Room::Ample,
            damaged: &state.damaged,
            postponed: &unreadable,
        };
        let if_linked =
            |number| fs::metadata(self.paths.table(number)).ok().filter(|it| it.nlink() > 1);
        let due = outlook.is_space_scarce.then(|| due_blobs(&files.list, &outlook));
        let linked = due.into_iter().flatten().filter_map(|(number, live_bytes)| {
            let found = if_linked(number)?;
            Some(LinkedBlob {
                number,
                inode: found.ino(),
                links: found.nlink(),
                bytes: found.len(),
                live_bytes,
            })
        });
        let waiting = self.space.account.waiting_blobs(linked.collect(), outlook.room_bytes);
        let postponed = &(&waiting - &state.damaged) | &unreadable;
        let outlook = EvacuationOutlook { postponed: &postponed, ..outlook };
        let chosen = blobs_to_evacuate(&files.list, &outlook);
        if !chosen.is_empty() || outlook.is_space_scarce {
            return chosen;
        }
        // A join would double the space of files that a snapshot has.
        let joined = blobs_to_join(&files.list, &outlook, self.options.file_bytes);
        if joined.iter().any(|number| if_linked(*number).is_some()) { chosen } else { joined }
    }

    /// Whether an entry points into one of these blob files, and a newer run has replaced or removed it. Memtables do not count,
    /// because the files must hold a prefix of the log.
    pub(super) fn is_outdated_pointer(&self, entry: &InternalValue, blobs: &BlobFiles) -> bool {
        pointer_of(entry).is_some_and(|pointer| blobs.contains_key(&pointer.number))
            && self.is_outdated(entry)
    }

    /// Whether a newer run has replaced or removed an entry.
    pub(super) fn is_outdated(&self, entry: &InternalValue) -> bool {
        let key = (&*entry.key.user_key, Builder::get_hash(&entry.key.user_key));
        let newest = self.views.files().find(key, &self.blocks, Reach::Disk);
        matches!(newest, Ok(Some(newest)) if newest.key.seqno > entry.key.seqno)
    }
}
