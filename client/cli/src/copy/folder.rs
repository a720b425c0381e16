//! Writes downloads. A file gets its name only when it is complete, and a key never leads out of the target folder.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tempfile::NamedTempFile;

use crate::interrupt::when_interrupted;

/// The paths of the downloads in progress.
#[derive(Debug, Clone, Default)]
pub(super) struct Unfinished(Arc<Mutex<BTreeSet<PathBuf>>>);

/// A file that is being written. It is removed if this value is dropped.
pub(super) enum Download {
    Temporary {
        file: NamedTempFile,
        path: PathBuf,
        unfinished: Unfinished,
    },
    /// A device or a pipe that the user has named, such as `/dev/null`.
    Special(File),
}

/// The path for a part of a key in `root`. Creates the folders on the way. A name that ends with a slash is only a folder: `None`.
///
/// Fails if the name has an empty segment, `.` or `..`, or if it leads through a symbolic link.
pub(super) fn path_in(root: &Path, name: &str) -> io::Result<Option<PathBuf>> {
    let segments = Vec::from_iter(name.split('/'));
    let (last, folders) = segments.split_last().expect("a text has a segment");
    if folders.contains(&"")
        || segments.iter().any(|it| matches!(*it, "." | "..") || it.contains('\0'))
    {
        let text = "its key has //, . or .. in it, and so names no file in the target folder: copy it alone, to a file that you name";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    fs::create_dir_all(root)?;
    let mut path = root.to_owned();
    for folder in folders {
        path.push(folder);
        match fs::create_dir(&path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ if fs::symlink_metadata(&path)?.is_dir() => {}
            _ => {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidInput,
                    format!("{folder:?} is a file or a symbolic link in the target folder"),
                ));
            }
        }
    }
    Ok((!last.is_empty()).then(|| path.join(last)))
}

impl Unfinished {
    pub(super) fn remove_when_interrupted(&self) {
        let unfinished = self.clone();
        when_interrupted(move || {
            let paths = unfinished.paths();
            paths.iter().for_each(|path| drop(fs::remove_file(path)));
            // No further download begins before the process ends.
            std::mem::forget(paths);
        });
    }

    /// Begins a file beside `path`. It replaces a symbolic link there, and does not follow it.
    pub(super) fn begin(&self, path: PathBuf) -> io::Result<Download> {
        let (folder, mut paths) = (path.parent().unwrap_or(Path::new(".")), self.paths());
        // The umask applies, as for any new file. A file that exists keeps its rights.
        let file = tempfile::Builder::new()
            .prefix(".quoit-cp-")
            .permissions(Permissions::from_mode(0o666))
            .tempfile_in(folder)?;
        if let Some(replaced) = fs::symlink_metadata(&path).ok().filter(fs::Metadata::is_file) {
            file.as_file()
                .set_permissions(Permissions::from_mode(replaced.permissions().mode() & 0o777))?;
        }
        paths.insert(file.path().to_owned());
        Ok(Download::Temporary { file, path, unfinished: self.clone() })
    }

    fn paths(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Download {
    pub(super) fn file(&self) -> &File {
        match self {
            Self::Temporary { file, .. } => file.as_file(),
            Self::Special(file) => file,
        }
    }

    pub(super) fn finish(self) -> io::Result<()> {
        if let Self::Temporary { file, path, unfinished } = self {
            let temporary = file.path().to_owned();
            file.as_file().sync_data()?;
            file.persist(path)?;
            unfinished.paths().remove(&temporary);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_key_and_no_link_leads_out_of_the_folder() {
        let top = tempfile::tempdir().unwrap();
        let (root, outside) = (top.path().join("target"), top.path().join("outside"));
        assert_eq!(path_in(&root, "a/b c/..d").unwrap(), Some(root.join("a/b c/..d")));
        assert_eq!(path_in(&root, "empty/").unwrap(), None);
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("kept"), "kept").unwrap();
        symlink(&outside, root.join("link")).unwrap();
        for key in [
            "../x",
            "a/../../x",
            "/etc/x",
            "a//b",
            "..",
            ".",
            "a/./b",
            "a\0",
            "link/x",
            "link/deeper/x",
        ] {
            assert_eq!(
                path_in(&root, key).unwrap_err().kind(),
                io::ErrorKind::InvalidInput,
                "{key}"
            );
        }
        symlink(outside.join("kept"), root.join("file")).unwrap();
        let download =
            Unfinished::default().begin(path_in(&root, "file").unwrap().unwrap()).unwrap();
        download.file().write_all(b"new").unwrap();
        download.finish().unwrap();
        assert_eq!(
            [root.join("file"), outside.join("kept")].map(|it| fs::read_to_string(it).unwrap()),
            ["new", "kept"]
        );
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 1);
    }
}
