//! A client of the bucket or the ordered table, and how it records what it is told.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use quoit_objects::{Cluster, Directory, Error, Tuning};

use crate::invariants::lines::{Held, NEVER_US, Step};
use crate::invariants::objects::{History, ObjectChecks, Source};
use crate::plan::objects::KEYS;
use crate::world::tasks::Link;

/// What all clients of one table have seen and done.
#[derive(Default)]
pub(super) struct Observations {
    pub(super) history: RefCell<History>,
    /// The bytes of each object, by the number of its write.
    pub(super) contents: RefCell<BTreeMap<u32, Bytes>>,
    pub(super) counts: RefCell<BTreeMap<&'static str, u64>>,
    /// Whether a client was told that the bucket is empty for ever.
    pub(super) is_closed: Cell<bool>,
}

pub(super) struct User {
    pub(super) link: Arc<Link>,
    pub(super) table: quoit_ring::Table,
    pub(super) directory: Directory,
    pub(super) tuning: Tuning,
    /// Whether no grace period ends early.
    pub(super) is_time_steady: bool,
    pub(super) observations: Rc<Observations>,
}

/// A write that has begun. Unless it ends, its outcome is unknown: its client may die.
pub(super) struct Writing<'a> {
    user: &'a User,
    key: usize,
    /// `None` once the write is certainly not done.
    step: Option<Step>,
}

impl User {
    pub(super) fn now_us(&self) -> u64 {
        self.link.now_us()
    }

    pub(super) async fn sleep(&self, ms: u64) {
        self.link.sleep(ms).await;
    }

    pub(super) fn log(&self, line: String) {
        self.link.log(line);
    }

    pub(super) fn count(&self, what: &'static str) {
        *self.observations.counts.borrow_mut().entry(what).or_default() += 1;
    }

    pub(super) fn checks(&self) -> RefMut<'_, ObjectChecks> {
        RefMut::map(self.observations.history.borrow_mut(), |it| &mut it.checks)
    }

    /// `before` is what the key must hold, if the write has a condition.
    pub(super) fn begin_write(
        &self,
        key: usize,
        id: u32,
        before: Option<Held>,
        after: Held,
    ) -> Writing<'_> {
        let step = Step {
            operation: Some(id),
            began_us: self.now_us(),
            ended_us: NEVER_US,
            before,
            after: Some(after),
        };
        Writing { user: self, key, step: Some(step) }
    }

    /// Records a reading that ends now.
    pub(super) fn note_reading(
        &self,
        key: usize,
        (id, began_us): (u32, u64),
        held: Held,
        source: Source,
    ) {
        self.note(
            key,
            source,
            Step {
                operation: Some(id),
                began_us,
                ended_us: self.now_us(),
                before: Some(held),
                after: None,
            },
        );
    }

    /// Records a listing that ends now. Each of its names is a key with its value, or a common prefix.
    pub(super) fn note_listing(
        &self,
        reading: (u32, u64),
        listed: &[(String, Option<u32>)],
        is_last: bool,
    ) {
        let source = if is_last { Source::LastListing } else { Source::Listing };
        for (key, name) in KEYS.iter().enumerate() {
            match listed.iter().find(|(other, value)| {
                other == name || (value.is_none() && name.starts_with(other))
            }) {
                Some((_, Some(value))) => {
                    self.note_reading(key, reading, Held::Value(*value), source)
                }
                Some((_, None)) => {}
                None => self.note_reading(key, reading, Held::Nothing, source),
            }
        }
    }

    fn note(&self, key: usize, source: Source, step: Step) {
        self.observations.history.borrow_mut().steps.entry(key).or_default().push((source, step));
    }
}

impl Writing<'_> {
    /// `outcome` says whether the write has changed the key.
    pub(super) fn end(mut self, outcome: Result<bool, &Error>) {
        match outcome {
            Ok(true) => self.step.iter_mut().for_each(|step| step.ended_us = self.user.now_us()),
            Err(error) if error.is_unknown() => {}
            Ok(false) | Err(_) => self.step = None,
        }
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.step.into_iter().for_each(|step| self.user.note(self.key, Source::Key, step));
    }
}
