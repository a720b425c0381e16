//! Decides which values of a snapshot are still live, and when they expire.
//!
//! A value keeps the expiry with which it was stored. But the items of a table with a schema expire by the attribute of the
//! table that takes them. If this attribute is not the one that their stored expiries follow, the stored expiry only says
//! whether an item was live when the snapshot was made. It does not even say that if its attribute had ended before.

use std::collections::BTreeMap;
use std::sync::Arc;

use quoit_client::items::Item;
use quoit_client::{Expiry, ItemRules};
use quoit_ring::{HybridTime, Table, TableId, TableSchema, WallTime};
use quoit_storage::version::Version;

/// The rules of expiry for the tables of a snapshot.
#[derive(Debug, Clone, Default)]
pub(super) struct Expiries {
    /// When the snapshot was made.
    made: HybridTime,
    /// The schema by which the items of a table expire from now on, for the tables whose stored expiries may not follow it.
    renewed: BTreeMap<TableId, Arc<TableSchema>>,
    /// [`TableSchema::doubts_expiries_after`] of the tables that have such a time in the snapshot.
    doubted: BTreeMap<TableId, WallTime>,
}

impl Expiries {
    /// `tables` has each table of the snapshot, and the table into which it is restored.
    pub(super) fn new<'a>(
        made: HybridTime,
        tables: impl IntoIterator<Item = (&'a Table, &'a Table)>,
    ) -> Self {
        let mut doubted = BTreeMap::new();
        let renewed = tables.into_iter().filter_map(|(was, target)| {
            let (former, schema) = (was.schema.as_ref()?, target.schema.as_ref()?);
            doubted.extend(former.doubts_expiries_after().map(|time| (was.id, time)));
            let differs =
                former.needs_expiry_pass() || former.expiry_attribute != schema.expiry_attribute;
            differs.then(|| (was.id, Arc::clone(schema)))
        });
        Self { made, renewed: renewed.collect(), doubted }
    }

    /// Whether a version is a value that may still be live. [`Expiries::of`] decides, once its bytes are read.
    pub(super) fn may_be_live(&self, table: TableId, version: &Version, now: HybridTime) -> bool {
        let end = version.expires.map(|time| time.max(version.dot.time).wall());
        let is_in_doubt = self.doubted.get(&table).is_some_and(|after| end > Some(*after));
        is_in_doubt
            || version.is_live(if self.needs_bytes(table) { self.made.min(now) } else { now })
    }

    /// Whether the values of a table expire by their contents, and not as they were stored.
    fn needs_bytes(&self, table: TableId) -> bool {
        self.renewed.contains_key(&table)
    }

    /// The expiry of a value that may be live; `None` if the value has expired.
    pub(super) fn of(
        &self,
        table: TableId,
        version: &Version,
        bytes: &[u8],
        now: HybridTime,
    ) -> Option<Expiry> {
        let Some(schema) = self.renewed.get(&table) else { return Some(version.expires.into()) };
        let now_ms = now.wall().0;
        match Item::decode(bytes)
            .ok()
            .and_then(|item| ItemRules::of(schema).expiry_ms(&item, now_ms))
        {
            Some(at_ms) => (at_ms > now_ms).then_some(Expiry::AtMs(at_ms)),
            None => Some(Expiry::Never),
        }
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::{SchemaKey, SchemaKeyType, SchemaKeys, TableOptions};
    use quoit_storage::version::{Actor, Content, Dot};

    use super::*;

    fn at(seconds: u64) -> HybridTime {
        HybridTime::at(WallTime(seconds * 1_000))
    }

    fn table(attribute: Option<&str>, is_pending: bool) -> Table {
        let partition = SchemaKey::new("id", SchemaKeyType::String);
        let mut schema = TableSchema::new("t", SchemaKeys { partition, sort: None });
        (schema.expiry_attribute, schema.is_expiry_pending) =
            (attribute.map(str::to_owned), is_pending);
        Table {
            schema: Some(Arc::new(schema)),
            ..Table::new(TableId(1), "t", TableOptions::default())
        }
    }

    /// The snapshot was made at 100 s, and is restored at 200 s.
    #[test]
    fn items_that_were_live_in_the_snapshot_expire_by_the_attribute_of_their_new_table() {
        let item: Item = [("soon", 150.into()), ("late", 250.into())].into_iter().collect();
        let bytes = item.encode().expect("a small item");
        let restored = |was: Table, attribute, expires| {
            let (content, _) = Content::of_value(bytes.clone().into(), 0);
            let dot = Dot { time: at(1), actor: Actor(1) };
            let version = Version::new(dot, content, Some(at(expires)));
            let expiries = Expiries::new(at(100), [(&was, &table(attribute, false))]);
            let expiry = expiries.of(was.id, &version, &bytes, at(200));
            expiry.filter(|_| expiries.may_be_live(was.id, &version, at(200)))
        };
        let soon = || table(Some("soon"), false);
        assert_eq!(restored(soon(), Some("soon"), 150), None);
        assert_eq!(restored(soon(), None, 150), Some(Expiry::Never));
        assert_eq!(restored(soon(), Some("late"), 150), Some(Expiry::AtMs(250_000)));
        assert_eq!(restored(table(Some("late"), false), Some("soon"), 250), None);
        assert_eq!(
            restored(table(None, true), None, 150),
            Some(Expiry::Never),
            "its pass had not ended"
        );
        assert_eq!(restored(soon(), None, 50), None, "it had expired before the snapshot");
        let mut ended = TableSchema::clone(&table(None, false).schema.unwrap());
        ended.succeed(&soon().schema.unwrap(), at(40).wall());
        let ended = Table { schema: Some(Arc::new(ended)), ..soon() };
        assert_eq!(
            restored(ended.clone(), None, 50),
            Some(Expiry::Never),
            "expiry was off by then"
        );
        assert_eq!(restored(ended, None, 30), None);
    }
}
