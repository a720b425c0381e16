//! Makes a folder equal to a set of files. Unchanged files keep their times, by which Cargo decides what to rebuild.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::{BuildError, at};

/// The contents of files, by their relative paths.
pub(super) type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Reads these files and folders below `top`, without the target directories of nested workspaces.
pub(super) fn read<'a>(
    top: &Path,
    names: impl IntoIterator<Item = &'a Path>,
) -> Result<Files, BuildError> {
    let mut left: Vec<PathBuf> = names.into_iter().map(Path::to_owned).collect();
    let mut files = Files::new();
    while let Some(name) = left.pop() {
        let path = top.join(&name);
        if path.is_file() {
            files.insert(name, fs::read(&path).map_err(at(&path))?);
        } else if path.is_dir() && !path.is_symlink() && !name.ends_with("target") {
            for entry in fs::read_dir(&path).map_err(at(&path))? {
                left.push(name.join(entry.map_err(at(&path))?.file_name()));
            }
        }
    }
    Ok(files)
}

/// Writes the files that differ in `folder`, and removes all others.
pub(super) fn write(folder: &Path, files: &Files) -> Result<(), BuildError> {
    let present = read(folder, [Path::new("")])?;
    for name in present.keys().filter(|name| !files.contains_key(*name)) {
        let path = folder.join(name);
        fs::remove_file(&path).map_err(at(&path))?;
    }
    for (name, content) in files.iter().filter(|(name, new)| present.get(*name) != Some(new)) {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap_or(folder)).map_err(at(&path))?;
        fs::write(&path, content).map_err(at(&path))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn only_files_that_differ_are_written_and_others_are_removed() {
        let files = |list: [(&str, &str); 3]| Files::from(list.map(|(a, b)| (a.into(), b.into())));
        let folder = tempfile::tempdir().unwrap();
        let (folder, kept) = (folder.path(), folder.path().join("a/kept"));
        write(folder, &files([("a/kept", "1"), ("a/changed", "2"), ("old", "3")])).unwrap();
        fs::File::open(&kept).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();

        let next = files([("a/kept", "1"), ("a/changed", "4"), ("b/new", "")]);
        write(folder, &next).unwrap();
        assert_eq!(read(folder, [Path::new("")]).unwrap(), next);
        assert_eq!(kept.metadata().unwrap().modified().unwrap(), SystemTime::UNIX_EPOCH);
    }
}
