//! The spread of a cluster record. A majority decides it, so for a moment some members still answer by the one before.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quoit_protocol::AskRecord;
use quoit_ring::{ClusterRecord, Epoch, NodeId};
use tokio::time::{Instant, sleep, timeout};

use crate::{Client, ReadError};

/// How long a client waits for members that are behind.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a member may take to tell its epoch before it counts as unreachable.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before a member that is behind is asked again.
const PAUSE: Duration = Duration::from_millis(20);

impl Client {
    /// Waits for up to 5 s until all reachable members follow this record or a later one.
    #[doc(hidden)]
    pub async fn wait_for_members(&self, record: &ClusterRecord) {
        let waits = record.members.iter().map(|member| async move {
            while self.epoch_of(member.id).await.is_some_and(|epoch| epoch < record.epoch) {
                sleep(PAUSE).await;
            }
        });
        // The record is decided in any case. A member that is slow gets it later.
        let _ = timeout(SPREAD_TIMEOUT, join_all(waits)).await;
    }

    /// Like [`Client::refresh_record`], but catches up with all reachable members. For a refusal that would contradict what one of
    /// them may have told another client.
    pub(crate) async fn newest_record(&self) -> Result<Arc<ClusterRecord>, ReadError> {
        let known = self.record();
        let epochs = join_all(known.members.iter().map(|member| self.epoch_of(member.id))).await;
        let (newest, began) = (epochs.into_iter().flatten().max(), Instant::now());
        loop {
            let record = self.refresh_record().await?;
            if Some(record.epoch) >= newest || began.elapsed() >= SPREAD_TIMEOUT {
                return Ok(record);
            }
            sleep(PAUSE).await;
        }
    }

    /// The epoch that a member follows; `None` if it does not answer. Unlike its status, its record is open to every role.
    pub(crate) async fn epoch_of(&self, node: NodeId) -> Option<Epoch> {
        let answer = timeout(ANSWER_TIMEOUT, self.ask_node(node, AskRecord {})).await;
        Some(answer.ok()?.ok()?.record?.epoch)
    }
}
