//! Signs the requests of a client.

use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};
use http::header::{AUTHORIZATION, HeaderName, HeaderValue};
use http::request::Parts;

use crate::canonical::{Covered, hexadecimal};
use crate::s3::CONTENT_SHA256;
use crate::{ALGORITHM, DATE, SigningKey, TERMINATOR, Timestamp};

const SESSION_TOKEN: HeaderName = HeaderName::from_static("x-amz-security-token");

/// An access key.
#[derive(Clone)]
pub struct Credentials {
    /// The access key id. For Quoit, it is the name of the client.
    pub id: String,
    /// The secret access key. For Quoit, it is an access token.
    pub secret: String,
    /// The token that belongs to temporary credentials of AWS.
    pub session_token: Option<String>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The id, the session token, the region or the service has a control character, which no header can contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnusableCredentials;

/// Signs requests to one service in one region.
#[derive(Debug, Clone)]
pub struct Signer {
    credentials: Credentials,
    region: String,
    service: String,
    /// The scope of the last request, and its key.
    latest: Option<(String, SigningKey)>,
}

impl Signer {
    /// A signer with these credentials.
    ///
    /// # Errors
    /// See [`UnusableCredentials`].
    pub fn new(
        credentials: Credentials,
        region: &str,
        service: &str,
    ) -> Result<Self, UnusableCredentials> {
        let token = credentials.session_token.as_deref().unwrap_or_default();
        if [&credentials.id, token, region, service]
            .iter()
            .any(|text| text.contains(char::is_control))
        {
            return Err(UnusableCredentials);
        }
        Ok(Self {
            credentials,
            region: region.to_owned(),
            service: service.to_owned(),
            latest: None,
        })
    }

    /// Adds the time and the signature to a request, and for S3 the hash of the body. The signature covers all headers, among which must be `Host`.
    pub fn sign(&mut self, head: &mut Parts, body: &[u8], now: Timestamp) {
        let value =
            |text: &[u8]| HeaderValue::from_bytes(text).expect("`new` has checked all texts");
        let Self { credentials, region, service, latest } = self;
        let time = now.to_string();
        head.headers.remove(AUTHORIZATION);
        head.headers.insert(DATE, value(time.as_bytes()));
        if let Some(token) = &credentials.session_token {
            head.headers.insert(SESSION_TOKEN, value(token.as_bytes()));
        }
        if service == "s3" {
            head.headers
                .insert(CONTENT_SHA256, value(&hexadecimal(digest(&SHA256, body).as_ref())));
        }
        let day = &time[..8];
        latest.take_if(|(scope, _)| !scope.starts_with(day));
        let (scope, key) = latest.get_or_insert_with(|| {
            let scope = format!("{day}/{region}/{service}/{TERMINATOR}");
            let key = SigningKey::derive(&credentials.secret, &scope);
            (scope, key)
        });
        let mut names: Vec<_> = head.headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        let signed_headers = &names.join(";");
        let covered =
            Covered { head, signed_headers, time: &time, scope, service, is_presigned: false };
        let signature = key.sign(&covered.string_to_sign(body));
        let id = &credentials.id;
        let parts = [
            ALGORITHM,
            " Credential=",
            id,
            "/",
            scope,
            ", SignedHeaders=",
            signed_headers,
            ", Signature=",
        ];
        let text = [parts.concat().as_bytes(), &signature].concat();
        head.headers.insert(AUTHORIZATION, value(&text));
    }
}
