//! `quoit up`: runs a cluster on this host with one command, for trying and for developing.
//!
//! [`prepare`] creates a directory with a secret and a configuration for each node, or finds an existing one. [`Cluster`]
//! starts a `quoit serve` process for each node, runs `quoit init` for a new cluster, reports nodes that die, and stops all
//! nodes. The processes have their own process groups, so the terminal's Ctrl-C reaches only this process, which then
//! stops them in order. Each process reads its standard input from a pipe that this process holds. So the nodes stop
//! even if this process is killed.
//!
//! In an existing directory, `--nodes` changes the number of nodes: [`prepare`] chooses which ones join or leave, and
//! [`Cluster::resize`] moves the data.
//!
//! A node that somebody has started by hand, with `quoit serve`, belongs to the cluster too ([`ManualNode`]).
//! [`Cluster`] shows such a node but never stops it, and does not report that all nodes have stopped while it runs.

mod distance;
pub(crate) mod error;
mod fetch;
mod founding;
mod manifest;
mod manual_nodes;
mod notice;
mod ports;
pub(crate) mod prepare;
mod process;
mod resize;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use clap::Args;
use quoit_ring::{NodeId, VnodeCount};
use rustix::process::Signal;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use crate::config;
use crate::serve::{WAITS_FOR_PLAN, WAITS_TO_JOIN};

pub use error::UpError;
pub use fetch::{Fetched, fetch};
pub use manual_nodes::ManualNode;
pub use notice::Notice;
pub use prepare::{Prepared, PreparedNode, prepare};

use process::{LogFile, Order, Started};
use resize::has_left;

/// The default directory of `quoit up`. The client's commands also look for a cluster there.
pub const UP_DIRECTORY: &str = "quoit-data";
/// Default number of nodes.
pub const NODES: u16 = 3;
/// The default N of a cluster with at least as many nodes.
const REPLICATION: u8 = 3;
/// Maximum number of nodes on one host.
pub const NODES_MAX: u16 = 64;
/// Maximum number of datacenters on one host.
pub const DATACENTERS_MAX: u16 = 16;
/// Default UDP port of the first node.
pub const BASE_PORT: u16 = 7101;
/// The HTTP port of a node is its UDP port plus this.
pub const HTTP_PORT_OFFSET: u16 = config::HTTP_PORT_OFFSET;
/// Distance of a node's port for S3 from its UDP port. With 200, a second cluster could not begin 100 ports higher.
pub const S3_PORT_OFFSET: u16 = 170;
/// How long to wait until all nodes serve.
pub const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for nodes to stop, before they are killed.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Time between two questions to nodes whether they are ready.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for an answer by HTTP.
const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// The reason why a node counts as not ready before its first answer.
const NOT_ASKED: &str = "not asked yet";
/// Time between two searches of [`Cluster::watch`] for nodes that were started or ended by hand.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Start a cluster on this machine, until Ctrl-C.
///
/// The data is kept: the next start with the same directory continues with it.
/// SIGHUP makes all nodes read their configurations and certificates again.
/// A node that you start by hand with `quoit serve` belongs to the cluster too, and continues after Ctrl-C.
// For an option that is `None`, the directory decides, or in a new one the default.
#[derive(Debug, Clone, Args)]
pub struct UpOptions {
    /// The directory for data, configuration and certificates.
    #[arg(long = "dir", value_name = "DIR", default_value = UP_DIRECTORY)]
    pub directory: PathBuf,
    /// The number of nodes [default: 3]. In an existing directory, nodes join or leave until there are this many.
    #[arg(long, value_name = "COUNT")]
    pub nodes: Option<u16>,
    /// N, the number of replicas of each key in each datacenter [default: 3, or the number of nodes if that is less].
    #[arg(long = "rf", value_name = "COUNT")]
    pub replication: Option<u8>,
    /// The UDP port of the first node; the others follow; HTTP is 100 above, and S3 170 [default: 7101].
    #[arg(long, visible_alias = "port", value_name = "PORT")]
    pub base_port: Option<u16>,
    /// Q, the number of virtual nodes: a power of two [default: 1024].
    #[arg(long, value_name = "COUNT", value_parser = parse_vnodes)]
    pub vnodes: Option<VnodeCount>,
    /// The number of datacenters, dc1, dc2 and so on, over which the nodes are divided evenly [default: 1].
    #[arg(long, value_name = "COUNT")]
    pub datacenters: Option<u16>,
    /// Delay packets between datacenters, so that their round trip takes this much longer, such as 40ms. It may differ
    /// at each start [default: no delay].
    #[arg(long, value_name = "TIME", value_parser = distance::parse_distance)]
    pub distance: Option<Duration>,
}

fn parse_vnodes(text: &str) -> Result<VnodeCount, String> {
    let count: u32 = text.parse().map_err(|error| format!("{error}"))?;
    VnodeCount::new(count).map_err(|error| error.to_string())
}

/// A running cluster. If this is dropped, the nodes that it has started stop, because their standard input ends.
pub struct Cluster {
    prepared: Prepared,
    program: PathBuf,
    /// Waits for the processes that this program has started. Each task returns the index of its node.
    processes: JoinSet<(usize, io::Result<ExitStatus>)>,
    order: watch::Sender<Order>,
    /// The logs of the running nodes that this program has started, by the index of the node.
    running: BTreeMap<usize, LogFile>,
    /// The running nodes that were started by hand, by index. No node is in both maps.
    manual_nodes: BTreeMap<usize, ManualNode>,
    process_ids: BTreeMap<usize, u32>,
    /// The nodes that have left the cluster and ended, by index.
    left: BTreeSet<usize>,
    /// The new nodes of an existing cluster that are not started yet, by index.
    unstarted: BTreeSet<usize>,
    /// Whether new nodes wait to join.
    is_joining: bool,
}

/// Reloads the nodes that a [`Cluster`] has started.
pub struct Reloader(watch::Sender<Order>);

impl Reloader {
    /// Makes the nodes read their configurations and certificates again.
    pub fn reload(&self) {
        self.0.send_replace(Order::Reload);
    }
}

impl Cluster {
    /// Starts `program serve` for each node that does not run yet, after a check of their ports. Nodes that are to join
    /// start in [`Cluster::wait_ready`].
    ///
    /// # Errors
    /// See [`UpError`]. Nodes that were started before the error are stopped again.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub async fn start(prepared: Prepared, program: &Path) -> Result<Self, UpError> {
        let mut manual_nodes = BTreeMap::new();
        for (index, node) in prepared.nodes.iter().enumerate() {
            match ManualNode::find(node)? {
                Some(other) => drop(manual_nodes.insert(index, other)),
                None => check_ports(node)?,
            }
        }
        let (order, _) = watch::channel(Order::Run);
        let process_ids = manual_nodes
            .iter()
            .filter_map(|(index, other)| Some((*index, other.process?)))
            .collect();
        let mut cluster = Self {
            prepared,
            program: program.to_owned(),
            processes: JoinSet::new(),
            order,
            running: BTreeMap::new(),
            manual_nodes,
            process_ids,
            left: BTreeSet::new(),
            unstarted: BTreeSet::new(),
            is_joining: false,
        };
        for index in 0..cluster.prepared.nodes.len() {
            if cluster.manual_nodes.contains_key(&index) {
                continue;
            }
            if cluster.prepared.nodes[index].is_joining {
                cluster.unstarted.insert(index);
            } else if let Err(error) = cluster.spawn(index) {
                cluster.stop(|_| {}).await;
                return Err(error);
            }
        }
        Ok(cluster)
    }

    /// The nodes, ascending by id.
    pub fn nodes(&self) -> &[PreparedNode] {
        &self.prepared.nodes
    }

    /// The running nodes that were started by hand. After [`Cluster::start`], these are the nodes that already ran.
    pub fn manual_nodes(&self) -> impl Iterator<Item = &ManualNode> {
        self.manual_nodes.values()
    }

    /// The process id of each node that stays, as far as it is known.
    pub fn process_ids(&self) -> impl Iterator<Item = (NodeId, u32)> {
        let ids = self.process_ids.iter().map(|(index, process)| (self.id(*index), *process));
        ids.filter(|(node, _)| self.stays(*node))
    }

    /// Whether a node stays. The others leave because fewer nodes were asked for. They may be members for a moment.
    pub fn stays(&self, node: NodeId) -> bool {
        !self.prepared.leaving.contains(&node)
    }

    /// The nodes that have left the cluster and ended since [`Cluster::start`].
    pub fn left_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.left.iter().map(|index| self.id(*index))
    }

    /// The directory with the configuration and credentials of a client.
    pub fn client_directory(&self) -> &Path {
        &self.prepared.client_directory
    }

    /// Waits until all nodes are ready, or wait to join ([`Cluster::resize`]).
    ///
    /// # Errors
    /// [`UpError::Died`] as soon as a node ends, [`UpError::NotReady`] after the timeout. The other nodes continue:
    /// call [`Cluster::stop`].
    pub async fn wait_ready(&mut self, timeout: Duration) -> Result<(), UpError> {
        self.wait_until_ready(timeout, true).await?;
        // The cluster gives ids in the order in which nodes ask. So each node gets the id that is its name.
        while let Some(index) = self.unstarted.pop_first() {
            self.spawn(index)?;
            self.wait_until_ready(timeout, true).await?;
        }
        Ok(())
    }

    /// As [`Cluster::wait_ready`]. `may_join` says whether nodes that wait to join are enough.
    async fn wait_until_ready(&mut self, timeout: Duration, may_join: bool) -> Result<(), UpError> {
        let is_unready =
            |reason: &String| !may_join || (reason != WAITS_FOR_PLAN && reason != WAITS_TO_JOIN);
        let deadline = Instant::now() + timeout;
        let indexes = (0..self.prepared.nodes.len())
            .filter(|index| !self.left.contains(index) && !self.unstarted.contains(index));
        let mut waiting: BTreeMap<usize, String> =
            indexes.map(|index| (index, NOT_ASKED.to_owned())).collect();
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while waiting.values().any(is_unready) {
            tokio::select! {
                Some(ended) = self.processes.join_next() => {
                    if let Some(died) = self.died_error(ended) {
                        return Err(died);
                    }
                    waiting.retain(|index, _| !self.left.contains(index));
                }
                _ = polls.tick() => {
                    self.replace_ended(&mut waiting)?;
                    self.poll(&mut waiting, deadline).await;
                    waiting.keys().for_each(|index| self.stop_if_left(*index));
                }
            }
            if Instant::now() >= deadline && waiting.values().any(is_unready) {
                return Err(UpError::NotReady { timeout, reasons: self.reasons(&waiting) });
            }
        }
        self.is_joining = !waiting.is_empty();
        Ok(())
    }

    /// Reports nodes that die, and nodes that are started by hand. Returns only when no node runs any more. To stop
    /// watching, drop the future.
    pub async fn watch(&mut self, mut report: impl FnMut(Notice)) -> UpError {
        let mut looks = interval(LOOK_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(ended) = self.processes.join_next() => {
                    if let Ok((index, status)) = ended {
                        self.running.remove(&index);
                        report(self.end_notice(index, describe(&status)));
                    }
                }
                _ = looks.tick() => {
                    self.running.keys().for_each(|index| self.stop_if_left(*index));
                    self.check_manual_nodes(&mut report).await;
                }
            }
            if self.processes.is_empty() && self.manual_nodes.is_empty() {
                // A node may have been started by hand since the last check, without answering by HTTP yet.
                for index in 0..self.prepared.nodes.len() {
                    self.adopt(index, &mut report);
                }
                if self.manual_nodes.is_empty() {
                    return UpError::AllDied(self.prepared.directory.clone());
                }
            }
        }
    }

    /// Reloads the nodes while [`Cluster::watch`] runs.
    pub fn reloader(&self) -> Reloader {
        Reloader(self.order.clone())
    }

    /// Stops the nodes that this program has started, and kills those that do not stop within [`STOP_TIMEOUT`]. Nodes
    /// that were started by hand continue, and are reported.
    pub async fn stop(mut self, mut report: impl FnMut(Notice)) {
        let had_started = !self.running.is_empty();
        if had_started {
            self.stop_started(&mut report).await;
        }
        // Ignore a lock that cannot be read: it does not prove that a node runs, and the next start reports it.
        let nodes = self.prepared.nodes.iter();
        let manual_nodes: Vec<ManualNode> =
            nodes.filter_map(|node| ManualNode::find(node).ok().flatten()).collect();
        if had_started && manual_nodes.is_empty() {
            report(Notice::AllStopped);
        }
        manual_nodes.into_iter().for_each(|other| report(Notice::StillRuns(other)));
    }

    async fn stop_started(&mut self, report: &mut impl FnMut(Notice)) {
        report(Notice::Stopping(self.running.len()));
        self.order.send_replace(Order::Terminate);
        let deadline = Instant::now() + STOP_TIMEOUT;
        while !self.running.is_empty() {
            let next = timeout_at(deadline, self.processes.join_next()).await;
            match next {
                Ok(Some(ended)) => self.stopped(ended, report),
                Ok(None) => break,
                Err(_) => {
                    report(Notice::Killed(
                        self.running.keys().map(|index| self.id(*index)).collect(),
                    ));
                    self.order.send_replace(Order::Kill);
                    while let Some(ended) = self.processes.join_next().await {
                        self.stopped(ended, report);
                    }
                    break;
                }
            }
        }
    }

    fn spawn(&mut self, index: usize) -> Result<(), UpError> {
        let node = &self.prepared.nodes[index];
        let Started { run, log, process_id } =
            process::start(node, &self.program, self.prepared.distance, self.order.subscribe())?;
        self.processes.spawn(async move { (index, run.await) });
        self.running.insert(index, log);
        self.process_ids.insert(index, process_id);
        Ok(())
    }

    /// Starts nodes that ran already but have ended since. After a `quoit up` was killed, its nodes take a moment to
    /// stop, and may still run when the next one starts.
    fn replace_ended(&mut self, waiting: &mut BTreeMap<usize, String>) -> Result<(), UpError> {
        for index in 0..self.prepared.nodes.len() {
            let node = &self.prepared.nodes[index];
            // The ports may become free a little later than the data directory. The next call then tries again.
            if self.manual_nodes.contains_key(&index)
                && ManualNode::find(node)?.is_none()
                && check_ports(node).is_ok()
            {
                self.manual_nodes.remove(&index);
                if self.note_if_left(index) {
                    waiting.remove(&index);
                    continue;
                }
                self.spawn(index)?;
                waiting.insert(index, NOT_ASKED.to_owned());
            }
        }
        Ok(())
    }

    /// Finds nodes that were started by hand, and notices when such nodes end.
    async fn check_manual_nodes(&mut self, report: &mut impl FnMut(Notice)) {
        for index in 0..self.prepared.nodes.len() {
            let node = &self.prepared.nodes[index];
            if self.manual_nodes.contains_key(&index) {
                if matches!(ManualNode::find(node), Ok(None)) {
                    self.manual_nodes.remove(&index);
                    report(self.end_notice(index, "its process has ended".to_owned()));
                }
                continue;
            }
            // Check the lock only if a node answers by HTTP, and therefore holds the lock. The check takes the lock
            // for an instant, and a node that is just starting could then not open its data directory.
            let address = node.config.http.listen;
            if !self.running.contains_key(&index)
                && fetch(address, "/healthz", POLL_TIMEOUT).await.is_ok()
            {
                self.adopt(index, report);
            }
        }
    }

    /// Adds a node that was started by hand to the cluster, if it runs.
    fn adopt(&mut self, index: usize, report: &mut impl FnMut(Notice)) {
        if let Ok(Some(other)) = ManualNode::find(&self.prepared.nodes[index]) {
            report(Notice::StartedByHand(other.clone()));
            self.manual_nodes.insert(index, other);
        }
    }

    /// The notice about a node that has ended, although nobody has stopped the cluster.
    fn end_notice(&mut self, index: usize, status: String) -> Notice {
        if self.note_if_left(index) {
            return Notice::Left(self.id(index));
        }
        let node = &self.prepared.nodes[index];
        Notice::Died {
            node: node.id,
            status,
            config: node.config_path.clone(),
            distance: self.prepared.distance,
        }
    }

    /// Stops a node that this program has started, if the node has left the cluster. With a name, it does not end by itself.
    fn stop_if_left(&self, index: usize) {
        let config = &self.prepared.nodes[index].config;
        if self.running.contains_key(&index) && config.node.name.is_some() && has_left(config) {
            process::signal(self.process_ids.get(&index).copied(), Signal::INT);
        }
    }

    /// Whether a node that has ended has left the cluster. If so, nobody waits for it any longer.
    fn note_if_left(&mut self, index: usize) -> bool {
        let has_left = has_left(&self.prepared.nodes[index].config);
        if has_left {
            self.left.insert(index);
        }
        has_left
    }

    fn id(&self, index: usize) -> NodeId {
        self.prepared.nodes[index].id
    }

    async fn poll(&self, waiting: &mut BTreeMap<usize, String>, deadline: Instant) {
        let mut ready = Vec::new();
        for (index, reason) in waiting.iter_mut() {
            let address = self.prepared.nodes[*index].config.http.listen;
            let left = deadline.saturating_duration_since(Instant::now());
            match fetch(address, "/readyz", POLL_TIMEOUT.min(left)).await {
                Ok(answer) if answer.status == 200 => ready.push(*index),
                Ok(answer) => *reason = answer.body.trim().replace('\n', ", "),
                Err(error) => *reason = format!("http://{address}/readyz: {error}"),
            }
        }
        waiting.retain(|index, _| !ready.contains(index));
    }

    fn reasons(&self, waiting: &BTreeMap<usize, String>) -> Vec<String> {
        let whose = |index: &usize| match self.manual_nodes.get(index) {
            Some(other) => {
                format!("it was started by hand; stop it with `{}`", other.command_to_stop())
            }
            None => format!("its log is {}", self.prepared.nodes[*index].log_path.display()),
        };
        waiting
            .iter()
            .map(|(index, reason)| {
                format!("{} says \"{reason}\" ({})", self.id(*index), whose(index))
            })
            .collect()
    }

    /// The error for a node that ended before it was ready; `None` if the node has left the cluster, or if only the
    /// task that waited for it has failed.
    fn died_error(
        &mut self,
        ended: Result<(usize, io::Result<ExitStatus>), tokio::task::JoinError>,
    ) -> Option<UpError> {
        let (index, status) = ended.ok()?;
        let log = self.running.remove(&index)?;
        if self.note_if_left(index) {
            return None;
        }
        Some(UpError::Died {
            node: self.id(index),
            status: describe(&status),
            last_lines: log.last_lines(),
            log: log.path,
        })
    }

    fn stopped(
        &mut self,
        ended: Result<(usize, io::Result<ExitStatus>), tokio::task::JoinError>,
        report: &mut impl FnMut(Notice),
    ) {
        let Ok((index, status)) = ended else {
            return;
        };
        self.running.remove(&index);
        let clean = matches!(&status, Ok(status) if status.success());
        report(Notice::Stopped(self.id(index), (!clean).then(|| describe(&status))));
    }
}

fn describe(status: &io::Result<ExitStatus>) -> String {
    match status {
        Ok(status) => status.to_string(),
        Err(error) => format!("its end was missed: {error}"),
    }
}

/// Fails if a port of a node is in use. The cluster exists already, so its ports cannot be changed.
fn check_ports(node: &PreparedNode) -> Result<(), UpError> {
    let config = &node.config;
    let otherwise = "make another cluster with --dir and --base-port";
    // A node with host names reports the problems of its addresses itself.
    let Some(listen) = config.node.listen.as_ip() else { return Ok(()) };
    ports::check(node.id, listen, (config.http.listen, config.s3.listen), otherwise)
}
