//! `quoit reload`: makes a node on this host read its files again, and waits for the outcome.
//!
//! This needs no connection to the node, so it also works if the node's certificate has expired. `/proc/locks` names
//! the process that has locked the node's data directory. This process gets SIGHUP, and writes the outcome to its
//! audit log.
//!
//! `quoit up` finds the processes of nodes by `FileDisk::holder` instead, which also notices nodes in other containers.
//! Here `holder` would not do: it reads the process id from the lock file, where nodes of the first release do not
//! write it.

use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;

use crate::config::Config;

/// The file in a data directory that the node's process has locked.
const LOCK_FILE: &str = "LOCK";
/// How long to wait for the outcome.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(30);
/// Time between two looks at the audit log.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum length of a line of the audit log; a longer line is read in pieces.
const LINE_BYTES_MAX: usize = 16 << 10;

/// Why a node has not reloaded, or may not have reloaded.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// Nothing was done. Start the node instead.
    #[error("{node} is not running: no process uses {}", directory.display())]
    NotRunning {
        /// The node's name, or else its id.
        node: String,
        /// The data directory of the node.
        directory: PathBuf,
    },
    /// Nothing was done: this user may not search for the process, or may not send it a signal.
    #[error("{node} cannot be told to reload; run this as root, or as the user that runs the node")]
    NotTold {
        /// The node's name, or else its id.
        node: String,
        /// The system's error.
        source: io::Error,
    },
    /// Nothing has changed. Correct what the reason names, and reload again.
    #[error("{node} has not reloaded, and continues with what it has: {reason}")]
    Refused {
        /// The node's name, or else its id.
        node: String,
        /// The node's reason.
        reason: String,
    },
    /// The process ended before it wrote an outcome. The node's log says why.
    #[error("{0} has stopped and not reloaded: see its log")]
    Stopped(String),
    /// The node got the signal, but its outcome was not found. The node's log says whether it has reloaded.
    #[error("{node} was told to reload, but it is unknown whether it has: {reason}; see its log")]
    Unknown {
        /// The node's name, or else its id.
        node: String,
        /// Why the outcome is unknown.
        reason: String,
    },
}

/// Makes the node of a configuration read its files again. Returns the node's remark, if there is one: the changed
/// settings that need a restart.
///
/// # Errors
/// See [`RequestError`].
pub fn reload(config: &Config) -> Result<Option<String>, RequestError> {
    let node = config.node.label();
    let not_told = |source| RequestError::NotTold { node: node.clone(), source };
    // The node has locked the directories that work. Another one may give any error.
    let holders = config.node.directories().iter().map(|it| Ok(process_of(it)?.map(|id| (id, it))));
    let holder: Option<io::Result<_>> = holders.filter_map(Result::transpose).reduce(Result::or);
    let Some((process, home)) = holder.transpose().map_err(not_told)? else {
        return Err(RequestError::NotRunning {
            node,
            directory: config.node.data_directory.clone(),
        });
    };
    let audit = config.audit_in(home);
    // Open the log before sending the signal: only lines that are written after this are read.
    let log = AuditTail::open(&audit.file);
    let id = Pid::from_raw(process).expect("the id of a process is not 0");
    kill_process(id, Signal::HUP).map_err(|error| not_told(error.into()))?;
    let unknown = |reason: String| RequestError::Unknown { node: node.clone(), reason };
    if !audit.enabled {
        return Err(unknown("[audit] enabled is false".to_owned()));
    }
    let unreadable =
        |error: io::Error| unknown(format!("{} cannot be read: {error}", audit.file.display()));
    let mut log = log.map_err(unreadable)?;
    let began = Instant::now();
    while began.elapsed() < OUTCOME_TIMEOUT {
        while let Some(line) = log.next_line().map_err(unreadable)? {
            match outcome(&line) {
                None => {}
                Some(Ok(remark)) => return Ok(remark),
                Some(Err(reason)) => return Err(RequestError::Refused { node, reason }),
            }
        }
        if !Path::new(&format!("/proc/{process}")).exists() {
            return Err(RequestError::Stopped(node));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    let seconds = OUTCOME_TIMEOUT.as_secs();
    Err(unknown(format!("{} has no outcome after {seconds} s", audit.file.display())))
}

/// The id of the process that has locked a data directory; `None` if there is no such process.
fn process_of(directory: &Path) -> io::Result<Option<i32>> {
    let lock = match fs::metadata(directory.join(LOCK_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        lock => lock?,
    };
    let locks = fs::read_to_string("/proc/locks")?;
    for process in locks.lines().filter_map(|line| locking_process(line, lock.ino())) {
        if has_open(process, &lock)? {
            return Ok(Some(process));
        }
    }
    Ok(None)
}

/// The process in a line of `/proc/locks`, such as `3: FLOCK  ADVISORY  WRITE 708 fe:00:1054 0 EOF`, if the line is
/// about a file with this inode.
fn locking_process(line: &str, inode: u64) -> Option<i32> {
    let mut words = line.split_whitespace().skip(1);
    let is_lock = words.next() == Some("FLOCK");
    let process = words.nth(2)?.parse::<i32>().ok().filter(|process| *process > 0)?;
    let (_, locked) = words.next()?.rsplit_once(':')?;
    (is_lock && locked.parse::<u64>() == Ok(inode)).then_some(process)
}

/// Whether a process has a file open. An inode alone does not prove this, because files on two file systems may have
/// the same inode. The device in `/proc/locks` does not help: on some file systems `stat` reports another one.
fn has_open(process: i32, file: &Metadata) -> io::Result<bool> {
    let descriptors = match fs::read_dir(format!("/proc/{process}/fd")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        descriptors => descriptors?,
    };
    // Skip descriptors that were closed after `read_dir`.
    let mut open = descriptors.flatten().filter_map(|entry| fs::metadata(entry.path()).ok());
    Ok(open.any(|open| (open.dev(), open.ino()) == (file.dev(), file.ino())))
}

/// The fields of a line of the audit log that identify a reload and its outcome.
#[derive(Deserialize)]
struct Line {
    via: String,
    action: String,
    outcome: String,
    reason: Option<String>,
}

/// The outcome of a reload: the node's remark, or why the node refused. `None` if the line is about another action.
fn outcome(line: &[u8]) -> Option<Result<Option<String>, String>> {
    let line: Line = serde_json::from_slice(line).ok()?;
    if (line.via.as_str(), line.action.as_str()) != ("signal", "reload") {
        return None;
    }
    Some(match line.outcome.as_str() {
        "done" => Ok(line.reason),
        _ => Err(line.reason.unwrap_or_else(|| "its log says why".to_owned())),
    })
}

/// Reads the lines that are added to an audit log after [`AuditTail::open`]. Follows the log to its next file when
/// the node rotates it.
struct AuditTail {
    path: PathBuf,
    file: BufReader<File>,
    /// The beginning of a line whose end is not written yet.
    line: Vec<u8>,
}

impl AuditTail {
    fn open(path: &Path) -> io::Result<Self> {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::End(0))?;
        Ok(Self { path: path.to_owned(), file: BufReader::new(file), line: Vec::new() })
    }

    /// The next complete line; `None` if there is none yet.
    fn next_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            // Check this before reading: nothing is added to a file after its rotation, so the read then reaches the
            // end of the file. The other order could miss lines that were written in between.
            let is_rotated = self.is_rotated()?;
            let room = (LINE_BYTES_MAX - self.line.len()) as u64;
            self.file.by_ref().take(room).read_until(b'\n', &mut self.line)?;
            if self.line.ends_with(b"\n") || self.line.len() == LINE_BYTES_MAX {
                return Ok(Some(std::mem::take(&mut self.line)));
            }
            if !is_rotated {
                return Ok(None);
            }
            self.file = BufReader::new(File::open(&self.path)?);
            self.line.clear();
        }
    }

    /// Whether the log's path leads to another file than the open one.
    fn is_rotated(&self) -> io::Result<bool> {
        let own = self.file.get_ref().metadata()?;
        match fs::metadata(&self.path) {
            Ok(newest) => Ok((newest.dev(), newest.ino()) != (own.dev(), own.ino())),
            // The node has renamed the open file, and has not created the next one yet.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::OpenOptions;
    use std::io::Write;

    use super::*;

    #[test]
    fn the_process_that_has_locked_a_file_is_found_by_the_inode() {
        let line = "19: FLOCK  ADVISORY  WRITE 28263 fe:00:10022434 0 EOF";
        assert_eq!(locking_process(line, 10_022_434), Some(28_263));
        for other in [
            "19: FLOCK  ADVISORY  WRITE 28263 fe:00:10022435 0 EOF",
            "19: FLOCK  ADVISORY  WRITE -1 fe:00:10022434 0 EOF",
            "19: -> FLOCK  ADVISORY  WRITE 28263 fe:00:10022434 0 EOF",
            "2: POSIX  ADVISORY  WRITE 28263 fe:00:10022434 0 EOF",
            "19: FLOCK",
            "",
        ] {
            assert_eq!(locking_process(other, 10_022_434), None, "{other}");
        }
    }

    #[test]
    fn an_unused_directory_has_no_process() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(process_of(directory.path()).unwrap(), None);
        fs::write(directory.path().join(LOCK_FILE), "").unwrap();
        assert_eq!(process_of(directory.path()).unwrap(), None);
    }

    #[test]
    fn only_lines_about_reloads_by_signal_are_outcomes() {
        let line = |via: &str, action: &str, rest: &str| {
            format!(r#"{{"at":"now","via":"{via}","action":"{action}",{rest}}}"#).into_bytes()
        };
        let done = r#""outcome":"done""#;
        assert_eq!(outcome(&line("signal", "reload", done)), Some(Ok(None)));
        let refused = r#""outcome":"not_done","reason":"no key""#;
        assert_eq!(outcome(&line("signal", "reload", refused)), Some(Err("no key".to_owned())));
        assert_eq!(outcome(&line("quic", "reload", done)), None);
        assert_eq!(outcome(&line("signal", "drop_table", done)), None);
        assert_eq!(outcome(b"{"), None);
    }

    #[test]
    fn new_lines_are_read_whole_also_after_the_log_was_rotated() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.jsonl");
        fs::write(&path, "old\n").unwrap();
        let mut tail = AuditTail::open(&path).unwrap();
        let append = |path: &Path, text: &str| {
            let mut file = OpenOptions::new().append(true).create(true).open(path).unwrap();
            file.write_all(text.as_bytes()).unwrap();
        };
        assert_eq!(tail.next_line().unwrap(), None);
        append(&path, "on");
        assert_eq!(tail.next_line().unwrap(), None);
        append(&path, "e\ntwo\n");
        assert_eq!(tail.next_line().unwrap().unwrap(), b"one\n");
        let aside = directory.path().join("audit.jsonl.1");
        fs::rename(&path, &aside).unwrap();
        assert_eq!(tail.next_line().unwrap().unwrap(), b"two\n");
        assert_eq!(tail.next_line().unwrap(), None);
        append(&path, "three\n");
        assert_eq!(tail.next_line().unwrap().unwrap(), b"three\n");
        append(&path, &"x".repeat(LINE_BYTES_MAX + 1));
        assert_eq!(tail.next_line().unwrap().unwrap().len(), LINE_BYTES_MAX);
        assert_eq!(tail.next_line().unwrap(), None);
    }
}
