//! What operators see of a node: counters, conspicuous keys, load and traces.
//!
//! Every part of the core may report here, because no decision reads these figures. A measurement that steers a
//! decision, such as the delay of hedged reads, belongs to [`crate::shard`].

pub(crate) mod counters;
pub(crate) mod delays;
pub(crate) mod hot_keys;
pub(crate) mod large_sets;
pub(crate) mod load;
pub(crate) mod partitions;
mod peaks;
pub(crate) mod refills;
pub(crate) mod slow_keys;
pub(crate) mod stalls;
pub(crate) mod trace;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use quoit_ring::NodeId;
use quoit_storage::layout::StoredKey;

use self::counters::Counters;
use self::delays::Delays;
use self::hot_keys::HotKeys;
use self::large_sets::LargeSets;
use self::load::Load;
use self::partitions::DeadRowReads;
use self::refills::RefillMeter;
use self::slow_keys::SlowKeys;
use self::stalls::Stalls;
use self::trace::Traces;
use crate::time::Instant;
use crate::turn::disk_watch::DiskSpace;

/// The figures for status reports, metrics and traces.
pub(crate) struct Observer {
    pub(crate) counters: Counters,
    pub(crate) delays: Delays,
    pub(crate) hot_keys: HotKeys,
    pub(crate) slow_keys: SlowKeys,
    pub(crate) large_sets: LargeSets,
    pub(crate) dead_row_reads: DeadRowReads,
    pub(crate) load: Load,
    pub(crate) refills: RefillMeter,
    pub(crate) stalls: Stalls,
    pub(crate) traces: Traces,
    pub(crate) notices: Notices,
}

/// What the driver has reported for the node's status.
#[derive(Default)]
pub(crate) struct Notices {
    /// The space of the disk, as the driver has measured it last.
    pub(crate) disk_space: Option<DiskSpace>,
    /// The driver's warning that the space of the disk is short.
    pub(crate) space_problem: Option<String>,
    /// The driver's report that damage may have destroyed writes that this node kept for other nodes.
    pub(crate) lost_stand_ins: Option<String>,
    /// See [`crate::NodeCore::set_reload_refusal`].
    pub(crate) reload_refusal: Option<String>,
    /// See [`crate::NodeCore::set_shared_id`].
    pub(crate) shared_ids: BTreeMap<NodeId, Vec<SocketAddr>>,
}

impl Observer {
    pub(crate) fn new(own: NodeId) -> Self {
        Self {
            counters: Counters::default(),
            delays: Delays::default(),
            hot_keys: HotKeys::default(),
            slow_keys: SlowKeys::default(),
            large_sets: LargeSets::default(),
            dead_row_reads: DeadRowReads::default(),
            load: Load::default(),
            refills: RefillMeter::default(),
            stalls: Stalls::default(),
            traces: Traces::new(own),
            notices: Notices::default(),
        }
    }

    /// Counts a client's request for a key.
    pub(crate) fn count_request(&mut self, key: &StoredKey, is_write: bool, now: Instant) {
        self.hot_keys.note(key, is_write, now);
        self.load.note(key.table(), key.token(), is_write);
    }
}
