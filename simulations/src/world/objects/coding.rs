//! The coders of a bucket with an erasure code, and invariant 56: once the marks are cleared, each object can be read without any m seats.

use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quoit_objects::{Answered, Cluster, Coder, Counts, Error, Failed};
use quoit_protocol::members::AskMembers;
use quoit_protocol::{ClientRequest, ClientResponse};
use quoit_ring::{ClusterRecord, Companion, Level, TableId};
use quoit_session::{Answer, Request};
use quoit_simulated_cluster::SimulatedCluster;

use super::BUCKET;
use super::ending::ROUNDS_MAX;
use super::user::User;
use crate::plan::objects::KEYS;
use crate::world::World;
use crate::world::tasks::Link;

/// The cluster after the loss of the fragments in some tables.
#[derive(Debug)]
struct Without(Arc<Link>, Vec<TableId>);

impl World {
    /// Starts a coder beside each worker. All of them take all virtual nodes, so they compete.
    pub(super) fn start_coders(&mut self, cluster: &mut SimulatedCluster) {
        let plan = self.objects_plan().clone();
        self.objects.is_coding.set(true);
        for (client, delays) in (1..).zip(plan.workers).filter(|_| plan.code.is_some()) {
            for rebuilds in [false, true] {
                let (counts, goes_on) =
                    (Arc::clone(&self.objects.counts), Rc::clone(&self.objects.is_coding));
                self.begin_task(cluster, (BUCKET, client), delays, async move |user| {
                    let mut coder = user.coder(counts);
                    while goes_on.get() {
                        user.sleep(user.tuning.tick_ms()).await;
                        let Some(record) = user.whole_record().await else { continue };
                        // The next call goes on.
                        let _ = match rebuilds {
                            true => coder.rebuild(&record, |_| true).await,
                            false => coder.convert(&record, |_| true).await,
                        };
                    }
                });
            }
        }
    }
}

impl User {
    pub(super) fn coder(&self, counts: Arc<Counts>) -> Coder {
        let tuning = self.tuning;
        Coder::new(self.link.clone(), move |_| tuning, counts)
    }

    /// Lets a coder work until no mark is left.
    pub(super) async fn clear_marks(&self, counts: Arc<Counts>) {
        if self.table.code().is_none() {
            return;
        }
        let (mut coder, mut outcome) = (self.coder(counts), Ok(()));
        for _ in 0..ROUNDS_MAX {
            match self.whole_record().await {
                Some(record) if record.marks().is_empty() => return,
                Some(record) => outcome = coder.rebuild(&record, |_| true).await,
                None => {}
            }
            self.sleep(1_000).await;
        }
        self.checks()
            .fragments
            .expect(false, || format!("marks stay after the faults: {outcome:?}"));
    }

    /// Reads all objects without each group of m seats. If any fragment is missing, one of these readings has fewer than k.
    pub(super) async fn check_fragments(&self) {
        let Some(code) = self.table.code() else { return };
        let tables =
            Vec::from_iter(code.seats().map(|seat| Companion::Fragments(seat).of(self.table.id)));
        for lost in tables.chunks(code.parity().into()) {
            let bucket = self.bucket_in(Without(self.link.clone(), lost.to_vec()));
            for key in KEYS {
                let outcome = self.verify(&bucket, key).await;
                let is_right = outcome.as_ref().err().is_none_or(Error::is_transient);
                self.checks()
                    .fragments
                    .expect(is_right, || format!("{key} without {lost:?}: {outcome:?}"));
            }
        }
    }

    async fn whole_record(&self) -> Option<ClusterRecord> {
        match self.link.perform(Request::new(AskMembers {}), None).await.ok()?.answer {
            Answer::Other(ClientResponse::Members(members)) => members.record,
            other => panic!("the question for the members is answered with {other:?}"),
        }
    }
}

impl Cluster for Without {
    fn perform(
        &self,
        request: Request,
        level: Option<Level>,
    ) -> BoxFuture<'static, Result<Answered, Failed>> {
        match request.message().clone().for_everything() {
            ClientRequest::Get(get) if self.1.contains(&get.head.table) => {
                Box::pin(async { Ok(Answered::of_value(None)) })
            }
            _ => self.0.perform(request, level),
        }
    }

    fn sleep(&self, ms: u64) -> BoxFuture<'static, ()> {
        self.0.sleep(ms)
    }

    fn elapsed_ms(&self) -> u64 {
        self.0.elapsed_ms()
    }

    fn random(&self) -> u128 {
        self.0.random()
    }
}
