//! The hybrid time at which changes begin.

use super::registers::change_in;
use super::*;

/// Submits a change after a pause of a minute, and returns the questions for the time.
fn after_a_pause(world: &mut World) -> Vec<Sent> {
    world.now = world.now.plus_us(60 * SECOND);
    let (_, effects) = world.submit(change(KeyCondition::Absent, None));
    effects.into_iter().map(|effect| sent(vec![effect])).collect()
}

fn time(milliseconds: u64) -> Box<RecordAnswer> {
    Box::new(RecordAnswer::new(None, HybridTime::ZERO.plus_ms(milliseconds)))
}

#[test]
fn a_change_after_a_pause_begins_at_the_later_time_of_two_primaries() {
    let mut world = World::connected(3);
    let asked = after_a_pause(&mut world);
    assert_eq!(asked.len(), 3);
    assert!(asked.iter().all(|it| matches!(it.message, ClientRequest::AskTime(_))));
    assert_eq!(world.answer(&asked[0], time(90_000)), []);
    assert_eq!(world.submit(change(KeyCondition::Present, None)).1, [], "it waits as well");
    let effects = world.answer(&asked[2], time(70_000));
    assert_eq!(effects.len(), 2);
    for effect in effects {
        assert_eq!(change_in(&sent(vec![effect])).id.begun, time(90_000).time);
    }
}

#[test]
fn a_change_goes_on_with_the_time_that_was_seen_if_no_node_tells_a_newer_one() {
    let mut world = World::connected(3);
    after_a_pause(&mut world);
    let (began, sent) = (world.now, sent(world.next()));
    assert_eq!(world.now.since_us(began), 250_000);
    assert_eq!([change_in(&sent).id.begun, change_in(&sent).head.time], [world.session.time(); 2]);
}

/// Hybrid time stands still while it is ahead of the clocks, unless a client moves it.
#[test]
fn a_busy_client_asks_for_no_time_and_sends_none_that_it_has_not_seen() {
    let mut world = World::connected(3);
    for _ in 0..10 {
        world.now = world.now.plus_us(10_000);
        let (id, sent) = world.send(change(KeyCondition::Absent, None));
        assert_eq!(change_in(&sent).head.time, world.session.time());
        assert!(ended(world.answer(&sent, changed(true)), id).is_ok());
    }
}

#[test]
fn an_idle_client_repeats_the_change_of_another_one_under_its_whole_id() {
    let mut world = World::connected(3);
    world.now = world.now.plus_us(60 * SECOND);
    let id = ChangeId { write: quoit_protocol::WriteId(1, 2), begun: time(59_000).time };
    assert_eq!(change_in(&sent(world.submit(change(KeyCondition::Absent, Some(id))).1)).id, id);
}
