//! The pass that corrects the expiry of existing items after a table has got another expiry attribute, or has lost it.
//!
//! Coordinators derive the expiry of each item that they write from the schema. The pass reads the table, and asks them to
//! derive it again wherever it differs. Any client may make the pass at any time, also several at once.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use quoit_items::Item;
use quoit_protocol::schema::ItemRules;
use quoit_ring::{ClusterRecord, TableId, TableSchema};

use crate::{
    Client, Edit, EditError, Key, Pages, Profile, ReadError, Table, TableChangeError, TableError,
    Throttling, WriteError,
};

/// Maximum number of edits that a pass has in flight. It is small, so that the pass leaves room for other requests.
const EDITS_IN_FLIGHT: usize = 16;

/// Pauses before a failed page or edit is tried again, in milliseconds. A pass that gives up has to read the table again.
const RETRY_PAUSES_MS: [u64; 4] = [100, 1_000, 5_000, 15_000];
/// How often the end of a pass is proposed while other changes of the schema come first.
const END_TRIES_MAX: u32 = 8;

/// Why [`Client::settle_expiry`] has not ended the pass. Call it again later.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SettleExpiryError {
    /// The table was not found.
    #[error(transparent)]
    Table(#[from] TableError),
    /// The items could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// An item could not be corrected.
    #[error(transparent)]
    Edit(#[from] EditError),
    /// The end of the pass could not be noted in the schema, for example because the expiry attribute has changed again.
    #[error(transparent)]
    Schema(#[from] TableChangeError),
    /// All items that were found are corrected. But a majority of some key's replicas is away or follows an older cluster
    /// record, so these replicas could still accept items with the earlier expiry.
    #[error("too many members have not confirmed the table's schema: see `quoit status`")]
    MembersBehind,
}

impl Client {
    /// Gives all items of a table the expiry that follows from its schema, and then clears
    /// [`TableSchema::is_expiry_pending`]. Does nothing unless that is set. Returns the number of corrected items.
    ///
    /// # Errors
    /// See [`SettleExpiryError`].
    pub async fn settle_expiry(&self, name: &str) -> Result<u64, SettleExpiryError> {
        self.settle_expiry_with_progress(name, |_| {}).await
    }

    /// As [`Client::settle_expiry`]. Calls `on_progress` after each page, with the number of items that were read so far.
    ///
    /// # Errors
    /// See [`SettleExpiryError`].
    pub async fn settle_expiry_with_progress(
        &self,
        name: &str,
        on_progress: impl FnMut(u64),
    ) -> Result<u64, SettleExpiryError> {
        let table =
            self.table(name).await?.with_profile(&Profile::new().throttling(Throttling::Exempt));
        let Some(schema) = table.schema().filter(|schema| schema.is_expiry_pending) else {
            return Ok(0);
        };
        // This must hold before the items are read. Otherwise an item could be written by the earlier schema after the pass
        // has gone by.
        let is_followed = self.is_followed(&self.record(), &table).await;
        let corrected = correct_items(&table, schema, on_progress).await?;
        if !is_followed {
            return Err(SettleExpiryError::MembersBehind);
        }
        self.end_pass(table.definition.id, schema.clone()).await?;
        Ok(corrected)
    }

    /// Notes that the pass for this schema has ended. The pass stays valid if other parts of the schema have changed.
    async fn end_pass(
        &self,
        table: TableId,
        mut schema: TableSchema,
    ) -> Result<(), SettleExpiryError> {
        for _ in 0..END_TRIES_MAX {
            schema.is_expiry_pending = false;
            match self.set_schema(table, schema.clone()).await {
                Err(TableChangeError::SchemaChanged) => {}
                ended => return Ok(ended.map(drop)?),
            }
            let record = self.refresh_record().await?;
            match record.table_by_id(table).and_then(|table| table.schema.as_deref()) {
                Some(newer) if newer.expiry_version != schema.expiry_version => break,
                Some(newer) if !newer.is_expiry_pending => return Ok(()),
                Some(newer) => schema = newer.clone(),
                None => break,
            }
        }
        Err(TableChangeError::SchemaChanged.into())
    }

    /// Whether the members that may follow an older record than this one are no majority of any key's replicas.
    async fn is_followed(&self, record: &ClusterRecord, table: &Table) -> bool {
        let ask = async |node| match self.status(node).await {
            Ok(status) if status.epoch >= record.epoch => None,
            Ok(_) | Err(_) => Some(node),
        };
        let nodes: Vec<_> = record.members.iter().map(|member| member.id).collect();
        let answers = stream::iter(nodes).map(ask).buffer_unordered(EDITS_IN_FLIGHT);
        let behind: Vec<_> = answers.collect().await;
        // While the table's N changes, this record shows only some of its replicas.
        if record.table_by_id(table.definition.id).is_some_and(|table| table.is_rescaled) {
            return behind.iter().all(Option::is_none);
        }
        let placement = table.definition.placement();
        record.vnodes.all().all(|vnode| {
            let replicas = record.primaries(vnode, placement);
            let count = replicas.filter(|node| behind.contains(&Some(*node))).count();
            2 * count <= record.replica_count(vnode, placement)
        })
    }
}

async fn correct_items(
    table: &Table,
    schema: &TableSchema,
    mut on_progress: impl FnMut(u64),
) -> Result<u64, SettleExpiryError> {
    let rules = ItemRules::of(schema);
    let (mut pages, mut read, mut corrected) = (table.export(), 0, 0);
    while let Some(items) = next_page(&mut pages).await? {
        read += items.len() as u64;
        let is_wrong = |value: &crate::Value| {
            // Times more than five years ago mean no expiry. Judged at the time of the write, an item is asked for once too
            // often at worst: its coordinator judges by the present time.
            let item = Item::decode(&value.bytes).ok();
            let wanted = item.and_then(|item| rules.expiry_ms(&item, value.written.wall().0));
            wanted != value.expires.map(|time| time.wall().0)
        };
        let wrong = items.into_iter().filter(|item| item.siblings.iter().any(is_wrong));
        let keys: Vec<_> = wrong.map(|item| item.key).collect();
        corrected += keys.len() as u64;
        let edits = stream::iter(keys).map(|key| renew(table, key));
        edits.buffer_unordered(EDITS_IN_FLIGHT).try_collect::<()>().await?;
        on_progress(read);
    }
    Ok(corrected)
}

async fn next_page(pages: &mut Pages) -> Result<Option<Vec<crate::Item>>, ReadError> {
    for pause_ms in RETRY_PAUSES_MS {
        match pages.next().await {
            Err(
                ReadError::Unavailable { .. }
                | ReadError::Timeout { .. }
                | ReadError::Overloaded { .. }
                | ReadError::Refused { .. },
            ) => {
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            }
            other => return other,
        }
    }
    pages.next().await
}

async fn renew(table: &Table, key: Key) -> Result<(), EditError> {
    let edit = Edit::renew_expiry();
    for pause_ms in RETRY_PAUSES_MS {
        match table.edit(&key, &edit).await {
            Ok(_) => return Ok(()),
            Err(
                error @ EditError::Write(
                    WriteError::UnknownTable { .. }
                    | WriteError::Forbidden { .. }
                    | WriteError::Closed,
                ),
            ) => return Err(error),
            Err(_) => tokio::time::sleep(Duration::from_millis(pause_ms)).await,
        }
    }
    table.edit(key, &edit).await.map(drop)
}
