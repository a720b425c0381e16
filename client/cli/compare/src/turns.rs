//! What a longer warm-up changes, measured with two clusters of one store.
//!
//! The speed of a shared host changes from minute to minute by more than most stores do while they settle. So the early
//! and the late rate of one cluster cannot be compared. Two clusters, of which one has been under load for longer, take
//! short turns instead, and both meet the same host.

use std::time::Duration;

/// How long one cluster is under load while the other one waits.
pub(crate) const TURN: Duration = Duration::from_secs(3);
/// The order of the turns in a cycle. With this order, a host that gets steadily faster or slower favours neither.
const CYCLE: [Age; 4] = [Age::Older, Age::Younger, Age::Younger, Age::Older];
/// Minimum number of cycles: two minutes of load for each cluster, which are two or more of etcd's snapshot intervals.
const CYCLES_MIN: usize = 20;
/// Maximum number of cycles. More would make the younger cluster as old as the other one was at the beginning.
const CYCLES_MAX: usize = 50;
/// The greatest change of a rate that counts as none, as a part of the rate.
pub(crate) const CHANGE_MAX: f64 = 0.05;
/// The greatest standard error with which a change counts as none.
const STANDARD_ERROR_MAX: f64 = CHANGE_MAX / 2.0;

/// One of the two clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Age {
    /// The cluster that has been under load for the warm-up and the measured time.
    Older,
    /// The cluster that has been under load for the warm-up only.
    Younger,
}

/// The rates of both clusters in a cycle.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Cycle {
    pub(crate) older: f64,
    pub(crate) younger: f64,
}

/// How much faster the older cluster is, as a part of the younger one's rate.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Change {
    pub(crate) part: f64,
    pub(crate) standard_error: f64,
}

/// What a [`Change`] says about the warm-up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    LongEnough,
    TooShort,
    /// The cycles differ too much from each other, or the younger cluster did nothing.
    Unknown,
}

/// Lets the clusters take turns until the change is precise enough, whatever its value is. `turn` puts a cluster under
/// load for a [`TURN`], and returns its rate.
pub(crate) async fn take_turns(mut turn: impl AsyncFnMut(Age) -> f64) -> Vec<Cycle> {
    // The older cluster was idle during the warm-up of the younger one, so its first turn is not counted.
    turn(Age::Older).await;
    let mut cycles = Vec::new();
    while cycles.len() < CYCLES_MIN
        || (cycles.len() < CYCLES_MAX && !Change::of(&cycles).is_precise())
    {
        let mut cycle = Cycle { older: 0.0, younger: 0.0 };
        for age in CYCLE {
            let half = turn(age).await / 2.0;
            match age {
                Age::Older => cycle.older += half,
                Age::Younger => cycle.younger += half,
            }
        }
        cycles.push(cycle);
    }
    cycles
}

impl Change {
    /// The ratio of the sums of the rates. Its standard error comes from how far each cycle is from this ratio.
    pub(crate) fn of(cycles: &[Cycle]) -> Self {
        let count = cycles.len() as f64;
        let older: f64 = cycles.iter().map(|cycle| cycle.older).sum();
        let younger: f64 = cycles.iter().map(|cycle| cycle.younger).sum();
        let ratio = older / younger;
        let squares: f64 =
            cycles.iter().map(|cycle| (cycle.older - ratio * cycle.younger).powi(2)).sum();
        let standard_error = (squares * count / (count - 1.0)).sqrt() / younger;
        Self { part: ratio - 1.0, standard_error }
    }

    pub(crate) fn verdict(self) -> Verdict {
        // A great change is certain even if the cycles differ much.
        let is_certain = self.part.abs() > CHANGE_MAX + 2.0 * self.standard_error;
        if !self.is_precise() && !is_certain {
            Verdict::Unknown
        } else if self.part.abs() <= CHANGE_MAX {
            Verdict::LongEnough
        } else {
            Verdict::TooShort
        }
    }

    /// False also if the standard error is not a number.
    fn is_precise(self) -> bool {
        self.standard_error <= STANDARD_ERROR_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the cycles on a host whose speed in each turn is `speed`, if the older cluster is `ratio` times as fast.
    async fn cycles(ratio: f64, speed: impl Fn(u32) -> f64) -> Vec<Cycle> {
        let mut number = 0;
        take_turns(async |age| {
            number += 1;
            1_000.0 * speed(number) * if age == Age::Older { ratio } else { 1.0 }
        })
        .await
    }

    #[tokio::test]
    async fn a_change_of_the_store_is_told_from_a_change_of_the_host() {
        let slower_and_slower = |turn| 1.0 - f64::from(turn) / 200.0;
        let busy_for_a_minute = |turn| if (32..53).contains(&turn) { 0.6 } else { 1.0 };
        for speed in [slower_and_slower, busy_for_a_minute] {
            for (ratio, verdict) in [
                (1.0, Verdict::LongEnough),
                (0.98, Verdict::LongEnough),
                (1.08, Verdict::TooShort),
                (0.92, Verdict::TooShort),
            ] {
                let cycles = cycles(ratio, speed).await;
                let change = Change::of(&cycles);
                assert!((1.0 + change.part - ratio).abs() < 0.02, "{change:?}");
                assert_eq!((change.verdict(), cycles.len()), (verdict, CYCLES_MIN));
            }
        }
    }

    #[tokio::test]
    async fn noise_takes_more_cycles_and_too_much_noise_gives_no_verdict() {
        // The first turn of one cycle is faster, and the second turn of the next one.
        let noise =
            |more: f64| move |turn: u32| if [2, 7].contains(&(turn % 8)) { more } else { 1.0 };
        let some = cycles(1.0, noise(1.3)).await;
        assert!((CYCLES_MIN + 1..CYCLES_MAX).contains(&some.len()), "{}", some.len());
        assert_eq!(Change::of(&some).verdict(), Verdict::LongEnough);
        let much = cycles(1.0, noise(3.0)).await;
        assert_eq!((much.len(), Change::of(&much).verdict()), (CYCLES_MAX, Verdict::Unknown));
        let great = Change::of(&cycles(2.0, noise(3.0)).await);
        assert_eq!((great.is_precise(), great.verdict()), (false, Verdict::TooShort));
    }

    #[tokio::test]
    async fn clusters_that_do_nothing_give_no_verdict() {
        assert_eq!(Change::of(&cycles(1.0, |_| 0.0).await).verdict(), Verdict::Unknown);
    }

    #[test]
    fn beside_a_steady_younger_cluster_the_standard_error_is_that_of_a_mean() {
        let cycles = [100.0, 120.0, 100.0, 120.0].map(|older| Cycle { older, younger: 100.0 });
        let Change { part, standard_error } = Change::of(&cycles);
        assert_eq!(format!("{part:.4} {standard_error:.4}"), "0.1000 0.0577");
    }
}
