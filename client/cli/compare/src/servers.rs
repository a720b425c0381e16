//! Starts and stops the processes of the stores. They are children of this process, use free ports on loopback,
//! and store their data in a temporary directory. They are stopped by their process ids.

use std::fs::File;
use std::io;
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::setup::Setup;
use crate::{cassandra, garage};

/// How long a process may take to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause between two checks whether a process has stopped.
const STOP_INTERVAL: Duration = Duration::from_millis(50);
/// How long a store may take until a command succeeds.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// How long Cassandra may take until it listens.
const CASSANDRA_TIMEOUT: Duration = Duration::from_secs(600);
/// Pause between two attempts of a command.
const COMMAND_INTERVAL: Duration = Duration::from_millis(200);
/// Number of connections to a store that needs one for each operation in flight: the default of `--in-flight`.
/// If there are more operations, they share the connections.
const CONNECTIONS: usize = 64;
/// Maximum size of etcd's database, in bytes: 8 GiB, the greatest that etcd recommends. etcd keeps all versions of all
/// keys, and a long run exceeds the default of 2 GiB, after which etcd refuses writes.
const ETCD_BYTES_MAX: &str = "8589934592";

/// Why a store did not start. Processes that were started have been stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// The temporary directory, or a file in it, cannot be created.
    #[error("its directory cannot be made: {0}")]
    Directory(#[source] io::Error),
    /// No ports are free.
    #[error("no free ports were found")]
    Ports,
    /// The program cannot be started.
    #[error("{program} cannot be run ({source}); {advice}")]
    Program {
        program: String,
        advice: &'static str,
        #[source]
        source: io::Error,
    },
    /// A command to a node did not succeed in time.
    #[error("`{command}` did not succeed in time: {message}")]
    Command { command: String, message: String },
    /// A process has ended early.
    #[error("one of its processes ended ({status}), and said last: {message}; {advice}")]
    Ended { status: ExitStatus, message: String, advice: &'static str },
}

/// The processes of a store. They are stopped when this value is dropped.
pub(crate) struct Servers {
    processes: Vec<Child>,
    /// The addresses of the store, in the form that its client needs.
    pub(crate) addresses: Vec<String>,
    /// Number of connections for stores that need one for each operation in flight.
    pub(crate) connections: usize,
    /// The directory with all data and logs.
    pub(crate) directory: TempDir,
}

impl Servers {
    /// Starts a store.
    pub(crate) fn start(setup: Setup, quoit: &Path) -> Result<Self, StartError> {
        let mut servers = Self {
            processes: Vec::new(),
            addresses: Vec::new(),
            connections: CONNECTIONS,
            directory: tempfile::tempdir().map_err(StartError::Directory)?,
        };
        match setup {
            Setup::Quoit | Setup::QuoitRegister | Setup::QuoitOne => {
                servers.start_quoit(quoit, 3)?;
            }
            Setup::QuoitAlone => servers.start_quoit(quoit, 1)?,
            Setup::Etcd => servers.start_etcd()?,
            Setup::Cassandra => servers.start_cassandra("batch")?,
            Setup::CassandraPeriodic => servers.start_cassandra("periodic")?,
            Setup::Garage => servers.start_garage(true)?,
            Setup::GarageNoFsync => servers.start_garage(false)?,
            Setup::RedisAlways => servers.start_redis("always", None)?,
            Setup::RedisEverysec => servers.start_redis("everysec", None)?,
            Setup::RedisWait => {
                servers.start_redis("everysec", None)?;
                let primary = servers.addresses[0].clone();
                for _ in 0..2 {
                    servers.start_redis("everysec", primary.rsplit(':').next())?;
                }
            }
        }
        Ok(servers)
    }

    fn start_quoit(&mut self, program: &Path, nodes: u8) -> Result<(), StartError> {
        let mut command = Command::new(program);
        command.arg("up").arg("--dir").arg(self.directory.path().join("quoit"));
        command.args(["--base-port", &base_port()?.to_string(), "--nodes", &nodes.to_string()]);
        let advice = "build it with `cargo build --release`, or name it with --quoit";
        self.spawn("quoit", command, advice)
    }

    fn start_etcd(&mut self) -> Result<(), StartError> {
        let ports = free_ports(6)?;
        let peer = |node: usize| format!("http://127.0.0.1:{}", ports[node]);
        let all: Vec<_> = (0..3).map(|node| format!("e{node}={}", peer(node))).collect();
        for node in 0..3 {
            let client = format!("http://127.0.0.1:{}", ports[3 + node]);
            let mut command = Command::new("etcd");
            command.args(["--name", &format!("e{node}"), "--initial-cluster-state", "new"]);
            command.arg("--data-dir").arg(self.directory.path().join(format!("etcd-{node}")));
            command.args(["--initial-cluster", &all.join(",")]);
            command.args(["--listen-peer-urls", &peer(node)]);
            command.args(["--initial-advertise-peer-urls", &peer(node)]);
            command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
            command.args(["--quota-backend-bytes", ETCD_BYTES_MAX]);
            self.spawn("etcd", command, "install Debian's etcd-server")?;
            self.addresses.push(client);
        }
        Ok(())
    }

    /// The nodes have the same ports, on three addresses of loopback.
    fn start_cassandra(&mut self, sync: &str) -> Result<(), StartError> {
        let ports = free_ports(2)?;
        let jars = std::env::var_os("CASSANDRA_LIB").unwrap_or("target/cassandra".into());
        let began = Instant::now();
        for node in 1..=3 {
            let mut command = Command::new("bash");
            command.args(["-c", include_str!("../cassandra/start.sh"), "start.sh"]).arg(&jars);
            command.arg(self.directory.path().join(format!("cassandra-{node}")));
            command.arg(node.to_string()).arg(sync).args(ports.iter().map(u16::to_string));
            self.spawn("cassandra", command, cassandra::ADVICE)?;
            let address = format!("127.0.0.{node}:{}", ports[0]);
            while let Err(error) = TcpStream::connect(&address) {
                self.find_ended("cassandra", cassandra::ADVICE)?;
                if began.elapsed() > CASSANDRA_TIMEOUT {
                    return Err(StartError::Command {
                        command: "cassandra".to_owned(),
                        message: error.to_string(),
                    });
                }
                std::thread::sleep(COMMAND_INTERVAL);
            }
            self.addresses.push(address);
        }
        Ok(())
    }

    /// Starts three nodes, then forms a cluster of them, and creates a bucket and its access key.
    fn start_garage(&mut self, fsync: bool) -> Result<(), StartError> {
        let ports = free_ports(6)?;
        let mut files = Vec::new();
        for node in 0..3 {
            let directory = self.directory.path().join(format!("garage-{node}"));
            std::fs::create_dir(&directory).map_err(StartError::Directory)?;
            let text = garage::configuration(&directory, fsync, ports[node], ports[3 + node]);
            let file = directory.join("garage.toml");
            std::fs::write(&file, text).map_err(StartError::Directory)?;
            let mut command = Command::new("garage");
            // By default, Garage logs a line for each request.
            command.env("RUST_LOG", "warn").arg("-c").arg(&file).arg("server");
            self.spawn("garage", command, garage::ADVICE)?;
            self.addresses.push(format!("http://127.0.0.1:{}", ports[3 + node]));
            files.push(file);
        }
        let mut nodes = Vec::new();
        for file in &files {
            nodes.push(self.ask_garage(file, &["node", "id", "-q"])?);
        }
        // Connect every pair of nodes. They would find each other by themselves, but later.
        for (file, other) in [(0, 1), (0, 2), (1, 2)] {
            self.ask_garage(&files[file], &["node", "connect", &nodes[other]])?;
        }
        let first = &files[0];
        let mut assign = vec!["layout", "assign", "-z", "here", "-c", "1G"];
        assign.extend(nodes.iter().filter_map(|node| node.split('@').next()));
        self.ask_garage(first, &assign)?;
        self.ask_garage(first, &["layout", "apply", "--version", "1"])?;
        self.ask_garage(first, &["bucket", "create", garage::BUCKET])?;
        self.ask_garage(first, &["key", "import", "--yes", garage::KEY_ID, garage::SECRET])?;
        let allow =
            ["bucket", "allow", "--read", "--write", "--key", garage::KEY_ID, garage::BUCKET];
        self.ask_garage(first, &allow)?;
        Ok(())
    }

    /// Runs a Garage command on a node, and returns its output. Repeats the command until the node is ready.
    fn ask_garage(&mut self, file: &Path, arguments: &[&str]) -> Result<String, StartError> {
        let began = Instant::now();
        loop {
            let mut command = Command::new("garage");
            command.arg("-c").arg(file).args(arguments).stdin(Stdio::null());
            let output = command.output().map_err(|source| StartError::Program {
                program: "garage".to_owned(),
                advice: garage::ADVICE,
                source,
            })?;
            if output.status.success() {
                return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
            }
            self.find_ended("garage", garage::ADVICE)?;
            if began.elapsed() > COMMAND_TIMEOUT {
                return Err(StartError::Command {
                    command: format!("garage {}", arguments.join(" ")),
                    message: last_line(&output.stderr),
                });
            }
            std::thread::sleep(COMMAND_INTERVAL);
        }
    }

    fn start_redis(&mut self, fsync: &str, primary: Option<&str>) -> Result<(), StartError> {
        let port = free_ports(1)?[0];
        let directory = self.directory.path().join(format!("redis-{port}"));
        std::fs::create_dir(&directory).map_err(StartError::Directory)?;
        let mut command = Command::new("redis-server");
        command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""]);
        command.args(["--appendonly", "yes", "--appendfsync", fsync]).arg("--dir").arg(directory);
        if let Some(primary) = primary {
            command.args(["--replicaof", "127.0.0.1", primary]);
        }
        self.addresses.push(format!("redis://127.0.0.1:{port}"));
        self.spawn("redis-server", command, "install Debian's redis-server")
    }

    fn spawn(
        &mut self,
        name: &str,
        mut command: Command,
        advice: &'static str,
    ) -> Result<(), StartError> {
        let log = File::create(self.log(name, self.processes.len()));
        let log = log.map_err(StartError::Directory)?;
        let error_log = log.try_clone().map_err(StartError::Directory)?;
        command.stdin(Stdio::null()).stdout(log).stderr(error_log);
        let program = command.get_program().to_string_lossy().into_owned();
        let process =
            command.spawn().map_err(|source| StartError::Program { program, advice, source })?;
        self.processes.push(process);
        Ok(())
    }

    fn log(&self, name: &str, number: usize) -> PathBuf {
        self.directory.path().join(format!("{name}-{number}.log"))
    }

    /// Returns an error with the last line of the log if a process has ended.
    fn find_ended(&mut self, name: &str, advice: &'static str) -> Result<(), StartError> {
        for number in 0..self.processes.len() {
            if let Ok(Some(status)) = self.processes[number].try_wait() {
                let log = std::fs::read(self.log(name, number)).map_err(StartError::Directory)?;
                return Err(StartError::Ended { status, message: last_line(&log), advice });
            }
        }
        Ok(())
    }

    /// The ids of the processes that were started.
    pub(crate) fn process_ids(&self) -> Vec<u32> {
        self.processes.iter().map(Child::id).collect()
    }

    /// Stops the processes and waits for them.
    pub(crate) fn stop(self) {
        drop(self);
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let id = process.id().to_string();
            // If `kill` fails, or the process has already ended, the wait below handles that.
            let _ = Command::new("kill").args(["-INT", &id]).status();
        }
        let began = Instant::now();
        for process in &mut self.processes {
            while let Ok(None) = process.try_wait() {
                if began.elapsed() > STOP_TIMEOUT {
                    let _ = process.kill();
                    let _ = process.wait();
                    break;
                }
                std::thread::sleep(STOP_INTERVAL);
            }
        }
    }
}

fn last_line(log: &[u8]) -> String {
    let log = String::from_utf8_lossy(log);
    log.trim().lines().next_back().unwrap_or("nothing").to_owned()
}

/// Returns ports that are free for TCP. All are held until the last one is found, so that they differ.
fn free_ports(count: usize) -> Result<Vec<u16>, StartError> {
    let held: Vec<TcpListener> = (0..count)
        .map(|_| TcpListener::bind("127.0.0.1:0"))
        .collect::<Result<_, _>>()
        .map_err(|_| StartError::Ports)?;
    held.iter()
        .map(|listener| listener.local_addr().map(|address| address.port()))
        .collect::<Result<_, _>>()
        .map_err(|_| StartError::Ports)
}

/// Returns a base port for `quoit up`: one for which all its ports are free. From 32,768 on, outgoing connections could take them.
fn base_port() -> Result<u16, StartError> {
    let is_free = |port: u16| {
        UdpSocket::bind(("127.0.0.1", port)).is_ok()
            && [100, 170].iter().all(|it| TcpListener::bind(("127.0.0.1", port + it)).is_ok())
    };
    let mut bases = (31_000..32_500).step_by(10);
    bases.find(|base| (*base..base + 3).all(is_free)).ok_or(StartError::Ports)
}
