//! Masks, from the moment at which readers see them until the list has them durably.
//!
//! A mask changes the view at once: its files lose the ranges, and its memtables are replaced by copies without the entries.
//! The next commit saves the mask, and deletes the files that no longer count for any key.
//!
//! A flush or a compaction that has begun before a mask still writes masked entries. So it **watches** for masks, and its new
//! files lose the same ranges. No mask is applied to the result of one that has begun later: it may have later inserts.

use std::sync::{Arc, Mutex, Weak};

use quoit_storage::engine::{Mask, Sequence};
use quoit_storage::file_list::{FamilyId, FileList, Piece, outside};

use super::Tables;
use super::budget::lock;
use super::commit::Memtables;
use super::files::{Files, NewFiles};
use super::view::Outdated;

/// The unsaved masks, and the watches. Locked while the view gets other files, and never during input or output.
#[derive(Default)]
pub(super) struct Masks(Mutex<State>);

#[derive(Default)]
struct State {
    /// The oldest first.
    unsaved: Vec<(Mask, Sequence)>,
    watches: Vec<Weak<Mutex<Vec<Mask>>>>,
}

/// The masks since the beginning of a flush or a compaction.
pub(super) struct Watch(Arc<Mutex<Vec<Mask>>>);

impl Masks {
    /// Calls `begin`, which takes the inputs of a flush or a compaction from the view, and watches for all later masks.
    pub(super) fn watch<T>(&self, begin: impl FnOnce() -> T) -> (T, Watch) {
        let (mut state, watch) = (lock(&self.0), Arc::default());
        state.watches.retain(|watch| watch.strong_count() > 0);
        state.watches.push(Arc::downgrade(&watch));
        (begin(), Watch(watch))
    }

    pub(super) fn are_saved(&self) -> bool {
        lock(&self.0).unsaved.is_empty()
    }

    /// Applies the unsaved masks to a list, and then an edit. Returns the number of these masks.
    pub(super) fn edit(&self, list: &mut FileList, edit: impl FnOnce(&mut FileList)) -> usize {
        let state = lock(&self.0);
        state.apply(list);
        edit(list);
        state.unsaved.len()
    }
}

impl State {
    fn apply(&self, list: &mut FileList) {
        self.unsaved.iter().for_each(|(mask, sequence)| list.mask(mask, *sequence));
    }

    /// Some files without what the unsaved masks remove.
    fn masked(&self, files: Arc<Files>) -> Arc<Files> {
        if self.unsaved.is_empty() {
            return files;
        }
        let mut list = files.list.clone();
        self.apply(&mut list);
        Arc::new(files.followed_by(list, NewFiles::default()))
    }
}

impl Watch {
    /// The parts of a family's new pieces that no mask has removed so far. Call this in the edit of their commit.
    pub(super) fn unmasked(&self, id: FamilyId, pieces: Vec<Piece>) -> Vec<Piece> {
        let masks = lock(&self.0);
        let own = masks.iter().filter(|mask| FamilyId::Table(mask.table) == id);
        own.fold(pieces, |pieces, mask| outside(&pieces, &mask.ranges))
    }
}

impl Tables {
    /// Does the work of [`Engine::mask`](quoit_storage::engine::Engine::mask).
    pub(super) fn apply_masks(&self, mut masks: Vec<Mask>, sequence: Sequence) {
        let _writer = self.writer();
        let files = self.views.files();
        masks.retain(|mask| files.list.is_separate(mask.table));
        // During a replay, files with later records have the mask already.
        if masks.is_empty() || sequence <= self.opened_at {
            return;
        }
        let mut state = lock(&self.masks.0);
        for watch in state.watches.iter().filter_map(Weak::upgrade) {
            lock(&watch).extend_from_slice(&masks);
        }
        state.unsaved.extend(masks.iter().map(|mask| (mask.clone(), sequence)));
        // Before: a row may be older than a masked entry of a memtable. After: gets have kept rows from the view before.
        self.rows.clear();
        self.views.mask(state.masked(self.views.files()), &masks);
        self.rows.clear();
    }

    /// Shows readers the files of a commit that has saved the first `saved` masks.
    pub(super) fn show_commit(
        &self,
        durable: Arc<Files>,
        saved: usize,
        memtables: Memtables,
    ) -> Outdated {
        let mut state = lock(&self.masks.0);
        state.unsaved.drain(..saved);
        self.views.replace(state.masked(durable), memtables)
    }
}
