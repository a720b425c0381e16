//! Pages with the values that keys had at a point in time ([`quoit_protocol::past::PastPart::Keys`]).
//!
//! Only replicas that follow the record with the restore are asked. They accept no more states of earlier epochs, and all ballots
//! of later epochs are after the point in time. So no transaction that these pages miss can count as part of the past.

use bytes::Bytes;
use quoit_protocol::past::{PastPage, PastValue};
use quoit_ring::{NodeId, WallTime};
use quoit_storage::layout::StoredKey;

use super::merging::{Compared, MergedRow};
use super::{ScanOperation, ScanParts};
use crate::cluster::Cluster;
use crate::coordinator::past::{Past, past_of};
use crate::messages::parts::client_key;

impl ScanParts {
    /// Whether a replica is known to follow the record with the restore, if the scan belongs to one.
    pub(super) fn is_closed_at(&self, node: NodeId, cluster: &Cluster) -> bool {
        let Some((_, began)) = self.past else { return true };
        let is_own = node == cluster.own();
        began <= if is_own { cluster.consensus.epoch() } else { cluster.liveness.epoch(node) }
    }
}

impl ScanOperation {
    /// The page for merged rows. The range goes on after the key with the bytes `after`.
    pub(super) fn past_page(
        &self,
        rows: &[Compared],
        after: Option<Bytes>,
        at: WallTime,
    ) -> Box<PastPage> {
        let after = after.and_then(|after| StoredKey::from_bytes(after).ok());
        let mut page = PastPage { after: after.as_ref().map(client_key), ..PastPage::default() };
        for (MergedRow { key, set, values, holders, .. }, _) in rows {
            let Some(version) = set.versions().last() else { continue };
            // A value that seems expired is read by a round, because the table may have changed its expiry attribute since the write.
            let is_final = !self.parts.has_only_keys
                && self.parts.tally.is_majority(holders, 0)
                && !set.has_intended_write()
                && version.expires.is_none_or(|end| at < end.wall());
            let out_of_line = values.iter().find(|it| it.dot == version.dot).map(|it| &it.bytes);
            let past = || past_of(version, version.extension.as_deref(), out_of_line, at);
            match is_final.then(past) {
                None | Some(Past::OutOfLine) => page.open.push(client_key(key)),
                Some(Past::Elsewhere) => {}
                Some(Past::Value(bytes, checksum, expires)) => {
                    page.values.push(PastValue { key: client_key(key), bytes, checksum, expires });
                }
            }
        }
        Box::new(page)
    }
}
