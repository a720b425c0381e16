//! The requests that the protocols make, with typed answers. `quoit-volumes` uses them too.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, try_join_all};
use quoit_protocol::change::{ChangeId, ChangeKey, Changed, KeyAction, KeyCondition};
use quoit_protocol::{
    AskRecord, Backoff, ClientResponse, Expiry, Export, ExportKeys, Get, GetPart, Got, Head, Key,
    KeyPage, Page, Scan, ScanDescending, ScanFolders, Seen, Sibling, Write,
};
use quoit_ring::{ClusterRecord, Companion, Level, TableId, VnodeIndex};
use quoit_session::{Answer, Request};

use crate::format::Stored;
use crate::{Answered, Cluster, Cursor, Error, Failed};

/// Maximum number of rows that one request asks for. Nodes return no more.
pub const PAGE_ROWS: u32 = 1_000;
/// Maximum number of small requests that one operation has in flight.
pub(crate) const BATCH: usize = 32;
/// Maximum number of attempts of a conditional write that others overtake.
pub const RACES_MAX: u32 = 16;
/// The longest pauses after lost races.
const PAUSES: Backoff = Backoff::new(2, 128);

/// A request that is under way.
pub type Pending<T, E = Error> = BoxFuture<'static, Result<T, E>>;

/// One table of a cluster.
#[derive(Debug, Clone)]
pub struct Table {
    /// The cluster.
    pub cluster: Arc<dyn Cluster>,
    /// The table, which may be a companion.
    pub id: TableId,
}

/// What a key holds.
#[derive(Debug)]
pub struct Held(pub(crate) Got);

impl Held {
    pub(crate) fn sibling(&self) -> Option<&Sibling> {
        self.0.siblings.first()
    }

    /// The value, unless the key is absent.
    pub fn value(&self) -> Option<Bytes> {
        self.sibling().map(|it| it.value.clone())
    }

    pub(crate) fn is_absent(&self) -> bool {
        self.0.siblings.is_empty()
    }

    /// The decoded value, unless the key is absent.
    pub fn decode<T: Stored>(&self) -> Result<Option<T>, Error> {
        self.sibling().map(|it| T::decode(&it.value)).transpose()
    }

    /// The condition that the key has not changed. For an absent key, it is false once traces of a write could have been
    /// garbage-collected.
    pub fn unchanged(&self) -> KeyCondition {
        KeyCondition::Context(self.0.context.clone())
    }

    /// The time of the reading, in milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.0.time.wall().0
    }

    /// Time since the value was written, in milliseconds.
    pub fn age_ms(&self) -> u64 {
        self.sibling().map_or(0, |it| self.now_ms().saturating_sub(it.written.wall().0))
    }
}

/// A key without a sort key.
pub fn key_of(partition: impl Into<Bytes>) -> Key {
    Key { partition: partition.into(), sort: Bytes::new() }
}

/// Waits for a future of each item, [`BATCH`] at a time. Stops at the first error.
pub async fn in_batches<'a, I, T>(
    items: impl IntoIterator<Item = I>,
    begin: impl Fn(I) -> BoxFuture<'a, Result<T, Error>>,
) -> Result<Vec<T>, Error> {
    let (mut items, mut results) = (items.into_iter(), Vec::new());
    loop {
        let batch = Vec::from_iter(items.by_ref().take(BATCH).map(&begin));
        if batch.is_empty() {
            return Ok(results);
        }
        results.extend(try_join_all(batch).await?);
    }
}

impl Table {
    /// The newest cluster record that the client knows after it has asked a node.
    pub async fn record(&self) -> Result<Arc<ClusterRecord>, Error> {
        match self.cluster.perform(Request::new(AskRecord::default()), None).await?.answer {
            Answer::Record(record) => Ok(record),
            other => unreachable!("a request for the record has ended with {other:?}"),
        }
    }

    /// A companion of this table.
    pub fn companion(&self, companion: Companion) -> Self {
        Self { cluster: Arc::clone(&self.cluster), id: companion.of(self.id) }
    }

    /// Waits for a random time that grows with the number of lost races.
    pub async fn back_off(&self, races: u32) {
        let most_ms = PAUSES.clone().nth(races as usize).map_or(1, |it| it.as_millis() as u64);
        self.cluster.sleep(self.cluster.random() as u64 % most_ms).await;
    }

    /// Reads a key at the table's level.
    pub fn get(&self, key: Key) -> Pending<Held> {
        self.get_at(key, None).map(|result| result.map(|it| it.answer)).boxed()
    }

    /// Reads a key at a level.
    pub fn get_at(&self, key: Key, level: Option<Level>) -> Pending<Answered<Held>> {
        let get = Get { head: Head::of(self.id), key, at_least: Seen::default() };
        let asked = self.cluster.perform(Request::new(get), level);
        Box::pin(async move {
            match asked.await? {
                Answered { answer: Answer::Got(got), service } => {
                    Ok(Answered { answer: Held(got), service })
                }
                other => unreachable!("a get is answered with {other:?}"),
            }
        })
    }

    /// Reads some bytes of a value at a level; `None` if the key is absent, or its value is too short.
    pub fn get_part(
        &self,
        key: Key,
        bytes: Range<usize>,
        level: Option<Level>,
    ) -> Pending<Option<Bytes>> {
        let get = Get { head: Head::of(self.id), key, at_least: Seen::default() };
        let part = Box::new(GetPart { get, bytes: bytes.clone() });
        let asked = self.cluster.perform(Request::new(part), level);
        Box::pin(async move {
            let Answer::Got(got) = asked.await?.answer else {
                unreachable!("the session has checked the kind")
            };
            // A node may send the whole value. A slice would keep all of it in memory.
            Ok(Held(got).value().and_then(|value| match value.len() == bytes.len() {
                true => Some(value),
                false => value.get(bytes).map(Bytes::copy_from_slice),
            }))
        })
    }

    /// Sends a change, which may repeat one with an unknown outcome.
    pub fn send_change(
        &self,
        key: Key,
        condition: KeyCondition,
        action: KeyAction,
        repeats: Option<ChangeId>,
    ) -> Pending<Answered<Box<Changed>>, Failed> {
        let mut change = ChangeKey::new(self.id, key, condition, action, repeats);
        change.is_listed = true;
        let asked = self.cluster.perform(Request::new(change), None);
        Box::pin(async move {
            match asked.await? {
                Answered { answer: Answer::Changed(answer), service } => {
                    Ok(Answered { answer, service })
                }
                other => unreachable!("a change is answered with {other:?}"),
            }
        })
    }

    /// Writes a value, or deletes the key with `None`, if a condition is true. Returns whether it was.
    pub fn set_if(&self, key: Key, value: Option<Bytes>, condition: KeyCondition) -> Pending<bool> {
        let asked =
            self.send_change(key, condition, value.map_or(KeyAction::Delete, KeyAction::put), None);
        Box::pin(async move { Ok(asked.await?.answer.is_done) })
    }

    /// Writes or deletes a key of a `register` table. Unlike a plain write, a change is repeated if its node is silent.
    pub(crate) fn set(&self, key: Key, value: Option<Bytes>) -> Pending<()> {
        self.set_if(key, value, KeyCondition::Any).map(|result| result.map(drop)).boxed()
    }

    /// Writes or deletes a key of a `latest` table at a quorum.
    pub fn write(&self, key: Key, value: Option<Bytes>) -> Pending<()> {
        self.send_write(key, value, true)
    }

    /// Like [`Table::write`], but does not wait until a replica that is away comes back.
    pub(crate) fn write_once(&self, key: Key, value: Option<Bytes>) -> Pending<()> {
        self.send_write(key, value, false)
    }

    fn send_write(&self, key: Key, value: Option<Bytes>, is_idempotent: bool) -> Pending<()> {
        let write =
            Write::new(self.id, key, value, Bytes::new(), Expiry::TableDefault, is_idempotent);
        let asked = self.cluster.perform(Request::new(write), Some(Level::Quorum));
        Box::pin(async move { Ok(asked.await.map(drop)?) })
    }

    /// Reads the next rows of a partition, and moves the cursor past them. The page may be empty although the range goes on.
    pub(crate) async fn page(
        &self,
        partition: &Bytes,
        cursor: &mut Cursor,
        limit: u32,
    ) -> Result<Page, Error> {
        let (from, to) = (cursor.from.clone(), cursor.to.clone());
        let scan = Scan { head: Head::of(self.id), partition: partition.clone(), from, to, limit };
        let request = match cursor.is_descending {
            true => Request::new(ScanDescending(scan)),
            false => Request::new(scan),
        };
        let page = match self.cluster.perform(request, None).await?.answer {
            Answer::Page(page) => page,
            other => unreachable!("a scan is answered with {other:?}"),
        };
        match &page.after {
            Some(after) => cursor.pass(&after.sort),
            None => cursor.finish(),
        }
        Ok(page)
    }

    /// Reads a sample of the folders in a range of a partition: see [`ScanFolders`].
    pub(crate) async fn folders(
        &self,
        partition: Bytes,
        Cursor { from, to, .. }: Cursor,
        limit: u32,
        folders: (usize, Bytes),
    ) -> Result<Page, Error> {
        let scan = Scan { head: Head::of(self.id), partition, from, to, limit };
        match self
            .cluster
            .perform(Request::new(Box::new(ScanFolders { scan, folders })), None)
            .await?
            .answer
        {
            Answer::Page(page) => Ok(page),
            other => unreachable!("a scan is answered with {other:?}"),
        }
    }

    /// Reads up to `limit` keys of a virtual node that follow `after`. The keys of a partition are adjacent.
    pub async fn some_keys(
        &self,
        vnode: VnodeIndex,
        after: Option<Key>,
        limit: u32,
    ) -> Result<KeyPage, Error> {
        let export = Export { head: Head { vnode, ..Head::of(self.id) }, after, limit };
        match self
            .cluster
            .perform(Request::new(ExportKeys(export)), Some(Level::Quorum))
            .await?
            .answer
        {
            Answer::Other(ClientResponse::KeyPage(page)) => Ok(page),
            other => unreachable!("a page of keys is answered with {other:?}"),
        }
    }
}
