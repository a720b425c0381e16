//! Effects of writes that this node coordinates.

use quoit_core::Effect;
use quoit_core::event::{CoreTask, StorageAnswer, StorageRequest, Tag};
use quoit_core::peer::{MergeAnswer, Refusal};
use quoit_ring::{ConflictPolicy, HybridTime};
use quoit_storage::codec;
use quoit_storage::store::{Change, MutationOutcome};
use quoit_storage::version::{Actor, Content, Dot, SiblingSet, Version, VersionVector};

use crate::bench::{Bench, TIME, merged};

/// The effects that give a set to all three replicas at once.
fn sent_to_all(bench: &Bench, round: u16, time: HybridTime, set: &SiblingSet) -> [Effect; 3] {
    let change = Change::Merge { set: set.clone(), rebuild: false, authority: None };
    let [second, third] = bench.others().map(|to| bench.merge(round, to, time, set));
    [bench.apply(round, change, false), second, third]
}

#[test]
fn a_put_in_a_latest_table_goes_to_all_replicas_at_once() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let set = bench.set(TIME);
    let expected = sent_to_all(&bench, 0, TIME, &set);
    assert_eq!(bench.put(), expected);
    let request = bench.request(0, 3);
    assert_eq!(bench.peer(3, request, merged()), [], "one of two");
    let tag = Tag::Operation(bench.request(0, 1));
    let applied = StorageAnswer::Applied(MutationOutcome::Merged(codec::encode(&set)));
    assert_eq!(bench.storage(tag, applied), [bench.written(TIME, set.vector())]);
    let request = bench.request(0, 2);
    assert_eq!(bench.peer(2, request, merged()), [], "the operation has ended");
    assert_eq!(bench.core.operation_count(), 0);
}

#[test]
fn a_put_in_a_siblings_table_is_merged_locally_before_it_is_sent_to_the_others() {
    let mut bench = Bench::new(ConflictPolicy::Siblings);
    let set = bench.set(TIME);
    let version = set.versions()[0].clone();
    let change = Change::Write { context: VersionVector::default(), version, is_copy: false };
    assert_eq!(bench.put(), [bench.apply(0, change, true)]);
    // The key had another sibling. The replicas get both, and the context covers neither.
    let other = Dot { time: HybridTime(7), actor: Actor(7) };
    let both = set.merge(
        &SiblingSet::of(Version::new(other, Content::Tombstone, None)),
        ConflictPolicy::Siblings,
    );
    let tag = Tag::Operation(bench.request(0, 1));
    let others = bench.others();
    assert_eq!(
        bench.storage(tag, StorageAnswer::Prepared(codec::encode(&both))),
        [bench.merge(0, others[0], TIME, &both), bench.merge(0, others[1], TIME, &both)]
    );
    for node in [2, 3] {
        let request = bench.request(0, node);
        let expected = match node {
            2 => Vec::new(),
            _ => vec![bench.written(TIME, &VersionVector::default())],
        };
        assert_eq!(bench.peer(node, request, merged()), expected);
    }
}

#[test]
fn a_write_with_an_older_dot_is_sent_again_with_a_greater_one() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    assert_eq!(bench.put().len(), 3);
    let later = TIME.plus_ms(2_000);
    let older =
        MergeAnswer { time: HybridTime::ZERO, merged: Err(Refusal::Older(later)), life: None };
    let above = later.next().expect("not the end of time");
    let set = bench.set(above);
    let expected = sent_to_all(&bench, 1, above, &set);
    let request = bench.request(0, 2);
    assert_eq!(bench.peer(2, request, older), expected);
    let request = bench.request(0, 3);
    assert_eq!(
        bench.peer(3, request, merged()),
        [],
        "acknowledgements of the first dot do not count"
    );
    let request = bench.request(1, 2);
    assert_eq!(bench.peer(2, request, merged()), []);
    let request = bench.request(1, 3);
    assert_eq!(bench.peer(3, request, merged()), [bench.written(above, set.vector())]);
}

#[test]
fn a_write_with_a_dot_above_the_lease_waits_for_a_longer_lease() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    bench.put();
    let later = TIME.plus_ms(600_000);
    let older =
        MergeAnswer { time: HybridTime::ZERO, merged: Err(Refusal::Older(later)), life: None };
    let lease = later.plus_ms(200);
    let tag = Tag::Core(CoreTask::Lease);
    let request = bench.request(0, 2);
    assert_eq!(
        bench.peer(2, request, older),
        [Effect::ToStorage { tag, request: StorageRequest::ExtendLease { lease }, until: None }]
    );
    let request = bench.request(0, 3);
    assert_eq!(bench.peer(3, request, merged()), []);
    let above = later.next().expect("not the end of time");
    let set = bench.set(above);
    let expected = sent_to_all(&bench, 1, above, &set);
    assert_eq!(bench.storage(tag, StorageAnswer::Saved(Ok(()))), expected);
}

#[test]
fn an_answer_counts_only_from_the_replica_that_was_asked() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    bench.put();
    for node in [2, 3] {
        let request = bench.request(0, 5 - node);
        assert_eq!(
            bench.peer(node, request, merged()),
            [],
            "the request was sent to the other replica"
        );
    }
    assert_eq!(bench.core.operation_count(), 1);
}

#[test]
fn an_acknowledgement_for_a_former_dot_does_not_count_for_the_next_one() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    bench.put();
    let later = TIME.plus_ms(600_000);
    let older =
        MergeAnswer { time: HybridTime::ZERO, merged: Err(Refusal::Older(later)), life: None };
    let request = bench.request(0, 2);
    bench.peer(2, request, older);
    // The next dot waits for a longer lease. Meanwhile, this replica reports that the first dot is durable.
    let tag = Tag::Operation(bench.request(0, 1));
    let first = codec::encode(&bench.set(TIME));
    let applied = StorageAnswer::Applied(MutationOutcome::Merged(first));
    assert_eq!(bench.storage(tag, applied), []);
    bench.storage(Tag::Core(CoreTask::Lease), StorageAnswer::Saved(Ok(())));
    let request = bench.request(1, 3);
    assert_eq!(bench.peer(3, request, merged()), [], "one of two");
    assert_eq!(bench.core.operation_count(), 1);
}
