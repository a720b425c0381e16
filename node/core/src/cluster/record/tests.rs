//! Voter and proposer, message by message (Lamport, "Paxos Made Simple", section 2.2).

use quoit_protocol::TableChange;
use quoit_ring::layout::{Staged, apply};
use quoit_ring::{
    ClusterId, Level, Member, Table, TableAlteration, TableId, TableOptions, VnodeCount,
};

use super::*;
use crate::event::{CoreTask, StorageRequest, Tag};
use crate::messages::peer::{Accept, Accepted, Decided, Prepare, Promise};
use crate::turn::bench::member;

type Voter = RecordConsensus<u32>;
type RecordEvents = Vec<RecordEvent<u32>>;

fn genesis() -> Genesis {
    Genesis {
        cluster: ClusterId(7),
        vnodes: VnodeCount::new(2).expect("a power of two"),
        replication: 3,
        members: (1..=3).map(member).collect(),
    }
}

fn voter(node: u64, seed: u64) -> Voter {
    let mut voter = new_voter(node, seed);
    vote_as(&mut voter, 0);
    voter
}

fn vote_as(voter: &mut Voter, incarnation: u64) -> Effects {
    let mut effects = Effects::new();
    voter.set_votes_as(Some(incarnation), Instant(0), &mut effects);
    effects
}

/// A voter that does not know yet whether its node has lost data, and so does not vote.
fn new_voter(node: u64, seed: u64) -> Voter {
    Voter::new(NodeId(node), genesis(), RecordState::default(), Random::new(seed), Instant(0))
}

/// n1, which follows this record and votes.
fn voter_with(record: &ClusterRecord) -> Voter {
    let mut voter = new_voter_with(record);
    vote_as(&mut voter, 0);
    voter
}

/// n1, which follows this record and does not vote yet.
fn new_voter_with(record: &ClusterRecord) -> Voter {
    let state = RecordState { record: Some(record.clone()), vote: Vote::default() };
    Voter::new(NodeId(1), genesis(), state, Random::new(1), Instant(0))
}

fn record(ring_key: u64) -> ClusterRecord {
    let genesis = genesis();
    quoit_ring::assignment::initial_record(
        genesis.cluster,
        quoit_ring::RingKey(ring_key, 0),
        genesis.vnodes,
        3,
        genesis.members,
    )
    .expect("three members")
    .reshaped()
}

fn ballot(round: u64, node: u64) -> crate::messages::peer::Ballot {
    crate::messages::peer::Ballot { round, node, nonce: 0 }
}

fn deliver(voter: &mut Voter, from: u64, message: impl Into<PeerMessage>) -> Effects {
    let mut effects = Effects::new();
    voter.on_message(NodeId(from), 0, message.into(), Instant(0), &mut effects);
    effects
}

fn save(voter: &mut Voter, result: Result<(), String>) -> Vec<PeerMessage> {
    let mut effects = Effects::new();
    voter.on_vote_saved(result, Instant(0), &mut effects);
    messages(effects)
}

/// Tells the voter of a decided record, and saves the record.
fn follow(voter: &mut Voter, record: &ClusterRecord) -> (Vec<PeerMessage>, RecordEvents) {
    deliver(voter, 2, Box::new(Decided { record: record.clone().into() }));
    save_record(voter)
}

fn save_record(voter: &mut Voter) -> (Vec<PeerMessage>, RecordEvents) {
    let mut effects = Effects::new();
    voter.on_record_saved(Ok(()), Instant(0), &mut effects);
    (messages(effects), voter.take_events())
}

fn messages(effects: Effects) -> Vec<PeerMessage> {
    let message = |effect| match effect {
        Effect::ToPeer { message, .. } => Some(message),
        _ => None,
    };
    effects.into_iter().filter_map(message).collect()
}

/// The record that the voter [proposes](proposed).
fn proposed_record(voter: &mut Voter, asked: &[PeerMessage]) -> ClusterRecord {
    proposed(voter, asked)
        .record
        .complete(voter.current())
        .expect("the voter has the record before")
}

fn prepare(round: u64, node: u64) -> PeerMessage {
    Prepare { epoch: Epoch(1), ballot: ballot(round, node) }.into()
}

fn accept(round: u64, node: u64, record: ClusterRecord) -> PeerMessage {
    Box::new(Accept { ballot: ballot(round, node), record: record.into() }).into()
}

fn promise(round: u64, node: u64, accepted: Option<(u64, u64, ClusterRecord)>) -> PeerMessage {
    let accepted = accepted.map(|(round, node, record)| (ballot(round, node), record.into()));
    Box::new(Promise { epoch: Epoch(1), ballot: ballot(round, node), accepted }).into()
}

fn accepted(round: u64, node: u64, accepted: bool) -> PeerMessage {
    Accepted { epoch: Epoch(1), ballot: ballot(round, node), accepted }.into()
}

#[test]
fn a_promise_is_sent_only_after_it_is_durable() {
    let mut voter = voter(1, 1);
    assert_eq!(messages(deliver(&mut voter, 2, prepare(1, 2))), []);
    assert_eq!(save(&mut voter, Ok(())), [promise(1, 2, None)]);
}

#[test]
fn a_voter_refuses_ballots_below_its_promise() {
    let mut voter = voter(1, 1);
    deliver(&mut voter, 2, prepare(5, 2));
    save(&mut voter, Ok(()));
    let refused = deliver(&mut voter, 3, prepare(4, 3));
    assert_eq!(messages(refused), [promise(5, 2, None)], "the greater ballot shows the refusal");
    let refused = deliver(&mut voter, 3, accept(4, 3, record(1)));
    assert_eq!(messages(refused), [accepted(5, 2, false)]);
    assert_eq!(messages(deliver(&mut voter, 2, accept(5, 2, record(2)))), []);
    assert_eq!(save(&mut voter, Ok(())), [accepted(5, 2, true)]);
    deliver(&mut voter, 3, prepare(6, 3));
    assert_eq!(save(&mut voter, Ok(())), [promise(6, 3, Some((5, 2, record(2))))]);
}

#[test]
fn a_vote_survives_a_restart() {
    let mut before = voter(1, 1);
    let effects = deliver(&mut before, 2, accept(5, 2, record(2)));
    let Some(Effect::ToStorage { request: StorageRequest::Save { bytes, .. }, .. }) =
        effects.into_iter().next()
    else {
        panic!("a vote is saved")
    };
    let load = |name| Ok::<_, StateError>((name == VOTE_FILE).then(|| bytes.clone()));
    let state = RecordState::load(load).expect("as it was written");
    let mut after = Voter::new(NodeId(1), genesis(), state, Random::new(9), Instant(0));
    assert_eq!(messages(deliver(&mut after, 3, prepare(4, 3))), [], "the disk may be an old copy");
    vote_as(&mut after, 0);
    let refused = deliver(&mut after, 3, prepare(4, 3));
    assert_eq!(messages(refused), [promise(5, 2, Some((5, 2, record(2))))]);
}

#[test]
fn a_vote_that_cannot_be_saved_is_not_sent_until_it_is_saved() {
    let mut voter = voter(1, 1);
    deliver(&mut voter, 2, prepare(5, 2));
    assert_eq!(save(&mut voter, Err("full".to_owned())), []);
    assert_eq!(messages(deliver(&mut voter, 2, prepare(5, 2))), [], "it is saved again first");
    assert_eq!(save(&mut voter, Ok(())), [promise(5, 2, None)]);
}

/// A proposer that has begun its first attempt, and the ballot of this attempt.
fn proposer(seed: u64) -> (Voter, crate::messages::peer::Ballot) {
    let mut proposer = voter(1, seed);
    let mut effects = Effects::new();
    proposer.on_deadline(Instant(0).plus_ms(5_000), &mut effects);
    let prepares = messages(effects);
    let Some(PeerMessage::Prepare(prepare)) = prepares.first() else { panic!("{prepares:?}") };
    assert_eq!(prepares.len(), 2, "the third voter is itself");
    (proposer, prepare.ballot)
}

#[test]
fn a_proposer_proposes_the_record_that_a_voter_has_accepted() {
    let (mut proposer, ballot) = proposer(1);
    let promise_with = |accepted| -> PeerMessage {
        Box::new(Promise { epoch: Epoch(1), ballot, accepted }).into()
    };
    let older = crate::messages::peer::Ballot { round: 0, node: 2, nonce: 1 };
    let newer = crate::messages::peer::Ballot { round: 0, node: 3, nonce: 0 };
    // Its own promise is not saved yet, so the two others are the majority.
    assert_eq!(
        messages(deliver(&mut proposer, 2, promise_with(Some((older, record(8).into()))))),
        []
    );
    let effects =
        messages(deliver(&mut proposer, 3, promise_with(Some((newer, record(9).into())))));
    let accept: PeerMessage = Box::new(Accept { ballot, record: record(9).into() }).into();
    assert_eq!(effects, [accept.clone(), accept]);
}

#[test]
fn a_refusal_that_names_the_present_ballot_is_not_counted_as_a_vote() {
    let (mut proposer, ballot) = proposer(1);
    for from in [2, 3] {
        let promise = Promise { epoch: Epoch(1), ballot, accepted: None };
        deliver(&mut proposer, from, Box::new(promise));
    }
    for (accepted, decided) in [(false, 0), (true, 2)] {
        let mut effects = Effects::new();
        for from in [2, 3] {
            effects.extend(deliver(
                &mut proposer,
                from,
                Accepted { epoch: Epoch(1), ballot, accepted },
            ));
        }
        let sent = messages(effects);
        assert_eq!(sent.len(), decided, "{sent:?}");
    }
}

#[test]
fn two_attempts_never_share_a_ballot_even_after_a_restart() {
    let (_, before) = proposer(1);
    let (_, after) = proposer(2);
    assert_eq!((before.round, before.node), (after.round, after.node));
    assert_ne!(before, after);
}

#[test]
fn a_node_that_is_behind_gets_the_record_and_does_not_vote() {
    let mut ahead = new_voter_with(&record(1));
    let decided: PeerMessage = Box::new(Decided { record: record(1).into() }).into();
    let sent = messages(deliver(&mut ahead, 2, prepare(9, 2)));
    assert_eq!(sent, std::slice::from_ref(&decided));
    let mut behind = voter(3, 3);
    let later = Prepare { epoch: Epoch(2), ballot: ballot(1, 1) };
    assert_eq!(deliver(&mut behind, 1, later), []);
    let effects = deliver(&mut behind, 1, decided);
    assert!(matches!(effects[..], [Effect::ToStorage { tag: Tag::Core(CoreTask::Record), .. }]));
    assert_eq!(behind.epoch(), Epoch(0), "the record is not durable yet");
    save_record(&mut behind);
    assert_eq!(behind.epoch(), Epoch(1));
}

#[test]
fn a_voter_that_lost_its_votes_waits_for_a_record_that_names_its_incarnation() {
    let mut first = new_voter(1, 1);
    assert_eq!(vote_as(&mut first, 9), []);
    assert_eq!(deliver(&mut first, 2, prepare(5, 2)), [], "it may have voted on the first record");

    let mut voter = new_voter_with(&record(1));
    let asked = messages(vote_as(&mut voter, 9));
    assert!(
        matches!(&asked[..], [PeerMessage::Prepare(a), PeerMessage::Prepare(_)] if a.epoch == Epoch(2)),
        "it proposes a record that names it: {asked:?}"
    );
    let later = |epoch| Prepare { epoch: Epoch(epoch), ballot: ballot(5, 2) };
    assert_eq!(deliver(&mut voter, 2, later(2)), []);
    let mut follow = |record: &ClusterRecord| {
        deliver(&mut voter, 2, Box::new(Decided { record: record.clone().into() }));
        let mut effects = Effects::new();
        voter.on_record_saved(Ok(()), Instant(0), &mut effects);
        deliver(&mut voter, 2, later(record.epoch.0 + 1));
        (messages(effects).len(), save(&mut voter, Ok(())).len())
    };
    let mut next = record(1);
    next.epoch = Epoch(2);
    assert_eq!(follow(&next), (2, 0), "another record was decided first, so it proposes again");
    next.epoch = Epoch(3);
    next.set_incarnation(NodeId(1), 8);
    assert_eq!(follow(&next), (2, 0), "the record names an earlier loss");
    next.epoch = Epoch(4);
    next.set_incarnation(NodeId(1), 9);
    assert_eq!(follow(&next), (0, 1));
}

#[test]
fn a_member_with_a_new_address_proposes_it_once_its_start_is_confirmed() {
    let state = RecordState { record: Some(record(1)), vote: Vote::default() };
    let there = std::net::SocketAddr::from(([127, 0, 0, 1], 7_009));
    let mut genesis = genesis();
    genesis.members[0].address = there;
    let mut moved = Voter::new(NodeId(1), genesis, state, Random::new(1), Instant(0));
    let mut effects = Effects::new();
    moved.on_deadline(Instant(0).plus_ms(5_000), &mut effects);
    assert_eq!(effects, [], "the disk may be an old copy");
    let asked = messages(vote_as(&mut moved, 0));
    let Some(PeerMessage::Prepare(prepare)) = asked.first() else { panic!("{asked:?}") };
    let promise = Promise { epoch: Epoch(2), ballot: prepare.ballot, accepted: None };
    deliver(&mut moved, 2, Box::new(promise.clone()));
    let mut next = record(1);
    next.epoch = Epoch(2);
    next.members[0].address = there;
    let accept: PeerMessage =
        Box::new(Accept { ballot: prepare.ballot, record: next.clone().into() }).into();
    assert!(messages(deliver(&mut moved, 3, Box::new(promise))).contains(&accept));
    // The record has the new address, so there is nothing left to propose.
    assert_eq!(follow(&mut moved, &next).0, []);
}

#[test]
fn a_node_proposes_the_changes_that_it_wants_until_a_record_has_them() {
    let mut voter = voter_with(&record(1));
    let joining = Member { id: NodeId(4), ..genesis().members[0].clone() };
    let join = Change::Stage(vec![Staged::Join(joining)]);
    let next = apply(&record(1), &join).expect("a valid change");
    let invalid = Change::Depart(NodeId(2));
    let mut effects = Effects::new();
    voter.set_own_changes(vec![join, invalid], Instant(0), &mut effects);
    let asked = messages(effects);
    let Some(PeerMessage::Prepare(prepare)) = asked.first() else { panic!("{asked:?}") };
    let promise = Promise { epoch: Epoch(2), ballot: prepare.ballot, accepted: None };
    deliver(&mut voter, 2, Box::new(promise.clone()));
    let accept: PeerMessage =
        Box::new(Accept { ballot: prepare.ballot, record: next.clone().into() }).into();
    assert!(messages(deliver(&mut voter, 3, Box::new(promise))).contains(&accept));
    assert_eq!(follow(&mut voter, &next).0, []);
}

#[test]
fn a_second_record_of_a_decided_version_is_rejected() {
    let mut voter = new_voter_with(&record(1));
    let effects = deliver(&mut voter, 2, Box::new(Decided { record: record(2).into() }));
    assert!(matches!(effects[..], [Effect::Note(_)]));
    assert_eq!(voter.current(), Some(&record(1)));
    let mut foreign = record(3);
    foreign.cluster = ClusterId(8);
    foreign.epoch = Epoch(2);
    assert_eq!(deliver(&mut voter, 2, Box::new(Decided { record: foreign.into() })), []);
}

/// Requests a change of the tables, with a deadline of 500 ms.
fn change_tables(voter: &mut Voter, change: TableChange) -> Effects {
    let mut effects = Effects::new();
    let deadline = Instant(0).plus_ms(500);
    voter.on_change(7, (change, quoit_ring::WallTime(0)), deadline, Instant(0), &mut effects);
    effects
}

/// The record that the other voters are asked to accept, once they have given the promises that were asked for.
fn proposed(voter: &mut Voter, asked: &[PeerMessage]) -> Accept {
    let Some(PeerMessage::Prepare(prepare)) = asked.first() else { panic!("{asked:?}") };
    let promise = Promise { epoch: prepare.epoch, ballot: prepare.ballot, accepted: None };
    deliver(voter, 2, Box::new(promise.clone()));
    let sent = messages(deliver(voter, 3, Box::new(promise)));
    let Some(PeerMessage::Accept(accept)) = sent.first() else { panic!("{sent:?}") };
    (**accept).clone()
}

#[test]
fn voters_are_not_asked_to_accept_a_change_in_the_last_tenth_of_its_time() {
    let create = TableChange::Create { name: "t".to_owned(), options: TableOptions::default() };
    for (late_ms, accepts) in [(0, 2), (1, 0)] {
        let mut voter = voter_with(&record(1));
        let prepares = messages(change_tables(&mut voter, create.clone()));
        assert_eq!(voter.take_events(), []);
        let Some(PeerMessage::Prepare(prepare)) = prepares.first() else { panic!("{prepares:?}") };
        let promise = Promise { epoch: Epoch(2), ballot: prepare.ballot, accepted: None };
        let mut effects = Effects::new();
        for from in [2, 3] {
            let now = Instant(0).plus_ms(449 + late_ms);
            let promise = Box::new(promise.clone()).into();
            voter.on_message(NodeId(from), 0, promise, now, &mut effects);
        }
        let ended = [RecordEvent::Change(7, ChangeResult::NotProposed)];
        assert_eq!(voter.take_events(), if late_ms == 0 { &[][..] } else { &ended[..] });
        let sent = messages(effects);
        assert_eq!(sent.len(), accepts, "{sent:?}");
    }
}

#[test]
fn a_change_waits_for_the_record_of_its_table_and_leaves_a_later_table_alone() {
    let table = |id, name: &str| Table::new(TableId(id), name, TableOptions::default());
    let with_tables = |epoch, tables: &[Table]| {
        let mut next = record(1);
        let last = tables.last().expect("some").id;
        (next.epoch, next.tables, next.table_id_next) =
            (Epoch(epoch), tables.to_vec(), TableId(last.0 + 1));
        next
    };
    let alteration =
        TableAlteration { write_level: Some(Level::One), ..TableAlteration::default() };
    for change in [
        TableChange::Drop { name: "t".to_owned() },
        TableChange::Alter { name: "t".to_owned(), alteration },
    ] {
        let mut voter = voter_with(&record(1));
        // This record is decided, but still being saved.
        deliver(
            &mut voter,
            2,
            Box::new(Decided { record: with_tables(2, &[table(1, "t")]).into() }),
        );
        let mut effects = change_tables(&mut voter, change);
        assert_eq!((voter.take_events().len(), effects.len()), (0, 0), "the change waits");
        deliver(
            &mut voter,
            2,
            Box::new(Decided { record: with_tables(3, &[table(2, "t")]).into() }),
        );
        voter.on_record_saved(Ok(()), Instant(0), &mut effects);
        voter.on_record_saved(Ok(()), Instant(0), &mut effects);
        let replaced = RecordEvent::Change(7, ChangeResult::Replaced { may_be_done: false });
        let events = voter.take_events();
        assert!(events.contains(&replaced), "{events:?}");
    }
}

#[test]
fn a_change_is_not_called_done_by_a_record_that_a_decided_one_undoes() {
    let table = Table::new(TableId(1), "t", TableOptions::default());
    let with_table = ClusterRecord { tables: vec![table], table_id_next: TableId(2), ..record(1) };
    let dropped = ClusterRecord { epoch: Epoch(2), tables: Vec::new(), ..with_table.clone() };
    let mut altered = ClusterRecord { epoch: Epoch(2), ..with_table.clone() };
    altered.tables[0].options.write_level = Level::One;
    let alteration =
        TableAlteration { write_level: Some(Level::Quorum), ..TableAlteration::default() };
    for (decided, change) in [
        (dropped, TableChange::Create { name: "t".to_owned(), options: TableOptions::default() }),
        (altered, TableChange::Alter { name: "t".to_owned(), alteration }),
    ] {
        let mut voter = voter_with(&with_table);
        deliver(&mut voter, 2, Box::new(Decided { record: decided.into() }));
        let mut effects = change_tables(&mut voter, change);
        assert_eq!(voter.take_events(), [], "the decided record is still being saved");
        voter.on_record_saved(Ok(()), Instant(0), &mut effects);
        let sent = messages(effects);
        assert!(sent.iter().any(|it| matches!(it, PeerMessage::Prepare(_))), "{sent:?}");
    }
}

#[test]
fn a_record_has_the_same_hash_on_older_nodes_that_drop_the_alteration_flag() {
    let with_table = |is_altered, write_level| {
        let options = TableOptions { write_level, ..TableOptions::default() };
        let mut record = record(1);
        record.tables = vec![Table { is_altered, ..Table::new(TableId(1), "t", options) }];
        record_hash(&record)
    };
    let hash = with_table(true, Level::One);
    assert_eq!(hash, with_table(false, Level::One));
    assert_ne!(hash, with_table(true, Level::All));
}

mod deltas;
mod members;
mod sharing;

#[test]
fn repeated_failures_spread_the_attempts_of_a_proposer_over_seconds() {
    let mut proposer = voter(1, 1);
    let now = Instant(0);
    let mut pauses_ms = Vec::new();
    for _ in 0..20 {
        proposer.back_off(now);
        pauses_ms.push(proposer.propose_at.expect("another attempt follows").ms_since(now));
    }
    assert!(pauses_ms[0] < 250, "{pauses_ms:?}");
    assert!(pauses_ms.iter().any(|pause_ms| *pause_ms > 2_000), "{pauses_ms:?}");
}
