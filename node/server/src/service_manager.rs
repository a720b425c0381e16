//! Notifies the service manager about the node's state (systemd's sd_notify(3)). Without a service manager, the
//! notifications have no effect.
//!
//! The event loop itself feeds the watchdog, once per turn. So systemd restarts a node whose loop is stuck, but not
//! one whose loop is busy, because a busy loop makes turns. Before the node serves, the same call extends the time
//! that systemd allows for the start: a recovery may take long, and the first node of a new cluster waits for others.
//! A loop that is stuck during the start is restarted too.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sd_notify::NotifyState;

use crate::log_target;

/// Time that a node requests for its start, from the moment of the request.
const START_EXTENSION: Duration = Duration::from_secs(60);
/// Time between two such requests.
const EXTEND_EVERY: Duration = Duration::from_secs(5);
/// Number of times that the watchdog is fed within its interval.
const FEEDINGS: u32 = 4;
/// Maximum length of a status, in characters.
const STATUS_LENGTH_MAX: usize = 400;

/// Sends notifications to the service manager. Any thread may call it; nothing waits.
#[derive(Debug)]
pub struct ServiceManager {
    /// Time between two feedings of the watchdog; `None` without a watchdog.
    feed_every: Option<Duration>,
    last: Mutex<Notifications>,
}

/// The last notifications.
#[derive(Debug, Default)]
struct Notifications {
    status: String,
    ready: bool,
    fed: Option<Instant>,
    extended: Option<Instant>,
}

impl ServiceManager {
    /// Connects to the service manager that the environment names, if there is one.
    pub fn new() -> Arc<Self> {
        let feed_every = sd_notify::watchdog_enabled().map(|interval| interval / FEEDINGS);
        Arc::new(Self { feed_every, last: Mutex::default() })
    }

    /// Sends a status, unless it is the same as the last one.
    pub fn status(&self, status: &str) {
        let status = one_line(status);
        let mut last = self.last();
        if last.status != status {
            notify(&[NotifyState::Status(&status)]);
            last.status = status;
        }
    }

    /// Tells that the node is alive: the event loop calls this in each turn, and the start calls it while the node
    /// recovers.
    pub fn alive(&self) {
        let now = Instant::now();
        let due = |last: Option<Instant>, every| last.is_none_or(|last| now - last >= every);
        let mut last = self.last();
        if let Some(every) = self.feed_every
            && due(last.fed, every)
        {
            last.fed = Some(now);
            notify(&[NotifyState::Watchdog]);
        }
        if !last.ready && due(last.extended, EXTEND_EVERY) {
            last.extended = Some(now);
            let microseconds = u32::try_from(START_EXTENSION.as_micros()).unwrap_or(u32::MAX);
            notify(&[NotifyState::ExtendTimeoutUsec(microseconds)]);
        }
    }

    /// Tells that the node serves.
    pub(crate) fn ready(&self) {
        let mut last = self.last();
        last.ready = true;
        "serving".clone_into(&mut last.status);
        notify(&[NotifyState::Ready, NotifyState::Status(&last.status)]);
    }

    /// Tells that a reload begins. A node that does not serve yet sends nothing, because the notification that would
    /// end the reload also means that the node serves.
    pub fn reloading(&self) {
        let mut last = self.last();
        if last.ready
            && let Ok(when) = NotifyState::monotonic_usec_now()
        {
            "reloading".clone_into(&mut last.status);
            notify(&[NotifyState::Reloading, when, NotifyState::Status(&last.status)]);
        }
    }

    /// Tells that the reload has ended, with or without success.
    pub fn reloaded(&self) {
        if self.last().ready {
            self.ready();
        }
    }

    /// Tells that the node is stopping: it finishes the requests in flight, and takes no new ones.
    pub(crate) fn stopping(&self) {
        let mut last = self.last();
        last.ready = true;
        "draining: finishing what is in flight".clone_into(&mut last.status);
        notify(&[NotifyState::Stopping, NotifyState::Status(&last.status)]);
    }

    fn last(&self) -> MutexGuard<'_, Notifications> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Tells the service manager that a reload begins. `quoit serve --check` calls this before the node gets its signal:
/// `systemctl reload` then waits until the node has told that the reload has ended.
pub fn begin_reload() {
    if let Ok(when) = NotifyState::monotonic_usec_now() {
        notify(&[NotifyState::Reloading, when]);
    }
}

/// A status on one line: text after a line end would be another notification.
fn one_line(text: &str) -> String {
    let plain = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    plain.take(STATUS_LENGTH_MAX).collect()
}

/// Sends notifications. If this fails again and again, systemd restarts the node, so the error is only logged for
/// debugging.
fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!(
            target: log_target::SERVICE_MANAGER,
            %error, "the service manager cannot be told"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_cannot_contain_another_notification() {
        assert_eq!(one_line("joining: a\nREADY=1"), "joining: a READY=1");
        assert_eq!(one_line(&"ä".repeat(1_000)).chars().count(), STATUS_LENGTH_MAX);
    }

    #[test]
    fn only_a_node_that_serves_ends_a_reload() {
        let manager = ServiceManager::new();
        manager.status("joining");
        manager.reloading();
        manager.reloaded();
        assert_eq!(manager.last().status, "joining");
        manager.ready();
        manager.reloading();
        assert_eq!(manager.last().status, "reloading");
        manager.reloaded();
        assert_eq!(manager.last().status, "serving");
    }
}
