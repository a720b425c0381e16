//! `data_directory` and `data_directories` of `[node]`.

use std::path::{Path, PathBuf};

use quoit_ring::ShardCount;

use super::document::Section;
use crate::identity::IDENTITY_FILE;
use crate::shard_folders::copies_of;

const LIST: &str = "data_directories";

/// The first directory, and the list if there is one; `None` after a report. Paths are relative to `base`.
pub(super) fn read_directories(
    section: &mut Section<'_>,
    base: &Path,
) -> Option<(PathBuf, Vec<PathBuf>)> {
    if !section.has(LIST) {
        section.require("data_directory", "\"data\"");
    }
    let single = section.path("data_directory", base);
    let Some(texts) = section.texts(LIST, "[\"/mnt/a/quoit\", \"/mnt/b/quoit\"]") else {
        return Some((single?, Vec::new()));
    };
    let paths = Vec::from_iter(texts.iter().map(|text| absolute(&base.join(text))));
    let mistake = match texts.iter().any(String::is_empty) {
        true => Some("has an empty path".to_owned()),
        false => mistake_in(&paths, single.as_deref()),
    };
    match mistake {
        Some(mistake) => {
            section.wrong(LIST, mistake);
            None
        }
        None => Some((paths[0].clone(), paths)),
    }
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).components().collect()
}

/// What is wrong with a list of directories. The units and the image always set the `single` one too.
fn mistake_in(paths: &[PathBuf], single: Option<&Path>) -> Option<String> {
    if paths.is_empty() || paths.len() > ShardCount::MAX.get() {
        return Some(format!("has {} paths: write 1 to {}", paths.len(), ShardCount::MAX));
    }
    for (at, path) in paths.iter().enumerate() {
        if let Some(other) =
            paths[..at].iter().find(|it| it.starts_with(path) || path.starts_with(it))
        {
            let (one, other) = (path.display(), other.display());
            return Some(format!("{other} and {one} overlap: write one directory for each disk"));
        }
    }
    let single = Some(absolute(single?)).filter(|it| !paths.contains(it))?;
    let has_identity = copies_of(&single, IDENTITY_FILE).next().is_some();
    has_identity.then(|| {
        format!(
            "takes the place of data_directory, but {} holds the data of a node: list it first, or move its files to the first directory",
            single.display()
        )
    })
}
