//! Gives each shard of a node a thread, a port and storage threads.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quoit_certificates::material::TlsMaterial;
use quoit_core::NodeCore;
use quoit_quic::Distance;
use quoit_ring::{ClusterRecord, ShardCount, ShardId};
use quoit_server::clock::Clock;
use quoit_server::metrics::Metrics;
use quoit_server::storage_worker::{self, Answers, StorageWorker, cores};
use quoit_server::transport::{InboundQueue, Transport, TransportError};
use tokio::runtime::{Builder, Handle};
use tokio::sync::mpsc::UnboundedReceiver;

use super::ServeError;
use super::data::ShardData;
use super::parts::{CORES_PER_SHARD, bind_transport, core_config, distance};
use super::place::Place;
use crate::config::Config;
use crate::identity::Identity;

/// The port of a shard, and the thread that serves it.
pub(super) struct Port {
    pub(super) thread: Handle,
    pub(super) transport: Transport,
    pub(super) inbound: InboundQueue,
    pub(super) distance: Option<Arc<Distance>>,
}

/// The core of a shard, and its storage threads.
pub(super) struct Worker {
    pub(super) core: NodeCore,
    pub(super) storage: StorageWorker,
    pub(super) answers: UnboundedReceiver<Answers>,
}

impl Port {
    /// Opens a shard's port on the thread of a runtime.
    pub(super) fn open(
        config: &Config,
        place: (SocketAddr, ShardId),
        tls: &TlsMaterial,
        thread: Handle,
    ) -> Result<Self, TransportError> {
        let distance = distance(config);
        let bound = {
            let _within = thread.enter();
            bind_transport(config, place, tls.clone(), distance.clone())
        };
        bound.map(|(transport, inbound)| Self { thread, transport, inbound, distance })
    }

    /// The ports of all shards, given that of the first one. If there are more shards than cores, they share threads. No shard
    /// takes a port that is `reserved`.
    pub(super) fn open_further(
        self,
        config: &Config,
        (listen, count): (SocketAddr, ShardCount),
        tls: &TlsMaterial,
        reserved: &[u16],
    ) -> Result<Vec<Self>, ServeError> {
        let (mut ports, cores) = (vec![self], cores());
        for shard in count.first().siblings() {
            let thread = match shard.index() < cores {
                true => start_thread(shard).map_err(ServeError::System)?,
                false => ports[shard.index() % cores].thread.clone(),
            };
            let open = |port| {
                let place = (SocketAddr::new(listen.ip(), port), shard);
                Self::open(config, place, tls, thread.clone())
            };
            // A split cannot be undone, so a port that is taken must not keep the node from starting.
            let port = port_of(shard, listen, config.node.shard_port);
            let opened = match reserved.contains(&port) {
                true => Err(TransportError::AddressInUse { address: (listen.ip(), port).into() }),
                false => open(port),
            };
            ports.push(match opened {
                Err(TransportError::AddressInUse { address }) => {
                    tracing::warn!(%shard, %address, "the port of a shard is in use, so it takes any free one: set [node] shard_port");
                    open(0)?
                }
                opened => opened?,
            });
        }
        Ok(ports)
    }
}

/// The ports of the members on this host. They are free while these members are stopped, as in a split.
pub(super) fn ports_of_members(
    config: &Config,
    record: Option<&ClusterRecord>,
    place: Place,
) -> Vec<u16> {
    let members = record.map_or(&config.cluster.members, |record| &record.members);
    let here = members.iter().filter(|member| member.address.ip() == place.advertise.ip());
    here.map(|member| member.address.port()).collect()
}

/// The port of a shard after the first one; 0 for any free one. On loopback, the following ports usually belong to other nodes.
pub(super) fn port_of(shard: ShardId, listen: SocketAddr, configured: Option<u16>) -> u16 {
    let following = listen.port().checked_add(1).filter(|_| !listen.ip().is_loopback());
    let offset = u16::try_from(shard.index() - 1).expect("there are 64 shards at most");
    configured.or(following).and_then(|second| second.checked_add(offset)).unwrap_or(0)
}

/// Starts a thread for an event loop and its network. It ends with the process.
fn start_thread(shard: ShardId) -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let thread = std::thread::Builder::new().name(format!("quoit-shard-{shard}"));
    thread.spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(handle)
}

impl Worker {
    pub(super) fn start(
        config: &Config,
        identity: &Identity,
        ShardData { shard, opened, tables, recovered }: ShardData,
        (clock, metrics): (&Clock, &Arc<Metrics>),
    ) -> io::Result<Self> {
        let settings = core_config(config, identity, recovered.record.record.as_ref());
        let core = NodeCore::new(settings.for_shard(shard), recovered, clock.now());
        let (shards, memory) = (shard.count(), config.limits.memory);
        // Threads that stay awake would take the cores of other shards.
        let has_idle_cores = shard.is_whole() || CORES_PER_SHARD * shards.get() < cores();
        let (storage, answers) = StorageWorker::start(storage_worker::Parts {
            shards,
            writer: opened.writer,
            reader: opened.reader,
            maintainer: opened.maintainer,
            tables,
            durability: config.storage.durability,
            periodic_interval: Duration::from_millis(config.storage.periodic_interval_ms.max(1)),
            poll_us: if has_idle_cores { config.storage.poll_us } else { 0 },
            waiting_bytes_max: memory.waiting_writes.div_ceil(shards.get()),
            scan_bytes_max: memory.compaction,
            metrics: metrics.clone(),
            clock: clock.clone(),
        })?;
        Ok(Self { core, storage, answers })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_take_the_following_ports_except_on_loopback() {
        let ports = |listen: &str, configured| {
            let shards = ShardCount::at_most(4).first().siblings();
            let listen = listen.parse().expect("an address");
            shards.map(|shard| port_of(shard, listen, configured)).collect::<Vec<_>>()
        };
        assert_eq!(ports("192.0.2.1:7101", None), [7102, 7103, 7104]);
        assert_eq!(ports("0.0.0.0:65534", None), [65535, 0, 0]);
        assert_eq!(ports("127.0.0.1:7101", None), [0, 0, 0]);
        assert_eq!(ports("127.0.0.1:7101", Some(9000)), [9000, 9001, 9002]);
    }
}
