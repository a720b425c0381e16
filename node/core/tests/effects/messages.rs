//! The encoding of the messages between nodes. No bytes from a peer cause a panic.

mod dead_runs;
mod flags;
mod holds;
mod rows;
mod spans;
mod sweeps;
mod tasks;
mod transactions;

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use quoit_core::handshake::{PeerHello, PeerWelcome};
use quoit_core::peer::Detail;
use quoit_core::peer::*;
use quoit_protocol::change::{ChangeId, ChangeKey, Changed, KeyAction, KeyCondition};
use quoit_protocol::edit::{EditAction, EditKey, EditVerdict, Edited, ItemEdit};
use quoit_protocol::frame::{BODY_BYTES_MAX, Frame, take_frame};
use quoit_protocol::{
    Expiry, Failure, FailureCode, Head, Key, Stage, StageKind, TraceId, Write, WriteId, Written,
};
use quoit_ring::{
    ClusterId, ClusterRecord, ConfigurationNumber, Epoch, HybridTime, Level, Member, NodeId,
    Placement, RingKey, ShardId, TableId, VnodeCount, VnodeIndex, WallTime, Zone, assignment,
};

fn record() -> ClusterRecord {
    let member = |id| Member {
        id: NodeId(id),
        address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
        zone: Zone { datacenter: "d".to_owned(), rack: "r".to_owned() },
        capacity: 1,
    };
    let vnodes = VnodeCount::new(4).expect("a power of two");
    let members = (1..=3).map(member).collect();
    assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members).expect("three")
}

fn page() -> PeerPage {
    let (from, to) = (Bytes::from_static(b"a"), Some(Bytes::from_static(b"b")));
    PeerPage {
        folders: None,
        head: head(),
        from,
        to,
        rows_max: 5,
        detail: Detail::Set,
        expired_at: None,
    }
}

fn head() -> PeerHead {
    PeerHead {
        table: TableId(1),
        vnode: VnodeIndex(3),
        configuration: ConfigurationNumber(1),
        time: HybridTime(900),
        deadline_ms: 500,
        trace: None,
    }
}

fn samples() -> Vec<PeerMessage> {
    let key = || Key { partition: Bytes::from_static(b"p"), sort: Bytes::from_static(b"s") };
    let bytes = Bytes::from_static(b"some bytes");
    let time = HybridTime(5);
    let ballot = Ballot { round: 3, node: 1, nonce: u64::MAX };
    let hello = PeerHello {
        shard: ShardId::WHOLE,
        shard_ports: Vec::new(),
        version_min: 1,
        version_max: 1,
        cluster: ClusterId(7),
        node: NodeId(2),
        address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
        boot_count: 4,
        genesis_hash: 5,
        epoch: Epoch(1),
        record_hash: 6,
        lineage: None,
    };
    let failure = Failure {
        code: FailureCode::Unavailable,
        unknown: true,
        answered: 1,
        required: 2,
        retry_after_ms: 50,
        message: "why".to_owned(),
        time,
    };
    let write = Write {
        head: Head {
            table: TableId(1),
            vnode: VnodeIndex(3),
            configuration: ConfigurationNumber(1),
            time,
            deadline_ms: 9,
            level: Some(Level::Exactly(2)),
            trace: Some(TraceId(3, 4)),
            is_exempt: false,
        },
        key: key(),
        value: Some(bytes.clone()),
        checksum: 77,
        context: bytes.clone(),
        ttl_ms: Some(1),
        write_id: Some(WriteId(1, 2)),
        expiry: Expiry::AtMs(9),
    };
    let change = ChangeKey {
        head: write.head.clone(),
        key: key(),
        condition: KeyCondition::Value(bytes.clone()),
        action: KeyAction::Add(-1),
        id: ChangeId { write: WriteId(1, 2), begun: time },
        is_repeated: true,
        is_listed: false,
    };
    let changed = Changed {
        time,
        is_done: true,
        value: None,
        context: bytes.clone(),
        dot: (7, time),
        acknowledged: 2,
    };
    let written = Written { time, context: bytes.clone(), dot: (7, time), acknowledged: 2 };
    let values = vec![(time, 7, bytes.clone())];
    let row = Some((bytes.clone(), values.clone()));
    let rows = vec![(bytes.clone(), row), (bytes.clone(), None)];
    let refusals = [
        Refusal::WrongConfiguration,
        Refusal::UnknownTable,
        Refusal::Older(time),
        Refusal::Unreadable,
        Refusal::Overloaded,
        Refusal::Storage("full".to_owned()),
        Refusal::Invalid,
        Refusal::Recovering,
        Refusal::Learning,
    ];
    let stage = Stage { node: NodeId(2), kind: StageKind::Commit, began_us: 3, took_us: 4 };
    let edit =
        ItemEdit { condition: None, action: EditAction::Delete, returned: Default::default() };
    let edited = Edited {
        time,
        verdict: EditVerdict::Done,
        items: Some(Default::default()),
        dot: (7, time),
    };
    let mut samples: Vec<PeerMessage> = vec![
        PeerStages { took_us: 9, stages: vec![stage] }.into(),
        hello.clone().into(),
        PeerWelcome { hello, refused: Some("no".to_owned()) }.into(),
        PeerRead {
            head: head(),
            key: key(),
            detail: Detail::Values,
            expired_at: None,
            after: None,
            part: None,
        }
        .into(),
        PeerRead {
            head: head(),
            key: key(),
            detail: Detail::Values,
            expired_at: Some(time),
            after: Some((time, 7)),
            part: None,
        }
        .into(),
        ReadAnswer { time, found: Ok((bytes.clone(), values.clone())), floor: Some(time) }.into(),
        PeerMerge {
            head: head(),
            key: key(),
            set: bytes.clone(),
            rebuild: true,
            values,
            stands_in_for: Some(NodeId(3)),
            floor: Some(time),
        }
        .into(),
        MergeAnswer { time, merged: Ok(()), life: None }.into(),
        PeerPage {
            folders: None,
            head: head(),
            from: bytes.clone(),
            to: None,
            rows_max: 5,
            detail: Detail::Set,
            expired_at: None,
        }
        .into(),
        PeerPage {
            folders: None,
            head: head(),
            from: bytes.clone(),
            to: Some(bytes),
            rows_max: 5,
            detail: Detail::Set,
            expired_at: Some(time),
        }
        .into(),
        PeerPageDescending(page()).into(),
        PageAnswer { time, page: Ok((rows, true)), floor: Some(time) }.into(),
        PageAnswer { time, page: Err(Refusal::Unreadable), floor: None }.into(),
        Box::new(Forward { write }).into(),
        Box::new(Forwarded { result: Ok(written) }).into(),
        Box::new(Forwarded { result: Err(failure) }).into(),
        Prepare { epoch: Epoch(2), ballot }.into(),
        Box::new(Promise { epoch: Epoch(2), ballot, accepted: None }).into(),
        Box::new(Promise { epoch: Epoch(2), ballot, accepted: Some((ballot, record().into())) })
            .into(),
        Box::new(Accept { ballot, record: record().into() }).into(),
        Accepted { epoch: Epoch(2), ballot, accepted: true }.into(),
        Box::new(Decided { record: record().into() }).into(),
        AskRecord { have: Epoch(1), known: Default::default() }.into(),
        Box::new(NotMember { epoch: Epoch(2), record: Some(record()) }).into(),
        Box::new(NotMember { epoch: Epoch(1), record: None }).into(),
        TakeOver { time, vnodes: vec![(VnodeIndex(3), ConfigurationNumber(2))] }.into(),
        TookOver { time, result: Ok(()) }.into(),
        Box::new(Recalled {
            time,
            found: (Bytes::from_static(b"set"), Vec::new()),
            floor: time,
            recollection: Recollection {
                vnode: head().vnode,
                calls: vec![KnownCall {
                    call: 7,
                    fence: Some(2),
                    receipts: vec![None],
                    is_complete: true,
                }],
                permits: vec![(NodeId(2), time)],
            },
        })
        .into(),
        AskFences { epoch: Epoch(3), time, from: FenceCursor::default() }.into(),
        Box::new(FenceReport {
            epoch: Epoch(3),
            from: FenceCursor::default(),
            next: FenceCursor { run: 5, count: 1 },
            fences: vec![(7, 2, head().vnode, 60)],
            permit: Some(time),
        })
        .into(),
        PeerPromise {
            calls: vec![AskedCall { call: 7, fence: Some(2), wants_receipts: true }],
            head: head(),
            epoch: Epoch(2),
            key: key(),
            ballot: (time, 7),
            detail: Detail::Values,
        }
        .into(),
        PeerAccept {
            head: head(),
            epoch: Epoch(2),
            key: key(),
            set: Bytes::from_static(b"set"),
            values: vec![(time, 7, Bytes::from_static(b"long"))],
            reserved_until: Some(time),
        }
        .into(),
        Box::new(Relay {
            request: RelayedRequest::Merge(PeerMerge {
                head: head(),
                key: key(),
                set: Bytes::from_static(b"set"),
                rebuild: false,
                values: vec![(time, 7, Bytes::from_static(b"long"))],
                stands_in_for: None,
                floor: None,
            }),
            others: vec![(NodeId(5), 1), (NodeId(6), u64::MAX)],
        })
        .into(),
        Box::new(Relayed {
            coordinator: NodeId(1),
            number: 9,
            request: RelayedRequest::Accept(PeerAccept {
                head: head(),
                epoch: Epoch(2),
                key: key(),
                set: Bytes::from_static(b"set"),
                values: Vec::new(),
                reserved_until: None,
            }),
        })
        .into(),
        Box::new(ForwardChange { change }).into(),
        Box::new(ChangeForwarded { changed }).into(),
        Box::new(ForwardEdit { edit: *EditKey::new(head().table, key(), edit, None) }).into(),
        Box::new(EditForwarded { edited }).into(),
        Stopped {}.into(),
        Ping {
            is_slow: false,
            wall: WallTime(8),
            time,
            epoch: Epoch(1),
            life: Some(Life { incarnation: u64::MAX, starts: 1, sequence: 2 }),
            remembered: None,
        }
        .into(),
    ];
    samples.extend(
        refusals.map(|refusal| MergeAnswer { time, merged: Err(refusal), life: None }.into()),
    );
    samples.extend(tasks::samples());
    let probe = quoit_core::peer::Probe { sent_us: 7 };
    samples.extend([probe.clone().into(), quoit_core::peer::Echo(probe).into()]);
    samples.extend(dead_runs::samples());
    samples.extend(flags::samples());
    samples.extend(holds::samples());
    samples.extend(rows::samples());
    samples.extend(spans::samples());
    samples.extend(sweeps::samples());
    samples.extend(transactions::samples());
    samples
}

fn frame_of(message: &PeerMessage) -> Frame {
    let mut buffer = BytesMut::new();
    message.put(17, &mut buffer);
    take_frame(&mut buffer, BODY_BYTES_MAX).expect("intact").expect("whole")
}

#[test]
fn every_message_is_decoded_to_itself() {
    let mut kinds = std::collections::BTreeSet::new();
    for message in samples() {
        let frame = frame_of(&message);
        assert_eq!((frame.kind, frame.request), (message.kind(), 17));
        assert_eq!(PeerMessage::read(&frame), Ok(message.clone()));
        kinds.insert(message.kind());
    }
    assert_eq!(
        kinds,
        (129..=145)
            .chain(158..=173)
            .chain(178..=179)
            .chain(182..=183)
            .chain(187..=188)
            .chain(191..=195)
            .chain(197..=199)
            .chain(204..=207)
            .collect(),
        "each kind has a sample here"
    );
}

#[test]
fn no_message_has_a_kind_that_the_transport_takes_for_its_own() {
    for kind in [KIND_GOSSIP, KIND_OPEN] {
        assert!(!PeerMessage::KINDS.contains(&kind), "{kind}");
    }
}

#[test]
fn a_truncated_message_is_refused() {
    for message in samples() {
        let frame = frame_of(&message);
        for length in 0..frame.body.len() {
            let cut = Frame { body: frame.body.slice(..length), ..frame.clone() };
            assert!(PeerMessage::read(&cut).is_err(), "{length} bytes of {message:?}");
        }
        let longer = [&frame.body[..], &[0]].concat();
        assert!(PeerMessage::read(&Frame { body: longer.into(), ..frame }).is_err());
    }
}

#[test]
fn a_corrupt_message_never_causes_a_panic() {
    for message in samples() {
        let frame = frame_of(&message);
        for at in 0..frame.body.len() {
            for flip in [1, 0x80, 0xff] {
                let mut body = frame.body.to_vec();
                body[at] ^= flip;
                let _ = PeerMessage::read(&Frame { body: body.into(), ..frame.clone() });
            }
        }
    }
}

#[test]
fn a_page_with_all_values_is_asked_for_as_in_the_previous_release() {
    assert!(frame_of(&page().into()).body.ends_with(&[0xc2, 0xc3]));
}

#[test]
fn the_encoding_of_a_ping_does_not_change() {
    let ping = PeerMessage::from(Ping {
        is_slow: false,
        wall: WallTime(8),
        time: HybridTime(5),
        epoch: Epoch(1),
        life: Some(Life { incarnation: 7, starts: 6, sequence: 9 }),
        remembered: None,
    });
    assert_eq!(frame_of(&ping).body[..], [0x95, 8, 5, 1, 0x93, 7, 6, 9, 0xc0]);
    let merged = PeerMessage::from(MergeAnswer { time: HybridTime(5), merged: Ok(()), life: None });
    assert_eq!(&frame_of(&merged).body[..], b"\x92\x05\x81\xa2Ok\xc0");
}

#[test]
fn a_floor_is_the_last_field_and_absent_if_there_is_none() {
    let (time, bytes) = (HybridTime(5), Bytes::from_static(b"b"));
    let found = |floor| {
        let found = Ok((bytes.clone(), Vec::new()));
        frame_of(&ReadAnswer { time, found, floor }.into()).body
    };
    assert_eq!(&found(None)[..], b"\x92\x05\x81\xa2Ok\x92\xc4\x01b\x90");
    assert_eq!(&found(Some(HybridTime(7)))[..], b"\x93\x05\x81\xa2Ok\x92\xc4\x01b\x90\x07");
    let page =
        |floor| frame_of(&PageAnswer { time, page: Ok((Vec::new(), true)), floor }.into()).body;
    assert_eq!(&page(None)[..], b"\x92\x05\x81\xa2Ok\x92\x90\xc3");
    assert_eq!(&page(Some(HybridTime(7)))[..], b"\x93\x05\x81\xa2Ok\x92\x90\xc3\x07");
    let merge = |floor| {
        let (key, values) = (Key { partition: bytes.clone(), sort: Bytes::new() }, Vec::new());
        let (set, stands_in_for) = (bytes.clone(), None);
        let merge =
            PeerMerge { head: head(), key, set, rebuild: true, values, stands_in_for, floor };
        frame_of(&merge.into()).body
    };
    let (without, with) = (merge(None), merge(Some(HybridTime(7))));
    assert_eq!((without[0], with[0]), (0x96, 0x97));
    assert_eq!(with[1..], [&without[1..], &[7]].concat());
}

#[test]
fn the_direction_of_a_page_is_in_the_kind_of_its_frame() {
    let ascending = frame_of(&page().into());
    assert_eq!((ascending.kind, ascending.body[0]), (135, 0x96));
    assert!(ascending.body.ends_with(b"\xc4\x01a\xc4\x01b\x05\xc2\xc3"));
    let descending = frame_of(&PeerPageDescending(page()).into());
    assert_eq!((descending.kind, descending.body), (170, ascending.body));
}

#[test]
fn configuration_numbers_are_encoded_as_in_the_previous_release() {
    let head = |configuration| RepairHead {
        epoch: Epoch(1),
        placement: Placement::new(3),
        time: HybridTime(5),
        deadline_ms: 9,
        configuration,
    };
    let number = ConfigurationNumber(7);
    let roots = |configuration, vnodes| {
        let head = head(configuration);
        frame_of(
            &CompareRoots { head, first: 0, roots: Vec::new(), vnodes, giving_up: Vec::new() }
                .into(),
        )
        .body
    };
    assert_eq!(
        &roots(Some(number), vec![(VnodeIndex(2), number)])[..],
        b"\x94\x95\x01\x03\x05\x09\x07\x00\x90\x91\x92\x02\x07"
    );
    let settle = |configurations| {
        let (epoch, time, until, vnodes) = (Epoch(1), HybridTime(5), HybridTime(4), Vec::new());
        frame_of(&Settle { epoch, time, until, vnodes, configurations }.into()).body
    };
    assert_eq!(&settle(Vec::new())[..], b"\x94\x01\x05\x04\x90");
    assert_eq!(&settle(vec![number])[..], b"\x95\x01\x05\x04\x90\x91\x07");
}

proptest! {
    #[test]
    fn any_bytes_of_any_kind_are_a_message_or_refused(
        kind: u8, body in prop::collection::vec(any::<u8>(), 0..200),
    ) {
        let _ = PeerMessage::read(&Frame { kind, request: 1, body: body.into() });
    }
}
