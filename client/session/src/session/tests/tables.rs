//! Changes of the tables.

use quoit_protocol::{AskNewerRecord, RecordAnswer, TableChange};
use quoit_ring::{Epoch, HybridTime, TableOptions};

use super::*;

fn answer_with(epoch: u64) -> Box<RecordAnswer> {
    Box::new(RecordAnswer::new(Some(record(epoch, 3).into()), HybridTime::ZERO))
}

#[test]
fn a_node_that_has_not_heard_of_a_drop_cannot_call_the_creation_of_the_table_done() {
    let mut world = World::connected(3);
    let (id, effects) =
        world.submit(Request::new(ChangeTables::new(TableChange::Drop { name: "t".into() })));
    let mut effects = world.answer(&sent(effects), answer_with(2));
    effects.retain(|effect| matches!(effect, Effect::Complete { .. }));
    ended(effects, id).expect("the table is dropped");

    let create = TableChange::Create { name: "t".into(), options: TableOptions::default() };
    let (id, effects) = world.submit(Request::new(ChangeTables::new(create)));
    assert_eq!(world.answer(&sent(effects), answer_with(1)), []);
    let again = sent(world.next());
    let mut effects = world.answer(&again, answer_with(3));
    effects.retain(|effect| matches!(effect, Effect::Complete { .. }));
    assert!(matches!(ended(effects, id), Ok(Answer::Record(record)) if record.epoch.0 == 3));
}

#[test]
fn a_creation_that_has_found_no_majority_ends_as_not_done() {
    let mut world = World::connected(3);
    let create = TableChange::Create { name: "t".into(), options: TableOptions::default() };
    let (id, first) = world.send(Request::new(ChangeTables::new(create)));
    let outcome = ended(world.answer(&first, failure(FailureCode::Unavailable, false)), id);
    assert!(matches!(outcome, Err(OperationError::Refused { .. })), "{outcome:?}");
}

#[test]
fn a_record_that_the_session_has_is_not_sent_again() {
    let mut world = World::connected(3);
    let absent = || Box::new(RecordAnswer::new(None, HybridTime::ZERO));
    let (id, asked) = world.send(Request::new(AskRecord::default()));
    let known = quoit_protocol::KnownTables::briefly(&record(1, 3));
    assert_eq!(asked.message, AskNewerRecord { have: Epoch(1), known }.into());
    let outcome = ended(world.answer(&asked, absent()), id);
    assert_eq!(outcome, Ok(Answer::Record(Arc::new(record(1, 3)))));
}
