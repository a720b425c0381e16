//! The folder for the files of a cluster and the results of its test.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// Default folder for the results.
const RESULTS: &str = "target/jepsen";

/// The folder for results: the named one, which must be new or empty, or else a new one whose name ends with `name`.
pub(crate) fn new_directory(named: Option<&Path>, name: &str) -> Result<PathBuf, Box<dyn Error>> {
    let directory = match named {
        Some(directory) => directory.to_owned(),
        None => {
            let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
            Path::new(RESULTS).join(format!("{now}-{name}"))
        }
    };
    let directory = std::path::absolute(directory)?;
    if directory.exists() && fs::read_dir(&directory)?.next().is_some() {
        return Err(format!("{} is not empty: choose another --out", directory.display()).into());
    }
    Ok(directory)
}
