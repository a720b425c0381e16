//! Idempotent writes in `register` tables take effect once, whatever expiry they state.

use super::registers::change_in;
use super::*;

fn write(expiry: Expiry) -> Request {
    let (value, context) = (Some(Bytes::from_static(b"v")), Bytes::new());
    Request::new(Write::new(REGISTERS, key(), value, context, expiry, true))
}

#[test]
fn a_second_node_gets_an_idempotent_write_as_a_repeated_change() {
    for expiry in [Expiry::TableDefault, Expiry::AfterMs(5), Expiry::Never, Expiry::AtMs(5)] {
        let mut world = World::connected(3);
        let (id, effects) = world.submit(write(expiry));
        let (first, second) = (sent(effects), sent(world.next()));
        assert!(change_in(&second).is_repeated && change_in(&second).id == change_in(&first).id);
        let stated = match change_in(&second).action {
            KeyAction::Put { ttl_ms, .. } => ttl_ms.map_or(Expiry::TableDefault, Expiry::AfterMs),
            KeyAction::PutExpiring { expiry, .. } => expiry,
            ref other => panic!("{other:?}"),
        };
        assert_eq!(stated, expiry);
        assert_eq!(ended(world.answer(&second, changed(true)), id), Ok(Answer::Written(written())));
    }
}
