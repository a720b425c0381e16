//! One node: its directory, its process, and the faults that can hit both.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use quoit_client::NodeId;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::disk::{DIRECTORIES, DISK_BYTES, Disk, DiskKind};
use super::error::{ClusterError, file};
use super::membership::Standing;
use super::network::Network;
use super::program::{Program, run_with_input};

/// Maximum part of the log's end that an error shows, in bytes and in lines.
const LAST_BYTES: u64 = 8 << 10;
const LAST_LINES: usize = 6;
/// Distance between the numbers of two nodes that a host has one after the other: after q-3 comes q-103.
const NUMBERS_APART: u64 = 100;
/// Deadline for a node that stops after it has finished its work. The node itself allows 20 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);

/// A host and its node.
#[derive(Debug)]
pub(crate) struct Node {
    /// Number of the host, which is a part of its addresses.
    number: u16,
    /// The number in the node's name, such as `q-3`, and in that of its directory, `n3`.
    name_number: u64,
    /// The id that the cluster has given the node. `quoit init` numbers the nodes in the order of their names.
    pub(super) id: NodeId,
    pub(crate) standing: Standing,
    pub(crate) directory: PathBuf,
    /// The program that the next start runs.
    program: Program,
    /// Offset of the wall clock that the next start sets, in milliseconds.
    pub(crate) clock_offset_ms: i64,
    /// Additional offset of all nodes after the clocks jumped ahead, in milliseconds. It never
    /// decreases.
    pub(crate) age_ms: i64,
    disks: Vec<Disk>,
    /// Offset in the clock file, in milliseconds, which a running node adds as well.
    clock_moved_ms: i64,
    /// The planted bug to activate.
    plant: Option<String>,
    process: Option<Child>,
    is_paused: bool,
    /// Whether a nemesis has damaged files. A later snapshot may have links to those that nothing has read since.
    pub(crate) was_damaged: bool,
}

impl Node {
    pub(super) fn new(
        number: u16,
        directory: &Path,
        program: Program,
        plant: Option<String>,
    ) -> Self {
        let directory = directory.join(format!("n{number}"));
        Self {
            number,
            name_number: number.into(),
            id: NodeId(number.into()),
            standing: Standing::Member,
            directory,
            program,
            clock_offset_ms: 0,
            age_ms: 0,
            disks: Vec::new(),
            clock_moved_ms: 0,
            plant,
            process: None,
            is_paused: false,
            was_damaged: false,
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        self.id
    }

    pub(super) fn name(&self) -> String {
        format!("q-{}", self.name_number)
    }

    /// Prepares the host for another node, whose name was never used and which has a directory of its own.
    /// The files of the former node stay.
    pub(super) fn succeed(&mut self) -> Result<(), ClusterError> {
        self.name_number += NUMBERS_APART;
        self.directory = self.directory.with_file_name(format!("n{}", self.name_number));
        fs::create_dir_all(&self.directory).map_err(file("made", &self.directory))?;
        self.clock_offset_ms = 0;
        self.move_clock(0)
    }

    pub(super) fn configuration(&self) -> PathBuf {
        self.directory.join("quoit.toml")
    }

    /// Replaces the text of the configuration, for the next start.
    pub(super) fn edit_configuration(
        &self,
        edit: impl FnOnce(&str) -> String,
    ) -> Result<(), ClusterError> {
        let path = self.configuration();
        let text = fs::read_to_string(&path).map_err(file("read", &path))?;
        fs::write(&path, edit(&text)).map_err(file("written", &path))
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.data_of(0)
    }

    /// The data directory on one of several disks.
    pub(crate) fn data_of(&self, disk: usize) -> PathBuf {
        self.directory.join(directory_name(disk))
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.directory.join("log.txt")
    }

    fn clock_file(&self) -> PathBuf {
        self.directory.join("clock-offset")
    }

    /// Sets the offset of the wall clock, for the running node and for later starts.
    pub(crate) fn move_clock(&mut self, offset_ms: i64) -> Result<(), ClusterError> {
        let path = self.clock_file();
        let next = path.with_extension("next");
        // Replace the file atomically, because the node may read it at any time.
        fs::write(&next, offset_ms.to_string()).map_err(file("written", &next))?;
        fs::rename(&next, &path).map_err(file("written", &path))?;
        self.clock_moved_ms = offset_ms;
        Ok(())
    }

    /// Offset of the wall clock, in milliseconds, without `age_ms`, which all nodes share.
    pub(super) fn clock_offset(&self) -> i64 {
        self.clock_offset_ms + self.clock_moved_ms
    }

    /// Mounts a disk in memory on the data directory. The kernel removes it together with the
    /// namespaces.
    pub(super) async fn mount_disk(
        &mut self,
        kind: DiskKind,
        seed: u64,
    ) -> Result<(), ClusterError> {
        if kind == DiskKind::Plain {
            return Ok(());
        }
        for at in 0..if kind == DiskKind::Several { DIRECTORIES } else { 1 } {
            let data = self.data_of(at.into());
            fs::create_dir_all(&data).map_err(file("made", &data))?;
            if kind != DiskKind::Small {
                let seed = seed ^ u64::from(self.number) ^ u64::from(at) << 16;
                self.disks.push(Disk::mount(&data, DISK_BYTES, seed)?);
            }
        }
        if kind != DiskKind::Small {
            return Ok(());
        }
        let (size, data) =
            (format!("size={DISK_BYTES}"), self.data().to_string_lossy().into_owned());
        run_with_input("mount", &["-t", "tmpfs", "-o", &size, "jepsen", &data], "").await
    }

    /// Deletes the node's data. The node must not be running.
    pub(crate) fn wipe(&mut self) -> Result<(), ClusterError> {
        if !self.disks.is_empty() {
            self.disks.iter().for_each(Disk::replace);
            return Ok(());
        }
        let data = self.data();
        match fs::remove_dir_all(&data) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(file("removed", &data)(error)),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// The node's disks, if their power can be cut.
    pub(crate) fn disks(&self) -> &[Disk] {
        &self.disks
    }

    /// Whether a call of any disk has failed on purpose since the last call of this function.
    pub(crate) fn take_failed(&self) -> bool {
        self.disks.iter().filter(|disk| disk.take_failed()).count() > 0
    }

    pub(super) fn start(&mut self, network: &Network) -> Result<(), ClusterError> {
        let path = self.log();
        let log = OpenOptions::new().create(true).append(true).open(&path);
        let log = log.map_err(file("written", &path))?;
        let output = log.try_clone().map_err(file("written", &path))?;
        let at = usize::from(self.number) - 1;
        let (before, arguments) = network.command(at);
        let mut command = Command::new(before);
        command
            .args(arguments)
            .arg(&self.program.path)
            .args(["serve", "--stop-on-stdin-close", "--config"])
            .arg(self.configuration())
            .stdin(Stdio::piped())
            .stdout(Stdio::from(output))
            .stderr(Stdio::from(log))
            .process_group(0)
            .kill_on_drop(true);
        // The environment of the test must not configure the nodes.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("QUOIT_") {
                command.env_remove(name);
            }
        }
        command.env("QUOIT_CLOCK_OFFSET_MS", (self.age_ms + self.clock_offset_ms).to_string());
        command.env("QUOIT_CLOCK_OFFSET_FILE", self.clock_file());
        if network.has_names() {
            // The file has the node's first address.
            command.env("QUOIT_NODE_LISTEN", network.listen(at).to_string());
        }
        if let Some(bug) = &self.plant {
            command.env("PLANTED_BUG", bug);
        }
        let child = command.spawn();
        self.process = Some(child.map_err(file("started", &self.program.path))?);
        self.is_paused = false;
        Ok(())
    }

    /// Whether the requested bug is active. A node with a planted bug logs that at its start.
    pub(super) fn has_requested_bug(&self) -> bool {
        let mentions_bug = |text: String| text.contains("faulty on purpose");
        self.plant.is_none() || fs::read_to_string(self.log()).is_ok_and(mentions_bug)
    }

    /// Whether the node's program is this one.
    pub(super) fn runs(&self, program: &Program) -> bool {
        self.program.path == program.path
    }

    /// The program that the node runs.
    pub(super) fn program(&self) -> &Program {
        &self.program
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// The exit status, if the process has ended by itself.
    pub(super) fn ended(&mut self) -> Option<String> {
        let status = self.process.as_mut()?.try_wait().ok()??;
        Some(status.to_string())
    }

    /// The id of the node's process, unless the node was stopped.
    pub(crate) fn process_id(&self) -> Option<u32> {
        self.process.as_ref().and_then(Child::id)
    }

    fn signal(&self, signal: Signal) {
        let id = self.process_id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        if let Some(id) = id {
            // An error means that the process has just ended.
            let _ = kill_process(id, signal);
        }
    }

    /// Stops the process with SIGSTOP.
    pub(crate) fn pause(&mut self) {
        self.signal(Signal::STOP);
        self.is_paused = true;
    }

    /// Resumes the process if it was stopped.
    pub(crate) fn resume(&mut self) {
        if std::mem::take(&mut self.is_paused) {
            self.signal(Signal::CONT);
        }
    }

    /// Lets the process finish its work (SIGTERM), and waits until it has ended. The next start runs
    /// `program`.
    pub(super) async fn stop_for(&mut self, program: &Program) -> Result<(), ClusterError> {
        self.signal(Signal::TERM);
        if let Some(mut child) = self.process.take() {
            let ended = timeout(STOP_TIMEOUT, child.wait()).await;
            if !matches!(ended, Ok(Ok(status)) if status.success()) {
                let (id, after) = (self.id, STOP_TIMEOUT.as_secs());
                return Err(ClusterError::Wrong(format!(
                    "{id} does not stop well within {after} s after SIGTERM"
                )));
            }
        }
        self.program = program.clone();
        Ok(())
    }

    /// Sends SIGKILL without waiting for the end of the process.
    pub(super) fn send_kill(&mut self) {
        if let Some(child) = &mut self.process {
            let _ = child.start_kill();
        }
    }

    /// Sends SIGKILL and waits until the process has ended.
    pub(crate) async fn kill(&mut self) {
        if let Some(mut child) = self.process.take() {
            let _ = child.start_kill();
            let _ = child.wait().await;
        }
        self.is_paused = false;
    }

    /// The last lines of the node's log.
    pub(super) fn last_lines(&self) -> String {
        let tail = || -> std::io::Result<String> {
            let mut log = File::open(self.log())?;
            let length = log.metadata()?.len();
            log.seek(SeekFrom::Start(length.saturating_sub(LAST_BYTES)))?;
            let mut bytes = Vec::new();
            log.take(LAST_BYTES).read_to_end(&mut bytes)?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        let text = tail().unwrap_or_else(|error| format!("(cannot be read: {error})"));
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(LAST_LINES)..].join("\n")
    }
}

/// The name of the data directory on a node's disk, which is counted from 0.
pub(super) fn directory_name(disk: usize) -> String {
    if disk == 0 { "data".to_owned() } else { format!("data-{}", disk + 1) }
}
