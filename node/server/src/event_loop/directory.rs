//! What an event loop does about the data directory of its shard: stops the shard when it has failed, and reports its space.

use quoit_core::operation::not_done;
use quoit_core::{DiskSpace, Effect, Effects, Event, Now};
use quoit_protocol::disks::DisksAction;
use quoit_protocol::members::MembersChange;
use quoit_protocol::rights::Need;
use quoit_protocol::{ClientRequest, FailureCode};

use super::EventLoop;
use crate::directories::{DiskQuestion, Trouble};
use crate::disk_space;

impl EventLoop {
    /// Stops the shard if its directory has failed, here or under another shard. Call this before each batch.
    pub(super) fn check_directory(&mut self, now: Now, effects: &mut Effects) {
        if self.shard.is_whole() || self.core.stop_reason().is_some() {
            return;
        }
        let directory = self.directories.of(self.shard);
        if let Some(error) = self.storage.failure() {
            // In the last directory that works, the shard only refuses writes, as in a node with one disk.
            self.directories.give_up(directory, Trouble::Failed(error.to_owned()));
        }
        if let Some(reason) = self.directories.problem_of(directory) {
            self.core.handle(now, Event::DiskFailed { reason }, effects);
        }
    }

    /// Tells the store what it may drop and must take, and the core about the free space. `table_bytes` is the size of this shard's table files.
    pub(super) fn observe_space(&mut self, table_bytes: u64, now: Now) {
        if let Some(expired) = self.core.expired(now).filter(|_| self.core.stop_reason().is_none())
        {
            self.storage.allow_shedding(expired);
        }
        let tables = self.storage.tables();
        if let Some(record) = self.core.record() {
            tables.set_bookkeeping(disk_space::bookkeeping_tables(&record.tables));
        }
        let table_bytes = self.directories.note_table_bytes(self.shard, table_bytes);
        let directory = self.directories.of(self.shard);
        // The first shard in a directory speaks for the others.
        let Some(space) = directory.space().filter(|_| directory.shards[0] == self.shard) else {
            self.core.set_disk_space(None, None);
            return self.core.set_free_disk(directory.space().map(DiskSpace::free_permille));
        };
        // Moves and refills fill a disk quickly, but they end.
        let is_moving =
            self.core.record().is_some_and(|it| it.moves_to(self.node).next().is_some());
        match is_moving || self.health.replica().is_some_and(|(_, refilling)| refilling > 0) {
            true => self.forecast = disk_space::Forecast::default(),
            false => self.forecast.note(now.instant.0 / 1_000, space.free_bytes),
        }
        // Of several disks, only the sum of the snapshots is known.
        let is_only = self.directories.all().len() == 1;
        let snapshot_bytes =
            || if is_only { self.snapshots.freeable_bytes(&directory.path) } else { 0 };
        let (hours, has_pending) = (self.forecast.full_in_hours(), self.backups.has_pending());
        let invaded = tables.last_balance().filter(|it| it.free_bytes < it.reserve_bytes);
        let reserve = invaded.map(|balance| balance.reserve_bytes);
        let problem =
            disk_space::problem(space, table_bytes, reserve, hours, has_pending, snapshot_bytes);
        let named =
            |text| if is_only { text } else { format!("{}: {text}", directory.path.display()) };
        self.core.set_disk_space(Some(space), problem.map(named));
    }

    /// Passes the state of all directories to the metrics and the backups.
    pub(super) fn show_directories(&self) {
        let directories = &self.directories;
        let is_nearly_full = directories.all().iter().any(|it| directories.is_nearly_full(it));
        self.backups.set_disk_nearly_full(is_nearly_full);
        self.metrics.set_directories(directories);
    }

    /// The check that a request for a split must pass before the core gets the request. Clients of earlier releases ask no member.
    pub(super) fn split_question(&self, event: &Event) -> Option<DiskQuestion> {
        let Event::Client { connection, request, message, rights } = event else { return None };
        let ClientRequest::ChangeMembers(asked) = message else { return None };
        let MembersChange::Shards(count) = asked.change else { return None };
        // The core refuses a client without the right. Only the first shard gets the outcome of a check.
        let is_allowed = rights.refuse(Need::Operate).is_none();
        (is_allowed && self.shard.is_first() && count > self.shard.count()).then(|| DiskQuestion {
            connection: *connection,
            request: *request,
            action: DisksAction::CheckSplit(count),
            on_success: Some(Box::new(event.clone())),
        })
    }

    /// Passes an operator's request on to the program.
    pub(super) fn ask_about_disks(&self, question: DiskQuestion, effects: &mut Effects) {
        let DiskQuestion { connection, request, .. } = question;
        if self.disk_questions.try_send(question).is_err() {
            let reason = "this node is busy with other requests about its disks: try again later";
            let message = not_done(FailureCode::Overloaded, reason).into();
            effects.push(Effect::ToClient { connection, request, message });
        }
    }
}
