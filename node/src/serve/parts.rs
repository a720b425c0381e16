//! Translates the configuration into the settings of the core, the transport and gossip.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quoit_certificates::material::TlsMaterial;
use quoit_core::CoreConfig;
use quoit_core::handshake::Genesis;
use quoit_gossip::{Gossip, GossipConfig, Link};
use quoit_quic::Distance;
use quoit_ring::{ClusterRecord, ShardCount, ShardId, VnodeCount};
use quoit_server::storage_worker::cores;
use quoit_server::transport::{self, InboundQueue, Transport, TransportConfig, TransportError};
use tokio::sync::mpsc;

use super::ServeError;
use super::place::Place;
use crate::config::Config;
use crate::identity::Identity;

/// Maximum number of gossip messages that wait in either direction. Further ones are dropped, because gossip repeats
/// itself.
const GOSSIP_QUEUE: usize = 1_024;
/// Maximum number of answered writes whose last acknowledgements the core still waits for. Beyond it, hints are
/// stored for the missing replicas at once.
const UNACKNOWLEDGED_WRITES_MAX: usize = 8_192;
/// How long a former owner keeps its data while the present owners are up, in milliseconds. The nodes begin their parts of
/// a snapshot within 5 s.
const LEFTOVER_MS: u64 = 15_000;
/// With fewer cores, one shard uses the whole host.
const SERVER_CORES_MIN: usize = 8;
/// A shard keeps its event loop and its writer busy.
pub(super) const CORES_PER_SHARD: usize = 2;
/// Each shard has its own threads, memtables and queues, and a split cannot be undone.
const MEMORY_PER_SHARD: u64 = 256 << 20;
/// About what the queues and caches take in a node without a limit on memory, which is the default on small hosts.
const SMALL_HOST_BYTES: u64 = 1 << 30;

/// The distance to other datacenters that the configuration adds for tests.
pub(super) fn distance(config: &Config) -> Option<Arc<Distance>> {
    let distance_ms = config.node.distance_ms;
    if distance_ms == 0 {
        return None;
    }
    tracing::warn!(distance_ms, "this node delays its packets to other datacenters, for tests");
    Some(Distance::new(Duration::from_millis(distance_ms)))
}

/// Opens the port of a shard. Call this within the runtime of the shard's thread.
pub(super) fn bind_transport(
    config: &Config,
    (listen, shard): (SocketAddr, ShardId),
    tls: TlsMaterial,
    distance: Option<Arc<Distance>>,
) -> Result<(Transport, InboundQueue), TransportError> {
    let memory = config.limits.memory;
    // The first port is opened before the number of shards is known, and serves all clients of earlier releases.
    let share = |bytes: usize| if shard.is_first() { bytes } else { bytes / shard.count().get() };
    Transport::bind(TransportConfig {
        listen,
        node: config.node.id,
        shard,
        cluster: config.cluster.id,
        tls,
        limits: transport::Limits {
            accept: config.limits.accept,
            queued_bytes_max: memory.queued,
            queued_bytes_total_max: share(memory.queued_total).max(memory.queued),
            inbound_bytes_max: share(memory.inbound),
            large_bytes_max: share(memory.large),
            ..transport::Limits::default()
        },
        distance,
    })
}

/// The number of shards that a new cluster gets.
pub(super) fn first_shards(config: &Config) -> ShardCount {
    // In `quoit dev`, reads of indexes look for earlier writes in one store.
    if config.dev.is_some() {
        return ShardCount::ONE;
    }
    let cores = if config.is_local() { 1 } else { cores() };
    let fitting = fitting_shards(cores, config.limits.memory.limit);
    // Each disk needs a shard.
    let for_disks = ShardCount::at_most(config.node.directories().len().next_power_of_two());
    fitting.max(for_disks)
}

fn fitting_shards(cores: usize, memory_bytes: Option<u64>) -> ShardCount {
    let for_cores = if cores < SERVER_CORES_MIN { 1 } else { cores / CORES_PER_SHARD };
    let for_memory = (memory_bytes.unwrap_or(SMALL_HOST_BYTES) / MEMORY_PER_SHARD) as usize;
    ShardCount::at_most(for_cores.min(for_memory))
}

/// The settings of the whole node. `record` is the one that it starts with.
pub(super) fn core_config(
    config: &Config,
    identity: &Identity,
    record: Option<&ClusterRecord>,
) -> CoreConfig {
    let defaults = CoreConfig::new(config.node.id, genesis(config, record), random());
    CoreConfig {
        names: config.cluster.names.clone(),
        first_shards: first_shards(config),
        boot_count: identity.boot_count,
        incarnation: identity.incarnation,
        limits: config.limits.data,
        operations_max: config.limits.in_flight_max,
        unacknowledged_writes_max: UNACKNOWLEDGED_WRITES_MAX,
        operations_per_client_max: config.limits.in_flight_per_client_max,
        // These answers may all pass the queue of one peer, beside other messages.
        answers_bytes_max: config.limits.memory.queued / 2,
        clock_offset_ms_max: config.clock.offset_bound_ms,
        repair_interval_ms: config.repair.interval_ms,
        repair_bytes_per_second: config.repair.bytes_per_second,
        repair_busy_bytes_per_second: config.repair.busy_bytes_per_second,
        leftover_beside_owners_ms: LEFTOVER_MS,
        copy_busy_bytes_per_second: defaults.copy_bytes_per_second,
        foreground_wait_ms: config.repair.foreground_wait_ms,
        hint_age_ms_max: config.repair.hint_age_ms,
        hint_bytes_max: config.repair.hint_bytes,
        scrub_period_ms: config.repair.scrub_period_ms,
        datacenter_interval_ms: config.repair.datacenter_interval_ms,
        datacenter_bytes_per_second: config.repair.datacenter_bytes_per_second,
        ..defaults
    }
}

/// What the core knows about the beginning of its cluster. Only `quoit dev` starts without a record, and makes one from this.
fn genesis(config: &Config, record: Option<&ClusterRecord>) -> Genesis {
    let replication = record.and_then(|record| record.owners.first()).map_or(1, Vec::len);
    Genesis {
        cluster: config.cluster.id,
        vnodes: vnodes(record),
        replication: u8::try_from(replication).unwrap_or(u8::MAX),
        members: config.cluster.members.clone(),
    }
}

/// The number of virtual nodes of a node that starts with this record.
pub(super) fn vnodes(record: Option<&ClusterRecord>) -> VnodeCount {
    let of_dev = || VnodeCount::new(crate::dev::VNODES).expect("it is a power of two");
    record.map_or_else(of_dev, |record| record.vnodes)
}

/// A random number that nobody can guess.
pub(crate) fn random() -> u64 {
    getrandom::u64().expect("the system gives random numbers")
}

/// Passes gossip messages from other nodes to the gossip task.
type GossipInlet = mpsc::Sender<(SocketAddr, Bytes)>;

/// Starts gossip, which sends its messages through the connections between nodes.
pub(super) async fn start_gossip(
    config: &Config,
    place: Place,
    transport: &Transport,
    generation: u64,
) -> Result<(Gossip, mpsc::Receiver<quoit_gossip::GossipEvent>, GossipInlet), ServeError> {
    let (outgoing, mut sent) = mpsc::channel::<(SocketAddr, Bytes)>(GOSSIP_QUEUE);
    let (to_gossip, incoming) = mpsc::channel(GOSSIP_QUEUE);
    let mut gossip_config =
        GossipConfig::new(config.cluster.id, config.node.id, generation, place.advertise);
    gossip_config.seeds = config.known_addresses().filter_map(|address| address.as_ip()).collect();
    let (gossip, events) = Gossip::start(gossip_config, Link { outgoing, incoming }).await?;
    let transport = transport.clone();
    tokio::spawn(async move {
        while let Some((to, body)) = sent.recv().await {
            transport.send_gossip(to, &body);
        }
    });
    Ok((gossip, events, to_gossip))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_shards_fit_the_cores_and_the_memory() {
        let hosts = [(4, 65_536), (8, 65_536), (64, 65_536), (64, 1_536), (64, 192)];
        let shards = hosts.map(|(cores, mib)| fitting_shards(cores, Some(mib << 20)).get());
        assert_eq!(shards, [1, 4, 32, 4, 1]);
    }
}
