//! The weekly pass over a table of volumes. It deletes the dead pieces that killed servers and interrupted commands have left.
//!
//! Each virtual node has its turn in the week, so another node continues the pass without any stored progress.

use std::time::Duration;

use quoit_client::objects::Chore;
use quoit_client::rules::Retries;
use quoit_ring::{ClusterRecord, TableKind, VnodeIndex};
use quoit_volumes::{Error, Volumes};

use crate::job::{Context, Job, JobError, Piece};
use crate::supervisor::LOOK_PAUSE;

const REST_MAX: Duration = Duration::from_secs(10);

pub(super) struct DeadPieces {
    volumes: Volumes,
    turn_ms: u64,
    /// The number of the next turn since 1970.
    turn: u64,
    /// When that turn is due, by the monotonic clock.
    due_ms: u64,
    retries: Retries<VnodeIndex, Error>,
}

impl Job for DeadPieces {
    const NAME: &'static str = "dead-pieces";

    fn wanted(record: &ClusterRecord) -> Vec<Piece<'_>> {
        Piece::of_tables(record, |table| table.kind() == TableKind::Volumes)
    }

    fn begin(context: &Context) -> Self {
        let table = context.table();
        let record = context.client.record();
        let volumes = Volumes::new(table.cluster(), table.definition().id, &record);
        let turn_ms = table.tuning().pass_ms / u64::from(record.vnodes.get());
        let turn = context.host.corrected_clock().0 / turn_ms;
        let mut job = Self { volumes, turn_ms, turn, due_ms: 0, retries: Retries::default() };
        job.plan_next_turn(context);
        job
    }

    fn consequence(context: &Context) -> String {
        format!("some dead pieces of the volumes in {} are not deleted", context.table().name())
    }

    async fn step(&mut self, context: &Context) -> Result<(), JobError> {
        let vnodes = u64::from(context.client.record().vnodes.get());
        let in_turn =
            (self.due_ms <= now_ms(context)).then_some(VnodeIndex((self.turn % vnodes) as u32));
        if let Some(vnode) = in_turn.or_else(|| self.retries.due(now_ms(context))) {
            let pieces = self.volumes.collect_vnode(vnode).await;
            self.retries.note(
                vnode,
                pieces.map(|it| context.counts.add(Chore::Piece, it)),
                now_ms(context),
            );
        }
        if in_turn.is_some() {
            self.plan_next_turn(context);
        }
        context.report.progress(format!("{} of {vnodes} vnodes", self.turn % vnodes));
        Ok(self.retries.outcome()?)
    }

    fn pause(&self, context: &Context, took: Duration) -> Duration {
        // Each collection that deletes pieces fences the catalog. A snapshot or a clone succeeds only between two of them.
        let rest = (9 * took).min(REST_MAX);
        Duration::from_millis(self.due_ms.saturating_sub(now_ms(context))).min(LOOK_PAUSE).max(rest)
    }
}

impl DeadPieces {
    fn plan_next_turn(&mut self, context: &Context) {
        self.turn += 1;
        let left_ms = (self.turn * self.turn_ms).saturating_sub(context.host.corrected_clock().0);
        // After a leap of the clock, the pass neither stops nor races.
        self.due_ms = now_ms(context) + left_ms.clamp(self.turn_ms / 8, self.turn_ms);
    }
}

fn now_ms(context: &Context) -> u64 {
    context.client.runtime().now().0 / 1_000
}
