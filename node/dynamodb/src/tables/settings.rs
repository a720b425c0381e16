//! What only this endpoint knows about a table: tags, throughput, the details of indexes and so on. The settings are JSON
//! in [`TableSchema::settings`]. Tables that other clients have created have none, and get the defaults.

use std::collections::BTreeMap;

use quoit_client::TableSchema;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Kind};

/// The names of the fields are a stored format. Times are in milliseconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Settings {
    pub(super) created_ms: u64,
    /// The names in `AttributeDefinitions`, for their order.
    pub(super) attributes: Vec<String>,
    pub(super) throughput: Throughput,
    /// When the billing mode last became `PAY_PER_REQUEST`.
    pub(super) on_demand_since_ms: Option<u64>,
    pub(super) indexes: BTreeMap<String, IndexSettings>,
    pub(super) tags: BTreeMap<String, String>,
    pub(super) class: Option<String>,
    pub(super) is_protected: bool,
    /// The calls that have made the latest changes, the newest first. By them, a repeated call recognises its own change.
    pub(super) changed_by: Vec<(u64, u64)>,
    /// The fields of later versions, which a change by this version must keep.
    #[serde(flatten)]
    pub(super) unknown: BTreeMap<String, serde_json::Value>,
}

/// The default is a global index with all attributes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct IndexSettings {
    pub(super) is_local: bool,
    /// `ProjectionType`
    pub(super) projection: Option<String>,
    /// `NonKeyAttributes`
    pub(super) included: Option<Vec<String>>,
    pub(super) throughput: Throughput,
}

/// The throughput of a table or a global index. It is stored and reported, but not enforced.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Throughput {
    /// `None` if the billing mode is `PAY_PER_REQUEST`.
    pub(super) provisioned: Option<Units>,
    pub(super) on_demand_max: Units,
    pub(super) warm: Units,
    pub(super) increased_ms: Option<u64>,
    pub(super) decreased_ms: Option<u64>,
}

/// Units of capacity for each second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Units {
    pub(super) read: Option<i64>,
    pub(super) write: Option<i64>,
}

impl Settings {
    pub(crate) fn of(schema: &TableSchema) -> Result<Self, Error> {
        if schema.settings.is_empty() {
            return Ok(Self::default());
        }
        serde_json::from_str(&schema.settings).map_err(|error| {
            let message =
                format!("The settings in the schema of the table cannot be read: {error}");
            Error::new(Kind::InternalServer, message)
        })
    }

    pub(super) fn encode(&self) -> String {
        serde_json::to_string(self).expect("all keys are strings")
    }

    pub(crate) fn is_local(&self, index: &str) -> bool {
        self.indexes.get(index).is_some_and(|index| index.is_local)
    }

    pub(crate) fn has_local_index(&self) -> bool {
        self.indexes.values().any(|index| index.is_local)
    }

    pub(super) fn is_on_demand(&self) -> bool {
        self.throughput.provisioned.is_none()
    }
}

impl Throughput {
    /// Sets the provisioned units, and notes the time of an increase or a decrease.
    pub(super) fn provision(&mut self, units: Units, now_ms: u64) {
        let Some(old) = self.provisioned.replace(units) else { return };
        if units.read > old.read || units.write > old.write {
            self.increased_ms = Some(now_ms);
        }
        if units.read < old.read || units.write < old.write {
            self.decreased_ms = Some(now_ms);
        }
    }
}

impl Units {
    /// These units, and where they are absent those of `other`.
    pub(super) fn or(self, other: Self) -> Self {
        Self { read: self.read.or(other.read), write: self.write.or(other.write) }
    }
}
