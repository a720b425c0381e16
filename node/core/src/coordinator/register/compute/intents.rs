//! Places and removes the intents of transactions. While a key has an intent, its value stays as it is, and does not expire.

use bytes::Bytes;
use quoit_protocol::transaction::{StepResult, StepVerdict};
use quoit_ring::WallTime;
use quoit_storage::version::{
    ChangeName, Content, Dot, EventCause, IntendedWrite, Intent, Stamp, Version,
};

use super::{
    Basis, Computed, Outcome, ValueMissing, Verdict, WaitingRequest, events, has_expired, sibling,
};
use crate::coordinator::register::{Action, PrepareTask, RegisterTask};
use crate::messages::parts::SET_BYTES_MAX;
use crate::messages::transactions::Finding;

impl Computed {
    /// The intent after the requests that were carried out so far.
    pub(super) fn intent(&self) -> Option<&Intent> {
        self.extension.as_ref()?.intent.as_deref()
    }

    /// Whether a task must wait for the release of the key's intent.
    pub(super) fn is_blocked(&self, task: &RegisterTask, basis: &Basis<'_>) -> bool {
        // To report a value as expired is to delete it, and the transaction may have read it.
        let is_expired =
            || self.version.as_ref().is_some_and(|it| has_expired(it, basis.judged_at));
        self.intent()
            .is_some_and(|it| task.waits_for(it.owner.id, it.write.is_some() || is_expired()))
    }

    /// Carries out a step of a transaction on a copy of the state, and keeps what it would write in an intent. A repeated prepare
    /// returns the intent that it finds.
    pub(super) fn prepare(
        &mut self,
        task: &PrepareTask,
        waiting: &WaitingRequest,
        basis: &Basis<'_>,
    ) -> Result<Outcome, ValueMissing> {
        let mut result = StepResult::default();
        if self.intent().is_none() {
            let mut trial = self.clone();
            let outcome = trial.carry_out(&task.step, waiting, basis)?;
            let report = outcome.edit.clone().unwrap_or_default();
            result.size_bytes = report.items.map_or(0, |items| items.size_bytes);
            match outcome.verdict {
                Verdict::Done => {
                    let write = outcome.made_at.map(|_| trial.into_write());
                    match self.check_room(write.as_ref()) {
                        Ok(()) => self.place(task, waiting.dot, write, basis),
                        Err(reason) => result.verdict = StepVerdict::Unfit(reason),
                    }
                }
                Verdict::ConditionFalse => result.verdict = StepVerdict::ConditionFalse,
                Verdict::Unfit => result.verdict = StepVerdict::Unfit(report.reason),
                _ => return Ok(outcome),
            }
        }
        let intent = self.intent();
        if let Some(version) =
            self.version.as_ref().filter(|_| task.returns_old[usize::from(intent.is_some())])
        {
            result.old = sibling(version, self.value.as_ref())?;
        }
        let written = intent.and_then(|it| Some((it.dot, it.write.as_ref()?)));
        if let RegisterTask::Change { action: Action::Add { .. }, .. } = task.step {
            result.sum = written
                .and_then(|(_, it)| str::from_utf8(&it.value.as_ref()?.0).ok()?.parse().ok());
        }
        Ok(Outcome {
            version: written.map(|(dot, _)| dot).or(self.version.as_ref().map(|it| it.dot)),
            finding: Some(Box::new(Finding::Step(
                result,
                intent.map(|it| it.dot.into()),
                self.cut(basis),
            ))),
            ..Outcome::of(Verdict::Done)
        })
    }

    /// Removes the intent of a try. It takes effect if it has the dot that the decision lists.
    pub(super) fn release(
        &mut self,
        try_id: Dot,
        committed: Option<Dot>,
        cut: Option<WallTime>,
        basis: &Basis<'_>,
    ) -> Outcome {
        let extension = self.extension.as_mut();
        if let Some(intent) = extension.and_then(|it| it.intent.take_if(|it| it.owner.id == try_id))
        {
            if let Some(write) = intent.write.filter(|_| committed == Some(intent.dot)) {
                self.apply(intent.dot, write, cut, basis);
            } else if let Some((extension, cut)) = self.extension.as_mut().zip(cut)
                && basis.history().is_some()
            {
                // The next write of a key that was only read must not count as earlier than the transaction.
                extension.read_until = extension.read_until.max(cut);
            }
            self.is_due = true;
            self.expire(basis);
        }
        Outcome::of(Verdict::Done)
    }

    /// Checks that one message can carry the state with this intent, which has the old value and the new one.
    fn check_room(&self, write: Option<&IntendedWrite>) -> Result<(), String> {
        let new = write.and_then(|it| it.value.as_ref()).map_or(0, |(bytes, _)| bytes.len());
        let bytes = self.bytes().map_or(0, Bytes::len) + new;
        if bytes > SET_BYTES_MAX {
            return Err(format!(
                "the key's value and the new one have {bytes} bytes together, and in a transaction they may have {SET_BYTES_MAX}: write the key outside of the transaction"
            ));
        }
        Ok(())
    }

    fn place(
        &mut self,
        task: &PrepareTask,
        dot: Dot,
        write: Option<IntendedWrite>,
        basis: &Basis<'_>,
    ) {
        let due = basis.judged_at.plus_ms(task.patience_ms.into());
        let intent = Intent { owner: task.owner.clone(), dot, due, write };
        let stamp = self.version.as_ref().map(|it| Stamp {
            dot: it.dot,
            change: self.last_change.unwrap_or_else(|| ChangeName::of_dot(it.dot)),
        });
        let extension =
            self.extension.get_or_insert_with(|| events::first_extension(stamp, basis.latest));
        extension.intent = Some(Box::new(intent));
        self.is_due = true;
    }

    /// What the key holds, as the write of an intent.
    fn into_write(self) -> IntendedWrite {
        let checksum = self.version.as_ref().and_then(|version| match version.content {
            Content::Value { checksum, .. } | Content::OutOfLine { checksum, .. } => Some(checksum),
            Content::Tombstone => None,
        });
        IntendedWrite {
            value: self.bytes().cloned().zip(checksum),
            expires: self.version.and_then(|version| version.expires),
            rows: self.extension.map(|extension| extension.rows).unwrap_or_default(),
        }
    }

    /// Stores the write of a committed intent. Nothing may refuse it: the prepare has checked the outbox, and an index that came later
    /// treats the value as an existing one.
    fn apply(&mut self, dot: Dot, write: IntendedWrite, cut: Option<WallTime>, basis: &Basis<'_>) {
        let bytes: Option<&Bytes> = write.value.as_ref().map(|(bytes, _)| bytes);
        let cause = if bytes.is_some() { EventCause::Put } else { EventCause::Delete };
        let rows = basis.rows_of(bytes).flatten().collect();
        self.note(cause, Stamp { dot, change: ChangeName::of_dot(dot) }, rows, cut, basis);
        let (content, value) = match write.value {
            Some((bytes, checksum)) => Content::of_value(bytes, checksum),
            None => (Content::Tombstone, None),
        };
        (self.version, self.value, self.item) =
            (Some(Version::new(dot, content, write.expires)), value, None);
    }
}
