//! Computes the next state of a key: carries out the requests of a round, one after the other, on the latest state.
//! Nothing is sent here. The outcomes hold once a majority of the replicas has accepted the new state.
//!
//! **Expiry.** A round that finds an expired value deletes it. The clocks of the nodes differ a little, so another node
//! might otherwise return the value after this one has reported it as absent.

mod decisions;
mod edits;
mod events;
mod intents;
mod past;
mod rows;
mod search;

use std::sync::Arc;

use bytes::Bytes;
use quoit_items::Item;
use quoit_protocol::schema::ItemRules;
use quoit_protocol::{Key, Sibling, value_checksum};
use quoit_ring::{Epoch, HybridTime, Token, WallTime};
use quoit_storage::version::{
    ChangeName, Content, Dot, Extension, IndexRow, OutOfLineValue, SiblingSet, Stamp, Version,
};

pub(super) use self::edits::EditReport;
pub(super) use self::events::Bookkeeping;
use super::super::{ValueMissing, sibling};
use super::{Action, Condition, NewValue, PerRequest, RegisterTask, WaitingRequest};
use crate::messages::transactions::Finding;
use crate::turn::expiry::{ValueExpiry, rules};

/// Maximum length of a number that can be added to: that of the least number of 64 bits, with its sign.
const NUMBER_BYTES_MAX: usize = 20;

/// What the next state is computed from.
pub(super) struct Basis<'a> {
    /// The latest state. `None` if it is unknown, because all requests are plain writes.
    pub(super) latest: Option<&'a SiblingSet>,
    /// The out-of-line value of the latest state, if a replica has sent it.
    pub(super) value: Option<Bytes>,
    /// The ballot of the next state.
    pub(super) ballot: Dot,
    /// The token of the key, for checksums.
    pub(super) token: Token,
    /// The time that decides whether a value has expired.
    pub(super) judged_at: HybridTime,
    /// This node's own wall clock.
    pub(super) wall: WallTime,
    /// Computes the time to store with a new value.
    pub(super) expires: &'a dyn Fn(ValueExpiry) -> Option<HybridTime>,
    /// The key, from which an update makes the first attributes of a new item.
    pub(super) key: &'a Key,
    /// The rules for items, if the table has a schema. They are those of the record under which the attempt began.
    pub(super) rules: Option<ItemRules<'a>>,
    /// See [`quoit_ring::TableSchema::doubts_expiries_after`].
    pub(super) doubts_expiries_after: Option<WallTime>,
    /// Whether the record of an epoch is that of the attempt, and this node has the lease of its rules.
    pub(super) is_in_force: &'a dyn Fn(Epoch) -> bool,
    /// What the next state has beside its value.
    pub(super) bookkeeping: Bookkeeping<'a>,
    /// Whether a restore is filling the table.
    pub(super) is_restoring: bool,
    /// The greatest floor of the replicas that have promised.
    pub(super) floor: HybridTime,
    /// Whether a majority is known to have accepted the latest state.
    pub(super) is_decided: &'a dyn Fn() -> bool,
    /// Whether a request needs receipts.
    pub(super) has_calls: bool,
    /// Maximum size of a value that an update computes.
    pub(super) value_bytes_max: usize,
}

/// The result of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) verdict: Verdict,
    /// The value that the answer contains, if any.
    pub(super) value: Option<Sibling>,
    /// The version that the key has after the request; `None` if the key is absent.
    pub(super) version: Option<Dot>,
    /// If the request has changed the key: the time of the ballot under which it did.
    pub(super) made_at: Option<HybridTime>,
    /// The further contents of the answer to an edit.
    pub(super) edit: Option<Box<EditReport>>,
    /// Why the verdict is [`Verdict::Untrackable`].
    pub(super) reason: Option<Box<str>>,
    /// The further contents of the answer to the task of a transaction.
    pub(super) finding: Option<Box<Finding>>,
    /// Whether the request was carried out although an earlier one may have made its change.
    pub(super) is_in_doubt: bool,
}

/// How a request has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The request is done.
    Done,
    /// The condition is false, so nothing was changed.
    ConditionFalse,
    /// The key holds something else than a number, so nothing was added.
    NotNumber,
    /// The sum does not fit into 64 bits, so nothing was added.
    SumTooLarge,
    /// The update of an edit does not fit the item, so nothing was changed.
    Unfit,
    /// The value does not fit into an event or an index, so nothing was changed.
    Untrackable,
    /// The key has too many events that are not published, so nothing was changed.
    OutboxFull,
    /// A transaction holds the key. The request is carried out after its release.
    Blocked,
    /// Whether an earlier attempt has made the change cannot be found out any more.
    Forgotten,
    /// The client has sent the change for the first time. But the latest state does not list its changes since then, so
    /// another node may have made this one for the client in the meantime. This request does nothing.
    Outdated,
}

/// What the key holds after the requests that were carried out so far, and their outcomes.
#[derive(Debug, Clone)]
pub(super) struct Computed {
    /// `None` if the key is absent. The dot is the stamp.
    version: Option<Version>,
    /// `None` unless the next state has one.
    extension: Option<Box<Extension>>,
    /// The out-of-line value of `version`, if it is known.
    value: Option<Bytes>,
    /// The item of `version`, once an edit has decoded or computed it.
    item: Option<Item>,
    /// The names of the requests that have changed the key, and of the refusals that the next state has to list.
    names: PerRequest<ChangeName>,
    /// The name of the last request that has changed the key.
    last_change: Option<ChangeName>,
    /// For a decision: the next state's list of changes goes back only to this time.
    listed_since: HybridTime,
    /// For a decision: whether a request relies on the next ballot to close tries, so that no further one may commit.
    closes_tries: bool,
    /// Whether the next state is needed even if no request changes the key: for a rebuild or an upkeep, or after an expiry.
    is_due: bool,
    /// See `rows`.
    former_rows: Vec<IndexRow>,
    has_surplus_rows: bool,
    /// One for each request.
    pub(super) outcomes: PerRequest<Outcome>,
}

/// The state that the replicas are to accept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NextState {
    pub(super) set: SiblingSet,
    pub(super) value: Option<OutOfLineValue>,
}

impl Basis<'_> {
    /// Carries out the requests in their order.
    ///
    /// # Errors
    /// [`ValueMissing`] if a condition or an answer depends on an out-of-line value that is not known.
    pub(super) fn compute(&self, requests: &[WaitingRequest]) -> Result<Computed, ValueMissing> {
        let held = self.latest.and_then(|latest| latest.versions().last());
        let is_tracked = matches!(self.bookkeeping, Bookkeeping::Events { .. });
        let needs_value = is_tracked || held.is_some_and(|it| self.doubts_end_of(it));
        if needs_value && self.value.is_none() && held.is_some_and(Version::is_out_of_line) {
            return Err(ValueMissing);
        }
        let is_plain = matches!(self.bookkeeping, Bookkeeping::None);
        let mut computed = Computed {
            // A table that is not tracked any more must not stay on the due lists.
            is_due: is_plain && held.is_some_and(|it| it.due().is_some() && it.intent().is_none()),
            version: held.and_then(stamped),
            extension: self.bookkeeping.extension_of(self.latest),
            value: self.value.clone(),
            item: None,
            names: PerRequest::new(),
            last_change: None,
            listed_since: HybridTime::ZERO,
            closes_tries: false,
            former_rows: Vec::new(),
            has_surplus_rows: false,
            outcomes: PerRequest::with_capacity(requests.len()),
        };
        computed.take_former_rows(self);
        computed.expire(self);
        for (place, waiting) in requests.iter().enumerate() {
            let name = waiting.request.name;
            // A client may have sent the same change twice, and both requests wait. The change is made once.
            let is_same = |other: &&WaitingRequest| name.is_some() && other.request.name == name;
            let same: Vec<&WaitingRequest> = requests.iter().filter(is_same).collect();
            let tried_since = same.iter().filter_map(|other| other.request.tried_since).min();
            let may_be_done = same.iter().any(|other| other.may_be_done());
            let first = requests[..place].iter().position(|other| is_same(&other));
            let found = self.search(waiting, tried_since, may_be_done);
            let is_in_doubt = found.as_ref().is_some_and(|it| it.verdict == Verdict::Forgotten)
                && same.iter().all(|other| other.may_be_made_again());
            let outcome = if let Some(first) = first {
                Outcome { is_in_doubt: false, ..computed.outcomes[first].clone() }
            } else if let Some(outcome) = found.filter(|_| !is_in_doubt) {
                outcome
            } else if computed.is_blocked(&waiting.request.task, self) {
                Outcome::of(Verdict::Blocked)
            } else {
                let outcome = computed.carry_out(&waiting.request.task, waiting, self)?;
                // Another node may still have this change, and may find its condition true later. The listed refusal
                // keeps that node from making a change that the client was told is not done.
                let refused = name.filter(|_| {
                    may_be_done
                        && outcome.made_at.is_none()
                        && outcome.verdict != Verdict::OutboxFull
                });
                computed.names.extend(refused.map(|name| outcome.verdict.refusal_of(name)));
                Outcome {
                    is_in_doubt: is_in_doubt && outcome.verdict != Verdict::OutboxFull,
                    ..outcome
                }
            };
            computed.outcomes.push(outcome);
        }
        Ok(computed)
    }

    /// Whether the stored expiry of a version has passed, but may follow from an attribute that had ended before.
    fn doubts_end_of(&self, version: &Version) -> bool {
        has_expired(version, self.judged_at) && rules::outlives(version, self.doubts_expiries_after)
    }
}

impl Outcome {
    fn of(verdict: Verdict) -> Self {
        Self {
            verdict,
            value: None,
            version: None,
            made_at: None,
            edit: None,
            reason: None,
            finding: None,
            is_in_doubt: false,
        }
    }
}

impl Computed {
    /// Whether the new state must be written, although a majority may hold the latest one. Otherwise no request has
    /// changed anything.
    pub(super) fn must_be_written(&self, ballot: Dot) -> bool {
        let is_new = |outcome: &Outcome| outcome.made_at == Some(ballot.time);
        self.is_due || self.outcomes.iter().any(is_new)
    }

    /// The next state. Without a stamp, contexts name its ballot, so outcomes that name the present version get the ballot.
    ///
    /// # Errors
    /// [`ValueMissing`] if the state keeps an out-of-line value that is not known.
    pub(super) fn next_state(&mut self, basis: &Basis<'_>) -> Result<NextState, ValueMissing> {
        let dot = basis.ballot;
        let value = match self.version.as_ref().is_some_and(Version::is_out_of_line) {
            true => Some(OutOfLineValue { dot, bytes: self.value.clone().ok_or(ValueMissing)? }),
            false => None,
        };
        let extension = self.take_extension(basis).map(Arc::new);
        let before = self.version.as_ref().map(|version| version.dot);
        // The state is stored under the ballot, not under the dot of a request. A context with the earlier dot would
        // not fit the key, although nobody has changed it.
        for outcome in
            self.outcomes.iter_mut().filter(|it| it.version == before && extension.is_none())
        {
            outcome.version = Some(dot);
            if let Some(value) = &mut outcome.value {
                value.written = dot.time;
            }
        }
        let version = match self.version.take() {
            Some(version) => Version { dot, extension, ..version },
            // An absent key is written as a tombstone: a state needs a pair to carry its ballot.
            None => Version { dot, content: Content::Tombstone, expires: None, extension },
        };
        // A single change needs no entry if the ballot names it. With several changes, each needs one: otherwise a later
        // search could not tell whose value the key holds.
        let names: &[ChangeName] = match &self.names[..] {
            [name] if *name == ChangeName::of_dot(dot) => &[],
            names => names,
        };
        let set = match basis.latest {
            Some(latest) if basis.has_calls || latest.open_since().is_some() => {
                latest.after_calls(version, names, (basis.is_decided)())
            }
            Some(latest) => latest.after(version, names).with_base(self.listed_since),
            None if basis.has_calls => SiblingSet::default()
                .with_base(dot.time.previous())
                .after_calls(version, names, true),
            None => SiblingSet::blind(version, names),
        };
        Ok(NextState { set, value })
    }

    /// Carries out a request on what the key holds now.
    fn carry_out(
        &mut self,
        task: &RegisterTask,
        waiting: &WaitingRequest,
        basis: &Basis<'_>,
    ) -> Result<Outcome, ValueMissing> {
        // An earlier request of this round may have written a value that had expired already.
        self.expire(basis);
        match task {
            RegisterTask::Write(value) => Ok(self.write(value, waiting, basis)),
            RegisterTask::Change { condition, action } => {
                if !self.fits(condition, basis)? {
                    return self.report(Verdict::ConditionFalse, basis);
                }
                // The condition is true now, but the client may have been told that it was false. So the change must
                // not be made.
                if basis.was_refused(waiting) {
                    let still = match action {
                        Action::Add { amount, .. } => self.sum(*amount, basis).err(),
                        Action::Write(_) | Action::Keep => None,
                    };
                    return Ok(Outcome::of(still.unwrap_or(Verdict::Forgotten)));
                }
                match action {
                    Action::Write(value) => Ok(self.write(value, waiting, basis)),
                    Action::Add { amount, ttl_ms } => {
                        Ok(self.add(*amount, *ttl_ms, waiting, basis))
                    }
                    Action::Keep => self.report(Verdict::Done, basis),
                }
            }
            RegisterTask::Edit(task) => self.edit(task, waiting, basis),
            RegisterTask::Read => match waiting.request.at {
                Some(at) => self.report_past(at),
                None => self.report(Verdict::Done, basis),
            },
            RegisterTask::Rebuild => {
                self.is_due = true;
                Ok(Outcome::of(Verdict::Done))
            }
            RegisterTask::Upkeep(upkeep) => Ok(self.keep_up(*upkeep, basis)),
            RegisterTask::Prepare(task) => self.prepare(task, waiting, basis),
            RegisterTask::Release { try_id, committed, cut } => {
                Ok(self.release(*try_id, *committed, *cut, basis))
            }
            RegisterTask::Decide(task) => self.decide(task, waiting, basis),
        }
    }

    /// What the key holds, if that is a value and has not expired.
    fn live(&self, basis: &Basis<'_>) -> Option<&Version> {
        self.version.as_ref().filter(|version| version.is_live(basis.judged_at))
    }

    fn fits(&self, condition: &Condition, basis: &Basis<'_>) -> Result<bool, ValueMissing> {
        Ok(match condition {
            Condition::Any => true,
            Condition::Under(epoch, inner) => {
                (basis.is_in_force)(*epoch) && self.fits(inner, basis)?
            }
            Condition::Absent => self.live(basis).is_none(),
            Condition::Restoring => basis.is_restoring && self.live(basis).is_none(),
            Condition::Present => self.live(basis).is_some(),
            Condition::Version(dot) => self.version.as_ref().map(|version| version.dot) == *dot,
            // The base of an absent key is the floor. A write since the reading was later than the floor of that time,
            // so its traces can only have been garbage-collected under a higher one.
            Condition::Unwritten { floor } => {
                self.version.is_none() && basis.latest.is_some_and(|it| it.absent_under() <= *floor)
            }
            // The second comparison is for an earlier request of this round, whose dot is later than all dates of the round.
            // Without a latest state, the date is the ballot, and the replicas compare it.
            Condition::Before { date, .. } => {
                basis.latest.is_none_or(|latest| latest.vector().greatest() < *date)
                    && self.version.as_ref().is_none_or(|version| version.dot.time < *date)
            }
            Condition::Value(expected) => match self.live(basis) {
                Some(Version { content: Content::Value { bytes, .. }, .. }) => bytes == expected,
                // The checksum of another value may be the same, so the bytes decide.
                Some(version) if version.is_value(expected, basis.token) => {
                    self.value.as_ref().ok_or(ValueMissing)? == expected
                }
                Some(_) | None => false,
            },
        })
    }

    /// The outcome of a request that leaves the key as it is, and returns the value.
    fn report(&self, verdict: Verdict, basis: &Basis<'_>) -> Result<Outcome, ValueMissing> {
        let value = match self.live(basis) {
            Some(version) => sibling(version, self.value.as_ref())?,
            None => None,
        };
        let version = self.version.as_ref().map(|version| version.dot);
        Ok(Outcome { value, version, ..Outcome::of(verdict) })
    }

    fn write(&mut self, new: &NewValue, waiting: &WaitingRequest, basis: &Basis<'_>) -> Outcome {
        let expires = match basis.rules {
            Some(_) => new.bytes().and_then(|value| basis.expiry_of_value(value)),
            None => (basis.expires)(new.expiry),
        };
        let version = Version::new(waiting.dot, new.content.clone(), expires);
        self.replace(version, new.out_of_line.clone(), waiting, basis)
    }

    fn sum(&self, amount: i64, basis: &Basis<'_>) -> Result<i64, Verdict> {
        let number = self.live(basis).map_or(Some(0), |version| number_of(&version.content));
        number.ok_or(Verdict::NotNumber)?.checked_add(amount).ok_or(Verdict::SumTooLarge)
    }

    /// Adds a number. The sum expires when the old number would have expired.
    fn add(
        &mut self,
        amount: i64,
        ttl_ms: Option<u64>,
        waiting: &WaitingRequest,
        basis: &Basis<'_>,
    ) -> Outcome {
        let sum = match self.sum(amount, basis) {
            Ok(sum) => sum,
            Err(verdict) => return Outcome::of(verdict),
        };
        let expires = match self.live(basis) {
            Some(version) => version.expires,
            None => ttl_ms.and_then(|ttl_ms| (basis.expires)(ValueExpiry::AfterMs(ttl_ms))),
        };
        let bytes = Bytes::from(sum.to_string());
        let checksum = value_checksum(basis.token, &bytes);
        let content = Content::Value { bytes: bytes.clone(), checksum };
        let version = Version::new(waiting.dot, content, expires);
        let value = Sibling { value: bytes, checksum, expires, written: waiting.dot.time };
        Outcome { value: Some(value), ..self.replace(version, None, waiting, basis) }
    }

    fn replace(
        &mut self,
        version: Version,
        value: Option<Bytes>,
        waiting: &WaitingRequest,
        basis: &Basis<'_>,
    ) -> Outcome {
        if let Bookkeeping::None = basis.bookkeeping {
            // The ballot can name the new value, so the stamp is not needed any more.
            self.extension = None;
        } else {
            let stamp = Stamp { dot: waiting.dot, change: waiting.name() };
            if let Err(refusal) =
                self.track(stamp, events::bytes_of(&version, value.as_ref()), basis)
            {
                return *refusal;
            }
        }
        self.last_change = Some(waiting.name());
        self.names.extend(self.last_change);
        (self.version, self.value, self.item) = (Some(version), value, None);
        let (version, made_at) = (Some(waiting.dot), Some(basis.ballot.time));
        Outcome { version, made_at, ..Outcome::of(Verdict::Done) }
    }
}

/// Whether a version is a value that has expired at the time `judged_at`, so that a round must delete it.
pub(crate) fn has_expired(version: &Version, judged_at: HybridTime) -> bool {
    version.expires.is_some_and(|end| end <= judged_at)
}

/// What a state's pair stands for: its value or tombstone under its stamp; `None` if the key is absent.
fn stamped(pair: &Version) -> Option<Version> {
    Some(Version::new(pair.stamp()?, pair.content.clone(), pair.expires))
}

/// The decimal number that a value holds as text.
fn number_of(content: &Content) -> Option<i64> {
    let Content::Value { bytes, .. } = content else { return None };
    let text = std::str::from_utf8(bytes).ok()?;
    let is_number = text.len() <= NUMBER_BYTES_MAX && !text.starts_with('+');
    text.parse().ok().filter(|_| is_number)
}

#[cfg(test)]
mod tests;
