//! Invariant 57: a snapshot that counts as complete has the chunks of its manifests. Each snapshot is read from all its parts, and without
//! each one of them. Snapshots during which owners or N have changed are left out.

use std::sync::Arc;

use quoit_objects::{Condition, Error, Frozen};
use quoit_protocol::Key;
use quoit_ring::WallTime;

use super::user::User;
use crate::plan::objects::KEYS;
use crate::world::parts::{Part, Snapshot};

/// The key under which objects are restored. No other operation uses it.
const RESTORED: &str = "restored";

impl User {
    /// Reads all objects of a snapshot, and restores the largest one into the bucket.
    pub(super) async fn check_snapshot(&self, parts: &[Arc<Part>]) {
        for missing in 0..=parts.len() {
            let Some(snapshot) = Snapshot::without(missing, parts, &self.table) else { continue };
            let nodes = snapshot.nodes();
            let source =
                self.bucket_in(Frozen(move |table, key: &Key| Ok(snapshot.value(table, key))));
            let mut objects = Vec::new();
            for key in KEYS {
                let outcome = self.verify(&source, key).await;
                self.checks().snapshots.expect(outcome.is_ok(), || {
                    format!("{key} in the parts of {nodes:?}: {outcome:?}")
                });
                objects.extend(outcome.ok().flatten());
            }
            if let Some(object) =
                objects.iter().max_by_key(|it| it.info.size).filter(|_| missing == parts.len())
            {
                let restore = async {
                    self.bucket()
                        .restore(&source, object, RESTORED, WallTime(0), &Condition::default())
                        .await?;
                    self.verify(&self.bucket(), RESTORED).await
                };
                let began_us = self.now_us();
                let outcome = restore.await.map(|it| it.is_some_and(|it| it.info == object.info));
                let is_right = match &outcome {
                    Ok(is_equal) => *is_equal,
                    // Across datacenters, a few requests take as long as the short silence that a run permits.
                    Err(Error::NoUpload) => self.now_us() - began_us > self.tuning.grace_ms * 1_000,
                    Err(error) => error.is_transient(),
                };
                self.checks()
                    .snapshots
                    .expect(is_right, || format!("the restore of {object:?}: {outcome:?}"));
            }
        }
    }
}
