//! Properties of the core's decoders that must hold for any input. The fuzz targets in `node/fuzz` call these
//! functions, and so does a test with all inputs that fuzzing has kept.
//!
//! The product itself never calls them. Each function panics if a decoder violates its property.

use crate::messages::history::HistoryBatch;
use bytes::Bytes;
use quoit_protocol::decoding::{frame_of, put_with};
use quoit_protocol::transaction::STEPS_MAX;
use quoit_ring::{ClusterId, RingKey, TableId, Token};
use quoit_storage::layout::StoredKey;

use crate::cluster::continuity::ContinuityState;
use crate::cluster::record::{CHANGES_FILE, RECORD_FILE, RecordState, StateError, VOTE_FILE};
use crate::feed::sweep::progress;
use crate::messages::context;
use crate::messages::decision::Decision;
use crate::messages::document::write_file;
use crate::messages::lane::{Batch, LaneState};
use crate::messages::peer::PeerMessage;
use crate::repair::scrub::ScrubState;

const CLUSTER: ClusterId = ClusterId(7);
const RING_KEY: RingKey = RingKey(1, 2);

/// Checks a message between nodes: one byte for the kind, followed by the body.
pub fn peer_messages(bytes: &[u8]) {
    let Some(frame) = frame_of(bytes) else { return };
    let Ok(message) = PeerMessage::read(&frame) else { return };
    let put = put_with(|buffer| message.put(frame.request, buffer));
    assert_eq!(
        PeerMessage::read(&put).as_ref(),
        Ok(&message),
        "an encoded message is decoded to itself"
    );
    assert_eq!(put.kind, frame.kind, "a message keeps its kind");
    let (_, _) = (message.class(), message.is_answer());
}

/// Checks a value in the log of a tracked table: as the progress of a sweep, as the state of a lane and, after 8 bytes for its sort
/// key, as a stored batch.
pub fn lanes(bytes: &[u8]) {
    progress::check_decoding(bytes);
    if let Some(state) = LaneState::decode(Some(bytes)) {
        let encoded = state.encode();
        assert_eq!(
            LaneState::has_events(&encoded),
            !state.events.is_empty(),
            "the first byte tells"
        );
        assert_eq!(
            LaneState::decode(Some(&encoded)).as_ref(),
            Some(&state),
            "what is written reads back"
        );
        if let Some((feed, batch)) = state.numbered() {
            assert_eq!(batch.last() + 1, state.next_number(feed), "numbers have no gaps");
        }
    }
    if let Some(batch) = HistoryBatch::decode(bytes) {
        assert_eq!(
            HistoryBatch::decode(&batch.encode()),
            Some(batch),
            "what is written reads back"
        );
    }
    let Some((sort, value)) = bytes.split_at_checked(8) else { return };
    if let Some(batch) = Batch::decode(sort, value) {
        assert_eq!(batch.last().to_be_bytes(), sort, "a batch is stored under its last number");
        assert_eq!(Batch::decode(sort, &batch.encode()), Some(batch), "what is written reads back");
    }
}

/// Checks the value of a transaction's decision.
pub fn decisions(bytes: &[u8]) {
    let Some(decision) = Decision::decode(bytes) else { return };
    assert!(decision.intents.len() <= STEPS_MAX, "a transaction has few keys");
    assert_eq!(
        Decision::is_unfinished(bytes),
        !decision.intents.is_empty(),
        "the first byte tells"
    );
    assert_eq!(Decision::decode(&decision.encode()), Some(decision), "what is written reads back");
}

/// Checks a context from a client, as it is and with a valid hash added. A context opens only for the key for which
/// it was sealed, and sealing the result gives the same content again.
pub fn contexts(bytes: &[u8]) {
    let key = |table| {
        StoredKey::new(Token(3), TableId(table), b"p", b"s").expect("a short key can be laid out")
    };
    let bytes = Bytes::copy_from_slice(bytes);
    let opened = context::open(CLUSTER, RING_KEY, &key(1), &bytes);
    if let Ok(seen) = opened {
        let sealed = context::seal(CLUSTER, RING_KEY, &key(1), &seen);
        assert!(sealed.len() <= bytes.len(), "sealing adds no entries");
        let again = context::open(CLUSTER, RING_KEY, &key(1), &sealed);
        assert_eq!(again, Ok(seen), "what was opened is sealed again");
    }
    let sealed = context::with_hash(CLUSTER, RING_KEY, &key(1), bytes[..].into());
    if let Ok(seen) = context::open(CLUSTER, RING_KEY, &key(1), &sealed) {
        let again = context::seal(CLUSTER, RING_KEY, &key(1), &seen);
        let reopened = context::open(CLUSTER, RING_KEY, &key(1), &again);
        assert_eq!(reopened, Ok(seen), "what was opened is sealed again");
    }
    let elsewhere = context::open(CLUSTER, RING_KEY, &key(2), &sealed);
    assert!(elsewhere.is_err(), "a context is valid for one key only");
}

/// Checks a document of the data directory. The first byte selects which: cluster record, vote, lives of the members,
/// or progress of the scrub.
pub fn documents(bytes: &[u8]) {
    let Some((&which, document)) = bytes.split_first() else { return };
    let read = |names: &[&str], document: &[u8]| {
        let load =
            |name| Ok(names.contains(&name).then(|| bytes::Bytes::copy_from_slice(document)));
        RecordState::load::<StateError>(load)
    };
    match which % 4 {
        0 => {
            let Ok(state) = read(&[RECORD_FILE, CHANGES_FILE], document) else { return };
            let record = state.record.as_ref().expect("one was read");
            let again = read(&[RECORD_FILE], &write_file(record));
            assert_eq!(again.ok().as_ref(), Some(&state), "what is written reads back");
        }
        1 => {
            let Ok(state) = read(&[VOTE_FILE], document) else { return };
            let again = read(&[VOTE_FILE], &write_file(&state.vote));
            assert_eq!(again.ok().as_ref(), Some(&state), "what is written reads back");
        }
        2 => {
            let Ok(Some(state)) = ContinuityState::read(Some(document)) else { return };
            let again = ContinuityState::read(Some(&write_file(&state)));
            assert_eq!(again.ok().flatten().as_ref(), Some(&state), "what is written reads back");
        }
        _ => {
            let state = ScrubState::read(Some(document));
            assert_eq!(
                ScrubState::read(Some(&write_file(&state))),
                state,
                "what is written reads back"
            );
        }
    }
}
