//! `GET`, `PUT` and `DELETE .../keys/{key}`: reads and writes one key.

use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{EXPECT, HeaderName};
use hyper::{HeaderMap, Request, StatusCode};
use quoit_admin::Notation;
use quoit_client::TableKind;
use quoit_client::{ChangeId, ConflictPolicy, Context, Key, KeyAction, Reading, Written};
use quoit_gateway::{Requester, Target};

use crate::body;
use crate::changes::{self, Changed, ExactConditions};
use crate::problem::{Kind, Problem};
use crate::query::{Query, with_levels};
use crate::representation::{self, Form};
use crate::response::{self, Response};
use crate::tag::{self, Preconditions, Tag, Unmet, context_of_headers, put_context, put_tag};

/// Part of a PUT's time that may go into finding out whether the key is new (status 201) or has a value (204): a
/// quarter.
const EXISTENCE_CHECK_SHARE: u32 = 4;
/// Header with the number of replicas that have acknowledged a write.
const ACKNOWLEDGED: HeaderName = HeaderName::from_static("quoit-acknowledged");

pub(crate) async fn get(
    requester: &Requester,
    table: &str,
    partition: Bytes,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let query = Query::parse(request.uri().query(), &["sort", "level", "r", "timeout"])?;
    let level = query.level("r")?;
    let preconditions = Preconditions::of_headers(request.headers())?;
    let target = requester.readable_table(table, query.timeout()?).await?;
    require_values(&target.table)?;
    let key = key(partition, &query, &target)?;
    let reading = target.read(&key, level).await?;
    // Preconditions count only if the request would succeed without them (RFC 9110, section 13.2.1).
    let Some(tag) = Tag::of(&reading) else { return Err(absent(&reading)) };
    let form = Form::choose(request.headers(), &reading)
        .map_err(|problem| problem.with_context(&reading.context))?;
    match preconditions.check(Some(&tag)) {
        Err(Unmet::Match) => Err(tag::precondition_failed(&reading)),
        Err(Unmet::NoneMatch) if tag::is_cached(request.headers(), &tag, form.letter()) => {
            let mut response = response::empty(StatusCode::NOT_MODIFIED);
            representation::put_validators(response.headers_mut(), &reading, form);
            Ok(response)
        }
        Ok(()) | Err(Unmet::NoneMatch) => {
            Ok(representation::render(&reading, form, &notation(&target)))
        }
    }
}

pub(crate) async fn put(
    requester: &Requester,
    table: &str,
    partition: Bytes,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let query = Query::parse(request.uri().query(), &["sort", "level", "w", "ttl", "timeout"])?;
    let (level, ttl) = (query.level("w")?, query.ttl()?);
    body::check_headers(request.headers())?;
    let conditions = WriteConditions::of_headers(request.headers())?;
    // A large body may take longer than `timeout` to arrive. So the time begins twice: now, to find the table, and
    // again for the write when the body has arrived.
    let timeout = query.timeout()?;
    let target = requester.writable_table(table, timeout).await?;
    let key = key(partition, &query, &target)?;
    notation(&target).check_ttl(ttl.is_some())?;
    conditions.check_table(&target).map_err(Problem::closing)?;
    if request.headers().contains_key(EXPECT)
        && !conditions.preconditions.is_empty()
        && conditions.repeats.is_none()
    {
        // `Expect: 100-continue`: the client sends the body only after an interim answer, which reading the body
        // triggers. So check the conditions first, and spare the client a body that would be refused. (Not if the write
        // is repeated: it may have made its own condition false.)
        changes::read_if_met(&target, &key, &conditions.preconditions)
            .await
            .map_err(Problem::closing)?;
    }
    let body = requester.read(request.into_body(), target.limits.value_bytes_max).await?;
    let target = target.with_timeout(timeout);
    let value = notation(&target).stored_value(&key, body.bytes.clone())?;
    if let Some(exact) = conditions.exact() {
        let action = changes::put_action(value, ttl);
        let Changed { done, was_absent } = exact.change(&target, &key, action).await?;
        let mut response = acknowledged(status_of_put(was_absent), &done.written);
        put_tag(response.headers_mut(), &Tag::of_single(done.written.context), "");
        return Ok(response);
    }
    let is_new = is_absent(&target, &key, timeout / EXISTENCE_CHECK_SHARE).await;
    let context = conditions.context.unwrap_or_default();
    let mut table = with_levels(target.table_until_deadline(), None, level);
    if let Some(ttl) = ttl {
        table = table.with_ttl(ttl);
    }
    let written = table.put(key, value, &context).await?;
    let mut response = acknowledged(status_of_put(is_new), &written);
    // If the returned context differs from the one sent, it covers this write, and the coordinator knows of no
    // concurrent value. The entity tag is then that of a single value. If a replica has a concurrent write after all,
    // no later read has this tag.
    if written.context != context {
        put_tag(response.headers_mut(), &Tag::of_single(written.context), "");
    }
    Ok(response)
}

fn status_of_put(is_new: bool) -> StatusCode {
    if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT }
}

/// Whether the key has no value. `false` if that cannot be found out in time: the write must not fail because of it.
async fn is_absent(target: &Target, key: &Key, timeout: Duration) -> bool {
    let reading = tokio::time::timeout(timeout, target.read(key, None)).await;
    matches!(reading, Ok(Ok(reading)) if reading.is_absent())
}

pub(crate) async fn delete(
    requester: &Requester,
    table: &str,
    partition: Bytes,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let query = Query::parse(request.uri().query(), &["sort", "level", "w", "timeout"])?;
    let level = query.level("w")?;
    let conditions = WriteConditions::of_headers(request.headers())?;
    let target = requester.writable_table(table, query.timeout()?).await?;
    let key = key(partition, &query, &target)?;
    conditions.check_table(&target)?;
    if let Some(exact) = conditions.exact() {
        let Changed { done, .. } = exact.change(&target, &key, KeyAction::Delete).await?;
        return Ok(acknowledged(StatusCode::NO_CONTENT, &done.written));
    }
    let context = conditions.context;
    let keeps_siblings = target.table.definition().options.policy == ConflictPolicy::Siblings;
    if keeps_siblings && context.is_none() {
        let detail = "the table keeps siblings, and a delete without a context deletes none of them: read \
                      the key and send its Quoit-Context";
        return Err(Problem::not_done(Kind::ContextRequired, detail));
    }
    let table = with_levels(target.table_until_deadline(), None, level);
    let written = table.delete(key, &context.unwrap_or_default()).await?;
    Ok(acknowledged(StatusCode::NO_CONTENT, &written))
}

/// The answer to a write that is done.
pub(crate) fn acknowledged(status: StatusCode, written: &Written) -> Response {
    let mut response = response::empty(status);
    put_written(response.headers_mut(), written);
    response
}

/// Adds the headers of an answer to a write that is done: context, and number of replicas.
pub(crate) fn put_written(headers: &mut HeaderMap, written: &Written) {
    put_context(headers, &written.context);
    headers.insert(ACKNOWLEDGED, u16::from(written.acknowledged).into());
}

/// How the keys and the values of a table are written in requests and answers.
pub(crate) fn notation(target: &Target) -> Notation {
    Notation::of(target.table.definition())
}

/// The stored key of a request: its partition key from the path, and its sort key from the parameter `sort`.
pub(crate) fn key(partition: Bytes, query: &Query, target: &Target) -> Result<Key, Problem> {
    let key = notation(target)
        .stored_key(Key { partition, sort: query.bytes("sort").unwrap_or_default() })?;
    target.check_key_length(key.partition.len() + key.sort.len())?;
    Ok(key)
}

/// The problem of a key without a value. If the key was deleted or has expired, the problem has the context of that,
/// for the next write.
fn absent(reading: &Reading) -> Problem {
    Problem::new(Kind::Absent, "the key has no value, or it was deleted or has expired")
        .with_context(&reading.context)
}

/// The conditions of a write: its preconditions, and the context of the values that it replaces.
struct WriteConditions {
    context: Option<Context>,
    preconditions: Preconditions,
    /// The change that the request repeats, if it repeats one.
    repeats: Option<ChangeId>,
}

impl WriteConditions {
    fn of_headers(headers: &HeaderMap) -> Result<Self, Problem> {
        Ok(Self {
            context: context_of_headers(headers)?,
            preconditions: Preconditions::of_headers(headers)?,
            repeats: changes::repeats_of_headers(headers)?,
        })
    }

    /// Refuses a context or a condition that the table cannot keep, before the body is read.
    fn check_table(&self, target: &Target) -> Result<(), Problem> {
        if self.exact().is_some() {
            target.table.check_conditions()?;
        }
        if let Some(context) = &self.context {
            target.table.check_context(context)?;
        }
        Ok(())
    }

    /// The conditions that the coordinator of the key checks; `None` for a plain write.
    fn exact(&self) -> Option<ExactConditions> {
        (!self.preconditions.is_empty() || self.repeats.is_some())
            .then(|| ExactConditions::new(self.preconditions.clone(), self.repeats))
    }
}

/// Refuses a table whose values only its own protocol may use.
pub(crate) fn require_values(table: &quoit_client::Table) -> Result<(), Problem> {
    let name = table.name();
    let why = match table.definition().kind() {
        TableKind::Bucket => {
            Some(format!("{name} is a bucket: its objects are at /v1/buckets/{name}/objects"))
        }
        _ => table.definition().refusal_of_keys(),
    };
    why.map_or(Ok(()), |why| Err(Problem::new(Kind::CannotBeHad, why)))
}
