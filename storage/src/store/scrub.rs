//! The scrub: reads and verifies everything in steps of limited size. Finds damage before a client does, data that a
//! cleanup has missed, out-of-line values without a set, and wrong derived entries. It also counts the rows of large partitions.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use quoit_ring::{Placement, TableId, VnodeIndex};

use super::derived::{lacks_entries, seems_surplus};
use super::partitions::Count;
use super::reader::whole_bytes;
use super::scan::{delta_of, first_readable_leaf, scan_range};
use super::{Reader, Unwanted, Writer, compare::Unknown, lock};
use crate::codec;
use crate::digest::{LEAVES, first_token, leaf_of};
use crate::engine::Scope;
use crate::layout::{StoredKey, end_of_keys, leaf_range, token_of};
use crate::stored::Stored;
use crate::version::Dot;

/// Where a step begins, and its limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScrubStep {
    /// The first key; empty for the beginning.
    pub from: Bytes,
    /// Maximum number of entries.
    pub entries_max: usize,
    /// Approximate maximum number of bytes.
    pub bytes_max: usize,
    /// Data that is not verified, but reported for a cleanup.
    pub unwanted: Unwanted,
    /// The tables whose keys are reported.
    pub listed: BTreeSet<TableId>,
}

/// The result of a step.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Scrubbed {
    /// Where the next step begins; `None` at the end.
    pub until: Option<Bytes>,
    /// Number of entries that were read.
    pub entries: u64,
    /// Size of these entries.
    pub bytes: u64,
    /// Keys that are marked as incomplete, or whose set or out-of-line values are damaged.
    pub damaged: Vec<StoredKey>,
    /// Leaves of the digests where damage hides keys.
    pub hidden: Option<Range<usize>>,
    /// Dropped tables that still have entries.
    pub dropped: BTreeSet<TableId>,
    /// Virtual nodes of [`Unwanted::vnodes`] that still have entries.
    pub foreign: BTreeSet<VnodeIndex>,
    /// The keys of [`ScrubStep::listed`].
    pub listed: Vec<StoredKey>,
    /// Out-of-line values to which no set refers: the key and the dot of each.
    pub strays: Vec<(StoredKey, Dot)>,
    /// Keys that seem to lack derived entries, and derived entries that seem surplus. Pass each to [`Writer::rederive`].
    pub misderived: Vec<StoredKey>,
    /// Approximate size of the whole store.
    pub total_bytes: u64,
    /// Whether the findings may come from errors that are no damage. Repeat such a step.
    pub is_disturbed: bool,
}

impl Reader {
    /// Reads and verifies the next entries.
    pub fn scrub(&self, step: &ScrubStep) -> Scrubbed {
        let errors_before = lock(&self.shared.read_errors).count;
        let size = self.engine.size();
        let total_bytes = size.disk_bytes + self.engine.memory_bytes();
        let mut found = Scrubbed { total_bytes, ..Scrubbed::default() };
        let (mut last, mut failed) = (step.from.clone(), false);
        let (mut sets, mut values, mut derived) = (Vec::new(), Vec::new(), Vec::new());
        // The scan does not see the size of values in blob files, which are read after it.
        let mut announced = 0;
        let vnodes = self.vnodes.get().count();
        self.engine.scan(&step.from, None, &mut |entry| {
            let Ok((bytes, sealed)) = entry.map_err(|error| self.note_damage(&error)) else {
                failed = true;
                return false;
            };
            let step_bytes = (found.bytes as usize).max(announced);
            if found.entries as usize >= step.entries_max || step_bytes >= step.bytes_max {
                found.until = Some(bytes);
                return false;
            }
            found.entries += 1;
            found.bytes += (bytes.len() + sealed.len()) as u64;
            last.clone_from(&bytes);
            let Ok(key) = StoredKey::from_bytes(bytes) else { return true };
            if let Some(table) = step.unwanted.dropped_table_of(&key) {
                found.dropped.insert(table);
            } else if let Some(vnode) = step.unwanted.vnode_of(&key, vnodes) {
                found.foreign.insert(vnode);
            } else if key.is_derived() {
                derived.push((key, sealed));
            } else if key.is_out_of_line() {
                values.push(key);
            } else {
                found.listed.extend(step.listed.contains(&key.table()).then(|| key.clone()));
                match Stored::open(key.bytes(), &sealed) {
                    Ok(stored) if !stored.standing.incomplete => {
                        announced += whole_bytes(&stored.set);
                        sets.push((key, stored));
                    }
                    Ok(_) | Err(_) => found.damaged.push(key),
                }
            }
            true
        });
        let count = self.count_partitions(&step.from, &sets);
        sets.into_iter().for_each(|(key, stored)| self.scrub_set(key, stored, &mut found));
        derived.retain(|(at, value)| seems_surplus(&*self.engine, at, value));
        found.misderived.extend(derived.into_iter().map(|(at, _)| at));
        values.retain(|at| self.seems_stray(at));
        found.strays = values.iter().filter_map(StoredKey::owner).collect();
        if failed {
            // The damage begins after the last readable key. Which keys it covers is unknown, so report whole leaves.
            let first = leaf_of(token_of(&last));
            let end = first_readable_leaf(&*self.engine, Scope::All, first + 1);
            found.hidden = Some(first..end);
            // Only the key with which the step begins is known.
            let hidden = StoredKey::from_bytes(last).ok().filter(|_| found.entries == 0);
            found.damaged.extend(hidden.filter(|it| !it.is_derived() && !it.is_out_of_line()));
            found.until = (end < LEAVES).then(|| leaf_range(end).0);
        }
        lock(&self.shared.partitions).on_scrubbed(count, found.until.as_ref());
        found.is_disturbed = (failed || !found.damaged.is_empty())
            && lock(&self.shared.read_errors).count > errors_before;
        found
    }

    /// Adds the sets of a step to the sizes of their partitions.
    fn count_partitions(&self, from: &Bytes, sets: &[(StoredKey, Stored)]) -> Count {
        let mut count = lock(&self.shared.partitions).resume(from);
        for (key, stored) in sets.iter().filter(|(key, _)| key.has_sort_key()) {
            if let Ok(set) = codec::decode(&stored.set) {
                count.add(key, &delta_of(key, stored.standing, &set));
            }
        }
        count
    }

    /// Verifies what belongs to an intact set: its derived entries and its out-of-line values.
    fn scrub_set(&self, key: StoredKey, stored: Stored, found: &mut Scrubbed) {
        if lacks_entries(&*self.engine, &key, &stored) {
            found.misderived.push(key.clone());
        }
        if codec::has_out_of_line(&stored.set) {
            let mut unknown = Unknown::default();
            let row = self.whole_row(key, stored.set, &mut unknown);
            found.bytes += row.map_or(0, |row| row.bytes() as u64);
            found.damaged.append(&mut unknown.keys);
        }
    }
}

impl Writer {
    /// Computes leaves of the digests anew from what can be read. Hidden keys no longer count, so exchanges with other
    /// replicas find them missing, and bring them back. Returns whether damage still hides keys: then compute the
    /// leaves again once it is repaired.
    pub fn recount_leaves(&mut self, leaves: Range<usize>) -> bool {
        let leaves = leaves.start.min(LEAVES)..leaves.end.min(LEAVES);
        if leaves.is_empty() {
            return false;
        }
        let (from, to) = (leaf_range(leaves.start).0, leaf_range(leaves.end - 1).1);
        // The store cannot write meanwhile, and one block may cover thousands of leaves. If the search jumps over intact keys
        // between two damaged blocks, they count as hidden until the next call.
        let resume = |last: &[u8]| {
            let next = first_readable_leaf(&*self.engine, Scope::All, leaf_of(token_of(last)) + 1);
            (next < LEAVES).then(|| leaf_range(next).0)
        };
        let scanned =
            scan_range(&*self.engine, &self.digests, &from, end_of_keys(to.as_deref()), &resume);
        self.digests.replace_leaves(leaves.clone(), &scanned.digests);
        let placements: Vec<Placement> = self.digests.placements().collect();
        for leaf in leaves {
            let vnode = self.options.vnodes.vnode_of(first_token(leaf));
            placements.iter().for_each(|it| self.trees.on_changed(*it, vnode));
        }
        // The log has no record of this change, so a replay would not repeat it.
        self.recount_due = true;
        scanned.hides_keys
    }
}
