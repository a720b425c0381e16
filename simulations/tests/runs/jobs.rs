//! Ordinary runs pause nodes in the middle of each background job.

use std::collections::BTreeSet;

use quoit_simulations::plan::{self, Extras, Profile};

use crate::reports::play;

/// The jobs that a run may have. To play only the runs that can help saves most of the time.
fn possible_jobs(extras: &Extras) -> impl Iterator<Item = &'static str> {
    let has_code = extras.objects.as_ref().is_some_and(|it| it.code.is_some());
    let jobs = [
        ("tidying", extras.objects.is_some()),
        ("lifecycle", extras.objects.is_some()),
        ("dead-pieces", extras.volumes.is_some()),
        ("conversion", has_code),
        ("rebuild", has_code),
        ("sizes", extras.tenant_rate.is_some()),
        ("expiry", extras.items.is_some()),
        ("restore", extras.bank.is_some() || extras.stock.is_some()),
    ];
    jobs.into_iter().filter(|(_, is_possible)| *is_possible).map(|(job, _)| job)
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn nodes_are_paused_in_the_middle_of_each_job() {
    let mut paused = BTreeSet::new();
    for schedule in (0..2_000).map(|seed| plan::draw(seed, Profile::Wide)) {
        let extras = &schedule.extras;
        if extras.pauses_jobs && possible_jobs(extras).any(|job| !paused.contains(job)) {
            paused.extend(play(&schedule).tally.paused_jobs.into_keys());
        }
        if paused.len() == quoit_workers::names().count() {
            return;
        }
    }
    panic!("nodes were paused only in {paused:?}");
}
