//! One slow replica of three fails no request, also while the cluster record changes.

use quoit_protocol::delays::Delayed;
use quoit_protocol::{ClientRequest, TableChange};
use quoit_ring::layout::Staged;
use quoit_ring::{ConflictPolicy, TableId};

use crate::closings::often;
use crate::membership::change_member;
use crate::world::{
    Callers, World, addition_of, get_of, member, node, options, plain_put_of, transaction_of,
};

/// Three nodes with tables of two policies, and callers that send them requests of all kinds.
pub fn busy_world(seed: u64) -> (World, Callers) {
    let (mut world, registers) =
        World::with(seed, 3, often).and_table(options(ConflictPolicy::Register));
    let latest = world.table("latest", options(ConflictPolicy::Latest));
    world.start_sessions();
    let mut callers = Callers::new(6, 40, move |number| any_request(registers, latest, number));
    callers.run_ms(&mut world, 1_000);
    let seen = callers.finish(&mut world);
    assert!(seen.last_error.is_none(), "{seen:?}");
    (world, callers)
}

fn any_request(registers: TableId, latest: TableId, number: u64) -> ClientRequest {
    let name = format!("key {number}");
    match number % 6 {
        0 => plain_put_of(registers, &name),
        1 => addition_of(registers, &name),
        2 => transaction_of(registers, [format!("{name} a"), format!("{name} b")]),
        3 => get_of(registers, &name),
        4 => plain_put_of(latest, &name),
        _ => get_of(latest, &name),
    }
}

const SLOWNESSES: [fn(&mut World); 3] = [
    |world| world.slow_down_disk(node(3), 400),
    |world| world.slow_down_disk(node(3), 3_000),
    |world| world.slow_down_links(node(3), 200),
];

#[test]
fn one_slow_node_fails_no_request_while_tables_are_created() {
    for (seed, slow_down) in (1..).zip(SLOWNESSES) {
        let (mut world, mut callers) = busy_world(seed);
        slow_down(&mut world);
        callers.run_ms(&mut world, 2_000);
        for name in ["a", "b", "c", "d"].map(str::to_owned) {
            let options = options(ConflictPolicy::Latest);
            world.change_tables(node(1), TableChange::Create { name, options });
            callers.run_ms(&mut world, 2_000);
        }
        let seen = callers.finish(&mut world);
        assert!(seen.last_error.is_none() && seen.done > 200, "slowness {seed}: {seen:?}");
    }
}

#[test]
fn one_slow_node_fails_no_request_while_another_node_joins() {
    for (seed, slow_down) in (1..).zip(SLOWNESSES) {
        let (mut world, mut callers) = busy_world(seed);
        slow_down(&mut world);
        callers.run_ms(&mut world, 10_000);
        change_member(&mut world, Staged::Join(member(node(4), "d")));
        world.add(node(4), node(1));
        let before = world.core(node(1)).epoch();
        callers.run_ms(&mut world, 20_000);
        let seen = callers.finish(&mut world);
        assert!(seen.last_error.is_none() && seen.done > 500, "slowness {seed}: {seen:?}");
        assert!(world.core(node(1)).epoch() > before, "slowness {seed}: the moves go on");
    }
}

#[test]
fn a_node_that_lags_saves_only_the_newest_of_the_records_that_wait() {
    let (mut world, _) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    world.machine_mut(node(3)).layout.batch_requests_max = 1;
    world.slow_down_disk(node(3), 1_000);
    for number in 0..20 {
        let (name, options) = (format!("t{number}"), options(ConflictPolicy::Latest));
        world.change_tables(node(1), TableChange::Create { name, options });
    }
    world.run_ms(8_000);
    assert_eq!(world.core(node(3)).epoch(), world.core(node(1)).epoch());
}

#[test]
fn the_status_of_a_node_says_while_its_disk_is_slow() {
    let (mut world, mut callers) = busy_world(1);
    let is_named = |world: &mut World, id| {
        world.status(node(id)).problems.iter().any(|it| it.contains("the disk is slow"))
    };
    world.slow_down_disk(node(3), 400);
    callers.run_ms(&mut world, 3_000);
    assert_eq!([1, 2, 3].map(|id| is_named(&mut world, id)), [false, false, true]);
    world.slow_down_disk(node(3), 0);
    callers.run_ms(&mut world, 1_000);
    assert!(!is_named(&mut world, 3));
}

#[test]
fn the_status_of_a_node_says_while_it_lags_in_saving_the_record_unless_all_do() {
    for (syncs_ms, expected) in [([0, 0, 1_500], [false, false, true]), ([400; 3], [false; 3])] {
        let (mut world, _) = World::with_table(1, 3, options(ConflictPolicy::Latest));
        let named = |world: &mut World| {
            let mut problems = |id| world.status(node(id)).problems.concat();
            [1, 2, 3].map(|id| problems(id).contains("slow to save the cluster record"))
        };
        (1..).zip(syncs_ms).for_each(|(id, sync_ms)| world.slow_down_disk(node(id), sync_ms));
        for number in 0..16 {
            let (name, options) = (format!("t{number}"), options(ConflictPolicy::Latest));
            world.change_tables(node(1), TableChange::Create { name, options });
            world.run_ms(500);
            assert!(number > 2 || named(&mut world) == [false; 3], "a short lag is no problem");
        }
        assert_eq!(named(&mut world), expected);
        world.slow_down_disk(node(3), 0);
        world.run_ms(8_000);
        assert_eq!(named(&mut world), [false; 3]);
    }
}

#[test]
fn a_node_that_stands_still_again_and_again_reports_a_lasting_delay_but_not_after_one_pause() {
    let (mut world, _) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    let delay_ms = |world: &mut World, id| {
        Delayed::EventLoop.of(&world.status(node(id))).expect("all nodes report it").lasting_ms
    };
    world.run_ms(20_000);
    world.pause(node(3), 20_000);
    world.run_ms(21_000);
    assert_eq!(delay_ms(&mut world, 3), 0);
    for _ in 0..16 {
        world.pause(node(3), 1_500);
        world.run_ms(1_510);
    }
    assert!(delay_ms(&mut world, 3) >= 400 && delay_ms(&mut world, 1) == 0);
    world.run_ms(4_000);
    assert_eq!(delay_ms(&mut world, 3), 0);
}
