//! Runs the `quoit` program and system programs.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::error::ClusterError;

/// Timeout of a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// The `quoit` program.
#[derive(Debug, Clone)]
pub(crate) struct Program {
    pub(crate) path: PathBuf,
}

impl Program {
    /// Finds the program: the named one, or else the one beside this program.
    ///
    /// # Errors
    /// [`ClusterError::Program`], which says how to build it.
    pub(crate) async fn find(named: Option<&Path>) -> Result<Self, ClusterError> {
        let beside = || {
            let own = std::env::current_exe().ok()?;
            Some(own.parent()?.join("quoit"))
        };
        let path = named.map(Path::to_owned).or_else(beside).unwrap_or_else(|| "quoit".into());
        let missing = |why: String| {
            let profile = if cfg!(debug_assertions) { "" } else { " --release" };
            ClusterError::Program(format!(
                "the quoit program cannot be run as {} ({why}): build it with `cargo build{profile}`, \
                 or name it with --quoit PATH",
                path.display()
            ))
        };
        let path = std::path::absolute(&path).map_err(|error| missing(error.to_string()))?;
        let program = Self { path: path.clone() };
        let version = program.run(&["--version"], COMMAND_TIMEOUT).await;
        let version = version.map_err(|error| missing(error.to_string()))?;
        if version.starts_with("quoit ") {
            Ok(program)
        } else {
            Err(missing(format!("it calls itself {:?}", version.trim())))
        }
    }

    /// Runs a command that needs no cluster, and returns what it prints.
    pub(crate) async fn run(
        &self,
        arguments: &[&str],
        timeout: Duration,
    ) -> Result<String, ClusterError> {
        run(&self.path.to_string_lossy(), arguments, "", timeout).await
    }

    pub(super) async fn ca_secret(&self, secret: &Path) -> Result<(), ClusterError> {
        self.run(&["ca", "secret", &secret.to_string_lossy()], COMMAND_TIMEOUT).await.map(drop)
    }

    pub(super) async fn ca_issue_client(
        &self,
        secret: &Path,
        out: &Path,
        contact_points: &[String],
    ) -> Result<(), ClusterError> {
        let (secret, out) = (secret.to_string_lossy(), out.to_string_lossy());
        let mut arguments =
            vec!["ca", "issue", "--secret-file", &secret, "--out", &out, "--for-client"];
        arguments.extend(["--role", "admin"]);
        for point in contact_points {
            arguments.extend(["--contact-point", point]);
        }
        self.run(&arguments, COMMAND_TIMEOUT).await.map(drop)
    }

    /// Runs a command of an operator, and returns what it prints.
    ///
    /// # Errors
    /// [`ClusterError::Command`].
    pub(crate) async fn output(
        &self,
        client: &Path,
        arguments: &[&str],
        timeout: Duration,
    ) -> Result<String, ClusterError> {
        let client = client.to_string_lossy();
        let mut all = vec!["--client", &client];
        all.extend(arguments);
        self.run(&all, timeout).await
    }
}

/// Runs a program with a text as its standard input. A failing exit status is an error.
pub(super) async fn run_with_input(
    program: &str,
    arguments: &[&str],
    input: &str,
) -> Result<(), ClusterError> {
    run(program, arguments, input, COMMAND_TIMEOUT).await.map(drop)
}

async fn run(
    program: &str,
    arguments: &[&str],
    input: &str,
    timeout: Duration,
) -> Result<String, ClusterError> {
    let failed = |message: String| ClusterError::Command {
        command: format!("{program} {}", arguments.join(" ")),
        message,
    };
    let work = async {
        let mut child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // A write error only means that the program ended without reading all of its input.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let output = tokio::time::timeout(timeout, work).await;
    let output = output.map_err(|_| failed(format!("it has not ended after {timeout:?}")))?;
    let output = output.map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        let text = String::from_utf8_lossy(&output.stderr);
        Err(failed(format!("{} {}", output.status, text.trim())))
    }
}
