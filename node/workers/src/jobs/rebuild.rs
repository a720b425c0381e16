//! Rebuilds lost fragments (`internals/erasure-coding.md`). A node takes the virtual nodes in which it is the first marked owner that is up.

use std::sync::Arc;
use std::time::Duration;

use quoit_client::objects::{Chore, Coder};
use quoit_ring::ClusterRecord;

use crate::LOG_TARGET;
use crate::job::{Context, Job, JobError, Piece};
use crate::supervisor::{LOOK_PAUSE, members_up};

pub(super) struct Rebuild {
    coder: Coder,
    /// Only the whole record has the marks.
    whole: Option<ClusterRecord>,
    /// Whether the last step has failed, and has rebuilt nothing.
    was_in_vain: bool,
}

impl Job for Rebuild {
    const NAME: &'static str = "rebuild";

    fn wanted(record: &ClusterRecord) -> Vec<Piece<'_>> {
        Piece::of_members(record, record.fragment_seats() > 0)
    }

    fn begin(context: &Context) -> Self {
        Self {
            coder: context.client.coder(Arc::clone(&context.counts)),
            whole: None,
            was_in_vain: false,
        }
    }

    fn consequence(_: &Context) -> String {
        "some lost fragments are not rebuilt".to_owned()
    }

    async fn step(&mut self, context: &Context) -> Result<(), JobError> {
        let Context { client, node, counts, .. } = context;
        if self
            .whole
            .as_ref()
            .is_none_or(|it| it.epoch < client.record().epoch || !it.marks().is_empty())
        {
            self.whole = client.members(Some(*node)).await?.record;
        }
        let record = self.whole.as_ref().ok_or("this node has no record yet")?;
        context.report.progress(format!("{} vnodes left in the cluster", record.marks().len()));
        if record.marks().is_empty() {
            return Ok(());
        }
        let up = members_up(client, *node).await?;
        let is_own = |vnode| record.marked_owners(vnode).find(|it| up.contains(it)) == Some(*node);
        let rebuilt_before = counts.get(Chore::Rebuild);
        let lost_before = counts.get(Chore::LostChunk);
        let outcome = self.coder.rebuild(record, is_own).await;
        if let chunks @ 1.. = counts.get(Chore::LostChunk) - lost_before {
            tracing::error!(target: LOG_TARGET, chunks, "objects have lost too many fragments: restore their bucket from a backup");
        }
        self.was_in_vain = outcome.is_err() && counts.get(Chore::Rebuild) == rebuilt_before;
        Ok(outcome?)
    }

    fn pause(&self, _: &Context, took: Duration) -> Duration {
        // While a member is away, each step lists the same keys in vain.
        if self.was_in_vain { LOOK_PAUSE + took } else { LOOK_PAUSE }
    }
}
