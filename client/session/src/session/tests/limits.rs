//! Operations that the session itself refuses or ends.

use super::*;

#[test]
fn a_session_refuses_operations_above_its_limit() {
    let mut world = World::connected(3);
    for _ in 0..3 {
        sent(world.submit(get()).1);
    }
    let (id, effects) = world.submit(get());
    assert_eq!(ended(effects, id), Err(OperationError::Overloaded { in_flight_max: 3 }));
}

#[test]
fn operations_that_their_caller_has_given_up_make_room_for_others() {
    let mut world = World::connected(1);
    let given_up: Vec<OperationId> = (0..3).map(|_| world.submit(put(true)).0).collect();
    for operation in given_up {
        let outcome = ended(world.handle(Event::GivenUp { operation }), operation);
        // The write was sent, so it may be done.
        assert!(matches!(outcome, Err(OperationError::Unknown { .. })), "{outcome:?}");
        assert_eq!(world.handle(Event::GivenUp { operation }), []);
    }
    assert_eq!(world.session.in_flight(), 0);
    let (_, effects) = world.submit(get());
    sent(effects);
}

#[test]
fn a_table_that_the_record_does_not_have_is_unknown() {
    let mut world = World::connected(3);
    let (id, effects) = world.submit(Request::new(Get {
        head: Head::of(TableId(9)),
        key: key(),
        at_least: Seen::default(),
    }));
    assert_eq!(ended(effects, id), Err(OperationError::UnknownTable(TableId(9))));
}

#[test]
fn a_value_over_the_limit_is_refused_before_it_is_sent() {
    let mut world = World::connected(3);
    let bytes_max = Limits::default().value_bytes_max as usize;
    let value = Some(Bytes::from(vec![0; bytes_max + 1]));
    let (context, expiry, idempotent) = (Bytes::new(), Expiry::TableDefault, false);
    let (id, effects) =
        world.submit(Request::new(Write::new(TABLE, key(), value, context, expiry, idempotent)));
    let error = OperationError::TooLarge { what: "the value", bytes: bytes_max + 1, bytes_max };
    assert_eq!(ended(effects, id), Err(error));
}
