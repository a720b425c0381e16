//! The links between the nodes. Both ends notice a cut at once, and connect as soon as they can.

use quoit_ring::NodeId;
use quoit_simulated_cluster::{Fault, index_of};

use super::World;

impl World {
    /// The length of all frames that nodes and clients have received.
    pub fn received_bytes(&self) -> usize {
        self.cluster.received_bytes
    }

    /// Sets the maximum delay of a message.
    pub fn set_delay_us(&mut self, delay_us: u64) {
        self.cluster.network_mut().delay_us_mean = delay_us / 2;
    }

    /// Delays all messages between one node and the others.
    pub fn move_away(&mut self, id: NodeId, distance_us: u64) {
        self.machine_mut(id).layout.datacenter = 1;
        self.cluster.network_mut().distance_us = distance_us;
    }

    /// Sets the bandwidth from each node to each other one.
    pub fn set_bytes_per_second(&mut self, rate: u64) {
        self.cluster.network_mut().bytes_per_second = Some(rate);
    }

    /// Makes all messages between a node and the other nodes take longer by this time.
    pub fn slow_down_links(&mut self, id: NodeId, milliseconds: u64) {
        for other in self.ids().into_iter().filter(|other| *other != id) {
            let (one, two) = (index_of(id), index_of(other));
            self.inject(Fault::Slow { one, two, more_us: milliseconds * 1_000 });
        }
    }

    /// Cuts the link between two nodes.
    pub fn cut(&mut self, one: NodeId, two: NodeId) {
        if self.cuts.insert((one.min(two), one.max(two))) {
            blocks(one, two).into_iter().for_each(|block| self.inject(block));
        }
        self.disconnect(one, two);
    }

    /// Limits a node to this peer protocol, and reconnects it.
    pub fn set_peer_version(&mut self, id: NodeId, version: u16) {
        self.machine_mut(id).layout.peer_version = version;
        let others = self.ids().into_iter().filter(|other| *other != id);
        others.for_each(|other| self.reconnect(id, other));
    }

    /// Breaks the connection of two nodes and connects them again at once.
    pub fn reconnect(&mut self, one: NodeId, two: NodeId) {
        self.disconnect(one, two);
        self.connect_all();
    }

    /// Cuts a node off from all others.
    pub fn isolate(&mut self, id: NodeId) {
        self.ids().into_iter().filter(|other| *other != id).for_each(|other| self.cut(id, other));
    }

    /// Leaves these nodes connected only to each other.
    pub fn cut_off(&mut self, side: &[NodeId]) {
        for other in self.ids().into_iter().filter(|id| !side.contains(id)) {
            side.iter().for_each(|away| self.cut(*away, other));
        }
    }

    /// Cuts all links between the datacenters of [`super::WEST_AND_EAST`].
    pub fn cut_datacenters(&mut self) {
        for west in 1..=3 {
            (4..=6).for_each(|east| self.cut(NodeId(west), NodeId(east)));
        }
    }

    /// Restores all links and starts all nodes that are not running.
    pub fn recover_all(&mut self) {
        for block in std::mem::take(&mut self.cuts).into_iter().flat_map(|it| blocks(it.0, it.1)) {
            self.watched(|cluster, watcher| cluster.heal(block, watcher));
        }
        for id in self.ids() {
            if !self.is_running(id) {
                self.start(id);
            }
        }
        self.connect_all();
    }

    /// Connects all running nodes whose links are not cut.
    /// Renews all connections, so that the nodes know their distances as if these had never changed.
    pub fn measure_distances(&mut self) {
        let ids = self.ids();
        for (at, one) in ids.iter().enumerate() {
            ids[at + 1..].iter().for_each(|two| self.disconnect(*one, *two));
        }
        self.connect_all();
        self.run_ms(3_000);
    }

    pub fn connect_all(&mut self) {
        let ids = self.ids();
        for from in &ids {
            for to in ids.iter().filter(|to| *to != from) {
                self.cluster.connect(index_of(*from), index_of(*to));
            }
        }
    }

    pub(super) fn disconnect(&mut self, one: NodeId, two: NodeId) {
        self.inject(Fault::Disconnect { one: index_of(one), two: index_of(two) });
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        self.watched(|cluster, watcher| cluster.inject(fault, watcher));
    }
}

/// The faults that block a link in both directions.
fn blocks(one: NodeId, two: NodeId) -> [Fault; 2] {
    let (one, two) = (index_of(one), index_of(two));
    [Fault::Block { from: one, to: two }, Fault::Block { from: two, to: one }]
}
