//! The options, files and ports of a cluster, from which it is started any number of times.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use quoit_node::up::{HTTP_PORT_OFFSET, S3_PORT_OFFSET, UpOptions, prepare};
use quoit_ring::VnodeCount;
use tempfile::TempDir;

use crate::{Ports, Process, Up, succeeds, until};

/// Default number of virtual nodes. Scans, repairs and moves take time for each.
const VNODES: u32 = 16;
/// Settings for many clusters on one host: no thread spins while it waits for the next write, and no node fills 128 MiB
/// of log files at its start.
const SETTINGS: [(&str, &str); 2] =
    [("QUOIT_STORAGE_POLL_US", "0"), ("QUOIT_STORAGE_SEGMENT_MIB", "4")];

/// Commands that keep many large requests in flight. On a busy host, an unoptimised node misses their default timeout.
const BULK_COMMANDS: [&str; 4] = ["cp", "export", "import", "restore"];
const BULK_TIMEOUT: &str = "--timeout-ms=60000";

/// Starts a cluster with `quoit up`, by default of three nodes.
///
/// Each option returns a copy with the same directory and ports. These are released when the last copy and its [`Up`] are
/// dropped. So a test that keeps its launcher can start the cluster again.
#[derive(Clone)]
pub struct Launcher {
    /// The directory of `quoit up`, inside [`Launcher::scratch`].
    pub directory: PathBuf,
    program: String,
    wrapper: Vec<String>,
    pub(crate) node_count: u16,
    replication: Option<u8>,
    vnodes: u32,
    datacenters: u16,
    distance: Option<Duration>,
    settings: Vec<(String, String)>,
    scratch: Arc<TempDir>,
    ports: Arc<Ports>,
}

impl Launcher {
    /// Reserves a temporary directory and ports. `program` is the path of `quoit`.
    pub fn new(program: &str) -> Self {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        Self {
            directory: scratch.path().join("data"),
            program: program.to_owned(),
            wrapper: Vec::new(),
            node_count: 3,
            replication: None,
            vnodes: VNODES,
            datacenters: 1,
            distance: None,
            settings: SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            scratch: Arc::new(scratch),
            ports: Arc::new(Ports::claim()),
        }
    }

    /// The cluster of three nodes that tests share if they only need tables. Each test must use table names of its own, and
    /// must leave the nodes and the access rules alone.
    ///
    /// The cluster runs while a test holds it. So it never outlives the tests, and takes no processor time while none needs it.
    pub fn shared(program: &str) -> Arc<Up> {
        static SHARED: Mutex<Weak<Up>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        let up = shared.upgrade().unwrap_or_else(|| Arc::new(Self::new(program).start()));
        *shared = Arc::downgrade(&up);
        up
    }

    /// Sets the number of nodes, at most 6. In an existing cluster, nodes join or leave at the start.
    pub fn nodes(&self, node_count: u16) -> Self {
        Self { node_count, ..self.clone() }
    }

    /// Sets `--rf`, the number of replicas that are placed on distinct racks.
    pub fn replication(&self, replication: u8) -> Self {
        Self { replication: Some(replication), ..self.clone() }
    }

    /// Sets the number of virtual nodes, a power of two.
    pub fn vnodes(&self, vnodes: u32) -> Self {
        Self { vnodes, ..self.clone() }
    }

    /// Divides the nodes evenly over datacenters.
    pub fn datacenters(&self, datacenters: u16) -> Self {
        Self { datacenters, ..self.clone() }
    }

    /// Adds a delay to the round trips between datacenters.
    pub fn distance(&self, distance: Duration) -> Self {
        Self { distance: Some(distance), ..self.clone() }
    }

    /// Gives [`Launcher::directory`] another name than `data`.
    pub fn directory_name(&self, name: &str) -> Self {
        Self { directory: self.path(name), ..self.clone() }
    }

    /// Sets a variable in the environment of the nodes.
    pub fn env(&self, name: &str, value: &str) -> Self {
        let mut copy = self.clone();
        copy.settings.push((name.to_owned(), value.to_owned()));
        copy
    }

    /// Runs `quoit` through a command that executes its further arguments, such as `nohup`.
    pub fn through(&self, wrapper: &[&str]) -> Self {
        Self { wrapper: wrapper.iter().map(|word| (*word).to_owned()).collect(), ..self.clone() }
    }

    /// Creates the files of a cluster whose nodes have certificates of `quoit ca` in place of a secret. Call this after the
    /// other options.
    pub fn with_authority(&self) -> Self {
        self.config("n1");
        let manifest = fs::read(self.directory.join("up.toml")).expect("`quoit up` has made it");
        fs::remove_dir_all(&self.directory).expect("the directory belongs to the test");
        succeeds(self.quoit().args(["ca", "init", "--dir"]).arg(&self.directory));
        fs::write(self.directory.join("up.toml"), manifest).expect("the directory exists");
        self.prepare();
        self.clone()
    }

    /// Creates the folder of a further node, such as `n4` for the number 4, with the credentials that the members have. Its list
    /// of contacts begins with its own address.
    pub fn add_node(&self, number: u16) {
        let (name, folder) = (format!("n{number}"), self.directory.join(format!("n{number}")));
        fs::create_dir(&folder).expect("the node is new");
        let mut tls = "secret_file = '../secret'";
        if self.directory.join("authority.key").exists() {
            let mut issue = self.quoit();
            issue.args(["ca", "issue", "--node-name", &name, "--dir"]).arg(&self.directory);
            succeeds(issue.arg("--out").arg(&folder));
            tls = "authority = 'authority.pem'\ncertificate = 'node.pem'\nkey = 'node.key'";
        }
        let [own, first] = [usize::from(number) - 1, 0].map(|index| self.address(index, 0));
        let text = format!(
            "[node]\nname = '{name}'\ndata_directory = 'data'\nlisten = '{own}'\nrack = 'r{number}'\n\n[tls]\n{tls}\n\n\
             [cluster]\ncontacts = ['{own}', '{first}']\n"
        );
        fs::write(folder.join("quoit.toml"), text).expect("the folder exists");
    }

    /// Starts the cluster, and returns when all nodes serve.
    #[track_caller]
    pub fn start(&self) -> Up {
        let mut command = self.quoit();
        command.envs(self.settings.clone()).args(["up", "--dir"]).arg(&self.directory);
        command.args([
            format!("--base-port={}", self.base_port()),
            format!("--nodes={}", self.node_count),
            format!("--vnodes={}", self.vnodes),
            format!("--datacenters={}", self.datacenters),
        ]);
        command.args(self.replication.map(|it| format!("--rf={it}")));
        command.args(self.distance.map(|it| format!("--distance={}ms", it.as_millis())));
        Up::spawn(self.clone(), command)
    }

    /// Starts one node by hand, such as `n2`, with a new `log.txt` in its folder. Does not wait until it serves.
    pub fn serve(&self, node: &str) -> Process {
        let mut command = self.quoit();
        command.envs(self.settings.clone()).args(["serve", "--stop-on-stdin-close", "--config"]);
        let config = self.config(node);
        let log =
            fs::File::create(config.with_file_name("log.txt")).expect("the node has a folder");
        Process::spawn(command.arg(config).stdout(Stdio::null()).stderr(log))
    }

    /// The path of a node's configuration. Before the first start, this creates the files of the cluster.
    pub fn config(&self, node: &str) -> PathBuf {
        if !self.directory.exists() {
            self.prepare();
        }
        self.directory.join(node).join("quoit.toml")
    }

    fn prepare(&self) {
        let options = UpOptions {
            directory: self.directory.clone(),
            nodes: Some(self.node_count),
            replication: self.replication,
            base_port: Some(self.base_port()),
            vnodes: VnodeCount::new(self.vnodes).ok(),
            datacenters: Some(self.datacenters),
            distance: None,
        };
        // A process that another test is starting may hold copies of the sockets with which the ports were checked.
        until("the files of the cluster are created", || prepare(&options));
    }

    /// Replaces the text of a node's configuration, for its next start or reload.
    #[track_caller]
    pub fn edit_config(&self, node: &str, edit: impl FnOnce(&str) -> String) {
        let path = self.config(node);
        let old = fs::read_to_string(&path).expect("the node has a configuration");
        let new = edit(&old);
        assert_ne!(old, new, "the edit changes nothing");
        fs::write(path, new).expect("the directory belongs to the test");
    }

    /// Adds lines to a section, such as `[http]`, of a node's configuration. Adds the section if it is missing.
    pub fn configure_node(&self, node: &str, section: &str, lines: &str) {
        self.edit_config(node, |text| {
            let (before, after) = text.split_once(section).unwrap_or((text, "\n"));
            format!("{before}\n{section}\n{lines}{after}")
        });
    }

    /// Like [`Launcher::configure_node`], for all nodes.
    pub fn configure(&self, section: &str, lines: &str) -> &Self {
        for number in 1..=self.node_count {
            self.configure_node(&format!("n{number}"), section, lines);
        }
        self
    }

    /// The program `quoit`, without arguments and without input.
    pub fn quoit(&self) -> Command {
        let mut words = self.wrapper.iter().chain([&self.program]);
        let mut command = Command::new(words.next().expect("the program is a word"));
        command.args(words).env("AWS_EC2_METADATA_DISABLED", "true").stdin(Stdio::null());
        command
    }

    /// A command of the cluster's administrator.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.quoit();
        command.arg("--client").arg(self.client_directory());
        if arguments.first().is_some_and(|name| BULK_COMMANDS.contains(name)) {
            command.arg(BULK_TIMEOUT);
        }
        command.args(arguments);
        command
    }

    /// The directory with the administrator's credentials.
    pub fn client_directory(&self) -> PathBuf {
        self.directory.join("client")
    }

    /// The temporary directory, in which the test may keep its own files.
    pub fn scratch(&self) -> &Path {
        self.scratch.path()
    }

    /// A path in [`Launcher::scratch`].
    pub fn path(&self, name: &str) -> PathBuf {
        self.scratch().join(name)
    }

    /// The UDP port of the first node. The ports of the others follow it.
    pub fn base_port(&self) -> u16 {
        self.ports.base()
    }

    /// The address for HTTP of the node with this index, which is 0 for `n1`.
    pub fn http_address(&self, index: usize) -> SocketAddr {
        self.address(index, HTTP_PORT_OFFSET)
    }

    /// The address for S3 of the node with this index.
    pub fn s3_address(&self, index: usize) -> SocketAddr {
        self.address(index, S3_PORT_OFFSET)
    }

    fn address(&self, index: usize, offset: u16) -> SocketAddr {
        let index = u16::try_from(index).expect("a cluster has few nodes");
        (Ipv4Addr::LOCALHOST, self.base_port() + offset + index).into()
    }
}
