//! `[tls]`: the files of the node's credentials, or the secret from which the node derives them.

use std::path::Path;

use quoit_certificates::credentials::{CredentialSource, TlsSettings};

use super::document::Section;

/// The settings that `secret_file` replaces, each with an example.
const FILES: [(&str, &str); 3] =
    [("authority", "\"authority.pem\""), ("certificate", "\"node.pem\""), ("key", "\"node.key\"")];

pub(super) fn read(section: &mut Section<'_>, directory: &Path) -> Option<CredentialSource> {
    let has_secret = section.has("secret_file");
    let [authority, certificate, key] = FILES.map(|(key, example)| {
        if !has_secret {
            section.require(key, example);
        } else if section.has(key) {
            section.wrong(key, "is not used beside secret_file: remove one of the two");
        }
        section.path(key, directory)
    });
    let [revoked, secret_file] = ["revoked", "secret_file"].map(|key| section.path(key, directory));
    if has_secret {
        return Some(CredentialSource::Secret { secret_file: secret_file?, revoked });
    }
    let files =
        TlsSettings { authority: authority?, certificate: certificate?, key: key?, revoked };
    Some(CredentialSource::Files(files))
}
