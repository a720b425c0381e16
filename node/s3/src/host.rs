//! The host name of a request, which may name its bucket.

use std::net::Ipv4Addr;

use hyper::Method;
use hyper::http::request::Parts;
use quoit_client::TableKind;
use quoit_gateway::{Gateway, Hosted, Need, Requester};

use crate::address::{Address, Query};
use crate::call::{TIMEOUT, text_of};
use crate::error::{Code, Error, excerpt};

/// The domain that needs no setting. All names under it mean loopback (RFC 6761), so none can be that of a web site.
const LOCAL_DOMAIN: &str = "localhost";

/// What the host name of a request says. A name under `localhost` may also be that of the endpoint, as `s3.localhost` is. So such a name
/// stands for a bucket only if the bucket exists, or if the path makes no sense otherwise. Also returns whether the result
/// rests on the existence of the bucket.
pub(crate) async fn resolve(
    gateway: &Gateway,
    head: &Parts,
    domain: Option<&str>,
    query: &Query,
) -> Result<(Hosted, bool), Error> {
    let configured = hosted(head, domain);
    if configured != Hosted::Elsewhere {
        return Ok((configured, false));
    }
    let Hosted::Bucket(bucket) = hosted(head, Some(LOCAL_DOMAIN)) else {
        return Ok((Hosted::Elsewhere, false));
    };
    let record = gateway.unchecked_current_client(TIMEOUT).await?.record();
    let exists = record.table(&bucket).is_some_and(|it| it.kind() == TableKind::Bucket);
    let is_path_enough = Address::of(head.uri.path(), &Hosted::Elsewhere)
        .is_ok_and(|address| !is_path_too_short(&head.method, &address, query));
    let hosted = if exists || !is_path_enough { Hosted::Bucket(bucket) } else { Hosted::Elsewhere };
    Ok((hosted, exists && is_path_enough))
}

/// Where the host name of a request lies in a domain, which is in lower case.
pub(crate) fn hosted(head: &Parts, domain: Option<&str>) -> Hosted {
    let name = name_of(head);
    let under = |domain: &str| match name.strip_suffix(domain)? {
        "" => Some(Hosted::Domain),
        rest => Some(Hosted::Bucket(rest.strip_suffix('.')?.to_owned())),
    };
    domain.and_then(under).unwrap_or(Hosted::Elsewhere)
}

/// Refuses a request whose host is under no known domain, and evidently names a bucket. The first folder of its key would be taken for
/// the bucket. Only the buckets count that the client may read, so that the answer tells of no others.
pub(crate) async fn check_path_style(
    gateway: &Gateway,
    requester: &Requester,
    head: &Parts,
    address: &Address,
    query: &Query,
) -> Result<(), Error> {
    let name = name_of(head);
    if !name.contains('.') || name.parse::<Ipv4Addr>().is_ok() {
        return Ok(());
    }
    let record = gateway.unchecked_current_client(TIMEOUT).await?.record();
    let may_read = |bucket: &str| requester.has_right(Need::Read(bucket));
    let is_in_host = |bucket: &str| name.strip_prefix(bucket).is_some_and(|it| it.starts_with('.'));
    // An endpoint may well be called after its bucket, as in `files.example.com/files/key`. It may have other buckets
    // too, so only what could change the wrong bucket is refused.
    let names_other = !head.method.is_safe()
        && !is_in_host(&address.bucket)
        && record.buckets().any(|it| is_in_host(&it.name) && may_read(&it.name));
    // A new bucket with such a name would lock the endpoint's clients out of all other buckets.
    let is_creation = head.method == Method::PUT
        && address.key.is_empty()
        && may_read(&address.bucket)
        && record.table(&address.bucket).is_none();
    let would_name_new = is_creation && is_in_host(&address.bucket);
    if !names_other && !would_name_new && !is_path_too_short(&head.method, address, query) {
        return Ok(());
    }
    Err(Code::InvalidRequest.with(format!(
        "The host name {} seems to name a bucket, but is not under the node's [s3] domain. Set \
         that to the host name of the endpoint. If the client has added the bucket to that name, \
         its option forcePathStyle helps too.",
        excerpt(&name)
    )))
}

/// The URL of a request as its client has written it, without the parameters.
pub(crate) fn url_of(head: &Parts, is_encrypted: bool) -> String {
    let is_https = is_encrypted || text_of(&head.headers, "x-forwarded-proto") == Some("https");
    let scheme = if is_https { "https" } else { "http" };
    format!("{scheme}://{}{}", authority_of(head), head.uri.path())
}

/// Whether the path lacks a bucket or a key that the operation needs. Some SDKs name the operation in `x-id`.
fn is_path_too_short(method: &Method, address: &Address, query: &Query) -> bool {
    if address.bucket.is_empty() {
        return *method != Method::GET || query.has("list-type") || query.has("location");
    }
    address.key.is_empty() && query.get("x-id").is_some_and(|it| it.ends_with("Object"))
}

/// The host without its port, in lower case.
fn name_of(head: &Parts) -> String {
    let host = head.uri.host().unwrap_or_else(|| authority_of(head));
    host.split(':').next().unwrap_or_default().to_ascii_lowercase()
}

fn authority_of(head: &Parts) -> &str {
    let of_target = head.uri.authority().map(|it| it.as_str());
    of_target.or_else(|| text_of(&head.headers, "host")).unwrap_or_default()
}
