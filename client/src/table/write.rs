//! Plain writes of [`Table`]: they are done whatever the key holds.

use bytes::Bytes;
use quoit_protocol::change::{KeyAction, KeyCondition};
use quoit_protocol::{Key, Write};
use quoit_ring::{ConflictPolicy, TableId};
use quoit_session::{Answer, Request};

use crate::client::Submission;
use crate::runtime::Task;
use crate::table::change::ChangeFailure;
use crate::{Context, IntoKey, Service, Table, WriteError, Written};

/// A write in progress.
#[derive(Debug)]
pub(crate) enum BegunWrite {
    /// A single request. With a session, it includes the key.
    Sent { submission: Submission, of_session: Option<(TableId, Key)> },
    /// A write to an ordered table takes several requests, so it has a task.
    Ordered(Task<Result<Written, WriteError>>),
}

impl Table {
    /// Writes a value. In a `siblings` table it replaces exactly what `context` covers, so with [`Context::none`] it
    /// adds a sibling.
    ///
    /// In a `latest` or `register` table, it replaces any earlier value. These tables take only [`Context::none`], and
    /// refuse other contexts with [`WriteError::Context`]. To write only if nothing has changed, use
    /// [`put_if_context`](Self::put_if_context) in a `register` table.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// use quoit_client::Context;
    ///
    /// carts.put("alice", "3 apples", &Context::none()).await?;
    /// let reading = carts.get("alice").await?;
    /// carts.put("alice", "2 apples", &reading.context).await?;
    /// assert_eq!(carts.get("alice").await?.single().unwrap().bytes, "2 apples");
    /// # Ok(()) });
    /// ```
    pub async fn put(
        &self,
        key: impl IntoKey,
        value: impl Into<Bytes>,
        context: &Context,
    ) -> Result<Written, WriteError> {
        self.write(key.into_key(), Some(value.into()), context).await
    }

    /// Deletes what `context` covers. A `latest` or `register` table takes only [`Context::none`], and deletes any
    /// earlier value.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// carts.replace("alice", "3 apples").await?;
    /// let reading = carts.get("alice").await?;
    /// carts.delete("alice", &reading.context).await?;
    /// assert!(carts.get("alice").await?.is_absent());
    /// # Ok(()) });
    /// ```
    pub async fn delete(
        &self,
        key: impl IntoKey,
        context: &Context,
    ) -> Result<Written, WriteError> {
        self.write(key.into_key(), None, context).await
    }

    /// Writes a value that replaces all current ones. In a `siblings` table this reads the key first, and replaces
    /// what it has read; values that are written in the meantime remain as siblings. In a `latest` or `register`
    /// table it is the same as [`put`](Self::put).
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// carts.replace("alice", "3 apples").await?;
    /// carts.replace("alice", "2 apples").await?;
    /// assert_eq!(carts.get("alice").await?.single().unwrap().bytes, "2 apples");
    /// # Ok(()) });
    /// ```
    pub async fn replace(
        &self,
        key: impl IntoKey,
        value: impl Into<Bytes>,
    ) -> Result<Written, WriteError> {
        let (key, value) = (key.into_key(), value.into());
        let context = match self.definition.options.policy {
            ConflictPolicy::Latest | ConflictPolicy::Register => Context::none(),
            ConflictPolicy::Siblings => {
                self.get(key.clone()).await.map_err(WriteError::Read)?.context
            }
        };
        self.write(key, Some(value), &context).await
    }

    /// Refuses a context that a plain write to this table could not keep. Each write does this by itself. Call it to
    /// refuse a write before its value has been read from somewhere.
    ///
    /// # Errors
    /// [`WriteError::Context`], unless the table keeps siblings or the context is [`Context::none`].
    pub fn check_context(&self, context: &Context) -> Result<(), WriteError> {
        match self.definition.options.policy {
            policy @ (ConflictPolicy::Latest | ConflictPolicy::Register) if context.is_read => {
                Err(WriteError::Context { table: self.name().to_owned(), policy })
            }
            _ => Ok(()),
        }
    }

    /// The context for a plain write that replaces all values of a key, which was read with `context`: that context in
    /// a `siblings` table, and [`Context::none`] in the others, where the write also replaces later values.
    pub fn replacing(&self, context: Context) -> Context {
        if self.check_context(&context).is_ok() { context } else { Context::none() }
    }

    pub(crate) async fn write(
        &self,
        key: Key,
        value: Option<Bytes>,
        context: &Context,
    ) -> Result<Written, WriteError> {
        self.end_write(self.begin_write(key, value, context)).await
    }

    pub(crate) fn begin_write(
        &self,
        key: Key,
        value: Option<Bytes>,
        context: &Context,
    ) -> Result<BegunWrite, WriteError> {
        self.check_context(context)?;
        if self.keeps_directory() {
            let task = self.driver.runtime.begin(self.clone().write_ordered(key, value));
            return Ok(BegunWrite::Ordered(task));
        }
        let of_session = self.profile.session.is_some().then(|| (self.present_id(), key.clone()));
        let request = self.write_request(key, value, context);
        let submission = self
            .driver
            .submit(self.directed(request), self.profile.write_level, &self.profile)
            .map_err(|error| WriteError::from_session(error, self.name()))?;
        Ok(BegunWrite::Sent { submission, of_session })
    }

    async fn write_ordered(self, key: Key, value: Option<Bytes>) -> Result<Written, WriteError> {
        let expiry = self.profile.expiry.unwrap_or_default();
        let action =
            value.map_or(KeyAction::Delete, |value| KeyAction::put_expiring(value, expiry));
        match self.change_ordered(key, KeyCondition::Any, action, None).await {
            Ok((changed, service)) => Ok(Written::new((*changed).into(), service)),
            Err(ChangeFailure::Failed { error, .. }) => Err(error),
            Err(ChangeFailure::NotMet(_)) => unreachable!("the change has no condition"),
        }
    }

    fn write_request(&self, key: Key, value: Option<Bytes>, context: &Context) -> Request {
        let table = self.definition.id;
        let idempotent = self.profile.idempotent.unwrap_or(false);
        // A deletion does not expire. It states no expiry, so that nodes which do not know the field can do it too.
        let expiry = self.profile.expiry.filter(|_| value.is_some()).unwrap_or_default();
        let context = context.bytes.clone();
        Request::new(Write::new(table, key, value, context, expiry, idempotent))
    }

    pub(crate) async fn end_write(
        &self,
        begun: Result<BegunWrite, WriteError>,
    ) -> Result<Written, WriteError> {
        let (submission, of_session) = match begun? {
            BegunWrite::Sent { submission, of_session } => (submission, of_session),
            BegunWrite::Ordered(task) => {
                // The task ends early only with its runtime.
                return task.await.unwrap_or(Err(WriteError::Closed));
            }
        };
        let done = submission
            .outcome()
            .await
            .ok_or(WriteError::Closed)?
            .map_err(|error| WriteError::from_session(error, self.name()))?;
        let written = match done.answer {
            Answer::Written(written) => written,
            other => unreachable!("a write is answered with `Written`, not {other:?}"),
        };
        if let (Some(session), Some((table, key))) = (&self.profile.session, of_session) {
            session.on_written(table, key, &written.context, written.dot);
        }
        let (_, level) = self.levels();
        Ok(Written::new(written, Service::new(done.service, level, done.took)))
    }
}
