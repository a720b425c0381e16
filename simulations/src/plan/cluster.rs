//! Draws the cluster of a run: tables, machines, network, and the limits of the nodes.

use quoit_core::random::Random;
use quoit_ring::ConflictPolicy;

use super::{Machine, Network, Rarities, Table, narrow, stream};

/// Draws one to three tables. N=3 with majority quorums is the most frequent choice; the others
/// have arbitrary levels.
pub(super) fn draw_tables(nodes: u64, random: &mut Random) -> Vec<Table> {
    let count = 1 + random.below(3);
    (0..count)
        .map(|_| {
            let policy = match random.below(2) {
                0 => ConflictPolicy::Latest,
                _ => ConflictPolicy::Siblings,
            };
            let replication = match random.below(3) {
                0 => 1 + random.below(nodes.min(5)),
                _ => nodes.min(3),
            };
            let majority = replication / 2 + 1;
            let (read, write) = match random.below(6) {
                0 => (1 + random.below(replication), 1 + random.below(replication)),
                1 => (replication, 1),
                2 => (1, replication),
                _ => (majority, majority),
            };
            let ttl_ms = (random.below(8) == 0).then(|| 1_000 + random.below(20_000));
            let byte = |number: u64| u8::try_from(number).expect("at most five");
            let (replication, read, write) = (byte(replication), byte(read), byte(write));
            Table { policy, replication, read, write, ttl_ms, sloppy: false }
        })
        .collect()
}

/// The tables of runs that measure speed.
pub(super) fn measured_tables() -> Vec<Table> {
    let table = |policy| Table::majorities(policy, 3);
    vec![table(ConflictPolicy::Latest), table(ConflictPolicy::Siblings)]
}

/// Draws the clocks and the disk speed of a machine. Most clocks are nearly right, some are wrong
/// by up to 100 seconds.
pub(super) fn draw_machine(measured: bool, random: &mut Random) -> Machine {
    let signed = |random: &mut Random, bound: u64| {
        i64::try_from(random.below(2 * bound + 1)).expect("small") - bound as i64
    };
    let offset_ms = match random.below(4) {
        _ if measured => 0,
        0 => signed(random, 100_000),
        1 => signed(random, 2_000),
        _ => signed(random, 20),
    };
    let drift_ppm = if random.below(4) == 0 { signed(random, 50_000) } else { signed(random, 50) };
    let sync_us = if random.below(6) == 0 { 20_000 } else { 200 + random.below(3_000) };
    let read_us = if random.below(3) == 0 { 50 + random.below(1_000) } else { 0 };
    if measured {
        return Machine { offset_ms, drift_ppm: signed(random, 50), sync_us: 500, read_us: 0 };
    }
    Machine { offset_ms, drift_ppm, sync_us, read_us }
}

/// Draws the delays and losses of messages: from one rack to distant datacenters.
pub(super) fn draw_network(measured: bool, random: &mut Random) -> Network {
    if measured {
        return Network {
            delay_us_min: 50,
            delay_us_mean: 100,
            loss_ppm: 0,
            bytes_per_second: None,
        };
    }
    let delay_us_mean = match random.below(5) {
        0 => 20_000,
        1 => 3_000,
        _ => 100 + random.below(400),
    };
    let loss_ppm = if random.below(3) == 0 { random.below(20_000) } else { 0 };
    let delay_us_min = 20 + random.below(200);
    // One run in ten has links of 2 to 22 MB/s.
    let bytes_per_second = delay_us_min.is_multiple_of(10).then_some(delay_us_min * 100_000);
    Network { delay_us_min, delay_us_mean, loss_ppm, bytes_per_second }
}

/// Draws the limits of the nodes. Each limit is unusually low in a quarter of the runs.
pub(super) fn draw_rarities(random: &mut Random) -> Rarities {
    let usual = Rarities::default();
    let mut rare = |usual: u64, least: u64, spread: u64| {
        if random.below(4) == 0 { least + random.below(spread) } else { usual }
    };
    Rarities {
        operations_max: narrow(rare(usual.operations_max.into(), 2, 30)),
        storage_requests_max: narrow(rare(usual.storage_requests_max.into(), 4, 30)),
        read_patience_ms: rare(usual.read_patience_ms, 1, 10),
        lease_ms: rare(usual.lease_ms, 50, 1_000),
        write_ids_max: narrow(rare(usual.write_ids_max.into(), 1, 20)),
        memory_bytes_max: rare(usual.memory_bytes_max, 2_000, 30_000),
        segment_bytes: rare(usual.segment_bytes, 32 << 10, 64 << 10),
        siblings_max: u16::try_from(rare(usual.siblings_max.into(), 2, 6)).expect("small"),
        batch_requests_max: narrow(rare(usual.batch_requests_max.into(), 3, 6)),
        // In a quarter of the runs no exchanges take place: there reads alone must repair the
        // replicas.
        repair_interval_ms: match random.below(4) {
            0 => 0,
            1 => 200 + random.below(2_000),
            _ => usual.repair_interval_ms,
        },
        // Floors can rise during the run, because the world begins shortly before the end of a time
        // bucket of the digests (see `world/layout.rs`).
        settle_behind_ms: [usual.settle_behind_ms, 0, 500, 2_000][random.below(4) as usize],
        ..usual
    }
}

/// Draws the limits of hints.
pub(super) fn draw_hints(rarities: &mut Rarities, seed: u64) {
    let mut random = stream(seed, "hints", 0);
    match random.below(8) {
        // Without hints, anti-entropy alone must find the missing writes.
        0..=2 => rarities.hint_bytes_max = 0,
        3 => rarities.hint_bytes_max = 200 + random.below(2_000),
        4 => rarities.hint_age_ms_max = 200 + random.below(5_000),
        _ => {}
    }
}
