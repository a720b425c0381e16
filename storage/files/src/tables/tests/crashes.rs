//! A crash before and after each write, rename, removal and sync, and failures of each. The tables must then equal a plain map.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Mutex;

use super::masks::{Record, random_mask};
use super::*;
use crate::file_operations::{FileOperations, FileSystem};

/// The files below a directory, and their contents.
pub(super) type Image = BTreeMap<PathBuf, Bytes>;

/// Carries out operations, and keeps what a crash could leave before and after each. Syncs only count, so they cost no time.
pub(super) struct Crashes {
    root: PathBuf,
    /// Every operation with a number that this divides fails: in turn before and after its effect.
    failing: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    operations: u64,
    /// The durable contents of the names that have changed since the last sync of their directory.
    unsynced: BTreeMap<PathBuf, Option<Bytes>>,
    /// The new files whose contents are not synced.
    unsynced_files: BTreeSet<PathBuf>,
    images: BTreeSet<Image>,
}

impl Crashes {
    pub(super) fn of(root: &Path, failing: u64) -> Arc<Self> {
        Arc::new(Self { root: root.to_owned(), failing, state: Mutex::default() })
    }

    /// What crashes could have left since the last call.
    pub(super) fn take(&self) -> BTreeSet<Image> {
        let mut state = self.state.lock().unwrap();
        self.capture(&mut state);
        std::mem::take(&mut state.images)
    }

    /// A kill leaves all files. A power failure may also undo any unsynced names, or empty unsynced files.
    fn capture(&self, state: &mut State) {
        let (killed, names) = (image_of(&self.root), state.unsynced.len());
        let mut emptied = killed.clone();
        for path in &state.unsynced_files {
            emptied
                .entry(path.strip_prefix(&self.root).unwrap().to_owned())
                .and_modify(Bytes::clear);
        }
        state.images.insert(emptied);
        let few = (0..1 << names.min(3))
            .map(|set: usize| (0..3).filter(|it| set >> it & 1 == 1).collect());
        for undone in few.chain([(0..names).collect::<Vec<_>>()]) {
            let mut image = killed.clone();
            for (path, durable) in undone.iter().filter_map(|at| state.unsynced.iter().nth(*at)) {
                let path = path.strip_prefix(&self.root).unwrap().to_owned();
                match durable {
                    Some(bytes) => image.insert(path, bytes.clone()),
                    None => image.remove(&path),
                };
            }
            state.images.insert(image);
        }
    }

    fn run(&self, effect: impl FnOnce(&mut State) -> io::Result<()>) -> io::Result<()> {
        let mut state = self.state.lock().unwrap();
        state.operations += 1;
        let failure = state
            .operations
            .is_multiple_of(self.failing)
            .then_some(state.operations / self.failing);
        self.capture(&mut state);
        if failure.is_none_or(|number| number % 2 == 0) {
            effect(&mut state)?;
            self.capture(&mut state);
        }
        failure.map_or(Ok(()), |_| Err(io::Error::other("a planned failure")))
    }
}

impl State {
    fn note_change(&mut self, path: &Path) {
        self.unsynced
            .entry(path.to_owned())
            .or_insert_with(|| fs::read(path).ok().map(Bytes::from));
    }
}

impl FileOperations for Crashes {
    fn create(&self, path: &Path) -> io::Result<fs::File> {
        self.run(|state| {
            state.note_change(path);
            state.unsynced_files.insert(path.to_owned());
            FileSystem.create(path).map(drop)
        })?;
        fs::File::create(path)
    }

    fn sync_file(&self, path: &Path, _: &fs::File) -> io::Result<()> {
        self.run(|state| {
            state.unsynced_files.remove(path);
            Ok(())
        })
    }

    fn make_directory(&self, path: &Path) -> io::Result<()> {
        self.run(|_| fs::create_dir_all(path))
    }

    fn link_or_copy(&self, _: &Path, _: &Path) -> io::Result<()> {
        unreachable!("only snapshots link files")
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.run(|_| fs::write(path, &bytes[..bytes.len() / 2]))?;
        self.run(|_| fs::write(path, bytes))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.run(|state| {
            state.note_change(to);
            FileSystem.rename(from, to)
        })
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.run(|state| {
            state.unsynced.retain(|name, _| name.parent() != Some(path));
            Ok(())
        })
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.run(|state| {
            state.note_change(path);
            FileSystem.remove_file(path)
        })
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        unreachable!("only snapshots remove directories")
    }
}

/// Real operations without syncs, for directories that are only checked.
struct Unsynced;

impl FileOperations for Unsynced {
    fn sync_file(&self, _: &Path, _: &fs::File) -> io::Result<()> {
        Ok(())
    }

    fn make_directory(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn link_or_copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        fs::write(path, bytes)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn sync_directory(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }
}

pub(super) fn open_unsynced(directory: &Path) -> (Tables, OpenReport) {
    open_unsynced_with(directory, options())
}

pub(super) fn open_unsynced_with(directory: &Path, options: TablesOptions) -> (Tables, OpenReport) {
    Tables::open_with(&directory.join("tables"), options, Arc::new(Unsynced)).unwrap()
}

pub(super) fn image_of(root: &Path) -> Image {
    let entries = ["", "tables", "tables/tables"].into_iter().flat_map(|folder| {
        let entries = fs::read_dir(root.join(folder)).into_iter().flatten();
        entries.map(move |entry| Path::new(folder).join(entry.unwrap().file_name()))
    });
    entries
        .filter_map(|name| Some((name.clone(), fs::read(root.join(name)).ok()?.into())))
        .collect()
}

pub(super) fn restore(image: &Image) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir_all(directory.path().join("tables/tables")).unwrap();
    image.iter().for_each(|(name, bytes)| fs::write(directory.path().join(name), bytes).unwrap());
    directory
}

/// Opens what a crash has left, also without each copy of the list. `states` has the map after each sequence.
fn check(image: &Image, promised: Sequence, states: &[BTreeMap<Bytes, Bytes>]) {
    let copies = ["tables/list.a", "tables/list.b"].map(Path::new);
    let differ = image.get(copies[0]) != image.get(copies[1]);
    for lost in [None].into_iter().chain(copies.into_iter().filter(|_| differ).map(Some)) {
        let directory = restore(image);
        lost.iter().for_each(|copy| fs::remove_file(directory.path().join(copy)).unwrap());
        let (tables, report) = open_unsynced(directory.path());
        assert_eq!(report, OpenReport::Opened);
        let persisted = tables.persisted_sequence();
        assert!(persisted >= promised, "{persisted:?} after {promised:?} was reported");
        assert_eq!(read_all(&tables), Vec::from_iter(states[persisted.0 as usize].clone()));
        assert_eq!(bytes_on_disk(&tables), tables.size().disk_bytes, "leftovers are deleted");
    }
}

/// Flushes and compacts, with a failure in every `failing` operations. Returns the numbers of crashes and of failed calls.
fn run(rounds: u64, failing: u64, options: TablesOptions) -> (usize, u32) {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path()));
    let (path, crashes) = (directory.path().join("tables"), Crashes::of(directory.path(), failing));
    let options = TablesOptions { memtable_bytes: 1_000, ..options };
    let (tables, _) = Tables::open_with(&path, options, crashes.clone()).unwrap();
    let (mut states, mut counts) = (vec![BTreeMap::new()], (0, 0));
    for round in 1..=rounds {
        let changes = random_changes(round, if round == 1 { 300 } else { 12 });
        states.push(states[states.len() - 1].clone());
        apply(&mut states[round as usize], &changes);
        tables.insert(changes, Sequence(round)).unwrap();
        tables.rotate();
        // As if a read had met damage, so that crashes hit evacuations too.
        if let Some(oldest) = tables.views.files().blobs.keys().next().filter(|_| round % 3 == 0) {
            tables.evacuations.note_damage(*oldest);
        }
        tables.evacuations.end_pause();
        for step in [|it: &Tables| it.flush().map(drop), |it: &Tables| it.compact()] {
            let promised = tables.persisted_sequence();
            match step(&tables) {
                Ok(()) => {}
                Err(EngineError::Io(_)) => counts.1 += 1,
                Err(error) => panic!("{error}"),
            }
            let images = crashes.take();
            images.iter().for_each(|image| check(image, promised, &states));
            // After the call, every crash must keep what it has reported.
            crashes.take().iter().for_each(|it| check(it, tables.persisted_sequence(), &states));
            assert_holds(&tables, &states[round as usize]);
            counts.0 += images.len();
        }
    }
    assert!(tables.work().compactions > 4, "{:?}", tables.work());
    counts
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_crash_at_any_operation_leaves_a_prefix_of_the_log() {
    let (crashes, failures) = run(18, u64::MAX, small_options());
    assert!(crashes > 200 && failures == 0, "{crashes}, {failures}");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn so_does_a_crash_after_operations_have_failed() {
    // The number has no divisor in common with the operations of a commit, so each of them fails at some time.
    for failing in [17, 19] {
        let (_, failures) = run(18, failing, small_options());
        assert!(failures > 8, "{failures}");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_crash_loses_no_value_of_a_blob_file() {
    assert!(run(10, u64::MAX, blob_options()).0 > 200);
    assert!(run(12, 29, blob_options()).1 > 4);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_crash_during_separations_and_masks_loses_no_value_of_a_blob_file() {
    run_with_masks(12, 47, blob_options());
}

/// Like [`run`], while tables become separate and are masked. After each crash the log is replayed. Returns the number of crashes.
fn run_with_masks(rounds: u64, failing: u64, options: TablesOptions) -> usize {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path()));
    let (path, crashes) = (directory.path().join("tables"), Crashes::of(directory.path(), failing));
    let options = TablesOptions { memtable_bytes: 1_000, ..options };
    let (tables, _) = Tables::open_with(&path, options, crashes.clone()).unwrap();
    let (mut log, mut model, mut count) = (Vec::new(), BTreeMap::new(), 0);
    for round in 1..=rounds {
        tables.want_separate((1..=(round / 2).min(3) as u32).map(TableId).collect());
        let changes = random_changes(round, if round == 1 { 150 } else { 12 });
        let mask = Some(random_mask(round)).filter(|it| tables.is_separate(it.table));
        for record in [Record::Insert(changes)].into_iter().chain(mask.map(Record::Mask)) {
            record.apply(&tables, Sequence(log.len() as u64 + 1), &mut model);
            log.push(record);
        }
        // In every other round the masks are ahead of the files.
        if round % 2 == 1 {
            tables.rotate();
        }
        for step in [|it: &Tables| it.flush().map(drop), Tables::compact, Tables::compact] {
            assert!(!matches!(step(&tables), Err(EngineError::Damaged(_))));
            // Otherwise a failure would end the separations of this test.
            tables.compactions.end_pause();
            assert_holds(&tables, &model);
            for image in crashes.take() {
                let directory = restore(&image);
                let ((tables, report), mut again) =
                    (open_unsynced(directory.path()), BTreeMap::new());
                assert_eq!(report, OpenReport::Opened);
                assert_eq!(
                    bytes_on_disk(&tables),
                    tables.size().disk_bytes,
                    "leftovers are deleted"
                );
                (1..).zip(&log).for_each(|(at, it)| it.apply(&tables, Sequence(at), &mut again));
                assert_eq!(read_all(&tables), Vec::from_iter(model.clone()));
                count += 1;
            }
        }
    }
    let masks = log.iter().filter(|record| matches!(record, Record::Mask(_))).count();
    assert!(masks >= 3 && tables.is_separate(TableId(3)), "{masks}");
    count
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_replay_completes_what_a_crash_has_left_of_separations_and_masks() {
    assert!(run_with_masks(14, u64::MAX, small_options()) > 150);
    run_with_masks(20, 23, small_options());
}

#[test]
fn a_crash_while_an_open_repairs_the_list_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    let mut states = vec![BTreeMap::new(); 3];
    let (copy, mut older) = (directory.path().join("tables/list.a"), Vec::new());
    for round in 1..=2 {
        older = fs::read(&copy).unwrap();
        let changes = random_changes(round, 20);
        states[round as usize..].iter_mut().for_each(|state| apply(state, &changes));
        tables.insert(changes, Sequence(round)).unwrap();
        flush_all(&tables);
    }
    drop(tables);
    fs::write(&copy, older).unwrap();
    let stale = image_of(directory.path());
    // With a failure in the save, as on a full disk, the open does without the outdated copy.
    for failing in [u64::MAX, 5] {
        let directory = restore(&stale);
        let crashes = Crashes::of(directory.path(), failing);
        drop(Tables::open_with(&directory.path().join("tables"), options(), crashes.clone()));
        for image in crashes.take() {
            let (directory, expected) = (restore(&image), &states[2]);
            assert_holds(&open_unsynced(directory.path()).0, expected);
        }
        assert_ne!(
            image_of(directory.path()).get(Path::new("tables/list.a")),
            stale.get(Path::new("tables/list.a"))
        );
    }
}
