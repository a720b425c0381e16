use quoit_ring::{TableId, VnodeIndex};

use super::super::JobResult;
use super::*;
use crate::messages::peer::RepairHead;
use crate::repair::anti_entropy::serve::tests::record;

const WHOLE: JobResult =
    JobResult { pulled: Pulled::All, is_trusted: true, is_scattered: true, catches_up_to: None };

const EQUAL: RangeDifferences = RangeDifferences {
    rows: Vec::new(),
    unmatched: Vec::new(),
    until: None,
    unknown: Vec::new(),
    hides_keys: false,
    floor: HybridTime::ZERO,
    is_trusted: true,
};

fn context(record: &ClusterRecord) -> JobContext<'_> {
    let head = RepairHead {
        epoch: record.epoch,
        placement: 3.into(),
        time: HybridTime::ZERO,
        deadline_ms: 1_000,
        configuration: None,
    };
    JobContext { record, head, bytes_max: 1_000 }
}

fn key(record: &ClusterRecord, table: u32) -> StoredKey {
    StoredKey::new(record.token(b"k"), TableId(table), b"k", b"").expect("short")
}

#[test]
fn rows_of_dropped_tables_and_of_tables_that_only_the_peer_knows_are_skipped() {
    let record = record();
    let row = |table| (key(&record, table).bytes().clone(), (Bytes::new(), Vec::new()));
    let mut job = Job::new(VnodeIndex(0), 3.into(), HybridTime::ZERO, WHOLE);
    job.ranges.push_back((Bytes::new(), None));
    let (items, floor, from, to) = (Vec::new(), HybridTime::ZERO, Bytes::new(), None);
    job.state = State::Reconciling(Surveyed { items, floor, from, to });
    let differences = RangeDifferences { rows: [1, 2, 3].map(row).to_vec(), ..EQUAL };
    let step = job.on_differences(differences, &context(&record));
    let Ok(Step::Storage(StorageRequest::ApplyMany { mutations, .. })) = step else {
        panic!("the peer has done nothing wrong");
    };
    assert_eq!(mutations.len(), 1);
    assert_eq!(mutations[0].key.table(), TableId(2));
}

/// The keys that a job surveys in a range of 20,000, and its steps. Each answer is full after 20 of the first `stale` keys.
fn surveyed_and_steps(stale: usize) -> (usize, usize) {
    let record = record();
    let key = |at: u32| StoredKey::new(record.token(b"k"), TableId(2), b"k", &at.to_be_bytes());
    let keys = Vec::from_iter((0..20_000).map(|at| (key(at).expect("short"), 1)));
    let bytes_at = |at: usize| keys.get(at).map(|(key, _)| key.bytes().clone());
    let mut job = Job::new(VnodeIndex(0), 3.into(), HybridTime::ZERO, WHOLE);
    job.ranges.push_back((Bytes::new(), None));
    let (mut step, mut surveyed, mut steps) = (job.survey(&context(&record)), 0, 0);
    while let Step::Storage(StorageRequest::Survey { range, items_max }) = step {
        let first = keys.partition_point(|(key, _)| *key.bytes() < range.from);
        let end = keys.len().min(first + items_max);
        let survey =
            Survey { items: keys[first..end].to_vec(), until: bytes_at(end), ..Survey::default() };
        job.on_surveyed(survey, &context(&record));
        let until = bytes_at(first + 20).filter(|_| first + 20 < end.min(stale));
        step = job
            .on_differences(RangeDifferences { until, ..EQUAL }, &context(&record))
            .expect("it is valid");
        (surveyed, steps) = (surveyed + end - first, steps + 1);
    }
    (surveyed, steps)
}

#[test]
fn a_stale_range_is_surveyed_less_than_twice_and_equal_keys_take_few_steps() {
    assert!((20_000..40_000).contains(&surveyed_and_steps(20_000).0));
    assert!(surveyed_and_steps(100).1 < 25);
}

#[test]
fn the_row_of_an_incomplete_key_proves_no_deletions() {
    let (record, floor) = (record(), HybridTime(9));
    let key = key(&record, 2);
    let merged = MutationOutcome::Older(floor);
    for (outcome, authority) in [(merged, Some(floor)), (MutationOutcome::Incomplete, None)] {
        let mut job = Job::new(VnodeIndex(0), 3.into(), floor, WHOLE);
        job.authority = Some(floor);
        let merged = vec![(key.clone(), Bytes::new(), true)];
        let merging = Merging { merged, to_push: VecDeque::new() };
        job.on_merged(merging, &[outcome], &context(&record)).expect("it is merged");
        let rows = vec![Row { key: key.clone(), set: Bytes::new(), values: Vec::new() }];
        let step = job.on_gathered([key.clone()].into(), 1, rows, &context(&record));
        let Step::Peer { message: crate::messages::peer::PeerMessage::Push(push), .. } = step
        else {
            panic!("the peer lacks the row");
        };
        assert_eq!(push.authority, authority);
    }
}

#[test]
fn a_row_proves_no_deletions_if_data_was_lost_after_the_survey() {
    let (record, floor) = (record(), HybridTime(9));
    let key = key(&record, 2);
    for is_complete in [true, false] {
        let mut job = Job::new(VnodeIndex(0), 3.into(), floor, WHOLE);
        (job.authority, job.state) = (Some(floor), State::Gathering([key.clone()].into()));
        let rows = vec![Row { key: key.clone(), set: Bytes::new(), values: Vec::new() }];
        let answer = crate::event::StorageAnswer::Gathered(1, rows, is_complete);
        let step = job.on_storage(answer, &context(&record));
        let Ok(Step::Peer { message: crate::messages::peer::PeerMessage::Push(push), .. }) = step
        else {
            panic!("the peer lacks the row");
        };
        assert_eq!(push.authority, Some(floor).filter(|_| is_complete));
    }
}

#[test]
fn a_key_that_a_promise_keeps_from_being_merged_is_rebuilt() {
    let record = record();
    let key = key(&record, 2);
    for (role, pulled) in [(Role::Owner, Pulled::Part), (Role::Learner, Pulled::All)] {
        let mut job = Job::new(VnodeIndex(0), 3.into(), HybridTime::ZERO, WHOLE).with_role(role);
        let merged = vec![(key.clone(), Bytes::new(), true)];
        let merging = Merging { merged, to_push: VecDeque::new() };
        let outcome = MutationOutcome::Blocked(key.clone());
        let step = job.on_merged(merging, &[outcome], &context(&record));
        let Ok(Step::Done(result)) = step else { panic!("nothing is left to compare") };
        assert_eq!(result, JobResult { pulled, ..WHOLE });
        assert_eq!(job.unknown, [(role == Role::Learner, key.clone())]);
    }
}
