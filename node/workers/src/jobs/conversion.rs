//! Converts chunks into fragments (`internals/erasure-coding.md`). A node takes the virtual nodes whose first seat it has. A conversion
//! needs all seats, so nobody stands in for a node that is down.

use std::sync::Arc;
use std::time::Duration;

use quoit_client::objects::{Chore, Coder};
use quoit_ring::ClusterRecord;

use crate::job::{Context, Job, JobError, Piece};
use crate::supervisor::LOOK_PAUSE;

pub(super) struct Conversion(Coder);

impl Job for Conversion {
    const NAME: &'static str = "conversion";

    fn wanted(record: &ClusterRecord) -> Vec<Piece<'_>> {
        Piece::of_members(record, record.fragment_seats() > 0)
    }

    fn begin(context: &Context) -> Self {
        Self(context.client.coder(Arc::clone(&context.counts)))
    }

    fn consequence(_: &Context) -> String {
        "some chunks are not converted into fragments".to_owned()
    }

    async fn step(&mut self, context: &Context) -> Result<(), JobError> {
        let record = context.client.record();
        let outcome =
            self.0.convert(&record, |vnode| record.is_primary(context.node, vnode, 1)).await;
        context
            .report
            .progress(format!("{} chunks converted", context.counts.get(Chore::Conversion)));
        Ok(outcome?)
    }

    fn pause(&self, _: &Context, _: Duration) -> Duration {
        LOOK_PAUSE
    }
}
