//! Lifecycle rules: objects expire by their prefix and their age or a date, and incomplete uploads are aborted. This module knows their XML.
//! A background job applies them once a day.

mod rules;
pub mod suspension;

use hyper::StatusCode;
use quoit_client::objects::{Bucket, ObjectInfo};
use quoit_client::rules::LifecycleRule;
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
    let text = payload.document(call, (ROOT, true), |it| Ok(Some(Rules::read(it)?.text())));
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
        .filter_map(|rule| Some((rule.effect().expiry(key, info)?, rule)))
        .min_by_key(|it| it.0)?;
    Some((
        "x-amz-expiration",
        format!("expiry-date=\"{}\", rule-id=\"{}\"", http_date(time), escaped(&rule.id)),
    ))
}

/// The enabled rules in the text of a bucket's [`SETTING`].
pub fn enabled_rules(setting: &str) -> Vec<LifecycleRule> {
    Rules::parse(setting).enabled().map(Rule::effect).collect()
}
