//! Reads the header `Authorization`: `AWS4-HMAC-SHA256 Credential=ID/SCOPE, SignedHeaders=A;B, Signature=DIGITS`.

use http::HeaderMap;
use http::header::{self, AUTHORIZATION, HeaderName};

use crate::{DATE, SignatureError};

/// The end of a credential that is right.
const CREDENTIAL_END: &str = "/aws4_request";

/// The parts of a signature, as the client has sent them. None of them is checked yet: see
/// [`Claim::new`](crate::Claim::new).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authorization<'a> {
    pub(crate) algorithm: &'a str,
    pub(crate) credential: &'a str,
    pub(crate) signed_headers: &'a str,
    pub(crate) signature: &'a str,
    /// The header that has the time of signing, and its value.
    pub(crate) time: (HeaderName, &'a str),
}

impl<'a> Authorization<'a> {
    /// Finds the parts in the headers of a request; `None` if the request has no signature of version 4.
    ///
    /// # Errors
    /// [`SignatureError::Incomplete`], which names all missing parts.
    pub fn read(headers: &'a HeaderMap) -> Result<Option<Self>, SignatureError> {
        // The id is the name of a client, which may have any letters.
        let text = |name: &HeaderName| str::from_utf8(headers.get(name)?.as_bytes()).ok();
        let whole = text(&AUTHORIZATION).map(str::trim);
        let Some(whole) = whole.filter(|whole| whole.starts_with("AWS4-")) else { return Ok(None) };
        let (algorithm, mut rest) = first_word(whole);
        let (mut credential, mut signature, mut signed_headers) = (None, None, None);
        while !rest.is_empty() {
            // An id may contain spaces and commas, so only the end of the scope shows where the credential ends. It is
            // searched once, or a header with many credentials would take quadratic time.
            let is_credential = credential.is_none() && rest.starts_with("Credential=");
            let end = is_credential.then(|| rest.rfind(CREDENTIAL_END)).flatten();
            let end = end.unwrap_or(0) + first_word(&rest[end.unwrap_or(0)..]).0.len();
            match rest[..end].split_once('=') {
                Some(("Credential", value)) => credential = credential.or(Some(value)),
                Some(("Signature", value)) => signature = Some(value),
                Some(("SignedHeaders", value)) => signed_headers = Some(value),
                _ => {}
            }
            rest = first_word(&rest[end..]).1;
        }
        let time =
            [DATE, header::DATE].into_iter().find_map(|name| Some((name.clone(), text(&name)?)));
        match (credential, signature, signed_headers, time) {
            (Some(credential), Some(signature), Some(signed_headers), Some(time)) => {
                Ok(Some(Self { algorithm, credential, signed_headers, signature, time }))
            }
            (_, _, _, time) => {
                let parts = [
                    (credential.is_none(), "'Credential' parameter"),
                    (signature.is_none(), "'Signature' parameter"),
                    (signed_headers.is_none(), "'SignedHeaders' parameter"),
                    (time.is_none(), "existence of either a 'X-Amz-Date' or a 'Date' header"),
                ];
                let missing = parts.iter().filter(|(is_missing, _)| *is_missing);
                let sentences: String = missing
                    .map(|(_, part)| format!("Authorization header requires {part}. "))
                    .collect();
                Err(SignatureError::Incomplete(format!(
                    "{sentences}Authorization={}",
                    shown(whole)
                )))
            }
        }
    }

    /// The access key id: the credential without the four parts of its scope.
    pub fn id(&self) -> &'a str {
        self.credential.rsplitn(5, '/').last().unwrap_or_default()
    }
}

/// Splits a text at the first run of spaces and commas.
fn first_word(text: &str) -> (&str, &str) {
    let is_separator = |byte: &u8| matches!(byte, b' ' | b'\t' | b',');
    let (word, rest) =
        text.split_at(text.as_bytes().iter().position(is_separator).unwrap_or(text.len()));
    (word, &rest[rest.bytes().take_while(is_separator).count()..])
}

/// As much of a client's text as an error repeats.
pub(crate) fn shown(text: &str) -> String {
    text.chars().take(300).collect()
}
