//! Plans clusters that no single machine could run: their availability, the size of their record, the background traffic of a member,
//! and the limit that they meet first.
//!
//! Layouts, records and messages are the real ones. Outages are drawn. Gossip runs with few members, and is extrapolated.

use std::collections::BTreeSet;

use bytes::BytesMut;
use quoit_core::peer::{PeerMessage, Ping};
use quoit_gossip::NODES_MAX;
use quoit_protocol::frame::BODY_BYTES_MAX;
use quoit_protocol::put_message;
use quoit_ring::durability::{FAILURE_RATE, REPLACE_HOURS, exposure_hours};
use quoit_ring::{ClusterRecord, HybridTime, VnodeCount, WallTime};

use super::convergence::gossip_bytes_per_second;
use super::outages::{Cause, HOUR_S, Outages, YEAR_S};
use super::placement::{PLACES_MIN, REPLICATION, fitting, record_of};
use super::table::{Cell, Table};

/// Number of years that are drawn, times the number of members.
const MEMBER_YEARS: f64 = 100_000.0;
const MEMBER_BYTES: u64 = 4_000_000_000_000;
const REFILL_BYTES_PER_SECOND: u64 = 50 << 20;
/// Crashes and reboots of a machine: how many in a year, and their seconds.
const CRASHES: (f64, f64) = (12.0, 600.0);
/// Failures of other hardware than the disk.
const BREAKDOWNS: (f64, f64) = (0.1, 48.0 * HOUR_S);
/// Outages of a whole rack.
const RACK_OUTAGES: (f64, f64) = (1.0, 4.0 * HOUR_S);
/// For how many seconds requests fail that a member coordinates, after it has vanished without a word.
const DETECTION_S: f64 = 10.0;
/// The numbers of members with which gossip is measured.
const GOSSIP_SIZES: [usize; 2] = [10, 40];
/// What IP, UDP and QUIC add to a small message, with its acknowledgement.
const PACKET_BYTES: f64 = 120.0;
/// An exchange without differences: the heads of its two messages, and the floor, root and configuration of each virtual node.
const EXCHANGE_BYTES: (f64, f64) = (100.0, 25.0);
/// The default interval of exchanges with each peer.
const EXCHANGE_S: f64 = 60.0;

/// One row for each number of members.
pub(super) fn make(sizes: &[usize], seed: u64) -> Table {
    let [few, more] = GOSSIP_SIZES.map(|size| gossip_bytes_per_second(size, seed));
    let slope = (more - few) / (GOSSIP_SIZES[1] - GOSSIP_SIZES[0]) as f64;
    let (mut rows, mut notes) = (Vec::new(), Vec::new());
    for &size in sizes {
        let record = record_of(size, fitting(size), REPLICATION as u8);
        let record_bytes = encoded_bytes(|buffer| put_message(buffer, 0, 0, &record));
        let kilo = |bytes: f64| Cell::Number(bytes / 1_000.0, 1);
        rows.push(vec![
            Cell::Count(size as u64),
            Cell::Count(record.vnodes.get().into()),
            Cell::Number(100.0 * availability(&record, seed), 5),
            kilo(record_bytes),
            kilo(few + slope * (size as f64 - GOSSIP_SIZES[0] as f64)),
            kilo((size - 1) as f64 * (ping_bytes(&record) + PACKET_BYTES)),
            kilo(exchange_bytes(&record) / EXCHANGE_S),
            kilo(FAILURE_RATE * MEMBER_BYTES as f64 / YEAR_S),
        ]);
        notes.push(limits_text(size, record_bytes));
    }
    notes.push(
        "Available: the share of requests at quorum that succeed, with N=3 in five racks. In a year, each machine crashes 12 times for \
         10 minutes, 10 % break down for 48 hours, 4 % lose a disk with 4 TB (24 hours, and a refill at 50 MiB/s), and each rack is down \
         for 4 hours. After each failure, all requests that the member coordinates fail for 10 s. Overload, bugs and mistakes of \
         operators are left out."
            .to_owned(),
    );
    notes.push(
        "Traffic is what one member with one shard sends, as a mean over the year. Gossip is extrapolated from real runs with 10 and 40 \
         members. Writes that a member has missed come on top. Beyond a limit, the figures say what would hold if it were lifted."
            .to_owned(),
    );
    Table {
        title: "Large clusters with realistic rates of failure".to_owned(),
        columns: vec![
            "members",
            "vnodes",
            "available, %",
            "record, KB",
            "gossip, KB/s",
            "pings, KB/s",
            "exchanges, KB/s",
            "refills, KB/s",
        ],
        plotted: vec![4, 5, 6, 7],
        axis: "KB/s of each member",
        rows,
        notes,
    }
}

/// The share of requests that find a majority of their replicas, and a coordinator that answers.
fn availability(record: &ClusterRecord, seed: u64) -> f64 {
    let all = 0..record.members.len();
    let lost_disks = (
        FAILURE_RATE,
        exposure_hours(REPLACE_HOURS, MEMBER_BYTES, REFILL_BYTES_PER_SECOND) * HOUR_S,
    );
    let cause = |members, (per_year, seconds)| Cause { members, per_year, seconds };
    let own = |at| [CRASHES, BREAKDOWNS, lost_disks].map(|kind| cause(vec![at], kind));
    let racks = BTreeSet::from_iter(record.members.iter().map(|it| &it.zone.rack));
    let of_rack = |rack| {
        cause(
            all.clone().filter(|at| &record.members[*at].zone.rack == rack).collect(),
            RACK_OUTAGES,
        )
    };
    let causes = Vec::from_iter(all.clone().flat_map(own).chain(racks.into_iter().map(of_rack)));
    let failures: f64 =
        causes.iter().map(|it| it.per_year * it.members.len() as f64 / all.len() as f64).sum();

    let (mut outages, mut failed_s) =
        (Outages::new(record, REPLICATION.div_ceil(2) as u32, causes, seed), 0);
    while (outages.now_s as f64) < MEMBER_YEARS / all.len() as f64 * YEAR_S {
        let (failed, since) = (outages.failed, outages.now_s);
        outages.step();
        failed_s += failed * (outages.now_s - since);
    }
    1.0 - failed_s as f64 / outages.now_s as f64 / record.owners.len() as f64
        - failures * DETECTION_S / YEAR_S
}

fn encoded_bytes(put: impl FnOnce(&mut BytesMut)) -> f64 {
    let mut buffer = BytesMut::new();
    put(&mut buffer);
    buffer.len() as f64
}

/// The size of the ping that each member sends to each other one every second.
fn ping_bytes(record: &ClusterRecord) -> f64 {
    let (wall, life) = (WallTime(1 << 40), Some(Default::default()));
    let ping = Ping {
        is_slow: false,
        wall,
        time: HybridTime::at(wall),
        epoch: record.epoch,
        life,
        remembered: life,
    };
    encoded_bytes(|buffer| PeerMessage::from(ping).put(0, buffer))
}

/// What the first member sends to compare itself once with each of its peers.
fn exchange_bytes(record: &ClusterRecord) -> f64 {
    let peers = Vec::from_iter(
        record.owners.iter().filter(|row| row.contains(&0)).flatten().filter(|it| **it != 0),
    );
    let (heads, root) = EXCHANGE_BYTES;
    peers.len() as f64 * root
        + BTreeSet::from_iter(peers).len() as f64 * (heads + 2.0 * PACKET_BYTES)
}

/// Says how much of each limit a cluster uses, beginning with the one that it meets first.
fn limits_text(size: usize, record_bytes: f64) -> String {
    let mut limits = [
        // Gossip remembers a member's earlier start for a minute, and all members may start at once.
        (
            "the ids that gossip can know, with two starts of each member",
            2.0 * size as f64 / NODES_MAX as f64,
        ),
        (
            "the vnodes, for even shares",
            (size * PLACES_MIN / REPLICATION) as f64 / f64::from(VnodeCount::MAX),
        ),
        ("a message, for the record", record_bytes / BODY_BYTES_MAX as f64),
    ];
    limits.sort_by(|a, b| b.1.total_cmp(&a.1));
    let verdict = if limits[0].1 > 1.0 { "NOT SUPPORTED" } else { "within the limits" };
    let [first, second, third] =
        limits.map(|(limit, used)| format!("{:.1} % of {limit}", 100.0 * used));
    format!("{size} members, {verdict}. First limit: {first}. Then {second}, and {third}.")
}
