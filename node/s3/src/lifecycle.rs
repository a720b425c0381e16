//! Lifecycle rules: objects expire by their prefix and their age or a date, and incomplete uploads are aborted. The node that works for a
//! bucket applies them once a day, with a [`Pass`].

mod rules;
pub mod suspension;

use futures_util::FutureExt;
use hyper::StatusCode;
use quoit_client::objects::{
    Bucket, Condition, Multipart, Object, ObjectError, ObjectInfo, Objects,
};
use quoit_client::rules::ObjectWalk;
use quoit_client::{Table, WallTime};
use quoit_gateway::objects::http_date;

use self::rules::Rule;
pub(crate) use self::rules::{ROOT, Rules};
use crate::call::Call;
use crate::listing::escaped;
use crate::payload::Payload;
use crate::reply::{Outcome, Reply};

/// The setting of a bucket that holds its rules, as S3's document.
pub const SETTING: &str = quoit_client::rules::LIFECYCLE_SETTING;

pub(crate) async fn put(call: &Call<'_>, payload: &mut Payload) -> Outcome {
    let text = payload
        .document(call, (ROOT, true), |it| Ok(Some(Rules::read(&it.unwrap_or_default())?.text())));
    call.configure(SETTING, text).await?;
    Ok(Reply::empty(StatusCode::OK))
}

/// The header that says when an object expires, if it does.
pub(crate) fn expiration(
    bucket: &Bucket,
    key: &str,
    info: &ObjectInfo,
) -> Option<(&'static str, String)> {
    let rules = Rules::parse(bucket.setting(SETTING)?);
    let (time, rule) = rules
        .enabled()
        .filter_map(|rule| Some((rule.expiry(key, info)?, rule)))
        .min_by_key(|it| it.0)?;
    Some((
        "x-amz-expiration",
        format!("expiry-date=\"{}\", rule-id=\"{}\"", http_date(time), escaped(&rule.id)),
    ))
}

/// One application of a bucket's rules. The nodes refuse its deletions once the rules have changed.
pub struct Pass {
    bucket: Objects,
    /// The enabled rules, each with the objects that it has not finished.
    rules: Vec<(Rule, ObjectWalk)>,
}

impl Pass {
    /// A pass by the rules in the definition of this handle.
    pub fn of(table: &Table) -> Self {
        let text = table.definition().as_bucket().and_then(|it| it.settings.get(SETTING));
        let rules = Rules::parse(text.map_or("", String::as_str)).0.into_iter();
        let with_walk = |rule: Rule| {
            let walk = ObjectWalk::of(&rule.prefix);
            (rule, walk)
        };
        Self {
            bucket: table.objects_under(SETTING),
            rules: rules.filter(|it| it.is_enabled).map(with_walk).collect(),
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
    rule: &Rule,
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
    rules: &[(Rule, ObjectWalk)],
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
