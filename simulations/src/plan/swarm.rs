//! The swarm: each seed draws its own cluster, tables, load and mix of faults. Each run omits most
//! kinds of faults, because such runs together find more bugs than runs that mix all faults (Groce
//! et al., "Swarm Testing", 2012).
//!
//! Some bugs need several conditions at once, which a random mix rarely produces. Therefore the
//! remainder of the seed selects a focus, which changes the mixed run ([`super::focus`]), or one of
//! the special kinds ([`Kind`]). The table in `node/docs/internals/testing.md` lists both.

use super::alterations::alter_tables;
use super::cluster::{
    draw_hints, draw_machine, draw_network, draw_rarities, draw_tables, measured_tables,
};
use super::fault_mix::draw_faults;
use super::focus::{plan_disk_losses, plan_old_merges, plan_sloppy_tables};
use super::load::{crowd_vnodes, draw_operations, enlarge_values};
use super::member_mix::{changes_members, plan_member_changes};
use super::{Action, BUCKET_ENDS_MS, Kind, Profile, Rarities, Schedule, kinds, stream, wide};
use crate::features::Feature;

/// Draws the schedule of a seed. The same seed and profile always give the same schedule.
pub fn draw(seed: u64, profile: Profile) -> Schedule {
    let kind = match profile {
        Profile::Wide => return wide::draw(seed, Feature::percent),
        Profile::Only(kind) => Some(kind),
        Profile::Swarm => Kind::of_seed(seed),
        Profile::Small | Profile::Calm | Profile::Endurance { .. } => None,
    };
    match kind {
        Some(kind) => kinds::draw(seed, kind),
        None => draw_mixed(seed, profile),
    }
}

/// Draws a mixed run, and applies the focus that belongs to the seed.
fn draw_mixed(seed: u64, profile: Profile) -> Schedule {
    let mut random = stream(seed, "swarm", 0);
    let nodes = match profile {
        Profile::Calm | Profile::Endurance { .. } => 5,
        Profile::Small => 1 + random.below(5),
        Profile::Swarm if random.below(60) == 0 => 10 + random.below(41),
        Profile::Wide | Profile::Swarm | Profile::Only(_) => 1 + random.below(9),
    };
    let calm = profile == Profile::Calm;
    let measured = profile.is_measured();
    let tables = if measured { measured_tables() } else { draw_tables(nodes, &mut random) };
    let clients = if calm { 8 } else { 1 + random.below(8) as u32 };
    let mut schedule = Schedule {
        seed,
        vnodes: 8 << random.below(6),
        zones: 1 + random.below(nodes.min(4)) as u32,
        machines: (0..nodes).map(|_| draw_machine(measured, &mut random)).collect(),
        network: draw_network(measured, &mut random),
        tables,
        clients,
        rarities: if measured { Rarities::default() } else { draw_rarities(&mut random) },
        bucket_ends_ms: BUCKET_ENDS_MS,
        forms_slowly: !measured && seed % 16 == 11,
        expects_loss: !measured && random.below(20) == 0,
        ..Schedule::default()
    };
    let (length_ms, every_us) = match profile {
        Profile::Calm => (8_000, 200),
        Profile::Endurance { minutes } => (minutes * 60_000, 20_000),
        Profile::Small => (2_000 + random.below(4_000), 8_000 + random.below(20_000)),
        Profile::Wide | Profile::Swarm | Profile::Only(_) => {
            (3_000 + random.below(25_000), 4_000 + random.below(50_000))
        }
    };
    draw_operations(&mut schedule, length_ms, every_us, profile);
    if !measured && (10..=13).contains(&(seed % 16)) {
        enlarge_values(&mut schedule);
    }
    // A prime, so that such runs have all the kinds of faults below.
    if profile == Profile::Swarm && nodes < 10 && seed.is_multiple_of(97) {
        crowd_vnodes(&mut schedule, length_ms);
    }
    if !calm && random.below(10) > 0 {
        draw_faults(&mut schedule, length_ms);
    }
    if !measured {
        draw_hints(&mut schedule.rarities, seed);
        let mut random = stream(seed, "scrub", 0);
        if random.below(3) == 0 {
            schedule.rarities.scrub_period_ms = 500 + random.below(10_000);
        }
    }
    // A node that lost its disk must be refilled from others, so there must be others; and a run
    // that expects loss would not notice a mistake here.
    if !measured && seed % 16 == 7 && nodes > 2 && !schedule.expects_loss {
        plan_disk_losses(&mut schedule, length_ms);
    }
    if !measured && seed % 16 == 9 {
        plan_old_merges(&mut schedule, length_ms);
    }
    if !measured && seed % 16 == 5 && nodes > 1 && !schedule.expects_loss {
        let rounds = if random.below(2) == 0 { 0 } else { 1 + random.below(4) };
        plan_sloppy_tables(&mut schedule, length_ms, rounds);
    }
    if !measured && seed.is_multiple_of(16) {
        alter_tables(&mut schedule, length_ms);
    }
    if profile == Profile::Swarm && changes_members(seed) {
        plan_member_changes(&mut schedule, length_ms);
    }
    if !measured && (seed % 16 == 13 || seed % 64 == 37) && !schedule.expects_loss {
        let mut random = stream(seed, "sessions", 0);
        for operation in &mut schedule.operations {
            if operation.action == Action::Get && random.below(4) > 0 {
                operation.action = Action::SessionGet;
            }
        }
    }
    schedule
}
