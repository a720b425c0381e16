//! Checks a transaction, submits it, and turns the session's outcome into a result or an error.

use std::sync::Arc;
use std::time::Duration;

use quoit_protocol::WriteId;
use quoit_protocol::transaction::{
    Step, StepResult, StepVerdict, Transact, Transacted, TransactionVerdict,
};
use quoit_ring::{ClusterRecord, Level, TableId};
use quoit_session::{Answer, Request};

use super::{
    Committed, Entry, KeyResult, Obstacle, Reason, Transaction, TransactionError, TransactionId,
};
use crate::client::Answered;
use crate::{Context, FailureCode, OperationError, ReadError, Service, Value, WriteError};

impl Transaction {
    /// Carries out the transaction. Each call of this function is a transaction of its own, unless it has an
    /// [idempotency id](Transaction::idempotency_id) or [repeats](Transaction::repeating) another.
    ///
    /// # Errors
    /// See [`TransactionError`].
    pub async fn run(&self) -> Result<Committed, TransactionError> {
        let runtime = &self.client.driver.runtime;
        let (began, mut spent) = (runtime.now(), Duration::ZERO);
        loop {
            let transact = self.request()?;
            let steps =
                Vec::from_iter(transact.steps.iter().map(|it| (it.table, it.work.writes())));
            match self.submit(transact, spent).await {
                Err(error) if self.follows_tables(&error, &steps) => {}
                outcome => return outcome,
            }
            spent = Duration::from_micros(runtime.now().since_us(began));
        }
    }

    /// Whether a failed call is sent again, to the tables that have replaced its own. `steps` has the table of each step, and whether the
    /// step writes.
    fn follows_tables(&self, error: &TransactionError, steps: &[(TableId, bool)]) -> bool {
        let record = self.client.record();
        let mut successors = self.entries.iter().zip(steps).map(|(entry, (table, writes))| {
            (entry.table.definition_in(&record).filter(|_| record.is_dropped(*table)), *writes)
        });
        if !error.class().is_unknown {
            return successors.any(|(successor, _)| successor.is_some());
        }
        // The call may be done, so nothing of it must be left. The caller's id would stay bound to the former tables.
        let has_callers_id = self.idempotency_id.is_some() || self.repeats.is_some();
        !has_callers_id
            && successors.all(|(it, writes)| !writes || it.is_some_and(|it| it.is_truncation))
    }

    /// Makes one call. Earlier ones have `spent` a part of the timeout.
    async fn submit(
        &self,
        transact: Box<Transact>,
        spent: Duration,
    ) -> Result<Committed, TransactionError> {
        let writes = transact.writes();
        let mut profile = self.profile.clone().or(&self.entries[0].table.profile);
        profile.timeout = Some(profile.timeout_or_default().saturating_sub(spent));
        let submitted = self.client.driver.submit(Request::new(transact), None, &profile);
        let mut submission =
            submitted.map_err(|error| self.failure(error, writes, self.repeats))?;
        let Some(ended) = submission.ended().await else {
            return Err(match (writes, self.repeats) {
                (true, Some(id)) => TransactionError::Unknown { id, error: WriteError::Closed },
                (true, None) => TransactionError::Write(WriteError::Closed),
                (false, _) => TransactionError::Read(ReadError::Closed),
            });
        };
        match ended.outcome {
            Ok(Answered { answer: Answer::Transacted(answer), service, took }) => {
                let results = self.results(*answer)?;
                Ok(Committed { results, service: Service::new(service, Level::Quorum, took) })
            }
            Ok(other) => unreachable!("a transaction is answered with `Transacted`, not {other:?}"),
            Err(error) => {
                let repeatable = ended.transaction.filter(|_| ended.is_repeatable);
                Err(self.failure(error, writes, repeatable))
            }
        }
    }

    /// The request, if nothing that the client can see stands against it. It has at least one step.
    fn request(&self) -> Result<Box<Transact>, TransactionError> {
        // One record names all tables, so a transaction never has some from before an exchange of names, and some from after.
        let record = self.client.record();
        let steps = (1..).zip(&self.entries).map(|(number, it)| self.step(number, it, &record));
        let steps = steps.collect::<Result<_, _>>()?;
        let transact = Transact::new(steps, self.idempotency_id.clone(), self.repeats);
        let checked = if transact.is_named { transact.check() } else { transact.check_steps() };
        checked.map_err(TransactionError::Unfit)?;
        if transact.steps.iter().all(|step| step.table != transact.head.table) {
            let reason = "the id to repeat is that of a transaction with other tables".to_owned();
            return Err(TransactionError::Invalid { reason });
        }
        // Under another idempotency id, the transaction would be made a second time.
        let is_same = |id: TransactionId| {
            id.change.write == transact.change_id().write
                && (transact.is_named || id.change.write != WriteId(0, 0))
        };
        if !self.repeats.is_none_or(is_same) {
            let reason = "the id to repeat is that of a transaction with another idempotency id: name the same one as before".to_owned();
            return Err(TransactionError::Invalid { reason });
        }
        Ok(transact)
    }

    fn step(
        &self,
        number: usize,
        entry: &Entry,
        record: &ClusterRecord,
    ) -> Result<Step, TransactionError> {
        let Entry { table, key, work } = entry;
        let invalid = |reason: &str| TransactionError::Invalid {
            reason: format!("action {number}: {reason}"),
        };
        let (own, other) = (&self.client.driver, &table.driver);
        // In this cluster, the id of that table would name another one.
        if !Arc::ptr_eq(own, other) && own.record().cluster != other.record().cluster {
            return Err(invalid("the handle of its table belongs to another cluster"));
        }
        if !table.is_register() {
            let policy = table.definition.options.policy;
            return Err(TransactionError::NotRegister { table: table.name().to_owned(), policy });
        }
        let work = work.clone().map_err(|reason| invalid(&reason))?;
        Ok(Step { table: table.id_in(record), key: key.clone(), work })
    }

    fn results(&self, answer: Transacted) -> Result<Option<Vec<KeyResult>>, TransactionError> {
        let Transacted { verdict, results, .. } = answer;
        match verdict {
            TransactionVerdict::Done => Ok(Some(results.into_iter().map(key_result).collect())),
            TransactionVerdict::DoneEarlier => Ok(None),
            TransactionVerdict::Mismatch => Err(TransactionError::Mismatch),
            TransactionVerdict::Refused => {
                let found = self.entries.iter().zip(results);
                let reasons = found.map(|(entry, result)| reason(entry, result));
                Err(TransactionError::Refused(reasons.collect()))
            }
        }
    }

    /// The error of a call without an answer. `repeatable` is the id of a call that may be done.
    fn failure(
        &self,
        error: OperationError,
        writes: bool,
        repeatable: Option<TransactionId>,
    ) -> TransactionError {
        let record = self.client.record();
        let mut tables = self.entries.iter().map(|entry| &entry.table);
        let dropped = tables.find(|table| table.definition_in(&record).is_none());
        let table = dropped.unwrap_or(&self.entries[0].table).name();
        match (error, repeatable) {
            (error, Some(id)) if writes => {
                TransactionError::Unknown { id, error: WriteError::from_session(error, table) }
            }
            (OperationError::Refused { failure, .. }, _)
                if failure.code == FailureCode::Invalid =>
            {
                TransactionError::Invalid { reason: failure.message }
            }
            (error, _) if writes => TransactionError::Write(WriteError::from_session(error, table)),
            (error, _) => TransactionError::Read(ReadError::from_session(error, table)),
        }
    }
}

fn key_result(result: StepResult) -> KeyResult {
    KeyResult {
        value: result.old.map(Value::from),
        sum: result.sum,
        context: Context::from_bytes(result.context),
        size_bytes: result.size_bytes as usize,
    }
}

fn reason(entry: &Entry, result: StepResult) -> Reason {
    Reason {
        table: entry.table.name().to_owned(),
        key: entry.key.clone(),
        obstacle: match result.verdict {
            StepVerdict::Fine => None,
            StepVerdict::ConditionFalse => Some(Obstacle::ConditionFalse),
            StepVerdict::Unfit(reason) => Some(Obstacle::Unfit(reason)),
            StepVerdict::Conflict => Some(Obstacle::Conflict),
        },
        value: result.old.map(Value::from),
        context: Context::from_bytes(result.context),
    }
}
