//! Changes of single keys in `register` tables. The node that coordinates the key checks the condition and computes
//! the new value, so a change is exact, and takes effect once at most, however often it is sent.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quoit_protocol::change::{ChangeId, ChangeKey, KeyAction, KeyCondition};
use quoit_protocol::{Expiry, FailureCode, Key, expiry};
use quoit_ring::{ConflictPolicy, Level};
use quoit_session::{Answer, Request, Trail};

use crate::client::Answered;
use crate::{
    ConditionError, Context, IntoKey, Reading, Service, Table, Value, WriteError, Written,
};

/// The result of a successful [`Table::change`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changed {
    /// What the key holds after an addition and after [`KeyAction::Keep`]. `None` after the other actions, and if the
    /// key has no value.
    pub value: Option<Value>,
    /// The write that has made the change. Its context is that of the new state.
    pub written: Written,
}

impl Changed {
    /// The state of the key, in the form in which a read returns it.
    fn into_reading(self) -> Reading {
        let Self { value, written } = self;
        Reading {
            siblings: value.into_iter().collect(),
            context: written.context,
            answered: written.acknowledged,
            repaired: false,
            service: written.service,
        }
    }
}

/// Why a change of a key in a `register` table was not confirmed.
pub(crate) enum ChangeFailure {
    /// The condition is false, and nothing was changed. Contains what the key holds.
    NotMet(Box<Reading>),
    /// Nothing was changed, or the outcome is unknown. `id` is set if the change can be repeated to find out.
    Failed { id: Option<ChangeId>, error: WriteError },
}

impl From<ChangeFailure> for ConditionError {
    fn from(failure: ChangeFailure) -> Self {
        match failure {
            ChangeFailure::NotMet(reading) => Self::NotMet(reading),
            ChangeFailure::Failed { id: Some(id), error } => Self::Unknown { id, error },
            ChangeFailure::Failed { id: None, error } => Self::Write(error),
        }
    }
}

impl Table {
    /// Writes a value if the key has exactly the value `expected`. Only `register` tables support this. Of several
    /// clients that try to replace the same value, one succeeds.
    ///
    /// The key may have had other values since the caller has read it. [`Table::put_if_context`] excludes that.
    ///
    /// ```
    /// # quoit_sandbox::with_registers(async |seats| {
    /// use quoit_client::ConditionError;
    ///
    /// seats.put_if_absent("12A", "reserved for ann").await?;
    /// seats.put_if_value("12A", "sold to ann", "reserved for ann").await?;
    /// match seats.put_if_value("12A", "sold to ben", "reserved for ben").await {
    ///     Err(ConditionError::NotMet(reading)) => {
    ///         assert_eq!(reading.single().unwrap().bytes, "sold to ann");
    ///     }
    ///     other => panic!("{other:?}"),
    /// }
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub async fn put_if_value(
        &self,
        key: impl IntoKey,
        value: impl Into<Bytes>,
        expected: impl Into<Bytes>,
    ) -> Result<Written, ConditionError> {
        let condition = KeyCondition::Value(expected.into());
        Ok(self.change(key, condition, KeyAction::put(value)).await?.written)
    }

    /// Deletes a key if it has exactly the value `expected`. Only `register` tables support this.
    ///
    /// ```
    /// # quoit_sandbox::with_registers(async |locks| {
    /// locks.put_if_absent("report", "ann").await?;
    /// // Only the holder of the lock releases it.
    /// assert!(locks.delete_if_value("report", "ben").await.is_err());
    /// locks.delete_if_value("report", "ann").await?;
    /// assert!(locks.get("report").await?.is_absent());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub async fn delete_if_value(
        &self,
        key: impl IntoKey,
        expected: impl Into<Bytes>,
    ) -> Result<Written, ConditionError> {
        let condition = KeyCondition::Value(expected.into());
        Ok(self.change(key, condition, KeyAction::Delete).await?.written)
    }

    /// Deletes a key if it has not changed since it was read; `context` is that of the reading. Only `register` tables
    /// support this.
    ///
    /// ```
    /// # quoit_sandbox::with_registers(async |seats| {
    /// let written = seats.replace("12A", "reserved for ann").await?;
    /// seats.replace("12A", "sold to ann").await?;
    /// assert!(seats.delete_if_context("12A", &written.context).await.is_err());
    /// seats.delete_if_context("12A", &seats.get("12A").await?.context).await?;
    /// assert!(seats.get("12A").await?.is_absent());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub async fn delete_if_context(
        &self,
        key: impl IntoKey,
        context: &Context,
    ) -> Result<Written, ConditionError> {
        Ok(self.change(key, context.into(), KeyAction::Delete).await?.written)
    }

    /// Adds a number to the value of a key, and returns the sum. Only `register` tables support this. The value is a
    /// whole number as text, and a key without a value counts as 0. If the value expires, the sum expires at the same
    /// time. Each addition counts once, also if many clients add at the same time.
    ///
    /// ```
    /// # quoit_sandbox::with_registers(async |counters| {
    /// assert_eq!(counters.add("visits", 2).await?, 2);
    /// assert_eq!(counters.add("visits", -1).await?, 1);
    /// assert_eq!(counters.get("visits").await?.single().unwrap().bytes, "1");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`ConditionError`]. [`ConditionError::Contended`] means here: the number was added, but the sum is not
    /// known, because the request had to be sent again, and others have changed the key in the meantime.
    pub async fn add(&self, key: impl IntoKey, amount: i64) -> Result<i64, ConditionError> {
        self.sum_after(key.into_key(), KeyAction::Add(amount)).await
    }

    /// As [`Table::add`], but if the key has no value, the sum expires after `ttl`. Later additions do not prolong its
    /// life, so it counts the events of one period, as a rate limiter needs.
    ///
    /// ```
    /// # quoit_sandbox::with_registers(async |requests| {
    /// let minute = std::time::Duration::from_secs(60);
    /// let is_allowed = requests.add_expiring("ann", 1, minute).await? <= 100;
    /// assert!(is_allowed && requests.get("ann").await?.single().unwrap().expires.is_some());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// As for [`Table::add`].
    pub async fn add_expiring(
        &self,
        key: impl IntoKey,
        amount: i64,
        ttl: Duration,
    ) -> Result<i64, ConditionError> {
        let ttl_ms = u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        self.sum_after(key.into_key(), KeyAction::AddExpiring { amount, ttl_ms }).await
    }

    async fn sum_after(&self, key: Key, addition: KeyAction) -> Result<i64, ConditionError> {
        let changed = self.change(key, KeyCondition::Any, addition).await?;
        let sum = changed.value.as_ref().and_then(|value| std::str::from_utf8(&value.bytes).ok());
        match sum.and_then(|text| text.parse().ok()) {
            Some(sum) => Ok(sum),
            None => Err(ConditionError::Contended(Box::new(changed.into_reading()))),
        }
    }

    /// Changes a key if a condition is true: [`Table::put_if_value`], [`Table::add`] and the similar functions in one,
    /// for programs that get the condition as data.
    ///
    /// Only `register` tables support this. A value without a time to live gets that of this handle.
    ///
    /// ```
    /// # quoit_sandbox::with_registers(async |seats| {
    /// use quoit_client::{ConditionError, KeyAction, KeyCondition};
    ///
    /// let sold = KeyAction::put("sold to ann");
    /// let outcome = seats.change("12A", KeyCondition::Present, sold.clone()).await;
    /// assert!(matches!(outcome, Err(ConditionError::NotMet(_))));
    /// seats.change("12A", KeyCondition::Absent, sold).await?;
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub async fn change(
        &self,
        key: impl IntoKey,
        condition: KeyCondition,
        action: KeyAction,
    ) -> Result<Changed, ConditionError> {
        self.check_conditions()?;
        let repeats = self.take_repeated();
        Ok(self.change_register(key.into_key(), condition, action, repeats).await?)
    }

    /// Returns a handle whose next change repeats an earlier one that has ended with [`ConditionError::Unknown`]. If
    /// the earlier change is done, or will be, it is not made a second time. Only `register` tables support this.
    ///
    /// Call the same function with the same arguments. The id counts for one call of a function with a condition, or of
    /// [`Table::add`] or [`Table::edit`]. Later calls are new changes, and so are [`Table::update`] and plain writes such as
    /// [`Table::put`].
    ///
    /// The nodes remember a change for a minute, and less if the key is written often or the table is replaced. After that, its
    /// outcome stays unknown, and the repetition ends with [`ConditionError::Write`] instead: read the key. A program that drops a
    /// call before it has ended learns no id: use [`Table::with_timeout`] instead.
    ///
    /// ```
    /// # quoit_sandbox::with_registers(async |counters| {
    /// use quoit_client::ConditionError;
    ///
    /// let visits = match counters.add("visits", 1).await {
    ///     Err(ConditionError::Unknown { id, .. }) => counters.clone().repeating(id).add("visits", 1).await?,
    ///     outcome => outcome?,
    /// };
    /// assert_eq!(visits, 1);
    /// # Ok(()) });
    /// ```
    pub fn repeating(mut self, id: ChangeId) -> Self {
        self.repeats = Some(Arc::new(Mutex::new(Some(id))));
        self
    }

    pub(crate) fn is_register(&self) -> bool {
        self.definition.options.policy == ConflictPolicy::Register
    }

    /// Takes the id that was passed to [`Table::repeating`], if no change has taken it yet. Nodes would not make a
    /// second change under the same id, because they would recognise the first one.
    pub(crate) fn take_repeated(&self) -> Option<ChangeId> {
        self.repeats.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Changes a key of a `register` table. `repeats` is the id of an earlier call, whose outcome is unknown.
    pub(crate) async fn change_register(
        &self,
        key: Key,
        condition: KeyCondition,
        action: KeyAction,
        repeats: Option<ChangeId>,
    ) -> Result<Changed, ChangeFailure> {
        let table = self.definition.id;
        let action = self
            .with_time_to_live(action)
            .map_err(|error| ChangeFailure::Failed { id: repeats, error })?;
        let (mut changed, service) = if self.keeps_directory() {
            self.change_ordered(key, condition, action, repeats).await?
        } else {
            let request = Request::new(ChangeKey::new(table, key, condition, action, repeats));
            let Answered { answer, service, took } = self.send_change(request, repeats).await?;
            let Answer::Changed(changed) = answer else {
                unreachable!("a change is answered with `Changed`, not {answer:?}")
            };
            (changed, Service::new(service, Level::Quorum, took))
        };
        let (value, is_done) = (changed.value.take().map(Value::from), changed.is_done);
        let changed = Changed { value, written: Written::new((*changed).into(), service) };
        if is_done {
            Ok(changed)
        } else {
            Err(ChangeFailure::NotMet(Box::new(changed.into_reading())))
        }
    }

    /// Sends a change, which `repeats` an earlier one or is new. If the repetition was not sent, or its answer is
    /// missing, the outcome of the earlier change is still unknown.
    async fn send_change(
        &self,
        request: Request,
        repeats: Option<ChangeId>,
    ) -> Result<Answered, ChangeFailure> {
        let error_of = |error| WriteError::from_session(error, self.name());
        let mut submission = self
            .driver
            .submit(self.directed(request), None, &self.profile)
            .map_err(|error| ChangeFailure::Failed { id: repeats, error: error_of(error) })?;
        let Some(ended) = submission.ended().await else {
            return Err(ChangeFailure::Failed { id: repeats, error: WriteError::Closed });
        };
        let id = ended.change.filter(|_| ended.is_repeatable);
        ended.outcome.map_err(|error| ChangeFailure::Failed { id, error: error_of(error) })
    }

    /// Adds the time to live of this handle to a value that has none.
    fn with_time_to_live(&self, action: KeyAction) -> Result<KeyAction, WriteError> {
        let KeyAction::Put { value, checksum, ttl_ms: None } = action else { return Ok(action) };
        let (ttl_ms, other_expiry) = expiry::fields(self.profile.expiry.unwrap_or_default());
        if other_expiry == Expiry::TableDefault {
            return Ok(KeyAction::Put { value, checksum, ttl_ms });
        }
        let message = "a change can state a time to live, but no other expiry: set a time to live, \
                       or leave it to the table";
        Err(WriteError::Refused {
            code: FailureCode::Invalid,
            message: message.to_owned(),
            trail: Trail::default(),
        })
    }
}
