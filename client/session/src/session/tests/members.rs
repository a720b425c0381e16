//! Requests about the members, and records that nodes send by themselves when members have changed.

use quoit_protocol::members::{
    ANNOUNCED_RECORD, AskMembers, ChangeMembers, CopyingStatus, Members, MembersChange,
};

use super::*;

fn members(node: u64, record: ClusterRecord) -> ClientResponse {
    let copying = CopyingStatus::default();
    let (node, record) = (NodeId(node), Some(record));
    Box::new(Members { node, votes_as: Some(0), record, accepted: None, copying }).into()
}

fn announced(link: LinkId, record: ClusterRecord) -> Event {
    let answer = RecordAnswer::new(Some(record.into()), HybridTime(10));
    Event::Received { link, request: ANNOUNCED_RECORD, response: Box::new(answer).into() }
}

#[test]
fn an_idle_client_connects_to_members_that_a_node_announces() {
    let mut world = World::connected(2);
    let effects = world.handle(announced(LinkId(1), record(2, 3)));
    let [Effect::RecordChanged(adopted), Effect::Connect { node, .. }] = &effects[..] else {
        panic!("{effects:?}")
    };
    assert_eq!((adopted.epoch, *node), (Epoch(2), Some(NodeId(3))));
    assert_eq!(world.handle(announced(LinkId(2), record(2, 3))), [], "it is known already");
}

#[test]
fn a_node_that_has_announced_its_stop_gets_no_write() {
    let mut world = World::connected(2);
    let response = failure(FailureCode::NotServing, false).into();
    let farewell = Event::Received { link: LinkId(1), request: ANNOUNCED_RECORD, response };
    assert_eq!(world.handle(farewell), []);
    for _ in 0..3 {
        assert_eq!(world.send(put(false)).1.link, LinkId(2));
    }
}

#[test]
fn a_change_of_members_is_sent_once_and_its_outcome_is_unknown_without_an_answer() {
    let change = || ChangeMembers { change: MembersChange::Cancel, deadline_ms: 0 };
    let to_one = Request::to(Some(NodeId(1)), change());
    for request in [Request::new(change()), to_one] {
        let mut world = World::connected(3);
        let (id, sent) = world.send(request);
        assert!(matches!(sent.message, ClientRequest::ChangeMembers(_)), "{sent:?}");
        let outcome = ended(world.lose(sent.link), id);
        assert!(matches!(outcome, Err(OperationError::Unknown { .. })), "{outcome:?}");
    }
}

#[test]
fn an_answer_about_members_makes_the_client_ask_for_a_newer_record() {
    let mut world = World::connected(3);
    let (id, sent) = world.send(Request::new(AskMembers {}));
    let mut effects = world.answer(&sent, members(sent.link.0, record(2, 3)));
    let ask = effects.remove(0);
    assert!(matches!(ask, Effect::Send { message: ClientRequest::AskRecord(_), .. }), "{ask:?}");
    let Ok(Answer::Other(ClientResponse::Members(answer))) = ended(effects, id) else {
        panic!("another answer")
    };
    assert_eq!(answer.record, Some(record(2, 3)));
}

#[test]
fn a_wrong_record_about_members_is_not_returned() {
    let mut world = World::connected(3);
    let (id, sent) = world.send(Request::new(AskMembers {}));
    let wrong = ClusterRecord { owners: Vec::new(), ..record(2, 3) };
    let effects = world.answer(&sent, members(sent.link.0, wrong));
    assert!(matches!(effects[0], Effect::Close { .. }), "{effects:?}");
    let is_end =
        |effect: &Effect| matches!(effect, Effect::Complete { operation, .. } if *operation == id);
    assert!(!effects.iter().any(is_end), "another node is asked: {effects:?}");
}
