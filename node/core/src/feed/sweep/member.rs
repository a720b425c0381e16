//! A member's side of sweeps: checks the question of a sweeper, and passes it to the storage worker.

use std::collections::BTreeMap;

use quoit_ring::tracking::SweepKind;
use quoit_ring::{ClusterRecord, ConflictPolicy, NodeId, TableId};
use quoit_storage::store::DueKeys;

use super::send;
use crate::cluster::Cluster;
use crate::event::{StorageAnswer, StorageRequest, Tag};
use crate::feed::due::DueJob;
use crate::messages::sweeps::{KeyList, KeyRange, Obstacle, SweepAnswer, SweepQuestion};
use crate::repair::hints::Hints;
use crate::shard::leftover_vnodes::LeftoverVnodes;
use crate::shard::pacing::Pacing;
use crate::storage::listing::KeySearch;
use crate::turn::Turn;

/// How long a question may wait for the storage worker, in milliseconds.
const QUEUE_MS: u64 = 5_000;

/// The questions that wait for the storage worker, whose queue limits their number.
#[derive(Debug, Default)]
pub(crate) struct SweepQuestions {
    /// By the number of the storage request: the sweeper, its number for the question, and the question.
    open: BTreeMap<u64, ((NodeId, u64), SweepQuestion)>,
    number: u64,
}

/// What this node holds beside its replicas' keys.
pub(crate) struct Holdings<'a> {
    pub(crate) due: &'a DueJob,
    pub(crate) hints: &'a Hints,
    pub(crate) leftover_vnodes: &'a LeftoverVnodes,
}

impl SweepQuestions {
    pub(crate) fn on_question(
        &mut self,
        from: (NodeId, u64),
        question: SweepQuestion,
        due: &DueJob,
        turn: &mut Turn<'_>,
    ) {
        let request = match admit(&question, turn.cluster, due) {
            Ok(_) if turn.is_storage_full() => Err(Obstacle::Disk),
            Ok(request) => turn.verify_disk(request).map_err(|_| Obstacle::Disk),
            Err(obstacle) => Err(obstacle),
        };
        match request {
            Ok(request) => {
                self.number += 1;
                self.open.insert(self.number, (from, question));
                turn.outbox.ask_storage(
                    Tag::Sweep(self.number),
                    request,
                    turn.instant().plus_ms(QUEUE_MS),
                );
            }
            Err(obstacle) => send(from.0, from.1, Box::new(SweepAnswer::Refused(obstacle)), turn),
        }
    }

    pub(crate) fn on_storage(
        &mut self,
        number: u64,
        answer: StorageAnswer,
        turn: &mut Turn<'_>,
        holdings: &Holdings<'_>,
        pacing: &Pacing,
    ) {
        let Some(((to, request), question)) = self.open.remove(&number) else { return };
        let listed = |list| SweepAnswer::Listed { list, share_percent: pacing.share.percent() };
        // The owners may have changed while the disk was busy.
        let admitted = admit(&question, turn.cluster, holdings.due);
        let answer = admitted.and_then(|_| match (&question, answer) {
            (SweepQuestion::Fence(_, table), StorageAnswer::Saved(Ok(()))) => {
                holdings.fenced(*table)
            }
            (SweepQuestion::List(_), StorageAnswer::Listed(list)) => {
                list.map(listed).ok_or(Obstacle::Untrusted)
            }
            (SweepQuestion::List(range), StorageAnswer::Due(found)) => {
                let until = holdings.due.draining(range.table).map(|(until, _)| until);
                let is_drained = |it: &DueKeys| {
                    it.is_complete && it.earliest.is_none_or(|due| Some(due) > until)
                };
                found
                    .iter()
                    .all(is_drained)
                    .then(|| listed(KeyList::default()))
                    .ok_or(Obstacle::Flags)
            }
            _ => Err(Obstacle::Disk),
        });
        send(to, request, Box::new(answer.unwrap_or_else(SweepAnswer::Refused)), turn);
    }
}

impl Holdings<'_> {
    /// The answer to a fence, once the earlier writes are durable.
    fn fenced(&self, table: TableId) -> Result<SweepAnswer, Obstacle> {
        // A write that only fallbacks have acknowledged gets its flag when it reaches a primary.
        let draining = self.due.draining(table).zip(self.hints.oldest_stand_in());
        if self.leftover_vnodes.is_searching
            || draining.is_some_and(|((until, _), oldest)| oldest <= until)
        {
            return Err(Obstacle::Leftovers);
        }
        Ok(SweepAnswer::Fenced { leftovers: self.leftover_vnodes.unsent.iter().copied().collect() })
    }
}

/// Checks a question against the record in force, and turns it into a request to the storage worker.
fn admit(
    question: &SweepQuestion,
    cluster: &Cluster,
    due: &DueJob,
) -> Result<StorageRequest, Obstacle> {
    if !cluster.continuity.is_confirmed() {
        return Err(Obstacle::Untrusted);
    }
    let record = cluster.consensus.current().ok_or(Obstacle::OtherRecord)?;
    match question {
        // This replica admits no more steps of rounds from earlier epochs, and a list must not overtake those that it has admitted.
        SweepQuestion::Fence(epoch, _) if *epoch <= record.epoch => Ok(StorageRequest::Barrier),
        SweepQuestion::Fence(..) => Err(Obstacle::OtherRecord),
        SweepQuestion::List(range) => {
            let search = search_of(range, record, cluster.own()).ok_or(Obstacle::OtherRecord)?;
            if search.table.options.policy == ConflictPolicy::Register
                || range.sweep.kind != SweepKind::Drain
            {
                return Ok(StorageRequest::ListKeys(Box::new(search)));
            }
            // Each change that is not published has a flag at the replicas that hold it, so no keys need to be compared.
            let (_, search) = due.draining(range.table).ok_or(Obstacle::OtherRecord)?;
            Ok(StorageRequest::Due(vec![search]))
        }
    }
}

fn search_of(range: &KeyRange, record: &ClusterRecord, own: NodeId) -> Option<KeySearch> {
    let table = record.table_by_id(range.table)?;
    let is_served = range.vnodes.iter().all(|&(vnode, configuration)| {
        vnode.0 < record.vnodes.get()
            && record.configuration(vnode) == configuration
            && record.is_primary(own, vnode, table.placement())
    });
    let is_ascending = range.vnodes.is_sorted_by(|a, b| a.0 < b.0);
    (is_served && is_ascending && range.began <= record.epoch).then(|| KeySearch {
        range: range.clone(),
        table: table.clone(),
        vnodes: record.vnodes,
        ring_key: record.ring_key,
    })
}
