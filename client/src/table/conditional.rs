//! Conditional puts, and the errors of all changes (see `change`). Only `register` tables have them: elsewhere two
//! writers could both find a condition true, and both write.

use bytes::Bytes;
use quoit_protocol::change::{ChangeId, KeyAction, KeyCondition};
use quoit_ring::ConflictPolicy;

use crate::{Context, IntoKey, Reading, Table, WriteError, Written};

/// Why a conditional write or an addition failed, or is not certain to have succeeded.
///
/// ```
/// # quoit_sandbox::with_registers(async |names| {
/// use quoit_client::ConditionError;
///
/// names.replace("alice", "account 17").await?;
/// match names.put_if_absent("alice", "account 18").await {
///     Err(ConditionError::NotMet(reading)) => assert_eq!(reading.siblings[0].bytes, "account 17"),
///     other => panic!("{other:?}"),
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConditionError {
    /// The table does not support this condition or addition, and nothing was sent.
    #[error("not written: the table {table} does not support this: {why}")]
    NotPromised {
        /// The table.
        table: String,
        /// The reason, and what would help.
        why: String,
    },
    /// The condition does not hold, and nothing was written. Contains the current values.
    #[error("not written: the condition does not hold, or is not certain to hold")]
    NotMet(Box<Reading>),
    /// The number was added, but its sum is not known, because others have changed the key since. Contains the state
    /// that the addition has found.
    #[error("added, but other clients have changed the key since, so the sum is unknown")]
    Contended(Box<Reading>),
    /// The write failed, or its outcome is unknown ([`WriteError::is_unknown`]).
    #[error(transparent)]
    Write(WriteError),
    /// A `register` table may have made the change, or make it later. To find out, and to have it made once at most,
    /// repeat it with [`Table::repeating`].
    #[error(
        "it is unknown whether the change is done; to find out and to do it once at most, repeat it with the id {id}"
    )]
    Unknown {
        /// The id of the change.
        id: ChangeId,
        /// Why the outcome is unknown.
        #[source]
        error: WriteError,
    },
}

impl ConditionError {
    /// Whether the value may be written, now or later.
    pub fn is_unknown(&self) -> bool {
        self.class().is_unknown
    }
}

impl Table {
    /// Writes a value if the key has none. Only `register` tables support this. Of several clients that try it at the
    /// same time, one writes its value, and the others get [`ConditionError::NotMet`].
    ///
    /// ```
    /// # quoit_sandbox::with_registers(async |names| {
    /// use quoit_client::ConditionError;
    ///
    /// match names.put_if_absent("alice", "account 17").await {
    ///     Ok(_) => println!("the name is ours"),
    ///     Err(ConditionError::NotMet(_)) => println!("it is taken"),
    ///     Err(error) => return Err(error.into()),
    /// }
    /// assert_eq!(names.get("alice").await?.single().unwrap().bytes, "account 17");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub async fn put_if_absent(
        &self,
        key: impl IntoKey,
        value: impl Into<Bytes>,
    ) -> Result<Written, ConditionError> {
        Ok(self.change(key, KeyCondition::Absent, KeyAction::put(value)).await?.written)
    }

    /// Writes a value if the key has not changed since it was read; `context` is that of the reading. Only
    /// `register` tables support this. Of several clients that try it with the same context, at most one writes.
    ///
    /// The write may be refused although no value has changed: if traces of deletions were garbage-collected in the
    /// meantime, or if nodes had to write the value again after a failure. Then read the key
    /// again.
    ///
    /// The context of an absent key says when the key was read, also as text, and fits no more once the key has been
    /// written. [`Context::none`] stands for a key without a value and without traces of one.
    ///
    /// ```
    /// # quoit_sandbox::with_registers(async |carts| {
    /// use quoit_client::ConditionError;
    ///
    /// carts.replace("alice", "3 apples").await?;
    /// let reading = carts.get("alice").await?;
    /// carts.put_if_context("alice", "2 apples", &reading.context).await?;
    /// let late = carts.put_if_context("alice", "4 apples", &reading.context).await;
    /// assert!(matches!(late, Err(ConditionError::NotMet(_))));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub async fn put_if_context(
        &self,
        key: impl IntoKey,
        value: impl Into<Bytes>,
        context: &Context,
    ) -> Result<Written, ConditionError> {
        Ok(self.change(key, context.into(), KeyAction::put(value)).await?.written)
    }

    /// Refuses a table that cannot keep conditions. Each conditional write does this by itself. Call it to refuse a
    /// write before its value has been read from somewhere.
    ///
    /// # Errors
    /// [`ConditionError::NotPromised`], unless the table has the policy `register`.
    pub fn check_conditions(&self) -> Result<(), ConditionError> {
        let policy = self.definition.options.policy;
        let instead = match policy {
            ConflictPolicy::Register => return Ok(()),
            ConflictPolicy::Latest => "",
            ConflictPolicy::Siblings => {
                "; or replace exactly what was read, by a plain write with its context (--context; by HTTP, the \
                 header Quoit-Context)"
            }
        };
        Err(ConditionError::NotPromised {
            table: self.name().to_owned(),
            why: format!(
                "it has the policy {policy}; create a table with the policy register, which has conditions and can \
                 add{instead}"
            ),
        })
    }
}
