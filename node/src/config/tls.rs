//! `[tls]`: the files of the node's credentials.

use std::path::Path;

use quoit_certificates::credentials::TlsSettings;

use super::document::Section;
use super::values::non_empty;

pub(super) fn read(section: &mut Section<'_>, directory: &Path) -> Option<TlsSettings> {
    let mut path = |key, example| {
        let text = section.required(key, example);
        non_empty(section, key, text).map(|text| directory.join(text))
    };
    let authority = path("authority", "\"authority.pem\"");
    let certificate = path("certificate", "\"node.pem\"");
    let key = path("key", "\"node.key\"");
    let text = section.text("revoked");
    let revoked = non_empty(section, "revoked", text).map(|text| directory.join(text));
    Some(TlsSettings { authority: authority?, certificate: certificate?, key: key?, revoked })
}
