//! The health of the node: whether its event loop runs, and whether the node serves.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quoit_ring::NodeId;

/// Time without a heartbeat after which the event loop counts as stuck.
pub const HEARTBEAT_AGE_MAX: Duration = Duration::from_secs(10);

/// Whether the node is alive and serves. The event loop writes this; the HTTP server reads it.
#[derive(Debug)]
pub struct NodeHealth {
    started: Instant,
    /// Microseconds from `started` to the last heartbeat; 0 before the first.
    heartbeat: AtomicU64,
    /// The reasons why the node does not serve; empty while it serves.
    unready: Mutex<Vec<String>>,
    replica: Mutex<Option<(NodeId, u32)>>,
    /// Why the node reaches too few members, and whether it has ever reached enough.
    isolation: Mutex<(Option<String>, bool)>,
}

impl NodeHealth {
    /// The health of a starting node: alive, but not ready.
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            started: Instant::now(),
            heartbeat: AtomicU64::new(0),
            unready: Mutex::new(vec!["starting".to_owned()]),
            replica: Mutex::new(None),
            isolation: Mutex::default(),
        })
    }

    /// Notes that the event loop is running. It calls this in every round, at least every few seconds.
    pub fn heartbeat(&self) {
        let age = u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.heartbeat.store(age.max(1), Ordering::Relaxed);
    }

    /// Notes that the node serves.
    pub fn set_ready(&self) {
        self.replace(Vec::new());
    }

    /// Notes that the node does not serve, and why.
    ///
    /// # Panics
    /// If `reasons` is empty.
    pub fn set_unready(&self, reasons: Vec<String>) {
        assert!(!reasons.is_empty(), "a node that does not serve has a reason");
        self.replace(reasons);
    }

    /// Notes the node's id, and the number of its virtual nodes that are being refilled.
    pub fn set_replica(&self, node: NodeId, refilling_vnodes: u32) {
        *self.replica.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((node, refilling_vnodes));
    }

    /// The arguments of the last [`NodeHealth::set_replica`].
    pub fn replica(&self) -> Option<(NodeId, u32)> {
        *self.replica.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes why a ready node reaches too few members; `None` if it reaches enough.
    pub fn set_isolation(&self, reason: Option<String>) {
        let (isolation, had_majority) =
            &mut *self.isolation.lock().unwrap_or_else(PoisonError::into_inner);
        *had_majority |= reason.is_none();
        *isolation = reason;
    }

    /// The argument of the last [`NodeHealth::set_isolation`], and whether any was `None`.
    pub fn isolation(&self) -> (Option<String>, bool) {
        self.isolation.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether the event loop has last noted that the node serves.
    pub fn is_ready(&self) -> bool {
        self.unready.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    /// The reasons why the node does not serve; empty while it serves.
    pub fn unready_reasons(&self) -> Vec<String> {
        let mut reasons = self.unready.lock().unwrap_or_else(PoisonError::into_inner).clone();
        reasons.extend(self.stuck());
        reasons
    }

    /// A message if the event loop is stuck. Before its first heartbeat it never counts as stuck, because a start may
    /// take long.
    pub fn stuck(&self) -> Option<String> {
        let heartbeat = self.heartbeat.load(Ordering::Relaxed);
        if heartbeat == 0 {
            return None;
        }
        let age = self.started.elapsed().saturating_sub(Duration::from_micros(heartbeat));
        (age > HEARTBEAT_AGE_MAX)
            .then(|| format!("the event loop has been silent for {:.1} s", age.as_secs_f64()))
    }

    fn replace(&self, reasons: Vec<String>) {
        *self.unready.lock().unwrap_or_else(PoisonError::into_inner) = reasons;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_event_loop_is_neither_alive_nor_ready() {
        let past = Instant::now().checked_sub(Duration::from_secs(60)).expect("an old clock");
        let health = NodeHealth {
            started: past,
            heartbeat: AtomicU64::new(0),
            unready: Mutex::new(Vec::new()),
            replica: Mutex::new(None),
            isolation: Mutex::default(),
        };
        // No heartbeat yet: the node is starting.
        assert_eq!(health.stuck(), None);
        health.heartbeat.store(1_000_000, Ordering::Relaxed);
        assert!(health.stuck().is_some_and(|reason| reason.contains("silent for 59")));
        assert_eq!(health.unready_reasons().len(), 1);
        health.heartbeat();
        assert_eq!(health.stuck(), None);
    }
}
