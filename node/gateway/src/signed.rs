//! Authenticates requests by AWS Signature Version 4. The access key id is the client's name, and the secret access key is
//! one of the client's access tokens.
//!
//! A signature covers the body, so the body is read before the client is known. Everything else is checked first, and
//! unverified bodies get only a part of [`BodyMemory`](crate::BodyMemory).
//!
//! A signature does not replace HTTPS. It neither hides the data nor protects the answer, and whoever sees a request can
//! repeat it for 15 minutes.

use hyper::body::Incoming;
use hyper::http::request::Parts;
use quoit_protocol::rights::Rights;
use quoit_signature::{Authorization, Claim, SignatureError, Timestamp};

use crate::access::Signatory;
use crate::body::Sender;
use crate::body::discard_body;
use crate::{Caller, Gateway, HttpRequest, Refusal, Requester, WholeBody, check_local_host};

/// A request whose client is authenticated.
#[derive(Debug)]
pub struct SignedRequest {
    /// The client.
    pub requester: Requester,
    /// The method, the target and the headers. Only `Host`, `X-Amz-Date` and `X-Amz-Target` are certainly signed.
    pub head: Parts,
    /// The body.
    pub body: WholeBody,
}

/// Why a signed request is refused. Nothing has changed. The text is meant for the client.
#[derive(Debug, thiserror::Error)]
pub enum SignatureRefusal {
    /// The request has no signature: AWS's `MissingAuthenticationTokenException`.
    #[error("Request is missing Authentication Token")]
    Missing,
    /// A part of the signature is missing or cannot be read: AWS's `IncompleteSignatureException`.
    #[error("{0}")]
    Incomplete(String),
    /// No token has the access key id as its name: AWS's `UnrecognizedClientException`.
    #[error("The security token included in the request is invalid.")]
    UnknownId,
    /// The signature is wrong, or its time is: AWS's `InvalidSignatureException`.
    #[error("{0}")]
    Invalid(String),
    /// A reason that unsigned requests can have too.
    #[error(transparent)]
    Other(#[from] Refusal),
}

impl From<SignatureError> for SignatureRefusal {
    fn from(error: SignatureError) -> Self {
        match error {
            SignatureError::Incomplete(text) => Self::Incomplete(text),
            SignatureError::Invalid(text) => Self::Invalid(text),
        }
    }
}

impl Gateway {
    /// Reads a request that is signed for `service`, and finds its client by the rules that are in force at this moment.
    ///
    /// Any signature is accepted if the connection has a client certificate, or if the node needs no credentials.
    ///
    /// After a refusal, the rest of the body is discarded ([`discard_body`]). So the client gets the answer, and the
    /// connection can stay open.
    pub async fn read_signed(
        &self,
        caller: &Caller,
        request: HttpRequest,
        service: &str,
        body_bytes_max: u32,
    ) -> Result<SignedRequest, SignatureRefusal> {
        let (head, mut body) = request.into_parts();
        match self.verify(caller, &head, &mut body, service, body_bytes_max).await {
            Ok((rights, body)) => {
                let requester = Requester::new(self.clone(), rights, caller.remote.address);
                Ok(SignedRequest { requester, head, body })
            }
            Err(refusal) => {
                discard_body(HttpRequest::from_parts(head, body));
                Err(refusal)
            }
        }
    }

    async fn verify(
        &self,
        caller: &Caller,
        head: &Parts,
        body: &mut Incoming,
        service: &str,
        body_bytes_max: u32,
    ) -> Result<(Rights, WholeBody), SignatureRefusal> {
        let authentication = self.authentication();
        let recorded = authentication.check_connection(caller, self.host())?;
        let authorization = Authorization::read(&head.headers)?.ok_or(SignatureRefusal::Missing)?;
        let access = &authentication.access;
        let check_local = || check_local_host(&head.headers, &head.uri);
        let tokens =
            match access.signatory(&recorded, &caller.remote, authorization.id(), check_local)? {
                Signatory::Known(rights) => {
                    return Ok((
                        rights,
                        self.body_memory.read_from(body, body_bytes_max, Sender::Known).await?,
                    ));
                }
                Signatory::OneOf(tokens) => tokens,
            };
        let now = Timestamp::of_unix_ms(self.host().corrected_clock().0);
        let claim = Claim::new(&authorization, head, service, now)?;
        if tokens.is_empty() {
            return Err(SignatureRefusal::UnknownId);
        }
        let body = self.body_memory.read_from(body, body_bytes_max, Sender::Unverified).await?;
        let text = claim.string_to_sign(&body.bytes);
        let (token, _) =
            authentication.keys.signer_of(&tokens, claim.scope(), &text, claim.signature())?;
        Ok((access.rights_of_token(&recorded, token), body))
    }
}

/// When a request was signed, by the clock of its client; `None` if it does not say so.
pub fn signed_at(headers: &hyper::HeaderMap) -> Option<crate::WallTime> {
    let date = Timestamp::parse(headers.get("x-amz-date")?.to_str().ok()?)?;
    Some(crate::WallTime(date.unix_ms()))
}
