//! Properties of the reader of signatures that must hold for any input. A fuzz target checks them: see
//! `node/src/decoding.rs`.

use http::header::{HeaderName, HeaderValue};
use http::{Request, Uri};

use crate::s3::{self, Mistake};
use crate::{Authorization, Claim, Credentials, SignatureError, Signer, SigningKey, Timestamp};

/// Maximum length of an error's text, in bytes.
const ERROR_BYTES_MAX: usize = 2_048;

/// The first input line is the request target. Each other line is a header, `name:value`, or else the body.
///
/// A signature is read or refused with a short text. A request that is signed afterwards is accepted, but not with another
/// body.
pub fn signatures(bytes: &[u8]) {
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let Some(Ok(uri)) = lines.next().map(Uri::try_from) else { return };
    let (mut head, mut body) = Request::new(&b""[..]).into_parts();
    head.uri = uri;
    for line in lines.take(64) {
        let mut parts = line.splitn(2, |byte| *byte == b':');
        match (parts.next().map(HeaderName::from_bytes), parts.next().map(HeaderValue::from_bytes))
        {
            (Some(Ok(name)), Some(Ok(value))) => drop(head.headers.append(name, value)),
            _ => body = line,
        }
    }
    let now = Timestamp::of_unix_ms(1_440_938_160_000);
    let proof = s3::Signature::read(&head, now)
        .and_then(|it| it.map(|it| it.proof(&head, None, now)).transpose());
    match proof {
        Ok(proof) => assert!(proof.is_none_or(|it| {
            !SigningKey::derive("secret", &it.scope).has_signed(&it.text, &it.signature)
        })),
        Err(
            Mistake::Header(text)
            | Mistake::Query(text)
            | Mistake::Skewed(text)
            | Mistake::Denied(text),
        ) => {
            assert!(text.len() <= ERROR_BYTES_MAX, "an error repeats little of the request");
        }
    }
    for service in ["dynamodb", "s3"] {
        let verify = |head: &http::request::Parts, body: &[u8]| {
            let Some(authorization) = Authorization::read(&head.headers)? else { return Ok(false) };
            assert!(authorization.credential.starts_with(authorization.id()));
            let claim = Claim::new(&authorization, head, service, now)?;
            assert_eq!(
                Timestamp::parse(authorization.time.1).map(|time| time.to_string()).as_deref(),
                Some(authorization.time.1)
            );
            let key = SigningKey::derive("secret", claim.scope());
            Ok(key.has_signed(&claim.string_to_sign(body), claim.signature()))
        };
        if let Err(SignatureError::Incomplete(text) | SignatureError::Invalid(text)) =
            verify(&head, body)
        {
            assert!(text.len() <= ERROR_BYTES_MAX, "an error repeats little of the request");
        }
        let id = String::from_utf8_lossy(body).into_owned();
        let credentials = Credentials { id, secret: "secret".to_owned(), session_token: None };
        let Ok(mut signer) = Signer::new(credentials, "anywhere", service) else { return };
        let mut signed = head.clone();
        signed.headers.insert("host", HeaderValue::from_static("localhost"));
        signer.sign(&mut signed, body, now);
        assert_eq!(verify(&signed, body), Ok(true));
        assert_eq!(verify(&signed, &[body, b" "].concat()), Ok(false));
    }
}
