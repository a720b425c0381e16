//! Results of writes that carry a write id. If a client sends such a write again to the same coordinator, it gets the
//! result of the first attempt. The number of remembered writes is limited; the oldest are forgotten first.

use std::collections::BTreeMap;
use std::hash::Hasher;

use quoit_protocol::{Expiry, Write, WriteId, Written};
use siphasher::sip128::{Hasher128, SipHasher13};

use crate::messages::operation::OperationId;

/// Mean number of write ids in each tree of [`KnownWrites::numbers`], once the maximum is remembered.
const IDS_PER_TREE: usize = 6;

/// The id under which a write is remembered: a hash of the write, keyed with the client's write id. So a different
/// write with the same write id, from a session that drew the same random numbers, is not taken for a repetition.
pub(crate) fn id_of(write: &Write) -> Option<WriteId> {
    let id = write.write_id?;
    let mut hasher = SipHasher13::new_with_keys(id.0, id.1);
    let mut add = |bytes: &[u8]| {
        hasher.write_u64(bytes.len() as u64);
        hasher.write(bytes);
    };
    add(&write.head.table.0.to_le_bytes());
    add(&write.key.partition);
    add(&write.key.sort);
    add(&write.context);
    let (kind, ms) = match write.stated_expiry() {
        Expiry::TableDefault => (0, 0),
        Expiry::Never => (1, 0),
        Expiry::AfterMs(ms) => (2, ms),
        Expiry::AtMs(ms) => (3, ms),
    };
    add(&[kind]);
    add(&ms.to_le_bytes());
    add(&[u8::from(write.value.is_some())]);
    add(&write.checksum.to_le_bytes());
    let hash = hasher.finish128();
    Some(WriteId(hash.h1, hash.h2))
}

/// State of a write with a write id.
#[derive(Debug, Clone)]
pub(crate) enum KnownWrite {
    /// The write is in progress.
    Running(OperationId),
    /// The write was acknowledged with this result. A write that failed is not remembered, so a repetition of it is
    /// tried again.
    Done(Written),
}

/// The most recent writes with write ids.
///
/// Write ids are random, so each level of a tree with them is in no cache. For this reason they are spread over many trees of one level.
pub(crate) struct KnownWrites {
    /// The number of each write: its key in `writes`.
    numbers: Vec<BTreeMap<WriteId, u64>>,
    /// Oldest first.
    writes: BTreeMap<u64, (WriteId, KnownWrite)>,
    next_number: u64,
    writes_max: usize,
}

impl KnownWrites {
    /// `writes_max` is the maximum number of remembered writes.
    pub(crate) fn new(writes_max: usize) -> Self {
        let numbers = vec![BTreeMap::new(); 1 + writes_max / IDS_PER_TREE];
        Self { numbers, writes: BTreeMap::new(), next_number: 0, writes_max }
    }

    /// State of a write; `None` if it is unknown or forgotten.
    pub(crate) fn get(&self, id: WriteId) -> Option<&KnownWrite> {
        let number = self.numbers[self.tree_of(id)].get(&id)?;
        self.writes.get(number).map(|(_, known)| known)
    }

    /// Sets the state of a write. The write becomes the newest one.
    pub(crate) fn remember(&mut self, id: WriteId, known: KnownWrite) {
        let tree = self.tree_of(id);
        if let Some(former) = self.numbers[tree].insert(id, self.next_number) {
            self.writes.remove(&former);
        }
        self.writes.insert(self.next_number, (id, known));
        self.next_number += 1;
        while self.writes.len() > self.writes_max
            && let Some((_, (oldest, _))) = self.writes.pop_first()
        {
            self.forget(oldest);
        }
    }

    /// Forgets a write.
    pub(crate) fn forget(&mut self, id: WriteId) {
        let tree = self.tree_of(id);
        if let Some(number) = self.numbers[tree].remove(&id) {
            self.writes.remove(&number);
        }
    }

    fn tree_of(&self, id: WriteId) -> usize {
        (id.0 % self.numbers.len() as u64) as usize
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_oldest_write_is_forgotten_first() {
        let mut known = KnownWrites::new(2);
        for number in 1..=3 {
            known.remember(WriteId(0, number), KnownWrite::Running(OperationId::new(number)));
        }
        assert!(known.get(WriteId(0, 1)).is_none());
        assert!(known.get(WriteId(0, 2)).is_some());
        known.remember(WriteId(0, 2), KnownWrite::Running(OperationId::new(9)));
        known.remember(WriteId(0, 4), KnownWrite::Running(OperationId::new(4)));
        assert!(known.get(WriteId(0, 3)).is_none(), "write 3 was the oldest");
        assert!(matches!(
            known.get(WriteId(0, 2)),
            Some(KnownWrite::Running(id)) if *id == OperationId::new(9)
        ));
        known.forget(WriteId(0, 2));
        assert!(known.get(WriteId(0, 2)).is_none());
    }

    #[test]
    fn a_different_write_with_the_same_write_id_is_no_repetition() {
        let expiring = |partition: &'static [u8], checksum, expiry| Write {
            head: quoit_protocol::Head {
                table: quoit_ring::TableId(1),
                vnode: quoit_ring::VnodeIndex(0),
                configuration: quoit_ring::ConfigurationNumber(1),
                time: quoit_ring::HybridTime::ZERO,
                deadline_ms: 1_000,
                level: None,
                trace: None,
                is_exempt: false,
            },
            key: quoit_protocol::Key { partition: partition.into(), sort: Default::default() },
            value: Some(b"value"[..].into()),
            checksum,
            context: Default::default(),
            ttl_ms: None,
            write_id: Some(WriteId(1, 2)),
            expiry,
        };
        let write = |partition: &'static [u8], checksum| {
            expiring(partition, checksum, Expiry::TableDefault)
        };
        assert_eq!(id_of(&write(b"k", 7)), id_of(&write(b"k", 7)));
        assert_ne!(id_of(&write(b"k", 7)), id_of(&write(b"l", 7)));
        assert_ne!(id_of(&write(b"k", 7)), id_of(&write(b"k", 8)));
        let expiries = [Expiry::TableDefault, Expiry::Never, Expiry::AtMs(0), Expiry::AtMs(1)];
        let ids: BTreeSet<_> =
            expiries.into_iter().map(|expiry| id_of(&expiring(b"k", 7, expiry))).collect();
        assert_eq!(ids.len(), expiries.len());
    }
}
