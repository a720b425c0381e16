//! Tells a cluster's own backups from those of its clones, for a restore.
//!
//! Each part names the claim under which it was uploaded. The backups of a series are one history, so all that come before an own backup
//! are own ones too. That includes those which a clone shares with its original.

use quoit_ring::RingKey;
use quoit_ring::backup::{BackupTime, Lineage};

use crate::download::{Wanted, find};
use crate::error::BackupError;
use crate::series::Series;
use crate::survey::Listing;

/// The cluster into which a backup is restored.
#[derive(Debug, Clone)]
pub struct Heir {
    /// Clones have the same one, and other clusters do not.
    pub ring_key: RingKey,
    /// The lineage in its record.
    pub lineage: Lineage,
}

/// The series from which a cluster restores unless the operator names one.
pub struct Inheritance {
    /// One series, without the backups of clones. If a series is that of an unrelated cluster, all series as they are.
    pub series: Vec<Series>,
    /// The series that have backups of clones, which are left out.
    pub of_clones: Vec<String>,
}

/// What a series has for a cluster.
enum Kinship {
    Unrelated,
    /// The cluster's last own backup, if any, and whether later ones follow.
    Related(Option<BackupTime>, bool),
}

impl Heir {
    /// Chooses among the series at a destination.
    ///
    /// # Errors
    /// [`BackupError::NoBackup`] if all backups are those of clones; or the bucket cannot be read.
    pub fn choose(
        &self,
        all: Vec<Series>,
        wanted: Wanted,
        now: BackupTime,
    ) -> Result<Inheritance, BackupError> {
        let kinships = all.iter().map(|it| self.kinship(it)).collect::<Result<Vec<_>, _>>()?;
        if kinships.iter().any(|it| matches!(it, Kinship::Unrelated)) {
            return Ok(Inheritance { series: all, of_clones: Vec::new() });
        }
        let (mut own, mut of_clones) = (Vec::new(), Vec::new());
        for (mut series, kinship) in all.into_iter().zip(kinships) {
            let Kinship::Related(last, has_later) = kinship else { continue };
            of_clones.extend(has_later.then(|| series.name().to_owned()));
            if let Some(last) = last {
                series.until = last;
                own.push(series);
            }
        }
        own.sort_by_key(|series| std::cmp::Reverse(series.until));
        let chosen = if own.len() > 1 { first_with(&own, wanted, now)? } else { 0 };
        let Some(series) = own.into_iter().nth(chosen) else {
            return Err(BackupError::NoBackup(format!(
                "all backups there are those of a copy of this cluster, or of its original; to restore one of them, add --series {}",
                of_clones.join(" or ")
            )));
        };
        Ok(Inheritance { series: vec![series], of_clones })
    }

    fn kinship(&self, series: &Series) -> Result<Kinship, BackupError> {
        let listing = Listing::of(series)?;
        let mut has_later = false;
        for time in listing.times().into_iter().rev() {
            let mut is_own = None;
            for (node, _) in listing.0.iter().filter(|(_, it)| it.times.contains(&time)) {
                let part = match series.get_part(*node, time) {
                    Err(error) if error.is_of_object() => continue,
                    part => part?,
                };
                if part.record.ring_key != self.ring_key {
                    return Ok(Kinship::Unrelated);
                }
                // Earlier releases have made no claims.
                if !*is_own.insert(part.claim.is_none_or(|id| self.lineage.has_claimed(id))) {
                    break;
                }
            }
            match is_own {
                Some(true) if has_later => return Ok(Kinship::Related(Some(time), true)),
                // Later backups without a readable manifest stay, so that the restore names their damage.
                Some(true) => return Ok(Kinship::Related(listing.times().pop_last(), false)),
                Some(false) => has_later = true,
                None => {}
            }
        }
        Ok(if has_later { Kinship::Related(None, true) } else { Kinship::Unrelated })
    }
}

/// The position of the first series that has the wanted backup, or else 0. The first backup of a new series may not be complete yet.
fn first_with(all: &[Series], wanted: Wanted, now: BackupTime) -> Result<usize, BackupError> {
    for allows_missing in [false, true] {
        for (at, series) in all.iter().enumerate() {
            match find(series, Wanted { allows_missing, ..wanted }, now) {
                Err(BackupError::NoBackup(_)) => {}
                found => return found.map(|_| at),
            }
        }
    }
    Ok(0)
}
