//! Differences between an index and its table that a write may explain.
//!
//! A difference has a **witness**: the time at which the entry was written or, if the entry is missing, its item. Once the lag is
//! less than the age of the difference, all writes before it have reached the index. If the witness is still the same then, no such
//! write has corrected the entry, and no later one explains it. So the difference is a fault.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quoit_protocol::index::{IndexPage, QueryIndex};
use quoit_protocol::{Head, Key, Scan};
use quoit_ring::{HybridTime, NodeId};
use quoit_session::Request;

use super::{Entry, Fault, FaultKind, VerifyError};
use crate::ReadError;
use crate::index::Index;
use crate::pages::page_with_lag;
use crate::runtime::Instant;

/// Number of suspects at which the comparison stops to settle them.
const SUSPECTS_MAX: usize = 4_096;
/// Maximum number of lookups in flight. Each holds two values.
const LOOKUPS_MAX: usize = 32;
const PAUSE: Duration = Duration::from_millis(250);
/// How long suspects wait for the lag to fall.
const PATIENCE: Duration = Duration::from_secs(60);

/// The keys of an item and of an entry that it has or should have.
pub(super) struct Place {
    pub(super) item: Key,
    pub(super) entry: Key,
}

/// The kind of a difference, and its witness.
type Difference = (FaultKind, HybridTime);

/// The differences that are neither cleared nor proven.
pub(super) struct Suspects<'a> {
    index: &'a Index,
    margin: Duration,
    open: Vec<(Place, Difference)>,
    /// When the last of these differences was found.
    found_at: Instant,
}

impl<'a> Suspects<'a> {
    pub(super) fn new(index: &'a Index, margin: Duration) -> Self {
        Self { index, margin, open: Vec::new(), found_at: index.table.driver.runtime.now() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.open.len() >= SUSPECTS_MAX
    }

    /// Compares items with their entries, and keeps the differences of these kinds.
    pub(super) async fn look_up(
        &mut self,
        places: Vec<Place>,
        kinds: &[FaultKind],
    ) -> Result<(), ReadError> {
        for (place, difference) in self.differences(places).await? {
            if let Some(difference) = difference.filter(|(kind, _)| kinds.contains(kind)) {
                // The keys are parts of a page, which must not stay in memory with them.
                self.open.push((
                    Place { item: copied(&place.item), entry: copied(&place.entry) },
                    difference,
                ));
                self.found_at = self.index.table.driver.runtime.now();
            }
        }
        Ok(())
    }

    /// Looks the suspects up again until none is left. Returns the faults, and the number of differences that have changed.
    pub(super) async fn settle(&mut self) -> Result<(Vec<Fault>, u64), VerifyError> {
        let (mut faults, mut changing) = (Vec::new(), 0);
        while !self.open.is_empty() {
            // The age is taken before the lag, and both before the lookups.
            let age = self.index.table.driver.runtime.since(self.found_at);
            let lag = if self.index.definition.is_local() { None } else { Some(self.lag().await?) };
            let is_overdue = lag.is_none_or(|lag| age > lag.saturating_add(self.margin));
            let (places, earlier): (Vec<_>, Vec<_>) =
                std::mem::take(&mut self.open).into_iter().unzip();
            for ((place, now), earlier) in self.differences(places).await?.into_iter().zip(earlier)
            {
                match now {
                    None => {}
                    Some(now) if now != earlier => changing += 1,
                    Some((kind, _)) if is_overdue => faults.push(Fault { kind, key: place.item }),
                    Some(_) => self.open.push((place, earlier)),
                }
            }
            if !self.open.is_empty() {
                if age > PATIENCE.saturating_add(self.margin) {
                    return Err(VerifyError::Lagging(lag.unwrap_or_default()));
                }
                self.index.table.driver.runtime.sleep(PAUSE).await;
            }
        }
        Ok((faults, changing))
    }

    async fn differences(
        &self,
        places: Vec<Place>,
    ) -> Result<Vec<(Place, Option<Difference>)>, ReadError> {
        let mut differences = Vec::with_capacity(places.len());
        for chunk in places.chunks(LOOKUPS_MAX) {
            let lookups: Vec<_> = chunk.iter().map(|place| self.difference(place)).collect();
            for difference in join_all(lookups).await {
                differences.push(difference?);
            }
        }
        Ok(places.into_iter().zip(differences).collect())
    }

    /// The entry is read before its item. Then the write that has made the entry is not later than the item's value.
    async fn difference(&self, place: &Place) -> Result<Option<Difference>, ReadError> {
        let page = self.query(None, &place.entry).await?.page;
        let held = page.items.first().map(|item| (Entry::of(item), item.siblings[0].written));
        let reading = self.index.table.get(&place.item).await?;
        let implied = reading.single().and_then(|value| {
            let entry = self.index.implied_entry(&place.item, value).ok()?;
            (entry.key == place.entry).then_some((entry, value.written))
        });
        Ok(match (held, implied) {
            (None, None) => None,
            (None, Some((_, written))) => Some((FaultKind::Missing, written)),
            (Some((_, written)), None) => Some((FaultKind::Surplus, written)),
            (Some((held, written)), Some((implied, _))) => {
                (held != implied).then_some((FaultKind::Wrong, written))
            }
        })
    }

    /// The greatest lag among the members that answer a query. A majority holds each event, so some members may be down.
    async fn lag(&self) -> Result<Duration, ReadError> {
        let (record, entry) = (self.index.table.driver.record(), &self.open[0].0.entry);
        let queries: Vec<_> =
            record.members.iter().map(|it| self.query(Some(it.id), entry)).collect();
        let lags = join_all(queries).await.into_iter().map(|answer| answer.map(|it| it.lag_ms));
        let greatest = lags.max_by_key(|lag| lag.as_ref().ok().copied());
        greatest.expect("a cluster has members").map(Duration::from_millis)
    }

    /// Asks for the one entry with this key.
    async fn query(&self, node: Option<NodeId>, entry: &Key) -> Result<IndexPage, ReadError> {
        let (table, to) = (&self.index.table, Some([&entry.sort[..], &[0]].concat().into()));
        let Key { partition, sort: from } = entry.clone();
        let scan = Scan { head: Head::of(table.definition.id), partition, from, to, limit: 1 };
        let query = QueryIndex {
            scan,
            index: self.index.id,
            is_descending: false,
            wants_whole_values: false,
        };
        page_with_lag(table, &mut table.read(Request::to(node, Box::new(query)))?).await
    }
}

fn copied(key: &Key) -> Key {
    Key {
        partition: Bytes::copy_from_slice(&key.partition),
        sort: Bytes::copy_from_slice(&key.sort),
    }
}
