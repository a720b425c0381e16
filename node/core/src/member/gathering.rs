//! Answers a client's request about the whole member. The shard at which it has arrived asks all shards, and combines their replies.

use std::cmp::min_by_key;
use std::collections::BTreeMap;

use quoit_protocol::ClientResponse;
use quoit_protocol::members::CopyingStatus;
use quoit_ring::VnodeIndex;
use quoit_ring::layout::Loss;
use quoit_ring::{ShardCount, ShardId};

use super::status;
use crate::cluster::ClientRequestId;
use crate::event::StatusDetail;

/// Maximum number of requests that wait for the replies of the shards.
const GATHERINGS_MAX: usize = 16_384;

/// What all shards are asked.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Question {
    /// For the latest hybrid time.
    Time,
    /// For the earliest record that a shard follows. Clients wait for it after a change: until then, the earlier rules still hold here.
    Record,
    /// For the members, and the progress of moves.
    Members,
    Status(StatusDetail),
    /// For the losses in one virtual node, or in all.
    Losses(Option<VnodeIndex>),
    /// The same, and the member then accepts them.
    LossesToAccept(Option<VnodeIndex>),
    /// To begin a pass of the scrub, and for the status afterwards.
    RunScrub,
}

/// The requests that wait for replies.
#[derive(Default)]
pub(crate) struct Gatherings {
    open: BTreeMap<u64, Gathering>,
    number: u64,
}

struct Gathering {
    client: ClientRequestId,
    /// The question that follows, if the present one only prepares it.
    next: Option<Question>,
    /// By the index of the shard.
    replies: Vec<Option<ClientResponse>>,
}

/// What follows the last reply.
pub(crate) enum Gathered {
    Answer(ClientRequestId, ClientResponse),
    Ask(ClientRequestId, Question),
    Accept(ClientRequestId, Vec<Loss>),
}

impl Gatherings {
    /// Begins to wait for the replies of `count` shards. Returns the number of their question; `None` if too many are open.
    pub(crate) fn begin(
        &mut self,
        client: ClientRequestId,
        next: Option<Question>,
        count: ShardCount,
    ) -> Option<u64> {
        if self.open.len() >= GATHERINGS_MAX {
            return None;
        }
        self.number += 1;
        self.open.insert(self.number, Gathering { client, next, replies: vec![None; count.get()] });
        Some(self.number)
    }

    pub(crate) fn on_reply(
        &mut self,
        from: ShardId,
        number: u64,
        reply: ClientResponse,
    ) -> Option<Gathered> {
        let replies = &mut self.open.get_mut(&number)?.replies;
        replies[from.index()] = Some(reply);
        if replies.iter().any(Option::is_none) {
            return None;
        }
        let Gathering { client, next, replies } = self.open.remove(&number)?;
        Some(match (next, combined(replies.into_iter().flatten().collect())) {
            (Some(Question::LossesToAccept(_)), ClientResponse::Losses(it)) => {
                Gathered::Accept(client, it.losses)
            }
            (Some(Question::LossesToAccept(_)) | None, answer) => Gathered::Answer(client, answer),
            (Some(question), _) => Gathered::Ask(client, question),
        })
    }
}

/// The answer of the member, from the replies of all its shards in their order.
fn combined(mut replies: Vec<ClientResponse>) -> ClientResponse {
    if let Some(at) = replies.iter().position(|it| matches!(it, ClientResponse::Failure(_))) {
        return replies.swap_remove(at);
    }
    let (mut first, mut statuses) = (replies.remove(0), Vec::new());
    for reply in replies {
        match (&mut first, reply) {
            (ClientResponse::Record(all), ClientResponse::Record(one)) => {
                all.time = all.time.max(one.time);
                all.record = min_by_key(all.record.take(), one.record, |it| {
                    it.as_ref().map(|record| record.epoch)
                });
            }
            (ClientResponse::Members(all), ClientResponse::Members(one)) => {
                add_copying(&mut all.copying, &one.copying);
            }
            (ClientResponse::Losses(all), ClientResponse::Losses(one)) => {
                all.losses.extend(one.losses);
                all.is_repairing |= one.is_repairing;
            }
            (ClientResponse::Status(_), ClientResponse::Status(one)) => statuses.push(*one),
            (first, other) => unreachable!("one question was answered by {first:?} and {other:?}"),
        }
    }
    if let ClientResponse::Status(all) = &mut first {
        status::add_statuses(all, statuses);
    }
    first
}

fn add_copying(all: &mut CopyingStatus, one: &CopyingStatus) {
    all.bytes += one.bytes;
    all.recent_bytes += one.recent_bytes;
    all.bytes_per_second_max = all.bytes_per_second_max.saturating_add(one.bytes_per_second_max);
    all.busy_bytes_per_second_max =
        all.busy_bytes_per_second_max.saturating_add(one.busy_bytes_per_second_max);
}

#[cfg(test)]
mod tests {
    use quoit_protocol::RecordAnswer;
    use quoit_ring::{ClusterRecord, Epoch, HybridTime};

    use super::*;
    use crate::turn::bench::record;

    #[test]
    fn a_member_follows_the_earliest_record_of_its_shards() {
        let answer = |epoch, time| {
            let record =
                Some(ClusterRecord { epoch: Epoch(epoch), ..record(1, Vec::new()) }.into());
            ClientResponse::from(Box::new(RecordAnswer::new(record, HybridTime(time))))
        };
        assert_eq!(combined(vec![answer(9, 1), answer(8, 2), answer(9, 3)]), answer(8, 3));
    }
}
