//! DeleteObject and DeleteObjects.

use futures_util::{FutureExt, StreamExt, stream};
use hyper::StatusCode;
use quoit_client::objects::Condition;
use quoit_gateway::objects::condition_of;

use crate::address::check_key_length;
use crate::call::Call;
use crate::error::Error;
use crate::payload::Payload;
use crate::reply::{Outcome, Reply};
use crate::unsupported::check_version;
use crate::xml::{Document, Element, malformed};

pub(crate) const DELETION_ROOT: &str = "Delete";
/// Maximum number of keys in a request.
const KEYS_MAX: usize = 1_000;
/// Number of keys that are deleted at the same time.
const AT_ONCE: usize = 16;

/// An object that is to be deleted.
pub(crate) struct Doomed {
    key: String,
    version: Option<String>,
    condition: Condition,
}

pub(crate) async fn delete(call: &Call<'_>) -> Outcome {
    call.writable().await?.delete(call.key(), &condition_of(call.headers)).await?;
    Ok(Reply::empty(StatusCode::NO_CONTENT))
}

pub(crate) async fn delete_many(call: &Call<'_>, payload: &mut Payload) -> Outcome {
    let bucket = call.writable().await?;
    let (objects, is_quiet) = payload.document(call, (DELETION_ROOT, true), read_deletion).await?;
    let delete = async |object: &Doomed| {
        check_key_length(&object.key).and(check_version(object.version.as_deref()))?;
        bucket.delete(&object.key, &object.condition).await.map(drop).map_err(Error::from)
    };
    let deletions = Vec::from_iter(objects.iter().map(|it| delete(it).boxed()));
    let outcomes: Vec<_> = stream::iter(deletions).buffered(AT_ONCE).collect().await;
    let mut document = Document::new("DeleteResult");
    for (object, outcome) in
        objects.iter().zip(outcomes).filter(|(_, outcome)| !is_quiet || outcome.is_err())
    {
        document.element(if outcome.is_ok() { "Deleted" } else { "Error" }, |it| {
            it.text("Key", &object.key).each("VersionId", &object.version);
            outcome.inspect_err(|error| error.write(it))
        });
    }
    Ok(document.into())
}

/// Returns the objects, and whether only failures are to be reported.
pub(crate) fn read_deletion(root: &Element) -> Result<(Vec<Doomed>, bool), Error> {
    if !(1..=KEYS_MAX).contains(&root.all("Object").count()) {
        return Err(malformed(format_args!("it must name from 1 to {KEYS_MAX} objects")));
    }
    let read = |object: &Element| {
        object.allow_only(&["Key", "VersionId", "ETag"])?;
        let key = object.text("Key")?.ok_or_else(|| malformed("an object has no Key"))?.to_owned();
        let version = object.value::<String>("VersionId")?.filter(|it| !it.is_empty());
        Ok(Doomed { key, version, condition: Condition::of_headers(object.text("ETag")?, None) })
    };
    Ok((
        root.all("Object").map(read).collect::<Result<_, Error>>()?,
        root.value("Quiet")?.unwrap_or(false),
    ))
}
