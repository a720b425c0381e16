//! Reads of a `register` table, and the rounds that answer some of them.

use super::*;

/// Begins a read of a key of which each replica holds another state. Returns the id of the request that is forwarded to
/// node 2.
fn forwarded_read(bench: &mut Bench) -> u64 {
    forwarded_read_of(bench, |node| {
        let dot = Dot { time: HybridTime(node), actor: Actor(node) };
        SiblingSet::blind(Version::new(dot, Content::Tombstone, None), &[])
    })
}

/// As [`forwarded_read`], with the state that each node holds.
fn forwarded_read_of(bench: &mut Bench, state_of: impl Fn(u64) -> SiblingSet) -> u64 {
    let key = key_of(bench, 2);
    let get = Get { head: head_of(bench, &key), key, at_least: Seen::default() };
    let mut open = VecDeque::from(bench.ask(9, get));
    loop {
        let more = match open.pop_front().expect("the read goes on") {
            Effect::ToStorage { tag, request: StorageRequest::Read { .. }, .. } => {
                bench.storage(tag, found_here(&state_of(1)))
            }
            Effect::ToPeer { to, request, message: PeerMessage::Read(_) } => {
                bench.peer(to.0, request, found(&state_of(to.0)))
            }
            Effect::ToPeer {
                to: NodeId(2),
                request,
                message: PeerMessage::ForwardChange(forward),
            } => {
                assert_eq!(forward.change.condition, KeyCondition::Any);
                assert_eq!(forward.change.action, KeyAction::Keep);
                return request;
            }
            other => panic!("{other:?}"),
        };
        open.extend(more);
    }
}

#[test]
fn a_read_without_a_majority_for_one_state_is_answered_by_the_coordinator_of_its_key() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let request = forwarded_read(&mut bench);
    let value = Sibling { value: VALUE, checksum: 7, expires: None, written: HybridTime(3) };
    let answers = answers(&bench.peer(2, request, changed(Some(value.clone()))));
    let [(9, ClientResponse::Got(got))] = &answers[..] else { panic!("{answers:?}") };
    assert_eq!((&got.siblings[..], got.answered), (&[value][..], 2));
}

#[test]
fn a_read_that_finds_an_expired_value_is_answered_by_the_coordinator_of_its_key() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let token = bench.followed().token(&key_of(&bench, 2).partition);
    let checksum = value_checksum(token, &VALUE);
    let dot = Dot { time: HybridTime(1), actor: Actor(1) };
    let content = Content::Value { bytes: VALUE, checksum };
    let expired = SiblingSet::blind(Version::new(dot, content, Some(HybridTime(2))), &[]);
    let request = forwarded_read_of(&mut bench, |_| expired.clone());
    let answers = answers(&bench.peer(2, request, changed(None)));
    let [(9, ClientResponse::Got(got))] = &answers[..] else { panic!("{answers:?}") };
    assert!(got.siblings.is_empty());
}

#[test]
fn the_outcome_of_a_read_is_never_unknown() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    forwarded_read(&mut bench);
    let answers = answers(&bench.handle(Event::PeerDisconnected { node: NodeId(2) }));
    let [(9, ClientResponse::Failure(failure))] = &answers[..] else { panic!("{answers:?}") };
    assert!(!failure.unknown && failure.code == FailureCode::Unavailable, "{failure:?}");
}

#[test]
fn reads_ask_a_majority_whatever_level_they_name() {
    for level in [Level::One, Level::Quorum, Level::All] {
        let mut bench = Bench::new(ConflictPolicy::Register);
        let head = Head { level: Some(level), ..bench.head() };
        let asked = bench.ask(9, Get { head, key: key(), at_least: Seen::default() });
        assert_eq!(asked.len(), 2, "{asked:?}");
    }
}
