//! Requests of clients and their answers.

use std::sync::Arc;

use bytes::Bytes;
use quoit_core::{ConnectionId, Event};
use quoit_protocol::rights::Rights;
use quoit_protocol::{
    ClientRequest, ClientResponse, Expiry, Export, ExportSpan, Failure, Get, Got, Head, Key, Page,
    Scan, Seen, Write, WriteId, Written, value_checksum,
};
use quoit_ring::{
    ClusterRecord, ConflictPolicy, HybridTime, Level, NodeId, TableId, TableOptions, VnodeIndex,
};
use quoit_storage::layout::StoredKey;

use super::World;

/// A write without its head, which depends on the node that gets it.
#[derive(Debug, Clone, Default)]
pub struct Put {
    pub key: &'static str,
    pub value: Option<Bytes>,
    pub context: Bytes,
    pub ttl_ms: Option<u64>,
    pub expiry: Expiry,
    pub level: Option<Level>,
    pub write_id: Option<WriteId>,
    pub deadline_ms: Option<u32>,
}

/// The event of a request by a client with all rights.
pub fn client_asks(request: u64, message: ClientRequest) -> Event {
    let rights = Arc::new(Rights::all("test"));
    Event::Client { connection: ConnectionId(1), request, message, rights }
}

/// A write without a context.
pub fn put(key: &'static str, value: &str) -> Put {
    Put { key, value: Some(Bytes::copy_from_slice(value.as_bytes())), ..Put::default() }
}

/// A deletion without a context.
pub fn delete(key: &'static str) -> Put {
    Put { key, ..Put::default() }
}

pub fn key(partition: &str) -> Key {
    Key { partition: Bytes::copy_from_slice(partition.as_bytes()), sort: Bytes::new() }
}

/// A key for each number.
pub fn named(number: usize) -> &'static str {
    Box::leak(format!("key {number}").into_boxed_str())
}

/// A read's values, in ascending order.
pub fn values(got: &Got) -> Vec<String> {
    let text = |value: &Bytes| String::from_utf8(value.to_vec()).expect("text was written");
    let mut values: Vec<String> = got.siblings.iter().map(|it| text(&it.value)).collect();
    values.sort();
    values
}

pub fn options(policy: ConflictPolicy) -> TableOptions {
    TableOptions { policy, ..TableOptions::default() }
}

impl World {
    pub fn record(&self, id: NodeId) -> &ClusterRecord {
        self.core(id).record().expect("it has a record")
    }

    pub fn head(&self, id: NodeId, table: TableId, partition: &[u8]) -> Head {
        let record = self.record(id);
        let vnode = record.vnodes.vnode_of(record.token(partition));
        Head {
            table,
            vnode,
            configuration: record.configuration(vnode),
            time: HybridTime::ZERO,
            deadline_ms: 2_000,
            level: None,
            trace: None,
            is_exempt: false,
        }
    }

    /// Sends a request and returns its number, for [`World::answer`] and [`World::wait`].
    pub fn send(&mut self, id: NodeId, message: impl Into<ClientRequest>) -> u64 {
        self.next_request += 1;
        let request = self.next_request;
        let message = message.into();
        self.pass_event(id, client_asks(request, message));
        request
    }

    pub fn answer(&self, request: u64) -> Option<&ClientResponse> {
        self.answers.get(&request)
    }

    /// Waits for an answer.
    pub fn wait(&mut self, request: u64) -> ClientResponse {
        self.run_until("an answer", |world| world.answers.contains_key(&request));
        self.answers[&request].clone()
    }

    /// Sends a request and waits for its answer.
    pub fn ask(&mut self, id: NodeId, message: impl Into<ClientRequest>) -> ClientResponse {
        let request = self.send(id, message);
        self.wait(request)
    }

    /// Waits until every node has a record and its lease.
    pub fn form(&mut self) {
        self.run_until("a first record everywhere", |world| {
            world.ids().iter().all(|id| world.core(*id).record().is_some())
        });
        self.run_ms(100);
    }

    pub fn write(&self, id: NodeId, table: TableId, put: Put) -> Write {
        let key = key(put.key);
        let token = self.record(id).token(&key.partition);
        let mut head = self.head(id, table, &key.partition);
        head.level = put.level;
        head.deadline_ms = put.deadline_ms.unwrap_or(head.deadline_ms);
        let checksum = put.value.as_ref().map_or(0, |value| value_checksum(token, value));
        Write {
            head,
            key,
            value: put.value,
            checksum,
            context: put.context,
            ttl_ms: put.ttl_ms,
            write_id: put.write_id,
            expiry: put.expiry,
        }
    }

    pub fn send_put(&mut self, id: NodeId, table: TableId, put: Put) -> u64 {
        let write = self.write(id, table, put);
        self.send(id, write)
    }

    pub fn put(&mut self, id: NodeId, table: TableId, put: Put) -> Result<Written, Failure> {
        let request = self.send_put(id, table, put);
        self.written(request)
    }

    pub fn written(&mut self, request: u64) -> Result<Written, Failure> {
        match self.wait(request) {
            ClientResponse::Written(written) => Ok(written),
            ClientResponse::Failure(failure) => Err(failure),
            other => panic!("{other:?} answers no write"),
        }
    }

    pub fn send_get(&mut self, id: NodeId, table: TableId, name: &str, level: Level) -> u64 {
        self.send_get_at_least(id, table, name, level, Seen::default())
    }

    pub fn send_get_at_least(
        &mut self,
        id: NodeId,
        table: TableId,
        name: &str,
        level: Level,
        at_least: Seen,
    ) -> u64 {
        let mut head = self.head(id, table, name.as_bytes());
        head.level = Some(level);
        self.send(id, Get { head, key: key(name), at_least })
    }

    pub fn got(&mut self, request: u64) -> Result<Got, Failure> {
        match self.wait(request) {
            ClientResponse::Got(got) => Ok(got),
            ClientResponse::Failure(failure) => Err(failure),
            other => panic!("{other:?} answers no read"),
        }
    }

    pub fn get(&mut self, id: NodeId, table: TableId, name: &str) -> Result<Got, Failure> {
        self.get_at(id, table, name, Level::Quorum)
    }

    pub fn get_at(
        &mut self,
        id: NodeId,
        table: TableId,
        name: &str,
        level: Level,
    ) -> Result<Got, Failure> {
        let request = self.send_get(id, table, name, level);
        self.got(request)
    }

    /// The values that a quorum read returns.
    pub fn read(&mut self, id: NodeId, table: TableId, name: &str) -> Vec<String> {
        values(&self.get(id, table, name).expect("a quorum answers"))
    }

    pub fn page(&mut self, request: u64) -> Result<Page, Failure> {
        match self.wait(request) {
            ClientResponse::Page(page) => Ok(page),
            ClientResponse::Failure(failure) => Err(failure),
            other => panic!("{other:?} answers no scan"),
        }
    }

    /// A cluster of `nodes` nodes with one table.
    pub fn with_table(seed: u64, nodes: u64, options: TableOptions) -> (Self, TableId) {
        Self::new(seed, nodes).and_table(options)
    }

    /// Waits until the cluster has formed, and creates the table `t`.
    pub fn and_table(mut self, options: TableOptions) -> (Self, TableId) {
        self.form();
        let table = self.table("t", options);
        (self, table)
    }

    /// Reads a page of the items of a partition key, beginning at a sort key.
    pub fn scan(
        &mut self,
        id: NodeId,
        table: TableId,
        partition: &str,
        from: &[u8],
        limit: u32,
    ) -> Result<Page, Failure> {
        let head = self.head(id, table, partition.as_bytes());
        let partition = Bytes::copy_from_slice(partition.as_bytes());
        let from = Bytes::copy_from_slice(from);
        let request = self.send(id, Scan { head, partition, from, to: None, limit });
        self.page(request)
    }

    /// All keys of a table by spans at a level, and the number of requests.
    pub fn export_spans(
        &mut self,
        id: NodeId,
        table: TableId,
        (level, limit): (Level, u32),
    ) -> (Vec<Key>, usize) {
        let (end, mut keys) = (self.record(id).vnodes.get(), Vec::new());
        let (mut vnode, mut after, mut requests) = (VnodeIndex(0), None, 0);
        while vnode.0 < end {
            let (configuration, level) = (self.record(id).configuration(vnode), Some(level));
            let head = Head { vnode, configuration, level, ..self.head(id, table, b"") };
            let export = Export { head, after, limit };
            let request = self.send(id, Box::new(ExportSpan { export, index: None, end }));
            let ClientResponse::SpanPage(span) = self.wait(request) else {
                panic!("a quorum answers")
            };
            assert!(span.page.items.len() <= limit as usize, "a page is not longer than its limit");
            keys.extend(span.page.items.into_iter().map(|item| item.key));
            (vnode, after, requests) = (VnodeIndex(span.next), span.page.after, requests + 1);
        }
        (keys, requests)
    }

    /// All keys of a table, virtual node by virtual node.
    pub fn export(&mut self, id: NodeId, table: TableId, limit: u32) -> Vec<Key> {
        let mut keys = Vec::new();
        for vnode in self.record(id).vnodes.all() {
            let mut after = None;
            loop {
                let mut head = self.head(id, table, b"");
                head.vnode = vnode;
                head.configuration = self.record(id).configuration(vnode);
                let request = self.send(id, Export { head, after, limit });
                let page = self.page(request).expect("a quorum answers");
                assert!(page.items.len() <= limit as usize, "a page is not longer than its limit");
                keys.extend(page.items.into_iter().map(|item| item.key));
                after = page.after;
                if after.is_none() {
                    break;
                }
            }
        }
        keys
    }

    pub fn stored_key(&self, id: NodeId, table: TableId, name: &str) -> StoredKey {
        let token = self.record(id).token(name.as_bytes());
        StoredKey::new(token, table, name.as_bytes(), b"").expect("short")
    }

    /// The primaries of a key, in the order of the preference list.
    pub fn primaries(&self, table: TableId, name: &str) -> Vec<NodeId> {
        let record = self.record(self.first_running());
        let placement = record.table_by_id(table).expect("a table").placement();
        record.primaries(self.vnode_of(name), placement).collect()
    }

    /// The nodes that are no primaries of a key.
    pub fn outsiders(&self, table: TableId, name: &str) -> Vec<NodeId> {
        let primaries = self.primaries(table, name);
        self.ids().into_iter().filter(|id| !primaries.contains(id)).collect()
    }

    /// The nodes that may coordinate a partition key of a `register` table, the preferred one first.
    pub fn coordinators(&self, table: TableId, partition: &[u8]) -> Vec<NodeId> {
        let record = self.record(self.first_running());
        let placement = record.table_by_id(table).expect("a table").placement();
        let token = record.token(partition);
        record.register_coordinators(record.vnodes.vnode_of(token), placement, token).collect()
    }

    pub fn vnode_of(&self, name: &str) -> VnodeIndex {
        let record = self.record(self.first_running());
        record.vnodes.vnode_of(record.token(name.as_bytes()))
    }
}
