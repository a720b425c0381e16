//! Traced requests.

use super::*;

#[test]
fn the_stages_of_a_trace_come_with_the_answer_and_are_refused_without_a_trace() {
    let mut world = World::connected(3);
    world.trace = Some(TraceId(1, 2));
    let (id, request) = world.send(get());
    assert_eq!(request.message.trace(), world.trace);
    let stages = vec![Stage { node: NodeId(1), kind: StageKind::Read, began_us: 1, took_us: 2 }];
    assert_eq!(world.answer(&request, Traced { stages: stages.clone() }), []);
    match world.answer(&request, got(b"v", false)).as_slice() {
        [Effect::Complete { operation, service, .. }] if *operation == id => {
            assert_eq!(service.stages, stages);
        }
        other => panic!("{other:?}"),
    }
    world.trace = None;
    let (_, request) = world.send(get());
    let broken = world.answer(&request, Traced { stages });
    assert!(broken.iter().any(|effect| matches!(effect, Effect::Close { .. })), "{broken:?}");
}
