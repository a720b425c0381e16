//! The token secret, from which nodes derive access tokens. The authority's directory has the original, and each node
//! gets a copy beside its key.
//!
//! The cluster record has the salt and the hash of a token, but not the token. So a snapshot reveals no token, and yet
//! every node with the secret can compute all of them.
//!
//! While the secret is being replaced, the file has two lines: the new secret, and the former one.

use std::fmt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use quoit_protocol::access::TokenText;
use quoit_ring::access::AccessToken;

use super::file::{read, write_new};
use super::{AUTHORITY_KEY, AuthorityError, OWNER_ONLY, hex, random};

/// File name of the token secret.
pub const CLUSTER_SECRET: &str = "cluster.secret";
/// Minimum length of a secret, in characters.
const SECRET_LENGTH_MIN: usize = 32;
/// Maximum number of secrets in the file.
const SECRETS_MAX: usize = 2;

/// The lines of the file with the token secret, without white space around them. New tokens are derived from the first.
#[derive(Clone)]
pub struct ClusterSecret(pub(super) Vec<String>);

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClusterSecret").finish_non_exhaustive()
    }
}

impl ClusterSecret {
    /// Reads the secret from its file.
    pub fn read(path: &Path) -> Result<Self, AuthorityError> {
        let text = read(path)?;
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let secrets: Vec<_> = lines.filter(|line| !line.is_empty()).map(str::to_owned).collect();
        let is_secret = |line: &String| {
            line.len() >= SECRET_LENGTH_MIN && line.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !(1..=SECRETS_MAX).contains(&secrets.len()) || !secrets.iter().all(is_secret) {
            let message = format!(
                "a token secret is one line of at least {SECRET_LENGTH_MIN} letters, digits and signs, such as \
                 `openssl rand -hex 32` gives; a second line may have the former secret"
            );
            return Err(AuthorityError::Unusable { path: path.to_owned(), message });
        }
        Ok(Self(secrets))
    }

    /// A new token of the client with this name, and its entry for the cluster record.
    pub fn new_token(&self, name: String) -> Result<(TokenText, AccessToken), AuthorityError> {
        let salt = random()?;
        let text = Self::derive(&self.0[0], &name, &salt);
        let entry = AccessToken {
            name,
            hash: token_hash(text.as_bytes()),
            salt: Some(salt),
            grants: None,
            expires: None,
        };
        Ok((TokenText(text), entry))
    }

    /// The token of an entry in the cluster record; `None` if the token was derived from another secret, or from none.
    pub fn recover(&self, entry: &AccessToken) -> Option<TokenText> {
        let salt = entry.salt.as_ref()?;
        let mut texts = self.0.iter().map(|secret| Self::derive(secret, &entry.name, salt));
        texts.find(|text| token_hash(text.as_bytes()) == entry.hash).map(TokenText)
    }

    /// Records keep only the inputs, so the derivation must not change.
    fn derive(secret: &str, name: &str, salt: &[u8; 16]) -> String {
        hex(&hkdf(salt, secret.as_bytes(), &[b"quoit token", name.as_bytes()]))
    }
}

/// HKDF-SHA256 (RFC 5869).
pub(super) fn hkdf(salt: &[u8], secret: &[u8], context: &[&[u8]]) -> [u8; 32] {
    let key = Salt::new(HKDF_SHA256, salt).extract(secret);
    let mut derived = [0; 32];
    let filled = key.expand(context, HKDF_SHA256).and_then(|output| output.fill(&mut derived));
    filled.expect("SHA-256 gives 32 bytes");
    derived
}

/// The hash by which nodes recognise a token.
pub fn token_hash(token: &[u8]) -> [u8; 32] {
    digest(&SHA256, token).as_ref().try_into().expect("SHA-256 gives 32 bytes")
}

/// Copies the secret from the authority's directory to a node's, unless the node has one. The first call creates the
/// secret. The copy gets the mode of the node's key.
pub fn hand_out_secret(authority: &Path, node: &Path) -> Result<(), AuthorityError> {
    let (original, copy) = (authority.join(CLUSTER_SECRET), node.join(CLUSTER_SECRET));
    // Without a key, the directory has a shared secret, from which the token secret follows.
    if !original.exists() && !copy.exists() && authority.join(AUTHORITY_KEY).exists() {
        // An error means that another process was faster, or that the authority is on a medium that cannot be written.
        // Certificates must still be issued then: only new tokens need the secret.
        let _ = write_new(&original, &format!("{}\n", hex(&random::<32>()?)), OWNER_ONLY);
    }
    if copy.exists() || !original.exists() {
        return Ok(());
    }
    let mode =
        node.join("node.key").metadata().map_or(OWNER_ONLY, |key| key.permissions().mode() & 0o640);
    write_new(&copy, &read(&original)?, mode)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "0123456789abcdef0123456789abcdef";

    fn secret(text: &str) -> Result<ClusterSecret, AuthorityError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        ClusterSecret::read(file.path())
    }

    #[test]
    fn a_token_is_the_same_however_the_secret_was_saved() {
        for text in [SECRET.to_owned(), format!("\u{feff}{SECRET}\r\n")] {
            let expected = "1563389d25ed8ee4bf300601c598697427fd1288967c0c87d0a8c9d34ed4c0d5";
            assert_eq!(
                ClusterSecret::derive(&secret(&text).unwrap().0[0], "shop", &[7; 16]),
                expected
            );
        }
    }

    #[test]
    fn a_secret_that_is_short_or_has_three_lines_is_refused() {
        for text in ["", &SECRET[1..], &format!("{SECRET}\nshort"), &[SECRET; 3].join("\n")] {
            assert!(secret(text).unwrap_err().to_string().contains("openssl rand"), "{text}");
        }
    }

    #[test]
    fn all_nodes_get_the_same_secret() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(AUTHORITY_KEY), "").unwrap();
        let copies = ["n1", "n2", "n1"].map(|node| {
            let node = directory.path().join(node);
            hand_out_secret(directory.path(), &node).unwrap();
            ClusterSecret::read(&node.join(CLUSTER_SECRET)).unwrap().0
        });
        assert!(copies.iter().all(|copy| *copy == copies[0] && copy[0].len() == 64));
    }
}
