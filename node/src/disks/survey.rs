//! Finds out at a start what each configured directory is: a known disk, a new one, or one that must not be used. Changes no data.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use quoit_ring::with_sources;
use quoit_server::directories::Trouble;
use quoit_storage::disk::Disk;
use quoit_storage::small_file::SmallFile;

use super::assignments::{Assignments, DiskId};
use super::{
    DISKS_FILE, DataDirectories, Directory, DisksError, Document, failed_in, lock, provisional,
};
use crate::identity::is_in_new_directory;
use crate::serve::{ServeError, blocking, check_rights, random};

/// How long a start waits for one of several disks.
const PATIENCE: Duration = Duration::from_secs(15);

/// What a directory contains.
enum Found {
    /// The document of a node with several directories.
    Known(Arc<dyn Disk>, Document),
    /// Files, such as this one, but no such document.
    Other(String),
    Nothing,
}

impl DataDirectories {
    /// Runs [`Self::survey`] on another thread, because it may wait for a disk.
    pub(crate) async fn find(paths: &[PathBuf]) -> Result<Self, ServeError> {
        let paths = paths.to_vec();
        blocking(move || Self::survey(&paths)).await
    }

    /// Finds out what each configured directory holds. Creates the new directories, and locks all usable ones against other processes.
    pub(super) fn survey(paths: &[PathBuf]) -> Result<Self, ServeError> {
        let found = look_at_all(paths)?;
        let documents = paths.iter().zip(&found).filter_map(|(path, found)| match found {
            Ok(Found::Known(_, document)) => Some((path, &document.assignments)),
            _ => None,
        });
        let latest = documents.clone().max_by_key(|(_, it)| it.number);
        if let Some((one, latest)) = latest
            && let Some((other, _)) = documents.clone().find(|(_, it)| it.origin != latest.origin)
        {
            return Err(DisksError::Unrelated(one.clone(), other.clone()).into());
        }
        match latest.map(|(_, it)| it.clone()) {
            Some(assignments) => Self::of_known(paths, found, assignments),
            None => Self::of_new(paths, found),
        }
    }

    /// A node that has had at most one directory so far.
    fn of_new(
        paths: &[PathBuf],
        found: Vec<Result<Found, ServeError>>,
    ) -> Result<Self, ServeError> {
        let is_empty = found.iter().all(|it| matches!(it, Ok(Found::Nothing)));
        for (at, (path, found)) in paths.iter().zip(found).enumerate() {
            // The identity says whether the files of the first one are this node's.
            if let (1.., Found::Other(example)) = (at, found?) {
                return Err(DisksError::NotEmpty { path: path.clone(), example }.into());
            }
        }
        if paths.len() > 1 && is_empty && provisional::may_be_unmounted(paths) {
            paths.iter().try_for_each(|path| provisional::mark(path).map_err(failed_in(path)))?;
        }
        let all = paths.iter().map(|path| Directory::new(path)).collect::<Result<Vec<_>, _>>()?;
        let mut assignments = Assignments::on(all[0].id);
        assignments.number = u64::from(all.len() > 1);
        assignments.paths.extend(all.iter().map(|it| (it.id, it.path.clone())));
        Ok(Self { all, assignments })
    }

    fn of_known(
        paths: &[PathBuf],
        found: Vec<Result<Found, ServeError>>,
        stored: Assignments,
    ) -> Result<Self, ServeError> {
        let mut missing = stored.paths.clone();
        for (path, found) in paths.iter().zip(&found) {
            if let Ok(Found::Known(_, Document { own, .. })) = found
                && stored.paths.contains_key(own)
                && missing.remove(own).is_none()
            {
                return Err(DisksError::Twice(path.clone()).into());
            }
        }
        let (mut all, mut assignments) = (Vec::new(), stored.clone());
        for (path, found) in paths.iter().zip(found) {
            let trouble = match found {
                Ok(Found::Known(disk, document)) if stored.paths.contains_key(&document.own) => {
                    let (id, saved) = (document.own, Some(document.assignments));
                    all.push(Directory { path: path.clone(), id, disk: Ok(disk), saved });
                    continue;
                }
                Ok(Found::Known(..)) => Trouble::Occupied("data that was given up".to_owned()),
                Ok(Found::Other(example)) => {
                    Trouble::Occupied(format!("other files, such as {example}"))
                }
                // The disk may just not be mounted.
                Ok(Found::Nothing) if missing.values().any(|it| it == path) => Trouble::Empty,
                Ok(Found::Nothing) => match Directory::new(path) {
                    Ok(new) => {
                        all.push(new);
                        continue;
                    }
                    Err(error) => Trouble::Failed(with_sources(&error)),
                },
                Err(error) if is_in_use(&error) => return Err(error),
                Err(error) => Trouble::Failed(with_sources(&error)),
            };
            let id = missing.iter().find(|(_, known)| *known == path).map(|(id, _)| *id);
            missing.retain(|known, _| Some(*known) != id);
            let id = id.unwrap_or_else(|| DiskId(random()));
            all.push(Directory { path: path.clone(), id, disk: Err(trouble), saved: None });
        }
        for (id, path) in missing {
            match assignments.has_shards_on(id) {
                true => all.push(Directory { path, id, disk: Err(Trouble::Unlisted), saved: None }),
                false => assignments.give_up(id),
            }
        }
        assignments
            .paths
            .extend(all.iter().filter(|it| it.disk.is_ok()).map(|it| (it.id, it.path.clone())));
        assignments.number += u64::from(assignments != stored);
        let directories = Self { all, assignments };
        directories.check_any_works()?;
        Ok(directories)
    }
}

impl Directory {
    /// Takes a directory that the assignments do not know yet.
    fn new(path: &Path) -> Result<Self, ServeError> {
        check_rights(path)?;
        Ok(Self { path: path.to_owned(), id: DiskId(random()), disk: Ok(lock(path)?), saved: None })
    }
}

/// Whether an error is no failure of a disk, but says that the node runs already.
fn is_in_use(error: &ServeError) -> bool {
    matches!(error, ServeError::DataDirectory { source, .. } if source.kind() == io::ErrorKind::WouldBlock)
}

/// Looks at all directories at the same time, so that one which hangs does not keep the node from starting.
fn look_at_all(paths: &[PathBuf]) -> Result<Vec<Result<Found, ServeError>>, ServeError> {
    if let [only] = paths {
        return Ok(vec![look_at(only)]);
    }
    let (mut answers, deadline) = (Vec::new(), Instant::now() + PATIENCE);
    for path in paths {
        let ((sender, answer), path) = (channel(), path.clone());
        let thread = std::thread::Builder::new().name("quoit-survey".into());
        thread.spawn(move || sender.send(look_at(&path)).is_ok()).map_err(ServeError::System)?;
        answers.push(answer);
    }
    let silent = |path: &PathBuf| {
        let source = io::Error::new(io::ErrorKind::TimedOut, "its disk does not answer");
        Err(ServeError::DataDirectory { path: path.clone(), source })
    };
    let found = paths.iter().zip(answers).map(|(path, answer)| {
        let left = deadline.saturating_duration_since(Instant::now());
        answer.recv_timeout(left).unwrap_or_else(|_| silent(path))
    });
    Ok(found.collect())
}

fn look_at(path: &Path) -> Result<Found, ServeError> {
    let names = contents(path);
    // An empty mount point usually belongs to root.
    if !names.as_ref().is_ok_and(Vec::is_empty) {
        check_rights(path)?;
    }
    let names = names.map_err(failed_in(path))?;
    if ["a", "b"].iter().any(|copy| names.contains(&format!("{DISKS_FILE}.{copy}"))) {
        let disk = lock(path)?;
        if let Some(loaded) = SmallFile::new(disk.clone(), DISKS_FILE).load()? {
            let document = Document::read(&loaded.bytes);
            return Ok(Found::Known(disk, document.ok_or(DisksError::NotUnderstood(path.into()))?));
        }
    }
    Ok(names.into_iter().next().map_or(Found::Nothing, Found::Other))
}

/// The names in a directory, without those that any new one may have. Sorted.
pub(super) fn contents(path: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let is_document = name.starts_with(DISKS_FILE) && !name.ends_with(".new");
        names.extend((is_document || !is_in_new_directory(&name)).then_some(name));
    }
    names.sort();
    Ok(names)
}
