//! The `retry_after_ms` of overload refusals.
//!
//! Refusing costs a node time too, so many clients that retry early would leave it no time for its work. The
//! pause doubles while refusals exceed an eighth of completed operations, and halves otherwise.

use crate::time::Instant;

/// The shortest pause, and the first one.
const PAUSE_MS_MIN: u32 = 50;
/// The longest pause.
const PAUSE_MS_MAX: u32 = 4_000;
/// How often the pause is recomputed.
const INTERVAL_MS: u64 = 200;
/// After this time without a refusal, the pause starts at its minimum again. It is longer than the longest pause
/// and what clients add to it, so that clients that obey the pause do not reset it.
const FORGET_MS: u64 = 10_000;
/// The pause grows when refusals exceed completed operations divided by this.
const BEARABLE_PART: u32 = 8;
/// The pause does not grow for fewer refusals than this in an interval.
const BEARABLE_MIN: u32 = 20;

/// Counts of completed and refused operations in the current interval, and the pause that refusals name.
#[derive(Debug)]
pub(crate) struct OverloadBackoff {
    since: Instant,
    done: u32,
    refused: u32,
    pause_ms: u32,
}

impl Default for OverloadBackoff {
    fn default() -> Self {
        Self { since: Instant(0), done: 0, refused: 0, pause_ms: PAUSE_MS_MIN }
    }
}

impl OverloadBackoff {
    /// Counts a completed operation.
    pub(crate) fn on_done(&mut self) {
        self.done = self.done.saturating_add(1);
    }

    /// Counts a refused operation. Returns the pause in ms after which the client may try again.
    pub(crate) fn on_refused(&mut self, now: Instant) -> u32 {
        self.refused = self.refused.saturating_add(1);
        let lasted_ms = now.ms_since(self.since);
        if lasted_ms >= INTERVAL_MS {
            let bearable = (self.done / BEARABLE_PART).max(BEARABLE_MIN);
            let pause_ms = match lasted_ms {
                FORGET_MS.. => PAUSE_MS_MIN,
                _ if self.refused > bearable => self.pause_ms.saturating_mul(2),
                _ => self.pause_ms / 2,
            };
            let pause_ms = pause_ms.clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
            *self = Self { since: now, done: 0, refused: 0, pause_ms };
        }
        self.pause_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pause after `intervals` intervals, each with 100 completed and `refused` refused operations.
    fn pause_ms(
        overload_backoff: &mut OverloadBackoff,
        from_ms: u64,
        intervals: u64,
        refused: u64,
    ) -> u32 {
        let mut pause_ms = 0;
        for interval in 0..intervals {
            (0..100).for_each(|_| overload_backoff.on_done());
            for at in 0..refused {
                let ms = from_ms + interval * INTERVAL_MS + at * INTERVAL_MS / refused;
                pause_ms = overload_backoff.on_refused(Instant(ms * 1_000));
            }
        }
        pause_ms
    }

    #[test]
    fn the_pause_grows_while_many_requests_are_refused_and_then_shrinks() {
        let mut overload_backoff = OverloadBackoff::default();
        assert_eq!(pause_ms(&mut overload_backoff, 10_000, 1, 500), PAUSE_MS_MIN);
        assert_eq!(pause_ms(&mut overload_backoff, 10_200, 3, 500), 8 * PAUSE_MS_MIN);
        assert_eq!(pause_ms(&mut overload_backoff, 10_800, 20, 500), PAUSE_MS_MAX);
        assert_eq!(pause_ms(&mut overload_backoff, 14_800, 20, 5), PAUSE_MS_MIN);
    }

    #[test]
    fn a_client_that_retries_after_the_longest_pause_does_not_reset_it() {
        let mut overload_backoff = OverloadBackoff::default();
        pause_ms(&mut overload_backoff, 10_000, 20, 500);
        let back_ms = 14_000 + u64::from(PAUSE_MS_MAX) * 3 / 2;
        assert!(pause_ms(&mut overload_backoff, back_ms, 1, 500) >= PAUSE_MS_MAX / 2);
    }

    #[test]
    fn a_refusal_long_after_the_last_begins_afresh() {
        let mut overload_backoff = OverloadBackoff::default();
        pause_ms(&mut overload_backoff, 10_000, 20, 500);
        assert_eq!(overload_backoff.on_refused(Instant(60_000_000)), PAUSE_MS_MIN);
    }
}
