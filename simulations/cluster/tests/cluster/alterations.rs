//! Changes of the default levels and the time to live of tables.

use quoit_protocol::{ClientResponse, FailureCode, TableChange};
use quoit_ring::{ConflictPolicy, DefaultTtl, Level, TableAlteration, TableOptions};

use crate::transactions::Bank;
use crate::world::{World, named, node, options, put};

fn alter(world: &mut World, name: &str, alteration: TableAlteration) -> ClientResponse {
    world.try_change_tables(node(2), TableChange::Alter { name: name.to_owned(), alteration })
}

/// Creates the table "t" unless it exists. Returns its options, or the reason for a refusal.
fn create(world: &mut World, options: &TableOptions) -> Result<TableOptions, FailureCode> {
    let create = TableChange::Create { name: "t".to_owned(), options: options.clone() };
    match world.try_change_tables(node(2), create) {
        ClientResponse::Record(answer) => {
            let record = answer.record.expect("the node follows one");
            Ok(record.table("t").expect("it is there").options.clone())
        }
        ClientResponse::Failure(failure) => Err(failure.code),
        other => panic!("{other:?} is no answer to a change"),
    }
}

/// Alters the table, and waits until every node has the new record.
fn alter_everywhere(world: &mut World, alteration: TableAlteration) {
    let answer = alter(world, "t", alteration);
    assert!(matches!(answer, ClientResponse::Record(_)), "{answer:?}");
    let epoch = world.core(node(2)).epoch();
    world.run_until("the record is everywhere", |world| {
        world.ids().iter().all(|id| world.core(*id).epoch() == epoch)
    });
}

fn with_ttl(ttl: DefaultTtl) -> TableAlteration {
    TableAlteration { ttl: Some(ttl), ..TableAlteration::default() }
}

fn with_write_level(level: Level) -> TableAlteration {
    TableAlteration { write_level: Some(level), ..TableAlteration::default() }
}

#[test]
fn a_new_time_to_live_applies_only_to_values_written_after_the_change() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    world.put(node(1), table, put("before", "v")).expect("all are up");
    alter_everywhere(&mut world, with_ttl(DefaultTtl::Milliseconds(5_000)));
    world.put(node(1), table, put("brief", "v")).expect("all are up");
    alter_everywhere(&mut world, with_ttl(DefaultTtl::Forever));
    world.put(node(1), table, put("after", "v")).expect("all are up");
    world.run_ms(8_000);
    for (key, lives) in [("before", true), ("brief", false), ("after", true)] {
        let expected: &[&str] = if lives { &["v"] } else { &[] };
        assert_eq!(world.read(node(3), table, key), expected, "{key}");
    }
    world.end();
}

#[test]
fn altered_levels_apply_to_requests_without_a_level() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    alter_everywhere(&mut world, with_write_level(Level::All));
    let written = world.put(node(1), table, put("k", "all")).expect("all are up");
    assert_eq!(written.acknowledged, 3);
    world.isolate(node(3));
    world.put(node(1), table, put("k", "two")).expect_err("one replica of three is away");
    let answer = alter(&mut world, "t", with_write_level(Level::Two));
    assert!(
        matches!(answer, ClientResponse::Record(_)),
        "two voters of three are enough: {answer:?}"
    );
    world.run_until("the record arrives", |world| {
        world.core(node(1)).epoch() == world.core(node(2)).epoch()
    });
    world.put(node(1), table, put("k", "two")).expect("two replicas are enough now");
    world.recover_all();
    world.end();
}

#[test]
fn an_alteration_without_effect_makes_no_record_and_an_impossible_one_is_refused() {
    let (mut world, _) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    let epoch = world.core(node(2)).epoch();
    for same in [TableAlteration::default(), with_write_level(Level::Quorum)] {
        assert!(matches!(alter(&mut world, "t", same), ClientResponse::Record(_)));
    }
    for (name, alteration, code) in [
        ("t", with_write_level(Level::Exactly(4)), FailureCode::Invalid),
        ("t", with_ttl(DefaultTtl::Milliseconds(0)), FailureCode::Invalid),
        ("elsewhere", with_write_level(Level::One), FailureCode::UnknownTable),
    ] {
        let ClientResponse::Failure(failure) = alter(&mut world, name, alteration) else {
            panic!("{alteration:?} is impossible")
        };
        assert_eq!((failure.code, failure.unknown), (code, false), "{}", failure.message);
    }
    assert_eq!(world.core(node(2)).epoch(), epoch);
}

#[test]
fn a_program_that_creates_its_table_at_each_start_still_works_after_an_alteration() {
    let first = options(ConflictPolicy::Latest);
    let (mut world, _) = World::with_table(1, 3, first.clone());
    let brief = TableOptions { ttl_ms: Some(5_000), ..first.clone() };
    let siblings = options(ConflictPolicy::Siblings);
    assert_eq!(create(&mut world, &first), Ok(first.clone()));
    assert_eq!(
        create(&mut world, &brief),
        Err(FailureCode::Invalid),
        "the table was never altered"
    );

    alter_everywhere(&mut world, with_write_level(Level::All));
    let altered = TableOptions { write_level: Level::All, ..first.clone() };
    let epoch = world.core(node(2)).epoch();
    for wanted in [&first, &brief, &altered] {
        assert_eq!(create(&mut world, wanted), Ok(altered.clone()), "{wanted:?}");
    }
    assert_eq!(
        create(&mut world, &siblings),
        Err(FailureCode::Invalid),
        "no alteration changes the policy"
    );
    assert_eq!(world.core(node(2)).epoch(), epoch, "no new record was made");

    world.change_tables(node(2), TableChange::Drop { name: "t".to_owned() });
    assert_eq!(create(&mut world, &first), Ok(first.clone()));
    assert_eq!(
        create(&mut world, &brief),
        Err(FailureCode::Invalid),
        "the new table is not altered"
    );
}

#[test]
fn a_node_that_was_paused_gives_no_value_a_time_to_live_that_has_ended() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    alter_everywhere(&mut world, with_ttl(DefaultTtl::Milliseconds(5_000)));
    world.pause(node(1), 5_000);
    alter(&mut world, "t", with_ttl(DefaultTtl::Forever));
    world.run_ms(4_000);
    if let Err(failure) = world.put(node(1), table, put("k", "v")) {
        assert_eq!((failure.code, failure.unknown), (FailureCode::NotServing, false));
        world.run_ms(1_500);
        world.put(node(1), table, put("k", "v")).expect("the node has caught up");
    }
    world.run_ms(8_000);
    assert_eq!(world.read(node(3), table, "k"), ["v"]);
}

#[test]
fn a_node_that_was_down_gives_no_value_a_time_to_live_that_has_ended() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    alter_everywhere(&mut world, with_ttl(DefaultTtl::Milliseconds(5_000)));
    alter_everywhere(&mut world, with_write_level(Level::One));
    world.crash(node(1), false);
    alter(&mut world, "t", with_ttl(DefaultTtl::Forever));
    world.set_delay_us(50_000);
    world.start(node(1));
    let is_written = (0..1_000).any(|_| {
        world.run_ms(5);
        world.put(node(1), table, put("k", "v")).is_ok()
    });
    assert!(is_written);
    world.run_ms(8_000);
    assert_eq!(world.read(node(3), table, "k"), ["v"]);
}

#[test]
fn a_node_that_was_paused_gives_no_step_of_a_transaction_a_time_to_live_that_has_ended() {
    let mut bank = Bank::new(1);
    bank.run(node(1), vec![bank.put("a", "v"), bank.put("b", "v")]);
    alter_everywhere(&mut bank.world, with_ttl(DefaultTtl::Milliseconds(5_000)));
    let names = Vec::from_iter((0..8).map(named));
    let steps = Vec::from_iter(names.iter().map(|name| bank.put(name, "v")));
    let call = bank.call(node(1), steps.clone());
    bank.world.pause(node(1), 5_000);
    alter(&mut bank.world, "t", with_ttl(DefaultTtl::Forever));
    bank.world.run_ms(4_000);
    let request = bank.world.send(node(1), call);
    if bank.wait(request).is_err() {
        bank.world.run_ms(1_500);
        bank.run(node(1), steps);
    }
    bank.world.run_ms(8_000);
    assert!(names.iter().all(|name| bank.read(name) == "v"));
}
