//! A sweep writes the entries of global indexes without rounds for their items.

use quoit_core::Effect;
use quoit_core::peer::PeerMessage;

use super::*;

#[test]
fn a_backfill_rewrites_no_item() {
    let mut it = registers(World::new(1, 3));
    write_documents(&mut it, 20);
    let before = it.world.sets(node(1), it.table);
    track(&mut it, node(1), index("a"));
    finish_sweeps(&mut it);
    assert_eq!(check_indexes(&mut it), 20);
    assert_eq!(it.world.sets(node(1), it.table), before);
}

#[test]
fn the_late_entry_of_a_backfill_does_not_outlive_its_item() {
    let mut it = registers(World::with(2, 3, without_repair));
    write_documents(&mut it, 20);
    track(&mut it, node(1), index("a"));
    it.world.seen = Some(Vec::new());
    finish_sweeps(&mut it);
    let seen = it.world.seen.take().expect("it was set");
    for number in 0..20 {
        it.world.put(node(1), it.table, delete(named(number))).expect("all nodes run");
    }
    it.world.run_ms(2_000);
    let mut repeated = 0;
    for (from, effect) in seen {
        if let Effect::ToPeer { to, message: PeerMessage::Task(task), .. } = effect
            && task.head.table == it.tracking().indexes[0].id
        {
            it.world.tell(from, to, task);
            repeated += 1;
        }
    }
    it.world.run_ms(2_000);
    assert!(repeated > 0);
    assert_eq!(check_indexes(&mut it), 0);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn items_that_change_at_any_step_of_a_backfill_have_exactly_their_entries() {
    for seed in 0..6 {
        // With 1,024 virtual nodes, each lane has a walk of its own.
        let mut it =
            registers(World::sized(seed, 3, [8, 1_024][seed as usize % 2], without_repair));
        write_documents(&mut it, 300);
        let sweeper = sweeper(&it);
        let near = it.world.ids().into_iter().find(|id| *id != sweeper).expect("there are three");
        it.world.move_away(sweeper, 30_000);
        track(&mut it, near, index("a"));
        while phases(&it, near) != [Phase::Filling] {
            it.world.run_ms(1);
        }
        for number in 0..200 {
            let write = if number % 2 == 0 {
                delete(named(number))
            } else {
                document(named(number), "new")
            };
            it.world.send_put(near, it.table, write);
            it.world.run_ms(6);
        }
        finish_sweeps(&mut it);
        it.world.run_ms(5_000);
        assert!((200..250).contains(&check_indexes(&mut it)));
    }
}
