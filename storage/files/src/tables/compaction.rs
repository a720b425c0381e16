//! Running compactions. [`quoit_storage::compaction`] chooses them.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use lsm_tree::{CompressionType, Table};
use quoit_storage::compaction::{
    Chosen, Outlook, choose_among, evacuation, has_reclaimable, separation, space_to_finish,
};
use quoit_storage::engine::{EngineError, Room};
use quoit_storage::file_list::{FamilyId, FileList};

use super::blobs::{BlobFiles, BlobWriter};
use super::commit::Memtables;
use super::failure::{Failure, caught};
use super::files::Files;
use super::masks::Watch;
use super::merge::{Inputs, read_through};
use super::output::{Output, Written};
use super::purge::{Overwrites, Purge};
use super::space::lacks_space;
use super::{Compression, Tables, excision};

/// Compactions compress once the files have the size of this many memtables. A smaller store is rewritten often, and gains little.
const COMPRESSED_MEMTABLES: u64 = 16;
/// Pause of the separation of tables after a failure. Nothing waits for it, and each attempt may read a GiB.
const SEPARATION_PAUSE: Duration = Duration::from_secs(60);
/// Pause of ordinary compactions after one has found no room, unless more space becomes free.
const NO_ROOM_PAUSE: Duration = Duration::from_secs(30);

/// The compactions of all threads.
#[derive(Default)]
pub(super) struct Compactions {
    state: Mutex<State>,
    is_stopped: AtomicBool,
    /// Number of jobs that were completed.
    pub(super) completed: AtomicU64,
    pub(super) written_bytes: AtomicU64,
    /// Duration of the jobs that only reclaims have needed.
    pub(super) reclaim_us: AtomicU64,
}

#[derive(Default)]
struct State {
    running: Vec<Chosen>,
    /// The last merge that has met damage.
    damaged: Option<Chosen>,
    reclaim: Reclaim,
    /// Set if a purge takes the place of the running reclaim.
    purge: Option<Purge>,
    /// When a job last found no room, and the free space afterwards.
    lacked_space: Option<(Instant, u64)>,
    /// When the last separation has failed.
    separation_failed: Option<Instant>,
    /// Whether the last merge that has begun is a separation or an evacuation.
    was_optional: bool,
}

/// A merge that has begun.
struct Merge {
    chosen: Chosen,
    /// The list from which it was chosen.
    list: FileList,
    /// A merge keeps only its inputs, so that others can delete theirs meanwhile.
    inputs: Inputs,
    /// The blob files whose values the merge copies. Only the jobs of an evacuation have any.
    evacuated: BlobFiles,
    /// Only the jobs of a purge have this.
    purged: Option<Overwrites>,
    watch: Watch,
    compression: CompressionType,
    /// Size of the output after which a job ends.
    bytes_max: u64,
}

/// The state of the last reclaim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Reclaim {
    /// It is complete, or there was none.
    #[default]
    Done,
    /// The runs of this family up to this age are being merged into its base.
    Running(FamilyId, u64),
    /// A job has failed, so the reclaim was ended.
    GivenUp,
}

impl Tables {
    /// Has the next compactions merge all present files of a family into its base, which leaves out removed and masked entries.
    /// If the disk has no room for that, they purge the files.
    pub fn begin_reclaim(&self, id: FamilyId) {
        let list = &self.views.files().list;
        let family = list.families().get(&id);
        // The garbage of a table that is not separate yet is in the shared family, and a separation needs room.
        let is_stuck =
            family.is_some_and(|it| !it.is_separate()) && self.is_short_of_space(&self.balance());
        let mut state = self.compactions.state();
        state.reclaim = family.map_or(Reclaim::Done, |it| Reclaim::Running(id, it.newest_age()));
        state.purge = (self.is_starved() || is_stuck).then(|| Purge::of(list, id));
    }

    /// How far the last [`Tables::begin_reclaim`] has come.
    pub fn reclaim(&self) -> Reclaim {
        self.compactions.state().follow_reclaim(&self.views.files().list)
    }

    /// Ends the running compactions, and begins no other. For a node that stops.
    pub fn stop_compactions(&self) {
        self.compactions.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Runs the next job, if one is due beside those of other threads.
    pub(super) fn compact_once(&self) -> Result<(), EngineError> {
        let Some(merge) = self.begin_merge() else { return Ok(()) };
        let turn = self.is_short_of_space(&self.balance()).then(|| self.space.account.turn());
        let (began, is_reclaim) = (Instant::now(), merge.chosen.values().all(|job| job.is_reclaim));
        let bytes = bytes_of(&merge.chosen).min(merge.bytes_max);
        self.space.account.update(|needs| needs.running += bytes);
        let done = self.merge(&merge);
        self.space.account.update(|needs| needs.running -= bytes);
        drop(turn);
        if is_reclaim {
            let took_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
            self.compactions.reclaim_us.fetch_add(took_us, Ordering::Relaxed);
        }
        self.compactions.state().running.retain(|other| *other != merge.chosen);
        let Some(failure) = done.err().filter(|_| !self.compactions.is_stopped()) else {
            return Ok(());
        };
        if failure.may_be_damage() {
            self.reported.doubt(merge.inputs.iter().flatten().map(|(table, _)| table.id()));
        }
        if merge.is_evacuation() {
            self.evacuations.give_up();
            return Err(failure.of_write());
        }
        self.note_failure(&failure);
        if merge.is_separation() {
            self.compactions.state().separation_failed = Some(Instant::now());
        }
        // A full disk must not be taken for damage, so look whether the inputs can be read. Work that no writer waits for is no
        // reason to give damaged blocks up.
        let tables = merge.inputs.iter().flatten().map(|(table, _)| table);
        let is_optional = is_reclaim || merge.is_separation();
        if is_optional || !failure.may_be_damage() || !excision::has_damage(tables) {
            return Err(failure.of_write());
        }
        self.compactions.state().damaged = Some(merge.chosen);
        Err(failure.of_read())
    }

    /// Decides how the reclaim goes on after a job has failed.
    fn note_failure(&self, failure: &Failure) {
        let mut state = self.compactions.state();
        state.lacked_space = lacks_space(failure).then(|| (Instant::now(), self.free_bytes()));
        let Reclaim::Running(id, _) = state.reclaim else { return };
        if state.purge.is_none() && lacks_space(failure) {
            state.purge = Some(Purge::of(&self.views.files().list, id));
        } else if !state.purge.as_mut().is_some_and(Purge::postpone) {
            state.reclaim = Reclaim::GivenUp;
        }
    }

    /// Chooses a job, calls `between`, and then runs the job.
    #[cfg(test)]
    pub(super) fn compact_after(&self, between: impl FnOnce()) {
        let merge = self.begin_merge().expect("a job is due");
        between();
        assert!(self.merge(&merge).is_ok());
        self.compactions.state().running.clear();
    }

    /// The inputs of the last job that has met damage.
    pub(super) fn damaged_inputs(&self) -> Vec<Table> {
        let job = self.compactions.state().damaged.clone();
        let inputs = job.map(|job| self.views.files().inputs_of(&job)).unwrap_or_default();
        inputs.into_iter().flatten().map(|(table, _)| table).collect()
    }

    fn begin_merge(&self) -> Option<Merge> {
        // The files are read under the lock. So a job that is not running any more is in their list, or has failed.
        let mut state = self.compactions.state();
        let (files, watch) = self.masks.watch(|| self.views.files());
        let (chosen, bytes_max, evacuated) = self.choose(&mut state, &files)?;
        state.was_optional = chosen.len() > 1 || !evacuated.is_empty();
        state.running.push(chosen.clone());
        let (list, inputs) = (files.list.clone(), files.inputs_of(&chosen));
        Some(Merge {
            chosen,
            list,
            inputs,
            evacuated: evacuated.into_iter().map(|it| (it, files.blobs[&it].clone())).collect(),
            // The memtables are taken after the files, so they are newer than all inputs.
            purged: state.purge.is_some().then(|| self.overwrites(0)),
            watch,
            compression: self.compression_for(&files),
            bytes_max,
        })
    }

    /// Chooses a merge. Also returns the size of the output after which it ends, and the blob files that it evacuates.
    fn choose(&self, state: &mut State, files: &Files) -> Option<(Chosen, u64, BTreeSet<u64>)> {
        let reclaim = match state.follow_reclaim(&files.list) {
            Reclaim::Running(id, age) => Some((id, age)),
            Reclaim::Done | Reclaim::GivenUp => None,
        };
        let may_separate = state.separation_failed.is_none_or(|at| at.elapsed() > SEPARATION_PAUSE)
            && files.list.families().values().any(|family| !family.is_separate());
        let evacuated = self.continue_evacuation(files);
        let is_idle = files.backlog.bytes == 0 && reclaim.is_none() && !may_separate;
        if self.compactions.is_stopped() || (is_idle && evacuated.is_empty()) {
            return None;
        }
        let balance = self.balance();
        let is_short_of_space = self.is_short_of_space(&balance);
        // A purge shuts out other jobs. So an ordinary reclaim goes on once it has room, or once writers need compactions.
        let has_writers = balance.room() == Room::Ample && files.backlog.lag > 0;
        if !self.is_starved() && (!is_short_of_space || has_writers) {
            state.purge = None;
        }
        if let Some(purge) = &state.purge {
            return Some((purge.job(&files.list, &state.running)?, u64::MAX, BTreeSet::new()));
        }
        // The first job always tries, because its result may be much smaller than its input.
        if is_short_of_space && !state.running.is_empty() {
            return None;
        }
        // After a split, an input frees nothing until each shard has rewritten its part. So the shards divide the space.
        let share_bytes =
            (balance.surplus_bytes() / 2).max(self.options.file_bytes) / balance.shards;
        let job_bytes = self.options.limits().job_bytes.min(share_bytes);
        let outlook = Outlook { job_bytes, running: &state.running, reclaim, is_short_of_space };
        let has_room = |it: &Chosen| balance.surplus_bytes() / 2 >= bytes_of(it);
        let separation = may_separate.then(|| separation(&files.list, &outlook)).flatten();
        let separation = separation.filter(has_room).map(|it| (it, u64::MAX, BTreeSet::new()));
        let optional = separation.or_else(|| {
            let blobs = Some(evacuated).filter(|blobs| !blobs.is_empty())?;
            let chosen = evacuation(&files.list, &blobs, &state.running)?;
            Some((chosen, u64::MAX, blobs))
        });
        let pauses = state.lacked_space.is_some_and(|(at, free_bytes)| {
            at.elapsed() < NO_ROOM_PAUSE
                && balance.free_bytes <= free_bytes.saturating_add(free_bytes / 8)
                && is_short_of_space
        });
        let other = || {
            if pauses && reclaim.is_none() {
                return None;
            }
            Some((
                choose_among(&files.list, &files.backlogs, &outlook)?,
                job_bytes,
                BTreeSet::new(),
            ))
        };
        // They take turns, unless writers wait for compactions.
        match state.was_optional || files.backlog.lag > 0 {
            true => other().or(optional),
            false => optional.or_else(other),
        }
    }

    /// Fails if the result of a job would keep the space that flushes need, or that the rest of its inputs needs.
    fn check_space(&self, merge: &Merge, written: &Written) -> io::Result<()> {
        let (balance, files) = (self.balance(), self.views.files());
        // An evacuation has checked its room before.
        if !self.is_short_of_space(&balance) || merge.is_evacuation() {
            return Ok(());
        }
        // The first family is the only one, or the shared one of a separation.
        let rest = merge.chosen.first_key_value().and_then(|(id, job)| {
            let merged = (&written.range, job.ages.clone());
            space_to_finish(files.list.families().get(id)?, merged, written.bytes())
        });
        // Whole inputs leave nothing behind. Their result may be a little larger than they were.
        let needed = rest.unwrap_or(0);
        if balance.job_room_bytes() >= needed {
            return Ok(());
        }
        let needed_mib = (needed + balance.needs.flush + written.bytes()).div_ceil(1 << 20);
        Err(io::Error::new(ErrorKind::StorageFull, format!("about {needed_mib} MiB must be free")))
    }

    pub(super) fn compression_for(&self, files: &Files) -> CompressionType {
        let is_large = files.size.disk_bytes >= COMPRESSED_MEMTABLES * self.options.memtable_bytes;
        match self.options.compression {
            Compression::Lz4 if is_large => CompressionType::Lz4,
            Compression::Lz4 | Compression::None => CompressionType::None,
        }
    }

    fn merge(&self, merge: &Merge) -> Result<(), Failure> {
        let Merge { chosen, list, inputs, evacuated, purged, watch, compression, bytes_max } =
            merge;
        let (&first, job) = chosen.first_key_value().expect("a merge has a job");
        self.end_doubt()?;
        // A separation takes everything that is older, and its first family is the shared one.
        let drops_removals = job.drops_removals(&list.families()[&first]);
        let family_of = &|key: &[u8]| match merge.is_separation() {
            true => Some(list.family_of(key)).filter(|id| chosen.contains_key(id)).unwrap_or(first),
            false => first,
        };
        let mut written = caught(|| {
            let entries = read_through(inputs)
                .map(|entry| match self.compactions.is_stopped() {
                    true => Err(io::Error::other("the node is stopping").into()),
                    false => entry,
                })
                .filter(|entry| {
                    !entry.as_ref().is_ok_and(|it| {
                        (drops_removals && it.key.is_tombstone())
                            || self.is_outdated_pointer(it, evacuated)
                            || purged.as_ref().is_some_and(|overwrites| {
                                overwrites.has(&it.key.user_key) || self.is_outdated(it)
                            })
                    })
                });
            let blobs = BlobWriter::new(self, evacuated);
            let output =
                Output { family_of, compression: *compression, bytes_max: *bytes_max, blobs };
            self.write_files(entries, job.range.clone(), output)
        })?;
        self.check_space(merge, &written)?;
        let bytes = written.bytes();
        self.commit(written.files, Memtables::Stay, |list| {
            purged.iter().for_each(|overwrites| overwrites.note_in(list));
            for (id, job) in chosen {
                let family = list.family_mut(*id).expect("a family with a job is not removed");
                let pieces = watch.unmasked(*id, written.pieces.remove(id).unwrap_or_default());
                family.add_merge(&written.range, job.ages.clone(), pieces);
                if merge.is_separation() && *id != FamilyId::Shared {
                    family.shared_from = written.range.end.clone();
                }
            }
        })?;
        self.compactions.completed.fetch_add(1, Ordering::Relaxed);
        self.compactions.written_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }
}

impl Merge {
    fn is_evacuation(&self) -> bool {
        !self.evacuated.is_empty()
    }

    fn is_separation(&self) -> bool {
        self.chosen.len() > 1
    }
}

impl Compactions {
    #[cfg(test)]
    pub(super) fn end_pause(&self) {
        self.state().separation_failed = None;
    }

    pub(super) fn is_running_in(&self, id: FamilyId) -> bool {
        self.state().running.iter().any(|chosen| chosen.contains_key(&id))
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Notes the end of the reclaim if it has no work left. Returns its state.
    fn follow_reclaim(&mut self, list: &FileList) -> Reclaim {
        if let Reclaim::Running(id, age) = self.reclaim {
            let is_done = match &mut self.purge {
                Some(purge) => purge.follow(list),
                None => !list.families().get(&id).is_some_and(|it| has_reclaimable(it, age)),
            };
            if is_done {
                self.reclaim = Reclaim::Done;
            }
        }
        if !matches!(self.reclaim, Reclaim::Running(..)) {
            self.purge = None;
        }
        self.reclaim
    }
}

/// The estimated size of the input of a merge.
fn bytes_of(chosen: &Chosen) -> u64 {
    chosen.values().map(|job| job.bytes).sum()
}
