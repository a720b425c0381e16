//! Changes of the cluster's members.

use quoit_client::{FailureCode, MembersError, NodeId};
use quoit_protocol::members::MembersChange;
use quoit_ring::Member;
use quoit_ring::layout::Staged;

use crate::fake::Reaction;
use crate::with_client;

#[tokio::test]
async fn a_staged_change_is_in_the_answer_and_a_refusal_says_why() {
    let (_cluster, client) = with_client(3, |_, _| Reaction::Serve).await;
    let record = client.members(Some(NodeId(2))).await.unwrap().record.unwrap();
    let joining = Member { id: NodeId(4), ..record.members[0].clone() };
    let join = vec![Staged::Join(joining)];
    let answer = client.change_members(None, MembersChange::Stage(join.clone())).await.unwrap();
    assert_eq!(answer.record.unwrap().layout.unwrap().staged, join);

    let leave = MembersChange::Stage(vec![Staged::Leave(NodeId(9))]);
    let error = client.change_members(Some(NodeId(1)), leave).await.unwrap_err();
    let is_invalid = matches!(error, MembersError::Refused { code: FailureCode::Invalid, .. });
    assert!(is_invalid && error.to_string().contains("n9 is not a member"), "{error}");
    let error = client.members(Some(NodeId(9))).await.unwrap_err();
    assert_eq!(error, MembersError::UnknownNode(NodeId(9)));
}
