//! One global index of the table `t`. No write changes it: the tests write its entries.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use quoit_protocol::index::{IndexPage, IndexedValue};
use quoit_protocol::{ClientRequest, ClientResponse, Key, ScanDescending, Sibling, value_checksum};
use quoit_ring::tracking::{IndexDefinition, TrackingChange};
use quoit_ring::{ConflictPolicy, Epoch, HybridTime, NodeId, TableId, WallTime};

use super::{FakeCluster, State};

impl FakeCluster {
    pub(crate) fn add_index(&self, definition: IndexDefinition) {
        let mut record = self.state.record.lock().unwrap();
        record.epoch = Epoch(record.epoch.0 + 1);
        // These nodes have pages only for tables with another policy.
        let policy =
            std::mem::replace(&mut record.tables[0].options.policy, ConflictPolicy::Register);
        record
            .change_tracking(
                TableId(1),
                &[TrackingChange::CreateIndex(definition)],
                true,
                WallTime(0),
            )
            .unwrap();
        record.tables[0].options.policy = policy;
    }

    /// Writes the entry that an item with this value would have.
    pub(crate) fn add_entry(&self, key: &Key, value: &Bytes) {
        let record = self.state.record.lock().unwrap().clone();
        let (index, indexed) =
            (&record.tables[0].indexes()[0], IndexedValue::new(key, value, false, record.ring_key));
        let (key, value) =
            (indexed.entry_key(&index.definition).unwrap(), indexed.entry_value(&index.definition));
        let checksum = value_checksum(record.token(&key.partition), &value);
        let entry = Sibling { value, checksum, expires: None, written: HybridTime(7) };
        self.state.items.lock().unwrap().insert((index.id, key), entry);
    }

    pub(crate) fn set_lag_ms(&self, lag_ms: u64) {
        self.state.lag_ms.store(lag_ms, Ordering::Relaxed);
    }
}

impl State {
    pub(super) fn serve_index(&self, node: NodeId, request: ClientRequest) -> ClientResponse {
        let page = match request {
            ClientRequest::QueryIndex(mut query) => {
                query.scan.head.table = query.index;
                let scan = query.scan.clone();
                self.serve_items(
                    node,
                    if query.is_descending { ScanDescending(scan).into() } else { scan.into() },
                )
            }
            ClientRequest::ExportIndex(mut asked) => {
                asked.export.head.table = asked.index;
                self.serve_items(node, asked.export.into())
            }
            other => panic!("{other:?} is not for an index"),
        };
        let ClientResponse::Page(page) = page else { panic!("{page:?} is no page") };
        IndexPage { page, lag_ms: self.lag_ms.load(Ordering::Relaxed) }.into()
    }
}
