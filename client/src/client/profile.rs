//! [`Profile`]: settings of requests.

use std::time::Duration;

use quoit_protocol::{Expiry, TraceId};
use quoit_ring::Level;
use quoit_session::{Retry, Throttling};

use crate::Session;
use crate::client::microseconds;
use crate::tables::quota::Admission;

/// Default timeout of requests.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Settings of requests: levels, timeout, retries and others. A setting that is left open is taken from the first
/// of these that has it: the table's handle ([`Table::with_profile`](crate::Table::with_profile)), the client
/// ([`ClientBuilder::profile`](crate::ClientBuilder::profile)), the table's options, the defaults.
///
/// ```
/// use std::time::Duration;
/// use quoit_client::{Level, Profile, RetryPolicy};
///
/// // For a web page that must load quickly, and may be slightly outdated.
/// let fast = Profile::new()
///     .read_level(Level::One)
///     .timeout(Duration::from_millis(200))
///     .retry(RetryPolicy::new().hedge_after(Duration::from_millis(20)));
/// // For payments.
/// let safe = Profile::new().write_level(Level::All).retry(RetryPolicy::never());
/// assert_ne!(fast, safe);
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Profile {
    pub(crate) read_level: Option<Level>,
    pub(crate) write_level: Option<Level>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) expiry: Option<Expiry>,
    pub(crate) idempotent: Option<bool>,
    pub(crate) retry: Option<RetryPolicy>,
    pub(crate) session: Option<Session>,
    pub(crate) trace: Option<TraceId>,
    pub(crate) other_datacenters: Option<bool>,
    pub(crate) throttling: Option<Throttling>,
    pub(crate) admission: Option<Admission>,
    pub(crate) gate: Option<super::gate::SharedGate>,
}

impl Profile {
    /// Creates a profile that leaves all settings open.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the level of reads.
    pub fn read_level(mut self, level: Level) -> Self {
        self.read_level = Some(level);
        self
    }

    /// Sets the level of writes.
    pub fn write_level(mut self, level: Level) -> Self {
        self.write_level = Some(level);
        self
    }

    /// Sets the timeout: each request completes within this time (default: 5 s).
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets the time to live of written values (whole milliseconds, at least 1).
    pub fn ttl(self, ttl: Duration) -> Self {
        self.expiry(Expiry::AfterMs(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)))
    }

    /// Sets when written values expire. This replaces a time to live that was set before, and the other way round.
    pub fn expiry(mut self, expiry: Expiry) -> Self {
        self.expiry = Some(expiry);
        self
    }

    /// Whether a write may be done twice (default: `false`). If so, it is sent again when its outcome is unknown.
    /// Its first coordinator recognises the repetition by a write id.
    ///
    /// In a `register` table, an idempotent write is done once, because all nodes recognise the repetition. It takes
    /// one more round between the nodes there.
    pub fn idempotent(mut self, idempotent: bool) -> Self {
        self.idempotent = Some(idempotent);
        self
    }

    /// Sets how often and how soon requests are sent again.
    pub fn retry(mut self, retry: RetryPolicy) -> Self {
        self.retry = Some(retry);
        self
    }

    /// Whether requests at local levels may go to another datacenter if none of the client's own nodes can be reached
    /// (default: `false`). The level then counts the replicas there, so reads may miss recent writes.
    ///
    /// The time for all attempts together stays the same. Requests at other levels may always go to other datacenters.
    ///
    /// ```
    /// use quoit_client::{Level, Profile};
    ///
    /// // An old price is better than none.
    /// let prices = Profile::new().read_level(Level::LocalOne).other_datacenters(true);
    /// ```
    pub fn other_datacenters(mut self, may_leave: bool) -> Self {
        self.other_datacenters = Some(may_leave);
        self
    }

    /// Makes requests part of a [`Session`]: reads include what the session has read and written before.
    pub fn session(mut self, session: Session) -> Self {
        self.session = Some(session);
        self
    }

    /// Traces requests: the nodes report where the time went ([`Service::stages`](crate::Service::stages)), and
    /// name the trace in their logs. For single requests, because a trace costs an additional message from each
    /// node.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// use quoit_client::{Profile, new_trace_id};
    ///
    /// let traced = carts.with_profile(&Profile::new().trace(new_trace_id()));
    /// let stages = traced.get("alice").await?.service.stages;
    /// for stage in &stages {
    ///     println!("{} {} {} us", stage.node, stage.kind.name(), stage.took_us);
    /// }
    /// assert!(!stages.is_empty());
    /// # Ok(()) });
    /// ```
    pub fn trace(mut self, id: TraceId) -> Self {
        self.trace = Some(id);
        self
    }

    /// Fills the open settings of this profile with those of `wider`.
    ///
    /// ```
    /// use quoit_client::{Level, Profile};
    ///
    /// let wide = Profile::new().read_level(Level::One).write_level(Level::One);
    /// let narrow = Profile::new().write_level(Level::All);
    /// assert_eq!(narrow.or(&wide), Profile::new().read_level(Level::One).write_level(Level::All));
    /// ```
    pub fn or(self, wider: &Self) -> Self {
        Self {
            read_level: self.read_level.or(wider.read_level),
            write_level: self.write_level.or(wider.write_level),
            timeout: self.timeout.or(wider.timeout),
            expiry: self.expiry.or(wider.expiry),
            idempotent: self.idempotent.or(wider.idempotent),
            retry: self.retry.or(wider.retry),
            session: self.session.or_else(|| wider.session.clone()),
            trace: self.trace.or(wider.trace),
            other_datacenters: self.other_datacenters.or(wider.other_datacenters),
            throttling: self.throttling.or(wider.throttling),
            admission: self.admission.or_else(|| wider.admission.clone()),
            gate: self.gate.or_else(|| wider.gate.clone()),
        }
    }

    pub(crate) fn timeout_or_default(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT)
    }
}

/// How often and how soon a request is sent again. In any case, a write is sent again only if it is marked
/// idempotent, or is certainly not done. Conditional writes and additions in `register` tables count as idempotent,
/// because nodes recognise them. So does a plain write there, once its outcome is in doubt.
///
/// ```
/// use quoit_client::{Profile, RetryPolicy};
/// use std::time::Duration;
///
/// let eager = RetryPolicy::new().attempts_max(10).hedge_after(Duration::from_millis(20));
/// assert_ne!(Profile::new().retry(eager), Profile::new().retry(RetryPolicy::never()));
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetryPolicy {
    attempts_max: Option<u32>,
    hedge_after: Option<Duration>,
}

impl RetryPolicy {
    /// Creates the default policy:
    ///
    /// - Up to 6 attempts, with growing pauses; up to 64 for an idempotent write.
    /// - A second node is asked if the first has not answered within a third of the timeout, or within one second.
    ///   A change in a `register` table and the creation of a table go to another node after half of the timeout, but
    ///   not before one second.
    /// - If the nodes are overloaded, the request waits for up to a tenth of the timeout; an idempotent write or a
    ///   transaction waits for half of it.
    /// - A request leaves a node that was killed or paused within 300 ms. A write that cannot be repeated ends as
    ///   unknown within a second.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a policy that sends each request only once.
    pub fn never() -> Self {
        Self::new().attempts_max(1)
    }

    /// Sets the maximum number of attempts, including the first (at least 1).
    pub fn attempts_max(mut self, count: u32) -> Self {
        self.attempts_max = Some(count.max(1));
        self
    }

    /// Sets the time after which another coordinator is asked as well. This helps only if the coordinator itself is
    /// slow, because coordinators do the same with slow replicas, and sooner. An idempotent write may then be done
    /// by both coordinators, and appear twice in a `siblings` table.
    pub fn hedge_after(mut self, after: Duration) -> Self {
        self.hedge_after = Some(after);
        self
    }
}

impl From<RetryPolicy> for Retry {
    fn from(policy: RetryPolicy) -> Self {
        Self {
            attempts_max: policy.attempts_max,
            hedge_after_us: policy.hedge_after.map(microseconds),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_a_profile_lacks_come_from_the_wider_one() {
        let wide = Profile::new().read_level(Level::One).timeout(Duration::from_secs(1));
        let narrow = Profile::new().read_level(Level::All).idempotent(true);
        let both = narrow.or(&wide);
        assert_eq!(both.read_level, Some(Level::All));
        assert_eq!(both.write_level, None);
        assert_eq!(both.timeout_or_default(), Duration::from_secs(1));
        assert_eq!(both.idempotent, Some(true));
        assert_eq!(Profile::new().timeout_or_default(), TIMEOUT);
        let expiring = Profile::new().ttl(Duration::from_secs(1));
        assert_eq!(expiring.expiry, Some(Expiry::AfterMs(1_000)));
        assert_eq!(Profile::new().expiry(Expiry::Never).or(&expiring).expiry, Some(Expiry::Never));
    }
}
