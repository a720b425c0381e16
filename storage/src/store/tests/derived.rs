//! Due lists and rows of local indexes follow the states, also through crashes and damage.

use std::collections::BTreeSet;

use super::*;
use crate::engine::Direction;
use crate::version::{Extension, IndexRow};

const TABLE: TableId = TableId(1);
const INDEX: TableId = TableId(9);
const N: Placement = Placement::new(3);
pub(super) const NEVER: u64 = u64::MAX;

/// An item of the partition key "p".
fn item(number: u64) -> StoredKey {
    StoredKey::new(Token(5), TABLE, b"p", number.to_string().as_bytes()).unwrap()
}

fn row(sort: &str) -> IndexRow {
    IndexRow { index: INDEX, sort: Bytes::copy_from_slice(sort.as_bytes()) }
}

fn state(key: &StoredKey, ballot: u64, due: Option<u64>, rows: &[&str]) -> Version {
    let rows = rows.iter().map(|sort| row(sort)).collect();
    let extension = Extension { due: due.map(HybridTime), rows, ..Extension::default() };
    Version { extension: Some(Arc::new(extension)), ..version(key, ballot, 1, "v") }
}

fn accept(rig: &mut Rig, key: &StoredKey, state: Version) {
    let policy = ConflictPolicy::Register;
    let mutation = Mutation { policy, ..merge(key, SiblingSet::blind(state, &[])) };
    assert!(is_merged(&rig.writer.accept(mutation, None, false)));
}

fn put(rig: &mut Rig, number: u64, ballot: u64, due: Option<u64>, rows: &[&str]) {
    accept(rig, &item(number), state(&item(number), ballot, due, rows));
    rig.writer.commit().unwrap();
}

pub(super) fn due_search(table: TableId, until: u64) -> DueSearch {
    let (vnodes, until) = (Arc::new(options().vnodes.all().collect()), HybridTime(until));
    DueSearch { table, placement: N, vnodes, from: Bytes::new(), until, keys_max: 100 }
}

pub(super) fn step(rig: &mut Rig, search: &DueSearch) -> DueKeys {
    let found = rig.writer.due(std::slice::from_ref(search)).remove(0);
    rig.writer.commit().unwrap();
    found
}

/// The due times of a whole pass.
fn due_times(rig: &mut Rig, until: u64) -> Vec<u64> {
    let (mut search, mut times) = (due_search(TABLE, until), Vec::new());
    loop {
        let found = step(rig, &search);
        times.extend(found.keys.iter().map(|key| key.due.0));
        let Some(next) = found.next else { return times };
        search.from = next;
    }
}

fn row_search() -> RowSearch {
    RowSearch {
        table: TABLE,
        placement: N,
        index: INDEX,
        token: Token(5),
        partition: Bytes::from_static(b"p"),
        from: Bytes::new(),
        to: None,
        direction: Direction::Ascending,
        rows_max: 100,
        bytes_max: 1 << 20,
    }
}

/// The rows as text: "row=item ..", with "+" if more may follow.
fn shown_rows(rig: &Rig, search: &RowSearch) -> Option<String> {
    let (rows, more) = rig.reader.index_rows(search)?;
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let rows = rows.iter().map(|(row, item)| format!("{}={}", text(row), text(item)));
    Some(rows.chain(more.then(|| "+".to_owned())).collect::<Vec<_>>().join(" "))
}

fn rows(rig: &Rig) -> Option<String> {
    shown_rows(rig, &row_search())
}

/// Counts the rows, and the places on due lists.
pub(super) fn derived_entries(rig: &Rig) -> usize {
    let mut count = 0;
    rig.writer.engine.scan(&[], None, &mut |entry| {
        let at = StoredKey::from_bytes(entry.unwrap().0).unwrap();
        count += usize::from(at.is_derived() && at.garbage_key().is_none());
        true
    });
    count
}

/// Runs a whole scrub with its corrections. Returns their number.
fn scrub(rig: &mut Rig) -> usize {
    let found = rig.reader.scrub(&ScrubStep {
        listed: Default::default(),
        from: Bytes::new(),
        entries_max: 1_000,
        bytes_max: 1 << 20,
        unwanted: all_but(&[TABLE], &[]),
    });
    assert_eq!((found.strays.len(), found.dropped.len()), (0, 0));
    found.misderived.iter().for_each(|at| rig.writer.rederive(at).unwrap());
    rig.writer.commit().unwrap();
    found.misderived.len()
}

#[test]
fn rows_count_for_the_size_of_their_table() {
    let mut rig = Rig::new(1);
    let size = |rig: &Rig| rig.reader.figures().tables[0].1.bytes;
    put(&mut rig, 1, 10, None, &[]);
    let without_rows = size(&rig);
    put(&mut rig, 1, 20, None, &[&"a".repeat(1_000), &"b".repeat(1_000)]);
    assert!(size(&rig) >= without_rows + 4_000, "{} bytes", size(&rig));
    put(&mut rig, 1, 30, None, &[]);
    assert_eq!(size(&rig), without_rows);
}

#[test]
fn entries_come_and_go_with_their_states_and_count_nowhere_else() {
    let mut rig = Rig::new(1);
    put(&mut rig, 1, 10, Some(30), &["b"]);
    put(&mut rig, 2, 11, Some(20), &["a", "c"]);
    assert_eq!((due_times(&mut rig, 25), due_times(&mut rig, 30)), (vec![20], vec![20, 30]));
    put(&mut rig, 2, 12, None, &["c", "d"]);
    let mut rig = rig.crash();
    assert_eq!((due_times(&mut rig, NEVER), scrub(&mut rig)), (vec![30], 0));
    assert_eq!(rows(&rig).unwrap(), "b=1 c=2 d=2");

    let (page, _) = rig.reader.page(TABLE, PageRange::ALL, 9, 1 << 20, false).unwrap();
    assert_eq!(page.iter().map(|row| row.key.clone()).collect::<Vec<_>>(), [item(1), item(2)]);
    let set_of = |row: &PageRow| match &row.read.found {
        Found::Set(set) => (row.key.clone(), codec::decode(set).unwrap()),
        Found::Unreadable => panic!("nothing is damaged"),
    };
    rig.check_digests(&page.iter().map(set_of).collect());

    rig.apply(mutation(&item(1), Change::Drop));
    rig.writer.distrust(&[VnodeIndex(0)], Cause::Learning, Scope::All);
    rig.writer.forget(&item(2)).unwrap();
    rig.writer.commit().unwrap();
    assert_eq!((derived_entries(&rig), rows(&rig)), (0, None));
}

#[test]
fn rows_are_read_by_range_in_both_directions_and_only_for_their_partition_key() {
    let mut rig = Rig::new(2);
    for (number, sort) in (1..).zip(["d", "c", "b", "a"]) {
        put(&mut rig, number, 10, None, &[sort]);
    }
    let same_token = StoredKey::new(Token(5), TABLE, b"q", b"9").unwrap();
    accept(&mut rig, &same_token, state(&same_token, 10, None, &["bb"]));
    rig.writer.commit().unwrap();
    let middle = RowSearch { from: "b".into(), to: Some("d".into()), ..row_search() };
    for (search, expected) in [
        (middle.clone(), "b=3 c=2"),
        (RowSearch { direction: Direction::Descending, ..middle.clone() }, "c=2 b=3"),
        (RowSearch { from: "e".into(), ..middle }, ""),
        (RowSearch { rows_max: 2, ..row_search() }, "a=4 b=3 +"),
        (RowSearch { bytes_max: 0, ..row_search() }, "a=4 +"),
        (RowSearch { index: TableId(8), ..row_search() }, ""),
    ] {
        assert_eq!(shown_rows(&rig, &search).unwrap(), expected, "{search:?}");
    }
}

#[test]
fn a_batch_that_ends_after_any_record_leaves_no_state_without_its_entries() {
    let mut surplus = 0;
    for kept in 0..=5 {
        let mut rig = Rig::new(3);
        put(&mut rig, 1, 10, Some(20), &["old"]);
        accept(&mut rig, &item(1), state(&item(1), 11, Some(21), &["new"]));
        assert_eq!(rig.writer.batch.entries.len(), 5);
        rig.writer.batch.entries.truncate(kept);
        rig.writer.commit().unwrap();
        let mut rig = rig.crash();
        let (due, sort) = if kept > 2 { (21, "new=1") } else { (20, "old=1") };
        assert!(rows(&rig).unwrap().contains(sort), "{kept}");
        surplus += derived_entries(&rig) - 2;
        assert_eq!(due_times(&mut rig, NEVER), [due]);
        assert!(scrub(&mut rig) <= 1, "the pass has removed the surplus due entry");
        assert_eq!((rows(&rig).unwrap(), derived_entries(&rig)), (sort.to_owned(), 2));
    }
    assert_eq!(surplus, 6);
}

#[test]
fn entries_whose_records_are_damaged_are_derived_again_at_the_start() {
    let mut rig = Rig::new(4);
    put(&mut rig, 1, 10, Some(20), &["a"]);
    put(&mut rig, 2, 11, Some(21), &["b"]);
    let mut derived_again = 0;
    for at in [item(1).due_at(HybridTime(20)), item(1).row_key(&row("a")).unwrap()] {
        let (disk, tables) = rig.copy_killed();
        let place_in = |path: &String| {
            let content = disk.content(path)?;
            let start = content.windows(at.bytes().len()).position(|it| it == &at.bytes()[..])?;
            // The first byte of the value follows the placement and the key's checksum.
            Some((path.clone(), (start + at.bytes().len() + 5) as u64))
        };
        let (path, offset) = disk.paths().iter().find_map(place_in).unwrap();
        assert!(disk.flip_bit(&path, offset, 0));
        let damaged = try_open(&disk, &tables, &options(), None).unwrap();
        derived_again += damaged.report.damage.iter().filter(|it| it.contains("derived")).count();
        let mut damaged = damaged.crash();
        assert!(damaged.is_clean(), "{:?}", damaged.report);
        assert_eq!(due_times(&mut damaged, NEVER), [20, 21]);
        assert_eq!(rows(&damaged).unwrap(), "a=1 b=2");
    }
    assert_eq!(derived_again, 2);
}

#[test]
fn entries_of_a_block_that_was_given_up_are_not_trusted_before_they_are_derived_again() {
    for at in [item(1).due_at(HybridTime(20)), item(1).row_key(&row("a")).unwrap()] {
        for crashes in [false, true] {
            let mut rig = Rig::new(5);
            put(&mut rig, 1, 10, Some(20), &["a"]);
            rig.flush();
            rig.tables.damage(at.bytes());
            let lost = [at.bytes().clone()..[&at.bytes()[..], &[0]].concat().into()];
            rig.writer.distrust_ranges(&lost);
            rig.writer.commit().unwrap();
            // A checkpoint is saved before the cut.
            rig.apply(write(&key(6), 1, "other"));
            rig.flush();
            rig.tables.cut_out_damage();
            rig.writer.report_loss(&lost);
            options().vnodes.all().for_each(|vnode| rig.writer.trust(vnode));
            rig.writer.commit().unwrap();
            if crashes {
                rig = rig.crash();
            } else {
                assert_eq!(rows(&rig), None);
                let first = step(&mut rig, &due_search(TABLE, NEVER));
                assert!(first.is_deriving && !first.is_complete);
            }
            assert!(step(&mut rig, &due_search(TABLE, NEVER)).is_complete);
            assert_eq!((due_times(&mut rig, NEVER), rows(&rig).unwrap()), (vec![20], "a=1".into()));
        }
    }
}

#[test]
fn the_scrub_repairs_a_wrong_row_and_keeps_that_of_a_damaged_state() {
    let mut rig = Rig::new(6);
    put(&mut rig, 1, 10, None, &["a"]);
    put(&mut rig, 2, 11, None, &["b"]);
    rig.flush();
    let [a, b] = [(1, "a"), (2, "b")].map(|(it, sort)| item(it).row_key(&row(sort)).unwrap());
    rig.tables.misplace(a.bytes(), b.bytes());
    rig.tables.misplace(item(2).bytes(), item(1).bytes());
    rig.writer.mark_incomplete(item(2), N).unwrap();
    assert_eq!(rows(&rig), None);
    rig.writer.commit().unwrap();
    scrub(&mut rig);
    assert_eq!(rows(&rig).unwrap(), "a=1 b=2");
}

#[test]
fn a_list_that_fits_into_memory_is_not_scanned_again() {
    let mut rig = Rig::new(7);
    assert_eq!(step(&mut rig, &due_search(TABLE, NEVER)).earliest, None);
    put(&mut rig, 1, 10, Some(20), &[]);
    rig.flush();
    rig.tables.damage(item(1).due_at(HybridTime(20)).bytes());
    let found = step(&mut rig, &due_search(TABLE, NEVER));
    assert!(found.is_complete && found.keys.len() == 1);
    assert!(!step(&mut rig.crash(), &due_search(TABLE, NEVER)).is_complete, "a start scans it");
}

#[test]
fn a_list_that_is_longer_than_its_front_is_searched_whole_while_keys_come_and_go() {
    let mut rig =
        Rig::with(8, StoreOptions { vnodes: options().vnodes, ..StoreOptions::default() });
    // With these keys, the front has room for about 60 entries.
    let long =
        |number: u64| StoredKey::new(Token(number << 56), TABLE, &[b'p'; 2_000], b"").unwrap();
    let (mut model, mut random) = (BTreeMap::new(), 8_u64);
    for round in 1..=12 {
        for ballot in round * 100..round * 100 + 60 {
            random = xxh3_64_with_seed(b"next", random);
            let number = random % 256;
            let due = (random >> 8 & 3 > 0 && round % 5 > 0).then_some(random >> 40);
            accept(&mut rig, &long(number), state(&long(number), ballot, due, &[]));
            model.insert(number, due);
        }
        rig.writer.commit().unwrap();
        let mut expected: Vec<u64> = model.values().flatten().copied().collect();
        expected.sort_unstable();
        let found = step(&mut rig, &due_search(TABLE, 0));
        assert_eq!(found.earliest, expected.first().copied().map(HybridTime));
        expected.retain(|due| *due <= round << 21);
        assert_eq!(due_times(&mut rig, round << 21), expected);
    }
    let vnodes = Arc::new(BTreeSet::from([VnodeIndex(2)]));
    let found = step(&mut rig, &DueSearch { vnodes, ..due_search(TABLE, NEVER) });
    let held = model.range(64..96).filter(|(_, due)| due.is_some());
    assert_eq!(found.keys.len(), held.count());
}

#[test]
fn a_tombstone_with_events_is_not_garbage_collected() {
    let mut rig = Rig::new(9);
    for (number, due) in [(1, Some(20)), (2, None)] {
        let deleted = Version { content: Content::Tombstone, ..state(&item(number), 10, due, &[]) };
        accept(&mut rig, &item(number), deleted);
    }
    rig.writer.commit().unwrap();
    rig.writer.raise_floor(VnodeIndex(0), HybridTime(1 << 50));
    for number in [1, 2] {
        let policy = ConflictPolicy::Register;
        rig.apply(Mutation { policy, ..mutation(&item(number), Change::Collect) });
    }
    assert_eq!((due_times(&mut rig, NEVER), rig.read(&item(2))), (vec![20], absent()));
}
