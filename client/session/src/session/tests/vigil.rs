//! Nodes that stop responding while their connections last.

use quoit_protocol::transaction::{StepVerdict, TransactionVerdict};

use super::transactions::{answer, call, puts};
use super::*;

/// Lets the looks pass until one has effects.
fn next_effects(world: &mut World) -> Vec<Effect> {
    std::iter::repeat_with(|| world.next()).find(|it| !it.is_empty()).expect("it is endless")
}

/// Sends a request, and waits for the probe of its node.
fn probed(request: Request) -> (World, OperationId, Sent, Sent) {
    let mut world = World::connected(3).vigilant();
    world.session.time_observed_at = world.now;
    let (id, first) = world.send(request);
    let probe = sent(next_effects(&mut world));
    assert!(matches!(probe.message, ClientRequest::AskTime(_)) && probe.link == first.link);
    (world, id, first, probe)
}

pub(super) fn plain_write(table: TableId) -> Request {
    Request::new(Write::new(table, key(), Some("v".into()), Bytes::new(), Expiry::Never, false))
}

#[test]
fn a_plain_write_to_a_register_is_repeated_after_the_window_of_its_blind_attempt() {
    let (mut world, _, first, _) = probed(plain_write(REGISTERS));
    let second = sent(next_effects(&mut world));
    let (ClientRequest::ChangeKey(one), ClientRequest::ChangeKey(two)) =
        (first.message, second.message)
    else {
        panic!("both are changes");
    };
    assert_ne!(first.link, second.link);
    assert_eq!((one.id, one.id.blind_ms(), two.is_repeated), (two.id, Some(250), true));
    assert_eq!(two.head.time, one.id.begun.plus_ms(250));
    assert_eq!(world.now, Instant(SECOND + 250_000));
}

#[test]
fn a_write_without_an_id_ends_as_unknown_within_a_second() {
    let (mut world, id, first, _) = probed(plain_write(TABLE));
    assert_eq!(sent(next_effects(&mut world)).link, first.link, "a second probe");
    let outcome = ended(next_effects(&mut world), id);
    assert!(matches!(outcome, Err(OperationError::Unknown { .. })), "{outcome:?}");
    assert!(world.now < Instant(2 * SECOND));
}

#[test]
fn a_transaction_keeps_its_results_if_its_node_pauses_for_half_a_second() {
    let (mut world, id, first, _) = probed(call(puts(&[REGISTERS])));
    let probe = sent(next_effects(&mut world));
    assert!(matches!(probe.message, ClientRequest::AskTime(_)), "{probe:?}");
    assert!(world.now >= Instant(SECOND + 500_000));
    let done = answer(TransactionVerdict::Done, &[StepVerdict::Fine]);
    assert_eq!(ended(world.answer(&first, done.clone()), id), Ok(Answer::Transacted(done)));
}

#[test]
fn a_node_from_which_packets_arrive_keeps_its_requests() {
    let (mut world, id, first, _) = probed(plain_write(TABLE));
    while world.now < Instant(4 * SECOND) {
        assert_eq!(Vec::from_iter(world.session.probed_links()), [first.link]);
        world.handle(Event::Heard { link: first.link });
        assert_eq!(world.next(), []);
    }
    assert!(ended(world.answer(&first, written()), id).is_ok());
}

#[test]
fn a_node_that_only_acknowledges_its_probes_keeps_a_write_without_an_id() {
    let (mut world, id, first, _) = probed(plain_write(TABLE));
    while world.now < Instant(3 * SECOND) {
        world.handle(Event::Heard { link: first.link });
        assert!(matches!(sent(next_effects(&mut world)).message, ClientRequest::AskTime(_)));
    }
    assert!(ended(world.answer(&first, written()), id).is_ok());
}

#[test]
fn a_pause_of_the_client_itself_blames_no_node() {
    let (mut world, id, first, _) = probed(plain_write(TABLE));
    world.now = world.now.plus_us(3 * SECOND);
    assert_eq!(world.tick(), []);
    assert!(ended(world.answer(&first, written()), id).is_ok());
}

#[test]
fn a_plain_write_that_has_missed_its_window_begins_again_with_a_longer_one() {
    let mut world = World::connected(3);
    world.session.time_observed_at = world.now;
    let (_, mut attempt) = world.send(plain_write(REGISTERS));
    for window_ms in [250, 500, 1_000] {
        let ClientRequest::ChangeKey(change) = &attempt.message else { panic!("{attempt:?}") };
        assert_eq!((change.id.blind_ms(), change.is_repeated), (Some(window_ms), false));
        attempt = sent(world.answer(&attempt, failure(FailureCode::Conflict, false)));
    }
}
