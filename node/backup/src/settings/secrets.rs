//! Reads the files with the backup key and with the credentials of the bucket. No error repeats their contents.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use quoit_certificates::authority::SharedSecret;

use super::Credentials;
use crate::error::BackupError;
use crate::key::KEY_BYTES;

/// Maximum length of a file, in bytes: room for a bundle of certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The profile that counts if a file has several.
const DEFAULT_PROFILE: &str = "default";

/// Reads a file that a setting names.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, BackupError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|it| it.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    let wrong = |why: String| BackupError::Settings(format!("{} {why}", path.display()));
    match read {
        Ok(length) if length as u64 <= FILE_BYTES_MAX => Ok(bytes),
        Ok(_) => Err(wrong(format!("has more than {FILE_BYTES_MAX} bytes: name the right file"))),
        Err(_) if SharedSecret::is_given_as(path) => Err(BackupError::Settings(
            "a key is given in place of a path: put it into a file, and name that file".to_owned(),
        )),
        Err(error) => Err(wrong(format!("cannot be read: {error}"))),
    }
}

pub(super) fn read_key(path: &Path) -> Result<[u8; KEY_BYTES], BackupError> {
    parse_key(&read(path)?).map_err(|why| {
        BackupError::Settings(format!(
            "{} holds no backup key, because {why}: a key is {KEY_BYTES} random bytes, raw, as 64 hexadecimal digits or in \
             base64, such as `openssl rand -hex 32` gives",
            path.display()
        ))
    })
}

pub(crate) fn parse_key(bytes: &[u8]) -> Result<[u8; KEY_BYTES], String> {
    SharedSecret::parse(bytes)?.only().ok_or_else(|| "it has more than one line".to_owned())
}

pub(super) fn read_credentials(path: &Path) -> Result<Credentials, BackupError> {
    parse_credentials(&read(path)?).map_err(|why| {
        BackupError::Settings(format!(
            "{} holds no credentials, because {why}: write the lines `aws_access_key_id = ...` and \
             `aws_secret_access_key = ...`",
            path.display()
        ))
    })
}

/// Reads the format of `~/.aws/credentials`, and that of a file with variables for a shell, Docker or systemd.
pub(crate) fn parse_credentials(bytes: &[u8]) -> Result<Credentials, String> {
    let text = text_of(bytes).ok_or("it is no text")?;
    let mut profiles = BTreeMap::<&str, BTreeMap<String, &str>>::new();
    let mut profile = DEFAULT_PROFILE;
    for line in text.split(['\r', '\n']).map(str::trim).filter(|it| !it.starts_with(['#', ';'])) {
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            profile = name.trim();
        } else if let Some((name, value)) = line.trim_start_matches("export ").split_once('=') {
            let value = value.trim().trim_matches(['"', '\'']);
            profiles.entry(profile).or_default().insert(name.trim().to_ascii_uppercase(), value);
        }
    }
    let entries = match profiles.remove(DEFAULT_PROFILE) {
        Some(entries) => entries,
        None if profiles.len() > 1 => return Err("none of its profiles is [default]".to_owned()),
        None => profiles.into_values().next().unwrap_or_default(),
    };
    credentials_of(&|name| entries.get(name).map(|value| (*value).to_owned()))
}

/// The credentials in entries that have the names of AWS's variables. The error names the entry that is wrong.
pub(super) fn credentials_of(
    entry: &dyn Fn(&str) -> Option<String>,
) -> Result<Credentials, String> {
    let optional = |name: &str| {
        match entry(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty()) {
            // The values go into headers.
            Some(value) if !value.bytes().all(|it| it.is_ascii_graphic()) => {
                Err(format!("{name} has a blank or another odd character"))
            }
            value => Ok(value),
        }
    };
    let required = |name: &str| optional(name)?.ok_or_else(|| format!("{name} is missing"));
    Ok(Credentials::Static {
        id: required("AWS_ACCESS_KEY_ID")?,
        secret: required("AWS_SECRET_ACCESS_KEY")?,
        token: optional("AWS_SESSION_TOKEN")?,
    })
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, as PowerShell writes it.
fn text_of(bytes: &[u8]) -> Option<String> {
    let wide = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, []) = bytes.as_chunks() else { return None };
        char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>().ok()
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => wide(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::access::Hex;

    use super::*;

    /// The ways in which people save a text.
    fn saved(text: &str) -> [Vec<u8>; 4] {
        let windows = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
        [
            text.into(),
            windows.clone().into(),
            windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ]
    }

    #[test]
    fn a_file_has_exactly_one_key() {
        let key: [u8; KEY_BYTES] = std::array::from_fn(|at| at.to_le_bytes()[0]);
        let line = Hex(&key).to_string();
        assert!(saved(&line).iter().all(|file| parse_key(file) == Ok(key)));
        assert!(parse_key(format!("{line}\n{line}").as_bytes()).is_err());
        assert!(parse_key(&line.as_bytes()[2..]).is_err());
    }

    #[test]
    fn credentials_are_read_from_profiles_and_from_variables() {
        let (id, secret) = ("I".to_owned(), "a/b=".to_owned());
        let expected = Credentials::Static { id, secret, token: None };
        for text in [
            "[other]\naws_access_key_id=X\n[default]\naws_access_key_id = I\naws_secret_access_key = a/b=",
            "[backups]\n# aws_access_key_id = X\naws_access_key_id = I\n\naws_secret_access_key = a/b=",
            "export AWS_ACCESS_KEY_ID=\"I\"\nAWS_SECRET_ACCESS_KEY='a/b='\nAWS_SESSION_TOKEN=",
        ] {
            assert!(
                saved(text).iter().all(|it| parse_credentials(it) == Ok(expected.clone())),
                "{text}"
            );
        }
        for (text, cause) in [
            ("I:secret", "AWS_ACCESS_KEY_ID is missing"),
            ("[a]\nx=1\n[b]\nx=1", "none of its profiles is [default]"),
            (
                "aws_access_key_id=I # mine",
                "AWS_ACCESS_KEY_ID has a blank or another odd character",
            ),
        ] {
            assert_eq!(parse_credentials(text.as_bytes()).err().as_deref(), Some(cause));
        }
    }
}
