//! Effects of requests about the access rules in the cluster record.

use quoit_core::peer::PeerMessage;
use quoit_core::{Effect, Effects, Event};
use quoit_protocol::ClientResponse;
use quoit_protocol::access::{AccessAction, AskAccess};
use quoit_protocol::members::{ChangeMembers, MembersChange};
use quoit_ring::access::{AccessChange, Role};
use quoit_ring::layout::recover;
use quoit_ring::{ClusterRecord, ConflictPolicy, NodeId, WallTime};

use crate::bench::Bench;
use crate::membership::follow;

const CHANGE: AccessChange = AccessChange::SetDefault(Some(Role::None));

fn change(bench: &mut Bench) -> Effects {
    bench.client(AskAccess { action: AccessAction::Change(Box::new(CHANGE)), deadline_ms: 500 })
}

fn bench_with_rules() -> (Bench, ClusterRecord) {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let record = bench.followed().with_access(&CHANGE, WallTime(0)).expect("a valid change");
    follow(&mut bench, &record);
    (bench, record)
}

fn proposes(effects: &[Effect]) -> bool {
    effects
        .iter()
        .any(|effect| matches!(effect, Effect::ToPeer { message: PeerMessage::Prepare(_), .. }))
}

#[track_caller]
fn refusal(effects: &[Effect]) -> &str {
    match effects {
        [Effect::ToClient { message: ClientResponse::Failure(failure), .. }] => &failure.message,
        _ => panic!("{effects:?}"),
    }
}

/// The record of this node has the change already, but may be outdated.
#[test]
fn a_later_rule_is_proposed_while_a_member_is_away_even_if_it_seems_to_change_nothing() {
    let (mut bench, _) = bench_with_rules();
    bench.handle(Event::PeerDisconnected { node: NodeId(3) });
    assert!(proposes(&change(&mut bench)));
}

#[test]
fn a_recovery_that_drops_the_rules_is_refused() {
    let (mut bench, record) = bench_with_rules();
    let recovered =
        recover(&ClusterRecord { extension: None, ..record }, &[], &[]).expect("all are left");
    let change = MembersChange::Recover(Box::new(recovered));
    let effects = bench.client(ChangeMembers { change, deadline_ms: 500 });
    assert!(refusal(&effects).contains("lacks the cluster's access rules"));
}

#[test]
fn a_change_that_was_allowed_by_outdated_rules_is_not_proposed_under_the_new_ones() {
    let (mut bench, record) = bench_with_rules();
    assert!(proposes(&change(&mut bench)));
    let stricter =
        record.with_access(&AccessChange::SetDefault(None), WallTime(0)).expect("a valid change");
    let mut effects = follow(&mut bench, &stricter);
    assert!(!proposes(&effects));
    effects.retain(|effect| matches!(effect, Effect::ToClient { .. }));
    assert!(refusal(&effects).contains("changed meanwhile"));
}
