//! Writes an export to standard output or a file.

use std::fs::{File, Permissions, TryLockError};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::failure::CommandError;
use crate::interrupt::remove_when_interrupted;
use crate::output::StandardOutput;

/// Writes the lines of an export to standard output or a file. Each line end is written before the next line, so
/// that the last line can stay without one.
pub(super) struct ExportWriter {
    target: BufWriter<Box<dyn Write>>,
    has_lines: bool,
    /// The file until it is complete. `None` for standard output, pipes and devices.
    partial: Option<PartialFile>,
}

/// A file that gets its final name once it is complete, so that an export that fails does not replace an older
/// file. If the file is not finished, it is deleted, because half an export would keep a full disk full.
pub(super) struct PartialFile {
    file: File,
    path: PathBuf,
    final_path: PathBuf,
    is_finished: bool,
}

impl PartialFile {
    /// Creates the file with the permissions of the file that it will replace. Without one, only its owner may
    /// read it. A symbolic link stays, and the file behind it is replaced.
    fn create(final_path: &Path) -> io::Result<Self> {
        let final_path = &behind_link(final_path);
        let path = partial_path(final_path);
        let mut options = File::options();
        let file = options.write(true).create(true).truncate(false).mode(0o600).open(&path)?;
        // Two exports that write the same file would mix their lines. Other errors than this one are ignored, because
        // some file systems have no locks.
        let is_locked = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
        if is_locked || !is_at(&file, &path)? {
            return Err(io::Error::other("another export is writing it"));
        }
        file.set_len(0)?;
        let partial = Self { file, path, final_path: final_path.to_owned(), is_finished: false };
        let permissions = match std::fs::metadata(final_path) {
            Ok(older) => older.permissions(),
            Err(_) => Permissions::from_mode(0o600),
        };
        partial.file.set_permissions(permissions)?;
        Ok(partial)
    }

    fn finish(&mut self) -> io::Result<()> {
        self.file.sync_all()?;
        std::fs::rename(&self.path, &self.final_path)?;
        self.is_finished = true;
        Ok(())
    }
}

/// Whether an open file still has this path. An export that has just ended may have renamed it.
fn is_at(file: &File, path: &Path) -> io::Result<bool> {
    let (opened, found) = (file.metadata()?, std::fs::metadata(path));
    Ok(found.is_ok_and(|found| (found.dev(), found.ino()) == (opened.dev(), opened.ino())))
}

/// Returns the name of a file until it is complete.
fn partial_path(final_path: &Path) -> PathBuf {
    let mut name = behind_link(final_path).into_os_string();
    name.push(".partial");
    name.into()
}

/// Returns the path of the file to which a symbolic link points. Other paths stay unchanged.
fn behind_link(path: &Path) -> PathBuf {
    let file = if path.is_symlink() { path.canonicalize().ok() } else { None };
    file.unwrap_or_else(|| path.to_owned())
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if !self.is_finished {
            // The error of the export itself is reported. An error here would hide it.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

impl ExportWriter {
    /// Opens the file, or standard output if `path` is `None`, and writes the header line, if there is one.
    pub(super) fn create(
        path: Option<&Path>,
        header_line: Option<&str>,
    ) -> Result<Self, CommandError> {
        let (target, partial) = match path {
            None => (Box::new(StandardOutput) as Box<dyn Write>, None),
            Some(path) => {
                if !is_pipe_or_device(path) {
                    remove_when_interrupted(&partial_path(path));
                }
                open(path).map_err(|error| {
                    CommandError::BadInput(format!("{} cannot be written: {error}", path.display()))
                })?
            }
        };
        let mut writer = Self::new(target, partial);
        if let Some(header) = header_line {
            writer.write_text(header.as_bytes())?;
        }
        Ok(writer)
    }

    pub(super) fn new(target: Box<dyn Write>, partial: Option<PartialFile>) -> Self {
        let target = BufWriter::with_capacity(256 << 10, target);
        Self { target, has_lines: false, partial }
    }

    /// Converts an error of writing. The message says what is left of the export.
    fn write_error(&self, error: io::Error) -> CommandError {
        match &self.partial {
            Some(PartialFile { final_path, .. }) => CommandError::NotDone(format!(
                "the export is not complete: {} cannot be written: {error}; nothing is left of it, and \
                 an older file of that name is as it was; free space there, or name another place with \
                 --output",
                final_path.display()
            )),
            None => CommandError::output(error),
        }
    }

    /// Writes a line without its line end.
    pub(super) fn write_text(&mut self, text: &[u8]) -> Result<(), CommandError> {
        let line_end = if self.has_lines { &b"\n"[..] } else { b"" };
        self.has_lines = true;
        let written = self.target.write_all(line_end).and_then(|()| self.target.write_all(text));
        written.map_err(|error| self.write_error(error))
    }

    /// Writes the last line end, if there should be one, and gives the file its final name.
    pub(super) fn finish(mut self, final_newline: bool) -> Result<(), CommandError> {
        let end = if self.has_lines && final_newline { &b"\n"[..] } else { b"" };
        self.target
            .write_all(end)
            .and_then(|()| self.target.flush())
            .and_then(|()| self.partial.as_mut().map_or(Ok(()), PartialFile::finish))
            .map_err(|error| self.write_error(error))
    }
}

/// Opens the file to write to. Pipes and devices are opened directly. Other files have a temporary name until they
/// are complete.
fn open(path: &Path) -> io::Result<(Box<dyn Write>, Option<PartialFile>)> {
    if is_pipe_or_device(path) {
        let file = File::options().write(true).open(path)?;
        return Ok((Box::new(file), None));
    }
    let partial = PartialFile::create(path)?;
    Ok((Box::new(partial.file.try_clone()?), Some(partial)))
}

/// Whether a path is written directly. This includes standard output, even if it is a file.
pub(super) fn is_pipe_or_device(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) || is_standard_output(path)
}

/// Whether a path is `-`, or leads to the file that standard output writes to, such as `/dev/stdout`. Such a file must
/// not be replaced: that would lose its content, and whatever other processes write to it afterwards.
pub(super) fn is_standard_output(path: &Path) -> bool {
    if path == Path::new("-") {
        return true;
    }
    let file = |path: &Path| {
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.dev(), metadata.ino()))
    };
    let output = file(Path::new("/proc/self/fd/1"));
    output.is_some() && output == file(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_gets_its_name_only_when_it_is_complete() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("out");
        std::fs::write(&path, "older").expect("writes");
        let (target, partial) = open(&path).expect("opens");
        let mut lines = ExportWriter::new(target, partial);
        lines.write_text(b"newer").expect("writes");
        assert_eq!(std::fs::read(&path).expect("reads"), b"older");
        lines.finish(true).expect("renames");
        assert_eq!(std::fs::read(&path).expect("reads"), b"newer\n");
        assert_eq!(std::fs::read_dir(directory.path()).expect("lists").count(), 1);
    }

    #[test]
    fn a_file_that_another_export_writes_is_left_alone() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("out");
        let (target, partial) = open(&path).expect("opens");
        let mut lines = ExportWriter::new(target, partial);
        lines.write_text(b"first").expect("writes");
        let error = open(&path).err().expect("it is being written").to_string();
        assert!(error.contains("another export"), "{error}");
        lines.finish(true).expect("renames");
        assert_eq!(std::fs::read(&path).expect("reads"), b"first\n");
        // An export that was killed leaves its file, but no lock.
        std::fs::write(partial_path(&path), "a longer rest").expect("writes");
        let (target, partial) = open(&path).expect("opens");
        ExportWriter::new(target, partial).finish(true).expect("renames");
        assert_eq!(std::fs::read(&path).expect("reads"), b"");
    }

    #[test]
    fn a_symbolic_link_stays_and_the_file_behind_it_is_replaced() {
        let directory = tempfile::tempdir().expect("a directory");
        let (path, link) = (directory.path().join("out"), directory.path().join("newest"));
        std::fs::write(&path, "older").expect("writes");
        std::os::unix::fs::symlink("out", &link).expect("links");
        let (target, partial) = open(&link).expect("opens");
        let mut lines = ExportWriter::new(target, partial);
        lines.write_text(b"newer").expect("writes");
        lines.finish(true).expect("renames");
        assert!(link.is_symlink());
        assert_eq!(std::fs::read(&path).expect("reads"), b"newer\n");
        assert_eq!(std::fs::read_dir(directory.path()).expect("lists").count(), 2);
    }

    #[test]
    fn standard_output_is_recognised_by_any_path() {
        for path in ["/dev/stdout", "-"] {
            assert!(is_pipe_or_device(Path::new(path)) && is_standard_output(Path::new(path)));
        }
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("out");
        assert!(!is_standard_output(&path), "it does not exist");
        std::fs::write(&path, "").expect("writes");
        assert!(!is_standard_output(&path));
    }

    #[test]
    fn a_failed_export_leaves_nothing_but_the_older_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("out");
        std::fs::write(&path, "older").expect("writes");
        let (_, partial) = open(&path).expect("opens");
        // A device that is always full.
        let full = File::options().write(true).open("/dev/full").expect("Linux has it");
        let target: Box<dyn Write> = Box::new(full);
        let mut lines = ExportWriter::new(target, partial);
        lines.write_text(b"newer").expect("the buffer takes it");
        let error = lines.finish(true).expect_err("the disk is full").to_string();
        assert!(error.contains("No space left") && error.contains("free space"), "{error}");
        assert_eq!(std::fs::read(&path).expect("reads"), b"older");
        assert_eq!(std::fs::read_dir(directory.path()).expect("lists").count(), 1);
    }

    #[test]
    fn an_export_is_its_owner_s_unless_an_older_one_was_shared() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("out");
        for mode in [0o600, 0o644] {
            let (_, partial) = open(&path).expect("opens");
            partial.expect("it is a file").finish().expect("renames");
            let found = std::fs::metadata(&path).expect("it is there").permissions();
            assert_eq!(found.mode() & 0o777, mode);
            std::fs::set_permissions(&path, Permissions::from_mode(0o644)).expect("it is ours");
        }
    }
}
