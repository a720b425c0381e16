//! The directory of an ordered table (`internals/ordered-tables.md`): one **entry** for each live key, in **ranges** that are partitions.
//!
//! Invariant 48: each live key has an entry in the range that the present map gives it. Surplus entries are harmless.
//!
//! - A **creator** reads the key, writes its entry, and writes the key only if it is unchanged.
//! - A **deleter** reads the entry, deletes the key, and deletes the entry only if it is unchanged.
//!
//! So a deletion fences the creators that have read the key before it. A later creator changes the entry, which therefore stays.
//!
//! | file | job |
//! |---|---|
//! | this one | creations and deletions |
//! | `map` | the root and the map, and their keys |
//! | `view` | reads and changes the root |
//! | `scan` | reads entries and values in order |
//! | `copying` | splits and merges ranges |
//! | `tidying` | removes surplus entries, and writes lost ones again |
//! | `closing` | makes sure that a table is empty, and stays so |

mod closing;
mod copying;
pub(crate) mod folders;
pub(crate) mod map;
mod scan;
mod tidying;
mod view;

use std::sync::Arc;

use bytes::Bytes;
use quoit_protocol::change::{ChangeId, Changed, KeyAction, KeyCondition, may_create};
use quoit_protocol::{Got, Key};
use quoit_ring::{Companion, HybridTime, TableId};

use self::map::{CREATED, Door, entry_key, note_key};
pub use self::scan::Cursor;
pub use self::view::ViewCache;
use crate::table::{Held, RACES_MAX, Table, in_batches, key_of};
use crate::{Answered, Cluster, Error, Id, Tuning};

/// Maximum length of a key in an ordered table or a bucket, in bytes.
pub const KEY_BYTES_MAX: usize = 1_024;

/// An ordered table with its directory.
#[derive(Debug, Clone)]
pub struct Directory {
    /// The ordered table itself.
    pub(crate) keys: Table,
    pub(crate) entries: Table,
    pub(crate) tuning: Tuning,
    cache: ViewCache,
}

/// The entry of a key, as a deleter has read it.
pub(crate) struct Entry {
    range: Id,
    key: Bytes,
    held: Held,
}

/// The answer to a change of a key.
type Outcome = Answered<Box<Changed>>;

impl Directory {
    /// The directory of a table. All handles of a client for this table should share one `cache`.
    pub fn new(
        cluster: Arc<dyn Cluster>,
        table: TableId,
        tuning: Tuning,
        cache: ViewCache,
    ) -> Self {
        let keys = Table { cluster, id: table };
        Self { entries: keys.companion(Companion::Directory), keys, tuning, cache }
    }

    /// Changes a key as in any `register` table, and keeps its entry right. `repeats` is the id of an earlier call whose outcome is
    /// unknown.
    ///
    /// # Errors
    /// A false condition is no error: the answer says so.
    pub async fn change(
        &self,
        key: Key,
        condition: KeyCondition,
        action: KeyAction,
        repeats: Option<ChangeId>,
    ) -> Result<Outcome, Error> {
        if !key.sort.is_empty() {
            return Err(Error::Invalid(
                "the keys of an ordered table have no sort key: put both parts into the key"
                    .to_owned(),
            ));
        }
        let key = key.partition;
        check_key(&key)?;
        if action == KeyAction::Delete {
            return self.delete(&key, condition, repeats).await;
        }
        if !may_create(&condition, &action) {
            return self.send(&key, condition, action, repeats).await;
        }
        if let KeyCondition::Context(context) = &condition
            && !context.is_empty()
        {
            // The caller has read the key already. A change has an id only after its entry was written.
            if repeats.is_none() {
                self.enter(&key).await?;
            }
            return self.send(&key, condition, action, repeats).await;
        }
        self.create(&key, &condition, &action, repeats).await
    }

    /// Makes a change without a condition, or one for an absent key. A repetition keeps its id in all steps, because it may be repeated too.
    async fn create(
        &self,
        key: &Bytes,
        condition: &KeyCondition,
        action: &KeyAction,
        repeats: Option<ChangeId>,
    ) -> Result<Outcome, Error> {
        let is_unconditional = *condition == KeyCondition::Any;
        for race in 0..RACES_MAX {
            // A key that has a value has its entry too, so an overwrite takes a single request. A repetition reads first:
            // once the nodes have refused its id, they never make the change.
            let mut found = match is_unconditional && repeats.is_none() {
                true => self.send(key, KeyCondition::Present, action.clone(), None).await?,
                false => self.read(key).await?,
            };
            if repeats.is_some() && found.answer.value.is_some() {
                // The nodes recognise the earlier change by its id. With a false condition, they only say whether it was made.
                let never = || KeyCondition::Value(Id::draw(&*self.keys.cluster).tagged(0));
                let condition = if is_unconditional { KeyCondition::Present } else { never() };
                found = self.send(key, condition, action.clone(), repeats).await?;
            }
            if found.answer.is_done || found.answer.value.is_some() {
                return Ok(found);
            }
            self.enter(key).await?;
            let unchanged = KeyCondition::Context(found.answer.context);
            let written = self.send(key, unchanged, action.clone(), repeats).await?;
            if written.answer.is_done {
                return Ok(written);
            }
            self.keys.back_off(race).await;
        }
        Err(Error::Contended)
    }

    async fn delete(
        &self,
        key: &Bytes,
        condition: KeyCondition,
        repeats: Option<ChangeId>,
    ) -> Result<Outcome, Error> {
        if repeats.is_some() {
            // The entry must be read before the key is deleted, but the earlier call may have deleted it already. So the worker removes
            // the entry.
            return self.send(key, condition, KeyAction::Delete, repeats).await;
        }
        let entry = self.entry(key).await?;
        let deleted = self.send(key, condition, KeyAction::Delete, None).await?;
        if deleted.answer.is_done {
            self.remove(entry).await;
        }
        Ok(deleted)
    }

    /// Makes the change that others see.
    pub(crate) async fn send(
        &self,
        key: &Bytes,
        condition: KeyCondition,
        action: KeyAction,
        repeats: Option<ChangeId>,
    ) -> Result<Outcome, Error> {
        let sent = self.keys.send_change(key_of(key.clone()), condition, action, repeats);
        sent.await.map_err(Error::of_last_step)
    }

    /// Reads a key, and returns what it holds as the answer to a change whose condition is false.
    async fn read(&self, key: &Bytes) -> Result<Outcome, Error> {
        let Answered { answer: Held(got), service } =
            self.keys.get_at(key_of(key.clone()), None).await?;
        let Got { time, mut siblings, context, answered, .. } = got;
        let (value, dot) = (siblings.pop(), (0, HybridTime::ZERO));
        let changed = Changed { time, is_done: false, value, context, dot, acknowledged: answered };
        Ok(Answered { answer: Box::new(changed), service })
    }

    /// Writes the entry of a key. Call this after reading the key, and write the key only if it is unchanged.
    pub(crate) async fn enter(&self, key: &Bytes) -> Result<(), Error> {
        let (mut view, mut written) = (self.known_view().await?, Vec::new());
        for race in 0..RACES_MAX {
            let missing = Vec::from_iter(view.ranges_of(key).filter(|it| !written.contains(it)));
            let write =
                |range| self.entries.set(entry_key(range, key), Some(Bytes::from_static(CREATED)));
            in_batches(missing.clone(), write).await?;
            written.extend(missing);
            // A copy that begins after this reading finds the entry. So does the deletion of a bucket.
            view = self.view().await?;
            match view.root.door {
                Door::Open if view.ranges_of(key).all(|range| written.contains(&range)) => {
                    self.note_now_and_then(view.map.range_of(key).id).await;
                    return Ok(());
                }
                Door::Open => {}
                Door::Closing(mark) if view.age_ms >= self.tuning.closing_ms() => {
                    self.reopen(mark).await?
                }
                Door::Closing(_) => self.keys.back_off(race).await,
                Door::Closed => return Err(Error::Dropped),
            }
        }
        Err(Error::Contended)
    }

    /// Reads the entry of a key. Call this before deleting the key, and pass the entry to [`Self::remove`] afterwards.
    pub(crate) async fn entry(&self, key: &Bytes) -> Result<Entry, Error> {
        let range = self.known_view().await?.map.range_of(key).id;
        let held = self.entries.get(entry_key(range, key)).await?;
        // A client that only deletes would otherwise never learn of a new map.
        let present =
            if held.is_absent() { self.view().await?.map.range_of(key).id } else { range };
        let held =
            if present == range { held } else { self.entries.get(entry_key(present, key)).await? };
        Ok(Entry { range: present, key: key.clone(), held })
    }

    /// Deletes the entry of a key that was deleted, unless a creator has written the entry again. After a failure, the worker does it.
    pub(crate) async fn remove(&self, Entry { range, key, held }: Entry) {
        if !held.is_absent() {
            let _ = self.entries.set_if(entry_key(range, &key), None, held.unchanged()).await;
            self.note_now_and_then(range).await;
        }
    }

    /// Asks the worker to look at the size of a range, in one of many calls. A lost note only delays that.
    async fn note_now_and_then(&self, range: Id) {
        if self.keys.cluster.random().is_multiple_of(self.tuning.note_every.into()) {
            let _ = self.entries.set(note_key(range), Some(Bytes::new())).await;
        }
    }
}

/// Checks the length of a key.
pub(crate) fn check_key(key: &[u8]) -> Result<(), Error> {
    match key.len() {
        1..=KEY_BYTES_MAX => Ok(()),
        bytes => Err(Error::Invalid(format!(
            "the key has {bytes} bytes; it may have 1 to {KEY_BYTES_MAX}"
        ))),
    }
}
