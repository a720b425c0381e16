//! The program's log: lines on standard error, where systemd's journal reads them. Its level can be changed while the
//! program runs.

use std::io::{self, IsTerminal};

use tracing_subscriber::Registry;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt;

use crate::config::{LogFormat, LogSettings};

/// The target of the lines of the library that speaks S3.
const S3_CLIENT: &str = "object_store";

/// The log cannot be started, or its level cannot be changed. The log continues as it was.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The level is not understood.
    #[error("log.level is not understood: {0}")]
    Level(String),
    /// Another log was started in this process.
    #[error("the log cannot be changed: {0}")]
    Taken(String),
}

/// Changes the level of a running log.
#[derive(Debug, Clone)]
pub struct LogLevel(reload::Handle<Targets, Registry>);

impl LogLevel {
    /// Sets another level, such as `info,quoit_node=debug`.
    ///
    /// # Errors
    /// See [`LogError`].
    pub fn set(&self, level: &str) -> Result<(), LogError> {
        let filter = targets(level)?;
        self.0.reload(filter).map_err(|error| LogError::Taken(error.to_string()))
    }
}

/// Starts the log of this process. Works only once.
///
/// # Errors
/// See [`LogError`].
pub fn start(settings: &LogSettings) -> Result<LogLevel, LogError> {
    let (filter, handle) = reload::Layer::new(targets(&settings.level)?);
    // If nobody reads standard error, lines are lost. To report this there too would panic.
    let lines = tracing_subscriber::fmt::layer().with_writer(io::stderr).log_internal_errors(false);
    let registry = tracing_subscriber::registry().with(filter);
    match settings.format {
        LogFormat::Text => registry.with(lines.with_ansi(io::stderr().is_terminal())).try_init(),
        LogFormat::Json => registry.with(lines.json()).try_init(),
    }
    .map_err(|error| LogError::Taken(error.to_string()))?;
    Ok(LogLevel(handle))
}

fn targets(level: &str) -> Result<Targets, LogError> {
    let targets: Targets = level.parse().map_err(|error| LogError::Level(format!("{error}")))?;
    // The client of S3 logs each repetition of a request. The backups log a failure once, with its cause.
    let is_named = targets.iter().any(|(target, _)| target == S3_CLIENT);
    Ok(if is_named { targets } else { targets.with_target(S3_CLIENT, LevelFilter::OFF) })
}
