//! What the plans of membership changes move, and how evenly the members share the ring afterwards.
//!
//! [`super::movement`] measures the same for owners that may be reordered.

use std::collections::BTreeMap;

use quoit_ring::layout::{Plan, Staged, plan, planned_owners};
use quoit_ring::{ClusterRecord, NodeId};

use super::placement::{REPLICATION, fitting, members, record_of};
use super::table::{Cell, Table};

/// One row for each number of members.
pub(super) fn make(sizes: &[usize], seconds: &dyn Fn() -> f64) -> Table {
    Table {
        title: "Plans for one member that joins or leaves, and for a cluster that doubles to this size (N=3)"
            .to_owned(),
        columns: vec![
            "members",
            "Q",
            "join",
            "leave",
            "double",
            "fullest",
            "fullest, first seats",
            "planned in s",
        ],
        plotted: vec![2, 3, 4, 5],
        axis: "moves / fair share, and fullest member / mean",
        rows: sizes.iter().map(|size| row(*size, seconds)).collect(),
        notes: vec![
            "Join, leave, double: moved seats over the share of the members that join or leave. 1 is the least."
                .to_owned(),
            "Fullest: seats of the fullest member over the mean, after the cluster has doubled. Seats are whole, and \
             so are first seats, of which a member has a third as many."
                .to_owned(),
        ],
    }
}

fn row(size: usize, seconds: &dyn Fn() -> f64) -> Vec<Cell> {
    let vnodes = fitting(size);
    let seats = (vnodes.get() as usize * REPLICATION) as f64;
    let all = members(size + 1);
    let present = record_of(size, vnodes, REPLICATION as u8);
    let half = record_of(size / 2, vnodes, REPLICATION as u8);
    let joining: Vec<Staged> = all[size / 2..size].iter().cloned().map(Staged::Join).collect();

    let before = seconds();
    let plan_for =
        |record: &ClusterRecord, staged: &[Staged]| plan(record, staged).expect("possible changes");
    let join = plan_for(&present, &[Staged::Join(all[size].clone())]);
    let leave = plan_for(&present, &[Staged::Leave(all[0].id)]);
    let double = plan_for(&half, &joining);
    let took = seconds() - before;

    let left = present.owned_vnodes(all[0].id) as f64;
    let (fullest, fullest_first) = fullest(&half, &double);
    let mean = seats / size as f64;
    vec![
        Cell::Count(size as u64),
        Cell::Count(vnodes.get().into()),
        Cell::Number(join.moves.len() as f64 / (seats / (size + 1) as f64), 3),
        Cell::Number(leave.moves.len() as f64 / left, 3),
        Cell::Number(double.moves.len() as f64 / (mean * joining.len() as f64), 3),
        Cell::Number(fullest as f64 / mean, 3),
        Cell::Number(fullest_first as f64 / (mean / REPLICATION as f64), 3),
        Cell::Number(took, 2),
    ]
}

/// The greatest number of seats that a member has after a plan, and the greatest number of first seats.
fn fullest(record: &ClusterRecord, plan: &Plan) -> (usize, usize) {
    let rows = planned_owners(record, plan);
    (most_seats(rows.iter().flatten()), most_seats(rows.iter().map(|row| &row[0])))
}

/// The greatest number of seats that one member has.
fn most_seats<'a>(owners: impl Iterator<Item = &'a NodeId>) -> usize {
    let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    owners.for_each(|owner| *counts.entry(*owner).or_default() += 1);
    counts.into_values().max().unwrap_or(0)
}
