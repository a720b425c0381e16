//! Starts the process of one node, waits for its end, and sends it signals.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::watch;

use super::error::failed;
use super::prepare::is_of_one_node;
use super::{PreparedNode, UpError, distance};

/// How long after SIGINT a node also gets SIGTERM. That changes nothing for one that is stopping.
const INTERRUPT_WAIT: Duration = Duration::from_millis(250);
/// Size of a log, in bytes, above which the next start renames the log and begins a new one.
const LOG_BYTES_MAX: u64 = 64 << 20;
/// Maximum size of the end of a log that an error shows, in bytes and in lines.
const LAST_BYTES_MAX: u64 = 16 << 10;
const LAST_LINES_MAX: usize = 12;
/// For how many milliseconds a node keeps freed memory before it returns it to the operating system. Under load, it
/// needs the memory again within seconds. The allocator reads this before the program begins, so it can only be in the
/// environment. The systemd units set it too.
const PURGE_DELAY: (&str, &str) = ("MIMALLOC_PURGE_DELAY", "10000");

/// An order to all processes that this program has started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// Continue.
    Run,
    /// Read the configuration and certificates again (SIGHUP).
    Reload,
    /// Stop cleanly, without waiting for transfers (SIGINT).
    Terminate,
    /// End at once (SIGKILL).
    Kill,
}

/// A started process.
pub(super) struct Started<F> {
    /// Passes on orders until the process ends, and returns its exit status.
    pub(super) run: F,
    /// The file with the output of the process.
    pub(super) log: LogFile,
    /// The process's id.
    pub(super) process_id: u32,
}

/// A node's log, with the position at which this start began.
pub(super) struct LogFile {
    pub(super) path: PathBuf,
    start: u64,
}

impl LogFile {
    /// The last lines since the start, for people.
    pub(super) fn last_lines(&self) -> String {
        let text = self.tail().unwrap_or_else(|error| format!("(cannot be read: {error})"));
        let lines: Vec<_> = text.lines().collect();
        if lines.is_empty() {
            return "  (empty)".to_owned();
        }
        let last = &lines[lines.len().saturating_sub(LAST_LINES_MAX)..];
        last.iter().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n")
    }

    fn tail(&self) -> io::Result<String> {
        let mut file = File::open(&self.path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(self.start.max(length.saturating_sub(LAST_BYTES_MAX))))?;
        let mut bytes = Vec::new();
        file.take(LAST_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

/// Starts a node. If `run` is dropped, the process stops by itself, because its standard input ends.
pub(super) fn start(
    node: &PreparedNode,
    program: &Path,
    distance: Option<Duration>,
    orders: watch::Receiver<Order>,
) -> Result<Started<impl Future<Output = io::Result<ExitStatus>> + Send + 'static>, UpError> {
    let (file, log) = open_log(&node.log_path).map_err(failed("written", &node.log_path))?;
    let failed = |source| UpError::Start { node: node.id, program: program.to_owned(), source };
    let mut command = Command::new(program);
    command
        .args(["serve", "--stop-on-stdin-close", "--config"])
        .arg(&node.config_path)
        .stdin(Stdio::piped())
        .stdout(Stdio::from(file.try_clone().map_err(failed)?))
        .stderr(Stdio::from(file))
        .process_group(0);
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_of_one_node) {
            command.env_remove(&name);
        }
    }
    command.envs(distance.map(distance::variable));
    if std::env::var_os(PURGE_DELAY.0).is_none() {
        command.env(PURGE_DELAY.0, PURGE_DELAY.1);
    }
    let mut child = command.spawn().map_err(failed)?;
    // Take the input out of the child: `Child::wait` would close it, and the node would stop.
    let input = child.stdin.take();
    let process_id = child.id().unwrap_or_default();
    Ok(Started { run: run(child, input, orders), log, process_id })
}

async fn run(
    mut child: Child,
    input: Option<ChildStdin>,
    mut orders: watch::Receiver<Order>,
) -> io::Result<ExitStatus> {
    loop {
        tokio::select! {
            status = child.wait() => {
                drop(input);
                return status;
            }
            changed = orders.changed() => {
                if changed.is_err() {
                    drop(input);
                    return child.wait().await;
                }
                let order = *orders.borrow_and_update();
                match order {
                    Order::Run => {}
                    Order::Reload => signal(child.id(), Signal::HUP),
                    Order::Terminate => {
                        signal(child.id(), Signal::INT);
                        // In the background of a script, a process ignores SIGINT until it has its own handler.
                        if tokio::time::timeout(INTERRUPT_WAIT, child.wait()).await.is_err() {
                            signal(child.id(), Signal::TERM);
                        }
                    }
                    Order::Kill => child.start_kill()?,
                }
            }
        }
    }
}

/// Sends a signal. Ignores errors: the process may just have ended.
pub(super) fn signal(process: Option<u32>, signal: Signal) {
    let id = process.and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
    if let Some(id) = id {
        let _ = kill_process(id, signal);
    }
}

fn open_log(path: &Path) -> io::Result<(File, LogFile)> {
    if fs::metadata(path).is_ok_and(|log| log.len() > LOG_BYTES_MAX) {
        fs::rename(path, path.with_extension("old.txt"))?;
    }
    let file = OpenOptions::new().create(true).append(true).open(path)?;
    let start = file.metadata()?.len();
    Ok((file, LogFile { path: path.to_owned(), start }))
}
