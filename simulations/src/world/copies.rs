//! The copies of all disks together, which are like a snapshot of the cluster. Nodes make their
//! copies at different moments, and seats may move in between.

use std::collections::BTreeSet;

use quoit_ring::NodeId;
use quoit_storage::store::{BootId, Reader};
use quoit_storage::version::SiblingSet;

use super::floors::set_of;
use super::members::ids_of;
use super::storage::Worker;
use super::{World, index_of};

impl World {
    /// Checks that a restore would find all data in the copies. Does nothing unless each member has
    /// a copy of its disk that was made after the load.
    pub(super) fn check_copies(&mut self, keys: &BTreeSet<(u32, u32)>) {
        let Some(readers) = self.copies_after_load() else { return };
        for &(table, key) in keys {
            let stored = self.stored_key(table, key).expect("the cluster has a record");
            let placement = self.tables.placement(table);
            let copied = readers.iter().map(|reader| reader.for_placement(placement));
            let copied: Vec<SiblingSet> =
                copied.filter_map(|reader| set_of(&reader.read(&stored))).collect();
            let present = self.found(table, key).into_iter();
            let present = present.filter_map(|(_, found)| set_of(&found));
            let mut dots = present.flat_map(|set| set.versions().to_vec()).map(|it| it.dot);
            let lost = dots.find(|dot| !copied.iter().any(|set| set.holds(*dot)));
            self.checks.acknowledged.expect(lost.is_none(), || {
                format!("the copies of all disks lack {lost:?} of key {key} in table {table}")
            });
        }
    }

    /// The stores in the copies of all members; `None` if a member has no copy that was made after
    /// the load.
    fn copies_after_load(&self) -> Option<Vec<Reader>> {
        let last_ms = self.schedule.operations.last().map_or(0, |operation| operation.at_ms);
        let load_ended_us = self.begun_us + last_ms * 1_000;
        let reader = |node: NodeId| {
            let machine = &self.machines[index_of(node)];
            let copy = machine.copy.as_ref().filter(|copy| copy.made_us > load_ended_us)?;
            let (disks, boot) = ((&copy.disk, &copy.tables), BootId(machine.boots));
            let opened = Worker::open(disks, (node, boot), &self.schedule, 0);
            let (worker, ..) = opened.expect("the copy of an intact disk can be opened");
            Some(worker.reader)
        };
        ids_of(self.record.as_ref()?).into_iter().map(reader).collect()
    }
}
