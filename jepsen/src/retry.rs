//! The suite's way to wait for a cluster, whose nodes notice changes a little later.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Repeats an attempt until it succeeds. Once `patience` has passed, the next error is returned. No attempt is cancelled.
pub(crate) async fn retry<T, E>(
    patience: Duration,
    pause: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Err(_) if began.elapsed() < patience => sleep(pause).await,
            ended => return ended,
        }
    }
}
