//! Conditional puts. In `register` tables they are changes (see `change`). In `siblings` tables, this is the I/O for
//! [`quoit_protocol::condition`], which has the logic and explains the guarantee.

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_protocol::change::{ChangeId, KeyAction, KeyCondition};
use quoit_protocol::condition::{self, Condition, State};

use crate::{Context, IntoKey, ReadError, Reading, Table, WriteError, Written};

/// Why a conditional write or an addition failed, or is not certain to have succeeded.
///
/// ```
/// # quoit_sandbox::with_table(async |names| {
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
    /// The value was written, but others have written the key too, at the same time or since; or this cannot be
    /// excluded. Contains the current values. Write the value that replaces them, with the context of this reading.
    #[error("written, but other clients have written the key too, or may have")]
    Contended(Box<Reading>),
    /// The key could not be read before the write. Nothing was written.
    #[error("not written: {0}")]
    Read(#[source] ReadError),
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
    /// The value was written, but the key could not be read afterwards. It may have another sibling.
    #[error("written, but it is unknown whether other clients have written the key too: {0}")]
    Unconfirmed(#[source] ReadError),
}

impl ConditionError {
    /// Whether the value may be written, now or later.
    pub fn is_unknown(&self) -> bool {
        self.class().is_unknown
    }
}

impl Table {
    /// Writes a value if the key has none.
    ///
    /// - In a `register` table, the condition is exact. Of several clients that try this at the same time, one writes
    ///   its value, and the others get [`ConditionError::NotMet`].
    /// - In a `siblings` table, at most one gets `Ok`. Possibly none does, and each learns of the others. Costs two
    ///   reads and a write, and needs strict quorums. The reads and the write use the levels of this handle, or
    ///   [`Level::Quorum`](crate::Level::Quorum) if a level is lower. So clients with different levels can compete
    ///   for a key.
    /// - `latest` tables do not support this.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |names| {
    /// use quoit_client::ConditionError;
    ///
    /// match names.put_if_absent("alice", "account 17").await {
    ///     Ok(_) => println!("the name is ours"),
    ///     Err(ConditionError::NotMet(_)) => println!("it is taken"),
    ///     Err(ConditionError::Contended(reading)) => println!("{} want it", reading.siblings.len()),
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

    /// Writes a value if the key has not changed since it was read; `context` is that of the reading. Of several
    /// clients that try this with the same context, at most one gets `Ok` (see [`Table::put_if_absent`]).
    ///
    /// The write may be refused although no value has changed: if traces of deletions were garbage-collected in the
    /// meantime, or, in a `register` table, if nodes had to write the value again after a failure. Then read the key
    /// again.
    ///
    /// In a `siblings` table, the context of a key that was never written is empty. The write is refused if such a
    /// context is too old to exclude that the key was written and deleted since. (A context that was created from
    /// text or bytes has no time. If it is empty, it counts as recent.) In a `register` table, the context of such a
    /// key says when the key was read, also as text, and fits no more once the key has been written. There an empty
    /// context stands for a key without a value and without traces of one.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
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
        if self.is_register() {
            return Ok(self.change(key, context.into(), KeyAction::put(value)).await?.written);
        }
        // `change` would lose the time of the context, which matters if the context is empty.
        self.put_if(key.into_key(), value.into(), Some(context)).await
    }

    /// Writes a value to a `siblings` table if the key has not changed since `given` was read; without `given`, if the
    /// key has no value. Other tables do not support this.
    pub(crate) async fn put_if(
        &self,
        key: Key,
        value: Bytes,
        given: Option<&Context>,
    ) -> Result<Written, ConditionError> {
        if self.take_repeated().is_some() {
            return Err(self.has_no_exact_conditions());
        }
        let condition = given.map_or(Condition::Absent, |it| Condition::Unchanged(it.as_bytes()));
        let (read, write) = self.levels();
        let record = self.driver.record();
        let newest = self.definition_in(&record).unwrap_or(&self.definition);
        let (read, write) = condition::levels_in(&record, newest, read, write).map_err(|why| {
            ConditionError::NotPromised { table: self.name().to_owned(), why: why.to_string() }
        })?;
        let table = self.clone().with_read_level(read).with_write_level(write);
        let trace_ms = self.driver.runtime.trace_ms();
        let before = table.get(key.clone()).await.map_err(ConditionError::Read)?;
        // An empty context proves nothing by itself: the key may have been written and deleted since, and the
        // traces garbage-collected. It must be recent enough to exclude that.
        let is_certain = given.is_none_or(|given| {
            !given.is_none()
                || given.made_at.is_none()
                || is_traced(given, &before.context, trace_ms)
        });
        if !is_certain || !condition.is_met(state(&before)) {
            return Err(ConditionError::NotMet(Box::new(before)));
        }
        let written =
            table.put(key.clone(), value, &before.context).await.map_err(ConditionError::Write)?;
        let after = table.get(key).await.map_err(ConditionError::Unconfirmed)?;
        let is_alone = condition::is_alone(
            before.context.as_bytes(),
            written.context.as_bytes(),
            state(&after),
        );
        // If datacenters have begun to count separately since the levels were chosen, a local level may have asked
        // other replicas than those of another writer.
        let are_levels_valid = self.driver.record().is_separate() == record.is_separate();
        if is_alone && are_levels_valid && is_traced(&before.context, &after.context, trace_ms) {
            Ok(written)
        } else {
            Err(ConditionError::Contended(Box::new(after)))
        }
    }
}

/// Whether the later reading would have seen every write since the earlier one, even if its value was deleted at
/// once.
fn is_traced(earlier: &Context, later: &Context, trace_ms: u64) -> bool {
    earlier
        .made_at
        .zip(later.made_at)
        .is_some_and(|(earlier, later)| condition::is_traced(earlier, later, trace_ms))
}

/// The part of a reading that conditions depend on.
fn state(reading: &Reading) -> State<'_> {
    State { values: reading.siblings.len(), context: reading.context.as_bytes() }
}
