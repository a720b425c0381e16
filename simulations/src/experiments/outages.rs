//! Draws when the members of a real layout fail and come back, and keeps count of the owners that each virtual node lacks.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use quoit_core::random::Random;
use quoit_ring::ClusterRecord;

pub(super) const HOUR_S: f64 = 3_600.0;
pub(super) const YEAR_S: f64 = quoit_ring::durability::YEAR_HOURS * HOUR_S;

/// Something that takes members down again and again, independently of all other causes.
pub(super) struct Cause {
    /// The indexes of the members.
    pub(super) members: Vec<usize>,
    pub(super) per_year: f64,
    pub(super) seconds: f64,
}

/// The course of all outages.
pub(super) struct Outages {
    causes: Vec<Cause>,
    random: Random,
    /// The second of each cause's next event, the cause, and whether it takes its members down.
    events: BinaryHeap<Reverse<(u64, usize, bool)>>,
    /// For each member: its virtual nodes, and the number of causes that keep it down.
    members: Vec<(Vec<usize>, u32)>,
    /// For each virtual node: the number of its owners that are down.
    lacking: Vec<u32>,
    /// A virtual node has failed while it lacks this many owners.
    fatal: u32,
    /// The number of virtual nodes that have failed at present.
    pub(super) failed: u64,
    pub(super) now_s: u64,
}

impl Outages {
    pub(super) fn new(record: &ClusterRecord, fatal: u32, causes: Vec<Cause>, seed: u64) -> Self {
        let mut members = vec![(Vec::new(), 0); record.members.len()];
        for (vnode, row) in record.owners.iter().enumerate() {
            row.iter().for_each(|owner| members[usize::from(*owner)].0.push(vnode));
        }
        let (random, events, lacking) =
            (Random::new(seed), BinaryHeap::new(), vec![0; record.owners.len()]);
        let mut outages =
            Self { causes, random, events, members, lacking, fatal, failed: 0, now_s: 0 };
        (0..outages.causes.len()).for_each(|cause| outages.schedule(cause, true));
        outages
    }

    /// Goes to the next beginning or end of an outage.
    pub(super) fn step(&mut self) {
        let Reverse((at, cause, begins)) = self.events.pop().expect("each cause has a next event");
        self.now_s = at;
        for member in &self.causes[cause].members {
            let (vnodes, causes) = &mut self.members[*member];
            if crosses(causes, 1, begins) {
                let changed = vnodes
                    .iter()
                    .filter(|it| crosses(&mut self.lacking[**it], self.fatal, begins))
                    .count() as u64;
                self.failed = if begins { self.failed + changed } else { self.failed - changed };
            }
        }
        self.schedule(cause, !begins);
    }

    fn schedule(&mut self, cause: usize, begins: bool) {
        let Cause { per_year, seconds, .. } = self.causes[cause];
        let mut exponential = || -((self.random.draw() as f64 + 1.0) / u64::MAX as f64).ln();
        let wait_s = if begins { exponential() * YEAR_S / per_year } else { seconds };
        self.events.push(Reverse((self.now_s + wait_s as u64, cause, begins)));
    }
}

/// Raises or lowers a count by one. Returns whether it has reached the threshold, or has fallen below it.
fn crosses(count: &mut u32, threshold: u32, rises: bool) -> bool {
    *count = if rises { *count + 1 } else { *count - 1 };
    *count + u32::from(!rises) == threshold
}
