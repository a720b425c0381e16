//! Predicts when the disk will be full.
//!
//! Compactions make the free space fall and rise. So only the greatest value of each period counts, and a line is fitted
//! through these.

use std::collections::VecDeque;

/// Length of a period, in milliseconds.
const PERIOD_MS: u64 = 600_000;
/// Number of periods that a forecast needs: an hour.
const PERIODS_MIN: usize = 6;
/// Number of periods that are kept: six hours.
const PERIODS_MAX: usize = 36;
/// How far the forecast looks ahead, in hours.
const HORIZON_HOURS: i128 = 72;

/// The greatest free space of the last periods, in bytes.
#[derive(Debug, Default)]
pub(crate) struct Forecast {
    ended: VecDeque<u64>,
    /// The number of the present period, and its value so far.
    present: Option<(u64, u64)>,
}

impl Forecast {
    /// Adds a measurement. `at_ms` is a monotonic time.
    pub(crate) fn note(&mut self, at_ms: u64, free_bytes: u64) {
        let period = at_ms / PERIOD_MS;
        let greatest = match self.present {
            Some((present, greatest)) if present == period => greatest.max(free_bytes),
            Some((_, greatest)) => {
                self.ended.push_back(greatest);
                self.ended.drain(..self.ended.len().saturating_sub(PERIODS_MAX));
                free_bytes
            }
            None => free_bytes,
        };
        self.present = Some((period, greatest));
    }

    /// In how many hours the disk will be full; `None` if that is not within three days, or not known yet.
    pub(crate) fn full_in_hours(&self) -> Option<u64> {
        let last = self.ended.back().filter(|_| self.ended.len() >= PERIODS_MIN)?;
        // Least squares. The distances from the middle are doubled, so that they are whole numbers.
        let count = self.ended.len() as i128;
        let distances = || (0..count).map(|place| 2 * place - (count - 1));
        let moment: i128 =
            distances().zip(&self.ended).map(|(at, free)| at * i128::from(*free)).sum();
        let spread: i128 = distances().map(|at| at * at).sum();
        let lost_per_hour = -2 * moment * i128::from(3_600_000 / PERIOD_MS) / spread;
        let hours = (lost_per_hour > 0).then(|| i128::from(*last) / lost_per_hour)?;
        u64::try_from(hours.max(1)).ok().filter(|_| hours <= HORIZON_HOURS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The forecast after some minutes in which `lost` bytes went each minute. Compactions take half of the rest at times.
    fn after(minutes: u64, lost: u64) -> Option<u64> {
        let mut forecast = Forecast::default();
        for minute in 0..=minutes {
            let free = 6_000_000 - minute * lost;
            forecast.note(minute * 60_000, if minute % 10 == 7 { free / 2 } else { free });
        }
        forecast.full_in_hours()
    }

    #[test]
    fn a_steady_loss_is_predicted_after_an_hour_and_compactions_are_no_loss() {
        assert_eq!(
            [after(59, 10_000), after(60, 10_000), after(400, 10_000)],
            [None, Some(9), Some(3)]
        );
        assert_eq!([after(400, 0), after(400, 1_000)], [None, None]);
    }
}
