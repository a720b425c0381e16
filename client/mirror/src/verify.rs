//! Compares two tables.
//!
//! Servers scan in different orders, so two Scans cannot be merged. Each table is scanned instead, and the keys of each page are
//! looked up in the other table. Memory is bounded by the pages in flight.

use std::cell::Cell;

use futures_util::future::try_join_all;
use quoit_items::Item;

use crate::definition::Definition;
use crate::error::MirrorError;
use crate::mirror::{Context, wall_time, with_checkpoints};
use crate::preparation::check_pair;
use crate::service::Side;
use crate::table::{BATCH_KEYS_MAX, Cursor, Segment};
use crate::{Difference, Phase, Progress};

/// The counts of the latest comparison.
#[derive(Default)]
pub(crate) struct Tally {
    /// Number of items of the source that were compared.
    pub(crate) scanned: Cell<u64>,
    pub(crate) differences: Cell<u64>,
}

pub(crate) struct Comparison<'a> {
    context: &'a Context<'a>,
    definition: &'a Definition,
    /// The attribute by which the source's items expire.
    source_expiry: Option<String>,
    /// The attribute by which the target's items expire.
    target_expiry: Option<String>,
}

/// Reports each key that differs, and returns their number.
pub(crate) async fn verify(context: &Context<'_>) -> Result<u64, MirrorError> {
    let definition = context.source.definition().await?;
    check_pair(&definition, &context.target.definition().await?)?;
    let report = |phase| {
        context.report(Progress {
            phase,
            scanned: context.tally.scanned.get(),
            items_estimate: definition.item_count,
            differences: context.tally.differences.get(),
            ..Progress::default()
        });
        Ok(())
    };
    let show = async |differences: Vec<(Difference, Item)>| {
        let show = |(difference, key)| context.observer.difference(difference, &key);
        differences.into_iter().try_for_each(show).map_err(MirrorError::Output)
    };
    let comparison = Comparison::new(context, &definition).await?;
    with_checkpoints(comparison.run(show), || report(Phase::Verifying)).await?;
    report(Phase::Verified)?;
    Ok(context.tally.differences.get())
}

impl<'a> Comparison<'a> {
    pub(crate) async fn new(
        context: &'a Context<'a>,
        definition: &'a Definition,
    ) -> Result<Self, MirrorError> {
        let source_expiry = context.source.expiry_attribute().await?;
        let target_expiry = context.target.expiry_attribute().await?;
        Ok(Self { context, definition, source_expiry, target_expiry })
    }

    /// Compares the whole tables, and calls `found` with the keys that differ, some at a time.
    pub(crate) async fn run(
        &self,
        found: impl AsyncFn(Vec<(Difference, Item)>) -> Result<(), MirrorError>,
    ) -> Result<(), MirrorError> {
        self.context.tally.scanned.set(0);
        self.context.tally.differences.set(0);
        let count = self.context.arguments.segments.into();
        for side in [Side::Source, Side::Target] {
            let scan = |index| self.scan(side, Segment { index, count }, &found);
            try_join_all((0..count).map(scan)).await?;
        }
        Ok(())
    }

    /// Those of up to [`BATCH_KEYS_MAX`] keys that differ now.
    pub(crate) async fn differing(&self, keys: Vec<Item>) -> Result<Vec<Item>, MirrorError> {
        let in_source = self.context.source.counterparts(self.definition, &keys).await?;
        let in_target = self.context.target.counterparts(self.definition, &keys).await?;
        let differs = |(source, target): (Option<Item>, Option<Item>)| {
            self.difference(source.as_ref(), target.as_ref()).is_some()
        };
        let pairs = keys.into_iter().zip(in_source.into_iter().zip(in_target).map(differs));
        Ok(pairs.filter_map(|(key, differs)| differs.then_some(key)).collect())
    }

    async fn scan(
        &self,
        side: Side,
        segment: Segment,
        found: &impl AsyncFn(Vec<(Difference, Item)>) -> Result<(), MirrorError>,
    ) -> Result<(), MirrorError> {
        let Context { source, target, rate, tally, .. } = self.context;
        let (own, other) = if side == Side::Source { (source, target) } else { (target, source) };
        // Each difference is found from only one of the sides.
        let compare = |(item, counterpart): (&Item, Option<Item>)| {
            let difference = match side {
                Side::Source => self.difference(Some(item), counterpart.as_ref()),
                Side::Target => self.difference(counterpart.as_ref(), Some(item)),
            };
            let is_own = |it: &Difference| (*it == Difference::Extra) == (side == Side::Target);
            Some((difference.filter(is_own)?, self.definition.key_of(item)))
        };
        let mut cursor = Cursor::Start;
        while cursor != Cursor::End {
            let items = own.scan(segment, &mut cursor, rate.page_items(segment.count)).await?;
            rate.admit(items.len()).await;
            for chunk in items.chunks(BATCH_KEYS_MAX) {
                let counterparts = other.counterparts(self.definition, chunk).await?;
                let differences =
                    Vec::from_iter(chunk.iter().zip(counterparts).filter_map(compare));
                tally.differences.update(|count| count + differences.len() as u64);
                found(differences).await?;
            }
            if side == Side::Source {
                tally.scanned.update(|count| count + items.len() as u64);
            }
        }
        Ok(())
    }

    fn difference(&self, source: Option<&Item>, target: Option<&Item>) -> Option<Difference> {
        let is_in_source = is_live(source, self.source_expiry.as_deref());
        match (is_in_source, is_live(target, self.target_expiry.as_deref())) {
            _ if source == target => None,
            (true, true) => Some(Difference::Different),
            (true, false) => Some(Difference::Missing),
            (false, true) => Some(Difference::Extra),
            (false, false) => None,
        }
    }
}

/// An expired item counts as absent: Quoit hides it at once, and AWS may return it for days.
fn is_live(item: Option<&Item>, expiry_attribute: Option<&str>) -> bool {
    let Some(item) = item else { return false };
    let now_ms = u64::try_from(wall_time().as_millis()).unwrap_or(u64::MAX);
    let expiry_ms = expiry_attribute.and_then(|attribute| item.expiry_ms(attribute, now_ms));
    expiry_ms.is_none_or(|expiry_ms| expiry_ms > now_ms)
}
