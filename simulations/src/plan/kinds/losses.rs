//! Runs that combine damage, lost disks, moves, datacenters and feeds. In ordinary runs, each of these is rare, so all of them
//! together hardly occur. Finds replicas that count too early, losses that nobody can accept, and feeds that skip or repeat numbers.

use crate::features::Feature;
use crate::plan::{Schedule, wide};

pub(super) fn draw(seed: u64) -> Schedule {
    let mut schedule = wide::draw(seed, percent);
    // This phase judges requests without a loss.
    schedule.extras.has_outage = false;
    schedule
}

/// The share of the runs that draw a feature, in percent.
fn percent(feature: Feature) -> u64 {
    use Feature::*;
    match feature {
        Damage | Feeds => 100,
        Register => 70,
        LostDisks | MemberChanges => 60,
        Datacenters | MemberLosses => 45,
        DatacenterLosses | Periodic => 20,
        DatacenterLeaves | Items | Transactions | VoterLosses => 10,
        Indexes | LargeValues | Scans => 8,
        Histories => 3,
        // These take much time, and have runs of their own.
        Names | Objects | Overload | Quotas | Revocations | SlowNodes | Volumes => 0,
        other => other.percent(),
    }
}
