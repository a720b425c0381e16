//! Counts the runs for each pair of features.

use std::collections::BTreeMap;
use std::fmt;

use super::Feature;
use crate::plan::Schedule;

/// Number of runs in which two features have met. The pair of a feature with itself counts all its runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pairs(BTreeMap<(Feature, Feature), u64>);

impl Pairs {
    /// Counts a run with the features for which `has` is true.
    pub fn add(&mut self, schedule: &Schedule, has: impl Fn(Feature) -> bool) {
        let features = Vec::from_iter(
            Feature::ALL.iter().filter(|it| has(**it)).map(|it| (*it, it.acts(schedule))),
        );
        for (at, (one, acts)) in features.iter().enumerate() {
            for (other, others) in &features[at..] {
                if one == other || acts.iter().any(|act| others.iter().any(|it| act.meets(it))) {
                    *self.0.entry((*one, *other)).or_default() += 1;
                }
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
            "{occurred} of {pairs} pairs of features have met; the rarest, {one:?} with {other:?}, in {runs} runs"
        )
    }
}

/// Each pair of two different features, once.
fn all() -> impl Iterator<Item = (Feature, Feature)> {
    let with_later = |(at, one): (usize, &'static Feature)| {
        Feature::ALL[at + 1..].iter().map(|other| (*one, *other))
    };
    Feature::ALL.iter().enumerate().flat_map(with_later).filter(|(one, other)| one.can_meet(*other))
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
    use crate::plan::Switch;
    use crate::plan::{Fault, PlannedFault, PlannedTable, Profile, draw};
    use crate::workloads::indexes::INDEXES;

    fn planned(profile: Profile) -> Pairs {
        let mut pairs = Pairs::default();
        for seed in 0..30_000 {
            let schedule = draw(seed, profile);
            pairs.add(&schedule, |feature| feature.is_planned(&schedule));
            if seed % 500 == 0 && pairs.missing().is_empty() {
                break;
            }
        }
        pairs
    }

    #[test]
    fn ordinary_runs_plan_every_pair_of_features() {
        let pairs = planned(Profile::Wide);
        assert_eq!(pairs.missing(), [], "\n{pairs}");
    }

    #[test]
    fn features_of_other_tables_or_other_times_have_not_met() {
        let mut schedule = draw(7, Profile::Wide);
        schedule.faults =
            [Fault::Pause { node: 0, for_ms: 1 }, Fault::Isolate { node: 0, for_ms: 1 }]
                .map(|fault| PlannedFault { at_ms: 0, fault })
                .into();
        let have_met = |schedule: &Schedule| {
            let mut pairs = Pairs::default();
            pairs.add(schedule, |feature| feature.is_planned(schedule));
            [(Feature::Crashes, Feature::Partitions), (Feature::Items, Feature::Quotas)]
                .map(|it| !pairs.missing().contains(&it))
        };
        assert_eq!(have_met(&schedule), [true; 2]);
        schedule.faults[1].at_ms = 10_000;
        schedule.extras.limited = vec![PlannedTable::Table(0)];
        assert_eq!(have_met(&schedule), [false; 2]);
    }

    #[test]
    fn one_ordinary_run_in_ten_has_a_table_like_those_of_real_programs() {
        use Feature::*;
        let at_first =
            super::super::acts::Act { table: Some(PlannedTable::Items), during_ms: 0..1 };
        let is_whole = |schedule: &Schedule| {
            let count = |feature: Feature| {
                feature.acts(schedule).iter().filter(|it| it.meets(&at_first)).count()
            };
            let has_index = |is_local: bool| {
                let mut initial = schedule.extras.tracking.iter().flat_map(|it| &it.initial);
                initial.any(|(_, switch)| match switch {
                    Switch::CreateIndex(it) => INDEXES[*it as usize].is_local() == is_local,
                    _ => false,
                })
            };
            [Items, Expiry, Feeds, Transactions, Quotas].into_iter().all(|it| count(it) > 0)
                && [true, false].into_iter().all(has_index)
        };
        assert!((0..200).map(|seed| draw(seed, Profile::Wide)).filter(is_whole).count() >= 20);
    }
}
