//! Waits for the reasons to stop a process: signals, and optionally the end of its standard input. `quoit up` holds
//! the other end of its nodes' standard inputs, so its nodes stop even if `quoit up` is killed.

use std::fmt;
use std::io::{self, IsTerminal};

use quoit_cli::is_signal_ignored;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

/// Why the process is to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    /// Ctrl-C.
    Interrupt,
    /// SIGTERM, as systemd and `quoit up` send it.
    Terminate,
    /// SIGHUP: the terminal was closed ([`StopSignals::has_lost_terminal`]), or a reload is requested.
    Hangup,
    /// Standard input has ended.
    InputClosed,
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Interrupt => "Ctrl-C",
            Self::Terminate => "SIGTERM",
            Self::Hangup => "the terminal was closed",
            Self::InputClosed => "standard input was closed",
        })
    }
}

/// Listens for reasons to stop. While this exists, signals do not end the process by themselves.
pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
    input_closed: Option<oneshot::Receiver<()>>,
    /// Whether standard input was a terminal at the start.
    began_in_terminal: bool,
    /// Whether the process was started with SIGHUP ignored.
    began_with_nohup: bool,
}

impl StopSignals {
    /// Begins to listen. With `watch_stdin`, the end of standard input is a reason too; all input before the end is
    /// ignored.
    ///
    /// # Errors
    /// The system refuses a signal handler or a thread.
    ///
    /// # Panics
    /// Outside a tokio runtime with I/O enabled.
    pub fn listen(watch_stdin: bool) -> io::Result<Self> {
        // Before the handler below replaces it.
        let began_with_nohup = is_signal_ignored(SignalKind::hangup());
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
            input_closed: if watch_stdin { Some(watch_input()?) } else { None },
            began_in_terminal: io::stdin().is_terminal(),
            began_with_nohup,
        })
    }

    /// Whether the process was started in a terminal that has been closed. The system takes the terminal away before
    /// it sends SIGHUP for it. So this distinguishes such a SIGHUP from one that a service manager, a script or a
    /// person has sent.
    pub fn has_lost_terminal(&self) -> bool {
        self.began_in_terminal && !io::stdin().is_terminal()
    }

    /// Whether the process was started in a terminal that is still open, or by `nohup`, to outlive its terminal.
    pub fn outlives_hangup(&self) -> bool {
        self.began_with_nohup || self.began_in_terminal && io::stdin().is_terminal()
    }

    /// Returns the next reason to stop. It is safe to drop the future before it returns: no reason is lost.
    pub async fn next(&mut self) -> StopReason {
        let closed = async {
            match &mut self.input_closed {
                Some(closed) => {
                    let _ = closed.await;
                }
                None => std::future::pending().await,
            }
        };
        let reason = tokio::select! {
            _ = self.interrupt.recv() => StopReason::Interrupt,
            _ = self.terminate.recv() => StopReason::Terminate,
            _ = self.hangup.recv() => StopReason::Hangup,
            () = closed => StopReason::InputClosed,
        };
        if reason == StopReason::InputClosed {
            self.input_closed = None;
        }
        reason
    }
}

/// Reads standard input on a separate thread until it ends. (A tokio runtime would wait for its own blocking read
/// before it ends.)
fn watch_input() -> io::Result<oneshot::Receiver<()>> {
    let (ended, closed) = oneshot::channel();
    std::thread::Builder::new().name("stdin".to_owned()).spawn(move || {
        // An error counts as the end too.
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        let _ = ended.send(());
    })?;
    Ok(closed)
}
