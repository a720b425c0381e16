//! The two threads of a node's backups. They decide nothing: they give the rules and the agent the time, and report results.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quoit_protocol::Backoff;
use quoit_ring::backup::{BackupTime, Destination, Schedule};
use quoit_ring::{ClusterRecord, WallTime, with_sources};
use xxhash_rust::xxh3::xxh3_64;

use super::{RateLimit, Shared, State, lower_priority};
use crate::agent::{Agent, Spool, Step, make_room};
use crate::claims::{self, Claimant};
use crate::error::BackupError;
use crate::log_target;
use crate::name::name_of;
use crate::rules::Timetable;
use crate::series::Series;
use crate::settings::BackupSettings;
use crate::site;

/// How long a part may take while owners change. A former owner deletes its data after 15 s, so a slower part could lack data
/// that its record promises.
const MAKING_MAX: Duration = Duration::from_secs(10);
/// The pauses after a change. A node soon sees the parts of the others, and then sends few requests.
const PAUSES: Backoff = Backoff::new(250, PAUSE_MAX.as_millis() as u64);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// Maximum pause after a failure.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Length of an upload from which an earlier failure is over, in bytes: more than a node buffers before it sends.
const WORKING_BYTES: u64 = 32 << 20;

/// Makes each part when it is due.
pub(super) fn make_parts(shared: &Shared) {
    let running_ms = u64::try_from(shared.started.elapsed().as_millis()).unwrap_or(u64::MAX);
    let started = WallTime(shared.host.now().0.saturating_sub(running_ms));
    let mut timetable = Timetable::new(BackupTime::of(started));
    loop {
        // The time comes first: the record of a part must not be older than its backup.
        let now = shared.host.now();
        let state = shared.state();
        let (record, seen) = (state.record.clone(), state.changes);
        drop(state);
        let record = record.expect("the threads start with a record");
        let schedule = record.backup_schedule();
        if let Some(time) = schedule.and_then(|it| timetable.due(it, BackupTime::of(now))) {
            make_part(shared, time, &record);
            continue;
        }
        shared.state().requested = timetable.requested;
        let until_next_second = Duration::from_millis(1_000 - now.0 % 1_000);
        shared.wait(seen, if schedule.is_some() { until_next_second } else { PAUSE_MAX });
    }
}

fn make_part(shared: &Shared, time: BackupTime, record: &ClusterRecord) {
    shared.state().making = Some(time);
    let made = shared.spool.make(time, |took| {
        let present = shared.state().record.clone();
        let has_moved = present.is_some_and(|it| it.configurations != record.configurations);
        match has_moved && took > MAKING_MAX {
            true => {
                Err(BackupError::Snapshot("the disk was too slow while data was moving".into()))
            }
            false => Ok(()),
        }
    });
    let problem = made.err().map(|error| {
        format!("the part of {} cannot be made: {}", name_of(time), with_sources(&error))
    });
    shared.change(|state| {
        (state.making, state.is_retrying) = (None, problem.is_none());
        state.pending.extend(problem.is_none().then_some(time));
        note(state, problem, |state| &mut state.part_problem);
    });
}

/// Uploads the parts, and tends the bucket.
pub(super) fn upload(shared: &Shared) {
    lower_priority();
    let site = site::of(shared.directory.parent().unwrap_or(&shared.directory), Path::new("/"));
    let claimant = RefCell::new(Claimant::new(shared.node, site, 0, 0));
    let agent = Agent::new(shared.node);
    let mut uploader = Uploader { shared, agent, place: None, site, claimant, branch: None };
    let mut pauses = PAUSES;
    let mut has_failed = false;
    loop {
        let state = shared.state();
        let (record, settings, seen) =
            (state.record.clone(), state.settings.clone(), state.changes);
        drop(state);
        let record = record.expect("the threads start with a record");
        let result = match record.backup_schedule() {
            Some(schedule) => uploader.step(&record, schedule, &settings),
            None => uploader.give_up(),
        };
        let has_more = uploader.show_pending();
        let problem = result.as_ref().err().map(|error| with_sources(error));
        let mut state = shared.state();
        note(&mut state, problem, |state| &mut state.bucket_problem);
        state.is_retrying &= state.changes != seen;
        drop(state);
        let limit = match (&result, record.backup_schedule()) {
            (Ok(()), _) if has_more => continue,
            (Err(_), _) => RETRY_PAUSE_MAX,
            (Ok(()), None) => PAUSE_MAX,
            (Ok(()), Some(it)) => {
                PAUSE_MAX.min(Duration::from_secs(it.policy.interval_seconds / 2))
            }
        };
        // After an outage of the bucket, the other nodes upload their parts now.
        if std::mem::replace(&mut has_failed, result.is_err()) && result.is_ok() {
            pauses = PAUSES;
        }
        if shared.wait(seen, pauses.pause().min(limit)) {
            pauses = PAUSES;
        }
    }
}

struct Uploader<'a> {
    shared: &'a Shared,
    agent: Agent,
    /// The destination and the series in which the agent works.
    place: Option<(Destination, String)>,
    /// The fingerprint of the node's data directory.
    site: u64,
    /// For the series of `place`.
    claimant: RefCell<Claimant>,
    /// The branch in the last step.
    branch: Option<u64>,
}

impl Uploader<'_> {
    fn step(
        &mut self,
        record: &ClusterRecord,
        schedule: &Schedule,
        settings: &BackupSettings,
    ) -> Result<(), BackupError> {
        // Not only before an upload: each moved member must be confirmed before the next one moves. A claim reports a failure.
        let _ = claims::announce(self.shared, self.shared.node, self.site);
        let branch = record.backup_lineage().branch;
        if self.branch.replace(branch).is_some_and(|former| former != branch) {
            tracing::warn!(
                target: log_target::BACKUPS,
                "this cluster is a copy, or a copy of it uses its series of backups: it begins a new series, and deletes nothing in the former one"
            );
        }
        self.show_pending();
        let result = self.work(record, schedule, settings);
        // Also after a failure: a node that cannot reach the bucket knows of no backup, and must raise the alert.
        self.shared.state().newest_complete = Some(self.agent.newest_complete);
        // While uploads work, the parts go anyway, and a node with a full disk needs its backups more than ever.
        let is_nearly_full = self.shared.state().is_disk_nearly_full;
        if let Err(cause) = &result
            && is_nearly_full
        {
            self.make_room(cause)?;
        }
        result
    }

    fn make_room(&self, cause: &BackupError) -> Result<(), BackupError> {
        let names = Vec::from_iter(make_room(&self.shared.spool)?.into_iter().map(name_of));
        if !names.is_empty() {
            let problem = format!(
                "the disk is nearly full, so the parts of {} are given up; their upload fails: {}",
                names.join(", "),
                with_sources(cause)
            );
            note(&mut self.shared.state(), Some(problem), |state| &mut state.part_problem);
        }
        Ok(())
    }

    fn work(
        &mut self,
        record: &ClusterRecord,
        schedule: &Schedule,
        settings: &BackupSettings,
    ) -> Result<(), BackupError> {
        let (shared, policy) = (self.shared, &schedule.policy);
        let protection = settings.protection()?;
        shared.state().key_id = Some(protection.id());
        let series = Series::of_cluster(settings.bucket(&policy.destination)?, protection, record);
        let place = Some((policy.destination.clone(), series.name().to_owned()));
        let branch = record.backup_lineage().branch;
        let is_new_place = self.place != place;
        if is_new_place {
            let hash = xxh3_64(format!("{}/{}", policy.destination, series.name()).as_bytes());
            self.claimant.replace(Claimant::new(shared.node, self.site, hash, branch));
        }
        let (claimant, claimed) = (&self.claimant, Cell::new(None));
        let claim = || {
            if let Some(id) = claimed.get() {
                return Ok(id);
            }
            let backup = shared.state().pending.first().copied();
            let id = claimant.borrow_mut().claim(&series, shared, backup)?;
            claimed.set(Some(id));
            Ok(id)
        };
        let step = Step {
            claim: &claim,
            series: &series,
            spool: &shared.spool,
            record,
            keep_seconds: policy.keep_seconds,
            is_in_force: &|| {
                let state = shared.state();
                state.has_policy(policy) && state.lease_end > Some(shared.host.now())
            },
        };
        let mut limit = RateLimit::new(settings.bytes_per_second);
        let mut sent_bytes = 0;
        let mut meter = |bytes| {
            shared.uploaded_bytes.fetch_add(bytes, Ordering::Relaxed);
            limit.wait_for(bytes);
            sent_bytes += bytes;
            // An upload may take hours. The operator may have stopped it, or have changed its place or its rate.
            let mut state = shared.state();
            if sent_bytes > WORKING_BYTES {
                state.bucket_problem = None;
            }
            let has_branch =
                state.record.as_ref().is_some_and(|it| it.backup_lineage().branch == branch);
            if has_branch && state.has_policy(policy) && state.settings == *settings {
                Ok(())
            } else {
                Err(BackupError::Abandoned)
            }
        };
        if is_new_place {
            (self.agent, self.place) = (Agent::new(shared.node), place);
            // The status needs the newest backup before a long upload. A failure comes again below.
            if self.agent.tend(step, shared.now(), &mut meter).is_ok() {
                shared.state().newest_complete = Some(self.agent.newest_complete);
            }
        }
        let uploaded = match self.agent.upload(step, &mut meter) {
            Err(BackupError::Abandoned) => return Ok(()),
            Err(BackupError::Snapshot(problem)) => {
                note(&mut shared.state(), Some(problem), |state| &mut state.part_problem);
                Ok(())
            }
            result => result,
        };
        // Tend the bucket even if the upload has failed: the bucket may be full.
        match self.agent.tend(step, shared.now(), &mut meter) {
            Err(BackupError::Abandoned) => uploaded,
            tended => uploaded.and(tended),
        }
    }

    /// Deletes the pending parts after the schedule has gone.
    fn give_up(&mut self) -> Result<(), BackupError> {
        (self.agent, self.place) = (Agent::new(self.shared.node), None);
        self.shared.state().newest_complete = None;
        let spool = &self.shared.spool;
        spool.pending()?.into_iter().try_for_each(|time| spool.discard(time))
    }

    /// Puts the pending parts into the state. Returns whether there are any.
    fn show_pending(&self) -> bool {
        let seen = self.shared.state().changes;
        let Ok(pending) = self.shared.spool.pending() else { return false };
        let (mut state, has_any) = (self.shared.state(), !pending.is_empty());
        // A part that was made meanwhile is in the state, and not in this list.
        if state.changes == seen {
            state.pending = pending;
        }
        has_any
    }
}

/// Keeps the result of an attempt. A failure is counted, and is logged unless it is the same as before.
fn note(state: &mut State, problem: Option<String>, field: fn(&mut State) -> &mut Option<String>) {
    state.failures += u64::from(problem.is_some());
    let kept = field(state);
    if let Some(reason) = problem.as_ref().filter(|_| *kept != problem) {
        tracing::error!(target: log_target::BACKUPS, reason, "backups fail");
    }
    *kept = problem;
}
