//! Creates the cluster of a new directory with `quoit init`, as an operator does.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::pin::pin;
use std::process::Stdio;

use clap::Parser;
use quoit_cli::{ClusterCommand, ConnectionOptions};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use super::{Cluster, POLL_INTERVAL, POLL_TIMEOUT, Prepared, READY_TIMEOUT, UpError, fetch};

impl Cluster {
    /// Runs `quoit init`, unless a node has a cluster record.
    ///
    /// # Errors
    /// [`UpError::Init`], or [`UpError::Died`] as soon as a node ends.
    pub async fn init(&mut self) -> Result<(), UpError> {
        let Some(arguments) = self.prepared.init.take() else { return Ok(()) };
        // Nodes with ids create no cluster. `wait_ready` reports what they say about that.
        if self.nodes().iter().any(|node| node.config.node.name.is_none()) {
            return Ok(());
        }
        let mut command = Command::new(&self.program);
        command.arg("--client").arg(self.client_directory()).args(arguments);
        command.stdin(Stdio::null()).process_group(0).kill_on_drop(true);
        command.arg(format!("--timeout-ms={}", READY_TIMEOUT.as_millis()));
        let founders = self.nodes().iter().filter(|node| !node.is_joining);
        let addresses = Vec::from_iter(founders.map(|node| node.config.http.listen));
        let mut init = pin!(async {
            // The command would wait for a timeout at a port that is not open yet. It also reports a node that stays silent.
            let _ = timeout(READY_TIMEOUT, until_all_answer(&addresses)).await;
            command.output().await
        });
        let output = loop {
            tokio::select! {
                output = &mut init => break output.map_err(|error| UpError::Init(error.to_string()))?,
                Some(ended) = self.processes.join_next() => {
                    if let Some(died) = self.died_error(ended) {
                        return Err(died);
                    }
                }
            }
        };
        if output.status.success() {
            return Ok(());
        }
        Err(UpError::Init(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
    }
}

/// The command line of [`Prepared::init_in_process`].
#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    options: ConnectionOptions,
    #[command(subcommand)]
    command: ClusterCommand,
}

impl Prepared {
    /// Like [`Cluster::init`], for a process that has no program `quoit`. The nodes must answer at their ports.
    ///
    /// # Errors
    /// [`UpError::Init`].
    pub async fn init_in_process(&self) -> Result<(), UpError> {
        let Some(arguments) = &self.init else { return Ok(()) };
        let words = ["quoit".into(), "--client".into(), self.client_directory.clone().into()];
        let line =
            CommandLine::parse_from(words.into_iter().chain(arguments.iter().map(OsString::from)));
        line.command.execute(&line.options).await.map_err(|error| UpError::Init(error.to_string()))
    }
}

async fn until_all_answer(addresses: &[SocketAddr]) {
    for address in addresses {
        while fetch(*address, "/healthz", POLL_TIMEOUT).await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
    }
}
