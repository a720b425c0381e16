//! Checks of the decoders with any bytes that a disk may return. The fuzz targets of `node/fuzz` and a test over
//! their saved inputs call them; the product does not. Each function panics if a decoder breaks its contract.

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use quoit_ring::ConflictPolicy;

use crate::codec;
use crate::compaction::{
    Backlogs, EvacuationOutlook, Limits, Outlook, blobs_to_evacuate, choose_among, evacuation,
    separation,
};
use crate::disk::Disk;
use crate::engine::Sequence;
use crate::file_list::{FamilyId, FileList, Pointer, suspects};
use crate::layout::{StoredKey, rows_prefix};
use crate::log::{Log, LogError, LogOptions, RecoveredEntry};
use crate::small_file::{self, SmallFile, SmallFileError};
use crate::store::check_record;
use crate::stored::{CHECKSUM_AT, ENVELOPE_BYTES, Stored, checksum};
use crate::twin::disk::TwinDisk;

/// Length of a log's segment in these checks.
const SEGMENT_BYTES: u64 = 1 << 10;
/// Maximum length of a file in these checks.
const FILE_BYTES_MAX: usize = 64 << 10;

/// Checks the encoding of sibling sets: it is canonical, and has the computed length. If the input has two sets,
/// after the length of the first, they must merge to the same result in both orders.
pub fn sets(bytes: &[u8]) {
    check_set(&Bytes::copy_from_slice(bytes));
    let Some((length, pair)) = bytes.split_first() else { return };
    let Some((one, two)) = pair.split_at_checked(usize::from(*length)) else { return };
    let _ = codec::has_same_pairs(one, two);
    let known = Bytes::copy_from_slice(two);
    let _ = codec::expand(one, &known);
    if let Some(abridged) = codec::abridge(two, 0) {
        assert_eq!(
            codec::expand(&abridged, &known),
            Some(known),
            "a set restores its abridged form"
        );
    }
    let decode = |bytes| codec::decode(&Bytes::copy_from_slice(bytes));
    let (Ok(one), Ok(two)) = (decode(one), decode(two)) else { return };
    // A dot never names two different pairs, so such an input cannot occur.
    let clash = one.versions().iter().any(|version| {
        let same_dot = |other: &&crate::version::Version| other.dot == version.dot;
        two.versions().iter().find(same_dot).is_some_and(|other| other != version)
    });
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings] {
        let merged = one.merge(&two, policy);
        check_set(&codec::encode(&merged));
        if !clash {
            assert_eq!(merged, two.merge(&one, policy), "merges commute");
            assert_eq!(merged, merged.merge(&one, policy), "what is merged is merged");
        }
    }
}

fn check_set(bytes: &Bytes) {
    let _ = codec::has_out_of_line(bytes);
    let Ok(set) = codec::decode(bytes) else { return };
    assert_eq!(codec::encode(&set), *bytes, "the encoding is canonical");
    assert_eq!(codec::encoded_bytes(&set), bytes.len(), "its length is known");
}

/// Checks the decoding of stored keys.
pub fn stored_keys(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    let Ok(key) = StoredKey::from_bytes(bytes.clone()) else { return };
    assert_eq!(*key.bytes(), bytes, "a key is its bytes");
    if let Some((kind, target, time, of)) = key.hinted() {
        assert_eq!(of.hint(kind, target, time), key, "a hint is its parts");
    } else if let Some((primary, of)) = key.stand_in() {
        assert_eq!(of.stand_in_for(primary), key, "a kept write is its parts");
    } else if let Some((time, of)) = key.due_key() {
        assert_eq!(of.due_at(time), key, "a place on a due list is its parts");
        check_plain(&of);
    } else if let Some((table, row)) = key.index_row() {
        let prefix = rows_prefix(key.token(), table, row.index);
        assert_eq!([prefix, row.sort].concat(), bytes, "a row is its parts");
    } else if let Some((of, dot)) = key.owner() {
        assert_eq!(of.value_key(dot), key, "a key of a value is its parts");
        check_plain(&of);
    } else if !key.is_out_of_line() {
        check_plain(&key);
    }
}

fn check_plain(key: &StoredKey) {
    let made = StoredKey::new(key.token(), key.table(), &key.partition(), &key.sort());
    // A key that is too long for a client cannot be created, but can be decoded.
    assert!(made.is_err() || made.as_ref() == Ok(key), "a key is its parts");
}

/// Checks the decoding of a file list, after a checksum was added. Compactions of what decodes must make progress.
/// Also checks the decoding of a pointer into a blob file, and of the note of suspects.
pub fn file_lists(bytes: &[u8]) {
    if let Some(numbers) = suspects::decode(bytes) {
        assert_eq!(suspects::encode(numbers), bytes, "the note is canonical");
    }
    assert!(Pointer::decode(bytes).is_none_or(|it| it.encode() == bytes), "a pointer is canonical");
    let sealed = [bytes, &xxhash_rust::xxh3::xxh3_64(bytes).to_le_bytes()].concat();
    let Ok(mut list) = FileList::decode(&sealed) else { return };
    assert_eq!(list.encode(), sealed, "the encoding is canonical");
    let none = &std::collections::BTreeSet::new();
    let outlook = EvacuationOutlook {
        is_disk_full: false,
        job_bytes: 1_000,
        room_bytes: 1 << 30,
        is_space_scarce: true,
        damaged: none,
        postponed: none,
    };
    let blobs = blobs_to_evacuate(&list, &outlook);
    assert_eq!(
        evacuation(&list, &blobs, &[]).is_none(),
        blobs.is_empty(),
        "an evacuation has jobs"
    );
    let limits = Limits { job_bytes: 1_000, slack_bytes: 0, memory_bytes: 10_000 };
    let reclaim = Some((FamilyId::Shared, list.shared().newest_age()));
    let outlook = Outlook { job_bytes: 1_000, running: &[], reclaim, is_short_of_space: false };
    let separation = separation(&list, &outlook).unwrap_or_default();
    assert!(separation.values().all(|job| job.range.start < job.range.end), "it moves some keys");
    for (id, job) in choose_among(&list, &Backlogs::of(&list, limits), &outlook).unwrap_or_default()
    {
        let before = list.clone();
        let family = list.family_mut(id).expect("the job is of a family");
        family.add_merge(&job.range, job.ages, Vec::new());
        assert_ne!(list, before, "a job has inputs");
        // Do not compare whole lists: `has_only_old_blobs` is not encoded if no blob file is left.
        let read = FileList::decode(&list.encode()).expect("a job leaves a sound list");
        assert_eq!((read.families(), read.encode()), (list.families(), list.encode()));
    }
}

/// Checks the decoding of a record of the log, as it is and with a corrected checksum of its key.
pub fn log_records(bytes: &[u8]) {
    let payload = Bytes::copy_from_slice(bytes);
    check_record(&payload);
    let mut corrected = BytesMut::from(bytes);
    let Some(mut length) = corrected.get(1..3) else { return };
    let end = 4 + usize::from(length.get_u16_le());
    let Some(head) = corrected.get(..end) else { return };
    let checksum = crc32c::crc32c(head).to_le_bytes();
    if let Some(place) = corrected.get_mut(end..end + checksum.len()) {
        place.copy_from_slice(&checksum);
        check_record(&corrected.freeze());
    }
}

/// Checks the decoding of a set's envelope, as it is and with a corrected checksum.
pub fn envelopes(bytes: &[u8]) {
    const KEY: &[u8] = b"key";
    let check = |sealed: &Bytes| {
        let Ok(stored) = Stored::open(KEY, sealed) else { return };
        assert!(Stored::open(b"kez", sealed).is_err(), "an envelope is one key's");
        let Ok(set) = codec::decode(&stored.set) else { return };
        let mut again = BytesMut::new();
        stored.standing.seal_into(KEY, &set, &mut again);
        assert_eq!(again, *sealed, "what was opened is sealed again");
    };
    check(&Bytes::copy_from_slice(bytes));
    if bytes.len() >= ENVELOPE_BYTES {
        let mut corrected = bytes.to_vec();
        let (header, set) = corrected.split_at_mut(ENVELOPE_BYTES);
        let checksum = checksum(KEY, &header[..CHECKSUM_AT], set);
        header[CHECKSUM_AT..].copy_from_slice(&checksum.to_le_bytes());
        check(&corrected.into());
    }
}

/// Checks a log after bytes of one file were overwritten. The first two bytes of the input are the offset, the third
/// selects the file, and the rest is written there. Intact records must be those that were written, missing records
/// before the end must be reported, and the log must accept new records and have them at the next opening.
pub fn logs(bytes: &[u8]) {
    let Some((place, damage)) = bytes.split_at_checked(3) else { return };
    let disk = TwinDisk::new(1);
    let written = write_log(&disk);
    let paths = disk.paths();
    let path = &paths[usize::from(place[2]) % paths.len()];
    let at = u64::from(u16::from_le_bytes([place[0], place[1]]));
    overwrite(&disk, path, at, damage);
    let mut delivered = Vec::new();
    let opened = Log::open(Arc::new(disk.clone()), options(), &mut |entry| delivered.push(entry));
    let (mut log, recovery) = match opened {
        Ok(opened) => opened,
        Err(LogError::NewerVersion { .. }) => return,
        Err(error) => panic!("a damaged log opens: {error}"),
    };
    for entry in &delivered {
        if let RecoveredEntry::Intact { sequence, payload } = entry {
            let right = usize::try_from(sequence.0).ok();
            let right = right.and_then(|at| at.checked_sub(1)).and_then(|at| written.get(at));
            assert_eq!(right, Some(payload), "what is delivered as intact was written");
        }
    }
    let is_reported = !recovery.lost.is_empty() || recovery.damaged_records > 0;
    // A log that is cut between two records, or within the last one, looks the same after a power failure.
    let sequences = delivered.iter().map(|entry| match entry {
        RecoveredEntry::Intact { sequence, .. } | RecoveredEntry::Damaged { sequence, .. } => {
            sequence.0
        }
    });
    assert!(is_reported || sequences.eq(1..=delivered.len() as u64), "a gap is reported");
    assert!(recovery.next_sequence.0 > delivered.len() as u64, "no sequence is used twice");
    log.append([b"new"]).expect("a log that was opened takes records");
    log.sync().expect("and makes them durable");
    let last = log.last_sequence();
    drop(log);
    let mut found = false;
    let mut new = |entry: RecoveredEntry| {
        found |= matches!(entry, RecoveredEntry::Intact { sequence, payload }
            if sequence == last && payload == b"new"[..]);
    };
    let reopened = Log::open(Arc::new(disk), options(), &mut new);
    assert!(reopened.is_ok() && found, "what was written after the damage is there");
}

fn options() -> LogOptions {
    LogOptions { segment_bytes: SEGMENT_BYTES, identity: 5, ..LogOptions::default() }
}

/// Creates a log of two segments, and returns its records.
fn write_log(disk: &TwinDisk) -> Vec<Bytes> {
    let mut none = |_| {};
    let (mut log, _) =
        Log::open(Arc::new(disk.clone()), options(), &mut none).expect("an empty disk takes a log");
    let records: Vec<Bytes> =
        (0..8_u8).map(|number| vec![number; 100 + usize::from(number)].into()).collect();
    for record in &records {
        log.append([record]).expect("the disk has room");
        log.sync().expect("the disk is whole");
    }
    assert_eq!(log.last_sequence(), Sequence(records.len() as u64), "one sequence a record");
    records
}

fn overwrite(disk: &TwinDisk, path: &str, at: u64, damage: &[u8]) {
    let mut content = disk.content(path).expect("the path was listed");
    let at = usize::try_from(at).unwrap_or(usize::MAX).min(content.len());
    for (byte, damaged) in content[at..].iter_mut().zip(damage) {
        *byte = *damaged;
    }
    disk.plant(path, &content);
}

/// Checks a small document with the input as one copy, as it is and with a corrected checksum. A load returns this
/// copy if it is intact, and the other one if not. A new document can be saved.
pub fn small_files(bytes: &[u8]) {
    let bytes = &bytes[..bytes.len().min(FILE_BYTES_MAX)];
    check_small_file(bytes);
    let mut corrected = bytes.to_vec();
    if let Some((header, document)) = corrected.split_at_mut_checked(small_file::HEADER_BYTES) {
        let (fields, place) = header.split_at_mut(small_file::HEADER_BYTES - 4);
        let checksum = small_file::checksum_of(fields, "document.a", document);
        place.copy_from_slice(&checksum.to_le_bytes());
        check_small_file(&corrected);
    }
}

fn check_small_file(bytes: &[u8]) {
    const SAVED: &[u8] = b"a document";
    let disk = TwinDisk::new(1);
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let file = SmallFile::new(Arc::clone(&shared), "document");
    file.save(SAVED).expect("the disk is whole");
    disk.plant("document.a", bytes);
    match file.load() {
        Ok(loaded) => {
            let loaded = loaded.expect("one was saved");
            assert!(loaded.bytes == SAVED || bytes.ends_with(&loaded.bytes), "nothing is made up");
        }
        Err(SmallFileError::NewerVersion { .. }) => return,
        Err(error) => panic!("the other copy is whole: {error}"),
    }
    file.save(b"another").expect("the disk is whole");
    let loaded = file.load().ok().flatten().map(|loaded| loaded.bytes);
    assert_eq!(loaded.as_deref(), Some(&b"another"[..]), "what is saved is loaded");
}
