//! Translates a schedule into the layout of the simulated cluster and the configuration of its nodes.

use quoit_core::CoreConfig;
use quoit_core::handshake::{Genesis, PEER_VERSION, PEER_VERSION_MIN};
use quoit_ring::{ClusterId, HybridTime, Member, VnodeCount, WallTime, Zone};
use quoit_simulated_cluster::{
    ClientLayout, Layout, MachineLayout, NetworkLayout, address_of, node_id,
};
use quoit_storage::store::{Durability, StoreOptions};
use quoit_storage::version::BUCKET_MS_BITS;

use crate::plan::{Datacenters, Fault, Schedule};

const CLUSTER: ClusterId = ClusterId(7);

/// Age after which a store may give up a damaged value that no other replica has. By then all
/// operations and rebuilds that could still bring the value have ended.
pub(super) const FORGET_AFTER_MS: u64 = 20_000;

/// End of the digests' time bucket in which every world begins, in correct wall clock time. The
/// world begins shortly before it, because floors rise only to the ends of buckets, and a bucket
/// lasts 17 minutes.
const BUCKET_END_MS: u64 = 1_621_247 << BUCKET_MS_BITS;

/// The end of the last bucket that had ended `before_ms` before now; `None` if no bucket has ended
/// in this world by then. The first bucket ends `bucket_ends_ms` after the start of the world.
pub(super) fn last_bucket_end(
    now_ms: u64,
    bucket_ends_ms: u64,
    before_ms: u64,
) -> Option<HybridTime> {
    let since_ms = now_ms.checked_sub(bucket_ends_ms + before_ms)?;
    let end_ms = BUCKET_END_MS + (since_ms >> BUCKET_MS_BITS << BUCKET_MS_BITS);
    Some(HybridTime::at(WallTime(end_ms)))
}

/// The cluster in which a schedule is played.
pub(crate) fn layout(schedule: &Schedule) -> Layout {
    let clients = 0..schedule.clients.max(1) as usize;
    Layout {
        cluster: CLUSTER,
        born: WallTime(BUCKET_END_MS - schedule.bucket_ends_ms),
        machines: (0..schedule.machines.len()).map(|at| machine(at, schedule)).collect(),
        network: NetworkLayout {
            delay_us_min: schedule.network.delay_us_min,
            delay_us_mean: schedule.network.delay_us_mean,
            distance_us: schedule.datacenters.as_ref().map_or(0, |it| it.distance_us),
            loss_ppm: schedule.network.loss_ppm,
            bytes_per_second: schedule.network.bytes_per_second,
            keeps_merges: schedule.faults.iter().any(|it| matches!(it.fault, Fault::Echo { .. })),
        },
        clients: clients.map(|number| client(number, schedule)).collect(),
    }
}

/// The machine with this index in the schedule.
pub(super) fn machine(at: usize, schedule: &Schedule) -> MachineLayout {
    let (plan, rarities) = (&schedule.machines[at], &schedule.rarities);
    let is_periodic = schedule.periodic_ms > 0;
    MachineLayout {
        datacenter: schedule.datacenters.as_ref().map_or(0, |it| it.of(at)),
        offset_ms: plan.offset_ms,
        drift_ppm: plan.drift_ppm,
        sync_us: plan.sync_us,
        read_us: plan.read_us,
        reported_step_us: schedule.extras.step_us,
        store: StoreOptions {
            vnodes: vnodes(schedule),
            segment_bytes: rarities.segment_bytes,
            memory_bytes_max: rarities.memory_bytes_max,
            // Low enough that some sibling sets must be read from the tables.
            heads_bytes_max: rarities.memory_bytes_max / 4,
            siblings_max: usize::from(rarities.siblings_max),
            forget_after_ms: FORGET_AFTER_MS,
            durability: if is_periodic { Durability::Periodic } else { Durability::Group },
            // The tables of a run are small. They are separate on two of three machines, at once or after some writes.
            separate_bytes_min: [1, 600, StoreOptions::default().separate_bytes_min][at % 3],
            ..StoreOptions::default()
        },
        notes_runs: is_periodic,
        sync_interval_us: is_periodic.then_some(schedule.periodic_ms * 1_000),
        // Until the faults end.
        waits_for_flushes: false,
        batch_requests_max: rarities.batch_requests_max as usize,
        peer_version: if rarities.has_previous_release && at == 0 {
            PEER_VERSION_MIN
        } else {
            PEER_VERSION
        },
    }
}

fn client(number: usize, schedule: &Schedule) -> ClientLayout {
    let datacenters = schedule.datacenters.as_ref();
    let named = datacenters.and_then(|it| it.named_by_client(number, schedule.clients as usize));
    ClientLayout {
        datacenter: datacenters.map_or(0, |it| it.of_client(number)),
        zone: named.map(|own| Zone { datacenter: Datacenters::name(own), rack: String::new() }),
    }
}

/// What the configuration of the initial members says about the cluster.
pub(super) fn genesis(schedule: &Schedule) -> Genesis {
    let initial = schedule.initial_members();
    Genesis {
        cluster: CLUSTER,
        vnodes: vnodes(schedule),
        replication: u8::try_from(initial.min(3)).expect("small"),
        members: (0..initial).map(|at| member(at, schedule)).collect(),
    }
}

/// The member that runs on the machine with this index.
pub(super) fn member(at: usize, schedule: &Schedule) -> Member {
    let datacenter = match &schedule.datacenters {
        Some(datacenters) => Datacenters::name(datacenters.of(at)),
        None => "d".to_owned(),
    };
    let rack = format!("r{}", at % schedule.zones as usize);
    let zone = Zone { datacenter, rack };
    Member { id: node_id(at), address: address_of(at), zone, capacity: 1 }
}

fn vnodes(schedule: &Schedule) -> VnodeCount {
    VnodeCount::new(schedule.vnodes).expect("a power of two")
}

/// Sets the limits of the schedule in the configuration of a node.
pub(super) fn configure(config: &mut CoreConfig, schedule: &Schedule) {
    let rarities = &schedule.rarities;
    config.begins_upgraded = rarities.begins_upgraded;
    config.operations_max = rarities.operations_max as usize;
    config.unacknowledged_writes_max = config.operations_max;
    config.storage_requests_max = rarities.storage_requests_max as usize;
    config.read_patience_ms = rarities.read_patience_ms;
    config.slice_bytes = rarities.memory_bytes_max as usize / 16;
    config.lease_ms = rarities.lease_ms;
    if schedule.seed.is_multiple_of(3) {
        // Most values of runs are too small to be abridged otherwise.
        config.abridged_bytes_min = 0;
    }
    config.repair_interval_ms = rarities.repair_interval_ms;
    // Runs are too short for the real interval between datacenters.
    config.datacenter_interval_ms = rarities.repair_interval_ms;
    config.settle_behind_ms = rarities.settle_behind_ms;
    config.write_ids_max = rarities.write_ids_max as usize;
    config.limits.siblings_max = rarities.siblings_max;
    config.scrub_period_ms = rarities.scrub_period_ms;
    config.hint_bytes_max = rarities.hint_bytes_max;
    config.hint_age_ms_max = rarities.hint_age_ms_max;
    config.message_bytes_max = rarities.message_bytes_max as usize;
    if schedule.membership.is_planned() {
        config.leftover_ms = schedule.membership.leftover_ms;
    }
}
