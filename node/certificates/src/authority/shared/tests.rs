use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use proptest::prelude::*;
use quoit_ring::NodeId;

use super::*;
use crate::authority::{Parsed, check};
use crate::bearer::{Bearer, bearer};

const DAY: Duration = Duration::from_secs(SECONDS_PER_DAY);
const OLD: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";
const NEW: &str = "ff0102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

fn secret(lines: &[&str]) -> SharedSecret {
    SharedSecret::parse(lines.join("\n").as_bytes()).expect("one or two secrets")
}

fn node(id: Option<u64>) -> Subject {
    Subject::Named("quoit-0".parse().expect("a name"), id.map(NodeId))
}

/// Whether a node with the secrets `trusting` accepts a certificate at a time.
fn accepts(trusting: &[&str], issued: &Issued, now: SystemTime) -> bool {
    let cluster = secret(&[OLD]).cluster();
    let authority = secret(trusting).authority(cluster).expect("an authority");
    let (names, now) = (node(None).names(cluster), now.duration_since(UNIX_EPOCH).expect("1970"));
    check::prove(authority.certificate_pem(), &issued.certificate_pem, &names, now).is_ok()
}

#[test]
fn the_derivations_never_change() {
    let secret = secret(&[OLD]);
    assert_eq!(secret.cluster().to_string(), "128d3db60ec4dc052e7d4158062d2388");
    assert_eq!(
        secret.token_secret().0,
        ["327d2fc19dacc6d560b104b4435298e44900725d601dbbcfe7b2b25bce2ed0c2"]
    );
    let authority = secret.authority(ClusterId(7)).expect("an authority");
    assert_eq!(
        hex(authority.key.public_key_raw()),
        "0a899aef7af06680602c531313ebf7c007011567e476b108490405c412a7b331"
    );
}

#[test]
fn a_secret_of_the_wrong_length_is_refused_without_being_shown() {
    for (content, cause) in [
        (&b""[..], "it is empty"),
        (b" \r\n", "it is empty"),
        (&OLD.as_bytes()[..32], "32 hexadecimal digits"),
        (&OLD.as_bytes()[..63], "63 hexadecimal digits"),
        (b"correct-horse-battery-staple-xy\n", "it has a line"),
        (b"changeme-changeme-changeme-12345", "not random enough"),
        (b"AAECAwQFBgcICQoLDA0ODxAREhMUFQ==\n", "not random enough"),
        (b"c2hvcnQ=", "base64 of 5 bytes"),
        (&[0x80; 31], "31 bytes"),
        (&[0; 32], "all its bytes are the same"),
        ([OLD; 3].join("\n").as_bytes(), "more than 2 lines"),
    ] {
        let error = SharedSecret::parse(content).expect_err(cause);
        assert!(
            error.contains(cause) && !error.contains("0102") && !error.contains("horse"),
            "{error}"
        );
    }
}

#[test]
fn a_secret_in_place_of_a_path_is_not_shown() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let with_slashes = STANDARD.encode([[0xff, 0xf0]; 16].concat());
    for text in [OLD, &with_slashes, &with_slashes.replacen('/', "A", 1)] {
        for path in [text.into(), directory.path().join(text)] {
            assert!(matches!(SharedSecret::read(&path), Err(AuthorityError::SecretAsPath)));
        }
    }
    let missing = SharedSecret::read(&directory.path().join("secret"));
    assert!(matches!(missing, Err(AuthorityError::NoFile(_))));
    let named_by_digest = directory.path().join(NEW);
    SharedSecret::create(&named_by_digest).expect("ours");
    assert!(!SharedSecret::is_given_as(&named_by_digest));
}

#[test]
fn a_node_renews_its_certificate_long_before_it_expires_and_keeps_its_key() {
    let (secret, start) = (secret(&[OLD]), UNIX_EPOCH + 20_003 * DAY);
    let issue =
        |day| secret.issue_own(secret.cluster(), &node(None), start + day * DAY).expect("ours");
    for day in 0..12 {
        let (issued, now) = (issue(day), start + day * DAY);
        assert!(accepts(&[OLD], &issued, now - DAY) && accepts(&[OLD], &issued, now + 18 * DAY));
        assert_eq!(issued.certificate_pem == issue(day + 1).certificate_pem, day != 6, "{day}");
        assert_eq!(issued.key_pem, issue(0).key_pem);
        assert_eq!(check::keys_match(&issued.certificate_pem, &issued.key_pem), Ok(()));
    }
    assert!(!accepts(&[OLD], &issue(0), start + 30 * DAY));
}

#[test]
fn a_certificate_names_the_id_once_the_node_has_one() {
    let (secret, now) = (secret(&[OLD]), SystemTime::now());
    let bearer_of = |id| {
        let issued = secret.issue_own(secret.cluster(), &node(id), now).expect("ours");
        let parsed = Parsed::read_pem(issued.certificate_pem.as_bytes()).expect("a certificate");
        bearer(&parsed[0].der, secret.cluster()).expect("a node")
    };
    assert_eq!(bearer_of(None), Bearer::Named("quoit-0".parse().expect("a name")));
    assert_eq!(bearer_of(Some(4)), Bearer::Node(NodeId(4)));
}

#[test]
fn nodes_accept_each_other_in_neighbouring_steps_of_a_replacement_and_not_after_it() {
    let steps: [&[&str]; 4] = [&[OLD], &[OLD, NEW], &[NEW, OLD], &[NEW]];
    let (cluster, now) = (secret(&[OLD]).cluster(), SystemTime::now());
    let issued = steps.map(|step| secret(step).issue_own(cluster, &node(None), now).expect("ours"));
    for at in 0..3 {
        assert!(
            accepts(steps[at], &issued[at + 1], now) && accepts(steps[at + 1], &issued[at], now)
        );
    }
    assert!(!accepts(steps[3], &issued[0], now) && !accepts(steps[0], &issued[3], now));
}

proptest! {
    #[test]
    fn a_secret_is_the_same_however_it_was_saved(raw: [u8; 32]) {
        let utf16 = |text: String, put: fn(u16) -> [u8; 2]| -> Vec<u8> {
            format!("\u{feff}{text}\r\n").encode_utf16().flat_map(put).collect()
        };
        for content in [
            raw.to_vec(),
            [&raw[..], b"\n"].concat(),
            hex(&raw).into_bytes(),
            format!("\u{feff} {}\r\n\r\n", hex(&raw).to_uppercase()).into_bytes(),
            format!("{}\n", STANDARD.encode(raw)).into_bytes(),
            URL_SAFE_NO_PAD.encode(raw).into_bytes(),
            utf16(hex(&raw), u16::to_le_bytes),
            utf16(STANDARD.encode(raw), u16::to_be_bytes),
        ] {
            prop_assert_eq!(SharedSecret::parse(&content), Ok(SharedSecret(vec![raw])));
        }
    }
}
