//! The times of objects, writers that race for one key, and the costs of ranges and listings.

use std::sync::Arc;

use quoit_objects::table::{RACES_MAX, key_of};
use quoit_objects::{
    Attributes, Bucket, Cluster, Completion, Condition, Directory, Etag, ListingRange, Multipart,
    Object, ObjectInfo, Tuning,
};
use quoit_protocol::Limits;
use quoit_ring::{Companion, Table, WallTime};

use super::{DAY_MS, Memory, TABLE, wait};

/// Bytes that do not fit into a manifest.
const LARGE: &[u8] = &[7; 5_000];

fn bucket_in(memory: &Arc<Memory>) -> Bucket {
    let tuning = Tuning::of(&Table::new(TABLE, "b", Default::default()), &Limits::default());
    Bucket::new(Directory::new(memory.clone(), TABLE, tuning, Default::default()), None)
}

fn put_at(bucket: &Bucket, bytes: &[u8], clock: WallTime, condition: &Condition) -> ObjectInfo {
    let mut upload = bucket.upload("key", None).unwrap();
    wait(upload.write(bytes)).unwrap();
    let info = ObjectInfo::new(upload.size(), Etag::of(bytes), clock);
    wait(upload.publish_and_describe(info, condition)).unwrap()
}

fn put(bucket: &Bucket, bytes: &[u8]) {
    put_at(bucket, bytes, WallTime(0), &Condition::default());
}

/// Returns the times of the upload, of its part, and of the object.
fn put_in_parts(bucket: &Bucket, clock: WallTime) -> [WallTime; 3] {
    let upload =
        wait(bucket.begin_multipart("key", Multipart::new(clock, Attributes::default()))).unwrap();
    let (mut writing, begun) = wait(bucket.upload_part("key", upload, 1, None)).unwrap();
    wait(writing.write(LARGE)).unwrap();
    let part = wait(writing.finish_part(Etag::of(LARGE), None, clock)).unwrap();
    let Ok(Completion::Ready(chosen)) = wait(bucket.choose_parts("key", upload, &[(1, part.etag)]))
    else {
        panic!("the part is not found")
    };
    let info = wait(bucket.complete(*chosen, None, clock, &Condition::default())).unwrap();
    [begun.initiated, part.modified, info.modified]
}

fn head(bucket: &Bucket, key: &str) -> Object {
    wait(bucket.head(key)).unwrap().unwrap()
}

/// Lets a put without a condition come before each attempt of the next write.
fn contend(memory: &Arc<Memory>) {
    for race in 0..RACES_MAX {
        let rival = bucket_in(memory);
        memory.state().rivals.push(Box::new(move || put(&rival, &race.to_be_bytes())));
    }
}

#[test]
fn a_wrong_clock_sets_the_time_of_no_object_part_or_upload() {
    let memory = Memory::new();
    let bucket = bucket_in(&memory);
    let now = WallTime(memory.elapsed_ms());
    for clock in [now.0 - 10 * DAY_MS, now.0 + 60_000].map(WallTime) {
        for bytes in [&b"small"[..], LARGE] {
            let info = put_at(&bucket, bytes, clock, &Condition::default());
            assert_eq!([info.modified, head(&bucket, "key").info.modified], [now; 2]);
        }
        assert_eq!(put_in_parts(&bucket, clock), [now; 3]);
    }
}

#[test]
fn only_a_restore_keeps_the_age_of_its_source() {
    for is_in_parts in [false, true] {
        let memory = Memory::new();
        let bucket = bucket_in(&memory);
        put(&bucket, LARGE);
        if is_in_parts {
            put_in_parts(&bucket, WallTime(0));
        }
        let source = head(&bucket, "key");
        memory.state().now_ms += 10 * DAY_MS;
        let any = Condition::default();
        wait(bucket.restore(&bucket, &source, "restored", WallTime(0), &any)).unwrap();
        wait(bucket.copy_with_parts(&bucket, &source, "copy", WallTime(0), &any)).unwrap();
        assert_eq!(head(&bucket, "restored").info, source.info);
        let copy = head(&bucket, "copy").info;
        assert_eq!((copy.etag, copy.modified.0), (source.info.etag, memory.elapsed_ms()));
    }
}

#[test]
fn a_put_that_another_one_overtakes_is_done_and_leaves_its_chunks_to_the_worker() {
    let memory = Memory::new();
    let bucket = bucket_in(&memory);
    contend(&memory);
    put(&bucket, b"small");
    put(&bucket, LARGE);
    assert!(
        memory.state().live(Companion::Uploads.of(TABLE)).any(|(key, _)| key.partition == "notes")
    );
    put_in_parts(&bucket, WallTime(0));
    assert_eq!(head(&bucket, "key").info.etag, Etag::of(&(RACES_MAX - 3).to_be_bytes()));
}

#[test]
fn neither_a_conditional_put_nor_a_fence_stands_in_for_a_put() {
    let memory = Memory::new();
    let bucket = bucket_in(&memory);
    let rival = bucket.clone();
    let create = move || drop(put_at(&rival, b"rival", WallTime(0), &Condition::absent()));
    memory.state().rivals.push(Box::new(create));
    put(&bucket, b"first");
    assert_eq!(head(&bucket, "key").info.etag, Etag::of(b"first"));

    let worker = memory.clone();
    memory.state().rivals.push(Box::new(move || {
        let mut state = worker.state();
        let (same, _) = state.get(TABLE, &key_of("key"));
        state.set(TABLE, &key_of("key"), same.map(|it| it.value));
    }));
    put(&bucket, b"second");
    assert_eq!(head(&bucket, "key").info.etag, Etag::of(b"second"));
}

#[test]
fn a_delete_without_a_condition_succeeds_among_faster_puts() {
    let memory = Memory::new();
    let bucket = bucket_in(&memory);
    put(&bucket, b"first");
    contend(&memory);
    assert_eq!(wait(bucket.delete("key", &Condition::default())), Ok(true));
    assert_eq!(wait(bucket.head("key")), Ok(None));
}

#[test]
fn a_range_of_4_kib_moves_less_than_16_also_across_chunks() {
    let memory = Memory::new();
    let bucket = bucket_in(&memory);
    let bytes = Vec::from_iter((0..400_000_u32).flat_map(u32::to_be_bytes));
    put(&bucket, &bytes);
    for start in [0, 77, (1 << 20) - 100, bytes.len() - 4_096] {
        memory.state().got_bytes = 0;
        let mut reader =
            wait(bucket.read(&head(&bucket, "key"), start as u64..start as u64 + 4_096)).unwrap();
        let parts = Vec::from_iter(std::iter::from_fn(|| wait(reader.next()).unwrap()));
        assert_eq!(parts.concat(), bytes[start..][..4_096]);
        assert!(memory.state().got_bytes <= 16 << 10);
    }
}

#[test]
fn a_page_of_folders_takes_a_few_round_trips_however_many_they_are() {
    for (folders, objects) in [(30, 40), (900, 2)] {
        let memory = Memory::new();
        let bucket = bucket_in(&memory);
        for number in 0..folders * objects {
            let mut upload =
                bucket.upload(&format!("{}/{number}", number % folders), None).unwrap();
            let info = ObjectInfo::new(0, Etag::of(b""), WallTime(0));
            wait(upload.publish_and_describe(info, &Condition::default())).unwrap();
        }
        let mut range = ListingRange::default();
        range.delimiter = "/".to_owned();
        let (listing, round_trips) = memory.round_trips(bucket.list(&range));
        assert_eq!(listing.unwrap().prefixes.len(), folders);
        assert!((2..=7).contains(&round_trips), "{folders} folders: {round_trips}");
    }
}
