//! Edits of items in tables with a schema. The node that coordinates the key evaluates the condition and computes the new
//! item, so an edit is exact, and takes effect once at most, however often it is sent.

use std::fmt::Display;
use std::time::Duration;

use quoit_items::{Condition, Item, KeyBytes, Update};
use quoit_protocol::edit::{
    self, ChosenId, EditAction, EditKey, EditVerdict, ItemEdit, ReturnedItems,
};
use quoit_protocol::schema::ItemRules;
use quoit_protocol::{FailureCode, Key, Sibling};
use quoit_ring::Level;
use quoit_session::{Answer, Request};

use crate::client::Answered;
use crate::{ChangeId, Dot, IntoKey, Service, Table, WriteError};

/// What [`Table::edit`] does to an item, under which condition, and which items it returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edit(
    /// The error is the reason why a part could not be encoded. [`Table::edit`] reports it.
    pub(crate) Result<ItemEdit, String>,
);

/// The result of a successful [`Table::edit`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Edited {
    /// The item before the edit, if there was one and [`Edit::returning_old`] has asked for it.
    pub old: Option<Item>,
    /// The item after the edit, if there is one and [`Edit::returning_new`] has asked for it.
    pub new: Option<Item>,
    /// The greater of the sizes of both items, by DynamoDB's formula. The old item counts only if the edit has depended on
    /// it, and neither counts if an earlier attempt has made the edit.
    pub size_bytes: usize,
    /// The dot of the key's state after the edit.
    pub dot: Dot,
    /// Coordinator, attempts and time.
    pub service: Service,
}

/// Why an edit was not confirmed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EditError {
    /// Not done: the condition is false.
    #[error("not written: the condition is false")]
    ConditionFalse {
        /// The item, if there is one and [`Edit::returning_old_if_false`] has asked for it.
        item: Option<Item>,
    },
    /// Not done: the edit does not fit the item, the schema or the limits. To repeat it would not help.
    #[error("not written: {reason}")]
    Invalid {
        /// The cause, in the words of DynamoDB where it has the same rule.
        reason: String,
    },
    /// The edit had to be sent again, and an earlier attempt had decided it. The items that were asked for are not known
    /// any more. Read the item.
    #[error(
        "{}, but its answer was lost, and the item of that moment is not known any more",
        if *is_done { "the edit is done" } else { "the condition of the edit was false" }
    )]
    ItemsLost {
        /// Whether the edit is done. Otherwise its condition was false.
        is_done: bool,
    },
    /// The edit may be done, now or later. [`Table::repeating`] with this id finds out.
    #[error("{error}")]
    Unknown {
        /// The id of the edit.
        id: ChangeId,
        /// The attempts.
        error: WriteError,
    },
    /// The edit has failed like a write. If [`WriteError::is_unknown`] holds, the nodes cannot find out any more whether
    /// the edit is done: read the item.
    #[error(transparent)]
    Write(WriteError),
}

impl Edit {
    /// Replaces the item, or creates it.
    pub fn put(item: &Item) -> Self {
        Self::of(item.encode().map(|item| EditAction::Put { item: item.into(), checksum: 0 }))
    }

    /// Deletes the item.
    pub fn delete() -> Self {
        Self::of(Ok::<_, String>(EditAction::Delete))
    }

    /// Computes the new item from the old one. An absent item is created, unless the update
    /// [only removes](Update::only_removes).
    pub fn update(update: &Update) -> Self {
        Self::of(update.encode().map(|update| EditAction::Update(update.into())))
    }

    /// Changes nothing, and requires that the condition holds. For [transactions](crate::transaction).
    pub fn check(condition: &Condition) -> Self {
        Self::of(Ok::<_, String>(EditAction::Keep)).only_if(condition)
    }

    pub(crate) fn renew_expiry() -> Self {
        Self::of(Ok::<_, String>(EditAction::RenewExpiry))
    }

    /// Makes the edit only if this condition holds. An absent item has no attributes.
    pub fn only_if(self, condition: &Condition) -> Self {
        Self(self.0.and_then(|edit| match condition.encode() {
            Ok(condition) => Ok(ItemEdit { condition: Some(condition.into()), ..edit }),
            Err(error) => Err(error.to_string()),
        }))
    }

    /// Makes the coordinator search the key's list of changes, which a plain edit may otherwise skip. Use this for a first
    /// attempt that has arrived late: its client may have repeated the edit at another node.
    pub fn delayed(self) -> Self {
        match &self.0 {
            Ok(edit) if edit.is_plain() => self.only_if(&Condition::And(Vec::new())),
            Ok(_) | Err(_) => self,
        }
    }

    /// Asks for the item before the edit: see [`Edited::old`].
    pub fn returning_old(self) -> Self {
        self.returning(|returned| returned.old = true)
    }

    /// Asks for the item after the edit: see [`Edited::new`].
    pub fn returning_new(self) -> Self {
        self.returning(|returned| returned.new = true)
    }

    /// Asks for the item if the condition is false: see [`EditError::ConditionFalse`].
    pub fn returning_old_if_false(self) -> Self {
        self.returning(|returned| returned.old_if_false = true)
    }

    fn of(action: Result<EditAction, impl Display>) -> Self {
        let returned = ReturnedItems::default();
        let edit = action.map(|action| ItemEdit { condition: None, action, returned });
        Self(edit.map_err(|error| error.to_string()))
    }

    fn returning(mut self, ask: impl FnOnce(&mut ReturnedItems)) -> Self {
        if let Ok(edit) = &mut self.0 {
            ask(&mut edit.returned);
        }
        self
    }
}

#[doc(hidden)]
impl From<ItemEdit> for Edit {
    fn from(edit: ItemEdit) -> Self {
        Self(Ok(edit))
    }
}

impl EditError {
    /// Whether the edit may be done, now or later.
    pub fn is_unknown(&self) -> bool {
        match self {
            Self::Unknown { .. } => true,
            Self::Write(error) => error.is_unknown(),
            Self::ConditionFalse { .. } | Self::Invalid { .. } | Self::ItemsLost { .. } => false,
        }
    }

    fn invalid(reason: impl Display) -> Self {
        Self::Invalid { reason: reason.to_string() }
    }
}

impl IntoKey for KeyBytes {
    fn into_key(self) -> Key {
        self.into()
    }
}

/// An edit that a node has answered.
pub(crate) struct AnsweredEdit {
    pub(crate) edited: edit::Edited,
    pub(crate) service: quoit_session::Service,
    pub(crate) took: Duration,
}

/// An edit that no node has answered.
pub(crate) struct FailedEdit {
    pub(crate) error: EditError,
    /// The id under which the edit was sent, also if the nodes have forgotten it.
    pub(crate) id: Option<ChangeId>,
}

impl Table {
    /// The key of an item in this table, which must have a schema. Attributes other than the keys are ignored.
    ///
    /// # Errors
    /// [`EditError::Invalid`] if the table has no schema, or if a key attribute is missing or does not fit.
    pub fn key_of(&self, item: &Item) -> Result<Key, EditError> {
        let schema = self.schema().ok_or_else(|| self.has_no_schema())?;
        ItemRules::of(schema).keys.key_of_item(item).map(Key::from).map_err(EditError::invalid)
    }

    /// Puts, deletes or updates an item if a condition holds. The table must have a [schema](crate::TableSchema). Edits of
    /// one item take effect one after the other, and each of them once.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::items::{ExpressionParameters, Item};
    /// use quoit_client::{Edit, EditError, SchemaKey, SchemaKeyType, SchemaKeys, TableSchema};
    ///
    /// let keys = SchemaKeys { partition: SchemaKey::new("id", SchemaKeyType::String), sort: None };
    /// client.create_table_with_schema(TableSchema::new("stock", keys), None).await?;
    /// let stock = client.table("stock").await?;
    ///
    /// let apples = Item::from_json(br#"{"id": {"S": "apples"}, "kept": {"N": "5"}}"#)?;
    /// let key = stock.key_of(&apples)?;
    /// stock.edit(&key, &Edit::put(&apples)).await?;
    ///
    /// let parsed = ExpressionParameters {
    ///     condition: Some("kept >= :sold"),
    ///     update: Some("SET kept = kept - :sold"),
    ///     values: Some([(":sold", 3.into())].into_iter().collect()),
    ///     ..ExpressionParameters::default()
    /// }
    /// .parse()?;
    /// let sale = Edit::update(&parsed.update.unwrap()).only_if(&parsed.condition.unwrap()).returning_new();
    /// assert_eq!(stock.edit(&key, &sale).await?.new.unwrap().get("kept"), Some(&2.into()));
    /// assert!(matches!(stock.edit(&key, &sale).await, Err(EditError::ConditionFalse { .. })));
    ///
    /// let reading = stock.get(&key).await?;
    /// assert_eq!(Item::decode(&reading.single().unwrap().bytes)?.get("kept"), Some(&2.into()));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`EditError`].
    pub async fn edit(&self, key: impl IntoKey, edit: &Edit) -> Result<Edited, EditError> {
        let repeated = |id| ChosenId { id, is_repeated: true, attempt: None };
        let sent = self.send_edit(key.into_key(), edit, self.take_repeated().map(repeated));
        sent.await.map_err(|failed| failed.error)?.into_result()
    }

    /// Sends an edit at once. The future owns all that it needs, so that another task can wait for the answer.
    pub(crate) fn send_edit(
        &self,
        key: Key,
        edit: &Edit,
        chosen: Option<ChosenId>,
    ) -> impl Future<Output = Result<AnsweredEdit, FailedEdit>> + Send + use<> {
        let repeats = chosen.filter(|chosen| chosen.is_repeated).map(|chosen| chosen.id);
        let submitted = match &edit.0 {
            _ if self.schema().is_none() => Err(self.has_no_schema()),
            Err(reason) => Err(EditError::invalid(reason)),
            Ok(edit) => {
                let request = EditKey::new(self.definition.id, key, edit.clone(), chosen);
                let submitted =
                    self.driver.submit(self.directed(Request::new(request)), None, &self.profile);
                submitted.map_err(|it| error_of(WriteError::from_session(it, self.name()), repeats))
            }
        };
        let table = self.definition.clone();
        async move {
            let mut submission = submitted.map_err(|error| FailedEdit { error, id: repeats })?;
            let Some(ended) = submission.ended().await else {
                return Err(FailedEdit { error: error_of(WriteError::Closed, repeats), id: None });
            };
            match ended.outcome {
                Ok(Answered { answer: Answer::Edited(edited), service, took }) => {
                    Ok(AnsweredEdit { edited: *edited, service, took })
                }
                Ok(other) => unreachable!("an edit is answered with `Edited`, not {other:?}"),
                Err(error) => {
                    let error = WriteError::from_session(error, &table.name);
                    let repeatable = ended.change.filter(|_| ended.is_repeatable);
                    Err(FailedEdit { error: error_of(error, repeatable), id: ended.change })
                }
            }
        }
    }

    fn has_no_schema(&self) -> EditError {
        EditError::invalid(self.why_no_items())
    }

    /// The reason why a table without a schema takes no edit.
    pub(crate) fn why_no_items(&self) -> String {
        format!(
            "the table {} has no schema, so its values are no items: create a table with key attributes",
            self.name()
        )
    }
}

/// The error of an edit that has failed like this. `repeatable` is the id of an edit that may be done.
fn error_of(error: WriteError, repeatable: Option<ChangeId>) -> EditError {
    match (error, repeatable) {
        (error, Some(id)) => EditError::Unknown { id, error },
        (WriteError::Refused { code: FailureCode::Invalid, message, .. }, None) => {
            EditError::Invalid { reason: message }
        }
        (error, None) => EditError::Write(error),
    }
}

impl AnsweredEdit {
    pub(crate) fn into_result(self) -> Result<Edited, EditError> {
        let edit::Edited { verdict, items, dot: (actor, time), .. } = self.edited;
        let is_done = match verdict {
            EditVerdict::Done => true,
            EditVerdict::ConditionFalse => false,
            EditVerdict::Unfit(reason) => return Err(EditError::Invalid { reason }),
        };
        let lost = || EditError::ItemsLost { is_done };
        // Coordinators store only items, and the checksum is verified. So decoding fails only for a later format.
        let decode = |value: Option<Sibling>| {
            value.map(|value| Item::decode(&value.value).map_err(|_| lost())).transpose()
        };
        let items = items.ok_or_else(lost)?;
        let (old, new) = (decode(items.old)?, decode(items.new)?);
        if !is_done {
            return Err(EditError::ConditionFalse { item: old });
        }
        let service = Service::new(self.service, Level::Quorum, self.took);
        let size_bytes = items.size_bytes as usize;
        Ok(Edited { old, new, size_bytes, dot: Dot { actor, time }, service })
    }
}
