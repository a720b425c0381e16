//! Lists of revoked certificates (CRLs, RFC 5280): chooses the newest list of each authority.
//!
//! A file may contain several lists of one authority, because somebody has appended the new one to the old one. TLS
//! uses only the first that it finds, so an old list could hide what was revoked since.
//!
//! [`RevokedSerials`] has the revocations of the cluster record, which no authority has signed.

mod serials;

use rustls_pki_types::CertificateRevocationListDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry::OID_X509_EXT_ISSUER_DISTRIBUTION_POINT;
use x509_parser::revocation_list::CertificateRevocationList;

pub use serials::{Refusing, RevokedSerials, common_name, trimmed};

/// The certificates that a list covers. A newer list replaces an older one with the same scope.
#[derive(PartialEq)]
struct Scope {
    /// Name of the authority, in DER.
    issuer: Vec<u8>,
    /// Name of the part, in DER, if the authority has split its list into parts.
    part: Option<Vec<u8>>,
}

/// Age of a list; the greatest is the newest. The number is compared first, because only the number is guaranteed
/// to grow (RFC 5280, section 5.2.3).
#[derive(PartialEq, PartialOrd)]
struct Age {
    number: Option<BigUint>,
    /// Time of issue, in seconds since 1970.
    issued: i64,
}

/// Returns the newest list of each authority in a PEM text. Of two equally new lists, the later one in the text
/// counts.
///
/// # Errors
/// If the text contains no list, or one that cannot be read. The error is text for people.
pub fn newest_lists(pem: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, String> {
    let mut newest: Vec<(Scope, Age, CertificateRevocationListDer<'static>)> = Vec::new();
    for der in CertificateRevocationListDer::pem_slice_iter(pem) {
        let der = der.map_err(|error| format!("it is not in PEM format ({error})"))?;
        let (_, list) = x509_parser::parse_x509_crl(&der)
            .map_err(|error| format!("it holds no readable list ({error})"))?;
        let (scope, age) = (scope(&list), age(&list));
        match newest.iter_mut().find(|(other, ..)| *other == scope) {
            Some(known) if age >= known.1 => *known = (scope, age, der),
            Some(_) => {}
            None => newest.push((scope, age, der)),
        }
    }
    if newest.is_empty() {
        return Err("the PEM text holds none".to_owned());
    }
    Ok(newest.into_iter().map(|(_, _, der)| der).collect())
}

fn scope(list: &CertificateRevocationList<'_>) -> Scope {
    let extensions = list.extensions().iter();
    let mut parts = extensions.filter(|one| one.oid == OID_X509_EXT_ISSUER_DISTRIBUTION_POINT);
    Scope {
        issuer: list.issuer().as_raw().to_vec(),
        part: parts.next().map(|extension| extension.value.to_vec()),
    }
}

fn age(list: &CertificateRevocationList<'_>) -> Age {
    Age { number: list.crl_number().cloned(), issued: list.last_update().timestamp() }
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
        DnType, IsCa, KeyIdMethod, KeyPair, date_time_ymd,
    };

    use super::*;

    fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn list(authority: &CertifiedIssuer<'static, KeyPair>, number: u64, year: i32) -> String {
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(year, 1, 1),
            next_update: date_time_ymd(2999, 1, 1),
            crl_number: number.into(),
            issuing_distribution_point: None,
            revoked_certs: Vec::new(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(authority).unwrap().pem().unwrap()
    }

    #[track_caller]
    fn check(lists: &[&str], expected: &[&str]) {
        let der = |pem: &str| CertificateRevocationListDer::from_pem_slice(pem.as_bytes()).unwrap();
        let expected: Vec<_> = expected.iter().map(|pem| der(pem)).collect();
        assert_eq!(newest_lists(lists.concat().as_bytes()).unwrap(), expected);
    }

    #[test]
    fn the_newest_list_of_each_authority_counts_wherever_it_stands() {
        let (one, other) = (authority("one"), authority("other"));
        let (old, new) = (list(&one, 255, 2024), list(&one, 256, 2025));
        let others = list(&other, 1, 2020);
        check(&[&old, &new], &[&new]);
        check(&[&new, &old], &[&new]);
        check(&[&old, &others, &new], &[&new, &others]);
        // The authority's clock was set back in between: the number decides.
        let set_back = list(&one, 257, 2019);
        check(&[&set_back, &new], &[&set_back]);
        // Two lists with the same number: the time of issue decides.
        let later = list(&one, 256, 2026);
        check(&[&later, &new], &[&later]);
    }

    #[test]
    fn a_text_without_lists_is_an_error() {
        assert!(newest_lists(b"nothing").unwrap_err().contains("holds none"));
        let broken = "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n";
        assert!(newest_lists(broken.as_bytes()).unwrap_err().contains("no readable list"));
    }
}
