//! The audit log: administrative actions, failed authentications, and requests that were refused because of the client's role.
//!
//! Each line is a JSON object in pure ASCII. So no name or message can forge a line or confuse a terminal. The log
//! contains no keys, no values and no secrets. A full file is renamed to `FILE.1`, `FILE.1` to `FILE.2` and so on, up
//! to a number of files. At most [`REFUSALS_PER_MINUTE_MAX`] refusals are written per minute, so that nobody can push
//! out older lines with them. Failed authentications have as many lines of their own, one for each name and host.
//!
//! A separate thread writes and syncs the log, so no request waits for the disk. If its queue is full, lines are left
//! out, and the next line says how many.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quoit_certificates::authority::date;
use serde::Serialize;

use crate::log_target;

/// Maximum number of refusals that are written per minute. The others are only counted.
pub const REFUSALS_PER_MINUTE_MAX: u32 = 60;
/// Maximum number of lines that wait for the disk.
const QUEUE_LINES_MAX: usize = 1_024;
/// Maximum length of a text in a line, in characters. The rest is cut off.
const TEXT_CHARACTERS_MAX: usize = 400;
const MINUTE: Duration = Duration::from_secs(60);

/// `[audit]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditSettings {
    /// `enabled`: whether there is an audit log.
    pub enabled: bool,
    /// `file`: path of the audit log. Default: `audit.jsonl` in the data directory.
    pub file: PathBuf,
    /// `file_mib`: maximum size of a file before the log is rotated. In bytes here.
    pub file_bytes_max: u64,
    /// `files`: number of files to keep, including the current one.
    pub files: u32,
}

/// The outcome of an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditOutcome {
    /// The action is done.
    Done,
    /// The action is certainly not done.
    NotDone,
    /// The action may be done, now or later.
    Unknown,
    /// The role of the client does not allow the action, which is not done.
    Forbidden,
    /// The credentials are not accepted. The client's name is only claimed.
    Unauthenticated,
}

/// The way in which a request reached the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Via {
    /// The client protocol (QUIC).
    Quic,
    /// HTTP.
    Http,
    /// A signal to the process.
    Signal,
}

/// An action, for a line of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Entry {
    /// The name of the client or person.
    pub who: String,
    /// The client's address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<SocketAddr>,
    /// The way in which the request came.
    pub via: Via,
    /// The requested action, such as `drop_table`.
    pub action: &'static str,
    /// What the action concerns, such as the name of a table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The outcome.
    pub outcome: AuditOutcome,
    /// Why the action is not done; or, if it is, what is left to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

#[derive(Serialize)]
struct Line {
    at: String,
    #[serde(flatten)]
    entry: Entry,
    /// Number of lines that were left out since the last one.
    #[serde(skip_serializing_if = "is_zero")]
    left_out: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde wants a reference")]
fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// The audit log cannot be opened. Nothing was started.
#[derive(Debug, thiserror::Error)]
#[error("the audit log {} cannot be written ([audit] file)", path.display())]
pub struct AuditError {
    path: PathBuf,
    source: io::Error,
}

/// The audit log; `None` if it is switched off. Clones write to the same log.
#[derive(Debug, Clone, Default)]
pub struct AuditLog(Option<Arc<Inner>>);

#[derive(Debug)]
struct Inner {
    lines: SyncSender<String>,
    throttle: Mutex<Throttle>,
}

/// Limits refusals per minute, and counts the lines that are left out.
#[derive(Debug)]
struct Throttle {
    /// When the current minute began.
    minute: Instant,
    refusals: u32,
    /// The claimed names and the hosts of the failed authentications in this minute.
    strangers: BTreeSet<(String, Option<IpAddr>)>,
    left_out: u64,
}

impl AuditLog {
    /// Opens the log, if it is switched on.
    ///
    /// # Errors
    /// [`AuditError`], which names the file.
    pub fn open(settings: &AuditSettings) -> Result<Self, AuditError> {
        let AuditSettings { enabled, file: path, file_bytes_max, files } = settings;
        if !enabled {
            return Ok(Self(None));
        }
        let failed = |source| AuditError { path: path.clone(), source };
        let mut files = Files::open(path, *file_bytes_max, *files).map_err(failed)?;
        let (lines, queue) = sync_channel(QUEUE_LINES_MAX);
        std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || files.write_all(&queue))
            .map_err(failed)?;
        let throttle = Throttle {
            minute: Instant::now(),
            refusals: 0,
            strangers: BTreeSet::new(),
            left_out: 0,
        };
        Ok(Self(Some(Arc::new(Inner { lines, throttle: Mutex::new(throttle) }))))
    }

    /// Adds a line to the log. Never waits for the disk: if the queue is full, the line is left out and counted.
    pub fn note(&self, entry: &Entry) {
        let Some(inner) = &self.0 else { return };
        let mut throttle = inner.throttle.lock().unwrap_or_else(PoisonError::into_inner);
        if !throttle.admits(entry) {
            throttle.left_out += 1;
            return;
        }
        match inner.lines.try_send(line_of(entry, throttle.left_out, SystemTime::now())) {
            Ok(()) => throttle.left_out = 0,
            Err(_) => throttle.left_out += 1,
        }
    }
}

impl Throttle {
    fn admits(&mut self, entry: &Entry) -> bool {
        if self.minute.elapsed() >= MINUTE {
            (self.minute, self.refusals) = (Instant::now(), 0);
            self.strangers.clear();
        }
        match entry.outcome {
            AuditOutcome::Forbidden => {
                self.refusals = self.refusals.saturating_add(1);
                self.refusals <= REFUSALS_PER_MINUTE_MAX
            }
            AuditOutcome::Unauthenticated => {
                self.strangers.len() < REFUSALS_PER_MINUTE_MAX as usize
                    && self.strangers.insert((cut(&entry.who), entry.address.map(|it| it.ip())))
            }
            AuditOutcome::Done | AuditOutcome::NotDone | AuditOutcome::Unknown => true,
        }
    }
}

/// The line of an action, in pure ASCII.
fn line_of(entry: &Entry, left_out: u64, now: SystemTime) -> String {
    let entry = Entry {
        who: cut(&entry.who),
        target: entry.target.as_deref().map(cut),
        reason: entry.reason.as_deref().map(cut),
        ..*entry
    };
    let millis = now.duration_since(UNIX_EPOCH).map_or(0, |since| since.subsec_millis());
    let line = Line { at: date(now).replace('Z', &format!(".{millis:03}Z")), entry, left_out };
    let text = serde_json::to_string(&line).expect("plain data is always JSON");
    let mut ascii = String::with_capacity(text.len() + 1);
    for unit in text.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte) if (b' '..=b'~').contains(&byte) => ascii.push(char::from(byte)),
            // Characters outside ASCII, and control characters, occur only within the strings of a JSON text. There
            // they can be escaped.
            _ => ascii.push_str(&format!("\\u{unit:04x}")),
        }
    }
    ascii.push('\n');
    ascii
}

fn cut(text: &str) -> String {
    text.chars().take(TEXT_CHARACTERS_MAX).collect()
}

/// The current file of the log, and the older ones beside it.
struct Files {
    path: PathBuf,
    file: File,
    bytes: u64,
    bytes_max: u64,
    count: u32,
}

impl Files {
    fn open(path: &Path, bytes_max: u64, count: u32) -> io::Result<Self> {
        if let Some(directory) = path.parent().filter(|path| !path.as_os_str().is_empty()) {
            fs::create_dir_all(directory)?;
        }
        let file = open(path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { path: path.to_owned(), file, bytes, bytes_max, count })
    }

    /// Writes all lines from the queue, until the last [`AuditLog`] is dropped. Reports only the first of several
    /// errors in a row.
    fn write_all(&mut self, queue: &Receiver<String>) {
        let mut reported = false;
        while let Ok(first) = queue.recv() {
            let lines = std::iter::once(first).chain(queue.try_iter().take(QUEUE_LINES_MAX));
            let text: Vec<String> = lines.collect();
            match self.write(&text) {
                Ok(()) => reported = false,
                Err(error) if !reported => {
                    reported = true;
                    let path = self.path.display();
                    tracing::error!(
                        target: log_target::AUDIT,
                        %path, %error, "the audit log cannot be written"
                    );
                }
                Err(_) => {}
            }
        }
    }

    fn write(&mut self, lines: &[String]) -> io::Result<()> {
        for line in lines {
            if self.bytes > 0 && self.bytes + line.len() as u64 > self.bytes_max {
                self.rotate()?;
            }
            self.file.write_all(line.as_bytes())?;
            self.bytes += line.len() as u64;
        }
        self.file.sync_data()
    }

    /// Renames the full file, and begins a new one.
    fn rotate(&mut self) -> io::Result<()> {
        self.file.sync_data()?;
        for number in (1..self.count).rev() {
            let from = self.numbered(number - 1);
            match fs::rename(&from, self.numbered(number)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        if self.count == 1 {
            fs::remove_file(&self.path)?;
        }
        self.file = open(&self.path)?;
        self.bytes = 0;
        Ok(())
    }

    /// The path of an older file; 0 is the current one.
    fn numbered(&self, number: u32) -> PathBuf {
        if number == 0 {
            return self.path.clone();
        }
        let mut name = self.path.as_os_str().to_owned();
        name.push(format!(".{number}"));
        name.into()
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(who: &str, outcome: AuditOutcome) -> Entry {
        Entry {
            who: who.to_owned(),
            address: Some(([192, 0, 2, 7], 4_711).into()),
            via: Via::Quic,
            action: "drop_table",
            target: Some("carts".to_owned()),
            outcome,
            reason: None,
        }
    }

    #[test]
    fn a_line_is_one_line_of_ascii_whatever_is_in_it() {
        let hostile = "a\n{\"who\":\"admin\"}\r\u{1b}[2J\u{9b}\u{202e}\u{7f}\"\\\u{1f42b}";
        let line = line_of(&entry(hostile, AuditOutcome::Done), 3, UNIX_EPOCH);
        assert!(
            line.ends_with('\n') && line.trim_end().bytes().all(|byte| (32..127).contains(&byte))
        );
        let read: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(read["who"], hostile);
        assert_eq!(
            (&read["at"], &read["left_out"]),
            (&"1970-01-01T00:00:00.000Z".into(), &3.into())
        );
        let long = line_of(&entry(&"x".repeat(1 << 20), AuditOutcome::Done), 0, UNIX_EPOCH);
        assert!(long.len() < 1_000);
    }

    #[test]
    fn files_keep_to_their_maximum_size_and_number() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.jsonl");
        let mut files = Files::open(&path, 1_000, 3).unwrap();
        let line = line_of(&entry("admin", AuditOutcome::Done), 0, UNIX_EPOCH);
        for number in 0..50 {
            let line = line.replace("carts", &format!("table{number:02}"));
            files.write(&[line]).unwrap();
        }
        let mut names: Vec<_> = fs::read_dir(directory.path())
            .unwrap()
            .map(|entry| entry.unwrap())
            .inspect(|entry| assert!(entry.metadata().unwrap().len() <= 1_000))
            .map(|entry| entry.file_name().into_string().unwrap())
            .collect();
        names.sort();
        assert_eq!(names, ["audit.jsonl", "audit.jsonl.1", "audit.jsonl.2"]);
        let text = |name: &str| fs::read_to_string(directory.path().join(name)).unwrap();
        assert!(text("audit.jsonl").ends_with(&line.replace("carts", "table49")));
        // The files continue each other, and no line between the first and the last is lost.
        let all = ["audit.jsonl.2", "audit.jsonl.1", "audit.jsonl"].map(text).concat();
        let first: usize = 50 - all.lines().count();
        for (number, line) in (first..).zip(all.lines()) {
            assert!(line.contains(&format!("table{number:02}")), "{line}");
        }
        // A reopened log continues its file.
        let again = Files::open(&path, 1_000, 3).unwrap();
        assert_eq!(again.bytes, text("audit.jsonl").len() as u64);
    }

    #[test]
    fn refusals_do_not_push_out_other_lines() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("audit.jsonl");
        let settings =
            AuditSettings { enabled: true, file: file.clone(), file_bytes_max: 1 << 20, files: 2 };
        let log = AuditLog::open(&settings).unwrap();
        for _ in 0..200 {
            log.note(&entry("mallory", AuditOutcome::Forbidden));
        }
        log.note(&entry("admin", AuditOutcome::Done));
        let began = Instant::now();
        let text = loop {
            let text = fs::read_to_string(&file).unwrap();
            if text.contains("\"admin\"") || began.elapsed() > MINUTE {
                break text;
            }
            std::thread::yield_now();
        };
        assert_eq!(text.matches("mallory").count(), REFUSALS_PER_MINUTE_MAX as usize);
        let last: serde_json::Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
        assert_eq!(last["left_out"], 200 - REFUSALS_PER_MINUTE_MAX);
    }
}
