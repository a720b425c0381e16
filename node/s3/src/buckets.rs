//! The operations on buckets, and the fixed answers about what Quoit lacks: no versions, no tags, and private ACLs.

use std::net::Ipv4Addr;

use hyper::StatusCode;
use hyper::header::LOCATION;
use quoit_client::TableKind;
use quoit_client::objects::BucketOptions;
use quoit_gateway::Need;

use crate::call::Call;
use crate::date::iso;
use crate::error::{Code, Error};
use crate::objects;
use crate::payload::Payload;
use crate::reply::{Outcome, Reply};
use crate::xml::{Document, Element};

/// The region that Quoit names. It accepts any.
const REGION: &str = "us-east-1";

pub(crate) async fn list(call: &Call<'_>) -> Outcome {
    let record = call.client(Need::Connect).await?.record();
    let (prefix, after) =
        (call.query.get("prefix"), call.query.get("continuation-token").unwrap_or_default());
    let is_listed = |name: &str| {
        name > after
            && name.starts_with(prefix.unwrap_or_default())
            && call.requester.has_right(Need::Read(name))
    };
    let mut buckets = Vec::from_iter(record.buckets().filter(|it| is_listed(&it.name)));
    buckets.sort_unstable_by_key(|it| &it.name);
    let rest = buckets.split_off(
        call.query.number("max-buckets")?.unwrap_or(usize::MAX).max(1).min(buckets.len()),
    );
    let mut document = Document::new("ListAllMyBucketsResult");
    document.owner("Owner").element("Buckets", |it| {
        for table in &buckets {
            it.element("Bucket", |it| {
                _ = it
                    .text("Name", &table.name)
                    .each("CreationDate", table.as_bucket().map(|it| iso(it.created)))
            });
        }
    });
    document
        .each("ContinuationToken", buckets.last().filter(|_| !rest.is_empty()).map(|it| &it.name))
        .each("Prefix", prefix);
    Ok(document.into())
}

/// As in the region `us-east-1`, a bucket that exists is no error, and does not change.
pub(crate) async fn create(call: &Call<'_>, payload: &mut Payload) -> Outcome {
    let name = &call.address.bucket;
    let create = async {
        let check = |root: &Element| root.allow_only(&["LocationConstraint"]);
        payload.document(call, ("CreateBucketConfiguration", true), check).await?;
        let client = call.client(Need::Change(name)).await?;
        match client.record().table(name) {
            Some(table) if table.kind() != TableKind::Bucket => {
                return Err(
                    Code::BucketAlreadyExists.with("A table has this name: choose another one.")
                );
            }
            Some(_) if !client.bucket(name).await?.is_deleted().await? => return Ok(()),
            Some(_) => {}
            None => check_name(name)?,
        }
        Ok(client.create_bucket(name, BucketOptions::default()).await.map(drop)?)
    };
    call.change("create_table", create).await?;
    Ok(Reply::empty(StatusCode::OK).header(LOCATION, format_args!("/{name}")))
}

/// S3's rules, which let each bucket have a host name.
fn check_name(name: &str) -> Result<(), Error> {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    };
    if (3..=63).contains(&name.len())
        && name.split('.').all(is_label)
        && name.parse::<Ipv4Addr>().is_err()
    {
        return Ok(());
    }
    Err(Code::InvalidBucketName.with("The specified bucket is not valid: write a host name of 3 to 63 characters, in lower case."))
}

pub(crate) async fn delete(call: &Call<'_>) -> Outcome {
    call.change("drop_table", async { Ok(call.readable().await?.delete_bucket().await?) }).await?;
    Ok(Reply::empty(StatusCode::NO_CONTENT))
}

pub(crate) async fn head(call: &Call<'_>) -> Outcome {
    call.client(Need::Read(&call.address.bucket)).await?;
    call.readable().await?;
    Ok(Reply::empty(StatusCode::OK).header("x-amz-bucket-region", REGION))
}

pub(crate) async fn empty_document(call: &Call<'_>, root: &'static str) -> Outcome {
    call.readable().await?;
    Ok(Document::new(root).into())
}

/// Answers with the document that a setting holds.
pub(crate) async fn setting(call: &Call<'_>, name: &str, absent: Code) -> Outcome {
    call.client(Need::Read(&call.address.bucket)).await?;
    let text = call.readable().await?.setting(name);
    let text =
        text.ok_or_else(|| absent.with(format!("The bucket has no {name} configuration.")))?;
    Ok(Reply::of_xml(&Document::revealed(text)))
}

/// Answers a request for a configuration that no bucket of Quoit can have.
pub(crate) async fn absent(call: &Call<'_>, code: Code) -> Outcome {
    call.readable().await?;
    Err(code.with("The bucket has no such configuration."))
}

pub(crate) async fn delete_setting(call: &Call<'_>, name: &str) -> Outcome {
    call.configure(name, async { Ok(None) }).await?;
    Ok(Reply::empty(StatusCode::NO_CONTENT))
}

pub(crate) async fn acl(call: &Call<'_>) -> Outcome {
    const GRANTEE: &str =
        r#"Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="CanonicalUser""#;
    check_exists(call).await?;
    let mut document = Document::new("AccessControlPolicy");
    document.owner("Owner").element("AccessControlList", |it| {
        _ = it.element("Grant", |it| _ = it.owner(GRANTEE).text("Permission", "FULL_CONTROL"))
    });
    Ok(document.into())
}

/// Accepts an ACL that changes nothing. Other values of the header have been refused before.
pub(crate) async fn keep_private(call: &Call<'_>) -> Outcome {
    call.writable().await?;
    check_exists(call).await?;
    let refusal = || {
        Code::NotImplemented.with("Quoit does not implement ACLs: use roles, or presigned URLs.")
    };
    call.header("x-amz-acl").map(|_| Reply::empty(StatusCode::OK)).ok_or_else(refusal)
}

pub(crate) async fn tags(call: &Call<'_>) -> Outcome {
    check_exists(call).await?;
    if call.key().is_empty() {
        return Err(Code::NoSuchTagSet.with("The TagSet does not exist."));
    }
    let mut document = Document::new("Tagging");
    document.text("TagSet", "");
    Ok(document.into())
}

/// Fails unless the bucket or the object of the request exists.
async fn check_exists(call: &Call<'_>) -> Result<(), Error> {
    let bucket = call.readable().await?;
    if call.key().is_empty() { Ok(()) } else { objects::find(bucket, call.key()).await.map(drop) }
}
