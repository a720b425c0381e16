//! Promises and accepted states of `register` tables. What a replica has promised or accepted holds after crashes,
//! damage, repair and garbage collection.

mod calls;
mod intents;
mod replicas;
mod schedules;

use super::*;
use crate::version::OutOfLineValue;

/// A key of a table with N = 3.
fn register() -> StoredKey {
    key(0)
}

fn dot(time: u64) -> Dot {
    Dot { time: HybridTime(time), actor: Actor(1) }
}

/// The state after a write that does not depend on the state before it.
fn state(time: u64, text: &str) -> SiblingSet {
    SiblingSet::blind(version(&register(), time, 1, text), &[])
}

/// The mutation for a `register` table.
fn of_register(mutation: Mutation) -> Mutation {
    Mutation { policy: ConflictPolicy::Register, ..mutation }
}

fn merge_state(set: SiblingSet) -> Mutation {
    of_register(merge(&register(), set))
}

fn promise(rig: &mut Rig, time: u64) -> Result<Promised, MutationOutcome> {
    promise_to(rig, time, 1)
}

fn promise_to(rig: &mut Rig, time: u64, actor: u64) -> Result<Promised, MutationOutcome> {
    let ballot = Dot { time: HybridTime(time), actor: Actor(actor) };
    let promised = rig.writer.promise(&register(), Placement::new(3), ballot, false, false);
    rig.writer.commit().unwrap();
    promised
}

fn accept(rig: &mut Rig, set: SiblingSet) -> MutationOutcome {
    accept_mutation(rig, merge_state(set), false)
}

fn accept_mutation(rig: &mut Rig, mutation: Mutation, learns: bool) -> MutationOutcome {
    let outcome = rig.writer.accept(mutation, None, learns);
    rig.writer.commit().unwrap();
    outcome
}

fn older(time: u64) -> MutationOutcome {
    MutationOutcome::Older(HybridTime(time))
}

fn vnode() -> VnodeIndex {
    options().vnodes.vnode_of(register().token())
}

#[test]
fn a_promise_returns_the_state_and_forbids_lower_ballots() {
    let mut rig = Rig::new(1);
    let nothing = Promised { set: Bytes::new(), values: Vec::new(), floor: HybridTime::ZERO };
    assert_eq!(promise(&mut rig, 20), Ok(nothing));
    for time in [19, 20] {
        assert_eq!(promise(&mut rig, time), Err(older(20)));
    }
    assert_eq!(accept(&mut rig, state(19, "late")), older(20));
    assert!(is_merged(&accept(&mut rig, state(20, "first"))), "this ballot was promised");
    assert_eq!(rig.read(&register()), found(&state(20, "first")));
    assert_eq!(promise(&mut rig, 20), Err(older(20)), "the state has this ballot");
    assert_eq!(promise(&mut rig, 30).unwrap().set, codec::encode(&state(20, "first")));
    assert_eq!(accept(&mut rig, state(25, "late")), older(30));
    assert!(is_merged(&accept(&mut rig, state(20, "first"))), "it was accepted before");
    // A write without a promise needs none, if it is later.
    assert!(is_merged(&accept(&mut rig, state(40, "blind"))));
    assert_eq!(accept(&mut rig, state(35, "late")), older(40));
    assert_eq!(promise(&mut rig, 35), Err(older(40)));
    rig.check_digests(&[(register(), state(40, "blind"))].into());
}

#[test]
fn an_accepted_state_reserves_the_key_even_if_repair_has_brought_it_before() {
    for is_repaired in [false, true] {
        let mut rig = Rig::new(1);
        if is_repaired {
            rig.apply(merge_state(state(10, "a")));
        }
        let until = Some(HybridTime(50));
        assert!(is_merged(&rig.writer.accept(merge_state(state(10, "a")), until, false)));
        rig.writer.commit().unwrap();
        assert_eq!(promise_to(&mut rig, 49, 2), Err(older(50)));
        assert!(is_merged(&accept(&mut rig, state(12, "b"))), "it is reserved for this actor");
        assert!(promise_to(&mut rig, 51, 2).is_ok());
        assert_eq!(accept(&mut rig, state(14, "c")), older(51));
        // The other coordinator has been told of the state, so it is too late to reserve the key.
        assert_eq!(rig.writer.accept(merge_state(state(12, "b")), until, false), older(51));
    }
}

#[test]
fn a_promise_returns_what_its_own_batch_has_accepted() {
    let mut rig = Rig::new(1);
    accept(&mut rig, state(10, "old"));
    assert!(is_merged(&rig.writer.accept(merge_state(state(20, "new")), None, false)));
    let promised =
        rig.writer.promise(&register(), Placement::new(3), dot(30), false, false).unwrap();
    assert_eq!(promised.set, codec::encode(&state(20, "new")));
    assert_eq!(rig.writer.accept(merge_state(state(25, "late")), None, false), older(30));
    rig.writer.commit().unwrap();
    assert_eq!(rig.read(&register()), found(&state(20, "new")));
}

#[test]
fn after_a_restart_every_ballot_counts_as_promised_that_may_have_been() {
    for durability in [Durability::Group, Durability::Periodic] {
        let mut rig = Rig::with(1, StoreOptions { durability, ..options() });
        promise(&mut rig, 20).unwrap();
        let mut rig = rig.crash();
        let lease = rig.writer.lease();
        assert!(lease > HybridTime(20), "the promise has extended the lease");
        for time in [15, 20, lease.0] {
            assert_eq!(accept(&mut rig, state(time, "late")), MutationOutcome::Older(lease));
            assert_eq!(promise(&mut rig, time), Err(MutationOutcome::Older(lease)));
        }
        let later = state(lease.0 + 1, "later");
        assert!(is_merged(&accept(&mut rig, later.clone())));
        let mut rig = rig.kill();
        assert!(rig.writer.lease() > HybridTime(lease.0 + 1), "the state has extended it too");
        assert!(is_merged(&accept(&mut rig, later)), "it was accepted before the restart");
    }
}

#[test]
fn the_part_of_a_split_store_keeps_its_promises_and_its_distrust() {
    let shard = quoit_ring::ShardCount::at_most(2).shard_of(register().token());
    let mut rig = Rig::new(1);
    promise(&mut rig, 20).unwrap();
    let mut rig = rig.kill();
    rig.writer.keep_only(shard).unwrap();
    assert!(matches!(accept(&mut rig, state(15, "late")), MutationOutcome::Older(_)));
    assert_eq!(rig.read(&register()), absent());

    let mut rig = Rig::new(1);
    rig.writer.distrust(
        &[options().vnodes.vnode_of(register().token())],
        Cause::Learning,
        Scope::All,
    );
    rig.writer.commit().unwrap();
    let mut rig = rig.kill();
    rig.writer.keep_only(shard).unwrap();
    assert_eq!(rig.read(&register()), Found::Unreadable);
}

#[test]
fn if_the_last_lease_is_damaged_the_first_one_of_the_next_run_takes_its_place() {
    let (mut rig, lease) = (Rig::new(1), 0x1122_3344_5566_u64);
    accept(&mut rig, state(10, "old"));
    rig.writer.extend_lease(HybridTime(lease));
    rig.writer.commit().unwrap();
    promise(&mut rig, lease - 5).unwrap();
    let (disk, tables) = rig.copy_killed();
    let path = damage::log_paths(&disk).pop().unwrap();
    let content = disk.content(&path).unwrap();
    let at = content.windows(8).position(|window| window == lease.to_le_bytes()).unwrap();
    disk.flip_bit(&path, at as u64, 3);

    let mut rig = try_open(&disk, &tables, &options(), None).unwrap();
    assert_eq!((rig.report.damage.len(), rig.report.distrusted), (1, 0), "{:?}", rig.report);
    let late = lease - 10;
    assert!(matches!(promise(&mut rig, late), Err(MutationOutcome::Refused(_))));
    assert!(matches!(accept(&mut rig, state(late, "late")), MutationOutcome::Refused(_)));
    assert_eq!(rig.apply(merge_state(state(late, "late"))), MutationOutcome::Blocked(register()));
    let next = lease + 100;
    rig.writer.extend_lease(HybridTime(next));
    rig.writer.commit().unwrap();
    assert_eq!(accept(&mut rig, state(late, "late")), older(next));
    assert_eq!(promise(&mut rig, next + 1).unwrap().set, codec::encode(&state(10, "old")));
}

#[test]
fn a_state_survives_a_power_failure_with_periodic_durability() {
    let ways = [(true, false), (false, true), (true, true)];
    for (seed, (is_accepted, is_merged_before)) in (0..30).zip(ways.into_iter().cycle()) {
        let periodic = StoreOptions { durability: Durability::Periodic, ..options() };
        let mut rig = Rig::with(seed, periodic);
        // A longer lease would be synced together with the state.
        rig.writer.extend_lease(HybridTime(1_000));
        rig.writer.commit().unwrap();
        if is_merged_before {
            assert!(is_merged(&rig.apply(merge_state(state(20, "new")))));
        }
        if is_accepted {
            assert!(is_merged(&accept(&mut rig, state(20, "new"))));
        }
        assert_eq!(rig.crash().read(&register()), found(&state(20, "new")));
    }
}

#[test]
fn a_node_that_has_lost_its_power_can_become_a_learner() {
    let mut rig = Rig::with(1, StoreOptions { durability: Durability::Periodic, ..options() });
    rig.writer.begin_run(BootId(1)).unwrap();
    promise(&mut rig, 1_000).unwrap();
    let mut rig = rig.crash();
    assert_eq!(rig.writer.begin_run(BootId(2)), Ok(true));
    let copy = |rig: &mut Rig| rig.apply(merge_state(state(10, "old")));
    assert_eq!(
        copy(&mut rig),
        MutationOutcome::Blocked(register()),
        "the lease stands for the promises"
    );
    rig.writer.forget_promises(&[vnode()].into(), None);
    rig.writer.distrust(&[vnode()], Cause::Learning, Scope::All);
    assert_eq!(copy(&mut rig), MutationOutcome::Incomplete);
}

#[test]
fn a_node_that_has_lost_its_power_can_learn_one_table_and_keeps_the_promises_of_others() {
    let mut rig = Rig::with(1, StoreOptions { durability: Durability::Periodic, ..options() });
    rig.writer.begin_run(BootId(1)).unwrap();
    promise(&mut rig, 1_000).unwrap();
    let mut rig = rig.crash();
    assert_eq!(rig.writer.begin_run(BootId(2)), Ok(true));
    let mut copy_after_learning = |table, placement| {
        rig.writer.forget_promises(&[vnode()].into(), Some(table));
        rig.writer.distrust(
            &[vnode()],
            Cause::Learning,
            Scope::Of(Placement::new(placement).into()),
        );
        rig.apply(merge_state(state(10, "old")))
    };
    assert_eq!(copy_after_learning(TableId(99), 5), MutationOutcome::Blocked(register()));
    assert_eq!(copy_after_learning(register().table(), 3), MutationOutcome::Incomplete);
}

#[test]
fn a_batch_that_finds_the_disk_full_accepts_nothing_and_keeps_its_promise() {
    let mut rig = Rig::new(1);
    let text = |time: u64| format!("{time} {}", "x".repeat(500));
    accept(&mut rig, state(10, &text(10)));
    rig.disk.limit(Some(rig.disk.used_bytes()));
    let mut time = 10;
    let refused = loop {
        time += 10;
        rig.writer.promise(&register(), Placement::new(3), dot(time), false, false).unwrap();
        assert!(is_merged(&rig.writer.accept(merge_state(state(time, &text(time))), None, false)));
        if let Err(error) = rig.writer.commit() {
            break error;
        }
    };
    assert!(matches!(refused, CommitError::Full(_)), "{refused:?}");
    rig.disk.limit(None);
    let last = time - 10;
    assert_eq!(rig.read(&register()), found(&state(last, &text(last))));
    assert_eq!(accept(&mut rig, state(time - 5, "late")), older(time));
    assert!(is_merged(&accept(&mut rig, state(time, &text(time)))));
}

#[test]
fn a_state_that_arrives_after_a_deletion_was_garbage_collected_is_refused() {
    let mut rig = Rig::new(1);
    let tombstone = Version { content: Content::Tombstone, ..version(&register(), 20, 1, "") };
    accept(&mut rig, SiblingSet::blind(tombstone.clone(), &[]));
    let floor = tombstone.collectible_from().unwrap();
    rig.writer.raise_floor(vnode(), floor);
    rig.writer.extend_lease(floor.plus_ms(1_000));
    rig.writer.commit().unwrap();
    rig.apply(of_register(mutation(&register(), Change::Collect)));
    assert_eq!(rig.read(&register()), absent());
    for time in [15, 25, floor.0] {
        assert_eq!(accept(&mut rig, state(time, "late")), MutationOutcome::Older(floor));
        assert_eq!(promise(&mut rig, time), Err(MutationOutcome::Older(floor)));
    }
    assert_eq!(promise(&mut rig, floor.0 + 1).unwrap().floor, floor);
    assert!(is_merged(&accept(&mut rig, state(floor.0 + 1, "new"))));
}

#[test]
fn a_damaged_key_is_complete_again_after_a_state_that_is_later_than_the_lost_one() {
    for is_promised in [false, true] {
        let mut rig = Rig::with(1, without_heads());
        accept(&mut rig, state(20, "lost"));
        rig.flush();
        rig.tables.damage(register().bytes());
        if is_promised {
            assert_eq!(promise(&mut rig, 30), Err(MutationOutcome::Incomplete));
        }
        // All ballots that the lost state may have had count as promised. A promise without the state does not count.
        assert_eq!(accept(&mut rig, state(15, "late")), older(20));
        assert_eq!(rig.read(&register()), Found::Unreadable);
        // What other replicas hold does not complete the key, because the lost state may be under way to them.
        let others = of_register(rebuild(&register(), state(31, "theirs")));
        assert_eq!(rig.apply(others), MutationOutcome::Incomplete);
        assert_eq!(rig.read(&register()), Found::Unreadable);
        let new = state(31, "theirs");
        assert!(is_merged(&accept(&mut rig, new.clone())));
        assert_eq!(rig.read(&register()), found(&new));
        rig.flush();
        let rig = rig.crash();
        assert_eq!(rig.read(&register()), found(&new));
        rig.check_digests(&[(register(), new)].into());
    }
}

#[test]
fn after_a_part_of_the_tables_was_given_up_no_ballot_is_served_that_a_lost_state_may_have_had() {
    let mut rig = Rig::new(1);
    accept(&mut rig, state(20, "lost"));
    let lease = rig.writer.lease();
    let (start, end) = (register().bytes().clone(), key(1).bytes().clone());
    rig.writer.distrust_ranges(&[start..end]);
    rig.writer.commit().unwrap();
    rig.writer.trust(vnode());
    rig.writer.commit().unwrap();
    assert_eq!(promise(&mut rig, 25), Err(MutationOutcome::Older(lease)));
    assert_eq!(accept(&mut rig, state(25, "late")), MutationOutcome::Older(lease));
}

#[test]
fn an_acceptance_needs_no_read_of_the_tables_if_the_last_ballot_is_in_memory() {
    let mut rig = Rig::new(1);
    accept(&mut rig, state(20, "old"));
    rig.flush();
    rig.tables.damage(register().bytes());
    assert_eq!(accept(&mut rig, state(15, "late")), older(20));
    assert!(is_merged(&accept(&mut rig, state(30, "new"))));
    rig.check_digests(&[(register(), state(30, "new"))].into());
}

#[test]
fn in_a_distrusted_virtual_node_states_are_stored_and_count_for_learners_only() {
    let mut rig = Rig::new(1);
    accept(&mut rig, state(10, "old"));
    rig.writer.mark_incomplete(register(), Placement::new(3)).unwrap();
    rig.writer.lose_all();
    rig.writer.commit().unwrap();
    assert_eq!(promise(&mut rig, 20), Err(MutationOutcome::Incomplete));
    assert_eq!(accept(&mut rig, state(20, "stored")), MutationOutcome::Incomplete);
    let learned = accept_mutation(&mut rig, merge_state(state(30, "learned")), true);
    assert!(is_merged(&learned), "{learned:?}");
    let late = accept_mutation(&mut rig, merge_state(state(25, "late")), true);
    assert_eq!(late, older(30), "a learner does not hold this state afterwards");
    let promised =
        rig.writer.promise(&register(), Placement::new(3), dot(35), false, true).unwrap();
    assert_eq!(
        (promised.set, promised.floor),
        (codec::encode(&state(30, "learned")), HybridTime::ZERO)
    );
    assert_eq!(rig.read(&register()), Found::Unreadable);
    rig.writer.trust(vnode());
    rig.writer.commit().unwrap();
    assert_eq!(rig.read(&register()), found(&state(30, "learned")));
    assert!(is_merged(&accept(&mut rig, state(40, "new"))));
    rig.check_digests(&[(register(), state(40, "new"))].into());
}

#[test]
fn the_roots_of_two_replicas_differ_while_one_of_them_accepts_a_state() {
    let mut rig = Rig::new(1);
    accept(&mut rig, state(10, "old"));
    let theirs = rig.writer.roots(Placement::new(3), &[vnode()]);
    let differ = |rig: &mut Rig| {
        rig.writer.compare_roots(Placement::new(3), &[vnode()], &theirs).differ.len()
    };
    assert_eq!(differ(&mut rig), 0);
    assert!(is_merged(&rig.writer.accept(merge_state(state(20, "new")), None, false)));
    assert_eq!(differ(&mut rig), 1, "before the commit");
    rig.writer.commit().unwrap();
    assert_eq!(differ(&mut rig), 1);
}

#[test]
fn repair_stores_no_state_below_a_promise() {
    let mut rig = Rig::new(1);
    accept(&mut rig, state(10, "old"));
    promise(&mut rig, 30).unwrap();
    assert_eq!(rig.apply(merge_state(state(20, "missed"))), MutationOutcome::Blocked(register()));
    assert_eq!(rig.read(&register()), found(&state(10, "old")));
    // A merge that changes nothing is no obstacle to an exchange.
    for same in [state(10, "old"), SiblingSet::default()] {
        assert!(is_merged(&rig.apply(merge_state(same))));
    }
    assert_eq!(rig.apply(merge_state(state(5, "older"))), older(10));
    assert!(is_merged(&rig.apply(merge_state(state(30, "promised")))));
    assert_eq!(rig.read(&register()), found(&state(30, "promised")));
}

#[test]
fn a_replica_that_is_refilled_copies_a_state_below_a_ballot_for_which_it_had_none() {
    for learns in [false, true] {
        let mut rig = Rig::new(1);
        rig.writer.lose_all();
        rig.writer.commit().unwrap();
        let promised = rig.writer.promise(&register(), Placement::new(3), dot(30), false, learns);
        rig.writer.commit().unwrap();
        // The promise of a learner counts, although it lacks other states.
        assert_eq!(promised.is_ok(), learns);
        let copied = rig.apply(merge_state(state(20, "copied")));
        let (outcome, held) = match learns {
            true => (MutationOutcome::Blocked(register()), absent()),
            false => (MutationOutcome::Incomplete, found(&state(20, "copied"))),
        };
        assert_eq!(copied, outcome);
        rig.writer.trust(vnode());
        rig.writer.commit().unwrap();
        assert_eq!(rig.read(&register()), held);
    }
}

#[test]
fn after_a_restart_repair_stores_earlier_states_only_where_the_replica_is_refilled() {
    for is_refilled in [false, true] {
        let mut rig = Rig::new(1);
        accept(&mut rig, state(10, "old"));
        let mut rig = rig.kill();
        if is_refilled {
            rig.writer.lose_all();
            rig.writer.commit().unwrap();
        }
        let missed = rig.apply(merge_state(state(20, "missed")));
        let expected = match is_refilled {
            true => MutationOutcome::Incomplete,
            false => MutationOutcome::Blocked(register()),
        };
        assert_eq!(missed, expected);
        let later = state(rig.writer.lease().0 + 1, "later");
        let expected = match is_refilled {
            true => MutationOutcome::Incomplete,
            false => MutationOutcome::Merged(codec::encode(&later)),
        };
        assert_eq!(rig.apply(merge_state(later)), expected);
    }
}

/// Garbage collection may raise the base of a vector above the ballot of a value that stays.
#[test]
fn a_later_state_is_merged_although_the_older_one_has_a_higher_base() {
    let mut rig = Rig::new(1);
    accept(&mut rig, state(10, "old").with_base(HybridTime(50)));
    let later = state(30, "later");
    assert!(is_merged(&rig.apply(merge_state(later.clone()))));
    assert_eq!(rig.read(&register()), found(&later));
}

#[test]
fn an_out_of_line_value_comes_with_its_state_and_is_returned_if_it_was_asked_for() {
    let (key, mut rig) = (register(), out_of_line::rig());
    let (long, value) = out_of_line::long(&key, 20, 1);
    let with = |values: Vec<OutOfLineValue>| {
        let set = SiblingSet::blind(long.clone(), &[]);
        Mutation { values, ..merge_state(set) }
    };
    assert_eq!(accept_mutation(&mut rig, with(Vec::new()), false), MutationOutcome::Lacks);
    let corrupt = OutOfLineValue { bytes: Bytes::from_static(b"other"), ..value.clone() };
    assert_eq!(accept_mutation(&mut rig, with(vec![corrupt]), false), MutationOutcome::Corrupt);
    assert_eq!(rig.read(&key), absent());
    assert!(is_merged(&accept_mutation(&mut rig, with(vec![value.clone()]), false)));
    assert_eq!(promise(&mut rig, 30).unwrap().values, []);
    let whole = |rig: &mut Rig, time| {
        let promised = rig.writer.promise(&register(), Placement::new(3), dot(time), true, false);
        rig.writer.commit().unwrap();
        promised.map(|promised| promised.values)
    };
    assert_eq!(whole(&mut rig, 31), Ok(vec![value]));
    rig.flush();
    rig.tables.damage(key.value_key(long.dot).bytes());
    assert_eq!(whole(&mut rig, 32), Err(MutationOutcome::Incomplete));
    assert_eq!(accept(&mut rig, state(30, "late")), older(31), "the last promise that counts");
    assert!(is_merged(&accept(&mut rig, state(32, "short"))));
}

#[test]
fn only_a_set_with_one_intact_version_is_accepted() {
    let mut rig = Rig::new(1);
    let mut corrupt = version(&register(), 20, 1, "value");
    if let Content::Value { checksum, .. } = &mut corrupt.content {
        *checksum ^= 1;
    }
    let two = set(&register(), 20, "one");
    let two =
        two.merge(&SiblingSet::of(version(&register(), 21, 2, "two")), ConflictPolicy::Siblings);
    for set in [SiblingSet::default(), SiblingSet::blind(corrupt, &[]), two] {
        assert_eq!(accept(&mut rig, set), MutationOutcome::Corrupt);
    }
    let no_state = of_register(mutation(&register(), Change::Drop));
    assert!(matches!(accept_mutation(&mut rig, no_state, false), MutationOutcome::Refused(_)));
    assert_eq!(rig.read(&register()), absent());
}

/// After a restart, the node's clock continues above the lease, so a wrong clock elsewhere must not raise it.
#[test]
fn a_ballot_from_the_far_future_is_refused_and_does_not_extend_the_lease() {
    let mut rig = Rig::new(1);
    rig.writer.extend_lease(HybridTime(100));
    rig.writer.commit().unwrap();
    let future = HybridTime(100).plus_ms(3_600_000).0;
    assert!(matches!(promise(&mut rig, future), Err(MutationOutcome::Refused(_))));
    let accepted = accept(&mut rig, state(future, "future"));
    assert!(matches!(accepted, MutationOutcome::Refused(_)));
    assert_eq!(rig.writer.lease(), HybridTime(100));
    assert!(promise(&mut rig, 50).is_ok(), "nothing was promised");
}
