//! Messages and documents without the tables that their reader has.

use quoit_protocol::RecordDelta;

use super::*;
use crate::messages::document::write_file;
use crate::messages::peer::AskRecord;

/// An upgraded record of this epoch with as many tables, all but the last of which the record before has too.
fn with_tables(epoch: u32) -> ClusterRecord {
    let table = |id| Table::new(TableId(id), format!("{id:0>60}"), TableOptions::default());
    let mut record = record(1).with_tables((1..=epoch).map(table).collect());
    (record.epoch, record.table_id_next) = (Epoch(epoch.into()), TableId(epoch + 1));
    record.upgrade();
    record
}

/// The record of this epoch, without the tables of the one before.
fn delta_of(epoch: u32) -> RecordDelta {
    let known = KnownTables::exactly(&with_tables(epoch - 1));
    RecordDelta::new(&with_tables(epoch), &known)
}

/// The name and the content of the document that the effects save.
fn saved(effects: Effects) -> (&'static str, bytes::Bytes) {
    let document = |effect| match effect {
        Effect::ToStorage { request: StorageRequest::Save { name, bytes }, .. } => {
            Some((name, bytes))
        }
        _ => None,
    };
    effects.into_iter().find_map(document).expect("a document is saved")
}

#[test]
fn an_accepted_delta_survives_a_restart_with_the_record_before() {
    let accept = Box::new(Accept { ballot: ballot(5, 2), record: delta_of(9) });
    let (_, vote) = saved(deliver(&mut voter_with(&with_tables(8)), 2, accept));
    let whole = write_file(&with_tables(8));
    assert!(vote.len() < whole.len() / 2);
    let documents = BTreeMap::from([(VOTE_FILE, vote), (RECORD_FILE, whole)]);
    let state = RecordState::load::<StateError>(|name| Ok(documents.get(name).cloned()));
    let after =
        Voter::new(NodeId(1), genesis(), state.expect("intact"), Random::new(9), Instant(0));
    assert_eq!(after.accepted(), Some((ballot(5, 2), with_tables(9))));
}

#[test]
fn a_node_asks_for_a_decided_record_that_it_cannot_complete() {
    let mut voter = voter_with(&with_tables(7));
    let asked = messages(deliver(&mut voter, 2, Box::new(Decided { record: delta_of(9) })));
    let known = KnownTables::briefly(&with_tables(7));
    assert_eq!(asked, [AskRecord { have: Epoch(7), known }.into()]);
}

#[test]
fn after_a_failed_save_the_next_record_is_saved_whole() {
    let mut voter = voter_with(&with_tables(7));
    let mut document_of = |epoch, result| {
        let effects =
            deliver(&mut voter, 2, Box::new(Decided { record: with_tables(epoch).into() }));
        voter.on_record_saved(result, Instant(0), &mut Effects::new());
        saved(effects).0
    };
    let full = Err("full".to_owned());
    let documents = [document_of(8, full), document_of(9, Ok(())), document_of(10, Ok(()))];
    assert_eq!(documents, [RECORD_FILE, RECORD_FILE, CHANGES_FILE]);
}

#[test]
fn after_a_failed_save_no_earlier_record_is_saved() {
    let mut voter = voter_with(&with_tables(7));
    follow(&mut voter, &with_tables(8));
    deliver(&mut voter, 2, Box::new(Decided { record: with_tables(10).into() }));
    voter.on_record_saved(Err("no sync".to_owned()), Instant(0), &mut Effects::new());
    assert_eq!(deliver(&mut voter, 2, Box::new(Decided { record: with_tables(9).into() })), []);
    follow(&mut voter, &with_tables(10));
    assert_eq!(voter.epoch(), Epoch(10));
}
