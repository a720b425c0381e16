//! Conditional writes that are exact, and additions. Only `register` tables have them.
//!
//! The node that coordinates the key checks the condition and writes the key in one step. So of several writers with
//! the same `If-Match`, one succeeds. If the outcome of a change is unknown, the answer names the id of the change. A
//! request with this id in the header `Quoit-Repeats` finds out, and makes the change once at most.

use std::time::Duration;

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::HeaderName;
use quoit_admin::{ChangeDone, KeyChange};
use quoit_client::{ChangeId, ConditionError, Key, KeyAction, KeyCondition, Level, Reading};
use quoit_gateway::Target;

use crate::problem::{Kind, Problem, WriteOutcome};
use crate::tag::{self, Preconditions, Tag};

/// Header with the id of the change that a request repeats.
pub(crate) const REPEATS: HeaderName = HeaderName::from_static("quoit-repeats");

/// The conditions of a request that the coordinator of the key checks.
#[derive(Debug, Clone)]
pub(crate) struct ExactConditions {
    preconditions: Preconditions,
    repeats: Option<ChangeId>,
}

/// A change that is done, and whether the key had no value before.
pub(crate) struct Changed {
    pub(crate) done: ChangeDone,
    pub(crate) was_absent: bool,
}

/// The action that writes a value. Without `ttl`, the value gets the time to live of its table.
pub(crate) fn put_action(value: Bytes, ttl: Option<Duration>) -> KeyAction {
    // The client library computes the checksum.
    KeyAction::Put { value, checksum: 0, ttl_ms: ttl.map(milliseconds) }
}

/// The action that adds a number. `ttl` concerns only a key without a value.
pub(crate) fn add_action(amount: i64, ttl: Option<Duration>) -> KeyAction {
    KeyAction::add(amount, ttl.map(milliseconds))
}

fn milliseconds(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)
}

/// Reads the id of a change.
pub(crate) fn change_id(text: &str) -> Result<ChangeId, Problem> {
    text.parse().map_err(|_| {
        Problem::invalid("the id to repeat is not valid: send the change_id of an earlier answer")
    })
}

/// The id of the change that a request repeats; `None` if the header is missing.
pub(crate) fn repeats_of_headers(headers: &HeaderMap) -> Result<Option<ChangeId>, Problem> {
    let mut values = headers.get_all(REPEATS).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Problem::invalid("Quoit-Repeats is given twice"));
    }
    change_id(value.to_str().unwrap_or("?")).map(Some)
}

impl ExactConditions {
    pub(crate) fn new(preconditions: Preconditions, repeats: Option<ChangeId>) -> Self {
        Self { preconditions, repeats }
    }

    /// Changes the key if the conditions are true.
    pub(crate) async fn change(
        self,
        target: &Target,
        key: &Key,
        action: KeyAction,
    ) -> Result<Changed, Problem> {
        target.table.check_conditions()?;
        let Some(condition) = self.preconditions.as_condition() else {
            return self.change_present_state(target, key, action).await;
        };
        let was_absent = condition == KeyCondition::Absent;
        let change = KeyChange { condition, action, repeats: self.repeats };
        let done = change.make(&target.table_until_deadline(), key).await.map_err(problem_of)?;
        Ok(Changed { done, was_absent })
    }

    /// For preconditions that a coordinator cannot check: reads the key, checks them here, and changes the key if it is
    /// still in this state. If another client was faster, its state is checked in the same way. The request's deadline
    /// limits the attempts.
    async fn change_present_state(
        self,
        target: &Target,
        key: &Key,
        action: KeyAction,
    ) -> Result<Changed, Problem> {
        if self.repeats.is_some() {
            // The change itself may have altered the key, so a read cannot tell whether the conditions were true.
            let detail = "a request with Quoit-Repeats may have one condition: send *, or a single tag in If-Match";
            return Err(Problem::new(Kind::CannotBeHad, detail).with_outcome(WriteOutcome::Unknown));
        }
        let mut reading = read_if_met(target, key, &self.preconditions).await?;
        loop {
            let condition = tag::unchanged(&reading.context);
            let change = KeyChange { condition, action: action.clone(), repeats: None };
            reading = match change.make(&target.table_until_deadline(), key).await {
                Ok(done) => return Ok(Changed { done, was_absent: reading.is_absent() }),
                Err(ConditionError::NotMet(present)) => if_met(*present, &self.preconditions)?,
                // The request cannot be repeated, so the id would be of no use.
                Err(ConditionError::Unknown { error, .. }) => {
                    return Err(Problem::from(error).with_outcome(WriteOutcome::Unknown));
                }
                Err(error) => return Err(problem_of(error)),
            };
        }
    }
}

/// Reads a key with a quorum, and refuses the write if its preconditions are not met.
pub(crate) async fn read_if_met(
    target: &Target,
    key: &Key,
    preconditions: &Preconditions,
) -> Result<Reading, Problem> {
    let reading = target
        .read(key, Some(Level::Quorum))
        .await
        .map_err(|error| Problem::from(error).with_outcome(WriteOutcome::NotDone))?;
    if_met(reading, preconditions)
}

/// Returns the reading if it meets the preconditions, and refuses the write otherwise.
fn if_met(reading: Reading, preconditions: &Preconditions) -> Result<Reading, Problem> {
    if preconditions.check(Tag::of(&reading).as_ref()).is_err() {
        return Err(tag::precondition_failed(&reading).with_outcome(WriteOutcome::NotDone));
    }
    Ok(reading)
}

/// The problem of a change that has failed. The request itself was right. So if a node calls it invalid, the reason is
/// what the key holds (a number cannot be added to it), or a context of another key.
pub(crate) fn problem_of(error: ConditionError) -> Problem {
    // The library reports all other failures of a repetition as unknown.
    let is_searched = matches!(error, ConditionError::NotMet(_) | ConditionError::Write(_));
    let mut problem = Problem::from(error);
    problem.is_searched = is_searched;
    if problem.kind == Kind::Invalid {
        problem.kind = Kind::CannotBeHad;
    }
    problem
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    #[test]
    fn the_id_to_repeat_is_read_from_its_header() {
        let digits = "00112233445566778899aabbccddeeff0011223344556677";
        let mut headers = HeaderMap::new();
        assert_eq!(repeats_of_headers(&headers), Ok(None));
        headers.insert(REPEATS, HeaderValue::from_static(digits));
        assert_eq!(repeats_of_headers(&headers), Ok(digits.parse().ok()));
        headers.append(REPEATS, HeaderValue::from_static(digits));
        assert!(repeats_of_headers(&headers).is_err());
        headers.insert(REPEATS, HeaderValue::from_static("7"));
        assert!(repeats_of_headers(&headers).is_err());
    }
}
