//! Restores the objects of buckets. The merge delivers their manifests; this module finds their chunks in the folders, and writes each
//! object as a new upload, with its old ETag and time. Open uploads are not restored.

use std::sync::Arc;

use quoit_client::objects::{
    Bucket, Cluster, Condition, Directory, Frozen, Object, ObjectError, Objects, Tuning,
};
use quoit_client::{Limits, OperationError, Trail};
use quoit_protocol::Key;
use quoit_ring::Table;

use super::Contents;
use super::clock::Clock;
use super::merge::{Found, Row, value_of};

/// Maximum number of attempts to restore an object.
const ATTEMPTS_MAX: u32 = 4;

/// A bucket of the snapshot, and the one into which it is restored.
#[derive(Clone)]
pub(super) struct Buckets {
    source: Objects,
    clock: Clock,
    pub(super) target: Bucket,
}

impl Contents {
    /// The folders as a cluster that answers gets. A lost value is absent if the reader `notices_absence`, and is an error otherwise.
    pub(super) fn frozen(&self, notices_absence: bool) -> Arc<dyn Cluster> {
        let Self { sources, record, .. } = self.clone();
        Arc::new(Frozen(move |table, key: &Key| match value_of(&sources, &record, table, key) {
            Ok(Found::Value(bytes)) => Ok(Some(bytes)),
            Ok(Found::Absent) => Ok(None),
            Ok(Found::Lost) if notices_absence => Ok(None),
            Ok(Found::Lost) | Err(_) => Err(OperationError::Damaged { trail: Trail::default() }),
        }))
    }
}

impl Buckets {
    pub(super) fn new(contents: &Contents, was: &Table, target: Bucket, limits: &Limits) -> Self {
        let directory = Directory::new(
            contents.frozen(true),
            was.id,
            Tuning::of(was, limits),
            Default::default(),
        );
        Self { source: Objects::new(directory, was.code()), clock: contents.clock, target }
    }

    /// Returns whether the object was written; `false` if the target has it already.
    pub(super) async fn restore(&self, row: &Row) -> Result<bool, ObjectError> {
        let key = String::from_utf8_lossy(&row.key.partition);
        let object = self
            .source
            .head(&key)
            .await?
            .ok_or(ObjectError::Missing("the manifest of the object"))?;
        let mut attempts = 1;
        loop {
            match self.restore_once(&object).await {
                Err(error) if error.is_transient() && attempts < ATTEMPTS_MAX => attempts += 1,
                outcome => return outcome,
            }
        }
    }

    async fn restore_once(&self, object: &Object) -> Result<bool, ObjectError> {
        if let Some(present) =
            self.target.head(&object.key).await?.filter(|it| it.info == object.info)
            && self.is_readable(&present).await?
        {
            return Ok(false);
        }
        self.target
            .restore(
                &self.source,
                object,
                &object.key,
                self.clock.now().wall(),
                &Condition::default(),
            )
            .await
            .map(|()| true)
    }

    /// An operator restores a bucket also after the cluster has lost chunks.
    async fn is_readable(&self, object: &Object) -> Result<bool, ObjectError> {
        let read = async {
            let mut reader = self.target.read(object, 0..object.info.size).await?;
            while reader.next().await?.is_some() {}
            Ok(true)
        };
        read.await.or_else(|error| {
            if matches!(error, ObjectError::Missing(_)) { Ok(false) } else { Err(error) }
        })
    }
}
