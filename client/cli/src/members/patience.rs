//! The waits of commands that are started together with the nodes: `quoit init` and `quoit resize`.

use std::time::{Duration, Instant};

use quoit_client::runtime::Backoff;
use quoit_client::{Client, ConnectError};

use crate::arguments::ConnectionOptions;
use crate::failure::{CommandError, one_line};
use crate::output::note;

/// The pauses between the attempts.
const PAUSES: Backoff = Backoff::new(100, 1_000);
/// Time for which a command waits without saying why. Most waits are shorter.
const QUIET_FOR: Duration = Duration::from_secs(2);

/// Waits until `--timeout-ms` has passed, or else for ever, and says what for.
pub(super) struct Patience {
    began: Instant,
    limit: Option<Duration>,
    /// The last reason that was shown, and when.
    shown: (String, Instant),
    has_changed: bool,
    pauses: Backoff,
}

impl Patience {
    pub(super) fn new(options: &ConnectionOptions) -> Self {
        let began = Instant::now();
        Self {
            began,
            limit: options.timeout(),
            shown: (String::new(), began),
            has_changed: false,
            pauses: PAUSES,
        }
    }

    /// Notes that the command may have changed something, so that giving up does not mean "not done" any more.
    pub(super) fn on_change(&mut self) {
        self.has_changed = true;
    }

    /// Pauses before the next attempt, or fails if the time is over.
    pub(super) async fn wait(&mut self, reason: &str) -> Result<(), CommandError> {
        if self.limit.is_some_and(|limit| self.began.elapsed() >= limit) {
            let text = format!("--timeout-ms has passed: {reason}; the command can be repeated");
            return Err(if self.has_changed {
                CommandError::Unknown(text)
            } else {
                CommandError::NotDone(text)
            });
        }
        if self.shown.0 != reason && self.shown.1.elapsed() >= QUIET_FOR {
            note(&format!("waiting: {reason}"));
            self.shown = (reason.to_owned(), Instant::now());
        }
        tokio::time::sleep(self.pauses.pause()).await;
        Ok(())
    }

    /// Connects to the cluster, however many attempts that takes.
    pub(super) async fn connect(
        &mut self,
        options: &ConnectionOptions,
    ) -> Result<Client, CommandError> {
        loop {
            if let Some(client) = self.try_connect(options).await? {
                return Ok(client);
            }
        }
    }

    /// Makes one attempt to connect. Pauses and returns `None` if another attempt may succeed.
    pub(super) async fn try_connect(
        &mut self,
        options: &ConnectionOptions,
    ) -> Result<Option<Client>, CommandError> {
        match options.builder()?.connect().await {
            Err(error @ ConnectError::Unreachable(_)) if !error.is_refusal() => {
                self.wait(&one_line(&error)).await.map(|()| None)
            }
            connected => connected.map(Some).map_err(|error| options.explained(error)),
        }
    }
}
