//! When a written value expires, and the clock that decides it.
//!
//! This is the corrected clock, on which the nodes agree even if one wall clock is wrong. Hybrid time would not do by
//! itself, because it follows the fastest clock. It is used only as long as it is near the corrected clock, and only as
//! far as a wall clock explains its lead: restarts and reserved keys put it ahead while all clocks are right.

pub(crate) mod rules;

use quoit_protocol::index::IndexPage;
use quoit_protocol::{ClientResponse, Expiry, Failure, FailureCode, Sibling, Write};
use quoit_ring::{ConflictPolicy, HybridTime, TableId, TableOptions, WallTime};

use crate::cluster::Cluster;
use crate::messages::operation::not_done;
use crate::turn::Turn;

/// Maximum time in milliseconds by which the expiry clock follows hybrid time ahead of the corrected clock.
/// Sessions carry hybrid time from node to node. So a value that has expired on one node is not live again on the
/// next one, whose clock may be a little behind.
const AHEAD_MS_MAX: u64 = 250;

/// When the value of a write expires, after the table's default was taken into account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueExpiry {
    Never,
    /// Counts from the time at which the coordinator draws the dot.
    AfterMs(u64),
    At(HybridTime),
}

impl ValueExpiry {
    /// The expiry that a write states, or that of its table. A deletion never expires.
    ///
    /// # Errors
    /// The failure for the client. Nothing was written.
    pub(crate) fn of(write: &Write, options: &TableOptions) -> Result<Self, Failure> {
        let expiry = Self::of_stated(write.stated_expiry(), options)?;
        Ok(if write.value.is_some() { expiry } else { Self::Never })
    }

    /// The same for a change, which states its expiry in another way.
    pub(crate) fn of_stated(stated: Expiry, options: &TableOptions) -> Result<Self, Failure> {
        let invalid = |message: &str| Err(not_done(FailureCode::Invalid, message));
        match stated {
            Expiry::Never => Ok(Self::Never),
            Expiry::TableDefault => Ok(options.ttl_ms.map_or(Self::Never, Self::AfterMs)),
            Expiry::AfterMs(0) => {
                invalid("a time to live must be at least 1 ms: delete the key, or leave it out")
            }
            Expiry::AfterMs(ttl_ms) => Ok(Self::AfterMs(ttl_ms)),
            Expiry::AtMs(at_ms) => {
                let time = HybridTime::at(WallTime(at_ms));
                // A later time than hybrid time can express would become the greatest one.
                if time.wall() != WallTime(at_ms) {
                    return invalid(
                        "a value can expire in the year 10889 at the latest, 2^48 - 1 ms after 1970: \
                         name an earlier time, or let the value never expire",
                    );
                }
                Ok(Self::At(time))
            }
        }
    }
}

/// The reading of the corrected clock. No floor may be later, because values up to the floor may be
/// garbage-collected.
pub(crate) fn corrected_time(turn: &Turn<'_>) -> HybridTime {
    HybridTime::at(turn.cluster.clocks.corrected.read(turn.instant().0 / 1_000))
}

/// The time at which what a read returns is judged to be live or expired.
pub(crate) fn judging_time(policy: ConflictPolicy, turn: &Turn<'_>) -> HybridTime {
    match policy {
        // A round deletes an expired value, so no node with a slower clock can return it.
        ConflictPolicy::Register => corrected_time(turn),
        ConflictPolicy::Latest | ConflictPolicy::Siblings => expiry_time(turn),
    }
}

/// The time by which the values of a table have expired for a reader that begins now; `None` while only a round can tell.
pub(crate) fn expired_at(
    table: TableId,
    policy: ConflictPolicy,
    turn: &Turn<'_>,
) -> Option<HybridTime> {
    rules::doubting_schema(table, turn.cluster).is_none().then(|| judging_time(policy, turn))
}

/// The time that decides whether a value has expired, and from which a new time to live counts: hybrid time,
/// as far as a wall clock explains it, and limited to [`AHEAD_MS_MAX`] after the corrected clock.
pub(crate) fn expiry_time(turn: &Turn<'_>) -> HybridTime {
    let corrected = corrected_time(turn);
    // Restarts and reserved keys put hybrid time ahead by about a lease. A far greater lead comes from a wrong clock,
    // which may have jumped between two pings, and by which its node has judged.
    let is_of_wrong_clock = turn.time() > corrected.plus_ms(2 * turn.cluster.config.lease_ms);
    let time = match is_of_wrong_clock {
        true => turn.time(),
        false => turn.time().min(turn.cluster.clocks.fastest(turn.now)),
    };
    time.clamp(corrected, corrected.plus_ms(AHEAD_MS_MAX))
}

/// The time to store with a value that is written now; `None` if the value never expires.
pub(crate) fn expires(expiry: ValueExpiry, turn: &Turn<'_>) -> Option<HybridTime> {
    match expiry {
        ValueExpiry::Never => None,
        // Hybrid time may be ahead of the clock by which readers judge expiry.
        ValueExpiry::AfterMs(ttl_ms) => Some(expiry_time(turn).plus_ms(ttl_ms)),
        ValueExpiry::At(time) => Some(time),
    }
}

/// The failure that replaces an answer with values that can expire, while this node's clock is wrong. Leaving
/// these values out instead would make the answer look complete.
pub(crate) fn expiry_problem(response: &ClientResponse, cluster: &Cluster) -> Option<Failure> {
    let problem = cluster.clocks.problem.as_ref()?;
    let expires = |siblings: &[Sibling]| siblings.iter().any(|it| it.expires.is_some());
    let is_judged = match response {
        ClientResponse::Got(got) => expires(&got.siblings),
        ClientResponse::Page(page) | ClientResponse::IndexPage(IndexPage { page, .. }) => {
            page.items.iter().any(|item| expires(&item.siblings))
        }
        _ => false,
    };
    is_judged.then(|| not_done(FailureCode::NotServing, problem.clone()))
}
