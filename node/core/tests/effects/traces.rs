//! The times that traced requests report.

use quoit_core::event::{StorageAnswer, Tag};
use quoit_core::peer::{Detail, PeerHead, PeerMessage, PeerRead, PeerStages};
use quoit_core::{Effect, FinishedTrace, Instant, Now, Spent, TracedOperation, TracedRequest};
use quoit_protocol::{ClientResponse, Stage, StageKind, TraceId};
use quoit_ring::{ConflictPolicy, HybridTime, NodeId};
use quoit_storage::codec;
use quoit_storage::store::MutationOutcome;

use crate::bench::{Bench, NOW, TIME, found_here, merged, read_of};

const TRACE: TraceId = TraceId(1, 2);

fn after_us(microseconds: u64) -> Now {
    Now { instant: Instant(NOW.instant.0 + microseconds), ..NOW }
}

#[test]
fn the_stages_of_a_traced_put_are_sent_before_its_answer() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let set = bench.set(TIME);
    let mut write = bench.write();
    write.head.trace = Some(TRACE);
    bench.core.note_arrival(Instant(NOW.instant.0 - 7));
    let asked = bench.client(write);
    assert_eq!(asked.len(), 3, "{asked:?}");
    for effect in &asked {
        if let Effect::ToPeer { message, .. } = effect {
            assert_eq!(message.trace(), Some(TRACE));
        }
    }
    assert!(bench.core.is_tracing());
    let (own, other) = (bench.request(0, 1), bench.request(0, 3));
    bench.now = after_us(100);
    let spent = Spent::Write { waited_us: 10, merged_us: 20, committed_us: 30 };
    bench.core.note_spent(Tag::Operation(own), spent, bench.now);
    let applied = StorageAnswer::Applied(MutationOutcome::Merged(codec::encode(&set)));
    assert_eq!(bench.storage(Tag::Operation(own), applied), []);
    bench.now = after_us(300);
    let stage =
        |node, kind, began_us, took_us| Stage { node: NodeId(node), kind, began_us, took_us };
    let stages = vec![stage(3, StageKind::Commit, 40, 60)];
    assert_eq!(bench.peer(3, other, PeerStages { took_us: 100, stages }), []);
    let answered = bench.peer(3, other, merged());
    let [
        Effect::Traced(finished),
        Effect::ToClient { request: 9, message: ClientResponse::Traced(traced), .. },
        answer,
    ] = &answered[..]
    else {
        panic!("{answered:?}");
    };
    let request = TracedRequest {
        trace: TRACE,
        operation: TracedOperation::Put,
        table: Some(bench.table.name.clone()),
        level: Some(bench.table.options.write_level),
    };
    let (began, stages) = (Instant(NOW.instant.0 - 7), traced.stages.clone());
    let expected = FinishedTrace { request, failure: None, began, took_us: 307, stages };
    assert_eq!(**finished, expected, "the exported trace is the one that the client gets");
    assert!(matches!(answer, Effect::ToClient { message: ClientResponse::Written(_), .. }));
    assert_eq!(
        traced.stages,
        [
            stage(1, StageKind::Queue, 0, 7),
            stage(3, StageKind::Replica, 7, 300),
            stage(3, StageKind::Network, 7, 200),
            stage(1, StageKind::StorageQueue, 47, 10),
            stage(1, StageKind::Merge, 57, 20),
            stage(1, StageKind::Commit, 77, 30),
            stage(3, StageKind::Commit, 7 + 100 + 40, 60),
        ]
    );
    assert!(!bench.core.is_tracing());
}

#[test]
fn a_replica_sends_its_stages_to_a_tracing_coordinator_before_its_answer() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let head = PeerHead { trace: Some(TRACE), ..bench.peer_head(HybridTime::ZERO) };
    bench.core.note_arrival(Instant(NOW.instant.0 - 5));
    bench.peer(2, 4, PeerRead { detail: Detail::Values, ..read_of(head) });
    bench.now = after_us(50);
    let tag = Tag::Peer {
        from: NodeId(2),
        request: 4,
        takes_abridged: false,
        expired_at: None,
        fence: head.fence(),
    };
    bench.core.note_spent(tag, Spent::Read { waited_us: 10, took_us: 20 }, bench.now);
    let effects = bench.storage(tag, found_here(&bench.set(TIME)));
    let stage = |kind, began_us, took_us| Stage { node: NodeId(1), kind, began_us, took_us };
    let stages = vec![
        stage(StageKind::Queue, 0, 5),
        stage(StageKind::StorageQueue, 25, 10),
        stage(StageKind::Read, 35, 20),
    ];
    let message = PeerStages { took_us: 55, stages }.into();
    assert_eq!(effects[0], Effect::ToPeer { to: NodeId(2), request: 4, message });
    assert!(matches!(&effects[1], Effect::ToPeer { message: PeerMessage::ReadAnswer(_), .. }));
    assert!(!bench.core.is_tracing());
}
