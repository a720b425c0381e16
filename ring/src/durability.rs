//! The yearly risk of losing data to independent failures of disks (`internals/durability.md`).
//!
//! A **fatal set** is a smallest set of disks that together hold all that is left of a key: its N replicas, or m + 1 of its
//! fragments. The set is lost if one disk fails while all others are without their data. A disk with the yearly failure rate λ is
//! without its data for the share λT of the time, where T is its **exposure**. So the yearly rate of this loss is Σᵢ λ Πⱼ≠ᵢ λTⱼ.
//!
//! Rates of several sets are added. That counts one failure twice if it completes two sets, so the result errs on the safe side.

use std::collections::{BTreeMap, BTreeSet};

use crate::{ClusterRecord, NodeId, Table, VnodeIndex};

/// Number of hours in a mean year.
pub const YEAR_HOURS: f64 = 8_766.0;
/// The default for the yearly failure rate of a disk.
pub const FAILURE_RATE: f64 = 0.04;
/// The default for the time until a failed disk is replaced, in hours.
pub const REPLACE_HOURS: f64 = 24.0;

/// How disks fail, and how long they are without their data.
#[derive(Debug, Clone, PartialEq)]
pub struct Model {
    /// λ, the number of failures of a disk in a year.
    pub failure_rate: f64,
    /// The members that have data. An owner that is not listed counts as lost already.
    pub holders: BTreeMap<NodeId, Holder>,
}

/// A member that has data.
#[derive(Debug, Clone, PartialEq)]
pub struct Holder {
    /// T, the time from the failure of a disk to the end of its refill. See [`exposure_hours`].
    pub exposure_hours: f64,
    /// For each shard, the number of its disk; empty if the member has one disk.
    pub disks: Vec<usize>,
}

/// Expected numbers of losses in a year.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Risk {
    /// For a given key. It hardly depends on the size of the cluster.
    pub of_key: f64,
    /// For any key of the table. It grows with the number of fatal sets.
    pub of_any: f64,
}

/// A member, and the number of one of its disks.
type Disk = (NodeId, usize);

/// The time for which a member is without its data: until its disk is replaced, and until its `bytes` are refilled.
pub fn exposure_hours(replace_hours: f64, bytes: u64, refill_bytes_per_second: u64) -> f64 {
    replace_hours + bytes as f64 / refill_bytes_per_second.max(1) as f64 / 3_600.0
}

/// The probability of a loss within a year, for an expected number of losses.
pub fn probability(rate: f64) -> f64 {
    -(-rate).exp_m1()
}

/// The number of nines in the probability that a year passes without a loss: 3 for 99.9 %.
pub fn nines(rate: f64) -> f64 {
    probability(rate).max(f64::MIN_POSITIVE).log10().abs()
}

impl Model {
    /// The risk of a table. In a bucket with a code, a key is a manifest with one coded chunk.
    pub fn risk(&self, record: &ClusterRecord, table: &Table) -> Risk {
        self.risk_of(record, table, |vnode| record.primaries(vnode, table.placement()).collect())
    }

    /// The risk of a table if each key had `count` replicas in all. The next fallbacks stand for seats that do not exist yet.
    pub fn risk_with_replicas(&self, record: &ClusterRecord, table: &Table, count: usize) -> Risk {
        self.risk_of(record, table, |vnode| {
            record
                .preference_list(vnode, table.placement())
                .take(count)
                .map(|it| it.node())
                .collect()
        })
    }

    fn risk_of(
        &self,
        record: &ClusterRecord,
        table: &Table,
        replicas: impl Fn(VnodeIndex) -> Vec<NodeId>,
    ) -> Risk {
        let (mut risk, mut seen) = (Risk { of_key: 0.0, of_any: 0.0 }, BTreeSet::new());
        for vnode in record.vnodes.all() {
            let mut sets = vec![self.disks(record, vnode, replicas(vnode))];
            if let Some(code) = table.code() {
                let seats = record.seats(vnode).take(code.width().into());
                let disks = self.disks(record, vnode, seats.map(|(_, owner)| owner));
                sets.extend(subsets(&disks, (disks.len() + 1).saturating_sub(code.data().into())));
            }
            for set in sets {
                let rate = self.rate(&set);
                risk.of_key += rate / f64::from(record.vnodes.get());
                // Virtual nodes with the same fatal set are lost together, which is one loss.
                if seen.insert(set) {
                    risk.of_any += rate;
                }
            }
        }
        risk
    }

    /// The disks on which these members have a virtual node, ascending.
    fn disks(
        &self,
        record: &ClusterRecord,
        vnode: VnodeIndex,
        nodes: impl IntoIterator<Item = NodeId>,
    ) -> Vec<Disk> {
        let disk = |node| {
            let disks = &self.holders.get(&node)?.disks;
            let shard = vnode.0 as usize * disks.len() / record.owners.len();
            Some((node, disks.get(shard).copied().unwrap_or(0)))
        };
        Vec::from_iter(BTreeSet::from_iter(nodes.into_iter().filter_map(disk)))
    }

    /// The yearly rate at which a fatal set is lost. An empty set is lost already.
    fn rate(&self, set: &[Disk]) -> f64 {
        let away = |(node, _): &Disk| {
            (self.failure_rate * self.holders[node].exposure_hours / YEAR_HOURS).min(1.0)
        };
        let as_last = |last: &Disk| {
            self.failure_rate * set.iter().filter(|it| *it != last).map(away).product::<f64>()
        };
        if set.is_empty() { f64::INFINITY } else { set.iter().map(as_last).sum() }
    }
}

/// All choices of `size` among the disks of a code.
fn subsets(disks: &[Disk], size: usize) -> impl Iterator<Item = Vec<Disk>> {
    let masks = (0..1_u32 << disks.len()).filter(move |mask| mask.count_ones() as usize == size);
    masks
        .map(|mask| (0..disks.len()).filter(|at| mask >> at & 1 == 1).map(|at| disks[at]).collect())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::assignment::initial_record;
    use crate::{
        Bucket, ClusterId, Code, Member, RingKey, TableId, TableOptions, VnodeCount, WallTime, Zone,
    };

    /// Members with 4 TB each, all of which are in each row.
    fn cluster(members: u8, mib_per_second: u64) -> (ClusterRecord, Model) {
        let member = |id: u8| Member {
            id: NodeId(id.into()),
            address: ([127, 0, 0, id], 7_000).into(),
            zone: Zone { datacenter: "d".into(), rack: id.to_string() },
            capacity: 1,
        };
        let all = Vec::from_iter((1..=members).map(member));
        let exposure_hours = exposure_hours(REPLACE_HOURS, 4_000_000_000_000, mib_per_second << 20);
        let holders =
            all.iter().map(|it| (it.id, Holder { exposure_hours, disks: Vec::new() })).collect();
        let record =
            initial_record(ClusterId(1), RingKey(1, 2), VnodeCount::new(16).unwrap(), members, all);
        (record.unwrap(), Model { failure_rate: FAILURE_RATE, holders })
    }

    fn table(replication: u8, code: Option<Code>) -> Table {
        let bucket =
            Bucket { created: WallTime(0), grace_ms: 1_000, settings: BTreeMap::new(), code };
        let plain =
            Table::new(TableId(1), "t", TableOptions { replication, ..TableOptions::default() });
        Table { is_ordered: true, bucket: Some(Arc::new(bucket)), ..plain }
    }

    #[test]
    fn the_nines_of_replicas_and_codes_grow_with_the_refill_rate() {
        let tables = [
            table(1, None),
            table(3, None),
            table(5, Some(Code::ALL[0])),
            table(7, Some(Code::ALL[1])),
        ];
        for (rate, expected) in
            [(1, "1.4 5.5 4.2 5.6"), (16, "1.4 7.7 6.4 8.9"), (100, "1.4 8.5 7.2 10.1")]
        {
            let (record, model) = cluster(9, rate);
            let found =
                tables.each_ref().map(|it| format!("{:.1}", nines(model.risk(&record, it).of_key)));
            assert_eq!(found.join(" "), expected);
        }
    }

    #[test]
    fn more_disks_make_some_loss_likelier_but_not_that_of_a_given_key() {
        let (record, mut model) = cluster(3, 100);
        let one = model.risk(&record, &table(3, None));
        model.holders.values_mut().for_each(|it| it.disks = vec![0, 1, 0, 1]);
        let two = model.risk(&record, &table(3, None));
        assert_eq!((two.of_key, two.of_any), (one.of_key, 2.0 * one.of_any));
    }

    #[test]
    fn a_lost_owner_counts_like_a_smaller_n_and_the_last_one_leaves_no_nines() {
        let (record, mut model) = cluster(3, 100);
        let two = model.risk_with_replicas(&record, &table(3, None), 2).of_key;
        model.holders.remove(&NodeId(2));
        assert_eq!(model.risk(&record, &table(3, None)).of_key, two);
        assert_eq!(nines(model.risk(&record, &table(1, None)).of_any), 0.0);
    }
}
