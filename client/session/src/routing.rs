//! Sends operations to nodes: checks each operation, and builds its message. The module `choice` selects the node. While
//! nodes refuse requests for overload, operations wait here in their queues (see `window`).

use std::sync::Arc;

use quoit_protocol::change::{ChangeId, KeyAction};
use quoit_protocol::edit::EditAction;
use quoit_protocol::facts::{Blank, Target};
use quoit_protocol::{AskNewerRecord, ClientRequest, Head, Write, value_checksum};
use quoit_ring::{ClusterRecord, ConflictPolicy, NodeId, Table, TableId};

use crate::check;
use crate::choice::Choice;
use crate::idempotent::Reform;
use crate::peer::{Peer, PeerId};
use crate::pending::{Attempt, Pending, Phase, Routing};
use crate::{
    Effect, Instant, LinkId, OperationError, OperationId, Request, Session, Throttling, transaction,
};

impl Session {
    /// Sends an operation to the best node, or queues it until a node can take it.
    pub(crate) fn dispatch(&mut self, now: Instant, id: OperationId, effects: &mut Vec<Effect>) {
        self.dequeue(id);
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        if now >= pending.operation.deadline {
            self.on_deadline(now, id, effects);
            return;
        }
        let is_watch = pending.operation.request.is_watch();
        let Some(record) = self.record.clone() else {
            self.wait_for_node(id, effects);
            return;
        };
        if pending.tried_table().is_some_and(|table| table >= record.table_id_next) {
            // Another client has begun the change, in a table that may have got the name since.
            let node = self.peers.nodes.iter().find(|(_, it)| it.up().is_some()).map(|it| *it.0);
            node.into_iter().for_each(|node| self.ask_record(node, effects));
            return self.back_off(now, id, 0, true, effects);
        }
        self.reform_write(id, &record);
        let table = match self.prepare(now, id, &record) {
            Ok(table) => table,
            Err(error) => {
                self.fail(id, error, effects);
                return;
            }
        };
        if table.is_some_and(|table| self.waits_for_time(now, id, (&record, table), effects))
            || self.waits_for_blind_attempt(now, id)
        {
            return;
        }
        let coordinator = table
            .filter(|table| table.options.policy == ConflictPolicy::Register || is_watch)
            .and_then(|table| self.choose_coordinator(now, id, &record, table));
        match coordinator.unwrap_or_else(|| self.choose(now, id, &record, table)) {
            Choice::Send(node, link) => self.send(now, id, node, link, &record, effects),
            Choice::Queue(nodes) => self.enqueue(now, id, nodes, effects),
            Choice::NoNode => {
                if let Some(node) = self.operations[&id].operation.request.only_node {
                    self.connect(now, PeerId::Node(node), effects);
                }
                self.wait_for_node(id, effects);
            }
        }
    }

    /// Queues an operation at overloaded nodes. The first of `nodes` that has room takes it. Until
    /// `overload_deadline` a timer looks for other nodes from time to time.
    fn enqueue(
        &mut self,
        now: Instant,
        id: OperationId,
        nodes: Vec<NodeId>,
        effects: &mut Vec<Effect>,
    ) {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        let until = pending.overload_deadline();
        if now >= until {
            let is_widened = nodes.iter().any(|node| {
                let peer = self.peers.node_mut(*node).expect("a chosen node is known");
                peer.window.widen_if_stalled(now, peer.in_flight, peer.waits_since)
            });
            return match is_widened {
                true => self.dispatch(now, id, effects),
                false => self.fail_overloaded(now, id, effects),
            };
        }
        let timer = until.min(now.plus_us(pending.hedge_after_us()));
        for node in &nodes {
            let peer = self.peers.node_mut(*node).expect("a chosen node is known");
            peer.window.queue.insert(id);
        }
        pending.phase = Phase::Queued;
        pending.queued_for = nodes;
        self.queued += 1;
        self.set_operation_timer(id, timer);
    }

    /// Removes an operation from its line, or from all queues. The caller must give it a new phase, or complete it.
    pub(crate) fn dequeue(&mut self, id: OperationId) {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        if let Phase::Throttled { line, .. } = pending.phase {
            pending.phase = Phase::WaitingForNode;
            return self.leave_line(id, line);
        }
        if pending.phase != Phase::Queued {
            return;
        }
        pending.phase = Phase::WaitingForNode;
        self.queued -= 1;
        for node in std::mem::take(&mut pending.queued_for) {
            if let Some(peer) = self.peers.node_mut(node) {
                peer.window.queue.remove(&id);
            }
        }
    }

    /// Sends queued operations to nodes that have room again, the oldest first.
    ///
    /// The loop ends, because an operation that is queued again goes only to nodes without room.
    pub(crate) fn dispatch_queued(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if self.queued > 0 {
            self.peers.nodes.values_mut().for_each(|peer| peer.window.expire(now));
        }
        while self.queued > 0 {
            let mut nodes = self.peers.nodes.values().filter(|peer| peer.has_room());
            let Some(&id) = nodes.find_map(|peer| peer.window.queue.first()) else { return };
            self.dispatch(now, id, effects);
        }
    }

    /// Finds other nodes for the operations that are queued at a node which was just disconnected.
    pub(crate) fn redispatch_queued(
        &mut self,
        now: Instant,
        node: NodeId,
        effects: &mut Vec<Effect>,
    ) {
        let Some(peer) = self.peers.node_mut(node) else { return };
        for id in std::mem::take(&mut peer.window.queue) {
            self.dispatch(now, id, effects);
        }
    }

    /// Tries again to send operations that wait for a node.
    pub(crate) fn dispatch_waiting(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        for id in self.waiting_for_node() {
            self.dispatch(now, id, effects);
        }
    }

    pub(crate) fn waiting_for_node(&self) -> Vec<OperationId> {
        let waits =
            self.operations.iter().filter(|(_, pending)| pending.phase == Phase::WaitingForNode);
        waits.map(|(&id, _)| id).collect()
    }

    /// Lets an operation wait for a node, or fails it if none can ever take it. Earlier attempts may still be
    /// answered.
    fn wait_for_node(&mut self, id: OperationId, effects: &mut Vec<Effect>) {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        let deadline = pending.operation.deadline;
        pending.phase = Phase::WaitingForNode;
        self.set_operation_timer(id, deadline);
        if self.peers.have_all_refused() {
            self.fail_unreachable(id, effects);
        } else if self.needs_newer_node(id) {
            self.fail_outdated(id, effects);
        }
    }

    /// Checks an operation against the cluster record and the limits, and computes its routing. Returns the table whose
    /// keys are read or written; `None` for requests that are not for keys.
    fn prepare<'a>(
        &mut self,
        now: Instant,
        id: OperationId,
        record: &'a ClusterRecord,
    ) -> Result<Option<&'a Table>, OperationError> {
        let blind_ms = self.blind_ms(id);
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        if let ClientRequest::Transact(transact) = &mut pending.operation.request.message {
            transaction::verify_tables(transact, record)?;
            if pending.routing.is_none() {
                transaction::complete(transact, record, &mut self.random)?;
            }
        }
        let tried = pending.tried_table();
        pending.follow_name(record)?;
        let request = &pending.operation.request;
        let table = match request.table() {
            // The source of a restore may be a kept table, which only the nodes know.
            Some(id) if matches!(request.message, ClientRequest::ReadPast(_)) => {
                record.table_by_id(id)
            }
            Some(id) => Some(record.table_or_owner(id).ok_or(OperationError::UnknownTable(id))?),
            None => None,
        };
        // A copy of a table may have the effect of a change, but not its id. It would count an addition twice, or find a condition false.
        // A truncation has neither, but it may have been filled again by the time a caller repeats the change.
        if let (Some(tried), Some(asked), Some(table)) = (tried, request.table(), table)
            && tried != asked
            && (!table.is_truncation || pending.repeats_operation())
        {
            pending.is_forgotten = true;
            pending.trail.note(None, "the table was replaced since the first attempt".to_owned());
            return Err(OperationError::UnknownTable(tried));
        }
        let is_separate = record.is_separate();
        if let (Some(table), Some(level)) = (table, pending.operation.level)
            && !is_separate
        {
            level.required(table.replicas_max()).map_err(OperationError::Level)?;
        }
        if let Some(node) = request.only_node {
            let member = record.member(node).ok_or(OperationError::UnknownNode(node))?;
            let new = || Peer::new(member.address, Instant(0));
            self.peers.nodes.entry(node).or_insert_with(new);
        }
        if pending.routing.is_none() {
            check::verify_size(&request.message, &self.limits.unwrap_or_default())?;
            pending.routing = routing_of(request, record);
        }
        if let ClientRequest::Write(Write { write_id: Some(_), .. }) = request.message
            && pending.write_id.is_none()
        {
            pending.write_id = Some(self.random.write_id());
        }
        if let Some(chosen) = request.chosen_id() {
            // Other clients may send the same edit at any moment. A later beginning could lie after one of their attempts.
            let begun = chosen.begun.max(self.time);
            pending.change_id.get_or_insert(ChangeId { begun, ..chosen });
        } else if request.is_change() && pending.repeated_id().is_none() {
            // While no earlier attempt can have made the change, each attempt gets a new id with the current time. A
            // node refuses a change if the key's list of changes does not go back to the time in the id.
            let begun = pending.accepted_time.unwrap_or(self.time);
            pending.change_id = Some(match (&request.message, pending.reform, request.table()) {
                // Its idempotency id stays, because the routing follows from it.
                (ClientRequest::Transact(it), ..) => ChangeId { begun, ..it.change_id() },
                (_, Some(Reform::Plain), _) => {
                    ChangeId::blind(self.random.write_id(), begun, blind_ms)
                }
                (_, None, Some(table)) => ChangeId::in_table(self.random.write_id(), begun, table),
                _ => ChangeId { write: self.random.write_id(), begun },
            });
            pending.id_chosen_at = now;
        }
        if is_separate {
            self.confine(now, id, record, table)?;
        }
        Ok(table)
    }

    fn send(
        &mut self,
        now: Instant,
        id: OperationId,
        node: NodeId,
        link: LinkId,
        record: &Arc<ClusterRecord>,
        effects: &mut Vec<Effect>,
    ) {
        let request = self.next_request();
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        let time = pending.accepted_time.unwrap_or(self.time).max(pending.least_time());
        let mut message = message(now, pending, record, time);
        if let ClientRequest::Write(Write { head, .. }) = &mut message
            && pending.operation.retry.throttling == Throttling::Exempt
        {
            // The flag also lifts the limit of siblings, which tables without a quota have too.
            head.is_exempt = true;
        }
        if pending.operation.request.needs_only_newer_record() {
            message = AskNewerRecord::new(record.epoch).into();
        }
        let earlier = pending.described.take();
        let described = self.describe_tables(&mut message, node, earlier);
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        pending.described = described;
        pending.open.push(request);
        pending.trail.attempts += 1;
        pending.phase = Phase::InFlight;
        if !pending.tried.contains(&node) {
            pending.tried.push(node);
        }
        if pending.operation.request.is_write() {
            // The outcome is unknown from here on, until a node reports that the write is not done, or the driver that
            // this attempt was not sent.
            pending.uncertain += 1;
        }
        let timer = pending.second_node_at(now);
        let is_counted = !pending.operation.request.is_watch();
        self.set_operation_timer(id, timer);
        let attempt =
            Attempt { operation: id, node, link, sent: now, is_penalised: false, is_counted };
        self.attempts.insert(request, attempt);
        if is_counted {
            self.peers.node_mut(node).expect("a chosen node is known").on_sent(now);
            self.keep_vigil(now);
        }
        effects.push(Effect::Send { link, request, message });
    }
}

impl Pending {
    /// The table in which an earlier attempt, also one of an earlier operation, may have made this change. `None` for a write that any
    /// table may get again.
    fn tried_table(&self) -> Option<TableId> {
        let id = self.repeated_id().filter(|_| self.reform.is_none())?;
        id.table().or(self.operation.request.table().filter(|_| self.trail.attempts > 0))
    }

    /// Directs the request to the table that its caller means in this record.
    fn follow_name(&mut self, record: &ClusterRecord) -> Result<(), OperationError> {
        let Request { message, follows: Some(meant), .. } = &mut self.operation.request else {
            return Ok(());
        };
        let Blank::Head(head) = message.blank() else { return Ok(()) };
        // An attempt may have written to the present table. Another table may get the write only if that one is dropped.
        let may_be_done = self.trail.attempts > 0 && self.uncertain > 0;
        if may_be_done && record.table_by_id(head.table).is_some() {
            return Ok(());
        }
        let successor = record.successor_of(meant).ok_or(OperationError::UnknownTable(meant.id))?;
        if std::mem::replace(&mut head.table, successor.id) != successor.id
            && let ClientRequest::Get(get) = message
        {
            // The new table never gets the versions that a session has seen in the former one.
            get.at_least = Default::default();
        }
        Ok(())
    }
}

/// Token and virtual node of a request; `None` for requests that are not for keys.
fn routing_of(request: &Request, record: &ClusterRecord) -> Option<Routing> {
    let partition = match request.message.facts().target {
        Target::Partition(_, partition) => partition,
        Target::Vnode(&Head { vnode, .. }) => {
            assert!(vnode.0 < record.vnodes.get(), "{vnode:?} is not on the ring");
            return Some(Routing { token: None, vnode });
        }
        Target::Node => return None,
    };
    let token = record.token(partition);
    Some(Routing { token: Some(token), vnode: record.vnodes.vnode_of(token) })
}

/// The message for the wire, with the time that is left.
fn message(
    now: Instant,
    pending: &Pending,
    record: &ClusterRecord,
    time: quoit_ring::HybridTime,
) -> ClientRequest {
    let left_ms = pending.operation.deadline.since_us(now) / 1_000;
    let deadline_ms = u32::try_from(left_ms).unwrap_or(u32::MAX).max(1);
    let routing = || pending.routing.expect("prepare has computed the routing");
    let mut message = pending.operation.request.message.clone();
    match message.blank() {
        Blank::None => {}
        Blank::Deadline(blank) => *blank = deadline_ms,
        Blank::Head(head) => {
            let vnode = routing().vnode;
            *head = Head {
                table: head.table,
                vnode,
                configuration: record.configuration(vnode),
                time,
                deadline_ms,
                level: pending.operation.level,
                trace: pending.operation.trace,
                is_exempt: pending.operation.retry.throttling == Throttling::Exempt
                    && record.table_or_owner(head.table).is_some_and(|it| it.quota.is_set()),
            };
        }
    }
    let checksum_of =
        |value: &[u8]| value_checksum(routing().token.expect("a value has a key"), value);
    if let ClientRequest::Write(write) = &mut message {
        write.checksum = write.value.as_deref().map_or(0, checksum_of);
        write.write_id = pending.write_id;
    } else if let ClientRequest::ChangeKey(change) = &mut message {
        if let KeyAction::Put { value, checksum, .. }
        | KeyAction::PutExpiring { value, checksum, .. } = &mut change.action
        {
            *checksum = checksum_of(value);
        }
        change.id = pending.change_id.expect("prepare has chosen an id");
        change.is_repeated = pending.uncertain > 0;
    } else if let ClientRequest::EditKey(request) = &mut message {
        if let EditAction::Put { item, checksum } = &mut request.edit.action {
            *checksum = checksum_of(item);
        }
        request.id = pending.change_id.expect("prepare has chosen an id");
        request.is_repeated = pending.uncertain > 0;
        if let Some(attempt) = &mut request.attempt {
            *attempt = attempt.saturating_add(pending.trail.attempts.into());
            // One uncertain sending stands for the caller's earlier attempts. With a further one, this attempt could count twice.
            request.may_be_made_again &= pending.uncertain == 1;
        }
    } else if let ClientRequest::Transact(transact) = &mut message {
        transact.begun = pending.change_id.map_or(time, |change| change.begun);
        transact.is_repeated = pending.uncertain > 0;
    } else if let ClientRequest::ReadLane(read) = &mut message {
        // Rounded up, so that the first attempt waits for as long as the caller has asked.
        let left_ms = pending.wait_end().since_us(now).div_ceil(1_000);
        read.wait_ms = u32::try_from(left_ms).unwrap_or(read.wait_ms);
    }
    message
}
