//! Siblings that are too large together for one message. They are read and replaced part by part, and each replica
//! gets all of them.

use std::collections::BTreeSet;

use quoit_core::peer::PeerMessage;
use quoit_core::{CoreConfig, Effect};
use quoit_protocol::{Got, Seen};
use quoit_ring::{ConflictPolicy, Level, TableId};

use crate::world::{Put, World, delete, node, options, put, repair_often};

/// Maximum size of a message, which has room for two of the long values.
const MESSAGE_BYTES: usize = 250_000;

/// Nearly the greatest length of a value. An idle node begins two such writes at once.
pub const CONCURRENT_BYTES: usize = (4 << 20) - 1_000;

fn small_messages(config: &mut CoreConfig) {
    config.message_bytes_max = MESSAGE_BYTES;
}

fn long(letter: char) -> String {
    letter.to_string().repeat(100_000)
}

fn letters(got: &Got) -> String {
    got.siblings.iter().map(|it| char::from(*it.value.first().expect("long"))).collect()
}

fn is_partial(got: &Got) -> bool {
    Seen::of_context(&got.context).expect("a context").is_partial()
}

fn world(seed: u64) -> (World, TableId) {
    World::with(seed, 3, small_messages).and_table(options(ConflictPolicy::Siblings))
}

/// Writes one value for each letter, in such a way that only one node gets it.
fn write_out_of_line(world: &mut World, table: TableId, letters: [&str; 3]) {
    for (id, letters) in (1..).map(node).zip(letters) {
        world.isolate(id);
        world.run_ms(10);
        for letter in letters.chars() {
            let one = Put { level: Some(Level::One), ..put("k", &long(letter)) };
            world.put(id, table, one).expect("one is enough");
        }
        world.recover_all();
        world.run_ms(1_000);
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn concurrent_large_values_are_read_and_replaced_part_by_part() {
    let (mut world, table) =
        World::with(1, 3, repair_often).and_table(options(ConflictPolicy::Siblings));
    let value = |number: u64| number.to_string().repeat(CONCURRENT_BYTES);
    let write = |number| (number, node(1 + number % 3), put("k", &value(number)));
    let requests: Vec<(u64, u64)> = (0..6)
        .map(write)
        .map(|(number, id, put)| (number, world.send_put(id, table, put)))
        .collect();
    let mut acknowledged = BTreeSet::new();
    for (number, request) in requests {
        if world.written(request).is_ok() {
            acknowledged.insert(char::from_digit(number as u32, 10).expect("a digit"));
        }
    }
    assert!(acknowledged.len() > 3, "{acknowledged:?}");
    world.run_ms(20_000);
    // A wiped node is refilled with all siblings.
    world.wipe(node(3));
    world.start(node(3));
    world.run_ms(60_000);
    assert_eq!(world.distrusted(node(3)), 0);

    let mut seen = BTreeSet::new();
    loop {
        let got = world.get(node(1), table, "k").expect("all are up");
        assert!(!got.siblings.is_empty());
        seen.extend(letters(&got).chars());
        let is_partial = is_partial(&got);
        let merged = Put { context: got.context, ..put("k", "merged") };
        world.put(node(2), table, merged).expect("all are up");
        if !is_partial {
            break;
        }
    }
    assert!(seen.is_superset(&acknowledged), "{seen:?} of {acknowledged:?}");
    assert_eq!(world.read(node(3), table, "k"), ["merged"]);
    world.end();
}

#[test]
fn a_write_with_the_context_of_a_partial_read_leaves_the_other_siblings() {
    let (mut world, table) = world(2);
    write_out_of_line(&mut world, table, ["ad", "be", "cf"]);
    let got = world.get(node(1), table, "k").expect("all are up");
    assert_eq!((letters(&got).as_str(), is_partial(&got)), ("ad", true));
    let context = got.context;
    world.put(node(2), table, Put { context, ..delete("k") }).expect("all are up");
    let got = world.get(node(3), table, "k").expect("all are up");
    assert_eq!((letters(&got).as_str(), is_partial(&got)), ("be", true));
    let context = got.context;
    world.put(node(1), table, Put { context, ..delete("k") }).expect("all are up");
    let got = world.get(node(1), table, "k").expect("all are up");
    assert_eq!((letters(&got).as_str(), is_partial(&got)), ("cf", false));
    world.end();
}

/// The context of a partial read also covers values that were replaced by siblings outside of the part. So these
/// siblings must be on a majority.
#[test]
fn a_read_returns_a_part_only_if_a_majority_holds_the_whole_set() {
    let (mut world, table) = world(3);
    write_out_of_line(&mut world, table, ["abc", "", ""]);
    let request = world.send_get(node(1), table, "k", Level::One);
    assert_eq!(letters(&world.got(request).expect("all are up")), "ab");
    let holders = |world: &mut World| {
        let holds = |set: Option<_>| {
            set.is_some_and(|set: quoit_storage::version::SiblingSet| set.versions().len() == 3)
        };
        world.ids().into_iter().filter(|id| holds(world.stored(*id, table, "k"))).count()
    };
    assert!(holders(&mut world) >= 2);
    world.isolate(node(1));
    world.run_ms(10);
    let request = world.send_get(node(1), table, "k", Level::One);
    let failure = world.got(request).expect_err("no majority can be read");
    assert!(failure.message.contains("too large for one answer"), "{}", failure.message);
    world.end();
}

#[test]
fn a_replica_gets_the_values_that_it_lacks_in_messages_below_the_size_limit() {
    let (mut world, table) = world(4);
    write_out_of_line(&mut world, table, ["abcde", "", ""]);
    world.seen = Some(Vec::new());
    // The other replicas lack the earlier values, and acknowledge the write only after they have got them.
    let all = Put { level: Some(Level::All), ..put("k", &long('f')) };
    world.put(node(1), table, all).expect("all are up");
    let mut messages = 0;
    for (_, effect) in world.seen.take().unwrap_or_default() {
        if let Effect::ToPeer { message: PeerMessage::Merge(merge), .. } = effect {
            let values: usize = merge.values.iter().map(|(_, _, bytes)| bytes.len()).sum();
            assert!(merge.set.len() + values <= MESSAGE_BYTES, "{values}");
            messages += 1;
        }
    }
    assert!(messages > 4, "{messages}");
    for id in world.ids() {
        let set = world.stored(id, table, "k").expect("readable");
        assert_eq!(set.versions().len(), 6);
    }
    world.end();
}

#[test]
fn a_page_returns_a_part_of_siblings_that_are_too_large() {
    let (mut world, table) = world(6);
    write_out_of_line(&mut world, table, ["abc", "", ""]);
    // A page does not return such a set before the replicas have been repaired.
    let failure = world.scan(node(2), table, "k", b"", 5).expect_err("two of them have nothing");
    assert!(failure.message.contains("being repaired"), "{}", failure.message);
    world.run_ms(1_000);
    let page = world.scan(node(2), table, "k", b"", 5).expect("all are up");
    assert_eq!(page.items[0].siblings.len(), 2);
    assert!(Seen::of_context(&page.items[0].context).expect("a context").is_partial());
    world.end();
}
