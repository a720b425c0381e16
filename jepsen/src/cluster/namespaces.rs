//! Isolates a whole test: the program restarts itself in new network, mount and process namespaces.
//!
//! Inside, the program is process 1. However it ends, even by SIGKILL, the kernel then ends every
//! process that it started, and removes the networks and the mounts with the last of them. Nothing is
//! visible outside, so tests that run at the same time cannot disturb each other.

use std::convert::Infallible;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use super::error::ClusterError;

/// Environment variable that is set inside the namespaces. Its name does not begin with `QUOIT_`,
/// because a node refuses unknown settings.
const INSIDE: &str = "JEPSEN_INSIDE";
/// System programs that the suite needs.
const TOOLS: [&str; 5] = ["unshare", "nsenter", "ip", "nft", "mount"];

/// Whether this process already runs inside the namespaces.
pub(crate) fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Checks for root and for the tools that the namespaces need.
pub(crate) fn check() -> Result<(), ClusterError> {
    if !rustix::process::geteuid().is_root() {
        return Err(ClusterError::Rights("this is not root".to_owned()));
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_there = |tool: &str| {
        let found = std::env::split_paths(&path).any(|directory| directory.join(tool).exists());
        found || std::path::Path::new("/usr/sbin").join(tool).exists()
    };
    match TOOLS.into_iter().find(|tool| !is_there(tool)) {
        Some(tool) => Err(ClusterError::Rights(format!("`{tool}` is not installed"))),
        None => Ok(()),
    }
}

/// Replaces this process by the same program inside new namespaces, and appends `extra_arguments` to its arguments.
/// Returns only if that fails.
///
/// # Errors
/// [`ClusterError::Rights`].
pub(crate) fn enter(extra_arguments: &[OsString]) -> Result<Infallible, ClusterError> {
    check()?;
    let program = std::env::current_exe();
    let program = program.map_err(|error| ClusterError::Rights(error.to_string()))?;
    let error = Command::new("unshare")
        .args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"])
        .args(["--propagation", "private"])
        .arg(program)
        .args(std::env::args_os().skip(1))
        .args(extra_arguments)
        .env(INSIDE, "1")
        .exec();
    Err(ClusterError::Rights(format!("`unshare` cannot be run: {error}")))
}
