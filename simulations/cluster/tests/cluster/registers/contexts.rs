//! A condition on a context is true exactly if nobody has written the key since, as long as nothing fails.

use quoit_protocol::change::{RULES_LEASE_MS, bind_context};

use super::*;
use crate::world::{WEST_AND_EAST, delete, repair_seldom};

/// Time after which a deletion has been settled and garbage-collected.
const COLLECTED_MS: u64 = 45 * 60_000;

/// Writes values, each followed at once by a change whose condition is false. Repair has time to run in between.
fn check_contexts_stay(mut client: Client, value: &str) {
    let at = client.world.primaries(client.table, "k")[0];
    for number in 0..30 {
        let context = client.put_at(at, KeyCondition::Any, value).context;
        assert!(!client.put_at(at, KeyCondition::Absent, "rival").is_done);
        client.world.run_ms(if number % 3 == 0 { 4_000 } else { 50 });
        let read = client.world.get(at, client.table, "k").expect("all are up");
        assert_eq!(read.context, context, "write {number}");
        assert!(client.put_at(at, KeyCondition::Context(context), "small").is_done);
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_context_of_a_large_value_stays_although_small_messages_are_faster() {
    for seed in 0..3 {
        let mut client = Client::new(seed, 3);
        client.world.set_bytes_per_second(100_000_000);
        check_contexts_stay(client, &"x".repeat(70_000));
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_context_stays_although_direct_messages_are_faster_than_relayed_ones() {
    let world = World::placed(1, &WEST_AND_EAST, 8, |config| {
        (config.repair_interval_ms, config.datacenter_interval_ms) = (2_000, 2_000);
    });
    check_contexts_stay(Client::of(world, 3), "v");
}

#[test]
fn a_false_condition_waits_for_a_slow_replica_that_holds_the_state() {
    let mut client = Client::of(World::new(1, 3), 3);
    let [coordinator, slow, behind] = client.coordinators("k");
    client.world.cut(coordinator, behind);
    let context = client.put_at(coordinator, KeyCondition::Any, "v").context;
    client.world.recover_all();
    client.world.run_ms(10);
    client.world.pause(slow, 100);
    let refused = client.put_at(coordinator, KeyCondition::Absent, "rival");
    assert_eq!((refused.is_done, refused.context), (false, context));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_context_of_an_absent_key_does_not_fit_again_after_a_write_a_deletion_and_garbage_collection()
{
    let mut client = Client::of(World::with(1, 3, repair_seldom), 3);
    let (at, table) = (node(1), client.table);
    let of_read = client.world.get(at, table, "k").expect("all are up").context;
    let of_refusal = client.put_at(at, KeyCondition::Present, "v").context;
    assert_eq!(of_read, of_refusal);
    assert!(client.put_at(at, KeyCondition::Context(of_read.clone()), "v").is_done);
    client.world.put(at, table, delete("k")).expect("all are up");
    client.world.run_ms(COLLECTED_MS);
    assert!(client.world.stored(at, table, "k").expect("readable").is_empty());

    client.seen = client.world.get(at, table, "k").expect("all are up").time;
    let refused = client.put_at(at, KeyCondition::Context(of_read), "late");
    assert!(!refused.is_done);
    assert_eq!(refused.context, client.world.get(at, table, "k").expect("all are up").context);
    assert!(client.put_at(at, KeyCondition::Context(refused.context), "new").is_done);
}

#[test]
fn a_bound_context_fits_only_while_its_record_is_certainly_in_force() {
    let mut client = Client::new(1, 5);
    let [at, second, _] = client.coordinators("k");
    let fits = |client: &mut Client, epoch| {
        let context = client.put_at(at, KeyCondition::Any, "v").context;
        client.put_at(at, KeyCondition::Context(bind_context(&context, epoch)), "w").is_done
    };
    let earlier = client.world.record(at).epoch;
    client.world.table("other", options(ConflictPolicy::Latest));
    let present = client.world.record(at).epoch;
    assert!(!fits(&mut client, earlier));
    assert!(fits(&mut client, present));
    client.world.cut_off(&[at, second]);
    client.world.run_ms(RULES_LEASE_MS);
    assert!(!fits(&mut client, present));
}
