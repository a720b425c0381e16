//! The tasks of transactions, and the value of a decision. Stored values outlast upgrades, so their bytes must not change.

use quoit_core::decision::Decision;
use quoit_core::decoding::decisions;
use quoit_core::tasks::{KeyTask, WireDot};
use quoit_core::transactions::{Finding, PrepareKey, TransactionTask, WireTry};
use quoit_protocol::transaction::{STEPS_MAX, StepResult, Work};

use super::tasks::{DOT, KEY, key, task};
use super::*;

const INTENT: WireDot = WireDot(HybridTime(6), 7);

/// Each kind of task, with its encoding.
fn tasks() -> [(TransactionTask, &'static [u8]); 6] {
    let owner = WireTry {
        id: DOT,
        decision: (TableId(2), Bytes::from_static(b"i"), 3),
        priority: WireDot(HybridTime(4), 7),
        coordinator: NodeId(8),
    };
    let (begun, value) = (HybridTime(4), Bytes::from_static(b"v"));
    [
        (
            TransactionTask::Prepare(Box::new(PrepareKey { owner, patience_ms: 9, work: Work::get() })),
            b"\x81\xa7Prepare\x93\x94\x92\x05\x07\x93\x02\xc4\x01i\x03\x92\x04\x07\x08\x09\x81\xa6Change\x93\xa3Any\xa4Keep\xc3",
        ),
        (TransactionTask::Release { try_id: DOT, committed: None, cut: None }, b"\x81\xa7Release\x92\x92\x05\x07\xc0"),
        (
            TransactionTask::Release { try_id: DOT, committed: Some(INTENT), cut: None },
            b"\x81\xa7Release\x92\x92\x05\x07\x92\x06\x07",
        ),
        (TransactionTask::Commit { try_id: DOT, begun, value }, b"\x81\xa6Commit\x93\x92\x05\x07\x04\xc4\x01v"),
        (TransactionTask::Close(HybridTime(5)), b"\x81\xa5Close\x05"),
        (TransactionTask::Refuse(begun), b"\x81\xa6Refuse\x04"),
    ]
}

/// Each kind of finding, with its encoding.
fn findings() -> [(Finding, &'static [u8]); 2] {
    let result =
        StepResult { sum: Some(3), context: Bytes::from_static(b"c"), ..StepResult::default() };
    [
        (
            Finding::Step(result, Some(INTENT), None),
            b"\x81\xa4Step\x92\x95\xa4Fine\xc0\x03\xc4\x01c\x00\x92\x06\x07",
        ),
        (Finding::Forgotten { is_retried: true }, b"\x81\xa9Forgotten\x91\xc3"),
    ]
}

fn done(finding: Finding) -> PeerMessage {
    Box::new(TaskDone { finding: Some(Box::new(finding)), ..TaskDone::default() }).into()
}

fn decision(keys: usize) -> Decision {
    Decision {
        try_id: DOT,
        request_hash: 9,
        intents: vec![(TableId(1), key(), INTENT); keys],
        cut: None,
    }
}

pub(super) fn samples() -> impl Iterator<Item = PeerMessage> {
    let tasks = tasks().map(|(it, _)| task(KeyTask::Transaction(it)));
    tasks.into_iter().chain(findings().map(|(it, _)| done(it)))
}

#[test]
fn the_encodings_of_the_tasks_of_transactions_do_not_change() {
    for (asked, bytes) in tasks() {
        let body = frame_of(&task(KeyTask::Transaction(asked))).body;
        assert!(body.ends_with(&[KEY, b"\x81\xabTransaction", bytes].concat()), "{body:?}");
    }
    for (finding, bytes) in findings() {
        assert_eq!(
            frame_of(&done(finding)).body,
            [b"\x97\x00\xc2\xc0\xc0\x90\xc2", bytes].concat()
        );
    }
}

#[test]
fn a_decision_keeps_its_encoding_and_is_refused_if_no_node_would_write_it() {
    let unfinished = [b"\x01\x93\x92\x05\x07\x09\x91\x93\x01", KEY, b"\x92\x06\x07"].concat();
    for (keys, mut stored) in [(1, unfinished), (0, b"\x00\x93\x92\x05\x07\x09\x90".to_vec())] {
        assert_eq!(decision(keys).encode(), stored);
        assert_eq!(Decision::decode(&stored), Some(decision(keys)));
        assert!((0..stored.len()).all(|length| Decision::decode(&stored[..length]).is_none()));
        stored[0] ^= 1;
        assert_eq!(Decision::decode(&stored), None, "it would be due for ever, or never");
    }
    assert_eq!(Decision::decode(&decision(STEPS_MAX + 1).encode()), None);
}

proptest! {
    #[test]
    fn a_decision_reads_back_and_is_decoded_or_refused_after_damage(
        keys in 0..=STEPS_MAX, request_hash: u64, at: prop::sample::Index, byte: u8,
    ) {
        let decision = Decision { request_hash, ..decision(keys) };
        let mut bytes = decision.encode().to_vec();
        prop_assert_eq!(Decision::decode(&bytes), Some(decision));
        let at = at.index(bytes.len());
        bytes[at] = byte;
        decisions(&bytes);
    }
}
