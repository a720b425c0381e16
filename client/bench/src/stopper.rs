//! Stops a benchmark early. The results until then are still shown.

use tokio::sync::watch;

/// Exit code after Ctrl-C, as shells report it.
const EXIT_INTERRUPTED: i32 = 130;

/// Tells a run to start no more operations. All clones of a stopper stop the same run.
#[derive(Debug, Clone)]
pub(crate) struct Stopper {
    is_stopped: watch::Sender<bool>,
}

impl Stopper {
    pub(crate) fn new() -> Self {
        Self { is_stopped: watch::Sender::new(false) }
    }

    /// Returns a stopper that stops the run at Ctrl-C. A second Ctrl-C ends the program immediately, because
    /// operations in flight may take long.
    pub(crate) fn on_interrupt() -> Self {
        let stopper = Self::new();
        let to_stop = stopper.clone();
        tokio::spawn(async move {
            // If this handler cannot be installed, Ctrl-C ends the program as usual.
            if tokio::signal::ctrl_c().await.is_ok() {
                to_stop.stop();
                if tokio::signal::ctrl_c().await.is_ok() {
                    std::process::exit(EXIT_INTERRUPTED);
                }
            }
        });
        stopper
    }

    pub(crate) fn stop(&self) {
        self.is_stopped.send_replace(true);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        *self.is_stopped.borrow()
    }

    /// Returns once the run is stopped.
    pub(crate) async fn stopped(&self) {
        let waited = self.is_stopped.subscribe().wait_for(|is_stopped| *is_stopped).await.is_ok();
        assert!(waited, "this stopper is a sender, so the channel is open");
    }
}
