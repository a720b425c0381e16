//! Comparison of two replicas, for anti-entropy: the roots of their Merkle trees, then the nodes, then the latest changes
//! of the leaves that differ ([`crate::journal`]), and then keys.
//!
//! The writer owns the digests, so it answers requests about trees. Readers go through ranges of keys. Each step has a
//! limited size and needs no state of earlier steps, so a peer may stop at any point.

use bytes::Bytes;
use quoit_ring::{HybridTime, Placement, TableId, VnodeIndex};

use super::reader::READ_ATTEMPTS_MAX;
use super::scan::after_damage;
use super::trust::Trust;
use super::{Reader, Writer};
use crate::codec;
use crate::digest::{item_digest, leaves_of, mark_digest};
use crate::engine::{Direction, Scope, Visit};
use crate::journal::LeafChanges;
use crate::layout::{StoredKey, end_of_keys};
use crate::stored::Stored;
use crate::trees::TreeHash;
use crate::version::OutOfLineValue;

/// Maximum number of entries that a step reads.
const ENTRIES_MAX: usize = 16_384;
/// The least number of keys in a deep store, and its least size in memtables.
const DEEP_KEYS_MIN: u64 = 2_048;
const DEEP_MEMTABLES_MIN: u64 = 8;

/// The root of a virtual node's Merkle tree, for one placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Root {
    /// The floor under which the tree was computed: it leaves out what may be garbage-collected there.
    pub floor: HybridTime,
    /// The hash of the root.
    pub hash: TreeHash,
    /// Whether the virtual node is trusted for tables with this placement.
    pub is_trusted: bool,
}

/// The result of a comparison with a peer's roots.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RootsCompared {
    /// Positions in the peer's list of the roots that differ or cannot be compared, each with the floor for the
    /// comparison of the nodes: the higher one of the two replicas.
    pub differ: Vec<(u32, HybridTime)>,
    /// Positions in the peer's list of the virtual nodes that are distrusted here.
    pub distrusted: Vec<u32>,
}

/// A range of a virtual node's keys, of the tables of one placement, under a floor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Range {
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// Only tables with this placement belong to the range.
    pub placement: Placement,
    /// Tables whose keys have these placements, whatever their labels say. Damage may have hidden a key while the others were
    /// relabelled. If it were left out, the peer would take it for deleted.
    pub rescaled: Vec<(TableId, Placement)>,
    /// Pairs that may be garbage-collected under this floor are ignored.
    pub floor: HybridTime,
    /// The first key's bytes (included).
    pub from: Bytes,
    /// The end (excluded).
    pub to: Option<Bytes>,
    /// If there are any, only the keys of these ascending parts belong to the range.
    pub parts: Vec<KeySpan>,
    /// If set, only the keys of [`Scope::Newest`] belong to the range, and rows have only their keys. The result then proves nothing.
    pub newest: Option<u16>,
}

/// The bytes of a first key (included), and an end (excluded).
pub type KeySpan = (Bytes, Option<Bytes>);

/// A question for the latest changes in some leaves of a virtual node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeSearch {
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// Only tables with this placement count.
    pub placement: Placement,
    /// The floor under which the leaves are computed.
    pub floor: HybridTime,
    /// The leaves, ascending. The first one of the virtual node is 0.
    pub leaves: Vec<u32>,
    /// Approximate maximum size of all changes.
    pub bytes_max: usize,
}

/// The keys that a replica holds in a range.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Survey {
    /// Keys with pairs that are not ignored, ascending, each with a digest of its pairs.
    pub items: Vec<(StoredKey, u64)>,
    /// Where the next step continues; `None` at the end of the range.
    pub until: Option<Bytes>,
    /// Keys that are damaged or incomplete here.
    pub unknown: Unknown,
    /// The floor of the virtual node on this replica.
    pub floor: HybridTime,
    /// Whether the virtual node is trusted for tables with this placement.
    pub is_trusted: bool,
}

/// Keys of a range that are damaged or incomplete, apart from the distrust of the whole virtual node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Unknown {
    /// Keys that have a mark of their own or cannot be read.
    pub keys: Vec<StoredKey>,
    /// Damage hides keys, and it is unknown which ones.
    pub hides_keys: bool,
}

/// A key with its set and all values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The key.
    pub key: StoredKey,
    /// The encoded set; empty for an absent key.
    pub set: Bytes,
    /// The out-of-line values of the set.
    pub values: Vec<OutOfLineValue>,
}

/// The difference between a range of a replica and a peer's [`Survey`] of it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Reconciliation {
    /// Keys of this replica that the peer lacks or holds differently.
    pub rows: Vec<Row>,
    /// Positions of the peer's items that this replica lacks or holds differently. Ignore items at or after `until`.
    pub unmatched: Vec<u32>,
    /// Where the next step continues; `None` at the end of the range.
    pub until: Option<Bytes>,
    /// Keys that are damaged or incomplete here.
    pub unknown: Unknown,
    /// The floor of the virtual node on this replica.
    pub floor: HybridTime,
    /// Whether the virtual node is trusted for tables with this placement.
    pub is_trusted: bool,
}

impl Writer {
    /// The roots of some virtual nodes, in the same order, each under its own floor. An unknown virtual node has the
    /// root of an empty one.
    pub fn roots(&mut self, placement: Placement, vnodes: &[VnodeIndex]) -> Vec<Root> {
        let root = |vnode: &VnodeIndex| {
            let floor = self.vnodes.floor(*vnode);
            let is_trusted = !self.vnodes.is_distrusted(*vnode, Some(placement));
            Root { floor, hash: self.root(placement, *vnode, floor), is_trusted }
        };
        vnodes.iter().map(root).collect()
    }

    /// Compares the roots of some virtual nodes with those of a peer.
    pub fn compare_roots(
        &mut self,
        placement: Placement,
        vnodes: &[VnodeIndex],
        theirs: &[Root],
    ) -> RootsCompared {
        let mut compared = RootsCompared::default();
        for (at, (vnode, theirs)) in (0..).zip(vnodes.iter().zip(theirs)) {
            let floor = self.vnodes.floor(*vnode).max(theirs.floor);
            // The peer's root was computed under a lower floor, so it may count pairs that are ignored here.
            //
            // The root lacks the states that this batch accepts. One of them may be the last of a round that this node
            // does not serve any more. A peer that is being refilled must not miss it, so the roots count as different.
            if floor > theirs.floor
                || self.batch.accepting.contains(vnode)
                || self.root(placement, *vnode, floor) != theirs.hash
            {
                compared.differ.push((at, floor));
            }
            if self.vnodes.is_distrusted(*vnode, Some(placement)) {
                compared.distrusted.push(at);
            }
        }
        compared
    }

    /// The hashes of some nodes of a virtual node's tree, at one depth and under a floor; `None` if a node does not
    /// exist.
    pub fn nodes(
        &mut self,
        placement: Placement,
        vnode: VnodeIndex,
        floor: HybridTime,
        depth: u8,
        indices: &[u32],
    ) -> Option<Vec<TreeHash>> {
        let of = (placement, vnode);
        self.trees.hashes(&self.digests, self.options.vnodes, of, floor, depth, indices)
    }

    /// The leaves of a search with their latest changes, and whether earlier changes were left out.
    pub fn changes(&self, search: &ChangeSearch) -> (Vec<LeafChanges>, bool) {
        let all = leaves_of(self.options.vnodes, search.vnode);
        let leaves: Vec<usize> = search.leaves.iter().map(|it| all.start + *it as usize).collect();
        let (changes, has_more) = self.journal.latest(search.placement, &leaves, search.bytes_max);
        let digests =
            leaves.iter().map(|it| self.digests.leaf(search.placement, *it, search.floor));
        (digests.zip(changes).collect(), has_more)
    }

    /// Whether the store is so large that its newest runs are much cheaper to read than all.
    pub fn is_deep(&self) -> bool {
        let tables = self.digests.tables().values();
        tables.clone().map(|it| it.live).sum::<u64>() >= DEEP_KEYS_MIN
            && tables.map(|it| it.bytes).sum::<u64>() / DEEP_MEMTABLES_MIN
                >= self.options.memory_bytes_max
    }

    /// Remembers more changes of a virtual node than of others, because it is being moved.
    pub fn expect_move(&mut self, vnode: VnodeIndex) {
        self.journal.prefer(leaves_of(self.options.vnodes, vnode));
    }

    fn root(&mut self, placement: Placement, vnode: VnodeIndex, floor: HybridTime) -> TreeHash {
        self.nodes(placement, vnode, floor, 0, &[0]).map_or(0, |hashes| hashes[0])
    }
}

impl Reader {
    /// Lists up to `items_max` keys of a range, from its beginning.
    pub fn survey(&self, range: &Range, items_max: usize) -> Survey {
        self.with_trust(|trust| self.survey_with(range, items_max, trust))
    }

    fn survey_with(&self, range: &Range, items_max: usize, trust: &Trust) -> Survey {
        let mut survey = Survey {
            floor: self.floor(range.vnode),
            is_trusted: trust.covers_vnode(range.vnode, range.placement),
            ..Survey::default()
        };
        let (until, hides_keys) = self.visit_keys(range, |entry| {
            if survey.items.len() >= items_max {
                return false;
            }
            match entry.held {
                Some(held) => {
                    if !held.is_complete {
                        survey.unknown.keys.push(entry.key.clone());
                    }
                    if held.digest != 0 {
                        survey.items.push((entry.key, held.digest));
                    }
                }
                None => survey.unknown.keys.push(entry.key),
            }
            true
        });
        survey.until = until;
        survey.unknown.hides_keys = hides_keys;
        survey
    }

    /// Compares a range with the digests of all items that a peer has in it. Stops after `rows_max` rows or about
    /// `bytes_max` bytes, but returns at least one row if there is a difference.
    pub fn reconcile(
        &self,
        range: &Range,
        items: &[u64],
        rows_max: usize,
        bytes_max: usize,
    ) -> Reconciliation {
        self.with_trust(|trust| self.reconcile_with(range, items, rows_max, bytes_max, trust))
    }

    fn reconcile_with(
        &self,
        range: &Range,
        items: &[u64],
        rows_max: usize,
        bytes_max: usize,
        trust: &Trust,
    ) -> Reconciliation {
        // The peer takes a pair up to this floor for deleted if the scan does not find it. A floor that was raised after
        // the scan may cover pairs that have arrived after the scan too.
        let floor = self.floor(range.vnode);
        let mut theirs: Vec<(u64, u32)> = items.iter().copied().zip(0..).collect();
        theirs.sort_unstable();
        let mut is_matched = vec![false; theirs.len()];
        let (mut rows, mut bytes) = (Vec::new(), 0);
        let mut unknown = Unknown::default();
        let (until, hides_keys) = self.visit_keys(range, |entry| {
            let Some(held) = entry.held else {
                unknown.keys.push(entry.key);
                return true;
            };
            let first = theirs.partition_point(|(digest, _)| *digest < held.digest);
            let same = theirs[first..].iter().take_while(|(digest, _)| *digest == held.digest);
            let free = same.zip(first..).find(|(_, at)| !is_matched[*at]);
            if let Some((_, at)) = free {
                is_matched[at] = true;
            } else {
                let row_bytes = entry.key.bytes().len() + held.bytes;
                let is_full = rows.len() >= rows_max || bytes + row_bytes > bytes_max;
                if is_full && !rows.is_empty() {
                    return false;
                }
                bytes += row_bytes;
                rows.push((entry.key.clone(), held.set));
            }
            if !held.is_complete {
                unknown.keys.push(entry.key);
            }
            true
        });
        unknown.hides_keys = hides_keys;
        let unmatched = theirs.iter().zip(is_matched).filter(|(_, is_matched)| !is_matched);
        let mut unmatched: Vec<u32> = unmatched.map(|((_, position), _)| *position).collect();
        unmatched.sort_unstable();
        let (rows, cut_at) = self.whole_rows(rows, bytes_max, &mut unknown);
        let is_trusted = trust.covers_vnode(range.vnode, range.placement);
        Reconciliation { rows, unmatched, until: cut_at.or(until), unknown, floor, is_trusted }
    }

    /// Adds the out-of-line values to the sets of a scan. A writer may have replaced the values by larger ones since.
    /// Then the rows end before `bytes_max` is exceeded, and the second result is the first key that was left out.
    fn whole_rows(
        &self,
        sets: Vec<(StoredKey, Bytes)>,
        bytes_max: usize,
        unknown: &mut Unknown,
    ) -> (Vec<Row>, Option<Bytes>) {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for (key, set) in sets {
            let Some(row) = self.whole_row(key, set, unknown) else { continue };
            bytes += row.bytes();
            if bytes > bytes_max && !rows.is_empty() {
                unknown.keys.retain(|key| *key < row.key);
                return (rows, Some(row.key.bytes().clone()));
            }
            rows.push(row);
        }
        (rows, None)
    }

    /// Reads some keys with all values, up to about `bytes_max` bytes. Returns the number of keys that were read (at
    /// least one), the rows of those that exist, and whether all rows are complete. An incomplete row may lack pairs that
    /// were never deleted.
    pub fn gather_keys(&self, keys: &[StoredKey], bytes_max: usize) -> (usize, Vec<Row>, bool) {
        self.with_trust(|trust| {
            let (mut keys_read, mut bytes, mut rows) = (0, 0, Vec::new());
            let (mut unknown, mut is_complete) = (Unknown::default(), true);
            for key in keys {
                let held = self.engine.get(key.bytes()).ok().flatten();
                let opened = held.and_then(|sealed| Stored::open(key.bytes(), &sealed).ok());
                let row = opened.and_then(|Stored { standing, set, .. }| {
                    let trusted_from = trust.trusted_from(key, Some(standing.placement));
                    is_complete &= !standing.incomplete && standing.era >= trusted_from;
                    self.whole_row(key.clone(), set, &mut unknown)
                });
                bytes += row.as_ref().map_or(0, Row::bytes);
                if bytes > bytes_max && !rows.is_empty() {
                    break;
                }
                keys_read += 1;
                rows.extend(row);
            }
            (keys_read, rows, is_complete && unknown.keys.is_empty())
        })
    }

    /// Calls `visit` for each key of the range whose table has the range's placement, until it returns
    /// `false`. Returns where to continue, and whether damage hides keys.
    fn visit_keys(
        &self,
        range: &Range,
        mut visit: impl FnMut(Entry) -> bool,
    ) -> (Option<Bytes>, bool) {
        let whole = [(range.from.clone(), range.to.clone())];
        let (mut until, mut has_failed, mut entries) = (None, false, 0);
        for (from, to) in if range.parts.is_empty() { &whole } else { &range.parts[..] } {
            let (from, to) = (from.max(&range.from), to.iter().chain(&range.to).min());
            let mut last = from.clone();
            self.read_span(
                range.newest.map_or(Scope::All, Scope::Newest),
                from,
                to,
                &mut |entry| {
                    let Ok((bytes, sealed)) = entry.map_err(|error| self.note_damage(&error))
                    else {
                        has_failed = true;
                        return false;
                    };
                    entries += 1;
                    last.clone_from(&bytes);
                    let entry = Entry::open(bytes.clone(), &sealed, range);
                    if entries > ENTRIES_MAX || entry.is_some_and(|entry| !visit(entry)) {
                        until = Some(bytes);
                    }
                    until.is_none()
                },
            );
            if has_failed {
                until = after_damage(&last).filter(|it| range.to.as_ref().is_none_or(|to| it < to));
            }
            if has_failed || until.is_some() {
                break;
            }
        }
        (until, has_failed)
    }

    /// A scan reads a block of each run. So the span of a single key is read by a get, which has the filters.
    fn read_span(&self, scope: Scope<'_>, from: &Bytes, to: Option<&Bytes>, visit: &mut Visit<'_>) {
        if to.is_none_or(|to| to.strip_suffix(&[0]) != Some(from)) {
            self.engine.scan_in(
                scope,
                Direction::Ascending,
                from,
                end_of_keys(to.map(|to| &to[..])),
                visit,
            );
        } else if let Some(value) = self.engine.get(from).transpose() {
            visit(value.map(|value| (from.clone(), value)));
        }
    }

    /// Adds the out-of-line values to a set. If a writer has replaced the set since it was read, returns the new one, or
    /// `None` if the key is gone. If a value is lost, adds the key to `unknown` and returns `None`.
    pub(super) fn whole_row(
        &self,
        key: StoredKey,
        mut set: Bytes,
        unknown: &mut Unknown,
    ) -> Option<Row> {
        let mut is_marked = false;
        for _ in 0..READ_ATTEMPTS_MAX {
            if let Some(values) = self.gather(&key, &set) {
                // The caller has judged the key by the set that it has read, not by this one.
                if is_marked {
                    unknown.keys.push(key.clone());
                }
                return Some(Row { key, set, values });
            }
            let Ok(again) = self.engine.get(key.bytes()) else { break };
            match Stored::open(key.bytes(), &again?) {
                Ok(again) if again.set != set => {
                    (set, is_marked) = (again.set, again.standing.incomplete);
                }
                Ok(_) | Err(_) => break,
            }
        }
        unknown.keys.push(key);
        None
    }
}

impl Row {
    /// Approximate size of the row in a message.
    pub fn bytes(&self) -> usize {
        let values: usize = self.values.iter().map(|value| value.bytes.len()).sum();
        self.key.bytes().len() + self.set.len() + values
    }
}

/// A key of the range.
struct Entry {
    key: StoredKey,
    /// `None` if it cannot be read.
    held: Option<HeldItem>,
}

struct HeldItem {
    set: Bytes,
    digest: u64,
    is_complete: bool,
    /// Size of the set with all values.
    bytes: usize,
}

impl Entry {
    /// Opens an entry of the tables; `None` if it is no key, or belongs to a table with another placement.
    fn open(bytes: Bytes, sealed: &Bytes, range: &Range) -> Option<Self> {
        let key = StoredKey::from_bytes(bytes).ok().filter(|key| !key.is_out_of_line())?;
        let opened = Stored::open(key.bytes(), sealed).ok();
        let opened = opened.and_then(|stored| {
            let set = codec::decode(&stored.set).ok()?;
            Some((stored, set))
        });
        let Some((Stored { standing, set: encoded }, set)) = opened else {
            return Some(Self { key, held: None });
        };
        let rescaled = range.rescaled.iter().find(|(table, _)| *table == key.table());
        if rescaled.map_or(standing.placement, |(_, placement)| *placement) != range.placement {
            return None;
        }
        let mark = if standing.incomplete { mark_digest(&key) } else { 0 };
        let held = HeldItem {
            digest: item_digest(&key, &set, range.floor) ^ mark,
            is_complete: !standing.incomplete,
            bytes: range.newest.map_or_else(|| codec::whole_bytes(&set), |_| 0),
            set: if range.newest.is_some() { Bytes::new() } else { encoded },
        };
        Some(Self { key, held: Some(held) })
    }
}
