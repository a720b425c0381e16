//! While a try may still commit, nothing changes the keys that it holds: no blind write, no repair, and no expiry.

use bytes::Bytes;
use quoit_core::CoreConfig;
use quoit_core::peer::PeerHead;
use quoit_protocol::change::{KeyAction, KeyCondition};
use quoit_protocol::transaction::TransactionVerdict;
use quoit_protocol::{FailureCode, value_checksum};
use quoit_ring::NodeId;
use quoit_storage::codec;
use quoit_storage::version::{Actor, Content, Dot, SiblingSet, Version};

use super::Bank;
use super::tries::{ScriptedTry, another};
use crate::world::{Put, merge_of, node, put, values};

fn with_repair(config: &mut CoreConfig) {
    config.repair_interval_ms = 500;
}

/// A try has prepared "new" for the key "a" at the first two of its coordinators. The third one has missed the intent.
fn missed_by_one(configure: fn(&mut CoreConfig)) -> (Bank, ScriptedTry, [NodeId; 3]) {
    let mut bank = Bank::opened_with(1, configure);
    let nodes @ [first, _, third] = bank.coordinators("a");
    let mut it = bank.begin_try(first);
    bank.world.isolate(third);
    bank.prepare(&mut it, bank.put("a", "new"));
    // Until the brief reservation has ended, it would protect the intent too.
    bank.world.run_ms(1_100);
    (bank, it, nodes)
}

/// Gives one replica the blind write of "blind" to the key "a", as if its coordinator had stopped afterwards. Returns the state.
fn write_blindly(bank: &mut Bank, replica: NodeId) -> SiblingSet {
    let dot = Dot { time: bank.latest_time().plus_ms(1), actor: Actor(99) };
    let bytes = Bytes::from_static(b"blind");
    let checksum = value_checksum(bank.world.record(replica).token(b"a"), &bytes);
    let state = SiblingSet::blind(Version::new(dot, Content::Value { bytes, checksum }, None), &[]);
    send_copy(bank, replica, &state);
    assert_eq!(bank.world.stored(replica, bank.table, "a").as_ref(), Some(&state));
    state
}

/// Has a replica merge a state of the key "a", as repair does.
fn send_copy(bank: &mut Bank, replica: NodeId, state: &SiblingSet) {
    let time = state.vector().greatest();
    let head = PeerHead { time, ..bank.world.peer_head(replica, bank.table, b"a") };
    let merge = merge_of(head, "a", codec::encode(state));
    let request = bank.world.send_as_peer(another(replica), replica, merge.into());
    bank.world.wait_for_peer(request);
}

/// Whether a read at this node returns the blind write.
fn shows_blind(bank: &mut Bank, at: NodeId) -> bool {
    bank.world.get(at, bank.table, "a").is_ok_and(|got| values(&got) == ["blind"])
}

/// Checks that a plain write of the key "a" is made after the try, and only then.
fn check_write_follows(mut bank: Bank, it: &ScriptedTry) {
    let request = bank.world.send_put(bank.coordinators("a")[0], bank.table, put("a", "plain"));
    bank.world.run_ms(500);
    assert_eq!(bank.world.answer(request), None, "the try has read the old value");
    assert!(bank.commit(it));
    bank.release(it, "a");
    bank.world.written(request).expect("the key is free");
    assert_eq!(bank.read("a"), "plain");
    bank.world.end();
}

#[test]
fn a_plain_write_waits_for_the_try_that_holds_its_key() {
    let (mut bank, it, _) = missed_by_one(|_| {});
    bank.world.recover_all();
    check_write_follows(bank, &it);
}

#[test]
fn a_replica_whose_intent_is_damaged_gives_no_plain_write_a_majority() {
    let (mut bank, it, [_, second, _]) = missed_by_one(|_| {});
    bank.world.damage(second, bank.table, "a");
    bank.world.recover_all();
    check_write_follows(bank, &it);
}

#[test]
fn repair_does_not_spread_a_blind_write_over_an_intent() {
    let (mut bank, it, [first, second, third]) = missed_by_one(with_repair);
    let blind = write_blindly(&mut bank, third);
    bank.world.recover_all();
    send_copy(&mut bank, first, &blind);
    send_copy(&mut bank, second, &blind);
    bank.world.run_ms(4_000);
    assert!(!shows_blind(&mut bank, first));
    assert!(bank.commit(&it));
    bank.world.end();
    assert!(!bank.is_held("a"));
}

#[test]
fn a_round_continues_from_a_blind_write_only_after_the_end_of_the_try() {
    let (mut bank, it, [first, second, third]) = missed_by_one(|_| {});
    write_blindly(&mut bank, third);
    bank.world.recover_all();
    bank.world.crash(second, false);
    assert!(!shows_blind(&mut bank, first));
    assert!(bank.commit(&it));
    bank.release(&it, "a");
    assert!(shows_blind(&mut bank, first), "the write follows the transaction");
}

#[test]
fn a_replica_that_has_lost_its_disk_with_an_intent_gives_no_blind_write_a_majority() {
    let (mut bank, it, [first, second, third]) = missed_by_one(with_repair);
    let blind = write_blindly(&mut bank, third);
    bank.world.wipe(second);
    bank.world.recover_all();
    bank.world.run_until("the node serves", |world| {
        let core = world.core(second);
        core.record().is_some() && core.incarnation().is_some()
    });
    // So the empty replica gets the blind write before it meets the intent.
    bank.world.cut(first, second);
    send_copy(&mut bank, second, &blind);
    bank.world.recover_all();
    bank.world.run_ms(4_000);
    let is_shown = shows_blind(&mut bank, second);
    assert!(!(is_shown && bank.commit(&it)), "the write is visible, and the try is open");
    bank.world.run_ms(20_000);
    assert!(bank.world.stored(second, bank.table, "a").is_some(), "the refill ends");
    assert!(!bank.is_held("a"));
}

#[test]
fn a_prepare_does_not_wait_for_its_own_intent_behind_a_blind_write() {
    let (mut bank, it, [_, second, third]) = missed_by_one(|_| {});
    write_blindly(&mut bank, third);
    bank.world.recover_all();
    bank.world.crash(second, false);
    let (began_us, request) =
        (bank.world.time_us(), bank.send_prepare(None, &it, bank.put("a", "new")));
    assert_eq!(bank.task_done(request).map_err(|it| it.code), Err(FailureCode::Conflict));
    assert!(bank.world.time_us() - began_us < 200_000);
    assert_eq!(bank.read("a"), "blind");
    assert!(!bank.commit(&it));
}

#[test]
fn a_check_holds_its_key_so_that_two_calls_cannot_each_rely_on_the_key_of_the_other() {
    let mut bank = Bank::opened(2);
    let is_old =
        |bank: &Bank, name| bank.step(name, KeyCondition::Value("old".into()), KeyAction::Keep);
    let mut older = bank.begin_try(node(1));
    bank.prepare(&mut older, is_old(&bank, "b"));
    bank.world.run_ms(10);
    let younger = bank.send(node(2), vec![is_old(&bank, "a"), bank.put("b", "new")]);
    bank.world.run_ms(100);
    assert_eq!(bank.read("b"), "old", "readers do not wait for a check");
    bank.prepare(&mut older, bank.put("a", "new"));
    assert!(bank.commit(&older));
    bank.release(&older, "a");
    bank.release(&older, "b");
    assert_eq!(bank.wait(younger).map(|it| it.verdict), Ok(TransactionVerdict::Refused));
    assert_eq!(bank.read_both(), ["new", "old"]);
}

#[test]
fn a_value_does_not_expire_while_a_try_relies_on_it() {
    let mut bank = Bank::opened(3);
    let lease = Put { ttl_ms: Some(500), ..put("a", "lease") };
    bank.world.put(node(1), bank.table, lease).expect("all nodes run");
    let mut it = bank.begin_try(node(1));
    bank.prepare(&mut it, bank.step("a", KeyCondition::Present, KeyAction::Keep));
    bank.world.run_ms(600);
    assert!(bank.world.get(node(2), bank.table, "a").is_err(), "the read waits");
    assert!(bank.commit(&it));
    bank.release(&it, "a");
    assert_eq!(bank.read("a"), "");
}

#[test]
fn a_prepare_that_comes_again_after_the_release_has_no_effect() {
    let mut bank = Bank::opened(4);
    let mut it = bank.begin_try(node(1));
    bank.prepare(&mut it, bank.add("sum", 1));
    assert!(bank.commit(&it));
    bank.release(&it, "sum");
    // This node has not seen the release, so it places a second intent.
    let late = bank.coordinators("sum")[1];
    it.patience_ms = 100;
    let request = bank.send_prepare(Some(late), &it, bank.add("sum", 1));
    bank.task_done(request).expect("all nodes run");
    assert_eq!(bank.read("sum"), "1");
}

#[test]
fn a_context_fits_after_checks_and_aborted_writes_and_not_after_a_committed_write() {
    let mut bank = Bank::opened(5);
    for name in ["a", "absent"] {
        let context = bank.world.get(node(1), bank.table, name).expect("all nodes run").context;
        let unchanged = KeyCondition::Context(context.clone());
        let check = bank.step(name, unchanged.clone(), KeyAction::Keep);
        let false_check = bank.step("b", KeyCondition::Absent, KeyAction::Keep);
        let put = bank.put_if(name, unchanged, "new");
        for (steps, verdict) in [
            (vec![check.clone()], TransactionVerdict::Done),
            (vec![put.clone(), false_check], TransactionVerdict::Refused),
            (vec![check.clone()], TransactionVerdict::Done),
        ] {
            assert_eq!(bank.run(node(2), steps).verdict, verdict, "{name}");
            assert_eq!(
                bank.world.get(node(3), bank.table, name).map(|it| it.context),
                Ok(context.clone())
            );
        }
        let done = bank.run(node(2), vec![put]);
        assert_eq!(done.verdict, TransactionVerdict::Done, "{name}");
        assert_eq!(bank.run(node(3), vec![check]).verdict, TransactionVerdict::Refused, "{name}");
        let next =
            bank.put_if(name, KeyCondition::Context(done.results[0].context.clone()), "next");
        assert_eq!(bank.run(node(3), vec![next]).verdict, TransactionVerdict::Done, "{name}");
    }
}
