//! The cost of repair follows the difference, not the data.

use quoit_core::Effect;
use quoit_core::peer::PeerMessage;

use super::{Bulk, real_rates};
use crate::membership::move_seat;
use crate::world::{WEST_AND_EAST, World, node, repair_often, repair_seldom};

fn assert_follows_the_difference(read_bytes: impl Fn(usize, usize) -> u64) {
    for partitions in [1, 97] {
        let [small, large] = [500, 5_000].map(|keys| read_bytes(keys, partitions));
        assert!(
            small > 0 && large <= 2 * small,
            "{partitions} partitions: {small} and {large} bytes"
        );
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn repairing_100_keys_costs_the_same_in_a_larger_store_also_after_restarts() {
    assert_follows_the_difference(|keys, partitions| {
        let mut bulk = Bulk::new(World::with(1, 3, real_rates), partitions);
        bulk.write(0..keys, 100);
        (1..=3).for_each(|id| bulk.world.flush(node(id)));
        bulk.world.crash(node(3), false);
        bulk.write((0..keys).step_by(keys / 100), 101);
        (1..=2).for_each(|id| bulk.world.crash(node(id), false));
        bulk.repair(true)
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn repairing_100_keys_that_the_journals_have_forgotten_costs_the_same_in_a_larger_store() {
    assert_follows_the_difference(|keys, partitions| {
        let keys = 5 * keys;
        let mut bulk = Bulk::new(World::with(1, 3, real_rates), partitions);
        bulk.write(0..keys, 100);
        bulk.world.ids().into_iter().for_each(|id| bulk.world.flush(id));
        // The stores count a table that has got files of its own, and take a step with each write.
        let until_us = bulk.world.time_us() + 2_000_000;
        bulk.run_until(true, |it| it.world.time_us() > until_us);
        bulk.world.run_ms(500);
        for id in bulk.world.ids() {
            bulk.world.flush(id);
            bulk.world.machine_mut(id).layout.store.memory_bytes_max = 32 << 10;
        }
        bulk.world.crash(node(3), false);
        bulk.write((0..keys).step_by(keys / 100), 101);
        for id in [node(1), node(2)] {
            bulk.world.flush(id);
            bulk.world.crash(id, false);
        }
        bulk.world.recover_all();
        bulk.world.run_ms(3_000);
        bulk.compare(false)
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn collecting_100_tombstones_costs_the_same_in_a_larger_store() {
    assert_follows_the_difference(|keys, partitions| {
        let mut bulk = Bulk::new(World::with(2, 3, repair_seldom), partitions);
        bulk.write(0..keys, 100);
        bulk.write((0..keys).step_by(keys / 100), 0);
        bulk.take_read_bytes();
        bulk.world.run_ms(40 * 60_000);
        (1..=3).for_each(|id| assert_eq!(bulk.world.core(node(id)).counters().collected, 100));
        bulk.take_read_bytes()
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_stale_range_is_read_at_most_five_times_with_journals_and_without() {
    for (is_busy, forgets, partitions) in
        [(false, false, 1), (true, false, 997), (false, true, 997), (true, true, 1)]
    {
        let mut bulk = Bulk::new(World::sized(3, 3, 4, real_rates), partitions);
        bulk.write(0..12_000, 1_000);
        bulk.world.crash(node(3), false);
        bulk.write(0..12_000, 1_001);
        for id in [node(1), node(2)].into_iter().filter(|_| forgets) {
            bulk.world.flush(id);
            bulk.world.crash(id, false);
        }
        let times = bulk.repair(is_busy) as f64 / bulk.held_bytes(node(1)) as f64;
        println!("{times:.2} times");
        assert!(times <= 5.0, "busy: {is_busy}, without journals: {forgets}");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_refill_gets_its_data_once_and_from_its_own_datacenter() {
    let world = World::placed(4, &WEST_AND_EAST, 16, |config| {
        real_rates(config);
        repair_often(config);
    });
    let mut bulk = Bulk::new(world, usize::MAX);
    bulk.write(0..8_000, 1_000);
    let bytes = bulk.held_bytes(node(3));
    bulk.world.wipe(node(3));
    bulk.world.seen = Some(Vec::new());
    bulk.world.recover_all();
    bulk.run_until(true, |it| it.held_bytes(node(3)) == bytes && it.world.distrusted(node(3)) == 0);
    let mut received = [0.0; 2];
    for (from, effect) in bulk.world.seen.take().expect("it was set") {
        use PeerMessage::{ChangesListed, Push, Reconciled};
        if let Effect::ToPeer {
            to, message: it @ (ChangesListed(_) | Push(_) | Reconciled(_)), ..
        } = effect
            && to == node(3)
        {
            let mut frame = Default::default();
            it.put(0, &mut frame);
            received[usize::from(from.0 > 3)] += frame.len() as f64 / bytes as f64;
        }
    }
    println!("near and far: {received:.3?}");
    assert!(received[0] + received[1] <= 1.15 && received[1] < 0.01);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_move_under_steady_writes_reads_its_large_virtual_node_once() {
    let mut bulk = Bulk::new(World::with(5, 4, real_rates), 1);
    bulk.write(0..20_000, 1_000);
    let (vnode, learner) = (bulk.world.vnode_of("0"), bulk.world.outsiders(bulk.table, "0")[0]);
    bulk.world.move_away(learner, 35_000);
    bulk.take_read_bytes();
    move_seat(&mut bulk.world, vnode, learner);
    bulk.run_until(false, |it| {
        let number = it.world.random.below(20_000) as usize;
        it.send(it.table, it.key(number), 1_000);
        it.world.primaries(it.table, "0").contains(&learner)
            && !it.world.record(node(1)).is_joint(vnode)
    });
    let times = bulk.take_read_bytes() as f64 / bulk.held_bytes(learner) as f64;
    println!("{times:.2} times, with the reads for the writes of clients");
    assert!(times < 2.0);
}
