use std::fs;
use std::os::unix::fs::PermissionsExt;

use quoit_protocol::rights::{Grant, Role};
use quoit_ring::NodeId;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::*;
use crate::credentials::{TlsSettings, check_credentials};

const DAY: Duration = Duration::from_secs(SECONDS_PER_DAY);

fn now() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_790_000_000)
}

fn since_1970(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap()
}

fn authority() -> (tempfile::TempDir, Authority) {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::create(directory.path(), AUTHORITY_DAYS, now()).unwrap();
    (directory, authority)
}

/// Writes the files of a node or client as `quoit ca issue` does, and names them as `[tls]` would.
fn credentials(directory: &Path, authority: &Authority, subject: &Subject) -> TlsSettings {
    authority.issue(subject, LEAF_DAYS, now()).unwrap().write(directory, "leaf").unwrap();
    TlsSettings {
        authority: directory.join(AUTHORITY_CERTIFICATE),
        certificate: directory.join("leaf.pem"),
        key: directory.join("leaf.key"),
        revoked: None,
    }
}

#[test]
fn a_nodes_certificate_proves_only_its_own_names() {
    let (_directory, authority) = authority();
    let cluster = authority.cluster();
    let issued = authority.issue(&Subject::Node(NodeId(7)), LEAF_DAYS, now()).unwrap();
    let prove = |name: String| {
        let (ca, leaf) = (authority.certificate_pem(), &issued.certificate_pem);
        check::prove(ca, leaf, &[name], since_1970(now()))
    };
    assert_eq!(prove(format!("n7.{cluster}.quoit")), Ok(()));
    assert_eq!(prove(format!("node.{cluster}.quoit")), Ok(()));
    assert!(prove(format!("n8.{cluster}.quoit")).is_err());
    assert!(prove(format!("client.{cluster}.quoit")).is_err());
    let der = CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).unwrap();
    let leaf = webpki::EndEntityCert::try_from(&der).unwrap();
    let names: Vec<_> = leaf.valid_dns_names().map(str::to_owned).collect();
    assert_eq!(names, Subject::Node(NodeId(7)).names(cluster));
}

#[test]
fn a_nodes_files_are_checked_before_it_starts() {
    let (directory, authority) = authority();
    let cluster = authority.cluster();
    let tls = credentials(directory.path(), &authority, &Subject::Node(NodeId(7)));
    let at = since_1970(now());
    check_credentials(&tls, cluster, NodeId(7), at).unwrap();

    let refused = |tls: &TlsSettings, cluster, node, at, because: &str| {
        let error = check_credentials(tls, cluster, node, at).unwrap_err().to_string();
        assert!(error.contains(because), "{error}");
    };
    refused(&tls, cluster, NodeId(8), at, "not the certificate of n8.");
    refused(&tls, ClusterId(5), NodeId(7), at, "it is the authority of cluster");
    refused(&tls, cluster, NodeId(7), at + 366 * DAY, "expired");
    refused(&tls, cluster, NodeId(7), at - DAY, "this host's clock says");
    refused(&tls, cluster, NodeId(8), at - DAY, "`quoit ca issue --node n8`");
    let is_temporary =
        |node, at| check_credentials(&tls, cluster, node, at).unwrap_err().is_temporary();
    assert!(is_temporary(NodeId(7), at - DAY), "the clock will be right");
    assert!(!is_temporary(NodeId(8), at - DAY), "it is another node's at any time");
    assert!(!is_temporary(NodeId(7), at + 366 * DAY), "it has expired");
    let swapped = TlsSettings { key: directory.path().join(AUTHORITY_KEY), ..tls.clone() };
    refused(&swapped, cluster, NodeId(7), at, "not the key of the certificate");
    let absent = TlsSettings { key: directory.path().join("none"), ..tls };
    refused(&absent, cluster, NodeId(7), at, "does not exist: issue certificates with");
}

#[test]
fn clients_and_foreign_nodes_cannot_pose_as_nodes_of_the_cluster() {
    let (directory, authority) = authority();
    let at = since_1970(now());
    let tls = credentials(directory.path(), &authority, &Subject::admin());
    let error = check_credentials(&tls, authority.cluster(), NodeId(1), at).unwrap_err();
    assert!(error.to_string().contains("a client's certificate"), "{error}");

    let (elsewhere, other) = self::authority();
    let foreign = credentials(elsewhere.path(), &other, &Subject::Node(NodeId(1)));
    let mixed = TlsSettings { authority: directory.path().join(AUTHORITY_CERTIFICATE), ..foreign };
    let error = check_credentials(&mixed, authority.cluster(), NodeId(1), at).unwrap_err();
    assert!(error.to_string().contains("another authority"), "{error}");
}

/// Connects with one certificate on each side, or says why rustls refuses.
fn connect(
    authority: &Authority,
    server: &Issued,
    client: &Issued,
) -> Result<(), Box<dyn std::error::Error>> {
    use std::sync::Arc;

    use rustls::server::WebPkiClientVerifier;
    use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};

    let parts = |issued: &Issued| {
        let certificate =
            CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).unwrap();
        let key = PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes()).unwrap();
        (vec![certificate], key)
    };
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(authority.certificate_pem().as_bytes()).unwrap())
        .unwrap();
    let roots = Arc::new(roots);
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
        .build()
        .unwrap();
    let (chain, key) = parts(server);
    let server = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)
        .unwrap();
    let (chain, key) = parts(client);
    let client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .unwrap();
    let name = any_node_name(authority.cluster()).try_into().unwrap();
    let mut client = ClientConnection::new(Arc::new(client), name).unwrap();
    let mut server = ServerConnection::new(Arc::new(server)).unwrap();
    while client.is_handshaking() || server.is_handshaking() {
        let mut wire = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut wire).unwrap();
        }
        server.read_tls(&mut wire.as_slice()).unwrap();
        server.process_new_packets()?;
        let mut wire = Vec::new();
        while server.wants_write() {
            server.write_tls(&mut wire).unwrap();
        }
        client.read_tls(&mut wire.as_slice()).unwrap();
        client.process_new_packets()?;
    }
    Ok(())
}

#[test]
fn credentials_pass_the_check_exactly_if_tls_accepts_them() {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

    // The handshake uses the real clock.
    let real = SystemTime::now();
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::create(directory.path(), AUTHORITY_DAYS, real).unwrap();
    let cluster = authority.cluster();
    let node = authority.issue(&Subject::Node(NodeId(1)), LEAF_DAYS, real).unwrap();
    let admin = authority.issue(&Subject::admin(), LEAF_DAYS, real).unwrap();
    connect(&authority, &node, &admin).unwrap();

    // Certificates of other programs may name no usages. They are then good for all.
    for (usages, refused) in [
        (vec![], None),
        (vec![ServerAuth, ClientAuth], None),
        (vec![ServerAuth], Some("extended key usage lacks clientAuth")),
        (vec![ClientAuth], Some("a client's certificate")),
    ] {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::new(Subject::Node(NodeId(2)).names(cluster)).unwrap();
        (params.not_before, params.not_after) = validity(LEAF_DAYS, real).unwrap();
        params.extended_key_usages = usages;
        let certificate = params.signed_by(&key, &authority.issuer().unwrap()).unwrap();
        let other = Issued { certificate_pem: certificate.pem(), key_pem: key.serialize_pem() };
        let is_taken = connect(&authority, &other, &admin).is_ok()
            && connect(&authority, &node, &other).is_ok();
        let folder = tempfile::tempdir().unwrap();
        other.write(folder.path(), "leaf").unwrap();
        let tls = TlsSettings {
            authority: directory.path().join(AUTHORITY_CERTIFICATE),
            certificate: folder.path().join("leaf.pem"),
            key: folder.path().join("leaf.key"),
            revoked: None,
        };
        let checked = check_credentials(&tls, cluster, NodeId(2), since_1970(real));
        assert_eq!(checked.is_ok(), is_taken, "{checked:?}");
        assert_eq!(is_taken, refused.is_none());
        if let (Err(error), Some(because)) = (checked, refused) {
            assert!(error.to_string().contains(because), "{error}");
        }
    }
}

#[test]
fn an_authority_can_be_reopened_and_is_never_overwritten() {
    let (directory, authority) = authority();
    let again = Authority::open(directory.path()).unwrap();
    assert_eq!(again.cluster(), authority.cluster());
    // The reopened authority can sign too.
    let tls = credentials(directory.path(), &again, &Subject::Node(NodeId(3)));
    check_credentials(&tls, authority.cluster(), NodeId(3), since_1970(now())).unwrap();

    let twice = Authority::create(directory.path(), AUTHORITY_DAYS, now());
    assert!(matches!(twice, Err(AuthorityError::Exists(_))));
    let issued = authority.issue(&Subject::admin(), LEAF_DAYS, now()).unwrap();
    assert!(matches!(issued.write(directory.path(), "leaf"), Err(AuthorityError::Exists(_))));
    let empty = tempfile::tempdir().unwrap();
    assert!(matches!(Authority::open(empty.path()), Err(AuthorityError::Missing(_))));
}

#[test]
fn only_a_missing_authority_is_answered_with_the_command_that_creates_one() {
    let (directory, authority) = authority();
    let nowhere = directory.path().join("nowhere");
    let error = Authority::open(&nowhere).err().unwrap().to_string();
    assert!(error.contains("quoit ca init"), "{error}");
    let file = nowhere.join("shop.pem");
    let renewed = authority.renew(&file, directory.path(), LEAF_DAYS, now());
    for error in [renewed.err().unwrap(), show(&file, None, now()).err().unwrap()] {
        assert!(error.to_string().ends_with("shop.pem does not exist"), "{error}");
    }
}

#[test]
fn keys_are_for_their_owner_only() {
    let (directory, authority) = authority();
    let tls = credentials(directory.path(), &authority, &Subject::admin());
    for path in [directory.path().join(AUTHORITY_KEY), tls.key] {
        let mode = std::fs::metadata(path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
    let left: Vec<_> = std::fs::read_dir(directory.path()).unwrap().collect();
    assert_eq!(left.len(), 4, "no temporary file is left");
}

#[test]
fn the_error_for_a_damaged_authority_names_the_file() {
    let (directory, _authority) = authority();
    let path = directory.path().join(AUTHORITY_CERTIFICATE);
    std::fs::write(&path, "nothing").unwrap();
    let error = Authority::open(directory.path()).err().unwrap().to_string();
    assert!(error.contains(AUTHORITY_CERTIFICATE), "{error}");
    let days = Authority::create(&directory.path().join("new"), 0, now());
    assert!(matches!(days, Err(AuthorityError::Validity(0))));
}

#[test]
fn a_renewed_certificate_keeps_its_names_rights_and_key() {
    let (directory, authority) = authority();
    let grant = Grant { role: Role::ReadOnly, tables: vec!["carts".into()] };
    let subject = Subject::client("shop", Some(grant)).unwrap();
    authority.issue(&subject, 1, now()).unwrap().write(directory.path(), "shop").unwrap();
    let path = directory.path().join("shop.pem");
    let former = parsed(&path);
    // It may have expired.
    let renewed = authority.renew(&path, directory.path(), LEAF_DAYS, now() + 2 * DAY).unwrap();
    assert_eq!(renewed.subject, subject);
    put_renewed(&path, &renewed).unwrap();
    let new = parsed(&path);
    check::keys_match(&renewed.certificate_pem, &read(&directory.path().join("shop.key")).unwrap())
        .unwrap();
    assert_eq!(hex(&new.serial), renewed.serial);
    assert!(new.serial != former.serial && new.not_after > former.not_after + 300 * DAY);
    let at = since_1970(now() + 2 * DAY);
    check::is_issued(authority.certificate_pem(), &renewed.certificate_pem, at).unwrap();
    let text = show(&path, None, now()).unwrap()[0].text();
    for part in ["shop", "read-only in carts", &renewed.serial, "367", "quoit authority"] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn a_new_authority_renews_only_certificates_of_its_predecessor() {
    let (directory, former) = authority();
    let new = directory.path().join("new");
    let authority = Authority::create_for(former.cluster(), &new, 9, now()).unwrap();
    let tls = credentials(directory.path(), &former, &Subject::Node(NodeId(7)));
    let error = authority.renew(&tls.certificate, &new, 9, now()).unwrap_err();
    assert!(error.to_string().contains("another authority"), "{error}");
    let renewed = authority.renew(&tls.certificate, directory.path(), 9, now()).unwrap();
    put_renewed(&tls.certificate, &renewed).unwrap();

    // With both authorities in one file, the certificates of either are good, and the cluster is found.
    let both = directory.path().join("both.pem");
    let text = format!("{}{}", former.certificate_pem(), authority.certificate_pem());
    fs::write(&both, text).unwrap();
    let trusting = |authority: &Path| TlsSettings { authority: authority.into(), ..tls.clone() };
    let check =
        |tls: &TlsSettings| check_credentials(tls, former.cluster(), NodeId(7), since_1970(now()));
    check(&trusting(&both)).unwrap();
    check(&trusting(&new.join(AUTHORITY_CERTIFICATE))).unwrap();
    assert!(check(&tls).unwrap_err().to_string().contains("another authority"));
    let shown = show(&tls.certificate, Some(&both), now()).unwrap()[0].json();
    assert_eq!(shown["signed_by"], parsed(&new.join(AUTHORITY_CERTIFICATE)).fingerprint());
    let (_elsewhere, foreign) = self::authority();
    fs::write(&both, format!("{}{}", former.certificate_pem(), foreign.certificate_pem())).unwrap();
    assert!(check(&trusting(&both)).unwrap_err().to_string().contains("two clusters"));
}

#[test]
fn a_revoked_certificate_is_listed_once_and_cannot_be_renewed() {
    let (directory, authority) = authority();
    let tls = credentials(directory.path(), &authority, &Subject::admin());
    let (subject, revocation) = authority.revocation_of(&tls.certificate).unwrap();
    let serial = revocation.serial;
    assert_eq!(subject, Subject::admin());
    let lost = parse_serial("0a:FF").unwrap();
    assert_eq!(lost, [10, 255]);
    for expected in [1, 2, 2] {
        let serials =
            if expected == 1 { vec![serial.clone()] } else { vec![lost.clone(), serial.clone()] };
        assert_eq!(authority.revoke(directory.path(), &serials, now()).unwrap(), expected);
    }
    let list = &show(&directory.path().join(REVOKED), None, now()).unwrap()[0];
    assert_eq!(list.json()["revoked"][0]["serial"], hex(&serial));
    assert!(list.text().contains("0aff at 2026-"), "{}", list.text());
    let error = authority.renew(&tls.certificate, directory.path(), 9, now()).unwrap_err();
    assert!(error.to_string().contains("revoked"), "{error}");
    for wrong in ["", "0", "xy", &"00".repeat(21)] {
        assert!(matches!(parse_serial(wrong), Err(AuthorityError::Serial(_))), "{wrong}");
    }
    let (elsewhere, other) = self::authority();
    let foreign = credentials(elsewhere.path(), &other, &Subject::admin());
    assert!(authority.revocation_of(&foreign.certificate).is_err());
}

#[test]
fn invalid_names_of_clients_and_tables_are_refused() {
    for name in ["", "Shop", "a b", "-a", "a-", "a.b", &"x".repeat(64)] {
        assert!(matches!(Subject::client(name, None), Err(AuthorityError::Name(_))), "{name}");
    }
    for table in ["", "a b", "a&role=admin"] {
        let grant = Grant { role: Role::ReadOnly, tables: vec![table.to_owned()] };
        let refused = Subject::client("shop", Some(grant));
        assert!(matches!(refused, Err(AuthorityError::Grant(_))), "{table}");
    }
}

fn parsed(path: &Path) -> Parsed {
    Parsed::read_pem(read(path).unwrap().as_bytes()).unwrap().swap_remove(0)
}
