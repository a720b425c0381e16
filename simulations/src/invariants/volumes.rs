//! Invariants 60 to 64: volumes.
//!
//! Each write stamps its sectors with a number of its own. A server reads its whole volume first, and then makes one request after the other.
//! So the contents after each of its writes are known, and whatever continues from this server must have one of them.
//!
//! **Not judged:** a table that a loss may have harmed.

use std::collections::BTreeMap;
use std::ops::Range;

use super::Verdict;

/// Number of sectors that are used.
pub(crate) const SECTORS: usize = 16;

/// The stamp of each sector; 0 for zeros.
pub(crate) type Contents = [u32; SECTORS];

/// The verdicts, in the order of the invariants.
#[derive(Debug, Default)]
pub(crate) struct VolumeChecks {
    pub(crate) prefixes: Verdict,
    pub(crate) fences: Verdict,
    pub(crate) snapshots: Verdict,
    pub(crate) space: Verdict,
    pub(crate) backups: Verdict,
}

/// What one server has done.
#[derive(Debug, Default)]
pub(crate) struct Service {
    /// The contents that it has found, and those after each write, each with the time before which they cannot be there.
    pub(crate) states: Vec<(u64, Contents)>,
    /// When each flush has succeeded, and the index of the state that it covers.
    pub(crate) flushes: Vec<(u64, usize)>,
    /// The time in which it has taken the volume over.
    pub(crate) opening: Range<u64>,
}

/// A snapshot or a backup of a volume.
#[derive(Debug, Clone)]
pub(crate) struct Copy {
    pub(crate) volume: String,
    /// The volume's generation; `None` until anybody has seen the copy.
    pub(crate) generation: Option<u32>,
    /// The time in which the copy was made.
    pub(crate) making: Range<u64>,
    pub(crate) readings: Vec<Contents>,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    /// By volume and generation.
    pub(crate) services: BTreeMap<(String, u32), Service>,
    pub(crate) snapshots: BTreeMap<String, Copy>,
    pub(crate) backups: Vec<Copy>,
    /// The snapshot from which each clone was made.
    pub(crate) origins: BTreeMap<String, String>,
    /// The checks that servers have made on the spot.
    pub(crate) checks: VolumeChecks,
}

impl History {
    pub(crate) fn judge(mut self) -> VolumeChecks {
        let mut checks = std::mem::take(&mut self.checks);
        for ((volume, generation), Service { states, opening, .. }) in &self.services {
            let found = &states[0].1;
            // Not even a later flush of the fenced server may have succeeded, and none of its later writes may show.
            for (verdict, times) in [
                (&mut checks.prefixes, (opening.start, u64::MAX)),
                (&mut checks.fences, (u64::MAX, opening.end)),
            ] {
                verdict.expect(self.is_possible((volume, generation - 1), times, found), || {
                    format!("generation {generation} of {volume} finds {found:?} in {opening:?}, after {:?}", self.last(volume, generation - 1))
                });
            }
        }
        for (verdict, copies) in [
            (&mut checks.snapshots, Vec::from_iter(self.snapshots.values())),
            (&mut checks.backups, Vec::from_iter(&self.backups)),
        ] {
            for copy in copies {
                copy.readings.iter().for_each(|it| {
                    verdict.expect(self.fits(copy, it), || format!("{it:?} is read from {copy:?}"))
                });
            }
        }
        checks
    }

    fn fits(
        &self,
        Copy { volume, generation, making, readings }: &Copy,
        contents: &Contents,
    ) -> bool {
        let Some(generation) = *generation else { return true };
        let mut later =
            self.services.range((volume.clone(), generation + 1)..(volume.clone(), u32::MAX));
        readings.iter().all(|it| it == contents)
            && later.all(|(_, service)| service.opening.end >= making.start)
            && self.is_possible((volume, generation), (making.start, making.end), contents)
    }

    /// Whether a generation can leave these contents, if all flushes before `flushed_us` count, and no write after `written_us`.
    fn is_possible(
        &self,
        (volume, generation): (&str, u32),
        (flushed_us, written_us): (u64, u64),
        contents: &Contents,
    ) -> bool {
        match (self.last(volume, generation), self.origins.get(volume)) {
            (Some(Service { states, flushes, .. }), _) => {
                let least = flushes
                    .iter()
                    .rfind(|(at_us, _)| *at_us < flushed_us)
                    .map_or(0, |(_, state)| *state);
                states[least..]
                    .iter()
                    .any(|(since_us, state)| *since_us <= written_us && state == contents)
            }
            (None, Some(snapshot)) => self.fits(&self.snapshots[snapshot], contents),
            (None, None) => *contents == [0; SECTORS],
        }
    }

    /// The last server up to a generation. One that has not read its volume has written nothing, and is not listed.
    fn last(&self, volume: &str, generation: u32) -> Option<&Service> {
        self.services
            .range((volume.to_owned(), 0)..=(volume.to_owned(), generation))
            .next_back()
            .map(|(_, it)| it)
    }
}
