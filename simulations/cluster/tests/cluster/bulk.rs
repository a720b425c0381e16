//! Repair with much data and over a distance: the bytes that it reads and sends, and its rate in virtual time.

mod costs;
mod ingestion;
mod parts;
mod rates;

use bytes::Bytes;
use quoit_core::CoreConfig;
use quoit_protocol::{AskRepair, Key, Write, value_checksum};
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId};

use crate::world::{World, node, options, put};

/// A table with numbered items, and another one that clients keep busy.
struct Bulk {
    world: World,
    table: TableId,
    other: TableId,
    /// Number of partition keys among which the items are divided.
    partitions: usize,
}

/// As in a real node, only the share of time slows repair down for clients.
fn real_rates(config: &mut CoreConfig) {
    config.repair_busy_bytes_per_second = config.repair_bytes_per_second;
    config.copy_busy_bytes_per_second = config.copy_bytes_per_second;
}

impl Bulk {
    fn new(world: World, partitions: usize) -> Self {
        Self::with_policy(world, partitions, ConflictPolicy::Latest)
    }

    fn with_policy(world: World, partitions: usize, policy: ConflictPolicy) -> Self {
        let (mut world, table) = world.and_table(options(policy));
        let other = world.table("other", options(ConflictPolicy::Latest));
        Self { world, table, other, partitions }
    }

    fn key(&self, number: usize) -> Key {
        let partition = (number % self.partitions).to_string().into();
        Key { partition, sort: format!("{number:06}").into() }
    }

    /// Sends a write to node 1. Without bytes, it is a deletion.
    fn send(&mut self, table: TableId, key: Key, bytes: usize) -> u64 {
        let value = (bytes > 0).then(|| Bytes::from(vec![7; bytes]));
        let token = self.world.record(node(1)).token(&key.partition);
        let checksum = value.as_ref().map_or(0, |value| value_checksum(token, value));
        let mut head = self.world.head(node(1), table, &key.partition);
        head.level = Some(Level::LocalQuorum);
        let write =
            Write { head, key, value, checksum, ..self.world.write(node(1), table, put("k", "")) };
        self.world.send(node(1), write)
    }

    fn write(&mut self, numbers: impl Iterator<Item = usize>, bytes: usize) {
        for some in Vec::from_iter(numbers).chunks((1_000_000 / (bytes + 10_000)).max(1)) {
            let sent =
                Vec::from_iter(some.iter().map(|it| self.send(self.table, self.key(*it), bytes)));
            sent.into_iter().for_each(|it| drop(self.world.written(it).expect("a quorum is up")));
        }
        self.world.run_ms(500);
    }

    /// Lets time pass until a condition holds, with 300 small writes a second if `is_busy`. Returns that time in seconds.
    fn run_until(&mut self, is_busy: bool, mut holds: impl FnMut(&mut Self) -> bool) -> f64 {
        for step in 0..36_000 {
            if holds(self) {
                return step as f64 / 300.0;
            }
            if is_busy {
                self.send(self.other, self.key(step % 500), 16);
            }
            self.world.run_us(3_333);
        }
        panic!("this takes more than two minutes");
    }

    /// The size of a replica's keys and values.
    fn held_bytes(&self, id: NodeId) -> u64 {
        let digests = self.world.machine(id).running().first().worker.writer.digests();
        digests.tables().get(&self.table).map_or(0, |it| it.bytes)
    }

    /// What all nodes have read from their tables since the last call.
    fn take_read_bytes(&self) -> u64 {
        self.world
            .ids()
            .into_iter()
            .map(|id| self.world.machine(id).stores[0].tables.take_read_bytes())
            .sum()
    }

    /// Lets all three nodes compare themselves with the others at once. Returns what they read until all exchanges have ended.
    fn repair(&mut self, is_busy: bool) -> u64 {
        self.world.recover_all();
        // Meanwhile the stores count the table, if it has just got files of its own. They take a step with each write.
        let until_us = self.world.time_us() + 2_000_000;
        self.run_until(true, |it| it.world.time_us() > until_us);
        self.world.run_ms(3_000);
        self.compare(is_busy)
    }

    fn compare(&mut self, is_busy: bool) -> u64 {
        assert_ne!(self.held_bytes(node(3)), self.held_bytes(node(1)));
        let exchanges =
            |it: &Self| (1..=3).map(|id| it.world.core(node(id)).counters().exchanges).sum::<u64>();
        let (before, _) = (exchanges(self), self.take_read_bytes());
        (1..=3).for_each(|id| {
            _ = self.world.send(node(id), AskRepair { run: true, ..AskRepair::default() })
        });
        self.run_until(is_busy, |it| exchanges(it) >= before + 6);
        assert_eq!(self.held_bytes(node(3)), self.held_bytes(node(1)));
        self.take_read_bytes()
    }
}
