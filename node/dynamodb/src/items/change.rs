//! The write of one item, whichever operation or statement asks for it. It becomes one [`Edit`], which the coordinator of the key evaluates.

use quoit_client::{CallAttempt, Edit, Edited, ItemRules, Key};
use quoit_items::partiql::Returning;
use quoit_items::{Action, Condition, Item, KeyError, Update};

use crate::capacity::{CapacityRequest, Cost, write_units};
use crate::context::{Context, ItemTable};
use crate::error::{Error, Kind};
use crate::table_name::TableName;

/// A valid write of one item.
pub(crate) struct Write {
    pub(crate) table: TableName,
    pub(crate) change: Change,
    pub(crate) condition: Option<Condition>,
    pub(crate) returned: Option<Returning>,
    pub(crate) returns_item_if_false: bool,
}

/// What a write does to its item.
pub(crate) enum Change {
    Put {
        item: Item,
    },
    /// A put whose condition is that the item is absent.
    Insert {
        item: Item,
    },
    Update {
        key: Item,
        update: Update,
    },
    Delete {
        key: Item,
    },
    /// Nothing: a transaction only checks the condition.
    Check {
        key: Item,
    },
}

impl Write {
    /// Stage 8: checks the write against its table, and returns the key of its item.
    pub(crate) fn key(&self, table: &ItemTable) -> Result<Key, Error> {
        let key = self.change.key(&table.rules())?;
        self.check_paths(table)?;
        Ok(key)
    }

    pub(crate) fn check_paths(&self, table: &ItemTable) -> Result<(), Error> {
        let Change::Update { update, .. } = &self.change else { return Ok(()) };
        table.check_paths(update.actions().iter().map(Action::path))
    }

    /// Makes the write outside of a transaction. Returns the attributes that the request asks for, and the cost.
    pub(crate) async fn make(
        &self,
        context: &Context<'_>,
        table: &ItemTable,
        key: &Key,
        capacity: &CapacityRequest,
        attempt: Option<CallAttempt>,
    ) -> Result<(Option<Item>, Cost), Error> {
        let edit = self.with_condition(self.change.edit(table, capacity));
        let edit = match self.returned {
            None => edit,
            Some(Returning::AllOld | Returning::ModifiedOld) => edit.returning_old(),
            Some(Returning::AllNew | Returning::ModifiedNew) => edit.returning_new(),
        };
        let edited =
            context.edit(table, key, edit, attempt).await.map_err(|it| self.failure(it))?;
        let mut cost = Cost::default();
        self.change.add_cost(table, capacity, &edited, &mut cost);
        Ok((self.returned_attributes(edited), cost))
    }

    pub(crate) fn with_condition(&self, edit: Edit) -> Edit {
        match &self.condition {
            None => edit,
            Some(condition) if self.returns_item_if_false => {
                edit.only_if(condition).returning_old_if_false()
            }
            Some(condition) => edit.only_if(condition),
        }
    }

    fn returned_attributes(&self, edited: Edited) -> Option<Item> {
        let returned = self.returned?;
        let item = match returned {
            Returning::AllOld | Returning::ModifiedOld => edited.old,
            Returning::AllNew | Returning::ModifiedNew => edited.new,
        }?;
        match (returned, &self.change) {
            (Returning::ModifiedOld | Returning::ModifiedNew, Change::Update { update, .. }) => {
                Some(update.updated_parts(&item)).filter(|parts| !parts.is_empty())
            }
            _ => Some(item),
        }
    }

    /// The error that the client gets if the edit has failed like this.
    pub(crate) fn failure(&self, error: Error) -> Error {
        match (&self.change, error.kind) {
            (Change::Insert { .. }, Kind::ConditionalCheckFailed) => {
                Error::new(Kind::DuplicateItem, "Duplicate primary key exists in table")
            }
            _ => error,
        }
    }
}

impl Change {
    /// Checks the change against the table's schema, and returns the key of its item.
    pub(crate) fn key(&self, rules: &ItemRules<'_>) -> Result<Key, KeyError> {
        match self {
            Self::Put { item } | Self::Insert { item } => rules.check(item),
            Self::Delete { key } | Self::Check { key } => rules.keys.encode_key(key).map(Key::from),
            Self::Update { key, update } => {
                let key = rules.keys.encode_key(key)?;
                rules.keys.check_update(update)?;
                Ok(key.into())
            }
        }
    }

    /// The edit, which returns the items that [`Change::add_cost`] needs.
    pub(super) fn edit(&self, table: &ItemTable, capacity: &CapacityRequest) -> Edit {
        let edit = self.edit_returning_old_if(needs_items(table, capacity));
        match self {
            Self::Update { .. } if needs_items(table, capacity) => edit.returning_new(),
            _ => edit,
        }
    }

    /// Like [`Change::edit`], without the new item, which a transaction cannot return. The edit depends on the request alone: a
    /// repetition must be the same transaction, even if the table has got its first index meanwhile.
    pub(crate) fn edit_in_transaction(&self, capacity: &CapacityRequest) -> Edit {
        self.edit_returning_old_if(capacity.wants_parts())
    }

    fn edit_returning_old_if(&self, returns_old: bool) -> Edit {
        let edit = match self {
            Self::Put { item } | Self::Insert { item } => Edit::put(item),
            Self::Update { update, .. } => Edit::update(update),
            Self::Delete { .. } => Edit::delete(),
            Self::Check { .. } => return Edit::check(&Condition::And(Vec::new())),
        };
        if returns_old { edit.returning_old() } else { edit }
    }

    /// Adds the cost of the change, as far as its items are known, if the request asks for it.
    pub(crate) fn add_cost(
        &self,
        table: &ItemTable,
        capacity: &CapacityRequest,
        edited: &Edited,
        cost: &mut Cost,
    ) {
        if !capacity.wants_report() {
            return;
        }
        let new = self.item().or(edited.new.as_ref());
        cost.add_to_table(write_units(edited.size_bytes.max(new.map_or(0, Item::size_bytes))));
        cost.add_entries(table, edited.old.as_ref(), new);
    }

    /// Adds the cost of the entries that the change has written in a transaction, given what its edit has returned.
    pub(crate) fn add_cost_of_entries(
        &self,
        table: &ItemTable,
        capacity: &CapacityRequest,
        old: Option<&Item>,
        cost: &mut Cost,
    ) {
        let updated = match self {
            Self::Update { key, update } if needs_items(table, capacity) => {
                update.apply(key, old).ok().filter(|_| old.is_some() || !update.only_removes())
            }
            _ => None,
        };
        cost.add_entries(table, old, self.item().or(updated.as_ref()));
    }

    /// The item of a put, or else the key.
    pub(crate) fn attributes(&self) -> &Item {
        match self {
            Self::Put { item } | Self::Insert { item } => item,
            Self::Update { key, .. } | Self::Delete { key } | Self::Check { key } => key,
        }
    }

    /// The new item, if the request has it.
    fn item(&self) -> Option<&Item> {
        matches!(self, Self::Put { .. } | Self::Insert { .. }).then(|| self.attributes())
    }
}

/// The cost by index needs the old and the new item. They are not fetched for a total, which some libraries ask for with
/// every write: a repeated call fails if its items are gone.
fn needs_items(table: &ItemTable, capacity: &CapacityRequest) -> bool {
    capacity.wants_parts() && !table.indexes().is_empty()
}
