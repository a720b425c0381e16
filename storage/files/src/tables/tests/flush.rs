//! Flushes without space for all closed memtables.

use super::*;

#[test]
fn the_oldest_memtable_is_flushed_if_there_is_no_space_for_all() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    let held = |value: &'static str| vec![(Bytes::from("a"), Bytes::from(value))];
    for round in 1..=4 {
        put(&tables, "a", "replaced at once", 3 * round - 2);
        put(&tables, "a", &round.to_string(), 3 * round - 1);
        let value = (round == 1).then_some("removed later");
        tables.insert(vec![change("b", value)], Sequence(3 * round)).unwrap();
        tables.rotate();
    }
    assert_eq!(tables.pressure(), Pressure::Halt);
    for round in 1..=3 {
        // Make the second file fail, so that only the oldest memtable is flushed.
        let taken = tables.paths.table(tables.next_number.load(Ordering::Relaxed) + 1);
        fs::create_dir(&taken).unwrap();
        assert!(matches!(tables.flush(), Err(EngineError::Io(_))));
        fs::remove_dir(&taken).unwrap();
        assert_eq!(tables.persisted_sequence(), Sequence(3 * round));
        assert_eq!(read_all(&tables), held("4"));
    }
    assert_eq!(tables.pressure(), Pressure::None);
    drop(tables);
    let (tables, report) = open(directory.path());
    assert_eq!(report, OpenReport::Opened);
    assert_eq!(tables.persisted_sequence(), Sequence(9));
    assert_eq!(read_all(&tables), held("3"));
}
