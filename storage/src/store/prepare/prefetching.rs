//! Loading what a batch needs into the processor's cache, before the batch is prepared.
//!
//! Another thread has built the mutations, and the heads of their keys are scattered over many megabytes.

use std::hint::black_box;

use crate::prefetch;
use crate::store::{Change, Mutation, Writer};
use crate::version::{Content, Version};

impl Writer {
    /// Announces the next mutations, which are then prepared faster. Changes nothing.
    pub fn prefetch(&self, mutations: &[&Mutation]) {
        let keys = mutations.iter().map(|mutation| &mutation.key);
        black_box(keys.clone().fold(0, |all, key| all ^ key.table().0));
        let versions = mutations.iter().flat_map(|mutation| versions_of(mutation));
        prefetch::beginnings(versions.filter_map(|version| match &version.content {
            Content::Value { bytes, .. } => Some(&bytes[..]),
            Content::OutOfLine { .. } | Content::Tombstone => None,
        }));
        self.heads.prefetch(keys);
    }
}

/// The versions that a mutation brings.
fn versions_of(mutation: &Mutation) -> &[Version] {
    match &mutation.change {
        Change::Write { version, .. } => std::slice::from_ref(version),
        Change::Merge { set, .. } => set.versions(),
        Change::Collect
        | Change::Drop
        | Change::DropDamaged
        | Change::Relabel
        | Change::KeepValues
        | Change::DropValue(_) => &[],
    }
}
