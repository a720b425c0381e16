//! All pools of a gateway, and their sizes.

use std::sync::Arc;

use crate::GatewaySettings;
use crate::pool::Pool;

/// Maximum number of lanes that are read at a time. A node takes no more from one connection.
const LANES_MAX: usize = 4_096;
/// A bucket gets half of these places.
const THROTTLED_PLACES: usize = 128;
/// The memory by which pools are sized in a node without a limit.
const MEMORY_BYTES_DEFAULT: u64 = 2 << 30;
/// Minimum size of a pool of memory. The share of one tenant must have room for the largest request.
const BYTES_MIN: u64 = 64 << 20;

#[derive(Debug)]
pub(crate) struct Pools {
    /// Connections with an open request.
    pub(crate) connections: Arc<Pool>,
    /// Requests to the cluster.
    pub(crate) operations: Arc<Pool>,
    /// The same for tables with a limited rate, which may only wait for their turn.
    pub(crate) throttled: Arc<Pool>,
    /// The same for the reads of feeds, which mostly wait for events.
    pub(crate) lanes: Arc<Pool>,
    /// Requests that gather about a MiB from several operations.
    pub(crate) pages: Arc<Pool>,
    pub(crate) watches: Arc<Pool>,
    pub(crate) bodies: Arc<Pool>,
    /// Bodies whose signatures are not verified yet. Anybody who knows a client's name can send them.
    pub(crate) unverified: Arc<Pool>,
    /// Answers that their clients have not read.
    pub(crate) answers: Arc<Pool>,
    /// The same for the texts of large events.
    pub(crate) events: Arc<Pool>,
    pub(crate) transfers: Arc<Pool>,
    /// These never wait behind large ones.
    pub(crate) small_transfers: Arc<Pool>,
    /// Places for the transfers of buckets with a limited rate. The more transfers share a rate, the longer each is silent.
    pub(crate) throttled_transfers: Arc<Pool>,
}

impl Pools {
    pub(crate) fn new(settings: &GatewaySettings) -> Self {
        let memory = settings.memory_bytes.unwrap_or(MEMORY_BYTES_DEFAULT);
        let part =
            |divisor: u64| usize::try_from((memory / divisor).max(BYTES_MIN)).unwrap_or(usize::MAX);
        Self {
            connections: Pool::new("connections", settings.connections_max),
            operations: Pool::new("operations", settings.in_flight_max),
            throttled: Pool::new("throttled operations", settings.in_flight_max),
            lanes: Pool::new("reads of feeds", LANES_MAX),
            pages: Pool::new("pages", settings.in_flight_max),
            // A watch keeps its connection, and the other requests of its client must still find one.
            watches: Pool::new("watches", LANES_MAX.min(settings.connections_max * 3 / 4)),
            bodies: Pool::new("request bodies", part(16)),
            unverified: Pool::new("unverified bodies", part(32)),
            answers: Pool::new("unread answers", part(16)),
            events: Pool::new("unread events", part(16)),
            transfers: Pool::new("transfers", part(5)),
            small_transfers: Pool::new("small transfers", part(10)),
            throttled_transfers: Pool::new("throttled transfers", THROTTLED_PLACES),
        }
    }
}
