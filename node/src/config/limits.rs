//! `[limits]`: sizes, requests and connections that a node accepts, and the memory that it uses.

use quoit_core::coordinator::SET_BYTES_MAX;
use quoit_protocol::Limits;
use quoit_server::event_loop::RequestLimits;
use quoit_server::transport::AcceptLimits;
use quoit_storage::layout::KEY_BYTES_MAX;

use super::document::Section;
use super::memory::{self, MemoryBounds};
use super::resources::Resources;

/// Upper limit of `value_bytes_max` and `set_bytes_max`: a frame of the protocol holds little more.
const SET_BYTES_LIMIT: u32 = 16 << 20;
/// Upper limit of `key_bytes_max`: the storage format cannot hold longer keys.
const KEY_BYTES_LIMIT: u32 = KEY_BYTES_MAX as u32;
// A fallback hands over all that it holds of a key in one message. A set that no message has room for would stay there
// for ever.
const _: () = assert!(SET_BYTES_LIMIT + KEY_BYTES_LIMIT < SET_BYTES_MAX as u32);

/// `[limits]`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitSettings {
    /// `key_bytes_max`, `value_bytes_max`, `siblings_max`, `set_bytes_max`: size limits, which clients are told too.
    pub data: Limits,
    /// `memory_mib`: maximum memory of the node, here as one limit for each queue and cache.
    pub memory: MemoryBounds,
    /// `in_flight_max`: maximum number of concurrent client requests.
    pub in_flight_max: usize,
    /// `in_flight_per_client_max`: maximum number of concurrent requests of one client.
    pub in_flight_per_client_max: usize,
    /// `connections_max`, `connections_per_source_max`, `handshakes_max`, `handshakes_per_source_max`,
    /// `handshakes_per_second`: limits on connections and handshakes.
    pub accept: AcceptLimits,
}

impl LimitSettings {
    /// The limits that the event loop passes to the core.
    pub(crate) fn of_requests(&self) -> RequestLimits {
        let Self { data, in_flight_max, in_flight_per_client_max, .. } = *self;
        RequestLimits { data, in_flight_max, in_flight_per_client_max }
    }
}

pub(super) fn read(section: &mut Section<'_>, resources: Resources) -> LimitSettings {
    let default = Limits::default();
    let data = Limits {
        key_bytes_max: section.number("key_bytes_max", 16..=KEY_BYTES_LIMIT, default.key_bytes_max),
        value_bytes_max: section.number(
            "value_bytes_max",
            1..=SET_BYTES_LIMIT,
            default.value_bytes_max,
        ),
        siblings_max: section.number("siblings_max", 1..=1_024, default.siblings_max),
        set_bytes_max: section.number("set_bytes_max", 1..=SET_BYTES_LIMIT, default.set_bytes_max),
    };
    let Limits { set_bytes_max: set, value_bytes_max: value, .. } = data;
    if set < value {
        section.wrong("set_bytes_max", format!("{set} is less than value_bytes_max, {value}"));
    }
    let memory = match section.number("memory_mib", 0..=memory::MIB_MAX, resources.memory_mib()) {
        0 => MemoryBounds::defaults(),
        mib => {
            if mib < memory::MIB_MIN {
                let message = format!("{mib} is too little: at least {}", memory::MIB_MIN);
                section.wrong("memory_mib", message);
            }
            MemoryBounds::within(mib << 20)
        }
    };
    LimitSettings {
        memory,
        data,
        in_flight_max: section.number("in_flight_max", 1..=1_000_000, 512),
        in_flight_per_client_max: section.number("in_flight_per_client_max", 1..=1_000_000, 256),
        accept: AcceptLimits {
            connections_max: section.number("connections_max", 8..=100_000, 1_024),
            connections_per_source_max: section.number(
                "connections_per_source_max",
                1..=100_000,
                512,
            ),
            handshakes_max: section.number("handshakes_max", 8..=100_000, 256),
            handshakes_per_source_max: section.number("handshakes_per_source_max", 1..=100_000, 64),
            handshakes_per_second: section.number("handshakes_per_second", 1..=100_000, 200),
        },
    }
}
