//! The ordinary runs: each one draws every [`Feature`] independently of all others, so any two of them meet.
//!
//! No combination is excluded here. If a combination can lose data in any store, such as N = 1 and a wiped disk, the
//! world notes which tables are concerned, and the checkers go on to judge the others (`world/exposure.rs`).
//!
//! A feature may bring in what it needs: a datacenter can leave only if there is a second one, and a sloppy table
//! cannot be a `register` table.

mod faults;
mod load;
mod operator;
mod rescaling;
mod tables;

use quoit_core::random::Random;
use quoit_ring::{Code, ConflictPolicy, ShardCount};

use super::cluster::{draw_hints, draw_machine, draw_network, draw_rarities};
use super::items::{Items, Load};
use super::kinds::synchronise_clocks;
use super::objects::{Emphasis, Objects};
use super::tracking::Wanted;
use super::transactions::{self, Transactions};
use super::{
    Bounds, Datacenters, Extras, Membership, Rarities, Schedule, Shards, Tracked, Tracking,
    Volumes, narrow, stream,
};
use super::{PASS_MS, PlannedTable, Switch};
use crate::features::Feature;

/// Maximum error of an expiry while all clocks are nearly right, in milliseconds. Expiry follows hybrid time by up to
/// 250 ms, and slow links disturb the comparison of clocks.
const EXPIRY_ERROR_MS: u64 = 1_000;
/// Maximum time by which a value of a `register` table expires early while all clocks are equal, in milliseconds.
const REGISTER_EARLY_MS: u64 = 20;

/// Time to live of counters, in milliseconds: a century, which is more than any clock is wrong.
const COUNTER_TTL_MS: u64 = 36_500 * 86_400_000;

/// The run that is being planned.
struct Run {
    schedule: Schedule,
    /// Length of the load.
    length_ms: u64,
    /// The share of such runs that draw each feature, in percent.
    percent: fn(Feature) -> u64,
}

impl Run {
    fn has(&self, feature: Feature) -> bool {
        use Feature::*;
        feature.is_drawn(self.schedule.seed, (self.percent)(feature))
            || (matches!(feature, Items | Feeds | Indexes | Transactions | Quotas)
                && self.has_whole_table())
    }

    /// Whether one table has what that of a real program has: a schema, expiry, a feed, both kinds of index, transactions and a quota.
    fn has_whole_table(&self) -> bool {
        self.schedule.seed % 10 == 7 && (self.percent)(Feature::Quotas) > 0
    }

    /// The erasure code of the bucket. It is no feature of its own, because it cannot meet those of datacenters.
    fn code(&self) -> Option<Code> {
        let is_possible = self.has(Feature::Objects) && self.schedule.datacenters.is_none();
        (is_possible && self.random("code").below(2) == 0).then_some(Code::ALL[0])
    }

    /// The random stream of one part of the plan.
    fn random(&self, part: &str) -> Random {
        stream(self.schedule.seed, part, 1)
    }

    /// Adds a machine in a datacenter, and returns its number.
    fn add_machine(&mut self, datacenter: u32, random: &mut Random) -> u32 {
        self.schedule.machines.push(draw_machine(false, random));
        if let Some(datacenters) = &mut self.schedule.datacenters {
            datacenters.of_machines.push(datacenter);
        }
        narrow(self.schedule.machines.len() as u64 - 1)
    }

    /// The datacenter of a machine.
    fn datacenter_of(&self, node: u32) -> u32 {
        self.schedule.datacenters.as_ref().map_or(0, |it| it.of(node as usize))
    }

    /// Number of datacenters of the machines so far.
    fn datacenter_count(&self) -> u32 {
        self.schedule.datacenters.as_ref().map_or(1, Datacenters::count)
    }
}

/// Draws the schedule of a seed. `percent` is the share of the runs that have a feature.
pub(super) fn draw(seed: u64, percent: fn(Feature) -> u64) -> Schedule {
    let mut random = stream(seed, "wide", 0);
    let schedule = Schedule {
        seed,
        vnodes: 8 << random.below(2),
        zones: 1,
        machines: Vec::new(),
        network: draw_network(false, &mut random),
        tables: Vec::new(),
        clients: 3 + narrow(random.below(4)),
        rarities: Rarities {
            // New and upgraded clusters alternate. One in four of the upgraded ones still has a member of the previous release.
            begins_upgraded: seed % 64 >= 32,
            has_previous_release: seed % 64 < 8,
            ..if random.below(3) == 0 { draw_rarities(&mut random) } else { Rarities::default() }
        },
        operations: Vec::new(),
        faults: Vec::new(),
        changes: Vec::new(),
        membership: Membership { leftover_ms: 500 + random.below(4_000), ..Membership::default() },
        bucket_ends_ms: 6_000 + random.below(14_000),
        bounds: Bounds { judges_quiet_period: true, ..Bounds::default() },
        extras: Default::default(),
        forms_slowly: random.below(16) == 0,
        periodic_ms: 0,
        expects_loss: false,
        datacenters: None,
    };
    let mut run = Run { schedule, length_ms: 14_000 + random.below(12_000), percent };
    draw_settings(&mut run);
    place_machines(&mut run);
    operator::plan(&mut run);
    tables::plan(&mut run);
    load::plan(&mut run);
    faults::plan(&mut run);
    set_clocks(&mut run);
    draw_extras(&mut run);
    draw_shards(&mut run);
    faults::fail_directories(&mut run);
    if run.has(Feature::Objects) {
        let replicas = draw_replicas(&run.schedule, &mut run.random("tables of objects"));
        let objects = Objects::draw(&run.schedule, replicas, (run.length_ms, 400), Emphasis::Both);
        let snapshots_ms = vec![run.random("snapshot of objects").below(run.length_ms)];
        run.schedule.extras.objects = Some(Objects {
            code: run.code(),
            snapshots_ms,
            workers: Vec::new(),
            pass_ms: PASS_MS,
            ..objects
        });
    }
    if run.has(Feature::Volumes) {
        let replicas = draw_replicas(&run.schedule, &mut run.random("table of volumes"));
        run.schedule.extras.volumes =
            Some(Volumes::draw(&run.schedule, replicas, (run.length_ms, 800)));
    }
    if run.has(Feature::Histories) {
        run.schedule.extras.bank =
            Some(draw_replicas(&run.schedule, &mut run.random("table of the bank")));
    }
    if run.has(Feature::Names) {
        run.schedule.extras.stock =
            Some(draw_replicas(&run.schedule, &mut run.random("tables of the stock")));
    }
    draw_jobs(&mut run);
    // These phases must have no second fault. A short lease, or one that a wrong clock has used up, makes each write wait for the disk twice.
    if run.schedule.rarities == run.schedule.rarities.with_usual_queues()
        && !run.has(Feature::ShortLeases)
        && !run.has(Feature::WrongClocks)
    {
        run.schedule.extras.has_slow_node = run.has(Feature::SlowNodes);
        run.schedule.extras.has_overload = run.has(Feature::Overload);
    }
    run.schedule.put_in_order();
    run.schedule
}

/// Draws what the background jobs meet, once all tables are known.
fn draw_jobs(run: &mut Run) {
    let mut random = run.random("jobs");
    let mut limited = run.schedule.all_tables();
    limited.retain(|it| {
        run.has(Feature::Quotas) && (random.below(2) == 0 || *it == PlannedTable::Items)
    });
    let has_faults = !run.schedule.faults.is_empty();
    let extras = &mut run.schedule.extras;
    extras.has_jobs = extras.items.is_some()
        || extras.objects.is_some()
        || extras.volumes.is_some()
        || extras.bank.is_some()
        || extras.stock.is_some()
        || extras.tenant_rate.is_some();
    extras.pauses_jobs = extras.has_jobs && has_faults;
    extras.has_limits = extras.items.is_some() && random.below(3) == 0;
    extras.limited = limited;
    if has_faults && random.below(8) == 0 {
        run.schedule.end_with_outage();
    }
}

/// Draws the settings of the nodes.
fn draw_settings(run: &mut Run) {
    let mut random = run.random("settings");
    let (is_periodic, has_short_leases) =
        (run.has(Feature::Periodic), run.has(Feature::ShortLeases));
    let schedule = &mut run.schedule;
    if is_periodic {
        schedule.periodic_ms = 100 + random.below(900);
    }
    let rarities = &mut schedule.rarities;
    rarities.lease_ms =
        if has_short_leases { 100 + random.below(1_900) } else { Rarities::default().lease_ms };
    // With frequent exchanges, floors rise during the load. With rare ones, replicas stay behind for long.
    rarities.repair_interval_ms =
        if random.below(3) > 0 { 400 + random.below(1_200) } else { 3_000 + random.below(5_000) };
    rarities.settle_behind_ms = random.below(1_000);
    if random.below(4) == 0 {
        rarities.scrub_period_ms = 2_000 + random.below(10_000);
    }
    draw_hints(rarities, schedule.seed);
}

/// Draws the number of shards, and its rise during the load.
fn draw_shards(run: &mut Run) {
    let mut random = run.random("shards");
    let (has_several, splits) = (run.has(Feature::Shards), run.has(Feature::Splits));
    let first = if has_several { 2 << random.below(if splits { 1 } else { 2 }) } else { 1 };
    let later = ShardCount::at_most(((2 * first) << random.below(2)).min(4));
    let split = splits.then(|| (random.below(run.length_ms), later));
    let shards = Shards { first: ShardCount::at_most(first), split };
    run.schedule.extras.shards = (has_several || splits).then_some(shards);
}

/// Draws the initial members, their racks and their datacenters.
fn place_machines(run: &mut Run) {
    let mut random = run.random("machines");
    if run.has(Feature::Racks) {
        run.schedule.zones = 2 + narrow(random.below(3));
    }
    let is_joined = run.has(Feature::DatacenterJoins);
    let needs_several = [Feature::OwnNumbers, Feature::DatacenterLeaves, Feature::DatacenterLosses];
    let has_several = run.has(Feature::Datacenters)
        || (!is_joined && needs_several.iter().any(|it| run.has(*it)));
    if has_several || is_joined {
        // Otherwise the network alone would be as slow as a great distance.
        run.schedule.network.delay_us_mean = run.schedule.network.delay_us_mean.min(2_000);
        run.schedule.datacenters = Some(Datacenters {
            of_machines: Vec::new(),
            distance_us: 2_000 + random.below(100_000),
            levels: Vec::new(),
            numbers: Vec::new(),
            judges_cuts: false,
            has_client_without_zone: true,
        });
    }
    let sizes: Vec<u64> = match has_several {
        true => (0..2 + random.below(4) / 3)
            .map(|_| 1 + random.below(3) + random.below(6) / 5)
            .collect(),
        false => vec![[2, 3, 3, 3, 3, 4, 4, 5, 5, 6][random.below(10) as usize]],
    };
    for (datacenter, size) in (0..).zip(sizes) {
        for _ in 0..size {
            run.add_machine(datacenter, &mut random);
        }
    }
    if let Some(code) = run.code() {
        super::kinds::make_room_for(code, &mut run.schedule, &mut random);
    }
    // A wide table needs its members from the start, unless it is created after the cluster has grown.
    if run.has(Feature::ManyReplicas) && !operator::grows_first(run) {
        while run.schedule.machines.len() < 5 {
            run.add_machine(run.datacenter_count() - 1, &mut random);
        }
    }
}

/// Makes the clocks right unless the run has wrong ones, and says what the checkers may expect of them.
fn set_clocks(run: &mut Run) {
    if run.has(Feature::WrongClocks) {
        return;
    }
    let mut random = run.random("clocks");
    let schedule = &mut run.schedule;
    synchronise_clocks(schedule, &mut random);
    schedule.bounds.expiry_error_ms = Some(EXPIRY_ERROR_MS);
    if random.below(2) == 0 {
        schedule.machines.iter_mut().for_each(|it| (it.offset_ms, it.drift_ppm) = (0, 0));
        schedule.bounds.register_early_ms = Some(REGISTER_EARLY_MS);
    }
}

fn draw_extras(run: &mut Run) {
    let mut random = run.random("extras");
    // The first revocation needs all members, so one comes before the faults.
    let times_ms = [0].into_iter().chain((0..8).map(|_| random.below(run.length_ms)));
    let has_register = run.schedule.tables.iter().any(|it| it.policy == ConflictPolicy::Register);
    let needs_items =
        run.has(Feature::Indexes) || (run.has(Feature::Transactions) && !has_register);
    run.schedule.extras = Extras {
        revocations_ms: times_ms.filter(|_| run.has(Feature::Revocations)).collect(),
        step_us: run.has(Feature::TimedSteps).then(|| pick(&[200, 2_000, 8_000], &mut random)),
        counter_ttl_ms: run.has(Feature::ExpiringCounters).then_some(COUNTER_TTL_MS),
        items: (run.has(Feature::Items) || needs_items).then(|| draw_items(run)),
        has_simultaneous_changes: run.has(Feature::SimultaneousChanges),
        tenant_rate: run.has(Feature::Quotas).then(|| 1 + run.random("quota").below(10)),
        ..Extras::default()
    };
    if run.has(Feature::Feeds) || run.has(Feature::Indexes) {
        run.schedule.extras.tracking = Some(draw_tracking(run));
    }
    if run.has(Feature::Transactions) {
        let (length_ms, has_large_values) = (run.length_ms, run.has(Feature::LargeValues));
        let load =
            transactions::Load { length_ms, every_ms: 250 + random.below(350), has_large_values };
        run.schedule.extras.transactions = Some(Transactions::draw(&run.schedule, load));
    }
}

/// Gives a feed to one table, and to each other one in half of the runs. Only the table with a schema gets indexes, because the
/// values of the others have no fields.
fn draw_tracking(run: &Run) -> Tracking {
    let (schedule, mut random) = (&run.schedule, run.random("tracked tables"));
    let mut feeds = Vec::from_iter((0..narrow(schedule.tables.len() as u64)).map(Tracked::Table));
    feeds.extend(schedule.extras.items.as_ref().map(|_| Tracked::Items));
    let certain = if run.has_whole_table() { Tracked::Items } else { pick(&feeds, &mut random) };
    feeds.retain(|table| run.has(Feature::Feeds) && (*table == certain || random.below(2) == 0));
    let has_indexes = run.has(Feature::Indexes);
    let mut tracking =
        Tracking::draw(schedule.seed, &Wanted { length_ms: run.length_ms, feeds, has_indexes });
    if run.has_whole_table() {
        // It has all of them together at least at first.
        for (table, switch) in Vec::from_iter(tracking.switches()) {
            let is_on = matches!(switch, Switch::EnableFeed | Switch::CreateIndex(_));
            if table == Tracked::Items && is_on && !tracking.initial.contains(&(table, switch)) {
                tracking.initial.push((table, switch));
            }
        }
        // The feed fixes the number of lanes, so it comes first.
        tracking.initial.sort_by_key(|(_, switch)| *switch != Switch::EnableFeed);
    }
    tracking
}

/// Draws N and the numbers in each datacenter for a further table. It has the replicas of another table that exists from the start, so
/// the planned changes of members suit it. If several fit, the one with N = 1 is avoided: most losses would leave nothing to judge.
fn draw_replicas(schedule: &Schedule, random: &mut Random) -> (u8, Vec<u8>) {
    let numbers = |at: usize| schedule.datacenters.as_ref().map(|it| it.numbers[at].clone());
    let early = (0..schedule.tables.len()).filter(|at| !schedule.is_late(*at));
    match early.max_by_key(|at| (schedule.tables[*at].replication > 1, random.draw())) {
        Some(at) => (schedule.tables[at].replication, numbers(at).unwrap_or_default()),
        None => (schedule.initial_members().min(3) as u8, Vec::new()),
    }
}

/// Draws a table with a schema.
fn draw_items(run: &Run) -> Items {
    let (schedule, mut random) = (&run.schedule, run.random("table of items"));
    let replicas = draw_replicas(schedule, &mut random);
    let load = Load {
        length_ms: run.length_ms,
        every_ms: 80 + random.below(120),
        has_large_items: run.has(Feature::LargeValues),
    };
    Items::draw(schedule.seed, replicas, load)
}

/// One of some choices.
fn pick<T: Copy>(choices: &[T], random: &mut Random) -> T {
    choices[random.below(choices.len() as u64) as usize]
}
