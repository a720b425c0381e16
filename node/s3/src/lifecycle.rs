//! Lifecycle rules: objects expire by their prefix and their age or a date, and incomplete uploads are aborted. The node that works for a
//! bucket applies them once a day, with [`apply`].

mod rules;
pub mod suspension;

use std::future::ready;

use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use hyper::StatusCode;
use quoit_client::WallTime;
use quoit_client::objects::{Bucket, Condition, ListingRange, Object, ObjectError, ObjectInfo};
use quoit_gateway::objects::http_date;

use self::rules::Rule;
pub(crate) use self::rules::{ROOT, Rules};
use crate::call::Call;
use crate::listing::escaped;
use crate::payload::Payload;
use crate::reply::{Outcome, Reply};

/// The setting of a bucket that holds its rules, as S3's document.
pub const SETTING: &str = "lifecycle";
/// Number of objects that are deleted at the same time.
const AT_ONCE: usize = 8;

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

/// Deletes the objects that have expired by `now`, and aborts the uploads that are too old. Calls `count` for each. Drop the future when
/// the rules change.
///
/// # Errors
/// Any error of a request. To call this again does no harm.
pub async fn apply(
    bucket: &Bucket,
    now: WallTime,
    count: &(impl Fn() + Sync),
) -> Result<(), ObjectError> {
    let rules = Rules::parse(bucket.setting(SETTING).unwrap_or_default());
    for rule in rules.0.iter().filter(|it| it.is_enabled) {
        if rule.can_expire_by(now) {
            expire(bucket, rule, now, count).await?;
        }
        if rule.abort_days.is_some() {
            abort_uploads(bucket, rule, now, count).await?;
        }
    }
    Ok(())
}

async fn expire(
    bucket: &Bucket,
    rule: &Rule,
    now: WallTime,
    count: &(impl Fn() + Sync),
) -> Result<(), ObjectError> {
    // An object that was replaced since the listing is a new one, also with the same bytes.
    let delete = async |object: Object| match bucket
        .delete(&object.key, &Condition::unchanged(&object.info))
        .await
    {
        Ok(_) => {
            count();
            Ok(())
        }
        Err(ObjectError::ConditionFalse | ObjectError::NoObject) => Ok(()),
        Err(error) => Err(error),
    };
    let mut range = ListingRange::of(&rule.prefix);
    loop {
        let mut listing = bucket.list(&range).await?;
        listing.objects.retain(|it| rule.expiry(&it.key, &it.info).is_some_and(|at| at <= now));
        let deletions = Vec::from_iter(listing.objects.into_iter().map(|it| delete(it).boxed()));
        stream::iter(deletions).buffer_unordered(AT_ONCE).try_for_each(|()| ready(Ok(()))).await?;
        let Some(next) = listing.next else { return Ok(()) };
        range.after = next;
    }
}

async fn abort_uploads(
    bucket: &Bucket,
    rule: &Rule,
    now: WallTime,
    count: &(impl Fn() + Sync),
) -> Result<(), ObjectError> {
    let (mut range, mut after) = (ListingRange::of(&rule.prefix), None);
    loop {
        let listing = bucket.list_uploads(&range, after).await?;
        for (key, upload, multipart) in &listing.uploads {
            if rule.abortion(multipart.initiated).is_some_and(|at| at <= now) {
                match bucket.abort(key, *upload).await {
                    Ok(()) => count(),
                    Err(ObjectError::NoUpload) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        let Some(next) = listing.next else { return Ok(()) };
        (range.after, after) = next;
    }
}
