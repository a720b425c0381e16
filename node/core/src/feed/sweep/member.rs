//! A member's side of sweeps: checks the question of a sweeper, and passes it to the storage worker.

use std::collections::BTreeMap;

use quoit_ring::{ClusterRecord, NodeId};

use super::listing::KeySearch;
use super::send;
use crate::cluster::Cluster;
use crate::event::{StorageAnswer, StorageRequest, Tag};
use crate::messages::sweeps::{KeyRange, Obstacle, SweepAnswer, SweepQuestion};
use crate::shard::leftover_vnodes::LeftoverVnodes;
use crate::shard::pacing::Pacing;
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

impl SweepQuestions {
    pub(crate) fn on_question(
        &mut self,
        from: (NodeId, u64),
        question: SweepQuestion,
        turn: &mut Turn<'_>,
    ) {
        let request = match admit(&question, turn.cluster) {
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
        leftover_vnodes: &LeftoverVnodes,
        pacing: &Pacing,
    ) {
        let Some(((to, request), question)) = self.open.remove(&number) else { return };
        // The owners may have changed while the disk was busy.
        let answer = match (admit(&question, turn.cluster), answer) {
            (Err(obstacle), _) => SweepAnswer::Refused(obstacle),
            (Ok(_), StorageAnswer::Saved(Ok(()))) if leftover_vnodes.is_searching => {
                SweepAnswer::Refused(Obstacle::Leftovers)
            }
            (Ok(_), StorageAnswer::Saved(Ok(()))) => {
                SweepAnswer::Fenced { leftovers: leftover_vnodes.unsent.iter().copied().collect() }
            }
            (Ok(_), StorageAnswer::Listed(Some(list))) => {
                SweepAnswer::Listed { list, share_percent: pacing.share.percent() }
            }
            (Ok(_), StorageAnswer::Listed(None)) => SweepAnswer::Refused(Obstacle::Untrusted),
            (Ok(_), _) => SweepAnswer::Refused(Obstacle::Disk),
        };
        send(to, request, Box::new(answer), turn);
    }
}

/// Checks a question against the record in force, and turns it into a request to the storage worker.
fn admit(question: &SweepQuestion, cluster: &Cluster) -> Result<StorageRequest, Obstacle> {
    if !cluster.continuity.is_confirmed() {
        return Err(Obstacle::Untrusted);
    }
    let record = cluster.consensus.current().ok_or(Obstacle::OtherRecord)?;
    match question {
        // This replica admits no more steps of rounds from earlier epochs, and a list must not overtake those that it has admitted.
        SweepQuestion::Fence(epoch) if *epoch <= record.epoch => Ok(StorageRequest::Barrier),
        SweepQuestion::Fence(_) => Err(Obstacle::OtherRecord),
        SweepQuestion::List(range) => {
            let search = search_of(range, record, cluster.own()).ok_or(Obstacle::OtherRecord)?;
            Ok(StorageRequest::ListKeys(Box::new(search)))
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
