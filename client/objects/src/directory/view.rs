//! Reads and changes the root of a directory, and keeps the map that it names.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quoit_protocol::change::KeyCondition;

use super::Directory;
use super::map::{Map, ROOT, Root, Work, map_key};
use crate::format::Stored;
use crate::table::{RACES_MAX, key_of};
use crate::{Error, Id};

/// A root with its map.
#[derive(Debug, Clone)]
pub(crate) struct View {
    pub(crate) root: Root,
    pub(crate) map: Arc<Map>,
    /// Time since the root was written, and the time of the reading, in milliseconds.
    pub(crate) age_ms: u64,
    pub(crate) now_ms: u64,
    pub(super) unchanged: KeyCondition,
}

/// The root and the map that a client has read last. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct ViewCache(Arc<Mutex<Option<View>>>);

impl ViewCache {
    fn lock(&self) -> MutexGuard<'_, Option<View>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl View {
    /// The ranges that need the entry of a key: its own, and the target of a copy.
    pub(crate) fn ranges_of(&self, key: &[u8]) -> impl Iterator<Item = Id> + use<> {
        let target = match &self.root.work {
            Some(Work::Copying(transfer)) if transfer.target.contains(key) => {
                Some(transfer.target.id)
            }
            _ => None,
        };
        [self.map.range_of(key).id].into_iter().chain(target)
    }
}

impl Directory {
    /// The view that was read last, which may be outdated.
    pub(crate) async fn known_view(&self) -> Result<View, Error> {
        let known = self.cache.lock().clone();
        match known {
            Some(view) => Ok(view),
            None => self.view().await,
        }
    }

    /// Reads the root, and its map if that is new.
    pub(crate) async fn view(&self) -> Result<View, Error> {
        let mut missing = None;
        for _ in 0..RACES_MAX {
            let held = self.entries.get(key_of(ROOT)).await?;
            let root: Root = held.decode()?.unwrap_or_default();
            let known = self
                .cache
                .lock()
                .as_ref()
                .filter(|it| it.root.map == root.map)
                .map(|it| Arc::clone(&it.map));
            let map = match known {
                Some(map) => Some(map),
                None if root.map == Id::default() => Some(Arc::default()),
                None if missing == Some(root.map) => return Err(Error::Missing(Map::NAME)),
                None => self.entries.get(map_key(root.map)).await?.decode()?.map(Arc::new),
            };
            // A map is deleted after the root has got the next one.
            missing = Some(root.map);
            if let Some(map) = map {
                let view = View {
                    root,
                    map,
                    age_ms: held.age_ms(),
                    now_ms: held.now_ms(),
                    unchanged: held.unchanged(),
                };
                *self.cache.lock() = Some(view.clone());
                return Ok(view);
            }
        }
        Err(Error::Contended)
    }

    /// Replaces the root if it is still that of `view`. Returns whether it was.
    pub(super) async fn replace_root(&self, view: &View, root: &Root) -> Result<bool, Error> {
        self.entries.set_if(key_of(ROOT), Some(root.encode()), view.unchanged.clone()).await
    }

    /// Lets a function change the root, and returns the root afterwards.
    pub(super) async fn update_root(&self, change: impl Fn(&mut Root)) -> Result<Root, Error> {
        for race in 0..RACES_MAX {
            let held = self.entries.get(key_of(ROOT)).await?;
            let before: Root = held.decode()?.unwrap_or_default();
            let mut root = before.clone();
            change(&mut root);
            if root == before
                || self.entries.set_if(key_of(ROOT), Some(root.encode()), held.unchanged()).await?
            {
                return Ok(root);
            }
            self.entries.back_off(race).await;
        }
        Err(Error::Contended)
    }
}
