//! Waits for a condition, with one deadline for all tests.

use std::fmt::{Debug, Display};
use std::time::{Duration, Instant};

/// How long a test waits for anything before it fails. Enough for an unoptimised build on a busy host.
pub const LIMIT: Duration = Duration::from_secs(180);
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The result of one look at a condition. `true`, `Some` and `Ok` end the wait. The last `Err` is shown if time runs out.
pub trait Attempt {
    /// What the wait returns.
    type Value;

    /// The value, or what was seen instead.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Attempt for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Attempt for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Display> Attempt for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| error.to_string())
    }
}

/// An [`Attempt`] that returns a value if it is as wanted, and otherwise shows it.
pub fn wanted<T: Debug>(value: T, is_wanted: impl FnOnce(&T) -> bool) -> Result<T, String> {
    if is_wanted(&value) { Ok(value) } else { Err(format!("{value:?}")) }
}

/// Repeats an attempt until it succeeds, and panics after [`LIMIT`]. `what` is the condition, such as "the node stops".
#[track_caller]
pub fn until<A: Attempt>(what: &str, mut attempt: impl FnMut() -> A) -> A::Value {
    let began = Instant::now();
    loop {
        match attempt().into_result() {
            Ok(value) => return value,
            Err(seen) => std::thread::sleep(next_pause(began, what, &seen)),
        }
    }
}

/// Like [`until`], inside a runtime.
pub async fn until_async<A: Attempt>(what: &str, mut attempt: impl AsyncFnMut() -> A) -> A::Value {
    let began = Instant::now();
    loop {
        match attempt().await.into_result() {
            Ok(value) => return value,
            Err(seen) => tokio::time::sleep(next_pause(began, what, &seen)).await,
        }
    }
}

/// Pauses grow with the wait, because many attempts start a process and take processor time from the nodes.
#[track_caller]
fn next_pause(began: Instant, what: &str, seen: &str) -> Duration {
    let waited = began.elapsed();
    assert!(waited < LIMIT, "waited {waited:.0?} in vain until {what}\n{seen}");
    (waited / 3).clamp(PAUSE_MIN, PAUSE_MAX)
}
