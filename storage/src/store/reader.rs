//! Reads of committed data, and the store's figures.
//!
//! The writer may commit between any two accesses of a reader. `trust` says how a read copes with that, and
//! `tests::interleavings` tries every function of [`Reader`] this way: add new functions there.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quoit_ring::{HybridTime, Placement, TableId, VnodeIndex};

use super::access::Access;
use super::distrust::DistrustList;
use super::scope::Scope;
use super::skipping::scan_table;
use super::trust::{Published, Trust};
use super::{Shared, lock};
use crate::codec;
use crate::digest::TableFigures;
use crate::engine::{Direction, Engine, EngineError, EngineSize};
use crate::layout::{StoredKey, token_of};
use crate::stored::{Era, Stored};
use crate::version::{Content, Dot, OutOfLineValue, SiblingSet, Version};

/// The result of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// The encoded set (see [`crate::codec`]); empty for a key that was never written.
    Set(Bytes),
    /// The key is damaged or incomplete. It may exist or not, so never treat it as absent.
    Unreadable,
}

/// The result of a read, with out-of-line values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadResult {
    /// The key's set.
    pub found: Found,
    /// The out-of-line values of the set that were requested, ascending by dot.
    pub values: Vec<OutOfLineValue>,
    /// The floor of the key's virtual node when the read began, or a lower one: a pair up to there that the set lacks
    /// was replaced or deleted. Zero if the caller does not need it.
    pub floor: HybridTime,
}

impl ReadResult {
    /// The result of a read that returns no out-of-line values.
    pub fn without_values(found: Found) -> Self {
        Self { found, values: Vec::new(), floor: HybridTime::ZERO }
    }
}

/// Which of a key's out-of-line values a read returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Portion {
    /// Skips values up to this dot (included).
    pub after: Option<Dot>,
    /// Maximum size of the set and its values. The first value is returned even if it is larger.
    pub bytes_max: usize,
    /// If the set is one out-of-line value, only its bytes from the first position to the second one are returned, provided that
    /// the tables can read them alone. Otherwise the whole value is, so that a quota counts what was read.
    pub part: Option<(u32, u32)>,
}

impl Portion {
    /// All values.
    pub const ALL: Self = Self { after: None, bytes_max: usize::MAX, part: None };

    fn part_of(self, set: &SiblingSet) -> Option<Range<usize>> {
        let part = self.part.map(|(from, to)| from as usize..to as usize)?;
        let has_it = matches!(set.versions(), [only] if part.end <= only.content.value_bytes());
        (has_it && !part.is_empty()).then_some(part)
    }
}

/// The range of keys that a page is taken from, and the end at which the page begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageRange<'a> {
    /// Stored bytes of the least key (included).
    pub from: &'a [u8],
    /// Stored bytes of the upper bound (excluded); `None` for no bound.
    pub to: Option<&'a [u8]>,
    /// The order of the rows. A descending page begins with the greatest key of the range.
    pub direction: Direction,
    /// A position in sort keys, and a delimiter. After a live key that has the delimiter there or later, an ascending page skips the keys
    /// that are equal up to the delimiter's end.
    pub folders: Option<&'a (usize, Bytes)>,
}

impl<'a> PageRange<'a> {
    /// All keys, ascending.
    pub const ALL: Self = Self::ascending(&[], None);

    /// The keys from `from` (included) to `to` (excluded), ascending.
    pub const fn ascending(from: &'a [u8], to: Option<&'a [u8]>) -> Self {
        Self { from, to, direction: Direction::Ascending, folders: None }
    }
}

/// One row of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageRow {
    /// The key.
    pub key: StoredKey,
    /// The key's set, and its out-of-line values if they were requested.
    pub read: ReadResult,
}

/// Maximum number of attempts to read a set together with its out-of-line values. A writer may replace them between
/// the two reads.
pub(super) const READ_ATTEMPTS_MAX: usize = 64;

/// Reads committed data, from any thread. Cheap to clone.
#[derive(Clone)]
pub struct Reader {
    pub(super) engine: Access<dyn Engine>,
    pub(super) shared: Access<Shared>,
    /// The state by which reads are judged: that of `shared`, except in [`Reader::delayed`].
    pub(super) vnodes: Access<Published>,
    /// See [`Reader::for_placement`].
    pub(super) placement: Option<Placement>,
}

/// The reads that have failed for a reason that is no damage, such as a lack of file descriptors.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReadErrors {
    /// Number of such reads since the start.
    pub count: u64,
    /// The error of the last such read.
    pub last: String,
}

/// Figures for people and metrics.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoreFigures {
    /// Numbers of keys and bytes, by table.
    pub tables: Vec<(TableId, TableFigures)>,
    /// The largest partitions that are known, in no order. Each is a key without a sort key.
    pub large_partitions: Vec<(StoredKey, super::PartitionSize)>,
    /// The tables' size on disk.
    pub size: EngineSize,
    /// Approximate size of the commit log on disk, with its spare segment.
    pub log_bytes: u64,
    /// Bytes that are in memory and in the log, but not in the tables' files yet.
    pub memory_bytes: u64,
    /// Sequence of the last committed record.
    pub sequence: u64,
    /// Number of reads since the start that found a damaged or incomplete key.
    pub unreadable: u64,
    /// The last damage that a read found in the tables.
    pub damage: Option<String>,
    /// The failed reads that have found no damage.
    pub read_errors: Box<ReadErrors>,
    /// Why the last flush failed; `None` if it succeeded. Nothing is lost, but memory and log grow until the store
    /// refuses writes.
    pub flush_failure: Option<String>,
    /// Number of virtual nodes that are distrusted until enough other replicas have been merged in.
    pub distrusted: u32,
    /// Size of the data that is kept for other nodes.
    pub stand_in_bytes: u64,
}

impl Reader {
    pub(super) fn new(engine: Arc<dyn Engine>, shared: Arc<Shared>) -> Self {
        let vnodes = Access(shared.vnodes.clone());
        Self { engine: Access(engine), shared: Access(shared), vnodes, placement: None }
    }

    /// Returns a reader for tables with one placement. It reports an absent key as absent if the virtual node
    /// is trusted for these tables. Other readers do so only if it is trusted for all tables.
    pub fn for_placement(&self, placement: Placement) -> Self {
        Self { placement: Some(placement), ..self.clone() }
    }

    /// Sets the greatest number of replicas that a key has in all datacenters together, if datacenters count separately.
    /// Each of them may coordinate writes. Before the first call, or with 0, a key has as many coordinators as its table's
    /// placement says.
    pub fn set_coordinators_max(&self, count: usize) {
        self.shared.coordinators_max.store(count, Ordering::Relaxed);
    }

    /// Announces the keys that this thread reads next: see [`Engine::prefetch`].
    pub fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a StoredKey>) {
        let keys: Vec<&[u8]> = keys.map(|key| &key.bytes()[..]).collect();
        // A single read has nothing to share its wait with.
        if keys.len() > 1 {
            self.engine.prefetch(&keys);
        }
    }

    /// Reads one key without its out-of-line values.
    pub fn read(&self, key: &StoredKey) -> Found {
        let found = self.with_trust(|trust| self.find(key, trust));
        self.count(&found);
        found
    }

    fn find(&self, key: &StoredKey, trust: &Trust) -> Found {
        match self.engine.get(key.bytes()) {
            Ok(sealed) => self.judge(key, sealed, trust),
            Err(error) => {
                self.note_damage(&error);
                Found::Unreadable
            }
        }
    }

    /// The meaning of what the tables have under a key.
    fn judge(&self, key: &StoredKey, sealed: Option<Bytes>, trust: &Trust) -> Found {
        match sealed {
            Some(sealed) => open(key, &sealed, trust, self.placement),
            None if trust.trusted_from(key, self.placement) > Era(0) => Found::Unreadable,
            None => Found::Set(Bytes::new()),
        }
    }

    /// Reads one key, with some of its out-of-line values or with none, and never waits for the disk. `None` if the key
    /// cannot be read in this way: use [`Reader::read`] or [`Reader::read_portion`] then.
    pub fn read_in_memory(&self, key: &StoredKey, portion: Option<Portion>) -> Option<ReadResult> {
        self.with_trust(|trust| {
            let found = self.judge(key, self.engine.get_in_memory(key.bytes())?, trust);
            let Found::Set(set) = &found else { return None };
            let values = match portion {
                Some(portion) => gather(key, set, portion, |at| self.engine.get_in_memory(at)?)?,
                None => Vec::new(),
            };
            Some(ReadResult { values, ..ReadResult::without_values(found) })
        })
    }

    /// Reads one key with all its out-of-line values.
    pub fn read_with_values(&self, key: &StoredKey) -> ReadResult {
        self.read_portion(key, Portion::ALL)
    }

    /// Reads one key with some of its out-of-line values.
    pub fn read_portion(&self, key: &StoredKey, portion: Portion) -> ReadResult {
        let read = self.with_trust(|trust| self.find_portion(key, portion, trust));
        self.count(&read.found);
        read
    }

    fn find_portion(&self, key: &StoredKey, portion: Portion, trust: &Trust) -> ReadResult {
        let mut found = self.find(key, trust);
        for _ in 0..READ_ATTEMPTS_MAX {
            let Found::Set(set) = &found else { return ReadResult::without_values(found) };
            if let Some(values) = self.gather_portion(key, set, portion) {
                return ReadResult { values, ..ReadResult::without_values(found) };
            }
            // A value is missing. If the set has changed, a writer has replaced both: try again. Otherwise the value is
            // damaged or lost.
            let again = self.find(key, trust);
            if again == found {
                break;
            }
            found = again;
        }
        ReadResult::without_values(Found::Unreadable)
    }

    /// Reads all out-of-line values of a set; `None` if one is missing or damaged.
    pub(super) fn gather(&self, key: &StoredKey, set: &Bytes) -> Option<Vec<OutOfLineValue>> {
        self.gather_portion(key, set, Portion::ALL)
    }

    fn gather_portion(
        &self,
        key: &StoredKey,
        encoded: &Bytes,
        portion: Portion,
    ) -> Option<Vec<OutOfLineValue>> {
        if let Some(part) = portion.part.and_then(|_| self.read_part(key, encoded, portion)) {
            return Some(vec![part]);
        }
        gather(key, encoded, portion, |at| {
            self.engine.get(at).inspect_err(|error| self.note_damage(error)).ok()?
        })
    }

    /// Reads the part of a portion without the rest of its value, if the tables can.
    fn read_part(&self, key: &StoredKey, set: &Bytes, portion: Portion) -> Option<OutOfLineValue> {
        let set = codec::decode(set).ok()?;
        let part = portion.part_of(&set)?;
        let Version { dot, content: Content::OutOfLine { checksum, .. }, .. } = set.versions()[0]
        else {
            return None;
        };
        let (bytes, found) = self.engine.get_part(key.value_key(dot).bytes(), part)?;
        (found == checksum).then_some(OutOfLineValue { dot, bytes })
    }

    /// Reads the keys of a table in a range, in the range's direction: at most `rows_max` keys, and
    /// about `bytes_max` bytes, but at least one key. `with_values` adds the out-of-line values. The second value tells
    /// whether more keys may follow.
    ///
    /// Returns `None` if keys may be missing in the result, because a part of the range is damaged or distrusted.
    pub fn page(
        &self,
        table: TableId,
        range: PageRange<'_>,
        rows_max: usize,
        bytes_max: usize,
        with_values: bool,
    ) -> Option<(Vec<PageRow>, bool)> {
        let (rows, more) = self.with_trust(|trust| {
            if !trust.covers_range(range.from, range.to, self.placement) {
                return None;
            }
            let limits = (rows_max, bytes_max);
            let (mut rows, more) = self.scan_rows(table, range, limits, with_values, trust)?;
            let is_cut = with_values && self.gather_rows(&mut rows, bytes_max, trust);
            Some((rows, more || is_cut))
        })?;
        rows.iter().for_each(|row| self.count(&row.read.found));
        Some((rows, more))
    }

    /// The rows of [`Reader::page`] without their out-of-line values.
    fn scan_rows(
        &self,
        table: TableId,
        range: PageRange<'_>,
        (rows_max, bytes_max): (usize, usize),
        with_values: bool,
        trust: &Trust,
    ) -> Option<(Vec<PageRow>, bool)> {
        let (mut rows, mut bytes, mut more, mut broken) = (Vec::new(), 0, false, false);
        scan_table(&*self.engine, table, range, &mut |entry| match entry {
            Ok((key, sealed)) => {
                let Ok(key) = StoredKey::from_bytes(key) else {
                    broken = true;
                    return false;
                };
                if key.table() != table {
                    return true;
                }
                let found = open(&key, &sealed, trust, self.placement);
                let row_bytes = match &found {
                    Found::Set(set) if with_values => key.bytes().len() + whole_bytes(set),
                    Found::Set(_) | Found::Unreadable => key.bytes().len() + sealed.len(),
                };
                if rows.len() >= rows_max || (bytes > 0 && bytes + row_bytes > bytes_max) {
                    more = true;
                    return false;
                }
                bytes += row_bytes;
                rows.push(PageRow { key, read: ReadResult::without_values(found) });
                true
            }
            Err(error) => {
                self.note_damage(&error);
                broken = true;
                false
            }
        });
        (!broken).then_some((rows, more))
    }

    /// Adds the out-of-line values to the rows of a page. Reads their keys again, because a writer may have replaced
    /// set and values since the scan. The new values may be larger: returns whether rows were dropped from the end, so
    /// that the page keeps its size.
    fn gather_rows(&self, rows: &mut Vec<PageRow>, bytes_max: usize, trust: &Trust) -> bool {
        let mut bytes = 0;
        for at in 0..rows.len() {
            let PageRow { key, read } = &mut rows[at];
            if matches!(&read.found, Found::Set(set) if codec::has_out_of_line(set)) {
                *read = self.find_portion(key, Portion::ALL, trust);
            }
            if let Found::Set(set) = &read.found {
                bytes += key.bytes().len() + whole_bytes(set);
            }
            if at > 0 && bytes > bytes_max {
                rows.truncate(at);
                return true;
            }
        }
        false
    }

    /// Figures for people and metrics.
    pub fn figures(&self) -> StoreFigures {
        // Each lock has a statement of its own. Otherwise the writer would wait for it until all figures are there.
        let tables = lock(&self.shared.tables).iter().map(|(id, it)| (*id, *it)).collect();
        let damage = lock(&self.shared.damage).clone();
        let read_errors = Box::new(lock(&self.shared.read_errors).clone());
        let flush_failure = lock(&self.shared.flush_failure).clone();
        let large_partitions = lock(&self.shared.partitions).large();
        StoreFigures {
            tables,
            large_partitions,
            size: self.engine.size(),
            log_bytes: self.shared.log_bytes.load(Ordering::Relaxed),
            memory_bytes: self.engine.memory_bytes(),
            sequence: self.shared.committed.load(Ordering::Relaxed),
            unreadable: self.shared.unreadable.load(Ordering::Relaxed),
            damage,
            read_errors,
            flush_failure,
            distrusted: self.shared.vnodes.get().distrusted_count(),
            stand_in_bytes: self.shared.stand_in_bytes.load(Ordering::Relaxed),
        }
    }

    /// The virtual nodes that are distrusted until enough other replicas have been merged in, ascending, and which of
    /// their tables are.
    pub fn distrusted(&self) -> Vec<(VnodeIndex, Scope)> {
        self.shared.vnodes.get().list.scopes().collect()
    }

    /// The list of distrust after the last commit.
    pub fn distrust_list(&self) -> DistrustList {
        self.shared.vnodes.get().list.clone()
    }

    /// Sequence of the last durable record of the log. No later start finds less, unless the disk fails.
    pub fn durable_sequence(&self) -> u64 {
        self.shared.durable.load(Ordering::Acquire)
    }

    /// A virtual node's floor.
    pub fn floor(&self, vnode: VnodeIndex) -> HybridTime {
        self.vnodes.floor(|vnodes| vnodes.floor(vnode))
    }

    /// The floor of the virtual node of a key, or of the beginning of a key. To judge the result of a read by the
    /// floor, ask for the floor before the read: it may be raised in between.
    pub fn floor_at(&self, key: &[u8]) -> HybridTime {
        self.vnodes.floor(|vnodes| vnodes.floor_of(token_of(key)))
    }

    pub(super) fn note_damage(&self, error: &EngineError) {
        self.shared.note_damage(error);
    }

    /// Counts a read for [`StoreFigures::unreadable`].
    fn count(&self, found: &Found) {
        if *found == Found::Unreadable {
            self.shared.unreadable.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Reads a portion of the out-of-line values of a set, each with `get`; `None` if one is missing or damaged.
fn gather(
    key: &StoredKey,
    encoded: &Bytes,
    portion: Portion,
    get: impl Fn(&[u8]) -> Option<Bytes>,
) -> Option<Vec<OutOfLineValue>> {
    if !codec::has_out_of_line(encoded) {
        return Some(Vec::new());
    }
    let set = codec::decode(encoded).ok()?;
    let mut bytes = encoded.len();
    let fits = |version: &&Version| {
        let is_first = bytes == encoded.len();
        bytes += version.content.value_bytes();
        is_first || bytes <= portion.bytes_max
    };
    set.out_of_line()
        .filter(|version| portion.after.is_none_or(|after| version.dot > after))
        .take_while(fits)
        .map(|version| {
            let bytes = get(key.value_key(version.dot).bytes())?;
            let is_intact = version.is_value(&bytes, key.token());
            is_intact.then_some(OutOfLineValue { dot: version.dot, bytes })
        })
        .collect()
}

/// Opens the envelope under a key, and decides whether its set can be trusted. That depends on the `placement` of its table.
/// The key's label serves only if that is unknown, because it may be a former placement.
pub(super) fn open(
    key: &StoredKey,
    sealed: &Bytes,
    trust: &Trust,
    placement: Option<Placement>,
) -> Found {
    match Stored::open(key.bytes(), sealed) {
        Ok(Stored { standing, set })
            if !standing.incomplete
                && standing.era
                    >= trust.trusted_from(key, placement.or(Some(standing.placement))) =>
        {
            Found::Set(set)
        }
        Ok(_) | Err(_) => Found::Unreadable,
    }
}

/// Size of an encoded set and its out-of-line values.
pub(super) fn whole_bytes(set: &Bytes) -> usize {
    if codec::has_out_of_line(set) {
        codec::decode(set).map_or(0, |set| codec::whole_bytes(&set))
    } else {
        set.len()
    }
}
