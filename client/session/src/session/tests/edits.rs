//! Edits whose id the caller has chosen.

use quoit_protocol::WriteId;
use quoit_protocol::edit::{ChosenId, EditAction, EditKey, ItemEdit};

use super::*;

const CHOSEN: ChangeId = ChangeId { write: WriteId(1, 2), begun: HybridTime(u64::MAX / 4) };

fn edit(id: Option<ChangeId>) -> Request {
    let edit =
        ItemEdit { condition: None, action: EditAction::Delete, returned: Default::default() };
    let chosen = id.map(|id| ChosenId { id, is_repeated: false, attempt: None });
    Request::new(EditKey::new(REGISTERS, key(), edit, chosen))
}

fn id_in(sent: &Sent) -> (ChangeId, bool) {
    let ClientRequest::EditKey(edit) = &sent.message else { panic!("{:?}", sent.message) };
    (edit.id, edit.is_repeated)
}

#[test]
fn all_attempts_have_the_chosen_id_and_the_beginning_of_the_first() {
    let mut world = World::connected(3);
    let first = sent(world.submit(edit(Some(CHOSEN))).1);
    world.session.time = CHOSEN.begun.plus_ms(1);
    assert_eq!(world.answer(&first, failure(FailureCode::NotServing, false)), []);
    let second = sent(world.next());
    let third = sent(world.lose(second.link));
    let ids = [&first, &second, &third].map(id_in);
    assert_eq!(ids, [(CHOSEN, false), (CHOSEN, false), (CHOSEN, true)]);
}

#[test]
fn a_first_edit_begins_no_earlier_than_the_time_that_the_session_has_seen() {
    let mut world = World::connected(3);
    world.session.time = CHOSEN.begun.plus_ms(1);
    let first = sent(world.submit(edit(Some(CHOSEN))).1);
    assert_eq!(id_in(&first).0, ChangeId { begun: CHOSEN.begun.plus_ms(1), ..CHOSEN });
}

#[test]
fn only_an_edit_with_an_id_of_the_session_is_begun_again_after_a_conflict() {
    let mut world = World::connected(3);
    let (id, effects) = world.submit(edit(Some(CHOSEN)));
    let effects = world.answer(&sent(effects), failure(FailureCode::Conflict, false));
    assert!(matches!(ended(effects, id), Err(OperationError::Refused { .. })));

    let first = sent(world.submit(edit(None)).1);
    let second = sent(world.answer(&first, failure(FailureCode::Conflict, false)));
    assert_ne!(id_in(&first).0.write, id_in(&second).0.write);
}

#[test]
fn each_sending_of_a_call_has_a_greater_number_and_only_the_first_may_be_made_in_doubt() {
    let mut world = World::connected(3);
    let edit =
        ItemEdit { condition: None, action: EditAction::Delete, returned: Default::default() };
    let chosen = ChosenId { id: CHOSEN, is_repeated: true, attempt: Some(20) };
    let first =
        sent(world.submit(Request::new(EditKey::new(REGISTERS, key(), edit, Some(chosen)))).1);
    let second = sent(world.lose(first.link));
    let fields = [first, second].map(|sent| match sent.message {
        ClientRequest::EditKey(edit) => (edit.attempt, edit.may_be_made_again),
        other => panic!("{other:?}"),
    });
    assert_eq!(fields, [(Some(20), true), (Some(21), false)]);
}
