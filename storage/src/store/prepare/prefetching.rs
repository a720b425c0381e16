//! Loading what a batch needs into the processor's cache, before the batch is prepared.
//!
//! Another thread has built the mutations, and the heads of their keys are scattered over many megabytes. Preparing one
//! mutation after the other would wait for each of these lines of memory in turn. A loop that does nothing but read them
//! waits for many at once.

use std::hint::black_box;

use crate::store::{Change, Mutation, Writer};
use crate::version::{Content, Version};

/// Size of a line of the processor's cache.
const CACHE_LINE_BYTES: usize = 64;
/// Number of bytes that are loaded of each value. The processor loads the rest of a longer value ahead by itself.
const VALUE_BYTES_MAX: usize = 1 << 10;

impl Writer {
    /// Announces the next mutations, which are then prepared faster. Changes nothing.
    pub fn prefetch(&self, mutations: &[&Mutation]) {
        let keys = mutations.iter().map(|mutation| &mutation.key);
        black_box(keys.clone().fold(0, |all, key| all ^ key.table().0));
        for version in mutations.iter().flat_map(|mutation| versions_of(mutation)) {
            if let Content::Value { bytes, .. } = &version.content {
                let lines = bytes[..bytes.len().min(VALUE_BYTES_MAX)].chunks(CACHE_LINE_BYTES);
                black_box(lines.fold(0, |all, line| all ^ line[0]));
            }
        }
        self.heads.prefetch(keys);
    }
}

/// The versions that a mutation brings.
fn versions_of(mutation: &Mutation) -> &[Version] {
    match &mutation.change {
        Change::Write { version, .. } => std::slice::from_ref(version),
        Change::Merge { set, .. } => set.versions(),
        Change::Collect | Change::Drop | Change::KeepValues | Change::DropValue(_) => &[],
    }
}
