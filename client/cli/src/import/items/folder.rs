//! The folder of a full export from DynamoDB to S3, after it was copied to this machine.
//!
//! ```text
//! PREFIX/AWSDynamoDB/ID/manifest-summary.json    the format, the kind of export, the number of items
//! PREFIX/AWSDynamoDB/ID/manifest-files.json      a line for each data file: its key in S3, its number of items
//! PREFIX/AWSDynamoDB/ID/data/NAME.json.gz
//! ```
//!
//! The MD5 sums of the manifest are not compared. The checksum of gzip already covers the content of each file.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use quoit_admin::{count_of, count_text, safe_text};
use serde::Deserialize;

use super::{INCREMENTAL, ION};

const SUMMARY: &str = "manifest-summary.json";
const FILES: &str = "manifest-files.json";
/// Maximum size of a manifest, in bytes. It is enough for about 300,000 data files.
const MANIFEST_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of levels, and of entries, below a folder that are searched for an export.
const LEVELS_MAX: usize = 8;
const ENTRIES_MAX: usize = 100_000;

/// A data file of an export.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DataFile {
    pub(crate) path: PathBuf,
    /// The number of items, according to the manifest.
    pub(crate) item_count: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    item_count: u64,
    output_format: String,
    /// Missing in exports from before there were incremental ones.
    export_type: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListedFile {
    item_count: u64,
    data_file_s3_key: String,
}

/// Whether a path stands for an export: a folder, or a manifest in one.
pub(crate) fn is_export(path: &Path) -> bool {
    path.is_dir() || (path.is_file() && (path.ends_with(SUMMARY) || path.ends_with(FILES)))
}

/// The data files of the export at or below a path. All of them exist, inside the folder of the export.
pub(crate) fn data_files(path: &Path) -> Result<Vec<DataFile>, String> {
    let folder = if path.is_dir() { find(path)? } else { path.with_file_name(".") };
    let (summary, files) = (manifest(&folder, SUMMARY)?, manifest(&folder, FILES));
    let listed = listed_files(&summary, files.as_deref().map_err(String::clone))?;
    let real_folder = folder.canonicalize().map_err(|error| unreadable(&folder, &error))?;
    let located = |(name, item_count): (String, u64)| {
        let path = folder.join("data").join(name);
        let real = path.canonicalize().map_err(|error| {
            format!(
                "{}; copy the whole export, and leave its files packed",
                unreadable(&path, &error)
            )
        })?;
        match real.starts_with(&real_folder) && real.is_file() {
            true => Ok(DataFile { path, item_count }),
            false => Err(format!("{} is no file inside the folder of the export", path.display())),
        }
    };
    listed.into_iter().map(located).collect()
}

/// Reads the two manifests, and returns the name and the number of items of each data file. `files` is the error if the
/// second manifest cannot be read; a refusal by the first one is more useful.
pub(crate) fn listed_files(
    summary: &[u8],
    files: Result<&[u8], String>,
) -> Result<Vec<(String, u64)>, String> {
    let broken = |name: &str, error| {
        format!("{name} is not a manifest of DynamoDB: {}", safe_text(&format!("{error}")))
    };
    let summary: Summary = serde_json::from_slice(summary).map_err(|it| broken(SUMMARY, it))?;
    if summary.export_type.is_some_and(|kind| kind != "FULL_EXPORT") {
        return Err(INCREMENTAL.to_owned());
    }
    match summary.output_format.as_str() {
        "DYNAMODB_JSON" => {}
        "ION" => return Err(ION.to_owned()),
        other => {
            return Err(format!("it has the format {other:?}, and only DYNAMODB_JSON is read"));
        }
    }
    let (mut listed, mut names, mut sum) = (Vec::new(), BTreeSet::new(), 0_u64);
    for file in serde_json::Deserializer::from_slice(files?).into_iter::<ListedFile>() {
        let ListedFile { item_count, data_file_s3_key: key } =
            file.map_err(|it| broken(FILES, it))?;
        // The key begins with the prefix in the bucket, which a copy need not have. Only its last part is used, so no
        // key leads to another folder.
        let name = key.rsplit('/').next().unwrap_or_default();
        if ["", ".", ".."].contains(&name)
            || safe_text(name) != name
            || !names.insert(name.to_owned())
        {
            return Err(format!("{FILES} lists {key:?}, which is no name of a further data file"));
        }
        sum = sum.saturating_add(item_count);
        listed.push((name.to_owned(), item_count));
    }
    if sum != summary.item_count {
        return Err(format!(
            "{SUMMARY} counts {}, and the files in {FILES} have {}: copy the export again",
            count_of(summary.item_count, "item"),
            count_text(sum)
        ));
    }
    Ok(listed)
}

/// Finds the one export at or below a folder, level by level. Symbolic links are not followed.
fn find(top: &Path) -> Result<PathBuf, String> {
    let (mut level, mut found, mut entries_left) = (vec![top.to_owned()], Vec::new(), ENTRIES_MAX);
    for _ in 0..=LEVELS_MAX {
        let mut next = Vec::new();
        for folder in level {
            if folder.join(SUMMARY).is_file() {
                found.push(folder);
                continue;
            }
            for entry in
                fs::read_dir(&folder).map_err(|error| unreadable(&folder, &error))?.flatten()
            {
                entries_left = entries_left.checked_sub(1).ok_or(
                    "it has too many files to search for an export from DynamoDB: name the folder of the export",
                )?;
                next.extend(entry.file_type().is_ok_and(|it| it.is_dir()).then(|| entry.path()));
            }
        }
        level = next;
    }
    found.sort();
    match found.as_slice() {
        [] => Err(format!(
            "it is a directory, and no export from DynamoDB is in it, because it has no {SUMMARY}: name a file, or \
             import several with `cat FILE... | quoit import ... -`"
        )),
        [one] => Ok(one.clone()),
        [one, another, ..] => Err(format!(
            "it has {} exports, such as {} and {}: name the folder of one",
            found.len(),
            one.display(),
            another.display()
        )),
    }
}

fn manifest(folder: &Path, name: &str) -> Result<Vec<u8>, String> {
    let (path, mut bytes) = (folder.join(name), Vec::new());
    let read = File::open(&path)
        .and_then(|file| file.take(MANIFEST_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| unreadable(&path, &error))? as u64 > MANIFEST_BYTES_MAX {
        return Err(format!("{} is too large for a manifest", path.display()));
    }
    Ok(bytes.strip_prefix("\u{feff}".as_bytes()).map(<[u8]>::to_vec).unwrap_or(bytes))
}

fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("{} cannot be read: {error}", path.display())
}
