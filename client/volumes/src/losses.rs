//! What accepted losses mean for volumes (invariant 60).
//!
//! A piece that the cluster has lost leaves no trace in its region, which would show older data or zeros. So the cluster record says in
//! which partitions keys may be missing ([`Gap`]), and the catalog notes which generations existed by then. In these partitions, an
//! image that descends from them has only the sectors that later generations have written. The others are **lost**.

use std::ops::Range;

use quoit_objects::table::key_of;
use quoit_ring::{ClusterRecord, Gap, RingKey, TableId};
use serde::{Deserialize, Serialize};

use crate::catalog::Catalog;
use crate::cut::cut_key;
use crate::piece::Region;
use crate::volumes::CATALOG;
use crate::{Error, Volumes};

/// Number of generations that are skipped after the catalog itself may have gone back. Their pieces may exist.
const SKIPPED: u32 = 1 << 16;

/// A gap as the catalog has it, and so its backups too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Loss {
    /// The generations whose pieces may be missing.
    pub(crate) generations: Range<u32>,
    /// The regions, by their tokens in the cluster that has lost them; `None` for all.
    pub(crate) regions: Option<(RingKey, Gap)>,
}

impl Catalog {
    /// Notes the gaps that the catalog does not have yet. Afterwards it gives only later generations.
    pub(crate) fn note(&mut self, gaps: &[Gap], ring_key: RingKey) -> Result<(), Error> {
        let noted = self.noted;
        for gap in gaps.iter().filter(|it| it.epoch > noted) {
            let is_lost = |key: quoit_protocol::Key| gap.contains(ring_key.token(&key.partition));
            let has_catalog = !is_lost(key_of(CATALOG));
            self.reserve(if has_catalog { 0 } else { SKIPPED })?;
            let regions = has_catalog.then(|| (ring_key, gap.clone()));
            self.losses.push(Loss { generations: 1..self.last_generation + 1, regions });
            // A cut that has gone back hides the last writes of its generation, in any region.
            let cut = self
                .images
                .values()
                .filter(|it| !it.is_snapshot() && is_lost(cut_key(it.generation)));
            self.losses.extend(
                cut.map(|it| Loss { generations: it.generation..it.generation + 1, regions: None }),
            );
            self.noted = gap.epoch;
        }
        Ok(())
    }

    /// The losses that concern an image with this generation.
    pub(crate) fn losses_of(&self, generation: u32) -> Vec<Loss> {
        let parent = |it: &u32| self.parents.get(it).map(|point| point.generation);
        let is_inherited = |loss: &&Loss| {
            std::iter::successors(Some(generation), parent).any(|it| loss.generations.contains(&it))
        };
        self.losses.iter().filter(is_inherited).cloned().collect()
    }
}

/// The first generation of which a region has all pieces; 0 if it has lost nothing.
pub(crate) fn whole_from(losses: &[Loss], region: Region) -> u32 {
    let concerns = |loss: &&Loss| {
        loss.regions.as_ref().is_none_or(|(key, gap)| gap.contains(key.token(&region.partition())))
    };
    losses.iter().filter(concerns).map(|it| it.generations.end).max().unwrap_or(0)
}

pub(crate) fn gaps_of(record: &ClusterRecord, table: TableId) -> Vec<Gap> {
    record.table_by_id(table).map(|it| it.gaps.clone()).unwrap_or_default()
}

impl Volumes {
    /// The table's gaps at present.
    pub(crate) async fn present_gaps(&self) -> Result<Vec<Gap>, Error> {
        Ok(gaps_of(&*self.keys.record().await?, self.keys.id))
    }
}
