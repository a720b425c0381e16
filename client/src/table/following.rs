//! How a [`Table`] follows its name to another table (`internals/names.md`).
//!
//! The session directs each single request. A protocol of several requests must stay in one table, so it takes the table of the
//! moment from here, and begins again if that is dropped.

use std::borrow::Cow;
use std::sync::Arc;

use quoit_ring::{ClusterRecord, TableId};
use quoit_session::Request;

use crate::Table;

/// An id that no table ever has.
const NO_TABLE: TableId = TableId(0);

impl Table {
    /// The names other than [`Table::name`] that the handle's first table, and the one that it means, have now.
    #[doc(hidden)]
    pub fn new_names(&self) -> Vec<String> {
        let record = self.driver.record();
        let tables = record.table_by_id(self.definition.id).into_iter();
        let names = tables.chain(self.definition_in(&record)).map(|table| &table.name);
        names.filter(|name| *name != self.name()).cloned().collect()
    }

    /// A handle that stays with the table which this one means in a record.
    pub(crate) fn pinned_in(&self, record: &ClusterRecord) -> Self {
        match self.definition_in(record) {
            Some(table) if table.id == self.definition.id => {
                Self { follows_name: false, ..self.clone() }
            }
            Some(table) => {
                Self { definition: Arc::new(table.clone()), follows_name: false, ..self.clone() }
            }
            None => self.clone(),
        }
    }

    /// The table that this handle means in a record.
    pub(crate) fn definition_in<'a>(
        &self,
        record: &'a ClusterRecord,
    ) -> Option<&'a quoit_ring::Table> {
        match self.follows_name {
            true => record.successor_of(&self.definition),
            false => record.table_by_id(self.definition.id),
        }
    }

    /// The id of the table that this handle means, as far as the client knows.
    pub(crate) fn present_id(&self) -> TableId {
        self.id_in(&self.driver.record())
    }

    /// The id of the table that this handle means in a record. If there is none, requests with this id fail.
    pub(crate) fn id_in(&self, record: &ClusterRecord) -> TableId {
        match self.follows_name {
            // The handle's first table may live on under another name.
            true => self.definition_in(record).map_or(NO_TABLE, |table| table.id),
            false => self.definition.id,
        }
    }

    /// A handle for that table. It differs from this one only if the table was replaced.
    pub(crate) fn present(&self) -> Cow<'_, Self> {
        let record = self.driver.record();
        match self.definition_in(&record).filter(|table| table.id != self.definition.id) {
            Some(table) => Cow::Owned(Self { definition: Arc::new(table.clone()), ..self.clone() }),
            None => Cow::Borrowed(self),
        }
    }

    /// Whether the table that this handle has meant a moment ago is dropped, and another one has taken its place.
    pub(crate) fn is_replaced(&self, meant: TableId) -> bool {
        let record = self.driver.record();
        record.table_by_id(meant).is_none() && self.definition_in(&record).is_some()
    }

    /// Lets a request follow the name if this handle does.
    pub(crate) fn directed(&self, request: Request) -> Request {
        request.following(self.follows_name.then(|| Arc::clone(&self.definition)))
    }
}
