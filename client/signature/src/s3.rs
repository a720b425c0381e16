//! The signatures of requests to S3. They differ from those of other services in three ways:
//!
//! - The header `X-Amz-Content-Sha256` stands for the body. So the client is known before the body is read.
//! - A **presigned URL** has the signature in its query. It is valid until a time that the signer has chosen.
//! - The chunks of a body can be signed one by one: see [`ChunkSignatures`].

mod chunks;
mod legacy;
/// The time in the form of a signature, if it has that of HTTP's header `Date`. botocore writes its zone as a number.
fn time_of_http(date: &str) -> Option<String> {
    let time = httpdate::parse_http_date(&date.replace("-0000", "GMT")).ok()?;
    let seconds = time.duration_since(std::time::UNIX_EPOCH).ok()?.as_secs();
    Some(Timestamp::of_unix_ms(seconds * 1_000).to_string())
}

#[cfg(test)]
mod tests;

use std::borrow::Cow;

use http::header::{AUTHORIZATION, HOST};
use http::request::Parts;

pub use self::chunks::ChunkSignatures;
use crate::canonical::Covered;
use crate::claim::{check_signed_headers, check_time, read_scope};
use crate::key::LEGACY_SCOPE;
use crate::{ALGORITHM, Authorization, DATE, SignatureError, StringToSign, Timestamp};

/// The header with the hash of the body, or with a word that says how the body is sent.
pub const CONTENT_SHA256: &str = "x-amz-content-sha256";
/// The word for a body that the signature does not cover.
pub const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";
/// The parameter of a presigned URL that has the signature, and that the signature therefore leaves out.
pub(crate) const SIGNATURE_PARAMETER: &str = "X-Amz-Signature";
const SERVICE: &str = "s3";
/// Maximum lifetime of a presigned URL, in seconds: a week.
const LIFETIME_MAX: i64 = 7 * 86_400;

/// Why a signature is refused. The text is meant for the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mistake {
    /// A part of the header `Authorization` is missing or wrong.
    Header(String),
    /// A parameter of a presigned URL is missing or wrong.
    Query(String),
    /// The client's clock is too far from the server's.
    Skewed(String),
    /// The presigned URL is not valid at this time, or the request has a header that the signature must cover.
    Denied(String),
}

/// The signature of a request, as the client has sent it.
#[derive(Debug)]
pub struct Signature<'a>(Form<'a>);

#[derive(Debug)]
enum Form<'a> {
    Header(Authorization<'a>),
    Url(Presigned<'a>),
    Legacy(legacy::Presigned<'a>),
}

/// The parameters of a presigned URL of version 4.
#[derive(Debug)]
struct Presigned<'a> {
    algorithm: Cow<'a, str>,
    credential: Cow<'a, str>,
    time: Cow<'a, str>,
    signed_headers: Cow<'a, str>,
    signature: Cow<'a, str>,
}

/// What only the secret can confirm: that the [`SigningKey`](crate::SigningKey) of `scope` gives this signature for this text.
#[derive(Debug)]
pub struct Proof {
    /// The scope of the key.
    pub scope: String,
    /// The text that the client must have signed.
    pub text: StringToSign,
    /// The signature, in hexadecimal digits.
    pub signature: String,
    /// The time of signing, as the client has written it.
    time: String,
}

impl<'a> Signature<'a> {
    /// Finds the signature of a request; `None` if it has none.
    ///
    /// # Errors
    /// If a part is missing, or if a presigned URL is not valid `now`. The latter also holds on a server that verifies nothing.
    pub fn read(head: &'a Parts, now: Timestamp) -> Result<Option<Self>, Mistake> {
        let query = Query(Vec::from_iter(form_urlencoded::parse(
            head.uri.query().unwrap_or_default().as_bytes(),
        )));
        let form = if query.get(SIGNATURE_PARAMETER).or(query.get("X-Amz-Credential")).is_some() {
            Form::Url(Presigned::read(&query, now)?)
        } else if query.get("AWSAccessKeyId").is_some() {
            Form::Legacy(legacy::Presigned::read(query, now)?)
        } else if head.headers.get(AUTHORIZATION).is_some_and(|it| !it.is_empty()) {
            let other = || {
                Mistake::Header(format!(
                    "sign the request with {ALGORITHM}: other algorithms are not supported"
                ))
            };
            Form::Header(
                Authorization::read(&head.headers)
                    .map_err(|it| Mistake::Header(text_of(it)))?
                    .ok_or_else(other)?,
            )
        } else {
            return Ok(None);
        };
        Ok(Some(Self(form)))
    }

    /// The access key id.
    pub fn id(&self) -> &str {
        match &self.0 {
            Form::Header(authorization) => authorization.id(),
            Form::Url(url) => url.authorization().id(),
            Form::Legacy(url) => &url.id,
        }
    }

    /// Makes the checks that need no secret. `hosted_bucket` is the bucket that the host name stands for, if any.
    ///
    /// # Errors
    /// The first mistake.
    pub fn proof(
        &self,
        head: &Parts,
        hosted_bucket: Option<&str>,
        now: Timestamp,
    ) -> Result<Proof, Mistake> {
        let payload = head.headers.get(CONTENT_SHA256).map(|it| it.as_bytes());
        match &self.0 {
            Form::Header(authorization) => {
                let missing =
                    || Mistake::Header(format!("the request needs the header {CONTENT_SHA256}"));
                let proof = prove(authorization, head, payload.ok_or_else(missing)?, false)?;
                let signed_at = Timestamp::parse(&proof.time).expect("`prove` has read it");
                check_time(signed_at, now).map_err(|it| Mistake::Skewed(text_of(it)))?;
                Ok(proof)
            }
            Form::Url(url) => prove(
                &url.authorization(),
                head,
                payload.unwrap_or(UNSIGNED_PAYLOAD.as_bytes()),
                true,
            ),
            Form::Legacy(url) => Ok(Proof {
                scope: LEGACY_SCOPE.to_owned(),
                text: url.string_to_sign(head, hosted_bucket),
                signature: url.signature.clone(),
                time: String::new(),
            }),
        }
    }
}

impl<'a> Presigned<'a> {
    fn read(query: &Query<'a>, now: Timestamp) -> Result<Self, Mistake> {
        let url = Self {
            algorithm: query.require("X-Amz-Algorithm")?,
            credential: query.require("X-Amz-Credential")?,
            time: query.require("X-Amz-Date")?,
            signed_headers: query.require("X-Amz-SignedHeaders")?,
            signature: query.require(SIGNATURE_PARAMETER)?,
        };
        let wrong = |text: &str| Mistake::Query(text.to_owned());
        let signed_at = Timestamp::parse(&url.time)
            .ok_or_else(|| wrong("X-Amz-Date must have the form 20150830T123600Z"))?;
        let lifetime = query
            .require("X-Amz-Expires")?
            .parse()
            .ok()
            .filter(|it| (-LIFETIME_MAX..=LIFETIME_MAX).contains(it));
        let lifetime = lifetime.ok_or_else(|| {
            wrong("X-Amz-Expires must be a number of seconds, at most a week: 604800")
        })?;
        if signed_at > now && check_time(signed_at, now).is_err() {
            return Err(Mistake::Denied("Request is not valid yet".to_owned()));
        }
        check_expiry(signed_at.plus_seconds(lifetime), now).map(|()| url)
    }

    fn authorization(&self) -> Authorization<'_> {
        let Self { algorithm, credential, time, signed_headers, signature } = self;
        Authorization { algorithm, credential, signed_headers, signature, time: (DATE, time) }
    }
}

/// The decoded parameters of a URL.
#[derive(Debug)]
struct Query<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'a> Query<'a> {
    fn get(&self, name: &str) -> Option<&Cow<'a, str>> {
        self.0.iter().find(|(other, _)| other == name).map(|(_, value)| value)
    }

    fn require(&self, name: &str) -> Result<Cow<'a, str>, Mistake> {
        self.get(name)
            .cloned()
            .ok_or_else(|| Mistake::Query(format!("the presigned URL lacks the parameter {name}")))
    }
}

fn prove(
    authorization: &Authorization<'_>,
    head: &Parts,
    payload: &[u8],
    is_presigned: bool,
) -> Result<Proof, Mistake> {
    let wrong = if is_presigned { Mistake::Query } else { Mistake::Header };
    let Authorization {
        algorithm,
        credential,
        signed_headers,
        signature,
        time: (time_header, time),
    } = authorization;
    let converted = time_of_http(time);
    let time = &converted.as_deref().unwrap_or(time);
    if *algorithm != ALGORITHM || Timestamp::parse(time).is_none() {
        return Err(wrong(format!(
            "the algorithm must be {ALGORITHM}, and the time must have the form 20150830T123600Z"
        )));
    }
    let scope = read_scope(credential, SERVICE, time).map_err(|it| wrong(text_of(it)))?;
    // Whoever has a presigned URL could otherwise add `X-Amz-Copy-Source`, and read other objects with the signer's rights.
    let of_aws = head
        .headers
        .keys()
        .map(|it| it.as_str())
        .filter(|it| it.starts_with("x-amz-") && *it != CONTENT_SHA256);
    let required = [HOST.as_str()]
        .into_iter()
        .chain((!is_presigned).then_some(time_header.as_str()))
        .chain(of_aws);
    check_signed_headers(signed_headers, required).map_err(|error| match error {
        SignatureError::Incomplete(text) => wrong(text),
        SignatureError::Invalid(text) => Mistake::Denied(text),
    })?;
    let covered = Covered { head, signed_headers, time, scope, service: SERVICE, is_presigned };
    Ok(Proof {
        scope: scope.to_owned(),
        text: covered.string_to_sign_of(payload),
        signature: (*signature).to_owned(),
        time: (*time).to_owned(),
    })
}

fn check_expiry(expires: Timestamp, now: Timestamp) -> Result<(), Mistake> {
    if now < expires { Ok(()) } else { Err(Mistake::Denied("Request has expired".to_owned())) }
}

fn text_of(error: SignatureError) -> String {
    let (SignatureError::Incomplete(text) | SignatureError::Invalid(text)) = error;
    text
}
