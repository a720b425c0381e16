//! Finds the folders of a snapshot below a folder that the user has named, such as that of a whole backup.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use quoit_cli::note;
use quoit_storage_files::snapshot::{MANIFEST_FILE, Manifest};

/// Maximum number of levels between a named folder and a snapshot's folder: enough for `n1/data/snapshots/nightly`.
const DEPTH_MAX: usize = 4;
/// Maximum number of folders that are searched below a named one.
const FOLDERS_MAX: usize = 10_000;

/// Replaces each path that is not a snapshot's folder by those below it. A path without any stays, so that opening it
/// tells what is wrong.
///
/// # Errors
/// The text for the user, if a folder holds several snapshots, or too much to search.
pub(super) fn snapshot_folders(paths: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    let mut folders = Vec::new();
    for path in paths {
        let found = if is_snapshot(path) { Vec::new() } else { search(path)? };
        let mut by_name = BTreeMap::<String, Vec<String>>::new();
        for folder in &found {
            // A damaged manifest is reported when its folder is opened.
            if let Ok(manifest) = Manifest::read(folder) {
                by_name
                    .entry(manifest.name.to_string())
                    .or_default()
                    .push(quoit_cli::command::file(folder));
            }
        }
        let mut lists =
            by_name.iter().map(|(name, folders)| format!("{name} in {}", folders.join(" ")));
        if by_name.len() > 1 {
            let lists = lists.collect::<Vec<_>>().join("; ");
            return Err(format!(
                "{} holds several snapshots; name the folders of one: {lists}",
                path.display()
            ));
        }
        if let Some(list) = lists.next() {
            note(&format!("found the snapshot {list}"));
        }
        folders.extend(if found.is_empty() { vec![path.clone()] } else { found });
    }
    Ok(folders)
}

fn is_snapshot(folder: &Path) -> bool {
    folder.join(MANIFEST_FILE).exists()
}

/// The folders of snapshots below a folder, sorted. Hidden folders are left out: unfinished snapshots have such names.
fn search(top: &Path) -> Result<Vec<PathBuf>, String> {
    let (mut found, mut open, mut seen) = (Vec::new(), vec![(top.to_owned(), 0)], 0);
    while let Some((folder, depth)) = open.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let path = entry.path();
            if entry.file_name().as_encoded_bytes().starts_with(b".") || !path.is_dir() {
                continue;
            }
            seen += 1;
            if seen > FOLDERS_MAX {
                let top = top.display();
                return Err(format!(
                    "{top} has more than {FOLDERS_MAX} folders: name those of the snapshot"
                ));
            }
            if is_snapshot(&path) {
                found.push(path);
            } else if depth + 1 < DEPTH_MAX {
                open.push((path, depth + 1));
            }
        }
    }
    found.sort();
    Ok(found)
}
