//! Copies the store and the documents of a shard: for a split, or for a move to another data directory.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::{is_document, make_folder, names_in, sync};
use crate::identity::DATA_DIRECTORIES;

/// The folder of a store with the table files.
pub(crate) const TABLE_FILES: &str = "tables/tables";
/// Files of the commit log that only hold space.
const SPARE_FILES: [&str; 5] = ["spare", "next", "filling", "dropped", "retired"];
/// A link that exists for a moment, to find out whether table files can be linked.
const LINK_PROBE: &str = ".link";
/// The unit in which files are copied. One that has only zeros is left as a hole.
const CHUNK_BYTES: u64 = 1 << 20;

/// Makes the folder `to` a durable copy of the shard in `from`. Table files that `to` has already are kept. No store may be open.
pub(crate) fn complete_copy(from: &Path, to: &Path) -> io::Result<()> {
    make_folder(to)?;
    remove_outdated(from, to, Path::new(""))?;
    for name in names_in(from)?.into_iter().filter(|name| is_document(name)) {
        copy_file(&from.join(&name), &to.join(&name))?;
    }
    for folder in DATA_DIRECTORIES.iter().filter(|it| from.join(it).is_dir()) {
        copy_folder(from, to, Path::new(folder))?;
    }
    sync(to)
}

/// The space that a copy of the shard in `from` takes in the data directory `top`, without the log. The store may be open.
pub(crate) fn copy_bytes(from: &Path, top: &Path) -> io::Result<u64> {
    let files = |folder: PathBuf| {
        names_in(&folder).map(|names| Vec::from_iter(names.iter().map(|name| folder.join(name))))
    };
    let documents = names_in(from)?.into_iter().filter(|name| is_document(name));
    let mut copied = Vec::from_iter(documents.map(|name| from.join(name)));
    copied.extend(files(from.join("tables"))?);
    let tables = files(from.join(TABLE_FILES))?;
    let probe = top.join(LINK_PROBE);
    let _ = fs::remove_file(&probe);
    // A compaction may have deleted some of the files since.
    if tables.iter().any(|file| fs::hard_link(file, &probe).is_ok()) {
        fs::remove_file(probe)?;
    } else {
        copied.extend(tables);
    }
    Ok(copied.iter().flat_map(fs::metadata).map(|it| it.len()).sum())
}

/// Deletes the files of an earlier attempt, except for the table files that are still right.
fn remove_outdated(from: &Path, to: &Path, folder: &Path) -> io::Result<()> {
    for entry in names_in(&to.join(folder))?.into_iter().map(|name| folder.join(name)) {
        if to.join(&entry).is_dir() {
            remove_outdated(from, to, &entry)?;
        } else if folder != Path::new(TABLE_FILES)
            || !is_copied(&from.join(&entry), &to.join(folder))
        {
            fs::remove_file(to.join(entry))?;
        }
    }
    Ok(())
}

fn copy_folder(from: &Path, to: &Path, folder: &Path) -> io::Result<()> {
    make_folder(&to.join(folder))?;
    for name in names_in(&from.join(folder))? {
        let entry = folder.join(&name);
        let source = from.join(&entry);
        if source.is_dir() {
            copy_folder(from, to, &entry)?;
        } else if folder == Path::new(TABLE_FILES) {
            copy_table_file(&source, &to.join(folder))?;
        } else if !SPARE_FILES.contains(&name.as_str()) {
            copy_file(&source, &to.join(&entry))?;
        }
    }
    sync(&to.join(folder))
}

/// Whether a folder has a whole copy of a table file. After a loss of the tables, a name may be used again, but not with the same time.
pub(crate) fn is_copied(file: &Path, folder: &Path) -> bool {
    let stamp = |path: &Path| fs::metadata(path).and_then(|it| Ok((it.len(), it.modified()?))).ok();
    let copy = file.file_name().and_then(|name| stamp(&folder.join(name)));
    copy.is_some() && copy == stamp(file)
}

/// Links a table file into a folder, or else copies it: the folder may be on another file system, or on one without links.
pub(crate) fn copy_table_file(file: &Path, folder: &Path) -> io::Result<()> {
    let target = folder.join(file.file_name().ok_or(io::ErrorKind::InvalidInput)?);
    if is_copied(file, folder) {
        return Ok(());
    }
    // An interrupted copy may be there.
    let _ = fs::remove_file(&target);
    fs::hard_link(file, &target).or_else(|_| {
        // The time comes last, because it says that the copy is whole.
        copy_file(file, &target)?.set_modified(fs::metadata(file)?.modified()?)
    })
}

/// Copies a file with its mode. Most of a segment of the log may be zeros, which take neither time nor space here.
fn copy_file(from: &Path, to: &Path) -> io::Result<File> {
    let (source, target) = (File::open(from)?, File::create_new(to)?);
    target.set_permissions(source.metadata()?.permissions())?;
    let (mut chunk, mut length) = (Vec::new(), 0);
    while (&source).take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0 {
        if chunk[0] != 0 || chunk[1..] != chunk[..chunk.len() - 1] {
            target.write_all_at(&chunk, length)?;
        }
        length += chunk.len() as u64;
        chunk.clear();
    }
    target.set_len(length)?;
    target.sync_all().map(|()| target)
}
