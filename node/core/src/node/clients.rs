//! Handlers for the requests of clients.

use std::sync::Arc;

use quoit_protocol::past::ReadPast;
use quoit_protocol::rights::Rights;
use quoit_protocol::share::SHARE_IS_USED;
use quoit_protocol::snapshot::SnapshotQuestion;
use quoit_protocol::{ClientRequest, Export, Failure, FailureCode, Get, Scan, ScanFolders};
use quoit_ring::TableId;
use quoit_storage::engine::Direction;

use super::{NodeCore, turn};
use crate::admission::{self, KeyMessage, PastRead};
use crate::cluster::ClientRequestId;
use crate::coordinator::read::{ReadOperation, ReadParts};
use crate::coordinator::scan::{ScanOperation, ScanParts};
use crate::event::{Asker, ConnectionId, CoreTask, Effect, Effects, StatusDetail, StorageRequest};
use crate::member::gathering::Question;
use crate::messages::operation::{OperationId, Origin, Progress, not_done};
use crate::observer::trace::TracedRequest;
use crate::shard::operations::Operation;
use crate::time::Now;
use crate::turn::costly::{Admission, Asked};

impl NodeCore {
    /// Takes a request from the driver, unless its client is about to give up on it.
    pub(super) fn on_arrival(
        &mut self,
        client: ClientRequestId,
        mut message: ClientRequest,
        rights: Arc<Rights>,
        now: Now,
        effects: &mut Effects,
    ) {
        if self.shard.pending.costly.is_in_time(&mut message) {
            self.on_request(client, message, rights, now, effects);
        } else {
            self.refuse_costly([Asked { client, rights, message }], now, effects);
        }
    }

    /// Begins a client's request. The client's rights were checked before.
    pub(super) fn on_client(
        &mut self,
        client: ClientRequestId,
        rights: Arc<Rights>,
        message: ClientRequest,
        now: Now,
        effects: &mut Effects,
    ) {
        let (connection, request) = client;
        let origin = Origin::Client { connection, request };
        if let Some(traced) = TracedRequest::of(&message, self.record()) {
            self.observer.traces.begin(origin, Some(traced), now.instant);
        }
        // Only operations on keys have a head. Their number is limited; the other requests are answered at once.
        // Reads of lanes have a head too, but limits of their own.
        let is_watch = matches!(message, ClientRequest::ReadLane(_));
        if let Some(head) = message.head().filter(|_| !is_watch) {
            // A refused request counts too: background work must yield most when clients overload the node.
            self.shard.pacing.foreground.note(now.instant);
            let refused = self.node_refusal(now).or_else(|| self.connection_refusal(connection));
            let refused = refused.or_else(|| self.cluster.remoteness_refusal());
            let refused = refused.or_else(|| self.share_refusal(&rights, now));
            let refused = refused.or_else(|| self.table_refusal(head.table, &message));
            let refused = refused.or_else(|| self.quota_refusal(client, &message, &rights, now));
            if let Some(failure) = refused {
                return turn!(self, now, effects).refuse(origin, failure);
            }
            // Before the operation begins, because it may answer at once, and the answer ends this count.
            self.shard.pending.in_flight.begin(rights.tenant(), connection, request);
        }
        let asked = Asked { client, rights, message };
        if let Some(admission) = self.shard.pending.costly.admit(asked, &self.cluster, now.instant)
        {
            self.follow_admission(admission, now, effects);
        }
    }

    pub(super) fn follow_admission(
        &mut self,
        admission: Admission,
        now: Now,
        effects: &mut Effects,
    ) {
        match admission {
            Admission::Begin(Asked { client, rights, message }) => {
                self.begin_request(client, &rights, message, now, effects)
            }
            Admission::Refuse(asked) => self.refuse_costly([asked], now, effects),
        }
    }

    /// Refuses requests for which their pool has had no room.
    pub(super) fn refuse_costly(
        &mut self,
        refused: impl IntoIterator<Item = Asked>,
        now: Now,
        effects: &mut Effects,
    ) {
        for Asked { client, message, .. } in refused {
            let (what, unknown) = match message {
                ClientRequest::Transact(it) => ("transactions", it.is_repeated && it.writes()),
                _ => ("requests of this kind", false),
            };
            let reason = format!(
                "this node has as many {what} in progress as it can finish in time: try again later"
            );
            let retry_after_ms = self.shard.pending.overload_backoff.on_refused(now.instant);
            let failure =
                Failure { unknown, retry_after_ms, ..not_done(FailureCode::Overloaded, reason) };
            self.refuse_client(client, failure, now, effects);
        }
    }

    fn begin_request(
        &mut self,
        client: ClientRequestId,
        rights: &Rights,
        message: ClientRequest,
        now: Now,
        effects: &mut Effects,
    ) {
        let (connection, request) = client;
        let origin = Origin::Client { connection, request };
        match message {
            ClientRequest::Hello(hello) => {
                let turn = turn!(self, now, effects);
                let message = admission::welcome(&hello, &turn);
                effects.push(Effect::ToClient { connection, request, message });
            }
            ClientRequest::AskRecord(_) | ClientRequest::AskTable(_) => {
                self.ask_all_shards(client, Question::Record, now, effects)
            }
            ClientRequest::AskNewerRecord(asked) => {
                self.tell_newer_record(client, asked.have, now, effects);
            }
            ClientRequest::AskTime(_) => self.ask_all_shards(client, Question::Time, now, effects),
            ClientRequest::AskStatus(_) => {
                let question = Question::Status(StatusDetail::Nothing);
                self.ask_all_shards(client, question, now, effects);
            }
            ClientRequest::AskRepair(what) => {
                let question = Question::Status(StatusDetail::Repair(what));
                self.ask_all_shards(client, question, now, effects);
            }
            ClientRequest::AskActivity(_) => {
                let question = Question::Status(StatusDetail::Activity);
                self.ask_all_shards(client, question, now, effects);
            }
            ClientRequest::AcceptLoss(_) | ClientRequest::AskLosses(_)
                if self.cluster.continuity.is_declared_dead() =>
            {
                // If its removal is cancelled, the other replicas may still refill it.
                let reason = "this node was removed and serves nobody, so it accepts no loss: see `quoit status` \
                              for the nodes that wait for that, or keep this one with `quoit cancel`";
                let failure = not_done(FailureCode::Invalid, reason);
                turn!(self, now, effects).refuse(origin, failure);
            }
            ClientRequest::AcceptLoss(accept) => {
                self.ask_all_shards(client, Question::LossesToAccept(accept.vnode), now, effects)
            }
            ClientRequest::AskLosses(asked) => {
                self.ask_all_shards(client, Question::Losses(asked.vnode), now, effects)
            }
            ClientRequest::AskSnapshots(asked) => {
                let action = SnapshotQuestion::Action(asked.action);
                effects.push(Effect::Snapshots { connection, request, action });
            }
            ClientRequest::AskDisks(asked) => {
                effects.push(Effect::Disks { connection, request, action: asked.action });
            }
            ClientRequest::AskOrigins(_) => {
                let action = SnapshotQuestion::Origins;
                effects.push(Effect::Snapshots { connection, request, action });
            }
            ClientRequest::AskPartGaps(asked) => {
                let action = SnapshotQuestion::Gaps(asked.name);
                effects.push(Effect::Snapshots { connection, request, action });
            }
            ClientRequest::RunScrub(_) => {
                self.ask_all_shards(client, Question::RunScrub, now, effects)
            }
            ClientRequest::ChangeTables(change) => {
                self.on_change_tables(client, rights, change, now, effects)
            }
            ClientRequest::AskKeptTables(asked) => {
                self.on_ask_kept_tables(origin, rights, &asked, now, effects)
            }
            ClientRequest::AskMembers(_) => {
                self.ask_all_shards(client, Question::Members, now, effects)
            }
            ClientRequest::ChangeMembers(change) => {
                self.on_change_members(client, change, now, effects)
            }
            ClientRequest::AskAccess(ask) => self.on_ask_access(client, ask, now, effects),
            ClientRequest::AskBackups(ask) => self.on_ask_backups(client, ask.question, effects),
            ClientRequest::ChangeBackups(ask) => self.on_change_backups(client, ask, now, effects),
            ClientRequest::ReadLane(read) => self.on_read_lane(client, rights, *read, now, effects),
            ClientRequest::ReadPast(read) => self.on_read_past(origin, *read, now, effects),
            ClientRequest::Get(get) => self.on_get(origin, get, now, effects),
            ClientRequest::GetPart(part) => {
                let token = self.record().map(|record| record.token(&part.get.key.partition));
                self.shard
                    .pending
                    .parts
                    .extend(token.map(|token| (client, (part.bytes.clone(), token))));
                self.on_get(origin, part.get, now, effects);
            }
            ClientRequest::Write(write) => self.begin_write(origin, write, now, effects),
            ClientRequest::ChangeKey(change) => {
                self.begin_change(origin, KeyMessage::Change(*change), now, effects)
            }
            ClientRequest::EditKey(edit) => {
                self.begin_change(origin, KeyMessage::Edit(edit), now, effects)
            }
            ClientRequest::Transact(transact) => {
                self.on_transact(origin, *transact, rights.idempotency_scope(), now, effects)
            }
            ClientRequest::Scan(scan) => {
                self.on_scan(origin, scan, Direction::Ascending, now, effects)
            }
            ClientRequest::ScanDescending(scan) => {
                self.on_scan(origin, scan.0, Direction::Descending, now, effects);
            }
            ClientRequest::ScanFolders(scan) => self.on_scan_folders(origin, *scan, now, effects),
            ClientRequest::QueryIndex(query) => self.on_query_index(origin, *query, now, effects),
            ClientRequest::ExportIndex(export) => {
                self.on_export_index(origin, *export, now, effects)
            }
            ClientRequest::Export(export) => self.on_export(origin, export, now, effects),
            ClientRequest::ExportKeys(export) => {
                self.on_export_keys(origin, export.0, now, effects)
            }
            ClientRequest::ExportSpan(span) => self.on_export_span(origin, *span, now, effects),
        }
    }

    /// Ends the requests that still wait for a client that is gone.
    pub(super) fn on_client_closed(
        &mut self,
        connection: ConnectionId,
        now: Now,
        effects: &mut Effects,
    ) {
        self.shard.watches.on_client_closed(connection, &mut turn!(self, now, effects));
        let waiting = self.shard.pending.costly.take_of(connection);
        self.refuse_costly(waiting, now, effects);
    }

    pub(super) fn refuse_client(
        &mut self,
        (connection, request): ClientRequestId,
        failure: Failure,
        now: Now,
        effects: &mut Effects,
    ) {
        turn!(self, now, effects).refuse(Origin::Client { connection, request }, failure);
    }

    pub(super) fn on_export(
        &mut self,
        origin: Origin,
        export: Export,
        now: Now,
        effects: &mut Effects,
    ) {
        let id = self.new_id(origin);
        let mut turn = turn!(self, now, effects);
        let parts = admission::admit_export(id, origin, export, &mut turn);
        self.begin_scan(origin, parts, now, effects);
    }

    fn on_export_keys(&mut self, origin: Origin, export: Export, now: Now, effects: &mut Effects) {
        let id = self.new_id(origin);
        let parts = admission::admit_export(id, origin, export, &mut turn!(self, now, effects));
        let parts = parts.map(|parts| ScanParts { has_only_keys: true, ..parts });
        self.begin_scan(origin, parts, now, effects);
    }

    fn on_read_past(&mut self, origin: Origin, read: ReadPast, now: Now, effects: &mut Effects) {
        let id = self.new_id(origin);
        let mut turn = turn!(self, now, effects);
        match admission::admit_past(id, origin, read, &mut turn) {
            Ok(PastRead::Scan(parts)) => self.begin_scan(origin, Ok(*parts), now, effects),
            Ok(PastRead::Task(request, source)) => {
                self.shard.past_reads.begin(id, origin, *request, source, &mut turn)
            }
            Err(failure) => turn.refuse(origin, failure),
        }
    }

    fn on_scan_folders(
        &mut self,
        origin: Origin,
        asked: ScanFolders,
        now: Now,
        effects: &mut Effects,
    ) {
        let id = self.new_id(origin);
        let turn = &mut turn!(self, now, effects);
        let parts = admission::admit_scan(id, origin, asked.scan, Direction::Ascending, turn);
        let folders = Some(asked.folders);
        let parts = parts.map(|parts| ScanParts { has_only_keys: true, folders, ..parts });
        self.begin_scan(origin, parts, now, effects);
    }

    pub(super) fn on_scan(
        &mut self,
        origin: Origin,
        scan: Scan,
        direction: Direction,
        now: Now,
        effects: &mut Effects,
    ) {
        let id = self.new_id(origin);
        let mut turn = turn!(self, now, effects);
        let parts = admission::admit_scan(id, origin, scan, direction, &mut turn);
        self.begin_scan(origin, parts, now, effects);
    }

    pub(super) fn on_ask_status(
        &mut self,
        asker: Asker,
        more: StatusDetail,
        now: Now,
        effects: &mut Effects,
    ) {
        let mut turn = turn!(self, now, effects);
        if turn.is_storage_full() {
            return self.tell(asker, overloaded().into(), now, effects);
        }
        turn.outbox
            .ask_storage_for_core(CoreTask::Figures { asker, more }, StorageRequest::Figures);
    }

    /// Draws the id of a new operation, and connects the trace of `origin` with it.
    pub(super) fn new_id(&mut self, origin: Origin) -> OperationId {
        let id = self.shard.operations.new_id();
        self.observer.traces.name(origin, id);
        id
    }

    /// Whether the maximum number of operations is in progress.
    pub(super) fn is_full(&self) -> bool {
        self.foreground_count() >= self.cluster.config.operations_max
    }

    /// The failure for every new operation while the node is stopping, departing or full; `None` if operations may begin.
    pub(super) fn node_refusal(&mut self, now: Now) -> Option<Failure> {
        if self.cluster.process.draining {
            let reason = "this node is stopping: ask another";
            return Some(not_done(FailureCode::NotServing, reason));
        }
        if self.shard.membership.is_departing() {
            let reason = "this node is leaving the cluster: ask another";
            return Some(not_done(FailureCode::NotServing, reason));
        }
        self.is_full().then(|| {
            let retry_after_ms = self.shard.pending.overload_backoff.on_refused(now.instant);
            Failure { retry_after_ms, ..overloaded() }
        })
    }

    /// The failure for a client that already has its maximum number of operations in progress. This limit keeps room
    /// for other clients.
    fn connection_refusal(&self, connection: ConnectionId) -> Option<Failure> {
        let most = self.cluster.config.operations_per_client_max;
        (self.shard.pending.in_flight.count(connection) >= most).then(|| {
            not_done(
                FailureCode::Overloaded,
                "this client has the maximum number of requests in progress at this node: try again later",
            )
        })
    }

    /// The failure for a client whose connections together have its share of this node's operations.
    fn share_refusal(&mut self, rights: &Rights, now: Now) -> Option<Failure> {
        let most = self.cluster.config.operations_max;
        if self.shard.pending.in_flight.has_room_for(rights.tenant(), self.foreground_count(), most)
        {
            return None;
        }
        let reason =
            format!("{} has its share of this node's requests, and {SHARE_IS_USED}", rights.name());
        let retry_after_ms = self.shard.pending.overload_backoff.on_refused(now.instant);
        Some(Failure { retry_after_ms, ..not_done(FailureCode::Overloaded, reason) })
    }

    /// The failure for a request that names a table which clients cannot use.
    fn table_refusal(&self, table: TableId, request: &ClientRequest) -> Option<Failure> {
        let definition = self.cluster.table(table)?;
        if matches!(request, ClientRequest::ReadPast(_)) && definition.is_kept() {
            None
        } else if definition.is_hidden() || definition.is_kept() {
            self.hidden_table_refusal(table)
        } else {
            admission::restore_refusal(definition, request)
        }
    }

    /// The failure for a client that names a table that only nodes use. To clients, such a table does not exist.
    pub(super) fn hidden_table_refusal(&self, table: TableId) -> Option<Failure> {
        let owner = self.record()?.table_or_owner(table)?;
        (owner.is_hidden() || owner.is_kept()).then(|| {
            not_done(
                FailureCode::UnknownTable,
                format!("there is no table with the id {}", table.0),
            )
        })
    }

    pub(super) fn on_get(&mut self, origin: Origin, get: Get, now: Now, effects: &mut Effects) {
        let id = self.new_id(origin);
        let mut turn = turn!(self, now, effects);
        match admission::admit_get(id, origin, get, &mut turn) {
            Ok(parts) => {
                if let Origin::Client { .. } = origin {
                    turn.observer.count_request(&parts.stored_key, false, now.instant);
                }
                self.begin_read(parts, now, effects);
            }
            Err(failure) => turn.refuse(origin, failure),
        }
    }

    pub(super) fn begin_read(&mut self, parts: ReadParts, now: Now, effects: &mut Effects) {
        let id = parts.id;
        let mut turn = turn!(self, now, effects);
        let (read, progress) =
            ReadOperation::begin(parts, &mut turn, &self.shard.hedge_delays, &self.shard.floors);
        let operation = Operation::Read(read);
        match progress {
            Progress::Continue => self.shard.operations.keep(id, operation),
            Progress::Done => self.on_ended(&operation),
        }
    }

    fn begin_scan(
        &mut self,
        origin: Origin,
        parts: Result<ScanParts, Failure>,
        now: Now,
        effects: &mut Effects,
    ) {
        let mut turn = turn!(self, now, effects);
        match parts {
            Ok(parts) => {
                if let (Origin::Client { .. }, Some(record)) =
                    (origin, turn.cluster.consensus.current())
                {
                    let token = record.vnodes.first_token(parts.routing.vnode);
                    turn.observer.load.note(parts.routing.table, token, false);
                }
                self.continue_scan(parts, now, effects);
            }
            Err(failure) => turn.refuse(origin, failure),
        }
    }

    /// Begins a scan that was counted as a request before.
    pub(super) fn continue_scan(&mut self, parts: ScanParts, now: Now, effects: &mut Effects) {
        let id = parts.id;
        let mut turn = turn!(self, now, effects);
        let (scan, progress) = ScanOperation::begin(parts, &mut turn);
        if progress == Progress::Continue {
            self.shard.operations.keep(id, Operation::Scan(Box::new(scan)));
        }
    }
}

pub(super) fn overloaded() -> Failure {
    not_done(
        FailureCode::Overloaded,
        "this node has the maximum number of requests in progress: try again later",
    )
}
