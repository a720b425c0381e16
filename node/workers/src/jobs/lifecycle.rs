//! Applies the lifecycle rules of a bucket. A change of the rules is one of the table's definition, and so begins the job again.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use quoit_client::Table;
use quoit_client::objects::{Chore, Condition, Multipart, Object, ObjectError, Objects};
use quoit_client::rules::{LIFECYCLE_SETTING, LifecycleRule, ObjectWalk};
use quoit_client::runtime::Instant;
use quoit_ring::{ClusterRecord, WallTime};

use crate::job::{Context, Job, JobError, Piece};

/// Longest pause between two passes. It is 24 grace periods if those are shorter.
const PERIOD_MAX: Duration = Duration::from_secs(86_400);
/// Shortest pause before a pass tries again what has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Lifecycle {
    pass: LifecyclePass,
    period: Duration,
    /// When the pass had gone through all objects once.
    passed_at: Option<Instant>,
    has_failed: bool,
    deleted: AtomicU64,
}

impl Job for Lifecycle {
    const NAME: &'static str = "lifecycle";

    fn wanted(record: &ClusterRecord) -> Vec<Piece<'_>> {
        Piece::of_tables(record, |table| table.setting(LIFECYCLE_SETTING).is_some())
    }

    fn begin(context: &Context) -> Self {
        let table = context.table();
        let setting = table.definition().setting(LIFECYCLE_SETTING).unwrap_or_default();
        Self {
            pass: LifecyclePass::of(&table, context.host.lifecycle_rules(setting)),
            period: PERIOD_MAX.min(24 * Duration::from_millis(table.tuning().grace_ms)),
            passed_at: None,
            has_failed: false,
            deleted: AtomicU64::new(0),
        }
    }

    fn consequence(context: &Context) -> String {
        format!(
            "the lifecycle rules of the bucket {} are not applied to all objects",
            context.table().name()
        )
    }

    async fn step(&mut self, context: &Context) -> Result<(), JobError> {
        // An object that always fails must not delay the next pass over the others.
        if self.until_next_pass(context).is_zero() {
            *self = Self::begin(context);
        }
        let count = |more| {
            context.counts.add(Chore::Expiry, more);
            let deleted = self.deleted.fetch_add(more, Ordering::Relaxed) + more;
            context.report.progress(format!("{deleted} deleted in the latest pass"));
        };
        count(0);
        let outcome = self.pass.advance(context.host.corrected_clock(), &|| count(1)).await;
        self.passed_at.get_or_insert(context.client.runtime().now());
        self.has_failed = outcome.is_err();
        Ok(outcome?)
    }

    fn pause(&self, context: &Context, took: Duration) -> Duration {
        // While members are away, most pages have an object that fails, so a step may read much of the bucket.
        let retry = if self.has_failed { RETRY_PAUSE.max(3 * took) } else { Duration::MAX };
        retry.min(self.until_next_pass(context))
    }
}

impl Lifecycle {
    fn until_next_pass(&self, context: &Context) -> Duration {
        self.period.saturating_sub(
            self.passed_at.map_or(Duration::ZERO, |at| context.client.runtime().since(at)),
        )
    }
}

/// One application of a bucket's rules. The nodes refuse its deletions once the rules have changed.
pub struct LifecyclePass {
    bucket: Objects,
    /// The enabled rules, each with the objects that it has not finished.
    rules: Vec<(LifecycleRule, ObjectWalk)>,
}

impl LifecyclePass {
    /// A pass by these rules, which are those in the definition of the handle.
    pub fn of(table: &Table, rules: Vec<LifecycleRule>) -> Self {
        let walks = Vec::from_iter(rules.iter().map(|rule| ObjectWalk::of(&rule.prefix)));
        Self {
            bucket: table.objects_under(LIFECYCLE_SETTING),
            rules: rules.into_iter().zip(walks).collect(),
        }
    }

    /// Deletes the objects that have expired by `now`, and aborts the uploads that are too old. Calls `count` for each.
    ///
    /// # Errors
    /// The first error, after all else was done. The next call tries again what has failed.
    pub async fn advance(
        &mut self,
        now: WallTime,
        count: &(impl Fn() + Sync),
    ) -> Result<(), ObjectError> {
        let bucket = &self.bucket;
        let mut outcome = Ok(());
        for (rule, walk) in &mut self.rules {
            let rule = &*rule;
            if rule.can_expire_by(now) {
                let visit = |object| expire(bucket, object, rule, now, count).boxed();
                outcome = outcome.and(walk.advance(bucket, &visit).await);
            }
        }
        let rules = &self.rules;
        if rules.iter().any(|(rule, _)| rule.abort_days.is_some()) {
            outcome = outcome.and(abort_uploads(bucket, rules, now, count).await);
        }
        outcome
    }
}

async fn expire(
    bucket: &Objects,
    object: Object,
    rule: &LifecycleRule,
    now: WallTime,
    count: &(impl Fn() + Sync),
) -> Result<(), ObjectError> {
    if rule.expiry(&object.key, &object.info).is_none_or(|at| at > now) {
        return Ok(());
    }
    // An object that was replaced since it was read is a new one, also with the same bytes.
    match bucket.delete(&object.key, &Condition::unchanged(&object.info)).await {
        Ok(_) => count(),
        Err(ObjectError::ConditionFalse | ObjectError::NoObject) => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

async fn abort_uploads(
    bucket: &Objects,
    rules: &[(LifecycleRule, ObjectWalk)],
    now: WallTime,
    count: &(impl Fn() + Sync),
) -> Result<(), ObjectError> {
    let visit = |key: String, upload, multipart: Multipart| {
        let is_due = rules.iter().any(|(rule, _)| {
            key.starts_with(&rule.prefix)
                && rule.abortion(multipart.initiated).is_some_and(|at| at <= now)
        });
        let aborted = async move {
            if !is_due {
                return Ok(());
            }
            match bucket.abort(&key, upload).await {
                Err(ObjectError::NoUpload) => Ok(()),
                outcome => outcome.map(|()| count()),
            }
        };
        aborted.boxed()
    };
    bucket.visit_uploads(&visit).await
}
