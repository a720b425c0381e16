//! A cluster of real `quoit serve` processes, each with its own address, data directory and clock.

mod directory;
mod disk;
mod endpoint;
mod error;
mod http;
mod membership;
pub(crate) mod namespaces;
mod network;
mod node;
mod program;
mod revocation;
mod upgrade;

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use quoit_client::{Client, ClientBuilder, NodeId, NodeStatus};
use rustls::ClientConfig;
use tokio::time::{Instant, sleep};

pub(crate) use directory::new_directory;
pub(crate) use disk::{CutReport, DIRECTORIES, DISK_BYTES, Disk, DiskFaults, DiskKind, Keep};
pub(crate) use endpoint::{Api, Endpoint, HttpsCertificate, SERVER_NAME};
pub(crate) use error::{ClusterError, file};
pub(crate) use membership::{MEMBERS_MIN, Standing};
pub(crate) use network::{LOSS_PERCENT_MAX, Network, NetworkKind, PLACES};
pub(crate) use node::Node;
pub(crate) use program::Program;

use crate::datacenters::Datacenters;
use crate::retry::retry;

/// Maximum number of nodes: a node's number is part of its address and its ports.
pub(crate) const NODES_MAX: u16 = 15;
/// Maximum number of shards.
pub(crate) const SHARDS_MAX: u8 = 8;
/// Deadline for all nodes to be ready once no fault is active.
pub(crate) const READY_TIMEOUT: Duration = Duration::from_secs(90);
/// Deadline for comparing and merging all replicas.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout of a client's request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between two checks of whether the nodes are ready.
const POLL: Duration = Duration::from_millis(200);

/// The parameters of a cluster.
#[derive(Debug, Clone)]
pub(crate) struct ClusterOptions {
    pub(crate) nodes: u16,
    /// Number of nodes that are members from the start: the first ones. The others may join later.
    pub(crate) initial_members: u16,
    /// The datacenters over which the nodes are divided.
    pub(crate) datacenters: Datacenters,
    pub(crate) network: NetworkKind,
    pub(crate) program: Program,
    /// The program of an earlier version with which the cluster begins, for a rolling upgrade.
    pub(crate) old_program: Option<Program>,
    /// Directory for all files of the cluster. It must be empty.
    pub(crate) directory: PathBuf,
    /// The kind of disk for the nodes' data.
    pub(crate) disks: DiskKind,
    /// Interval of anti-entropy between the replicas, in seconds; 0 turns it off.
    pub(crate) repair_interval_seconds: u8,
    /// The number of shards with which the cluster begins; `None` for the default of the nodes.
    pub(crate) shards: Option<u8>,
    /// The bug to activate in a faulty build of the node.
    pub(crate) plant: Option<String>,
    /// Whether a fault will delay, reorder, duplicate or damage packets, which needs a relay.
    pub(crate) is_network_disturbed: bool,
    /// Whether a fault will change the addresses of nodes, which needs host names.
    pub(crate) has_host_names: bool,
    /// Whether the nodes serve data on their HTTP ports.
    pub(crate) serves_data: bool,
    /// Seed of the relay's and the disks' random choices.
    pub(crate) seed: u64,
}

/// A running cluster. Its processes end when it is dropped.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Network,
    pub(crate) datacenters: Datacenters,
    program: Program,
    secret: PathBuf,
    /// The arguments of `quoit init`, until the cluster exists.
    init: Option<Vec<String>>,
    client_directory: PathBuf,
    repair_interval_seconds: u8,
    /// Further lines of `[http]`, for all nodes.
    http_lines: &'static str,
    /// The settings of clients for HTTPS, if the nodes serve data.
    https: Option<Arc<ClientConfig>>,
}

impl Cluster {
    /// Creates the network, the secret and the configurations. No node runs yet.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub(crate) async fn prepare(options: &ClusterOptions) -> Result<Self, ClusterError> {
        let directory = &options.directory;
        fs::create_dir_all(directory).map_err(file("made", directory))?;
        let network = Network::make(
            options.network,
            options.nodes,
            options.is_network_disturbed,
            options.has_host_names.then(|| directory.join("hosts")),
            options.seed,
        )
        .await?;
        let addresses = network.written_addresses();
        let secret = directory.join("secret");
        // The files of an earlier version must serve a later one, so the first program creates them.
        let program = options.old_program.as_ref().unwrap_or(&options.program);
        program.ca_secret(&secret).await?;
        let client_directory = directory.join("client");
        program.ca_issue_client(&secret, &client_directory, &addresses).await?;
        let (mut http_lines, mut https) = ("", None);
        if options.serves_data {
            let certificate = HttpsCertificate::new()?;
            (http_lines, https) = (certificate.install(directory)?, Some(certificate.trusted()?));
        }
        let mut nodes = Vec::new();
        for number in 1..=options.nodes {
            let mut node = Node::new(number, directory, program.clone(), options.plant.clone());
            fs::create_dir_all(&node.directory).map_err(file("made", &node.directory))?;
            if number <= options.initial_members {
                node.mount_disk(options.disks, options.seed).await?;
            } else {
                node.standing = Standing::Outside;
            }
            node.move_clock(0)?;
            nodes.push(node);
        }
        let cluster = Self {
            nodes,
            network,
            datacenters: options.datacenters,
            program: options.program.clone(),
            secret,
            init: Some(init_arguments(options, &addresses)),
            client_directory,
            repair_interval_seconds: options.repair_interval_seconds,
            http_lines,
            https,
        };
        cluster.inside().into_iter().try_for_each(|at| cluster.configure(at, options.disks))?;
        Ok(cluster)
    }

    /// Writes the configuration of a node. Memtables, segments and intervals are small, so that flushes, compactions and
    /// anti-entropy happen within a short test.
    fn configure(&self, at: usize, disks: DiskKind) -> Result<(), ClusterError> {
        let Self { network, http_lines, repair_interval_seconds, .. } = self;
        let name = self.nodes[at].name();
        let data = match disks {
            DiskKind::Several => {
                let names = Vec::from_iter((0..DIRECTORIES.into()).map(node::directory_name));
                format!("data_directories = {names:?}")
            }
            _ => "data_directory = \"data\"".to_owned(),
        };
        let s3 = if http_lines.is_empty() {
            String::new()
        } else {
            format!("[s3]\nlisten = \"{}\"\n\n", network.s3_address(at))
        };
        let text = format!(
            "[node]\nname = \"{name}\"\n{data}\nlisten = \"{}\"\nadvertise = \"{}\"\nzone = \"{}/{}\"\n{}\n\
             [tls]\nsecret_file = \"../secret\"\n\n\
             [http]\nlisten = \"{}\"\n{http_lines}\n{s3}\
             [storage]\nmemtable_mib = 1\nblock_cache_mib = 8\nsegment_mib = 2\n\n\
             [repair]\ninterval_seconds = {repair_interval_seconds}\n\n\
             [cluster]\ncontacts = {:?}\n",
            network.listen(at),
            network.written_address(at),
            self.datacenters.name(self.places()[at]),
            name.replace("q-", "r"),
            self.datacenters.distance_line(),
            network.http_address(at),
            network.written_addresses(),
        );
        let path = self.nodes[at].configuration();
        fs::write(&path, text).map_err(file("written", &path))
    }

    /// Checks that the planted bug is active. A program of the usual build ignores the setting, and the
    /// test would prove nothing.
    ///
    /// # Errors
    /// [`ClusterError::Program`].
    pub(crate) fn check_planted_bug(&self) -> Result<(), ClusterError> {
        match self.inside().iter().find(|at| !self.nodes[**at].has_requested_bug()) {
            None => Ok(()),
            Some(_) => Err(ClusterError::Program(
                "the program has no bugs to plant: leave out --quoit, or name the program that \
                 `cargo run -p quoit-planted -- build-node` builds"
                    .to_owned(),
            )),
        }
    }

    /// The directory with the configuration and the certificate of clients.
    pub(crate) fn client_directory(&self) -> &Path {
        &self.client_directory
    }

    /// The datacenter of each node, counted from 0.
    pub(crate) fn places(&self) -> Vec<usize> {
        let nodes = u16::try_from(self.nodes.len()).unwrap_or(NODES_MAX);
        (0..self.nodes.len()).map(|at| self.datacenters.of_node(at, nodes)).collect()
    }

    /// The nodes in a datacenter, which is counted from 0.
    pub(crate) fn nodes_in(&self, datacenter: usize) -> Vec<usize> {
        let places = self.places();
        (0..places.len()).filter(|at| places[*at] == datacenter).collect()
    }

    /// Offset of each node's wall clock, in milliseconds.
    pub(crate) fn clock_offsets(&self) -> Vec<i64> {
        self.nodes.iter().map(Node::clock_offset).collect()
    }

    /// Starts a node that is not running.
    pub(crate) fn start(&mut self, at: usize) -> Result<(), ClusterError> {
        self.nodes[at].start(&self.network)
    }

    /// Starts all nodes of the cluster that are not running, and resumes those that were stopped with
    /// SIGSTOP.
    pub(crate) fn start_all(&mut self) -> Result<(), ClusterError> {
        for at in self.inside() {
            self.nodes[at].resume();
            if !self.nodes[at].is_running() {
                self.start(at)?;
            }
        }
        Ok(())
    }

    /// Starts all nodes, creates the cluster if it is new, and returns a client once the nodes are ready.
    pub(crate) async fn start_and_connect(&mut self) -> Result<Client, ClusterError> {
        self.start_all()?;
        if let Some(arguments) = self.init.take() {
            let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
            // In a rolling upgrade, the earlier program creates the cluster.
            let program = self.nodes[0].program();
            let created = program.output(&self.client_directory, &arguments, READY_TIMEOUT).await;
            created.map_err(|error| self.not_ready(READY_TIMEOUT, error.to_string()))?;
        }
        let client = self.client().await?;
        self.wait_until_recovered(&client).await?;
        Ok(client)
    }

    /// Adds a section to the configuration of each member, for its next start.
    pub(crate) fn add_settings(&self, section: &str) -> Result<(), ClusterError> {
        let add = |text: &str| format!("{section}\n{text}");
        self.inside().into_iter().try_for_each(|at| self.nodes[at].edit_configuration(add))
    }

    /// Cuts the power of nodes at the same time. Returns what was not synced.
    pub(crate) async fn cut_power(
        &mut self,
        some: &[usize],
        keep: Keep,
        random: &mut Rng,
    ) -> CutReport {
        for at in some {
            // Send SIGKILL to all processes before any disk loses its data, so that no node goes on with
            // a disk that has lost writes.
            self.nodes[*at].send_kill();
        }
        let disks = some.iter().flat_map(|at| self.nodes[*at].disks());
        let report = disks.map(|disk| disk.cut(keep, random)).sum();
        for at in some {
            self.nodes[*at].kill().await;
        }
        report
    }

    /// Connects a client that knows all nodes. It is in the first datacenter.
    ///
    /// # Errors
    /// [`ClusterError::NotReady`] if no node can be reached within [`READY_TIMEOUT`].
    pub(crate) async fn client(&self) -> Result<Client, ClusterError> {
        self.client_in(0).await
    }

    /// Connects a client in a datacenter, which is counted from 0. The client knows all nodes.
    ///
    /// # Errors
    /// See [`Cluster::client`].
    pub(crate) async fn client_in(&self, datacenter: usize) -> Result<Client, ClusterError> {
        let name = self.datacenters.name(datacenter);
        self.connect(&self.builder()?.datacenter(name)).await
    }

    /// Connects a client whose only contact point is one node.
    pub(crate) async fn client_of(&self, at: usize) -> Result<Client, ClusterError> {
        self.connect(&self.builder()?.contact_points([self.network.address(at)])).await
    }

    /// Connects a client, and tries again until [`READY_TIMEOUT`] has passed.
    async fn connect(&self, builder: &ClientBuilder) -> Result<Client, ClusterError> {
        let connected = retry(READY_TIMEOUT, POLL, async || builder.clone().connect().await).await;
        connected.map_err(|error| self.not_ready(READY_TIMEOUT, error.to_string()))
    }

    /// The common settings of all clients.
    pub(crate) fn builder(&self) -> Result<ClientBuilder, ClusterError> {
        let builder = ClientBuilder::from_directory(&self.client_directory);
        let builder = builder.map_err(ClusterError::program)?;
        Ok(builder.request_timeout(REQUEST_TIMEOUT).name("quoit-jepsen"))
    }

    /// Waits until every node serves, has recovered all its virtual nodes, sees all members as up and
    /// holds no hints.
    ///
    /// # Errors
    /// [`ClusterError::NotReady`], with the reason of each node and the end of its log.
    pub(crate) async fn wait_until_recovered(
        &mut self,
        client: &Client,
    ) -> Result<(), ClusterError> {
        let began = Instant::now();
        loop {
            let mut why = String::new();
            for at in self.inside() {
                if let Some(ended) = self.nodes[at].ended() {
                    let _ = write!(why, "n{} has ended ({ended}); ", at + 1);
                    // A node ends when its disk is full or fails. Restart it, as systemd would.
                    self.start(at)?;
                }
                if let Some(reason) = unready(client, self.nodes[at].id()).await {
                    let _ = write!(why, "n{}: {reason}; ", at + 1);
                }
            }
            if why.is_empty() {
                return Ok(());
            }
            if began.elapsed() > READY_TIMEOUT {
                return Err(self.not_ready(READY_TIMEOUT, why));
            }
            sleep(POLL).await;
        }
    }

    fn not_ready(&self, after: Duration, mut why: String) -> ClusterError {
        for node in self.inside().into_iter().map(|at| &self.nodes[at]) {
            let _ = write!(why, "\n{} ends with:\n{}", node.log().display(), node.last_lines());
        }
        ClusterError::NotReady { after, why }
    }

    /// Compares and merges all replicas (`quoit repair run --wait`).
    pub(crate) async fn repair(&self) -> Result<(), ClusterError> {
        self.operate(&["repair", "run", "--wait"], REPAIR_TIMEOUT).await
    }

    /// Runs a command of an operator.
    pub(crate) async fn operate(
        &self,
        arguments: &[&str],
        timeout: Duration,
    ) -> Result<(), ClusterError> {
        self.program.output(&self.client_directory, arguments, timeout).await.map(drop)
    }
}

/// Why a node has not recovered yet, or `None` if it has.
async fn unready(client: &Client, node: NodeId) -> Option<String> {
    let status = match client.status(node).await {
        Ok(status) => status,
        Err(error) => return Some(error.to_string()),
    };
    let NodeStatus { state, problems, recovering_vnodes, hints, members, .. } = status;
    let waiting: u64 = hints.iter().map(|hint| hint.number).sum();
    let down = members.iter().filter(|member| !member.up).count();
    if state == "starting" || recovering_vnodes > 0 {
        return Some(format!("{state}: {}", problems.join(", ")));
    }
    if waiting > 0 || down > 0 {
        return Some(format!("{waiting} hints wait, {down} members seem down"));
    }
    None
}

/// The arguments of `quoit init`. `addresses` are those of all hosts.
fn init_arguments(options: &ClusterOptions, addresses: &[String]) -> Vec<String> {
    let founders = &addresses[..options.initial_members.into()];
    let mut arguments = vec![
        "init".to_owned(),
        "--vnodes=64".to_owned(),
        format!("--nodes={}", founders.len()),
        format!("--contact={}", founders.join(",")),
    ];
    arguments.extend(options.shards.map(|shards| format!("--shards={shards}")));
    arguments
}
