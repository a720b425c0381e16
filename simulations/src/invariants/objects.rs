//! Invariants 48 to 57: ordered tables and buckets.
//!
//! Each write has a number of its own, so the history of a key is judged like that of any `register` table ([`super::lines`]). A listing
//! counts as a reading of each key in its range: it has found the key's value, or nothing. A history is judged first without the
//! listings, so that a violation is reported for the invariant that it concerns.
//!
//! **Not judged:** a table that a loss may have harmed; a slow reader, if hybrid time may leap; and the return of space, if hybrid time
//! may stand still for long.

use std::collections::BTreeMap;

use super::Verdict;
use super::lines::{Step, find_fault};

/// The verdicts, in the order of the invariants.
#[derive(Debug, Default)]
pub(crate) struct ObjectChecks {
    pub(crate) entries: Verdict,
    pub(crate) scans: Verdict,
    pub(crate) surplus: Verdict,
    pub(crate) lines: Verdict,
    pub(crate) chunks: Verdict,
    pub(crate) listings: Verdict,
    pub(crate) readers: Verdict,
    pub(crate) space: Verdict,
    pub(crate) fragments: Verdict,
    pub(crate) snapshots: Verdict,
}

/// What has told a client about a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// An operation on this key.
    Key,
    /// The listing after the load, before the workers have tidied the directory.
    LastListing,
    /// Any other listing.
    Listing,
}

/// What the clients of one table were told.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// By the index of the key.
    pub(crate) steps: BTreeMap<usize, Vec<(Source, Step)>>,
    /// The checks that clients have made on the spot. They count if the table is judged.
    pub(crate) checks: ObjectChecks,
}

impl ObjectChecks {
    /// Judges the history of a table.
    pub(crate) fn judge(&mut self, mut history: History, is_bucket: bool) {
        for (key, steps) in &history.steps {
            let own = &mut history.checks;
            let of_listings = if is_bucket { &mut own.listings } else { &mut own.scans };
            for (last, verdict) in [
                (Source::Key, &mut own.lines),
                (Source::LastListing, &mut own.entries),
                (Source::Listing, of_listings),
            ] {
                let fault = find_fault(&Vec::from_iter(
                    steps.iter().filter(|it| it.0 <= last).map(|it| it.1),
                ));
                verdict.expect(fault.is_none(), || {
                    format!("key {key}: {}", fault.as_deref().unwrap_or_default())
                });
                if fault.is_some() {
                    break;
                }
            }
        }
        for (all, own) in self.verdicts().into_iter().zip(history.checks.verdicts()) {
            all.checks += own.checks;
            all.violation = all.violation.take().or(own.violation.take());
        }
    }

    fn verdicts(&mut self) -> [&mut Verdict; 10] {
        let Self {
            entries,
            scans,
            surplus,
            lines,
            chunks,
            listings,
            readers,
            space,
            fragments,
            snapshots,
        } = self;
        [entries, scans, surplus, lines, chunks, listings, readers, space, fragments, snapshots]
    }
}
