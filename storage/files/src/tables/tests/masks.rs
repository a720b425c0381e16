//! Tables that become separate, and their masks: also beside flushes and compactions that have begun before.

use quoit_storage::engine::Mask;
use quoit_storage::file_list::Border;
use quoit_storage::layout::table_of;

use super::*;

const TABLE: TableId = TableId(2);
const OWN: FamilyId = FamilyId::Table(TABLE);

/// A record of the log.
pub(super) enum Record {
    Insert(Vec<Change>),
    Mask(Mask),
}

impl Record {
    pub(super) fn apply(&self, tables: &Tables, at: Sequence, model: &mut BTreeMap<Bytes, Bytes>) {
        match self {
            Self::Insert(changes) => {
                apply(model, changes);
                tables.insert(changes.clone(), at).unwrap();
            }
            Self::Mask(mask) => {
                model.retain(|key, _| !mask.covers(key));
                tables.mask(vec![mask.clone()], at);
                tables.insert(Vec::new(), at).unwrap();
            }
        }
    }
}

/// A mask of one of the tables 1 to 3: two eighths of the ring, or at times everything.
pub(super) fn random_mask(round: u64) -> Mask {
    let eighth = |at: u64| Border::of_token(at << 61)..Border::of_token((at + 1) << 61);
    let ranges = match round % 7 {
        0 => vec![Border::START..Border::END],
        at => vec![eighth(at / 2), eighth(4 + at % 3)],
    };
    Mask { table: TableId(1 + (round % 3) as u32), ranges }
}

/// Tables and a map that get the same records.
struct Rig {
    directory: tempfile::TempDir,
    tables: Arc<Tables>,
    model: BTreeMap<Bytes, Bytes>,
}

impl Rig {
    fn new(options: TablesOptions) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = TablesOptions { row_cache_bytes: 1 << 20, ..options };
        let (tables, _) = Tables::open(&directory.path().join("tables"), options).unwrap();
        Self { directory, tables: Arc::new(tables), model: BTreeMap::new() }
    }

    /// Tables with this many flushes, in which [`TABLE`] is separate from the beginning.
    fn separate(flushes: u64) -> Self {
        let mut rig = Self::new(TablesOptions { blob_bytes_min: 64, ..options() });
        rig.tables.want_separate([TABLE].into());
        (0..flushes).for_each(|_| rig.write_and_flush());
        rig
    }

    fn log(&mut self, record: Record) {
        let next = Sequence(self.tables.highest_sequence().0 + 1);
        record.apply(&self.tables, next, &mut self.model);
    }

    fn write(&mut self, count: u64) {
        self.log(Record::Insert(random_changes(self.tables.highest_sequence().0, count)));
    }

    fn write_and_flush(&mut self) {
        self.write(300);
        flush_all(&self.tables);
    }

    /// Masks the first half of the ring in [`TABLE`].
    fn mask_half(&mut self) {
        let ranges = vec![Border::START..Border::of_token(1 << 63)];
        self.log(Record::Mask(Mask { table: TABLE, ranges }));
    }

    /// Runs `work` on another thread, and masks while it waits for its first commit. `has_begun` tells that it has its inputs.
    fn mask_during(&mut self, work: fn(&Tables), has_begun: impl Fn(&Tables) -> bool) {
        let tables = self.tables.clone();
        let commits = tables.commits.lock().unwrap();
        thread::scope(|scope| {
            scope.spawn(|| work(&tables));
            while !has_begun(&tables) {
                thread::yield_now();
            }
            self.mask_half();
            drop(commits);
        });
    }

    /// Compares the tables with the map, also after a flush and a restart.
    fn check(self) {
        assert_holds(&self.tables, &self.model);
        flush_all(&self.tables);
        assert_eq!(bytes_on_disk(&self.tables), self.tables.size().disk_bytes);
        drop(self.tables);
        assert_holds(&open(self.directory.path()).0, &self.model);
    }
}

#[test]
fn a_table_leaves_the_shared_files_in_several_jobs_and_no_removed_entry_returns() {
    let mut rig = Rig::new(small_options());
    (0..3).for_each(|_| rig.write_and_flush());
    compact_all(&rig.tables);
    rig.tables.want_separate([TableId(1), TABLE].into());
    let mut jobs = 0;
    while !rig.tables.is_separate(TABLE) {
        rig.write_and_flush();
        // The family merges into its base before and after the shared files have lost a range.
        rig.tables.begin_reclaim(OWN);
        for _ in 0..2 {
            rig.tables.compact().unwrap();
            assert_holds(&rig.tables, &rig.model);
        }
        jobs += 1;
    }
    assert!(jobs > 1, "{jobs}");
    let mut seen = 0;
    rig.tables.scan_in(Scope::Tables(&[TABLE]), Direction::Descending, b"", None, &mut |entry| {
        seen += 1;
        table_of(&entry.unwrap().0) == Some(TABLE)
    });
    assert_eq!(seen, rig.model.keys().filter(|key| table_of(key) == Some(TABLE)).count());
    rig.check();
}

#[test]
fn a_mask_takes_what_came_before_it_from_files_memtables_and_cached_rows_and_nothing_else() {
    let mut rig = Rig::separate(2);
    rig.write(100);
    rig.tables.rotate();
    rig.write(100);
    assert_holds(&rig.tables, &rig.model);
    rig.mask_half();
    assert_holds(&rig.tables, &rig.model);
    rig.write(100);
    // The table 1 shares its files.
    let next = Sequence(rig.tables.highest_sequence().0 + 1);
    rig.tables
        .mask(vec![Mask { table: TableId(1), ranges: vec![Border::START..Border::END] }], next);
    rig.check();
}

#[test]
fn a_running_compaction_does_not_bring_masked_entries_back() {
    let mut rig = Rig::separate(2);
    rig.tables.begin_reclaim(OWN);
    rig.mask_during(|it| it.compact().unwrap(), |it| it.compactions.is_running_in(OWN));
    assert_eq!(rig.tables.work().compactions, 1);
    rig.check();
}

#[test]
fn a_running_flush_does_not_bring_masked_entries_back() {
    let mut rig = Rig::separate(1);
    rig.write(300);
    rig.tables.rotate();
    let before = rig.tables.rows.generation();
    rig.mask_during(|it| _ = it.flush().unwrap(), |it| it.rows.generation() != before);
    rig.check();
}

#[test]
fn a_snapshot_and_a_failed_commit_keep_a_mask() {
    let mut rig = Rig::separate(2);
    rig.mask_half();
    let no_commits = NoCommits::of(&rig.tables);
    assert!(rig.tables.flush().is_err() && rig.tables.has_unsaved_masks());
    drop(no_commits);
    let (held, copy) = (rig.tables.hold(), tempfile::tempdir().unwrap());
    fs::create_dir(copy.path().join("tables")).unwrap();
    for file in &held.tables {
        fs::hard_link(held.directory.join(&file.name), copy.path().join(&file.name)).unwrap();
    }
    held.small.iter().for_each(|(name, bytes)| fs::write(copy.path().join(name), bytes).unwrap());
    assert_holds(&Tables::open_frozen(copy.path(), &options()).unwrap(), &rig.model);
    drop(held);
    rig.check();
}

#[test]
fn masked_space_returns_and_an_empty_family_goes_once_no_replay_needs_it() {
    let mut rig = Rig::separate(2);
    compact_all(&rig.tables);
    let bytes = |rig: &Rig| rig.tables.file_contents().get(&OWN).map(|it| it.bytes);
    let whole = bytes(&rig).unwrap();
    rig.mask_half();
    settle(&rig.tables);
    assert!(bytes(&rig).unwrap() < whole * 3 / 4, "{:?} of {whole}", bytes(&rig));
    rig.write(10);
    rig.log(Record::Mask(Mask { table: TABLE, ranges: vec![Border::START..Border::END] }));
    rig.tables.want_separate([].into());
    (0..2).for_each(|_| _ = rig.tables.flush().unwrap());
    assert_eq!(bytes(&rig), Some(0));
    (0..2).for_each(|_| _ = flush_all(&rig.tables));
    assert_eq!(bytes(&rig), None);
    rig.write(100);
    rig.check();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn masks_and_separations_agree_with_a_map_beside_threads_that_flush_and_compact() {
    let (mut rig, done) = (Rig::new(small_options()), AtomicBool::new(false));
    let tables = rig.tables.clone();
    let steps: [fn(&Tables); 3] =
        [|it| _ = it.flush().unwrap(), |it| it.compact().unwrap(), |it| it.compact().unwrap()];
    let outcome = thread::scope(|scope| {
        for step in steps {
            let (tables, done) = (&tables, &done);
            scope.spawn(move || {
                while !done.load(Ordering::Acquire) {
                    step(tables);
                    thread::yield_now();
                }
            });
        }
        let writer = scope.spawn(|| {
            let (mut round, mut masks) = (0, 0);
            while masks < 40 {
                round += 1;
                tables.want_separate((1..=(round / 4).min(3) as u32).map(TableId).collect());
                rig.write(40);
                if tables.pressure() == Pressure::None {
                    tables.rotate();
                }
                let mask = random_mask(round);
                if round % 2 == 0 && tables.is_separate(mask.table) {
                    rig.log(Record::Mask(mask));
                    masks += 1;
                }
                assert_holds(&tables, &rig.model);
            }
        });
        let outcome = writer.join();
        done.store(true, Ordering::Release);
        outcome
    });
    outcome.unwrap();
    drop(tables);
    rig.check();
}
