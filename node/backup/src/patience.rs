//! Repeats the requests that read, and tells an object that the server cannot deliver from an outage of the server.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::error::BackupError;

/// The pauses between the attempts, in seconds.
const PAUSES_SECONDS: [u64; 7] = [1, 2, 4, 8, 15, 15, 15];
/// How long after the first failure a pause may begin. An attempt takes long too if the server is silent.
const FAILING_MAX: Duration = Duration::from_secs(60);
/// Maximum number of objects that are waited for in vain. Afterwards there are pauses only while lists fail too.
const AWAITED_MAX: usize = 3;

/// Is told a note for people and the length of a pause, and returns after this pause.
type Wait = Box<dyn Fn(&str, Duration) + Send + Sync>;

/// How failed reads are treated. The default makes no pauses.
#[derive(Default)]
pub(crate) struct Patience {
    wait: Option<Wait>,
    /// The objects that the server has not delivered. Nobody waits for them a second time.
    undelivered: Mutex<BTreeSet<String>>,
}

impl Patience {
    pub(crate) fn new(wait: Wait) -> Self {
        Self { wait: Some(wait), ..Self::default() }
    }

    pub(crate) fn has_undelivered(&self) -> bool {
        !self.undelivered().is_empty()
    }

    /// Repeats a request for about a minute while the server fails.
    pub(crate) fn repeat<T>(
        &self,
        path: &str,
        mut request: impl FnMut() -> Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        let mut result = request();
        let Some(wait) = &self.wait else { return result };
        let began = Instant::now();
        for seconds in PAUSES_SECONDS {
            let Err(error @ BackupError::Unavailable { .. }) = &result else { break };
            if began.elapsed() > FAILING_MAX || self.undelivered().contains(path) {
                break;
            }
            let note = format!("{error}; reading {path} again in {seconds} s");
            wait(&note, Duration::from_secs(seconds));
            result = request();
        }
        result
    }

    /// Repeats the reading of an object. If it keeps failing while `list` succeeds, the error is one of this object.
    pub(crate) fn read(
        &self,
        path: &str,
        mut get: impl FnMut() -> Result<(), BackupError>,
        list: impl Fn() -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        let waits = self.undelivered().len() < AWAITED_MAX;
        match if waits { self.repeat(path, &mut get) } else { get() } {
            Err(BackupError::Unavailable { .. }) if !waits => self.repeat(path, &list)?,
            Err(BackupError::Unavailable { .. } | BackupError::Denied { .. }) => list()?,
            result => return result,
        }
        // An outage may have ended just before that list, or may begin just after it.
        let reason = match get() {
            Err(BackupError::Unavailable { reason, .. }) => reason,
            Err(BackupError::Denied { answer, .. }) => {
                format!(
                    "the answer is {answer}: it is archived, or the credentials may not read it"
                )
            }
            result => return result,
        };
        list()?;
        self.undelivered().insert(path.to_owned());
        Err(BackupError::Undelivered { object: path.to_owned(), reason })
    }

    fn undelivered(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.undelivered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
