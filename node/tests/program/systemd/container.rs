//! A container with its own systemd, booted in about a second by systemd-nspawn. Its root is a volatile overlay over
//! this host's files, so nothing that is written there remains.
//!
//! Everything runs in its own mount and process namespace, whose first process is a child of the test. When this
//! process ends, the whole container ends. `timeout` ends it even if the test was killed.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use quoit_sandbox::{Signal, describe, find_program, signal, until, wanted};

/// Maximum lifetime of a container, in seconds.
const LIFE_SECONDS: &str = "600";
/// Maximum duration of a command in the container, in seconds.
const COMMAND_SECONDS: &str = "180";

/// The script that becomes the container: joins its own cgroups, if the host has such a hierarchy, and executes
/// systemd-nspawn.
const BOOT: &str = r#"
set -eu
mount --bind / "$ROOT"
for hierarchy in /sys/fs/cgroup/systemd /sys/fs/cgroup/unified /sys/fs/cgroup; do
    if [ -w "$hierarchy/cgroup.procs" ]; then
        mkdir -p "$hierarchy/$NAME"
        echo 0 > "$hierarchy/$NAME/cgroup.procs"
    fi
done
exec systemd-nspawn --quiet --directory="$ROOT" --volatile=overlay --machine="$NAME" --boot \
    --register=no --keep-unit --private-network --console=pipe --link-journal=no \
    --resolv-conf=off --timezone=off "$@" systemd.unit=basic.target
"#;

/// What this host lacks to run a container; `None` if it lacks nothing.
pub(super) fn missing() -> Option<&'static str> {
    if !rustix::process::geteuid().is_root() {
        return Some("root");
    }
    if find_program("systemd-nspawn").is_none() {
        return Some("systemd-nspawn");
    }
    let namespaces = ["--mount", "--propagation", "private", "--pid", "--fork", "true"];
    let unshared = Command::new("unshare").args(namespaces).output();
    (!unshared.is_ok_and(|it| it.status.success())).then_some("the right to create namespaces")
}

/// A booted container. It ends when this is dropped.
pub(super) struct Container {
    name: String,
    /// The process `timeout`. All processes of the container are its descendants.
    process: Child,
    /// The container's systemd, by its process id on this host.
    init: u32,
    /// The mount point of the root, and the nodes' data, which needs a real disk.
    _scratch: tempfile::TempDir,
}

impl Container {
    /// Boots a container. `binds` are files and directories of the host, with their paths in the container, where
    /// they are read-only.
    ///
    /// # Errors
    /// Why the container did not boot, with its output.
    pub(super) fn boot(binds: &[(&Path, &str)]) -> Result<Self, String> {
        let scratch = tempfile::tempdir().map_err(|error| error.to_string())?;
        // Containers run at the same time, and each needs cgroups of its own.
        let name =
            format!("quoit-test{}", scratch.path().file_name().unwrap_or_default().display());
        let console = scratch.path().join("console.txt");
        let process = start(&name, scratch.path(), &console, binds)
            .map_err(|error| format!("unshare: {error}"))?;
        let mut container = Self { name, process, init: 0, _scratch: scratch };
        let mut ended = None;
        until("the container boots or ends", || {
            ended = container.process.try_wait().expect("it was started here");
            container.init = find_init(container.process.id()).unwrap_or(0);
            ended.is_some() || (container.init != 0 && container.is_running())
        });
        match ended {
            Some(status) => Err(format!("it ended ({status}):\n{}", read(&console))),
            None => Ok(container),
        }
    }

    /// Whether systemd is up. Commands wait for this, because systemd loses signals that come earlier.
    fn is_running(&self) -> bool {
        let output = self.command("systemctl is-system-running").output();
        output.is_ok_and(|output| matches!(output.stdout.trim_ascii(), b"running" | b"degraded"))
    }

    /// A shell command in the container.
    pub(super) fn command(&self, script: &str) -> Command {
        let mut command = Command::new("timeout");
        command
            .args([COMMAND_SECONDS, "nsenter", "--target", &self.init.to_string()])
            .args(["--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup", "--"])
            .args(["env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C.UTF-8"])
            .args(["QUOIT_CLIENT=/etc/quoit/client", "sh", "-euc", script])
            .stdin(Stdio::null());
        command
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        let output = self.command(script).output().expect("nsenter is there");
        assert!(output.status.success(), "{script}: {}", describe(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs a command that must fail, and returns its output.
    #[track_caller]
    pub(super) fn fails(&self, script: &str) -> String {
        let output = self.command(script).output().expect("nsenter is there");
        assert!(!output.status.success(), "{script}: {}", describe(&output));
        describe(&output)
    }

    /// Waits until a command's output satisfies `is_right`.
    #[track_caller]
    pub(super) fn wait(&self, script: &str, is_right: impl Fn(&str) -> bool) {
        until(&format!("`{script}` has the right output"), || {
            wanted(self.run(script), |it| is_right(it))
        });
    }

    /// The logs of the nodes, with the messages of systemd about them.
    pub(super) fn journal(&self) -> String {
        let all = "journalctl --no-pager --output=short-precise --unit='quoit*' --lines=200";
        let output = self.command(all).output().expect("nsenter is there");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.journal());
        }
        // Kill the first process of the namespace. All others end with it.
        for child in children(self.process.id()) {
            signal(Signal::KILL, child);
        }
        let _ = self.process.wait();
        until("the container ends", || !is_there(self.init));
        for hierarchy in ["systemd", "unified", ""] {
            let directory = Path::new("/sys/fs/cgroup").join(hierarchy).join(&self.name);
            remove_groups(&directory);
        }
    }
}

fn start(
    name: &str,
    scratch: &Path,
    console: &Path,
    binds: &[(&Path, &str)],
) -> std::io::Result<Child> {
    let root = scratch.join("root");
    let state = scratch.join("state");
    fs::create_dir(&root)?;
    fs::create_dir(&state)?;
    let console = File::create(console)?;
    let mut command = Command::new("timeout");
    command
        .args(["--signal=KILL", LIFE_SECONDS, "unshare", "--mount", "--propagation", "private"])
        .args(["--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", BOOT, "sh"])
        .arg(format!("--bind={}:/var/lib/quoit", state.display()))
        .env("ROOT", &root)
        .env("NAME", name)
        .stdin(Stdio::null())
        .stdout(console.try_clone()?)
        .stderr(console);
    for (from, to) in binds {
        command.arg(format!("--bind-ro={}:{to}", from.display()));
    }
    command.spawn()
}

/// Finds the container's systemd among the descendants of a process.
fn find_init(process: u32) -> Option<u32> {
    let name = fs::read_to_string(format!("/proc/{process}/comm")).ok()?;
    if name.trim() == "systemd" {
        return Some(process);
    }
    children(process).into_iter().find_map(find_init)
}

fn children(process: u32) -> Vec<u32> {
    let list = fs::read_to_string(format!("/proc/{process}/task/{process}/children"));
    let list = list.unwrap_or_default();
    list.split_whitespace().filter_map(|child| child.parse().ok()).collect()
}

fn is_there(process: u32) -> bool {
    Path::new("/proc").join(process.to_string()).exists()
}

/// Removes a cgroup and those below it. They are empty, because their processes have ended.
fn remove_groups(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            remove_groups(&entry.path());
        }
    }
    let _ = fs::remove_dir(directory);
}

fn read(path: &Path) -> String {
    let mut text = Vec::new();
    if let Ok(file) = File::open(path) {
        let _ = file.take(64 << 10).read_to_end(&mut text);
    }
    String::from_utf8_lossy(&text).into_owned()
}
