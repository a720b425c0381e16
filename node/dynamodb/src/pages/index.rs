//! Query and Scan with `IndexName`: what they may ask of an index, and how its rows become a page.

use std::collections::BTreeSet;

use quoit_client::index::{Index, IndexError, IndexPages};
use quoit_client::tracking::{IndexProjection, Phase};
use quoit_client::{FailureCode, Key, ReadError};
use quoit_items::{AttributeValue, Item, KeyError, Path};
use tokio::time::{Instant, timeout_at};

use super::{End, INVALID_START, Page, Selection};
use crate::capacity::{Cost, read_units};
use crate::context::{ItemTable, TIMEOUT};
use crate::error::{Error, INVALID, refuse_if};
use crate::index::ItemIndex;
use crate::reply::Reply;

/// The attributes of a `LastEvaluatedKey` that has a position in place of keys. A page needs one if its time was up before its
/// first row: the position of a deleted entry has only a hash of the item's key.
const POSITION: [&str; 2] = ["quoit:partition", "quoit:sort"];
/// Maximum size of each part of such a position. No entry has a longer key.
const POSITION_BYTES_MAX: usize = 8_220;

/// A Query or a Scan of an index.
pub(super) struct IndexRead<'a> {
    selection: &'a Selection,
    pub(super) index: ItemIndex<'a>,
    /// Whether the request wants attributes of the items that a local index does not project.
    fetches: bool,
}

/// `ExclusiveStartKey` in an index.
pub(super) enum Start<'a> {
    /// The keys of an item in the table and in the index.
    Keys(&'a Item),
    Position(Key),
}

/// A page of an index, and what its rows have cost.
#[derive(Default)]
pub(super) struct IndexPage {
    page: Page,
    /// Both keys of the last item that was examined.
    last: Option<Item>,
    entry_bytes: usize,
    fetch_units: f64,
}

impl Selection {
    /// The index that the request names, if it names one.
    pub(super) async fn find_index(&self, table: &ItemTable) -> Result<Option<Index>, Error> {
        let Some(name) = &self.index else { return Ok(None) };
        let is_global =
            table.0.definition().index(name).is_some_and(|it| !it.definition.is_local());
        let found = table.0.index(name).await;
        refuse_if! {
            self.is_consistent && found.as_ref().map_or(is_global, |it| !it.definition().is_local()) =>
                "Consistent reads are not supported on global secondary indexes",
        }
        found.map(Some).map_err(|error| match error {
            IndexError::Read(error) => error.into(),
            IndexError::NotActive { phase: Phase::Preparing | Phase::Filling, .. } => {
                let kind = if is_global { "global" } else { "local" };
                Error::invalid(format!(
                    "Cannot read from backfilling {kind} secondary index: {name}"
                ))
            }
            _ => Error::invalid(format!("The table does not have the specified index: {name}")),
        })
    }
}

impl<'a> IndexRead<'a> {
    /// Checks that the index has the attributes that the request wants, or can fetch them.
    pub(super) fn new(
        selection: &'a Selection,
        table: &ItemTable,
        handle: &'a Index,
    ) -> Result<Self, Error> {
        let index = ItemIndex::new(handle.definition(), table);
        let (name, is_local) = (&index.definition.name, index.definition.is_local());
        let lacks_some = selection.wants_all && index.definition.projection != IndexProjection::All;
        let lacking = unprojected(&index, selection.projection.iter().flat_map(|it| it.paths()));
        refuse_if! {
            !is_local && lacks_some =>
                "{INVALID}Select type ALL_ATTRIBUTES is not supported for global secondary index {name} because its \
                 projection type is not ALL",
            !is_local && !lacking.is_empty() => "{INVALID}Global secondary index {name} does not project [{lacking}]",
        }
        Ok(Self { selection, fetches: lacks_some || !lacking.is_empty(), index })
    }

    /// Checks the filter of a query. To the filter of a scan, attributes that the index lacks are absent.
    pub(super) fn check_query_filter(&self, is_legacy: bool) -> Result<(), Error> {
        let Some(filter) = &self.selection.filter else { return Ok(()) };
        self.index.keys.check_query_filter(filter, is_legacy)?;
        let (name, lacking) =
            (&self.index.definition.name, unprojected(&self.index, filter.paths()));
        refuse_if! {
            !self.fetches && !lacking.is_empty() =>
                "{INVALID}Secondary index {name} does not project one or more filter attributes: [{lacking}]",
        }
        Ok(())
    }

    /// Reads `ExclusiveStartKey`.
    pub(super) fn start(&self) -> Result<Option<Start<'a>>, Error> {
        let Some(start) = &self.selection.start else { return Ok(None) };
        if let [Some(AttributeValue::Binary(partition)), Some(AttributeValue::Binary(sort))] =
            POSITION.map(|name| start.get(name))
            && start.len() == POSITION.len()
            && (1..=POSITION_BYTES_MAX).contains(&partition.len())
            && sort.len() <= POSITION_BYTES_MAX
        {
            let position = Key { partition: partition.clone().into(), sort: sort.clone().into() };
            return Ok(Some(Start::Position(position)));
        }
        let mut keys = self.index.keys.attributes().chain(self.index.table_keys.attributes());
        refuse_if! {
            keys.any(|key| start.get(&key.name).is_none()) || start.iter().any(|(name, _)| !self.index.is_key(name)) =>
                "{INVALID_START}",
        }
        Ok(Some(Start::Keys(start)))
    }

    /// The position of a start key. The lengths of the index's keys are not checked: an item that is older than the index can
    /// have longer ones than a write may have, and a page can end with it.
    pub(super) fn position_of(&self, start: &Start<'_>, pages: &IndexPages) -> Result<Key, Error> {
        let position = match start {
            Start::Position(position) => Some(position.clone()),
            Start::Keys(keys) => (self.index.table_keys.key_of_item(keys).ok())
                .and_then(|key| pages.position_of(&key.into(), &keys.encode().ok()?.into())),
        };
        position.ok_or_else(|| Error::invalid(format!("{INVALID_START}: {}", KeyError::Mismatch)))
    }

    /// Applies the request's limit and start to a query or a scan.
    pub(super) fn prepared(&self, mut pages: IndexPages, start: Option<Key>) -> IndexPages {
        if let Some(limit) = self.selection.limit {
            pages = pages.limit(limit.into());
        }
        if let Some(start) = start {
            pages = pages.after(start);
        }
        if self.fetches { pages.whole_values() } else { pages }
    }

    /// Reads rows until the page ends.
    pub(super) async fn fill(&self, pages: &mut IndexPages) -> Result<(IndexPage, End), Error> {
        let (mut filled, deadline) = (IndexPage::default(), Instant::now() + TIMEOUT);
        loop {
            let read = timeout_at(deadline, pages.next()).await.map_err(|_| Error::timed_out());
            let rows = match read.and_then(|read| read.map_err(of_read)) {
                Ok(Some(page)) => page.rows,
                Ok(None) => return Ok((filled, End::Exhausted)),
                Err(error) if error.is_temporary() => return Ok((filled, End::Interrupted(error))),
                Err(error) => return Err(error),
            };
            for row in rows {
                let item = Item::decode(&row.value)?;
                self.selection.examine(&item, &mut filled.page)?;
                filled.last = Some(self.index.keys_of(&item));
                if self.fetches {
                    filled.entry_bytes += self.index.entry_of(&item).size_bytes();
                    filled.fetch_units +=
                        read_units(item.size_bytes(), self.selection.is_consistent);
                }
                if self.selection.is_full(&filled.page) {
                    return Ok((filled, End::Full));
                }
            }
        }
    }

    /// `reached` is asked for the position up to which an interrupted read has come without a row, if it has come further than its
    /// start. The next request must not begin with the same deleted entries again, or it may never get further.
    pub(super) fn reply(
        &self,
        filled: IndexPage,
        end: End,
        reached: impl FnOnce() -> Option<Key>,
    ) -> Result<Reply, Error> {
        let IndexPage { page, last, entry_bytes, fetch_units } = filled;
        let last = match (end, last) {
            (End::Exhausted, _) => None,
            (End::Interrupted(error), None) => Some(position_item(reached().ok_or(error)?)),
            (End::Interrupted(_) | End::Full, last) => last,
        };
        let entry_bytes = if self.fetches { entry_bytes } else { page.examined_bytes };
        let mut cost = Cost::from(fetch_units);
        cost.add_to_index(
            self.index.definition,
            read_units(entry_bytes, self.selection.is_consistent),
        );
        Ok(self.selection.answer(page, last, cost))
    }
}

fn position_item(Key { partition, sort }: Key) -> Item {
    POSITION
        .into_iter()
        .zip([partition, sort].map(|bytes| AttributeValue::Binary(bytes.to_vec())))
        .collect()
}

/// The attributes with which these paths begin and which an index lacks, as AWS's errors list them.
fn unprojected<'a>(index: &ItemIndex<'_>, paths: impl IntoIterator<Item = &'a Path>) -> String {
    let names = paths.into_iter().map(Path::attribute).filter(|name| !index.projects(name));
    Vec::from_iter(names.collect::<BTreeSet<_>>()).join(", ")
}

/// A read is invalid if its index was just dropped, or if its position is that of another query. To repeat it would not help.
fn of_read(error: ReadError) -> Error {
    match error {
        ReadError::Refused { code: FailureCode::Invalid, message, .. } => Error::invalid(message),
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use quoit_items::json::UncheckedItem;

    use super::*;

    #[test]
    fn a_position_is_a_valid_start_key_also_without_a_sort_key() {
        let position = position_item(Key { partition: "a".into(), sort: "".into() });
        let sent: UncheckedItem =
            serde_json::from_slice(&serde_json::to_vec(&position).unwrap()).unwrap();
        assert_eq!(sent.check_start_key(), Ok(position));
    }
}
