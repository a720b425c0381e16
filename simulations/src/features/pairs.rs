//! Counts the runs for each pair of features.

use std::collections::BTreeMap;
use std::fmt;

use super::Feature;

/// Number of runs in which two features have met. The pair of a feature with itself counts all its runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pairs(BTreeMap<(Feature, Feature), u64>);

impl Pairs {
    /// Counts a run with the features for which `has` is true.
    pub fn add(&mut self, has: impl Fn(Feature) -> bool) {
        let features: Vec<Feature> = Feature::ALL.iter().copied().filter(|it| has(*it)).collect();
        for (at, one) in features.iter().enumerate() {
            for other in &features[at..] {
                *self.0.entry((*one, *other)).or_default() += 1;
            }
        }
    }

    /// Number of runs with both features.
    pub fn count(&self, one: Feature, other: Feature) -> u64 {
        self.0.get(&(one.min(other), one.max(other))).copied().unwrap_or(0)
    }

    /// The pairs that no run has had.
    pub fn missing(&self) -> Vec<(Feature, Feature)> {
        all().filter(|(one, other)| self.count(*one, *other) == 0).collect()
    }

    /// One line: how many pairs have occurred, and the rarest one.
    pub fn summary(&self) -> String {
        let (pairs, missing) = (all().count(), self.missing().len());
        let rarest = all().min_by_key(|(one, other)| self.count(*one, *other));
        let (one, other) = rarest.expect("there are several features");
        let (occurred, runs) = (pairs - missing, self.count(one, other));
        format!(
            "{occurred} of {pairs} pairs of features occurred; the rarest, {one:?} with {other:?}, in {runs} runs"
        )
    }
}

/// Each pair of two different features, once.
fn all() -> impl Iterator<Item = (Feature, Feature)> {
    let with_later = |(at, one): (usize, &'static Feature)| {
        Feature::ALL[at + 1..].iter().map(|other| (*one, *other))
    };
    Feature::ALL.iter().enumerate().flat_map(with_later)
}

/// A triangle with a row for each feature. Columns have the numbers of the rows.
impl fmt::Display for Pairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.0.values().max().map_or(1, |most| most.to_string().len()).max(2) + 1;
        write!(f, "{:19}", "")?;
        (1..=Feature::ALL.len()).try_for_each(|number| write!(f, "{number:>width$}"))?;
        for (at, one) in Feature::ALL.iter().enumerate() {
            write!(f, "\n{:>2} {:<16}", at + 1, format!("{one:?}"))?;
            for other in &Feature::ALL[..=at] {
                write!(f, "{:>width$}", self.count(*one, *other))?;
            }
        }
        writeln!(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Profile, draw};

    fn planned(profile: Profile) -> Pairs {
        let mut pairs = Pairs::default();
        for seed in 0..2_000 {
            let schedule = draw(seed, profile);
            pairs.add(|feature| feature.is_planned(&schedule));
        }
        pairs
    }

    #[test]
    fn ordinary_runs_plan_every_pair_of_features() {
        let pairs = planned(Profile::Wide);
        assert_eq!(pairs.missing(), [], "\n{pairs}");
    }

    #[test]
    fn a_pair_that_never_occurs_is_reported() {
        let mut pairs = Pairs::default();
        pairs.add(|feature| feature != Feature::Periodic);
        pairs.add(|feature| feature != Feature::Register);
        assert_eq!(pairs.missing(), [(Feature::Register, Feature::Periodic)]);
        assert_eq!(pairs.count(Feature::Sloppy, Feature::Latest), 2);
        assert!(
            pairs.summary().ends_with("Register with Periodic, in 0 runs"),
            "{}",
            pairs.summary()
        );
    }
}
