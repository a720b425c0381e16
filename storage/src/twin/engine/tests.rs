use proptest::prelude::*;

use super::*;
use crate::twin::contract::{self, Step};

fn reopen(tables: &TwinTables) -> impl FnMut(Option<Box<dyn Engine>>) -> Box<dyn Engine> {
    let tables = tables.clone();
    move |_| Box::new(tables.open())
}

fn change(key: &'static str, value: Option<&'static str>) -> Change {
    Change {
        key: Bytes::from_static(key.as_bytes()),
        value: value.map(|value| Bytes::from_static(value.as_bytes())),
    }
}

fn flush_all(engine: &TwinEngine) {
    engine.rotate();
    engine.flush().unwrap();
}

#[test]
fn the_twin_keeps_the_contract() {
    contract::check(&mut reopen(&TwinTables::new()));
}

proptest! {
    #[test]
    #[ignore = "slow: .ci/deep scenarios"]
    fn random_steps_agree_with_the_model(
        codes in proptest::collection::vec(any::<(u8, u16, u16)>(), 1..120),
    ) {
        let steps: Vec<Step> = codes.into_iter().map(Step::from_code).collect();
        contract::run(&steps, &mut reopen(&TwinTables::new()));
    }
}

#[test]
fn damage_is_reported_until_a_newer_insert_is_flushed_over_it() {
    let engine = TwinEngine::new();
    engine.insert(vec![change("a", Some("1")), change("b", Some("1"))], Sequence(1)).unwrap();
    flush_all(&engine);
    engine.tables().damage(b"a");
    assert!(matches!(engine.get(b"a"), Err(EngineError::Damaged(_))));
    assert_eq!(engine.get(b"b").unwrap().unwrap(), "1");
    let mut seen = Vec::new();
    engine.scan(b"", None, &mut |item| {
        seen.push(item.is_ok());
        true
    });
    assert_eq!(seen, [false], "a scan ends at the damage");

    engine.insert(vec![change("a", Some("2"))], Sequence(2)).unwrap();
    assert_eq!(engine.get(b"a").unwrap().unwrap(), "2");
    let engine = engine.crash();
    assert!(matches!(engine.get(b"a"), Err(EngineError::Damaged(_))));
    engine.insert(vec![change("a", None)], Sequence(2)).unwrap();
    flush_all(&engine);
    assert_eq!(engine.crash().get(b"a").unwrap(), None);
}

#[test]
fn a_failed_flush_loses_nothing() {
    let engine = TwinEngine::new();
    engine.insert(vec![change("a", Some("1"))], Sequence(1)).unwrap();
    engine.rotate();
    engine.tables().fail_flushes(1);
    assert!(matches!(engine.flush(), Err(EngineError::Io(_))));
    assert_eq!(engine.persisted_sequence(), Sequence(0));
    assert_eq!(engine.get(b"a").unwrap().unwrap(), "1");
    assert_eq!(engine.flush().unwrap(), Sequence(1));
}

#[test]
fn a_flush_with_space_for_one_memtable_writes_the_oldest() {
    let engine = TwinEngine::new();
    for sequence in 1..=2 {
        engine.insert(vec![change("a", Some("1"))], Sequence(sequence)).unwrap();
        engine.rotate();
    }
    engine.tables().flush_singly(true);
    assert!(matches!(engine.flush(), Err(EngineError::Io(_))));
    assert_eq!(engine.persisted_sequence(), Sequence(1));
    assert_eq!(engine.flush().unwrap(), Sequence(2));
}

#[test]
fn an_engine_from_before_a_crash_fails() {
    let engine = TwinEngine::new();
    let after = engine.crash();
    assert!(engine.get(b"a").is_err());
    assert!(engine.insert(vec![], Sequence(1)).is_err());
    assert!(engine.flush().is_err());
    assert!(after.get(b"a").is_ok());
}

#[test]
fn a_scan_keeps_its_state_while_its_visitor_inserts() {
    let engine = TwinEngine::new();
    engine.insert(vec![change("a", Some("1")), change("b", Some("1"))], Sequence(1)).unwrap();
    let mut seen = Vec::new();
    engine.scan(b"", None, &mut |item| {
        seen.push(item.unwrap().1);
        let next = Sequence(1 + seen.len() as u64);
        engine.insert(vec![change("b", Some("2")), change("c", Some("2"))], next).unwrap();
        flush_all(&engine);
        true
    });
    assert_eq!(seen, ["1", "1"]);
}

#[test]
fn lost_tables_are_empty() {
    let engine = TwinEngine::new();
    engine.insert(vec![change("a", Some("1"))], Sequence(1)).unwrap();
    flush_all(&engine);
    let tables = engine.tables();
    tables.lose();
    let engine = tables.open();
    assert_eq!(engine.get(b"a").unwrap(), None);
    assert_eq!(engine.persisted_sequence(), Sequence(0));
}
