//! `[backup]`: the backup key, and how the node reaches the object store. The schedule is in the cluster record.

use std::path::Path;

use quoit_backup::{BackupSettings, MIB_PER_SECOND};
use quoit_certificates::authority::SharedSecret;

use super::document::Section;

pub(super) fn read(section: &mut Section<'_>, directory: &Path) -> BackupSettings {
    let [key_file, credentials_file, authority] =
        ["key_file", "credentials_file", "authority"].map(|key| section.path(key, directory));
    if key_file.as_deref().is_some_and(SharedSecret::is_given_as) {
        section.wrong(
            "key_file",
            "has a key in place of a path: put it into a file, and name that file",
        );
    }
    let encrypt = section.switch("encrypt", true);
    if !encrypt && key_file.is_some() {
        section.wrong("encrypt", "is false, but there is a key_file: remove one of the two");
    }
    let cloud_credentials = section.switch("cloud_credentials", false);
    if cloud_credentials && credentials_file.is_some() {
        let message = "is true, but there is a credentials_file: remove one of the two";
        section.wrong("cloud_credentials", message);
    }
    // `Section::parse` would repeat a wrong URL, which may contain a password.
    let endpoint = section.text("endpoint").filter(|text| !text.is_empty());
    let endpoint =
        endpoint.and_then(|text| text.parse().map_err(|why| section.wrong("endpoint", why)).ok());
    let region = section.text("region").filter(|text| !text.is_empty());
    let mib_per_second = section.number("mib_per_second", 1..=65_536, MIB_PER_SECOND);
    BackupSettings {
        key_file,
        encrypt,
        endpoint,
        region,
        authority,
        credentials_file,
        cloud_credentials,
        bytes_per_second: mib_per_second << 20,
    }
}
