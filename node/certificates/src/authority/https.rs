//! A certificate for the HTTPS server of nodes, where no other issuer is at hand.
//!
//! It does not come from the cluster's authority, which may sign only names inside its cluster. It gets an authority of
//! its own, whose key is never stored. So a program that trusts this authority trusts nothing but this one certificate.

use std::path::Path;
use std::time::SystemTime;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};

use super::file::{read, write_new};
use super::{AuthorityError, Issued, validity};

/// File name of the certificate that callers must trust.
pub const HTTPS_AUTHORITY: &str = "http-authority.pem";
/// File name of the certificate and of its key, without the extension.
const STEM: &str = "http";

/// Writes `http.pem`, `http.key` and [`HTTPS_AUTHORITY`], for host names and IP addresses. Returns `false`, and changes
/// nothing, if all three files exist, and are for these names.
///
/// # Errors
/// [`AuthorityError::Exists`] if only some of the files exist; [`AuthorityError::OtherNames`]; [`AuthorityError::HostName`].
pub fn create_https(
    directory: &Path,
    names: &[String],
    days: u32,
    now: SystemTime,
) -> Result<bool, AuthorityError> {
    let is_wrong =
        |name: &&String| ServerName::try_from(name.strip_prefix("*.").unwrap_or(name)).is_err();
    if let Some(name) = names.iter().find(is_wrong) {
        return Err(AuthorityError::HostName(name.clone()));
    }
    let files = [HTTPS_AUTHORITY.to_owned(), format!("{STEM}.pem"), format!("{STEM}.key")];
    let files = files.map(|name| directory.join(name));
    if let Some(existing) = files.iter().find(|file| file.exists()) {
        if !files.iter().all(|file| file.exists()) {
            return Err(AuthorityError::Exists(existing.clone()));
        }
        let pem = read(&files[1])?;
        return match names.iter().find(|name| !is_valid_for(&pem, name)) {
            Some(name) => {
                Err(AuthorityError::OtherNames { path: files[1].clone(), name: name.clone() })
            }
            None => Ok(false),
        };
    }
    let (not_before, not_after) = validity(days, now)?;
    let params = |common_name: &str, names: &[String]| {
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name.push(DnType::CommonName, common_name);
        (params.not_before, params.not_after) = (not_before, not_after);
        Ok::<_, AuthorityError>(params)
    };
    let mut authority = params("quoit authority for HTTPS", &[])?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let mut server = params("quoit HTTPS", names)?;
    server.is_ca = IsCa::ExplicitNoCa;
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    // Python refuses a certificate without this extension.
    server.use_authority_key_identifier_extension = true;

    let (authority_key, key) = (KeyPair::generate()?, KeyPair::generate()?);
    let authority_pem = authority.self_signed(&authority_key)?.pem();
    let certificate_pem = server.signed_by(&key, &Issuer::new(authority, authority_key))?.pem();
    Issued { certificate_pem, key_pem: key.serialize_pem() }.write(directory, STEM)?;
    write_new(&files[0], &authority_pem, 0o644)?;
    Ok(true)
}

/// Whether the first certificate in a PEM text is for a host. A wildcard is checked by one of the hosts for which it stands.
fn is_valid_for(pem: &str, name: &str) -> bool {
    let Ok(der) = CertificateDer::from_pem_slice(pem.as_bytes()) else { return false };
    let Ok(host) = ServerName::try_from(name.replacen('*', "any-host", 1)) else { return false };
    webpki::EndEntityCert::try_from(&der)
        .is_ok_and(|certificate| certificate.verify_is_valid_for_subject_name(&host).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_made_once_and_only_for_names_of_hosts() {
        let directory = tempfile::tempdir().unwrap();
        let create =
            |name: &str| create_https(directory.path(), &[name.to_owned()], 1, SystemTime::now());
        for wrong in ["", "a b", "localhost:7201", "https://localhost"] {
            assert!(matches!(create(wrong), Err(AuthorityError::HostName(_))), "{wrong}");
        }
        assert!(create("*.example.com").unwrap());
        assert!(!create("*.example.com").unwrap() && !create("db.example.com").unwrap());
        assert!(matches!(create("::1"), Err(AuthorityError::OtherNames { .. })));
        std::fs::remove_file(directory.path().join("http.key")).unwrap();
        assert!(matches!(create("localhost"), Err(AuthorityError::Exists(_))));
    }
}
