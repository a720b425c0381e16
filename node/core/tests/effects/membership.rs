//! Effects of cluster records in which members change.

use std::collections::VecDeque;

use quoit_core::event::{CoreTask, StorageAnswer, Tag};
use quoit_core::peer::{
    AskPromise, AskRecord, Ballot, Decided, MergeAnswer, NotMember, PeerMerge, PeerMessage, Ping,
    Prepare, Refusal,
};
use quoit_core::{Effect, Effects, Event};
use quoit_protocol::members::{AskMembers, ChangeMembers, MembersChange};
use quoit_protocol::{ClientResponse, FailureCode};
use quoit_ring::layout::{Layout, Plan, Staged, recover};
use quoit_ring::{ClusterRecord, ConflictPolicy, Epoch, HybridTime, Member, NodeId};
use quoit_storage::codec;

use crate::bench::{Bench, CONTINUITY, TIME, key, merged, ping};

/// The next version of the record, with a layout.
fn next(bench: &Bench) -> ClusterRecord {
    let mut record = bench.followed().clone();
    record.epoch.0 += 1;
    record.layout = Some(Layout::default());
    record
}

pub fn follow(bench: &mut Bench, record: &ClusterRecord) -> Effects {
    bench.peer(2, 0, Box::new(Decided { record: record.clone().into() }));
    bench.storage(Tag::Core(CoreTask::Record), StorageAnswer::Saved(Ok(())))
}

/// A core that follows a record with a layout, and this record.
fn bench_with_layout() -> (Bench, ClusterRecord) {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let record = next(&bench);
    follow(&mut bench, &record);
    (bench, record)
}

fn change(bench: &mut Bench, change: MembersChange) -> Effects {
    bench.client(ChangeMembers { change, deadline_ms: 500 })
}

/// Asserts that the request was refused as invalid, for this reason.
#[track_caller]
fn assert_refused(effects: &[Effect], reason: &str) {
    let [Effect::ToClient { message: ClientResponse::Failure(failure), .. }] = effects else {
        panic!("{effects:?}")
    };
    assert_eq!(failure.code, FailureCode::Invalid);
    assert!(failure.message.contains(reason), "{}", failure.message);
}

#[test]
fn a_node_stops_once_it_follows_a_record_in_which_it_is_no_member() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let mut record = next(&bench);
    assert!(!follow(&mut bench, &record).contains(&Effect::LeftCluster));
    record.epoch.0 += 1;
    record.members.rotate_left(1);
    record.members[2].id = NodeId(4);
    record.voters = vec![NodeId(2), NodeId(3), NodeId(4)];
    assert!(follow(&mut bench, &record).contains(&Effect::LeftCluster));
}

#[test]
fn operators_get_the_record_with_the_changes_of_members() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let record = next(&bench);
    follow(&mut bench, &record);
    let effects = bench.client(AskMembers {});
    let [Effect::ToClient { message: ClientResponse::Members(members), .. }] = &effects[..] else {
        panic!("{effects:?}")
    };
    assert_eq!((members.node, members.record.as_ref()), (NodeId(1), Some(&record)));
}

#[test]
fn a_peer_that_is_no_member_learns_of_the_record_and_nothing_else() {
    let (mut bench, record) = bench_with_layout();
    let answer = |record| {
        let message = Box::new(NotMember { epoch: Epoch(2), record }).into();
        vec![Effect::ToPeer { to: NodeId(4), request: 0, message }]
    };
    assert_eq!(bench.peer(4, 0, ping()), answer(Some(record.clone())));
    assert_eq!(bench.peer(4, 0, Ping { epoch: Epoch(2), ..ping() }), answer(None));
    let prepare = Prepare { epoch: Epoch(3), ballot: Ballot::default() };
    for message in
        [PeerMessage::from(prepare), AskRecord { have: Epoch(0), known: Default::default() }.into()]
    {
        assert_eq!(bench.peer(4, 7, message), []);
    }
    // Or this node has missed that the peer joined.
    let later = ClusterRecord { epoch: Epoch(3), ..record };
    let effects = bench.peer(4, 0, Box::new(Decided { record: later.into() }));
    assert!(matches!(effects[..], [Effect::ToStorage { tag: Tag::Core(CoreTask::Record), .. }]));
}

#[test]
fn a_member_that_was_away_since_before_the_first_change_gets_the_record_from_an_unknown_member() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    // n4 has a connection to this node, and this node has none to n4. So it can only answer.
    let behind = Box::new(NotMember { epoch: Epoch(1), record: None }).into();
    let answer = Effect::ToPeer { to: NodeId(4), request: 0, message: behind };
    assert_eq!(bench.peer(4, 0, Ping { epoch: Epoch(9), ..ping() }), [answer]);
}

#[test]
fn a_former_member_stops_when_a_member_tells_it() {
    let (mut bench, record) = bench_with_layout();
    let mut without = ClusterRecord { epoch: Epoch(9), ..record };
    without.members.rotate_left(1);
    without.members[2].id = NodeId(4);
    without.voters = vec![NodeId(2), NodeId(3), NodeId(4)];
    let answer = NotMember { epoch: Epoch(9), record: Some(without) };
    bench.peer(2, 0, Box::new(answer));
    let effects = bench.storage(Tag::Core(CoreTask::Record), StorageAnswer::Saved(Ok(())));
    assert!(effects.contains(&Effect::LeftCluster));
}

#[test]
fn a_refusal_because_of_another_record_asks_for_that_record() {
    let refused = MergeAnswer {
        time: HybridTime::ZERO,
        merged: Err(Refusal::WrongConfiguration),
        life: None,
    };
    let asks = |effects: &Effects| {
        let asks = |effect: &&Effect| {
            matches!(effect, Effect::ToPeer { message: PeerMessage::AskRecord(_), .. })
        };
        effects.iter().filter(asks).count()
    };
    let (mut bench, _) = bench_with_layout();
    assert_eq!(asks(&bench.peer(2, 0, refused)), 1);
    assert_eq!(asks(&bench.peer(2, 0, merged())), 0);
}

#[test]
fn a_member_that_answers_cannot_be_declared_dead() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    for node in [1, 3] {
        let staged = vec![Staged::Remove(NodeId(node))];
        // It may have come back since its removal was staged.
        let apply = MembersChange::Apply(Plan { staged: staged.clone(), moves: Vec::new() });
        for remove in [MembersChange::Stage(staged), apply] {
            assert_refused(&change(&mut bench, remove), &format!("use quoit leave n{node}"));
        }
    }
}

#[test]
fn a_member_that_may_depart_stores_no_writes_for_others() {
    let mut bench = Bench::new(ConflictPolicy::Siblings);
    let mut record = next(&bench);
    // n1 has no seat any more.
    record.owners.iter_mut().for_each(|row| *row = vec![1, 2]);
    record.voters = vec![NodeId(2)];
    (record.tables[0].options.replication, record.tables[0].options.sloppy) = (2, true);
    for leaving in [Vec::new(), vec![NodeId(1)]] {
        let is_leaving = !leaving.is_empty();
        record.layout = Some(Layout { leaving, ..Layout::default() });
        follow(&mut bench, &record);
        record.epoch.0 += 1;
        let merge = PeerMerge {
            head: bench.peer_head(TIME),
            key: key(),
            set: codec::encode(&bench.set(TIME)),
            rebuild: false,
            values: Vec::new(),
            stands_in_for: Some(NodeId(2)),
            floor: None,
        };
        let effects = bench.peer(2, 7, merge);
        let is_refused = matches!(
            &effects[..],
            [Effect::ToPeer { message: PeerMessage::MergeAnswer(answer), .. }]
                if answer.merged == Err(Refusal::WrongConfiguration)
        );
        assert_eq!(is_refused, is_leaving, "{effects:?}");
    }
}

#[test]
fn a_node_that_is_behind_does_not_say_that_it_has_handed_over_everything() {
    let (mut bench, record) = bench_with_layout();
    for (ahead, is_clear) in [(0, true), (1, false)] {
        let epoch = Epoch(record.epoch.0 + ahead);
        let (time, until) = (HybridTime::ZERO, HybridTime::ZERO);
        let effects = bench.peer(2, 5, AskPromise { epoch, time, until, is_clear: true });
        let [Effect::ToPeer { message: PeerMessage::Promised(promised), .. }] = &effects[..] else {
            panic!("{effects:?}")
        };
        assert_eq!(promised.result.is_ok(), is_clear);
    }
}

#[test]
fn a_node_is_ready_without_members_that_own_nothing() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let mut record = next(&bench);
    let joined = |id| Member { id: NodeId(id), ..record.members[0].clone() };
    let joined = [4, 5, 6, 7].map(joined);
    record.members.extend(joined);
    follow(&mut bench, &record);
    assert_eq!(bench.core.not_ready(bench.now), [""; 0]);
}

#[test]
fn a_node_is_ready_without_members_that_were_declared_dead() {
    for (dead, is_ready) in [(vec![], false), (vec![NodeId(2), NodeId(3)], true)] {
        let mut bench = Bench::new(ConflictPolicy::Latest);
        let mut record = next(&bench);
        record.layout = Some(Layout { dead, ..Layout::default() });
        follow(&mut bench, &record);
        for node in [2, 3] {
            bench.handle(Event::PeerDisconnected { node: NodeId(node) });
        }
        assert_eq!(bench.core.not_ready(bench.now).is_empty(), is_ready);
    }
}

#[test]
fn operators_get_the_members_once_their_change_is_in_force() {
    let (mut bench, record) = bench_with_layout();
    let recovered = recover(&record, &[], &[]).expect("all are left");
    change(&mut bench, MembersChange::Recover(Box::new(recovered.clone())));
    let effects = bench.storage(Tag::Core(CoreTask::Record), StorageAnswer::Saved(Ok(())));
    let answer = effects.iter().find_map(|effect| match effect {
        Effect::ToClient { message: ClientResponse::Members(members), .. } => Some(members),
        _ => None,
    });
    assert_eq!(answer.expect("an answer").record.as_ref(), Some(&recovered));
}

#[test]
fn after_a_recovery_a_start_does_not_wait_for_dead_members() {
    let mut bench = Bench::unconfirmed(ConflictPolicy::Latest);
    let recovered = recover(&next(&bench), &[2, 3].map(NodeId), &[]).expect("n1 is left");
    change(&mut bench, MembersChange::Recover(Box::new(recovered)));
    bench.storage(Tag::Core(CoreTask::Record), StorageAnswer::Saved(Ok(())));
    assert_eq!(bench.core.incarnation(), None);
    bench.storage(CONTINUITY, StorageAnswer::Saved(Ok(())));
    assert!(bench.core.incarnation().is_some());
}

#[test]
fn a_member_with_lost_versions_distrusts_its_data_before_it_follows_a_recovered_record() {
    let (mut bench, base) = bench_with_layout();
    follow(&mut bench, &ClusterRecord { epoch: Epoch(3), ..base.clone() });
    let recovered = recover(&base, &[], &[]).expect("all are left");
    let decided = Box::new(Decided { record: recovered.clone().into() });
    let mut effects: VecDeque<Effect> = bench.peer(2, 0, decided).into();
    let mut saved = Vec::new();
    while let Some(effect) = effects.pop_front() {
        let Effect::ToStorage { tag: Tag::Core(task), .. } = effect else { continue };
        if let CoreTask::Era | CoreTask::Continuity | CoreTask::Record = task {
            saved.push(task);
            effects.extend(bench.storage(Tag::Core(task), crate::bench::success_of(task)));
        }
    }
    let at = |task| saved.iter().position(|it| *it == task).expect("it was saved");
    assert!(at(CoreTask::Era) < at(CoreTask::Record), "{saved:?}");
    assert_eq!(bench.core.record(), Some(&recovered));
}
