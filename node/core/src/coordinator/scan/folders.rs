//! Pages with a sample of each folder ([`quoit_protocol::ScanFolders`]).
//!
//! A replica skips the rest of a folder after a key that it takes for live. Another replica may know that this key was deleted, and lack
//! the next one. So the pages are not merged: the answer has each key that is live on any of them.

use std::collections::BTreeSet;

use bytes::Bytes;
use quoit_protocol::{Item, Page, Sibling, value_checksum};
use quoit_ring::{HybridTime, NodeId};
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;

use super::ScanOperation;
use crate::messages::operation::Progress;
use crate::messages::parts::{WireRow, client_key};
use crate::turn::Turn;

impl ScanOperation {
    pub(super) fn answer_folders(
        &self,
        pages: &[(NodeId, Vec<WireRow>, bool)],
        turn: &mut Turn<'_>,
    ) -> Progress {
        let unfinished = pages.iter().filter(|(.., has_more)| *has_more);
        let end = unfinished.filter_map(|(_, rows, _)| Some(&rows.last()?.0)).min();
        let live_key = |(key, set): &WireRow| {
            let is_live = codec::decode(&set.as_ref()?.0).ok()?.is_live(HybridTime::ZERO);
            StoredKey::from_bytes(key.clone())
                .ok()
                .filter(|_| is_live && end.is_none_or(|end| key <= end))
        };
        let keys: BTreeSet<StoredKey> =
            pages.iter().flat_map(|(_, rows, _)| rows).filter_map(live_key).collect();
        let item = |key: &StoredKey| {
            let checksum = value_checksum(key.token(), &[]);
            let empty =
                Sibling { value: Bytes::new(), checksum, expires: None, written: HybridTime::ZERO };
            Item { key: client_key(key), siblings: vec![empty], context: Bytes::new() }
        };
        let after = end.and_then(|end| Some(client_key(&StoredKey::from_bytes(end.clone()).ok()?)));
        let page = Page { time: HybridTime::ZERO, items: keys.iter().map(item).collect(), after };
        turn.reply(self.parts.origin, page.into());
        Progress::Done
    }
}
