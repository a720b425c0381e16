//! The encoding of the cluster record.
//!
//! MessagePack has no names of fields, and programs refuse a record with more fields than they know. So the last two
//! fields are left out until they are used. `layout` must stay while `extension` follows it, which a derived encoding
//! cannot express. The last fields of the extension are left out in the same way.

use serde::ser::{Serialize, SerializeStruct, Serializer};

use super::{ClusterRecord, Extension};

/// Number of fields that all releases know.
const FIELDS_MIN: usize = 11;

impl Serialize for ClusterRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self {
            cluster,
            epoch,
            ring_key,
            vnodes,
            members,
            owners,
            configurations,
            tables,
            table_id_next,
            voters,
            incarnations,
            layout,
            extension,
        } = self;
        let has_layout = layout.is_some() || extension.is_some();
        let count = FIELDS_MIN + usize::from(has_layout) + usize::from(extension.is_some());
        let mut fields = serializer.serialize_struct("ClusterRecord", count)?;
        fields.serialize_field("cluster", cluster)?;
        fields.serialize_field("epoch", epoch)?;
        fields.serialize_field("ring_key", ring_key)?;
        fields.serialize_field("vnodes", vnodes)?;
        fields.serialize_field("members", members)?;
        fields.serialize_field("owners", owners)?;
        fields.serialize_field("configurations", configurations)?;
        fields.serialize_field("tables", tables)?;
        fields.serialize_field("table_id_next", table_id_next)?;
        fields.serialize_field("voters", voters)?;
        fields.serialize_field("incarnations", incarnations)?;
        if has_layout {
            fields.serialize_field("layout", layout)?;
        }
        if extension.is_some() {
            fields.serialize_field("extension", extension)?;
        }
        fields.end()
    }
}

impl Serialize for Extension {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { access, backups, names, holds, shards, version, quotas } = self;
        let has_version = *version > 0;
        let has_shards = !shards.is_empty() || has_version;
        let has_holds = !holds.is_empty() || has_shards;
        let count =
            3 + usize::from(has_holds) + usize::from(has_shards) + 2 * usize::from(has_version);
        let mut fields = serializer.serialize_struct("Extension", count)?;
        fields.serialize_field("access", access)?;
        fields.serialize_field("backups", backups)?;
        fields.serialize_field("names", names)?;
        if has_holds {
            fields.serialize_field("holds", holds)?;
        }
        if has_shards {
            fields.serialize_field("shards", shards)?;
        }
        if has_version {
            fields.serialize_field("version", version)?;
            fields.serialize_field("quotas", quotas)?;
        }
        fields.end()
    }
}
