//! Changes of the members for which operators wait, and records of recovered clusters.

use quoit_ring::VnodeIndex;
use quoit_ring::layout::{Layout, Move, Plan, PlannedMove, Rejected, recover};

use super::*;

fn joining(id: u64) -> Staged {
    Staged::Join(Member { id: NodeId(id), ..genesis().members[0].clone() })
}

fn join(id: u64) -> Change {
    Change::Stage(vec![joining(id)])
}

fn after(record: &ClusterRecord, change: &Change) -> ClusterRecord {
    apply(record, change).expect("a valid change")
}

/// The same record as another version.
fn as_version(record: &ClusterRecord, epoch: u64) -> ClusterRecord {
    ClusterRecord { epoch: Epoch(epoch), ..record.clone() }
}

fn change(voter: &mut Voter, change: Change) -> (Vec<PeerMessage>, RecordEvents) {
    let mut effects = Effects::new();
    let deadline = Instant(0).plus_ms(500);
    let change = OperatorChange::of_members(change);
    voter.on_operator_change(7, change, deadline, Instant(0), &mut effects);
    (messages(effects), voter.take_events())
}

fn create(voter: &mut Voter) -> (Vec<PeerMessage>, RecordEvents) {
    let create = TableChange::Create { name: "t".to_owned(), options: TableOptions::default() };
    (messages(change_tables(voter, create)), voter.take_events())
}

fn is_record_saved(effects: &[Effect]) -> bool {
    let saves = |effect: &Effect| {
        matches!(effect, Effect::ToStorage { tag: Tag::Core(CoreTask::Record), .. })
    };
    effects.iter().any(saves)
}

fn ended(result: ChangeResult) -> RecordEvent<u32> {
    RecordEvent::MembersChange(7, result)
}

#[test]
fn a_change_of_members_is_done_when_the_record_that_was_proposed_for_it_is_in_force() {
    let mut voter = voter_with(&record(1));
    let (asked, events) = change(&mut voter, join(4));
    assert_eq!((asked.len(), events.len()), (2, 0));
    let next = after(&record(1), &join(4));
    assert_eq!(proposed_record(&mut voter, &asked), next);
    let (_, events) = follow(&mut voter, &next);
    assert_eq!(events, [RecordEvent::NewRecord, ended(ChangeResult::Done)]);
}

#[test]
fn a_change_of_members_is_proposed_again_if_another_record_was_decided() {
    let mut voter = voter_with(&record(1));
    let (asked, _) = change(&mut voter, join(4));
    proposed(&mut voter, &asked);
    let other = as_version(&record(1), 2);
    let (asked, events) = follow(&mut voter, &other);
    assert_eq!(events, [RecordEvent::NewRecord]);
    assert_eq!(proposed_record(&mut voter, &asked), after(&other, &join(4)));
    let (_, events) = follow(&mut voter, &after(&other, &join(4)));
    assert_eq!(events, [RecordEvent::NewRecord, ended(ChangeResult::Done)]);
}

#[test]
fn a_change_of_members_is_not_made_twice_if_its_version_was_missed() {
    let staged = after(&record(1), &join(4));
    for (later, result) in [
        (as_version(&record(1), 3), ChangeResult::Unknown),
        (as_version(&staged, 3), ChangeResult::Done),
    ] {
        let mut voter = voter_with(&record(1));
        let (asked, _) = change(&mut voter, join(4));
        proposed(&mut voter, &asked);
        let (asked, events) = follow(&mut voter, &later);
        assert_eq!((asked.len(), &events[1..]), (0, &[ended(result)][..]));
    }
}

#[test]
fn an_impossible_change_of_members_is_refused_with_the_reason() {
    let mut record = after(&record(1), &join(5));
    record.layout.as_mut().expect("n5 is staged").former = vec![NodeId(4)];
    for (wanted, reason) in [
        (join(4), Rejected::FormerMember(NodeId(4))),
        (join(5), Rejected::NothingToDo),
        (Change::Apply(Plan::default()), Rejected::OutdatedPlan("other changes are staged now")),
    ] {
        let (asked, events) = change(&mut voter_with(&record), wanted);
        let refused = ended(ChangeResult::Invalid(reason.to_string()));
        assert_eq!((asked.len(), events), (0, vec![refused]));
    }
    let (_, events) = change(&mut voter(1, 1), join(4));
    assert_eq!(events, [ended(ChangeResult::NoRecord)]);
}

#[test]
fn a_node_that_has_lost_data_withdraws_the_changes_that_it_wanted() {
    let mut voter = voter_with(&record(1));
    let mut effects = Effects::new();
    voter.set_own_changes(vec![join(4)], Instant(0), &mut effects);
    let asked = messages(effects);
    let Some(PeerMessage::Prepare(prepare)) = asked.first() else { panic!("{asked:?}") };
    voter.set_votes_as(None, Instant(0), &mut Effects::new());
    for from in [2, 3] {
        let promise = Promise { epoch: prepare.epoch, ballot: prepare.ballot, accepted: None };
        assert_eq!(messages(deliver(&mut voter, from, Box::new(promise))), []);
    }
    assert_eq!(messages(vote_as(&mut voter, 0)), []);
}

#[test]
fn a_node_does_not_begin_a_move_that_has_another_learner_now() {
    let vnode = VnodeIndex(0);
    let moving_to = |epoch, to| {
        let mut record = as_version(&record(1), epoch);
        let joined = |id| Member { id: NodeId(id), ..genesis().members[0].clone() };
        record.members.extend([4, 5].map(joined));
        let moves = vec![Move { vnode, seat: 0, to, is_joint: false }];
        record.layout = Some(Layout { moves, ..Layout::default() });
        record
    };
    let before = moving_to(1, 3);
    let mut voter = voter_with(&before);
    let it = PlannedMove { vnode, seat: 0, to: NodeId(4) };
    let enter = Change::Enter(vec![(it, before.configuration(vnode))]);
    let mut effects = Effects::new();
    voter.set_own_changes(vec![enter], Instant(0), &mut effects);
    assert_eq!(messages(effects).len(), 2);
    // The new learner would become an owner without data.
    let (asked, _) = follow(&mut voter, &moving_to(2, 4));
    assert_eq!(asked, []);
}

#[test]
fn a_member_that_departs_gets_the_record_without_it() {
    let leave = Staged::Leave(NodeId(4));
    let mut record = record(1);
    for staged in [joining(4), leave] {
        record = after(&record, &Change::Stage(vec![staged.clone()]));
        let plan = Plan { staged: vec![staged], moves: Vec::new() };
        record = after(&record, &Change::Apply(plan));
    }
    let mut voter = voter_with(&record);
    let (asked, _) = change(&mut voter, Change::Depart(NodeId(4)));
    let accept = proposed(&mut voter, &asked);
    let mut told = Vec::new();
    for from in [2, 3] {
        let (epoch, ballot) = (accept.record.epoch(), accept.ballot);
        let effects = deliver(&mut voter, from, Accepted { epoch, ballot, accepted: true });
        told.extend(effects.into_iter().filter_map(|effect| match effect {
            Effect::ToPeer { to, message: PeerMessage::Decided(_), .. } => Some(to.0),
            _ => None,
        }));
    }
    assert_eq!(told, [2, 3, 4]);
}

#[test]
fn a_voter_finishes_the_version_that_it_has_accepted_if_the_proposer_is_gone() {
    let present = after(&record(1), &join(4));
    let next = after(&present, &Change::Cancel);
    let mut voter = voter_with(&present);
    deliver(&mut voter, 4, Box::new(Accept { ballot: ballot(5, 4), record: next.clone().into() }));
    save(&mut voter, Ok(()));
    let state = RecordState { record: Some(present), vote: voter.vote.clone() };
    let mut restarted = Voter::new(NodeId(1), genesis(), state, Random::new(2), Instant(0));
    vote_as(&mut restarted, 0);
    for mut voter in [voter, restarted] {
        let due = voter.next_deadline().expect("it waits for the decision");
        let mut effects = Effects::new();
        voter.on_deadline(due, &mut effects);
        let accept = proposed(&mut voter, &messages(effects));
        assert_eq!((accept.ballot.round, accept.record), (6, next.clone().into()));
        follow(&mut voter, &next);
        assert_eq!(voter.next_deadline(), None, "nothing is left to finish");
    }
}

#[test]
fn a_new_table_gets_replicas_on_members_that_stay() {
    let mut record = after(&record(1), &join(4));
    record.owners.iter_mut().for_each(|row| row.truncate(1));
    let mut voter = voter_with(&record);
    let (asked, _) = create(&mut voter);
    let next = proposed_record(&mut voter, &asked);
    assert_eq!(next.check(), Ok(()));
    assert!(next.owners.iter().all(|row| row.len() == 3));
    assert_eq!(next.owners[0][0], record.owners[0][0]);
    assert_eq!(next.layout.expect("it had one").roster, next.epoch);

    record.layout.as_mut().expect("n4 is staged").leaving = vec![NodeId(2)];
    let (asked, events) = create(&mut voter_with(&record));
    assert_eq!(asked, []);
    assert!(matches!(&events[..], [RecordEvent::Change(7, ChangeResult::Invalid(_))]));
}

#[test]
fn a_peer_is_asked_for_its_record_every_20_ms_at_most() {
    let mut voter = voter_with(&record(1));
    let mut asked = |peer, at_ms| {
        let mut effects = Effects::new();
        voter.ask(NodeId(peer), Instant(0).plus_ms(at_ms), &mut effects);
        effects.len()
    };
    assert_eq!([asked(2, 0), asked(2, 19), asked(3, 19), asked(2, 20)], [1, 0, 1, 1]);
}

#[test]
fn a_recovered_record_waits_for_a_new_era_if_this_node_has_followed_lost_versions() {
    let base = after(&record(1), &join(4));
    let first = recover(&base, &[NodeId(3)], &[]).expect("others are left");
    // The cluster may have recovered twice while the node was away.
    let second = recover(&as_version(&first, first.epoch.0 + 5), &[], &[]);
    for recovered in [first, second.expect("others are left")] {
        let mut voter = voter_with(&as_version(&base, base.epoch.0 + 1));
        let mut effects = Effects::new();
        let decided = Box::new(Decided { record: recovered.clone().into() }).into();
        voter.on_message(NodeId(2), 0, decided, Instant(0), &mut effects);
        assert_eq!((effects.len(), voter.take_events()), (0, vec![RecordEvent::NewEra]));
        voter.on_new_era_expected(5);
        assert!(!is_record_saved(&vote_as(&mut voter, 4)), "that was before the new era");
        assert!(is_record_saved(&vote_as(&mut voter, 5)));
        save_record(&mut voter);
        assert_eq!(voter.current(), Some(&recovered));
    }
}

#[test]
fn a_recovered_record_is_followed_at_once_by_a_node_that_has_lost_nothing() {
    let base = record(1);
    let recovered = recover(&base, &[NodeId(3)], &[]).expect("others are left");
    let mut voter = voter_with(&base);
    let mut ask = |record: &ClusterRecord| {
        let mut effects = Effects::new();
        let deadline = Instant(0).plus_ms(500);
        let record = record.clone();
        voter.on_recover(7, record, deadline, Instant(0), &mut effects);
        if is_record_saved(&effects) {
            voter.on_record_saved(Ok(()), Instant(0), &mut effects);
        }
        voter.take_events()
    };
    let without_recovery = as_version(&after(&base, &join(4)), 9);
    let foreign = ClusterRecord { cluster: ClusterId(8), ..recovered.clone() };
    let mut broken = recovered.clone();
    broken.voters.clear();
    for wrong in [without_recovery, foreign, broken] {
        let events = ask(&wrong);
        assert!(
            matches!(&events[..], [RecordEvent::MembersChange(7, ChangeResult::Invalid(_))]),
            "{events:?}"
        );
    }
    assert_eq!(ask(&recovered), [RecordEvent::NewRecord, ended(ChangeResult::Done)]);
    assert_eq!(ask(&recovered), [ended(ChangeResult::Done)], "the command may be repeated");
}

/// The nodes that are left get the recovered record from the operator, and from each other.
#[test]
fn a_recovered_record_that_a_peer_has_sent_first_is_followed_all_the_same() {
    let mut voter = voter_with(&record(1));
    let recovered = recover(&record(1), &[NodeId(3)], &[]).expect("two members are left");
    deliver(&mut voter, 2, Box::new(Decided { record: recovered.clone().into() }));
    let mut effects = Effects::new();
    let deadline = Instant(0).plus_ms(500);
    voter.on_recover(7, recovered, deadline, Instant(0), &mut effects);
    let events = voter.take_events();
    assert_eq!((is_record_saved(&effects), &events), (false, &Vec::new()), "it is being saved");
    let (_, events) = save_record(&mut voter);
    assert_eq!(events, [RecordEvent::NewRecord, ended(ChangeResult::Done)]);
}

#[test]
fn a_node_that_missed_that_a_peer_joined_gets_the_record_from_it() {
    let mut voter = voter_with(&as_version(&record(1), 4));
    let told = |voter: &mut Voter, epoch, record| {
        let answer = crate::messages::peer::NotMember { epoch: Epoch(epoch), record };
        deliver(voter, 2, Box::new(answer))
    };
    let sent = messages(told(&mut voter, 3, None));
    assert!(matches!(&sent[..], [PeerMessage::Decided(it)] if it.record.epoch() == Epoch(4)));
    assert_eq!(told(&mut voter, 4, None), []);
    let newer = ClusterRecord { layout: Some(Layout::default()), ..as_version(&record(1), 5) };
    assert!(is_record_saved(&told(&mut voter, 5, Some(newer))));
}
