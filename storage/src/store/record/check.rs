//! Checks of the record decoder for any input, used by [`crate::decoding`].

use super::*;

/// Decodes bytes as a record, intact or damaged, and checks that encoding the record gives the same bytes.
pub(crate) fn check_record(payload: &Bytes) {
    let about = DamagedRecord::read(payload);
    let Some(record) = Record::read(payload) else { return };
    let head = |kind, key: &StoredKey, placement| {
        let mut out = BytesMut::new();
        put_head(kind, key.bytes(), placement, &mut out);
        out
    };
    let again = match &record {
        Record::Key { key, placement, change, sealed } => {
            let mut out = head(KIND_KEY, key, *placement);
            change.put(sealed.is_none(), &mut out);
            // The decoder ignores what follows in the record of a key that is gone.
            let end = payload.len().min(out.len());
            out.put_slice(sealed.as_deref().unwrap_or(&payload[end..]));
            out.freeze()
        }
        Record::Lease(lease) => lease_record(*lease),
        Record::Era(_) | Record::LostKeys => return,
        Record::Distrust(new) => distrust_record(new),
        Record::Trust(era, vnode, except) => trust_record(*era, *vnode, *except),
        Record::Floor(vnode, floor) => floor_record(*vnode, *floor),
        Record::Count(step) => count_record(step),
        Record::Ingested(keys) => super::ingested_record(keys.iter()),
        Record::Masks(maskings) => masks_record(maskings),
        Record::Value { at, bytes } => {
            let (_, placement, _) = record_key(payload).expect("it was read");
            value_record(at, placement, bytes.as_ref())
        }
    };
    assert_eq!(again, *payload, "what was read is laid out as it was");
    if let Record::Key { key, placement, .. } = record
        && !matches!(payload.len(), LEASE_BYTES | TRUST_BYTES | FLOOR_BYTES)
    {
        assert_eq!(about, DamagedRecord::Key { key, placement }, "damage elsewhere leaves the key");
    }
}
