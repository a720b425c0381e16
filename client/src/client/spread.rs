//! The spread of a cluster record. A majority decides it, so for a moment some members still answer by the one before.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quoit_protocol::AskRecord;
use quoit_ring::{ClusterRecord, Epoch, NodeId};

use crate::runtime::Backoff;
use crate::{Client, ReadError};

/// How long a client waits for members that are behind.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a member may take to tell its epoch before it counts as unreachable.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The pauses before a member that is behind is asked again.
const PAUSES: Backoff = Backoff::new(5, 200);

impl Client {
    /// Waits for up to 5 s until all reachable members follow this record or a later one.
    #[doc(hidden)]
    pub async fn wait_for_members(&self, record: &ClusterRecord) {
        let members = Vec::from_iter(record.members.iter().map(|member| member.id));
        let follows =
            |node| async move { self.epoch_of(node).await.is_none_or(|it| it >= record.epoch) };
        // The record is decided in any case. A member that is slow gets it later.
        self.wait_for_each(&members, follows).await;
    }

    /// Asks these members until each one `follows`, for up to 5 s. Returns those that do.
    #[doc(hidden)]
    pub async fn wait_for_each<F: Future<Output = bool>>(
        &self,
        members: &[NodeId],
        follows: impl Fn(NodeId) -> F,
    ) -> Vec<NodeId> {
        let mut waits = Vec::new();
        for node in members {
            waits.push(self.runtime().within(SPREAD_TIMEOUT, self.ask_until(*node, &follows)));
        }
        join_all(waits).await.into_iter().flatten().collect()
    }

    pub(crate) async fn ask_until<F: Future<Output = bool>>(
        &self,
        node: NodeId,
        follows: impl Fn(NodeId) -> F,
    ) -> NodeId {
        let mut pauses = PAUSES;
        while !follows(node).await {
            self.runtime().sleep(pauses.pause()).await;
        }
        node
    }

    /// Like [`Client::refresh_record`], but catches up with all reachable members. For a refusal that would contradict what one of
    /// them may have told another client.
    pub(crate) async fn newest_record(&self) -> Result<Arc<ClusterRecord>, ReadError> {
        let known = self.record();
        let epochs = join_all(known.members.iter().map(|member| self.epoch_of(member.id))).await;
        let newest = epochs.into_iter().flatten().max();
        let began = self.runtime().now();
        let mut pauses = PAUSES;
        loop {
            let record = self.refresh_record().await?;
            if Some(record.epoch) >= newest || self.runtime().since(began) >= SPREAD_TIMEOUT {
                return Ok(record);
            }
            self.runtime().sleep(pauses.pause()).await;
        }
    }

    /// The epoch that a member follows; `None` if it does not answer. Unlike its status, its record is open to every role.
    pub(crate) async fn epoch_of(&self, node: NodeId) -> Option<Epoch> {
        let answer =
            self.runtime().within(ANSWER_TIMEOUT, self.ask_node(node, AskRecord::default())).await;
        Some(answer?.ok()?.record?.epoch)
    }
}
