//! Keeps the parts of a mirror from writing one key at the same time, so that an older item never replaces a newer one. No I/O.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};

use quoit_items::Item;
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct Claims {
    /// The keys that are being written.
    held: RefCell<HashSet<Item>>,
    /// For each segment of the copy that is reading a page: the keys that were claimed since the read began.
    overtaken: RefCell<BTreeMap<usize, HashSet<Item>>>,
    released: Notify,
}

/// The exclusive right to write some keys.
pub(crate) struct Claim<'a> {
    claims: &'a Claims,
    keys: Vec<Item>,
}

impl Claims {
    /// Claims keys whose items the caller reads afterwards. Pages that the copy is reading may have older items for them.
    pub(crate) async fn for_refresh(&self, keys: Vec<Item>) -> Claim<'_> {
        let claim = self.claim(keys).await;
        for overtaken in self.overtaken.borrow_mut().values_mut() {
            overtaken.extend(claim.keys.iter().cloned());
        }
        claim
    }

    /// Call this before a segment of the copy reads a page.
    pub(crate) fn begin_page(&self, segment: usize) {
        self.overtaken.borrow_mut().insert(segment, HashSet::new());
    }

    /// Claims the keys of a segment's page. Also returns the keys that were refreshed since its read began, which the page must leave out.
    pub(crate) async fn for_page(
        &self,
        segment: usize,
        keys: Vec<Item>,
    ) -> (Claim<'_>, HashSet<Item>) {
        let claim = self.claim(keys).await;
        (claim, self.overtaken.borrow_mut().remove(&segment).expect("the page has begun"))
    }

    /// Returns at a moment at which no write is under way.
    pub(crate) async fn idle(&self) {
        while !self.held.borrow().is_empty() {
            self.released.notified().await;
        }
    }

    /// Takes all keys at once, so two callers never wait for each other.
    async fn claim(&self, keys: Vec<Item>) -> Claim<'_> {
        while keys.iter().any(|key| self.held.borrow().contains(key)) {
            self.released.notified().await;
        }
        self.held.borrow_mut().extend(keys.iter().cloned());
        Claim { claims: self, keys }
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let mut held = self.claims.held.borrow_mut();
        for key in &self.keys {
            held.remove(key);
        }
        self.claims.released.notify_waiters();
    }
}
