//! [`Definitions`] as JSON: in the first line of an export, and in `quoit import --definitions`.
//!
//! ```text
//! {"options":{"policy":"register","n":3,"r":"quorum","w":"quorum","ttl_ms":60000},
//!  "feed":{"retention_ms":86400000,"lanes":16},
//!  "indexes":[{"name":"by-user","partition":{"pointer":"/user"},"sort":{"pointer":"/day"},"projection":"all"}]}
//! ```
//! Exports outlast releases, so the format has types of its own. An index without `partition` is local. A key with several
//! fields is `{"several":[{"pointer":"/shop"},{"pointer":"/town"}]}`, which earlier releases refuse.

use std::fmt;
use std::str::FromStr;

use quoit_admin::{parse_key_attribute, safe_json, safe_text};
use quoit_ring::tracking::{FeedOptions, IndexDefinition, IndexField, IndexProjection, LaneCount};
use serde::{Deserialize, Serialize};

use super::{Definitions, Options};

/// The beginning of the line of an export that has the definitions. No exported item begins like this.
pub(crate) const LINE_START: &str = r#"{"quoit_definitions":"#;
/// Maximum length of this line. It has room for 25 indexes with 100 projected fields, each of 255 escaped characters.
pub(crate) const LINE_BYTES_MAX: usize = 4 << 20;
/// Maximum length of an error message, which may quote the input.
const REASON_CHARACTERS_MAX: usize = 300;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    options: Option<Options>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    feed: Option<Feed>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    indexes: Vec<Index>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recovery_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    ordered: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Feed {
    retention_ms: Option<u64>,
    lanes: Option<LaneCount>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    label: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Index {
    name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    partition: Option<Field>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sort: Option<Field>,
    #[serde(default)]
    projection: Projection,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Field {
    Pointer(String),
    /// The name and the type: `user:S`.
    Attribute(String),
    Several(Vec<Field>),
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Projection {
    #[default]
    All,
    Keys,
    Fields(Vec<String>),
}

impl Definitions {
    /// The first line of an export, without its line end.
    pub(crate) fn line(&self) -> String {
        format!("{LINE_START}{self}}}")
    }

    /// Reads what [`Definitions::line`] has written.
    pub(crate) fn of_line(line: &[u8]) -> Result<Self, String> {
        let inner = line.strip_prefix(LINE_START.as_bytes());
        let inner = inner.and_then(|rest| rest.trim_ascii_end().strip_suffix(b"}"));
        let text = inner.and_then(|inner| std::str::from_utf8(inner).ok());
        text.ok_or("it is no complete JSON object")?.parse()
    }

    /// The definitions as a member of a JSON document.
    pub fn json(&self) -> serde_json::Value {
        serde_json::to_value(self.written()).expect("plain data is always JSON")
    }

    fn written(&self) -> Written {
        let feed = self.feed.clone().map(|FeedOptions { retention_ms, lanes, label, .. }| Feed {
            retention_ms,
            lanes,
            label,
        });
        Written {
            options: self.options.clone(),
            feed,
            indexes: self.indexes.iter().map(Index::of).collect(),
            recovery_ms: self.recovery_ms,
            ordered: self.is_ordered,
        }
    }
}

impl fmt::Display for Definitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&safe_json(
            serde_json::to_string(&self.written()).expect("plain data is always JSON"),
        ))
    }
}

impl FromStr for Definitions {
    /// The reason, which is safe to show on a terminal.
    type Err = String;

    /// Checks only the form. Whether a table can have these definitions is another question.
    fn from_str(text: &str) -> Result<Self, String> {
        let written: Written = serde_json::from_str(text).map_err(|error| {
            let reason: String = error.to_string().chars().take(REASON_CHARACTERS_MAX).collect();
            safe_text(&reason).into_owned()
        })?;
        let feed = written.feed.map(|Feed { retention_ms, lanes, label }| {
            let mut options = FeedOptions::default();
            (options.retention_ms, options.lanes, options.label) = (retention_ms, lanes, label);
            options
        });
        let indexes = written.indexes.into_iter().map(Index::read).collect::<Result<_, _>>()?;
        Ok(Self {
            feed,
            indexes,
            recovery_ms: written.recovery_ms,
            is_ordered: written.ordered,
            options: written.options,
        })
    }
}

impl Index {
    fn of(index: &IndexDefinition) -> Self {
        Self {
            name: index.name.clone(),
            partition: Field::of(index.partition_fields()),
            sort: Field::of(index.sort_fields()),
            projection: match &index.projection {
                IndexProjection::All => Projection::All,
                IndexProjection::Keys => Projection::Keys,
                IndexProjection::Fields(fields) => Projection::Fields(fields.clone()),
            },
        }
    }

    fn read(self) -> Result<IndexDefinition, String> {
        let fields = |key: Option<Field>| match key {
            Some(Field::Several(fields)) if fields.len() > 1 => {
                fields.into_iter().map(Field::read).collect()
            }
            key => key.into_iter().map(Field::read).collect::<Result<Vec<_>, _>>(),
        };
        let mut index =
            IndexDefinition::with_fields(self.name, fields(self.partition)?, fields(self.sort)?);
        index.projection = match self.projection {
            Projection::All => IndexProjection::All,
            Projection::Keys => IndexProjection::Keys,
            Projection::Fields(fields) => IndexProjection::Fields(fields),
        };
        Ok(index)
    }
}

impl Field {
    /// `None` for a key without fields.
    fn of<'a>(fields: impl Iterator<Item = &'a IndexField>) -> Option<Self> {
        let mut fields = Vec::from_iter(fields.map(|field| match field {
            IndexField::Pointer(pointer) => Self::Pointer(pointer.clone()),
            IndexField::Attribute(key) => Self::Attribute(key.to_string()),
        }));
        if fields.len() > 1 { Some(Self::Several(fields)) } else { fields.pop() }
    }

    fn read(self) -> Result<IndexField, String> {
        match self {
            Self::Pointer(pointer) => Ok(IndexField::Pointer(pointer)),
            Self::Attribute(text) => {
                parse_key_attribute(&text).map(IndexField::Attribute).map_err(|why| why.to_string())
            }
            Self::Several(_) => {
                Err("`several` takes a list of two or more pointers or attributes".to_owned())
            }
        }
    }
}
