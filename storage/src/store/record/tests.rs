use super::*;
use crate::version::{Actor, Dot};
use quoit_ring::{TableId, Token};

fn key() -> StoredKey {
    StoredKey::new(Token(9), TableId(1), b"p", b"s").expect("short")
}

fn record(change: &DigestChange) -> KeyRecord {
    record_of(change, false)
}

fn record_of(change: &DigestChange, is_gone: bool) -> KeyRecord {
    let standing =
        Standing { incomplete: false, placement: Placement::new(3), era: Era(1), flag: None };
    KeyRecord::new(&key(), change, standing, &SiblingSet::default(), is_gone, &mut BytesMut::new())
}

fn new_era(vnodes: Vec<VnodeIndex>) -> NewEra {
    NewEra { era: Era(5), vnodes, cause: Cause::Lost, scope: Scope::All, keys: None }
}

#[test]
fn a_record_reads_back_as_it_was_laid_out() {
    let bucket = |end, digest, pairs| BucketDelta { end: HybridTime(end), digest, pairs };
    let buckets = vec![bucket(1 << 36, 6, -2), bucket(2 << 36, 7, 1)];
    let delta = Delta { permanent: 5, buckets, live: 1, tombstones: -1, bytes: -70 };
    for (over_damage, is_gone) in [(false, false), (true, false), (false, true), (true, true)] {
        let change = DigestChange {
            delta: delta.clone(),
            over_damage,
            former: None,
            receipts: over_damage.then_some(Receipting { held: HybridTime(5), second: 6 }),
        };
        let record = record_of(&change, is_gone);
        let sealed = record.sealed();
        assert_eq!(sealed.is_none(), is_gone);
        assert_eq!(
            Record::read(&record.bytes),
            Some(Record::Key { key: key(), placement: Placement::new(3), change, sealed })
        );
    }
}

#[test]
fn records_without_a_key_have_fixed_bytes_and_are_recognised_by_their_length() {
    let trust = Record::Trust(Era(5), VnodeIndex(6), PlacementSet::EMPTY);
    let partly = PlacementSet::of([3, 1].map(Placement::new)).expect("two");
    let floor = Record::Floor(VnodeIndex(6), HybridTime(5));
    let range = Bytes::from_static(b"a")..Bytes::from_static(b"b");
    let lost = KeyRanges::of([range]);
    let some = new_era(vec![VnodeIndex(3), VnodeIndex(6)]);
    let scope = Scope::Of(partly);
    let keyed =
        NewEra { cause: Cause::Learning, scope, keys: Some(lost), ..new_era(vec![VnodeIndex(6)]) };
    let cases: [(Bytes, Record, DamagedRecord, &[u8]); 7] = [
        (
            distrust_record(&some),
            Record::Distrust(some),
            DamagedRecord::Unknown,
            &[11, 5, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 6, 0, 0, 0],
        ),
        (
            distrust_record(&keyed),
            Record::Distrust(keyed),
            DamagedRecord::Unknown,
            &[
                11, 5, 0, 0, 0, 1, 0, 0, 0, 1, 3, 0, 0, 2, 0, 0, 0, 6, 0, 0, 0, 1, 0, 0, 0, 1, 0,
                0, 0, 97, 1, 0, 0, 0, 98,
            ],
        ),
        (
            floor_record(VnodeIndex(6), HybridTime(5)),
            floor,
            DamagedRecord::Floor,
            &[8, 6, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
        ),
        (
            lease_record(HybridTime(4)),
            Record::Lease(HybridTime(4)),
            DamagedRecord::Lease,
            &[2, 4, 0, 0, 0, 0, 0, 0, 0],
        ),
        (
            Bytes::from_static(&[6, 5, 0, 0, 0]),
            Record::Era(Era(5)),
            DamagedRecord::Unknown,
            &[6, 5, 0, 0, 0],
        ),
        (
            trust_record(Era(5), VnodeIndex(6), PlacementSet::EMPTY),
            trust,
            DamagedRecord::Trust,
            &[7, 5, 0, 0, 0, 6, 0, 0, 0, 0, 0, 0, 0],
        ),
        (
            trust_record(Era(5), VnodeIndex(6), partly),
            Record::Trust(Era(5), VnodeIndex(6), partly),
            DamagedRecord::Trust,
            &[7, 5, 0, 0, 0, 6, 0, 0, 0, 1, 3, 0, 0],
        ),
    ];
    for (bytes, record, about, golden) in cases {
        assert_eq!(&bytes[..], golden);
        for length in 0..bytes.len() {
            // Without its ranges, a record distrusts all keys.
            let is_wider = |it: &Record| matches!(it, Record::Distrust(new) if new.keys.is_none() && length == 21);
            assert_eq!(Record::read(&bytes.slice(..length)).filter(|it| !is_wider(it)), None);
        }
        assert_eq!(Record::read(&[golden, &[0]].concat().into()), None);
        for byte in 0..bytes.len() {
            let mut damaged = golden.to_vec();
            damaged[byte] ^= 64;
            assert_eq!(DamagedRecord::read(&damaged.into()), about);
        }
        assert_eq!(Record::read(&bytes), Some(record));
    }
}

#[test]
fn the_record_of_a_value_is_decoded_and_still_has_its_key_when_damaged() {
    let dot = Dot { time: HybridTime(3), actor: Actor(4) };
    let at = key().value_key(dot);
    for bytes in [None, Some(Bytes::from_static(b"long"))] {
        let record = value_record(&at, Placement::new(3), bytes.as_ref());
        let head = record.len() - bytes.as_ref().map_or(0, Bytes::len);
        let mut damaged = record.to_vec();
        if let Some(byte) = damaged.get_mut(head) {
            *byte ^= 1;
        }
        let about = DamagedRecord::Key { key: at.clone(), placement: Placement::new(3) };
        assert_eq!(DamagedRecord::read(&damaged.into()), about);
        for length in 0..head {
            assert_eq!(Record::read(&record.slice(..length)), None);
        }
        assert_eq!(Record::read(&record), Some(Record::Value { at: at.clone(), bytes }));
    }
}

#[test]
fn a_record_that_is_damaged_elsewhere_still_has_its_key() {
    let record = record(&DigestChange::default());
    let head = record.envelope_at - DELTA_BYTES;
    for byte in 0..record.bytes.len() {
        let mut damaged = record.bytes.to_vec();
        damaged[byte] ^= 4;
        let expected = match byte >= head {
            true => DamagedRecord::Key { key: key(), placement: Placement::new(3) },
            false => DamagedRecord::Unknown,
        };
        assert_eq!(DamagedRecord::read(&damaged.into()), expected, "byte {byte}");
    }
    assert_eq!(DamagedRecord::read(&Bytes::from_static(&[0; LEASE_BYTES])), DamagedRecord::Lease);
}

#[test]
fn cut_records_are_refused_without_a_panic() {
    let record = record(&DigestChange::default()).bytes;
    let head = record.len() - crate::stored::ENVELOPE_BYTES;
    for length in 0..head {
        assert_eq!(Record::read(&record.slice(..length)), None);
    }
    for length in 0..record.len() {
        let _ = DamagedRecord::read(&record.slice(..length));
    }
}

#[test]
fn a_record_of_distrust_has_each_virtual_node_once_and_at_least_one() {
    let record = |vnodes: &[u8]| -> Bytes {
        let head = [11, 5, 0, 0, 0, u8::try_from(vnodes.len()).expect("few"), 0, 0, 0];
        let vnodes = vnodes.iter().flat_map(|vnode| [*vnode, 0, 0, 0]);
        head.into_iter().chain([0; 8]).chain(vnodes).collect()
    };
    assert!(Record::read(&record(&[3])).is_some());
    for refused in [&[][..], &[6, 3], &[3, 3]] {
        assert_eq!(Record::read(&record(refused)), None, "{refused:?}");
    }
    for vnodes in 1..=8 {
        let vnodes: Vec<_> = (0..vnodes).map(VnodeIndex).collect();
        let record = distrust_record(&new_era(vnodes));
        assert_eq!(DamagedRecord::read(&record), DamagedRecord::Unknown, "as long as no other");
    }
}
