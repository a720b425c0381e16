//! Reads and writes the files of authorities and certificates. Reads have a size limit. A file is written completely
//! or not at all, and replaces another one only in [`replace`]. Each file gets the mode that its readers need; `quoit
//! ca` clears the umask for this.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::{AuthorityError, SharedSecret};

/// Mode of new directories. Everybody may read certificates; the files of keys have stricter modes.
const DIRECTORY_MODE: u32 = 0o755;
/// Maximum length of a PEM file, in bytes. The rest of a longer file is ignored.
const PEM_BYTES_MAX: u64 = 1 << 20;

pub(crate) fn read(path: &Path) -> Result<String, AuthorityError> {
    String::from_utf8(read_bytes(path)?).map_err(|error| {
        let source = io::Error::new(io::ErrorKind::InvalidData, error.utf8_error());
        AuthorityError::File { action: "read", path: path.to_owned(), source }
    })
}

pub(super) fn read_bytes(path: &Path) -> Result<Vec<u8>, AuthorityError> {
    let failed = |source: io::Error| match source.kind() {
        _ if SharedSecret::is_given_as(path) => AuthorityError::SecretAsPath,
        io::ErrorKind::NotFound => AuthorityError::NoFile(path.to_owned()),
        _ => AuthorityError::File { action: "read", path: path.to_owned(), source },
    };
    let mut bytes = Vec::new();
    let file = fs::File::open(path).map_err(failed)?;
    file.take(PEM_BYTES_MAX).read_to_end(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

/// Writes a file that must not exist yet, and creates missing directories. The name appears only when the content is
/// complete.
pub(super) fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), AuthorityError> {
    let failed = |source: io::Error| match source.kind() {
        io::ErrorKind::AlreadyExists => AuthorityError::Exists(path.to_owned()),
        _ => AuthorityError::File { action: "written", path: path.to_owned(), source },
    };
    let directory = path.parent().unwrap_or(Path::new(""));
    if !directory.as_os_str().is_empty() {
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(DIRECTORY_MODE).create(directory).map_err(failed)?;
    }
    let temporary = &temporary_path(path);
    let written = write_synced(temporary, text, mode)
        // Unlike a rename, a hard link fails if the name exists.
        .and_then(|()| fs::hard_link(temporary, path));
    let removed = fs::remove_file(temporary);
    written.map_err(failed)?;
    removed.map_err(failed)
}

/// Writes a file, and replaces an existing one in one step.
pub(super) fn replace(path: &Path, text: &str, mode: u32) -> Result<(), AuthorityError> {
    let temporary = &temporary_path(path);
    let written = write_synced(temporary, text, mode).and_then(|()| fs::rename(temporary, path));
    if written.is_err() {
        let _ = fs::remove_file(temporary);
    }
    written.map_err(cannot_be("written", path))
}

fn temporary_path(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!(".{}.new", std::process::id()));
    temporary.into()
}

fn write_synced(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Turns an error of the system into that of a file. `action` is a participle.
pub(super) fn cannot_be(action: &'static str, path: &Path) -> impl Fn(io::Error) -> AuthorityError {
    move |source| AuthorityError::File { action, path: path.to_owned(), source }
}

/// Turns a message about the content of a file into an error.
pub(crate) fn unusable(path: &Path) -> impl Fn(String) -> AuthorityError {
    |message| AuthorityError::Unusable { path: path.to_owned(), message }
}
