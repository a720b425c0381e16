//! The names of objects on the command line: `quoit://BUCKET/KEY`.

use std::fmt;
use std::str::FromStr;

use quoit_admin::safe_text;

pub(crate) const SCHEME: &str = "quoit://";

/// A bucket, and a key or a prefix. Nothing in it is escaped. Both may be empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Url {
    pub(crate) bucket: String,
    pub(crate) key: String,
}

impl Url {
    /// The beginning of the keys in the folder with this name.
    pub(crate) fn folder(&self) -> String {
        if self.key.is_empty() || self.key.ends_with('/') {
            self.key.clone()
        } else {
            format!("{}/", self.key)
        }
    }
}

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let rest = text.strip_prefix(SCHEME).ok_or_else(|| format!("write {SCHEME}BUCKET/KEY"))?;
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        Ok(Self { bucket: bucket.to_owned(), key: key.to_owned() })
    }
}

/// Safe to show on a terminal.
impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}", safe_text(&self.bucket), safe_text(&self.key))
    }
}
