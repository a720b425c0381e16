//! The encoding of requests about members, and of their answer. Later versions must read it.

use bytes::BytesMut;
use quoit_protocol::frame::{BODY_BYTES_MAX, Frame, take_frame};
use quoit_protocol::members::{
    AcceptedRecord, AskMembers, ChangeMembers, CopyingStatus, Members, MembersChange,
};
use quoit_protocol::{ClientRequest, ClientResponse};
use quoit_ring::layout::{Plan, PlannedMove, Staged};
use quoit_ring::{
    ClusterId, ClusterRecord, Member, NodeId, RingKey, VnodeCount, VnodeIndex, Zone, assignment,
};

fn frame_of(put: impl FnOnce(&mut BytesMut)) -> Frame {
    let mut buffer = BytesMut::new();
    put(&mut buffer);
    take_frame(&mut buffer, BODY_BYTES_MAX).expect("intact").expect("whole")
}

fn record() -> ClusterRecord {
    let member = Member {
        id: NodeId(1),
        address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
        zone: Zone { datacenter: "d".to_owned(), rack: "r".to_owned() },
        capacity: 1,
    };
    let vnodes = VnodeCount::new(2).expect("a power of two");
    let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 1, vec![member]);
    record.expect("one member")
}

#[test]
fn requests_have_fixed_bytes() {
    let change = |change| ClientRequest::from(ChangeMembers { change, deadline_ms: 5 });
    let moves = vec![PlannedMove { vnode: VnodeIndex(3), seat: 1, to: NodeId(4) }];
    let plan = Plan { staged: Vec::new(), moves };
    let samples: [(ClientRequest, &[u8]); 4] = [
        (AskMembers {}.into(), b"\x90"),
        (change(MembersChange::Cancel), b"\x92\xa6Cancel\x05"),
        (
            change(MembersChange::Stage(vec![Staged::Leave(NodeId(2))])),
            b"\x92\x81\xa5Stage\x91\x81\xa5Leave\x02\x05",
        ),
        (change(MembersChange::Apply(plan)), b"\x92\x81\xa5Apply\x92\x90\x91\x93\x03\x01\x04\x05"),
    ];
    for (request, bytes) in samples {
        let frame = frame_of(|buffer| request.put(17, buffer));
        assert_eq!(&frame.body[..], bytes, "{request:?}");
        assert_eq!(ClientRequest::read(&frame), Ok(request));
    }
}

#[test]
fn a_damaged_answer_is_refused_or_read_and_never_a_panic() {
    let accepted = AcceptedRecord { ballot: (3, 1, 9), record: record() };
    let answer = ClientResponse::from(Box::new(Members {
        node: NodeId(1),
        votes_as: Some(7),
        record: Some(record()),
        accepted: Some(accepted),
        copying: CopyingStatus {
            bytes: 5,
            recent_bytes: 1,
            bytes_per_second_max: 9,
            busy_bytes_per_second_max: 2,
        },
    }));
    let frame = frame_of(|buffer| answer.put(17, buffer));
    assert_eq!(ClientResponse::read(&frame), Ok(answer));
    for length in 0..frame.body.len() {
        let cut = Frame { body: frame.body.slice(..length), ..frame.clone() };
        assert!(ClientResponse::read(&cut).is_err(), "{length} bytes");
        for flip in [1, 0x80, 0xff] {
            let mut body = frame.body.to_vec();
            body[length] ^= flip;
            let _ = ClientResponse::read(&Frame { body: body.into(), ..frame.clone() });
        }
    }
}
