//! Compares the formula of `quoit durability` with drawn failures on real layouts (invariant 58).
//!
//! With realistic rates, a loss would take too many draws. So a disk is without its data for about 0.5 % of the time, and members differ
//! in that time by a factor of three.

use std::collections::BTreeMap;
use std::sync::Arc;

use quoit_ring::durability::{FAILURE_RATE, Holder, Model, YEAR_HOURS};
use quoit_ring::{Bucket, Code, TableId, TableOptions, VnodeCount, WallTime};

use super::outages::{Cause, HOUR_S, Outages, YEAR_S};
use super::placement::record_of;
use super::table::{Cell, Table};

/// λT, the mean share of the time for which a disk is without its data.
const AWAY: f64 = 0.005;
/// Number of losses that are drawn for each figure.
const LOSSES: u32 = 1_000;
/// Number of virtual nodes. With more, the draws only take longer.
const VNODES: u32 = 64;

/// One row for each number of members.
pub(super) fn make(sizes: &[usize], seed: u64) -> Table {
    let row = |size: &usize| {
        let ratios =
            [None, Some(Code::ALL[0])].into_iter().flat_map(|code| ratios(*size, code, seed));
        [Cell::Count(*size as u64)]
            .into_iter()
            .chain(ratios.map(|it| Cell::Number(it, 3)))
            .collect()
    };
    Table {
        title: "Calculated rate of losses, divided by the drawn one (1,000 losses each)".to_owned(),
        columns: vec!["members", "N=3, a key", "N=3, any key", "4+2, a key", "4+2, any key"],
        plotted: vec![1, 2, 3, 4],
        axis: "calculated / drawn",
        rows: sizes.iter().map(row).collect(),
        notes: vec![
            "Chance alone moves a figure by about 3 %. The formula counts a failure twice if it completes two fatal sets, so it \
             overstates the risk of any loss where many disks are away at once."
                .to_owned(),
        ],
    }
}

/// The calculated rates for a given key and for any key, divided by the drawn ones.
fn ratios(size: usize, code: Option<Code>, seed: u64) -> [f64; 2] {
    let (width, fatal) = code.map_or((3, 3), |code| (code.width(), code.parity() + 1));
    let record = record_of(size, VnodeCount::new(VNODES).expect("a power of two"), width);
    let hours = |member: usize| AWAY / FAILURE_RATE * YEAR_HOURS * [0.5, 1.0, 1.5][member % 3];
    let holder = |at: usize| {
        (record.members[at].id, Holder { exposure_hours: hours(at), disks: Vec::new() })
    };
    let model = Model { failure_rate: FAILURE_RATE, holders: (0..size).map(holder).collect() };
    let calculated = model.risk(&record, &bucket(code));

    let cause = |at: usize| Cause {
        members: vec![at],
        per_year: FAILURE_RATE,
        seconds: hours(at) * HOUR_S,
    };
    let mut outages = Outages::new(&record, fatal.into(), (0..size).map(cause).collect(), seed);
    let (mut losses, mut lost_vnodes) = (0, 0);
    while losses < LOSSES {
        let before = outages.failed;
        outages.step();
        losses += u32::from(outages.failed > before);
        lost_vnodes += outages.failed.saturating_sub(before);
    }
    let years = outages.now_s as f64 / YEAR_S;
    [
        calculated.of_key * years * f64::from(VNODES) / lost_vnodes as f64,
        calculated.of_any * years / f64::from(LOSSES),
    ]
}

/// A bucket with its default N.
fn bucket(code: Option<Code>) -> quoit_ring::Table {
    let options = TableOptions {
        replication: code.map_or(3, |code| 2 * code.parity() + 1),
        ..TableOptions::default()
    };
    let bucket = Bucket {
        created: WallTime(0),
        grace_ms: Bucket::GRACE_MS,
        settings: BTreeMap::new(),
        code,
    };
    quoit_ring::Table {
        is_ordered: true,
        bucket: Some(Arc::new(bucket)),
        ..quoit_ring::Table::new(TableId(1), "b", options)
    }
}
