//! Checks the data directory from the outside: whether this user may use its files, and whether it is still there.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quoit_cli::command;
use rustix::fs::Access;

use crate::identity::is_own_file;
use crate::shard_folders::ShardFolders;

/// The folders with the node's data. The first one is the data directory itself.
const FOLDERS: [&str; 4] = ["", "log", "tables", "tables/tables"];

/// Why the node cannot use its data directory.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// The rights of a file keep this process out. Nothing was changed.
    #[error(
        "{} belongs to user {owner} and has the mode {mode:o}, so this process of user {user} may not use it: run the \
         node as the owner, or hand the files over with `chown -R {user} {}` and `chmod -R u+rwX` for the same folder",
        path.display(),
        command::file(top)
    )]
    Rights {
        /// The file.
        path: PathBuf,
        /// The data directory.
        top: PathBuf,
        /// The id of the file's owner.
        owner: u32,
        /// The file's rights.
        mode: u32,
        /// The id of this process's user.
        user: u32,
    },
    /// A part of the directory has gone while the node was running. No restart would find further writes.
    #[error(
        "{} was deleted, moved or emptied while the node was running, so the node stops: put it back, or start the node \
         again, and the other replicas refill it",
        .0.display()
    )]
    Gone(PathBuf),
}

/// Refuses a directory with files that this process may not use, such as those of a run as root. Later, such files would
/// look like a failing disk.
pub(crate) fn check_rights(top: &Path) -> Result<(), DirectoryError> {
    check_rights_in(top, top)?;
    // The start reports a directory that cannot be listed.
    let shards = ShardFolders::of(top).map(|it| it.paths().collect::<Vec<_>>()).unwrap_or_default();
    shards.iter().filter(|it| *it != top).try_for_each(|it| check_rights_in(it, top))
}

fn check_rights_in(store: &Path, top: &Path) -> Result<(), DirectoryError> {
    let check = |path: PathBuf, access| {
        let is_refused = rustix::fs::access(&path, access) == Err(rustix::io::Errno::ACCESS);
        let Some(found) = fs::metadata(&path).ok().filter(|_| is_refused) else { return Ok(()) };
        let (owner, mode) = (found.uid(), found.mode() & 0o777);
        let user = rustix::process::getuid().as_raw();
        Err(DirectoryError::Rights { path, top: top.to_owned(), owner, mode, user })
    };
    let change = Access::READ_OK | Access::WRITE_OK;
    for folder in FOLDERS {
        check(store.join(folder), change | Access::EXEC_OK)?;
        for entry in fs::read_dir(store.join(folder)).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            match folder {
                _ if name.starts_with('.') || name == "lost+found" => {}
                "" if name != "LOCK" && !is_own_file(&name) => {}
                "" | "log" => check(entry.path(), change)?,
                _ => check(entry.path(), Access::READ_OK)?,
            }
        }
    }
    Ok(())
}

/// The folders of an open data directory.
#[derive(Debug)]
pub(super) struct Presence {
    /// The path of each folder, its inode, and whether it always has files.
    folders: Vec<(PathBuf, u64, bool)>,
}

impl Presence {
    /// The present folders of these stores.
    pub(super) fn of(stores: impl Iterator<Item = PathBuf>) -> Self {
        let folder = |(store, name): (PathBuf, &str)| {
            let path = store.join(name);
            let inode = fs::metadata(&path).ok()?.ino();
            Some((path, inode, name == "log"))
        };
        let all = stores.flat_map(|store| FOLDERS.map(|name| (store.clone(), name)));
        Self { folders: all.filter_map(folder).collect() }
    }

    /// A folder that has gone. Errors of the disk do not count: the store reports these.
    pub(super) fn missing(&self) -> Option<PathBuf> {
        let is_empty = |path| fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none());
        let gone = self.folders.iter().find(|(path, inode, has_files)| match fs::metadata(path) {
            Ok(found) => found.ino() != *inode || (*has_files && is_empty(path)),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        });
        gone.map(|(path, ..)| path.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn directory() -> tempfile::TempDir {
        let top = tempfile::tempdir().expect("a temporary directory");
        FOLDERS.iter().for_each(|it| fs::create_dir_all(top.path().join(it)).expect("ours"));
        fs::write(top.path().join("log/1"), "").expect("ours");
        top
    }

    #[test]
    fn a_folder_that_is_emptied_or_replaced_is_missing() {
        let top = directory();
        let (presence, at) =
            (Presence::of([top.path().to_owned()].into_iter()), |name| top.path().join(name));
        assert_eq!(presence.missing(), None);
        fs::rename(at("tables"), at("old")).expect("ours");
        fs::create_dir(at("tables")).expect("ours");
        assert_eq!(presence.missing(), Some(at("tables")));
        fs::remove_file(at("log/1")).expect("ours");
        assert_eq!(presence.missing(), Some(at("log")));
    }

    #[test]
    fn a_file_that_this_user_may_not_change_is_named_with_its_owner() {
        let top = directory();
        fs::write(top.path().join("vote.a"), "").expect("ours");
        for (name, mode) in [("", 0o777), ("log", 0o777), ("log/1", 0o666), ("vote.a", 0o444)] {
            fs::set_permissions(top.path().join(name), fs::Permissions::from_mode(mode))
                .expect("ours");
        }
        let checked = std::thread::scope(|scope| {
            let as_user = scope.spawn(|| {
                // The superuser may change any file. On Linux, each thread has a user of its own.
                if rustix::process::getuid().is_root() {
                    let nobody = rustix::process::Uid::from_raw(65_534);
                    rustix::thread::set_thread_res_uid(nobody, nobody, nobody).ok()?;
                }
                Some(check_rights(top.path()))
            });
            as_user.join().expect("it does not panic")
        });
        // A container may have no other user.
        let Some(checked) = checked else {
            return quoit_sandbox::not_tested("the rights of files", "a user other than root");
        };
        let text = checked.expect_err("it is refused").to_string();
        assert!(text.contains("vote.a belongs to user") && text.contains("chown"), "{text}");
    }
}
