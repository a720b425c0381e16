//! The cursor after the last event that `quoit watch` has printed: for the user after Ctrl-C, and in a file after a kill.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use quoit_client::feed::Cursor;

use crate::failure::CommandError;
use crate::interrupt::when_interrupted;
use crate::output::note;

/// Maximum size of a file with a cursor.
const FILE_BYTES_MAX: u64 = 4 << 10;
/// How long a signal waits for the end of a write. The reader of a pipe may never take it.
const WRITE_PATIENCE: Duration = Duration::from_secs(1);
/// How often a signal checks whether the write has ended.
const WRITE_POLL: Duration = Duration::from_millis(1);

/// The position of the output. Clones share it.
#[derive(Clone)]
pub(super) struct Bookmark {
    cursor: Arc<Mutex<Cursor>>,
    /// Held from the beginning of a write until the cursor has followed it.
    writing: Arc<Mutex<()>>,
    file: Option<PathBuf>,
}

impl Bookmark {
    /// Saves the first cursor, and makes signals print the latest one before they end the process.
    pub(super) fn new(cursor: Cursor, file: Option<PathBuf>) -> Result<Self, CommandError> {
        file.iter().try_for_each(|path| save(path, &cursor))?;
        let bookmark = Self { cursor: Arc::new(Mutex::new(cursor)), writing: Arc::default(), file };
        let shared = bookmark.clone();
        if !when_interrupted(move || shared.on_interrupted()) {
            note("the system gives no signals: use --json or --cursor-file to learn the cursor");
        }
        Ok(bookmark)
    }

    pub(super) fn cursor(&self) -> Cursor {
        self.cursor.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Writes events, and then moves to the cursor after them. So a kill in between repeats events, and loses none.
    pub(super) fn advance(
        &self,
        cursor: Cursor,
        write: impl FnOnce() -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let _writing = self.writing.lock();
        write()?;
        if cursor == self.cursor() {
            return Ok(());
        }
        self.cursor.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&cursor);
        self.file.iter().try_for_each(|path| save(path, &cursor))
    }

    /// How to continue, for a message.
    pub(super) fn advice(&self) -> String {
        format!("continue with --from {}", self.cursor())
    }

    fn on_interrupted(&self) {
        let began = Instant::now();
        while began.elapsed() < WRITE_PATIENCE {
            if let Ok(writing) = self.writing.try_lock() {
                // No further event may be printed before the process ends.
                std::mem::forget(writing);
                break;
            }
            thread::sleep(WRITE_POLL);
        }
        note(&format!("quoit: interrupted; {}", self.advice()));
    }
}

/// The cursor in a file; `None` if the file does not exist.
pub(super) fn read(path: &Path) -> Result<Option<Cursor>, CommandError> {
    let unusable = |reason: &dyn std::fmt::Display| {
        CommandError::BadInput(format!("{} has no cursor: {reason}", path.display()))
    };
    let mut text = String::new();
    match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text)) {
        Ok(_) => text.trim().parse().map(Some).map_err(|error| unusable(&error)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(unusable(&error)),
    }
}

/// Replaces the file at once, so that a kill leaves a whole cursor.
fn save(path: &Path, cursor: &Cursor) -> Result<(), CommandError> {
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let written =
        File::create(&new).and_then(|mut file| file.write_all(format!("{cursor}\n").as_bytes()));
    written.and_then(|()| std::fs::rename(&new, path)).map_err(|error| {
        CommandError::NotDone(format!("the cursor cannot be saved in {}: {error}", path.display()))
    })
}
