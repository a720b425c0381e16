//! More callers never mean less work done. The excess is refused as not done.

use bytes::Bytes;
use quoit_core::{ConnectionId, Event};
use quoit_protocol::change::{ChangeId, ChangeKey, KeyAction, KeyCondition};
use quoit_protocol::{
    ClientRequest, ClientResponse, FailureCode, Head, Key, Scan, TableChange, WriteId,
};
use quoit_ring::ConflictPolicy::{self, Latest, Register, Siblings};
use quoit_ring::{HybridTime, Level, TableId};

use crate::world::{
    Callers, Outcomes, Put, World, addition_of, client_asks, get_of, key, named, node, options,
    plain_put_of, put, transaction_of,
};

/// A kind of request, and a cluster that has little capacity for it.
#[derive(Clone, Copy)]
struct Load {
    policy: ConflictPolicy,
    prepare: fn(&mut World, TableId),
    make: fn(TableId, u64) -> ClientRequest,
    /// Number of callers that saturate the cluster.
    callers: usize,
    /// Number of requests that each of them sends together.
    batch: usize,
    /// For how long the overload is measured.
    seconds: u64,
}

/// Without admission, ten times as many callers would wait for longer than their timeout.
const PUTS: Load = Load {
    policy: Latest,
    prepare: weaken_disks::<8>,
    make: |table, number| plain_put_of(table, &number.to_string()),
    callers: 75,
    batch: 1,
    seconds: 6,
};
const GETS: Load = Load { make: |table, number| get_of(table, &number.to_string()), ..PUTS };
/// A change asks each disk twice.
const CHANGES: Load = Load { policy: Register, prepare: weaken_disks::<4>, ..PUTS };

fn weaken_disks<const MS: u64>(world: &mut World, _: TableId) {
    world.ids().into_iter().for_each(|id| world.weaken_disk(id, MS));
}

fn set_apart<const MS: u64>(world: &mut World, _: TableId) {
    world.ids().into_iter().for_each(|id| world.slow_down_links(id, MS));
}

impl Load {
    /// Returns the requests that are done in 10 s, once the load is steady, and all outcomes.
    fn play(self, callers: usize, seconds: u64) -> (u64, Outcomes) {
        let (mut world, table) = World::with_table(1, 3, options(self.policy));
        world.start_sessions();
        let mut first = Callers::new(1, 0, move |number| (self.make)(table, number));
        first.run_ms(&mut world, 1);
        first.finish(&mut world);
        (self.prepare)(&mut world, table);
        let mut callers = Callers::new(callers, 10, move |number| (self.make)(table, number));
        callers.batch = self.batch;
        callers.run_ms(&mut world, 1_000);
        let before = callers.seen.done;
        callers.run_ms(&mut world, seconds * 1_000);
        ((callers.seen.done - before) as u64 * 10 / seconds, callers.finish(&mut world))
    }

    /// Checks that ten times as many callers as saturate the cluster get 0.8 of its peak. The peak may lie before the saturation.
    fn check_peak(self) {
        let few = [self.callers.div_ceil(15), self.callers]
            .map(|callers| self.play(callers, self.seconds / 3));
        let many = self.play(10 * self.callers, self.seconds);
        let peak = few[0].0.max(few[1].0);
        assert!(few.iter().all(|it| it.1.last_error.is_none()) && peak >= 20, "{few:?}");
        assert!(many.0 * 10 >= peak * 8 && many.1.unknown == 0, "{few:?}, then {many:?}");
        assert!(many.1.slowest_ms < 5_000, "no caller waits until its timeout: {many:?}");
    }
}

#[test]
fn gets_keep_their_peak() {
    GETS.check_peak();
}

#[test]
fn gets_of_registers_keep_their_peak() {
    Load { policy: Register, ..GETS }.check_peak();
}

#[test]
fn large_gets_keep_their_peak() {
    let prepare = |world: &mut World, table| {
        for number in 0..16 {
            world.put(node(1), table, put(named(number), &"x".repeat(20_000))).expect("all are up");
        }
        weaken_disks::<8>(world, table);
    };
    let make = |table, number| get_of(table, &format!("key {}", number % 16));
    Load { prepare, make, ..GETS }.check_peak();
}

#[test]
fn pages_keep_their_peak() {
    let make = |table, number: u64| {
        let partition = number.to_string().into();
        Scan { head: Head::of(table), partition, from: Bytes::new(), to: None, limit: 100 }.into()
    };
    Load { make, ..GETS }.check_peak();
}

#[test]
fn puts_keep_their_peak() {
    PUTS.check_peak();
}

#[test]
fn puts_of_siblings_keep_their_peak() {
    Load { policy: Siblings, ..PUTS }.check_peak();
}

#[test]
fn puts_of_registers_keep_their_peak() {
    CHANGES.check_peak();
}

#[test]
fn puts_keep_their_peak_on_weak_processors() {
    let prepare = |world: &mut World, _| {
        world.ids().into_iter().for_each(|id| world.slow_down_processor(id, 2_000));
    };
    Load { prepare, ..PUTS }.check_peak();
}

#[test]
fn batches_keep_their_peak() {
    Load { callers: 3, batch: 25, ..CHANGES }.check_peak();
}

#[test]
fn conditions_keep_their_peak() {
    let make = |table, number: u64| {
        let key = key(&number.to_string());
        ChangeKey::new(table, key, KeyCondition::Absent, KeyAction::put("v"), None).into()
    };
    Load { make, ..CHANGES }.check_peak();
}

#[test]
fn transactions_on_a_shared_key_keep_their_peak() {
    let make =
        |table, number: u64| transaction_of(table, ["shared".to_owned(), number.to_string()]);
    Load { prepare: set_apart::<10>, make, callers: 12, seconds: 15, ..CHANGES }.check_peak();
}

#[test]
fn transactions_on_separate_keys_keep_their_peak() {
    let prepare = |world: &mut World, _| {
        for id in world.ids() {
            let layout = &mut world.machine_mut(id).layout;
            (layout.sync_us, layout.batch_requests_max) = (10_000, 8);
        }
    };
    let make =
        |table, number: u64| transaction_of(table, (0..40).map(|it| format!("{number} {it}")));
    Load { prepare, make, callers: 6, seconds: 15, ..CHANGES }.check_peak();
}

#[test]
fn a_replica_that_lags_behind_the_record_does_not_make_busy_rounds_repeat() {
    let (mut world, table) = World::with_table(1, 3, options(Register));
    world.start_sessions();
    weaken_disks::<4>(&mut world, table);
    world.slow_down_documents(node(3), 3_000);
    let mut callers = Callers::new(60, 10, move |number| addition_of(table, &number.to_string()));
    callers.run_ms(&mut world, 1_000);
    world.change_tables(
        node(1),
        TableChange::Create { name: "a".to_owned(), options: options(Latest) },
    );
    callers.run_ms(&mut world, 500);
    let before = callers.seen.done;
    callers.run_ms(&mut world, 2_000);
    let (done, seen) = (callers.seen.done - before, callers.finish(&mut world));
    assert!(done >= 200 && seen.last_error.is_none(), "{done}: {seen:?}");
}

#[test]
fn distance_does_not_shrink_the_admission() {
    // A caller needs a round trip of 140 ms and a pause of 10 ms.
    let (done, seen) = Load { prepare: set_apart::<70>, ..PUTS }.play(600, 1);
    assert!(done >= 600 * 60 && seen.last_error.is_none(), "{done}: {seen:?}");
}

#[test]
fn requests_that_wait_for_a_slow_replica_keep_out_no_others() {
    let (mut world, table) = World::with_table(1, 3, options(Latest));
    world.slow_down_disk(node(3), 1_500);
    let [_, at_quorum] = [Level::All, Level::Quorum].map(|level| {
        let put = |number| Put { level: Some(level), ..put(named(number), "v") };
        Vec::from_iter((0..300).map(|number| world.send_put(node(1), table, put(number))))
    });
    world.run_ms(50);
    assert!(
        at_quorum.iter().all(|it| matches!(world.answer(*it), Some(ClientResponse::Written(_))))
    );
}

fn is_refused(answer: Option<&ClientResponse>) -> bool {
    matches!(answer, Some(ClientResponse::Failure(it)) if it.code == FailureCode::Overloaded && !it.unknown)
}

/// Sends one node more puts than it can do in their time, and lets `leave` happen. Returns the number of those that are done, and
/// checks that all others are refused, and stored nowhere.
fn done_of_a_burst(leave: fn(&mut World)) -> usize {
    let (mut world, table) = World::with_table(1, 3, options(Latest));
    weaken_disks::<8>(&mut world, table);
    let puts =
        Vec::from_iter((0..400).map(|it| world.send_put(node(1), table, put(named(it), "v"))));
    leave(&mut world);
    world.end();
    let refused = puts.iter().filter(|it| is_refused(world.answer(**it))).count();
    let done =
        puts.iter().filter(|it| matches!(world.answer(**it), Some(ClientResponse::Written(_))));
    let done = done.count();
    assert_eq!((done + refused, world.export(node(1), table, 1_000).len()), (400, done));
    done
}

#[test]
fn no_put_is_begun_that_would_end_after_its_time_or_whose_client_is_gone() {
    let staying = done_of_a_burst(|_| {});
    let leaving = done_of_a_burst(|world| {
        world.pass_event(node(1), Event::ClientClosed { connection: ConnectionId(1) });
    });
    assert!(leaving == 64 && staying > 100, "{leaving} and {staying} are done");
}

#[test]
fn a_repeated_change_goes_before_the_new_ones_that_wait() {
    let (mut world, table) = World::with_table(1, 3, options(Register));
    weaken_disks::<8>(&mut world, table);
    let at = world.coordinators(table, b"busy")[0];
    let send = |world: &mut World, number: u64, is_repeated| {
        let key = Key { sort: number.to_string().into(), ..key("busy") };
        let change = ChangeKey::new(table, key, KeyCondition::Any, KeyAction::Add(1), None);
        let deadline_ms = if is_repeated { 2_500 } else { 5_000 };
        let head = Head { deadline_ms, ..world.head(at, table, b"busy") };
        let id = ChangeId { write: WriteId(number, 7), begun: HybridTime(1) };
        world.send(at, Box::new(ChangeKey { head, id, is_repeated, ..*change }))
    };
    (1..=200).for_each(|number| _ = send(&mut world, number, false));
    world.run_ms(300);
    let [new, repeated] =
        [(201, false), (202, true)].map(|(number, is)| send(&mut world, number, is));
    assert!(is_refused(Some(&world.wait(new))));
    assert!(matches!(world.wait(repeated), ClientResponse::Changed(_)));
}

#[test]
fn a_request_is_refused_after_half_of_its_time_in_the_queues_of_the_driver() {
    let (mut world, table) = World::with_table(1, 3, options(Latest));
    for (request, waited_ms) in [(1_000, 900), (1_001, 1_100)] {
        let write = world.write(node(1), table, put("key", "v"));
        let now = world.machine(node(1)).now(world.time_us());
        world.core_mut(node(1)).note_wait(waited_ms * 1_000, now);
        world.pass_event(node(1), client_asks(request, write.into()));
        assert_eq!(is_refused(Some(&world.wait(request))), waited_ms > 1_000);
    }
}

/// Three nodes with room for four answers to gets of the key "large", on slow links.
fn with_a_large_value() -> (World, TableId) {
    let world = World::with(1, 3, |config| config.answers_bytes_max = 400_000);
    let (mut world, table) = world.and_table(options(Latest));
    world.put(node(1), table, put("large", &"x".repeat(100_000))).expect("all are up");
    world.ids().into_iter().for_each(|id| world.slow_down_links(id, 10));
    world.get(node(1), table, "large").expect("all are up");
    (world, table)
}

#[test]
fn large_reads_wait_for_room_and_let_small_requests_pass() {
    let (mut world, table) = with_a_large_value();
    let other = world.table("small", options(Latest));
    world.get(node(1), other, "small").expect("all are up");
    let reads: Vec<u64> =
        (0..40).map(|_| world.send_get(node(1), table, "large", Level::Quorum)).collect();
    world.get(node(1), other, "small").expect("it does not wait");
    let answered = reads.iter().filter(|it| world.answer(**it).is_some()).count();
    assert!(answered <= 4, "{answered} large reads were in progress together");
    reads.into_iter().for_each(|read| _ = world.got(read).expect("its turn comes in time"));
    world.end();
}

#[test]
fn reads_are_refused_as_not_done_once_the_wait_for_room_is_long() {
    let (mut world, table) = with_a_large_value();
    let reads: Vec<u64> =
        (0..400).map(|_| world.send_get(node(1), table, "large", Level::Quorum)).collect();
    world.run_ms(300);
    let late = world.send_get(node(1), table, "large", Level::Quorum);
    world.run_ms(1);
    assert!(is_refused(world.answer(late)), "a new read does not join a standing queue");
    world.run_ms(400);
    let refused = reads.iter().filter(|it| is_refused(world.answer(**it))).count();
    let done = reads.iter().filter(|it| matches!(world.answer(**it), Some(ClientResponse::Got(_))));
    assert!(refused > 0 && refused + done.count() == reads.len(), "{refused} were refused");
    world.end();
}
