//! Finds the access token with which a request was signed.
//!
//! To verify a signature, a node needs the token itself. It has the tokens of its file, and derives those of the cluster
//! record from the token secret. Deriving a token and its signing key costs several times as much as a verification, so
//! keys are cached. The cache never says which tokens are valid: the caller names them for each request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quoit_certificates::authority::ClusterSecret;
use quoit_protocol::access::TokenText;
use quoit_ring::access::AccessToken;
use quoit_signature::{MISMATCH, SigningKey, StringToSign};

use crate::{Refusal, SignatureRefusal};

/// Maximum number of cached keys. A key takes about 1 KiB. A full cache is emptied, which also removes the keys of past days.
const KEYS_MAX: usize = 2_048;
/// Maximum length of a cached scope, in bytes. The client chooses the region in it.
const SCOPE_BYTES_MAX: usize = 128;

const NO_SECRET: &str = "this node lacks the token secret from which the token was derived: ask another node, and see \
    `quoit status`; after a rotation of the secret, use a new token";
const IMPORTED: &str =
    "A token of this client was imported, and signs only at nodes whose http.token_file has it.";

/// The keys by the hash of their token, and by their scope.
type Cache = BTreeMap<([u8; 32], String), Arc<SigningKey>>;

/// The sources of tokens, and the keys that have verified a request. A reload replaces all of it.
#[derive(Default)]
pub(crate) struct SigningKeys {
    /// The tokens of the file, by their hashes.
    of_file: BTreeMap<[u8; 32], TokenText>,
    secret: Option<ClusterSecret>,
    cache: Mutex<Cache>,
}

impl SigningKeys {
    pub(crate) fn new(
        of_file: BTreeMap<[u8; 32], TokenText>,
        secret: Option<ClusterSecret>,
    ) -> Self {
        Self { of_file, secret, cache: Mutex::default() }
    }

    /// The one of `tokens` that has signed a text, with its key for this scope.
    pub(crate) fn signer_of<'a>(
        &self,
        tokens: &[&'a AccessToken],
        scope: &str,
        text: &StringToSign,
        signature: &str,
    ) -> Result<(&'a AccessToken, Arc<SigningKey>), SignatureRefusal> {
        // Cached keys come first, so that a client's unused tokens cost nothing.
        let mut uncached = Vec::new();
        for token in tokens {
            match self.cache().get(&(token.hash, scope.to_owned())) {
                Some(key) if key.has_signed(text, signature) => {
                    return Ok((token, Arc::clone(key)));
                }
                Some(_) => {}
                None => uncached.push(*token),
            }
        }
        let mut unknown = Vec::new();
        for token in uncached {
            let Some(secret) = self.text_of(token) else {
                unknown.push(token);
                continue;
            };
            let key = Arc::new(SigningKey::derive(&secret.0, scope));
            if key.has_signed(text, signature) {
                // Only a right signature adds a key. Otherwise anybody could empty the cache with made-up regions.
                self.remember(token, scope, Arc::clone(&key));
                return Ok((token, key));
            }
        }
        Err(if unknown.iter().any(|token| token.salt.is_some()) {
            Refusal::RulesUnknown(NO_SECRET).into()
        } else if unknown.is_empty() {
            SignatureRefusal::Invalid(MISMATCH.to_owned())
        } else {
            SignatureRefusal::Invalid(format!("{MISMATCH} {IMPORTED}"))
        })
    }

    /// Refuses a token from a secret that this node does not have. Whoever has stolen a former secret can compute such a token.
    pub(crate) fn check_secret_of(&self, token: &AccessToken) -> Result<(), Refusal> {
        let is_trusted = token.salt.is_none() || self.text_of(token).is_some();
        if is_trusted { Ok(()) } else { Err(Refusal::RulesUnknown(NO_SECRET)) }
    }

    fn text_of(&self, token: &AccessToken) -> Option<TokenText> {
        self.of_file.get(&token.hash).cloned().or_else(|| self.secret.as_ref()?.recover(token))
    }

    fn remember(&self, token: &AccessToken, scope: &str, key: Arc<SigningKey>) {
        if scope.len() > SCOPE_BYTES_MAX {
            return;
        }
        let mut cache = self.cache();
        if cache.len() >= KEYS_MAX {
            cache.clear();
        }
        cache.insert((token.hash, scope.to_owned()), key);
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        // No thread panics while it changes the map, so the map is whole even if the mutex is poisoned.
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use quoit_certificates::authority::token_hash;
    use quoit_signature::{Authorization, Claim, Credentials, Signer, Timestamp};

    use super::*;

    fn secret(lines: &[char]) -> ClusterSecret {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines: String = lines.iter().map(|sign| sign.to_string().repeat(32) + "\n").collect();
        std::fs::write(&file, lines).unwrap();
        ClusterSecret::read(file.path()).unwrap()
    }

    /// The hash of the token that `keys` finds for a request which is signed with `secret`.
    fn signer(
        keys: &SigningKeys,
        tokens: &[&AccessToken],
        secret: &str,
        region: &str,
    ) -> Result<[u8; 32], SignatureRefusal> {
        let credentials =
            Credentials { id: "shop".into(), secret: secret.into(), session_token: None };
        let mut head =
            hyper::Request::post("/").header("host", "localhost").body(()).unwrap().into_parts().0;
        let now = Timestamp::of_unix_ms(0);
        Signer::new(credentials, region, "dynamodb").unwrap().sign(&mut head, b"{}", now);
        let authorization = Authorization::read(&head.headers).unwrap().unwrap();
        let claim = Claim::new(&authorization, &head, "dynamodb", now).unwrap();
        let text = claim.string_to_sign(b"{}");
        keys.signer_of(tokens, claim.scope(), &text, claim.signature()).map(|(token, _)| token.hash)
    }

    #[test]
    fn tokens_of_both_secrets_sign_for_as_long_as_they_are_valid() {
        let (old_text, old) = secret(&['a']).new_token("shop".into()).unwrap();
        let (new_text, new) = secret(&['b', 'a']).new_token("shop".into()).unwrap();
        let both = SigningKeys::new(BTreeMap::new(), Some(secret(&['b', 'a'])));
        for _ in 0..2 {
            assert_eq!(signer(&both, &[&old, &new], &old_text.0, "here").unwrap(), old.hash);
            assert_eq!(signer(&both, &[&old, &new], &new_text.0, "here").unwrap(), new.hash);
        }
        let deleted = signer(&both, &[&new], &old_text.0, "here");
        assert!(matches!(deleted, Err(SignatureRefusal::Invalid(text)) if text == MISMATCH));

        let only_new = SigningKeys::new(BTreeMap::new(), Some(secret(&['b'])));
        assert_eq!(signer(&only_new, &[&old, &new], &new_text.0, "here").unwrap(), new.hash);
        let unknown = signer(&only_new, &[&old, &new], &old_text.0, "here");
        assert!(matches!(unknown, Err(SignatureRefusal::Other(Refusal::RulesUnknown(_)))));
    }

    #[test]
    fn an_imported_token_signs_only_where_the_file_has_it() {
        let hash = token_hash(b"imported");
        let token =
            AccessToken { name: "shop".into(), hash, salt: None, grants: None, expires: None };
        let with_file = SigningKeys::new([(hash, TokenText("imported".into()))].into(), None);
        assert_eq!(signer(&with_file, &[&token], "imported", "here").unwrap(), hash);
        let refused = signer(&SigningKeys::default(), &[&token], "imported", "here");
        assert!(
            matches!(refused, Err(SignatureRefusal::Invalid(text)) if text.ends_with(IMPORTED))
        );
    }

    #[test]
    fn the_cache_is_bounded_and_takes_nothing_from_wrong_signatures() {
        let (text, token) = secret(&['a']).new_token("shop".into()).unwrap();
        let keys = SigningKeys::new(BTreeMap::new(), Some(secret(&['a'])));
        signer(&keys, &[&token], "guessed", "here").unwrap_err();
        signer(&keys, &[&token], &text.0, &"far".repeat(SCOPE_BYTES_MAX)).unwrap();
        assert!(keys.cache().is_empty());
        for region in 0..=KEYS_MAX {
            signer(&keys, &[&token], &text.0, &region.to_string()).unwrap();
        }
        assert_eq!(keys.cache().len(), 1);
    }
}
