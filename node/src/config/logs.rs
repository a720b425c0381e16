//! `[log]` and `[audit]`: the program's log and the audit log.

use std::path::Path;

use quoit_server::audit::AuditSettings;
use tracing_subscriber::filter::{LevelFilter, Targets};

use super::AUDIT_FILE;
use super::document::Section;

/// `[log]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSettings {
    /// `level`: `info`, or a list such as `info,quoit_node=debug`.
    pub level: String,
    /// `format`: text for people or JSON for programs.
    pub format: LogFormat,
}

/// Format of the program's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Text for people.
    Text,
    /// One JSON object per line.
    Json,
}

pub(super) fn read_log(section: &mut Section<'_>) -> LogSettings {
    let level = section.text("level").unwrap_or_else(|| "info".to_owned());
    if let Err(message) = check_level(&level) {
        section.wrong("level", message);
    }
    let words = [("text", LogFormat::Text), ("json", LogFormat::Json)];
    LogSettings { level, format: section.word("format", &words, LogFormat::Text) }
}

/// Refuses a misspelt level. The parser would take it for the name of a module, and log nothing else.
fn check_level(level: &str) -> Result<(), String> {
    for part in level.split(',') {
        let bare = part.rsplit_once('=').map_or(part, |(_, level)| level);
        if bare.trim().parse::<LevelFilter>().is_err() {
            return Err(format!(
                "{bare:?} is none of \"off\", \"error\", \"warn\", \"info\", \"debug\", \"trace\""
            ));
        }
    }
    level.parse::<Targets>().map(|_| ()).map_err(|error| error.to_string())
}

pub(super) fn read_audit(
    section: &mut Section<'_>,
    directory: &Path,
    data: &Path,
) -> AuditSettings {
    AuditSettings {
        enabled: section.switch("enabled", true),
        file: section.path("file", directory).unwrap_or_else(|| data.join(AUDIT_FILE)),
        files: section.number("files", 1..=100, 4),
        file_bytes_max: section.number("file_mib", 1..=1_024, 8) << 20,
    }
}
