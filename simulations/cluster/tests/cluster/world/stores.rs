//! What the stores of the nodes hold, and damage to it.

use std::collections::BTreeSet;

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_ring::{HybridTime, NodeId, Placement, Table, TableId, VnodeIndex};
use quoit_simulated_cluster::Worker;
use quoit_storage::codec;
use quoit_storage::layout::{StoredKey, vnode_range};
use quoit_storage::store::{Found, PageRange, Scope};
use quoit_storage::version::SiblingSet;

use super::World;

impl World {
    fn worker(&mut self, id: NodeId) -> &mut Worker {
        &mut self.machine_mut(id).running_mut().first_mut().worker
    }

    /// The durable set of a key on a replica; `None` if the key is incomplete there.
    pub fn stored(&mut self, id: NodeId, table: TableId, name: &str) -> Option<SiblingSet> {
        let key = self.stored_key(self.first_running(), table, name);
        let record = self.record(self.first_running());
        let placement = record.table_by_id(table).map_or(Placement::NONE, Table::placement);
        match self.worker(id).reader.for_placement(placement).read(&key) {
            Found::Set(set) => Some(codec::decode(&set).expect("it was checked")),
            Found::Unreadable => None,
        }
    }

    /// The state with the greatest ballot that a running node holds under a key of a `register` table.
    pub fn latest_state(&mut self, table: TableId, key: &Key) -> SiblingSet {
        let token = self.record(self.first_running()).token(&key.partition);
        let key = StoredKey::new(token, table, &key.partition, &key.sort).expect("a short key");
        let running = self.running_ids();
        let states = running.into_iter().filter_map(|id| match self.worker(id).reader.read(&key) {
            Found::Set(set) => Some(codec::decode(&set).expect("it was checked")),
            Found::Unreadable => None,
        });
        states.max_by_key(SiblingSet::ballot).unwrap_or_default()
    }

    /// The sets of [`World::keys`].
    pub fn sets(&mut self, id: NodeId, table: TableId) -> Vec<(Key, SiblingSet)> {
        let keys = self.keys(id, table);
        let set_of = |key: Key| {
            let token = self.record(id).token(&key.partition);
            let at = StoredKey::new(token, table, &key.partition, &key.sort).expect("a short key");
            let Found::Set(set) = self.machine(id).running().first().worker.reader.read(&at) else {
                return None;
            };
            Some((key, codec::decode(&set).expect("it was checked")))
        };
        keys.into_iter().filter_map(set_of).collect()
    }

    /// The keys of a table that a node holds, in the virtual nodes that it trusts.
    pub fn keys(&mut self, id: NodeId, table: TableId) -> BTreeSet<Key> {
        let (vnodes, mut keys) = (self.record(id).vnodes, BTreeSet::new());
        let placement =
            self.record(id).table_by_id(table).map_or(Placement::NONE, Table::placement);
        let reader = self.worker(id).reader.for_placement(placement);
        for (from, to) in vnodes.all().map(|vnode| vnode_range(vnodes, vnode)) {
            let page = reader.page(
                table,
                PageRange::ascending(&from, to.as_deref()),
                usize::MAX,
                usize::MAX,
                false,
            );
            let rows = page.into_iter().flat_map(|(rows, _)| rows);
            keys.extend(
                rows.map(|row| Key { partition: row.key.partition(), sort: row.key.sort() }),
            );
        }
        keys
    }

    /// [`World::keys`] of all running nodes together.
    pub fn keys_anywhere(&mut self, table: TableId) -> BTreeSet<Key> {
        self.running_ids().into_iter().flat_map(|id| self.keys(id, table)).collect()
    }

    /// Replaces the stored record of a key on a replica by that of another key.
    pub fn misplace(&mut self, id: NodeId, table: TableId, name: &str, other: &str) {
        self.flush(id);
        let [key, other] =
            [name, other].map(|name| self.stored_key(self.first_running(), table, name));
        self.machine(id).stores[0].tables.misplace(key.bytes(), other.bytes());
    }

    /// Damages an out-of-line value of a key on a replica.
    pub fn damage_value(&mut self, id: NodeId, table: TableId, name: &str) {
        self.flush(id);
        let key = self.stored_key(self.first_running(), table, name);
        let set = self.stored(id, table, name).expect("it is readable");
        let dot = set.out_of_line().next().expect("an out-of-line value").dot;
        self.machine(id).stores[0].tables.damage(key.value_key(dot).bytes());
    }

    /// Damages the stored record of a key on a replica.
    pub fn damage(&mut self, id: NodeId, table: TableId, name: &str) {
        self.flush(id);
        let key = self.stored_key(self.first_running(), table, name);
        self.machine(id).stores[0].tables.damage(key.bytes());
    }

    /// Whether a replica may give up a block of its tables that contains this key.
    pub fn may_give_up(&mut self, id: NodeId, table: TableId, name: &str) -> bool {
        let first = self.stored_key(self.first_running(), table, name).bytes().clone();
        let end = Bytes::from([&first[..], &[0]].concat());
        let now = self.machine(id).now(self.time_us());
        self.core_mut(id).may_give_up(&[first..end], now)
    }

    /// Makes a node's store drop the bytes of expired values, as far as its core allows.
    pub fn shed(&mut self, id: NodeId) {
        let now = self.machine(id).now(self.time_us());
        let expired = self.core(id).expired(now).unwrap_or_default();
        let writer = &mut self.worker(id).writer;
        let mut shedding = quoit_storage::store::Shedding::default();
        while writer.continue_shedding(&mut shedding, &expired) {}
        writer.commit().expect("the disk is well");
    }

    /// Makes a node's store distrust all its data, as after a loss of unknown extent.
    pub fn distrust(&mut self, id: NodeId) {
        let writer = &mut self.worker(id).writer;
        writer.lose_all();
        writer.commit().expect("the disk is well");
    }

    /// Makes a node's store give up a key, as if a block of its tables could not be read.
    pub fn give_up(&mut self, id: NodeId, table: TableId, name: &str) {
        let key = self.stored_key(id, table, name).bytes().clone();
        let lost = [key.clone()..[&key[..], &[0]].concat().into()];
        let writer = &mut self.worker(id).writer;
        writer.distrust_ranges(&lost);
        writer.commit().expect("the disk is well");
        writer.report_loss(&lost);
    }

    /// Number of virtual nodes that a node's store distrusts for all tables.
    pub fn distrusted(&mut self, id: NodeId) -> usize {
        let distrusted = self.worker(id).reader.distrusted().into_iter();
        distrusted.filter(|(_, distrust)| *distrust == Scope::All).count()
    }

    /// The floor of a virtual node in a node's store.
    pub fn floor(&mut self, id: NodeId, vnode: VnodeIndex) -> HybridTime {
        self.worker(id).reader.floor(vnode)
    }

    /// Flushes a node's tables, as its maintenance does.
    pub fn flush(&mut self, id: NodeId) {
        let worker = self.worker(id);
        worker.writer.rotate();
        // A full disk refuses the checkpoint. The next flush tries again.
        let _ = worker.maintainer.flush();
    }

    /// Leaves no free space on a node's disk.
    pub fn fill_disk(&self, id: NodeId) {
        let disk = &self.machine(id).stores[0].disk;
        disk.limit(Some(disk.used_bytes()));
    }

    /// Reverses [`World::fill_disk`].
    pub fn free_disk(&self, id: NodeId) {
        self.machine(id).stores[0].disk.limit(None);
    }
}
