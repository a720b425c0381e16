//! Transactions over several keys: two-phase commit, in which each step is an ordinary round (`internals/transactions.md`).
//!
//! A node keeps nothing here that another one could not read from intents and decisions. So any node can end the try of a
//! coordinator that has stopped.
//!
//! | file | job |
//! |---|---|
//! | this one | passes events to the calls of this node |
//! | `call` | the tries of one call, until its answer |
//! | `ending` | closes a try, releases its keys, and finishes its decision |
//! | `parts` | makes the parts of snapshots under a hold |
//! | `retirement` | removes the decisions of dropped tables |
//!
//! The rounds are in `coordinator::register::compute::{intents, decisions}`, and the requests that wait for an intent in
//! `shard::intent_waits`.

mod call;
pub(crate) mod ending;
mod parts;
mod retirement;

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::TableId;

pub(crate) use self::call::CallParts;
use self::call::{Call, Surroundings};
use self::ending::Endings;
use self::parts::Parts;
use self::retirement::Retirement;
use crate::messages::operation::Progress;
use crate::shard::dots::Dots;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::own_requests::OwnAnswer;

/// The calls that this node coordinates, and the tries that it ends.
#[derive(Default)]
pub(crate) struct Transactions {
    calls: BTreeMap<u64, Call>,
    /// When each call goes on even if no answer comes.
    wakes: BTreeSet<(Instant, u64)>,
    number: u64,
    pub(crate) endings: Endings,
}

/// The two jobs that change the holds in the cluster record.
#[derive(Default)]
pub(crate) struct HoldJobs {
    pub(crate) parts: Parts,
    pub(crate) retirement: Retirement,
    /// When both go on even if nothing happens.
    pub(crate) look_at: Option<Instant>,
}

/// Names a request of a call or an ending, by which its answer is recognised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Ticket {
    /// The number of the call or the ending, of 40 bits.
    number: u64,
    /// Counts its stages, so that it can ignore the answers of earlier ones.
    stage: u16,
    /// The position of the key.
    place: usize,
}

impl Ticket {
    fn next_number(last: &mut u64) -> u64 {
        *last = (*last + 1) % (1 << 40);
        *last
    }

    fn of_request(request: u64) -> Self {
        let [place, low, high, ..] = request.to_le_bytes();
        Self { number: request >> 24, stage: u16::from_le_bytes([low, high]), place: place.into() }
    }

    fn request(self) -> u64 {
        let place = u8::try_from(self.place).expect("a transaction has 100 keys at most");
        self.number << 24 | u64::from(self.stage) << 8 | u64::from(place)
    }
}

impl Transactions {
    /// Number of calls and endings. Their requests for keys count as operations of their own.
    pub(crate) fn len(&self) -> usize {
        self.calls.len() + self.endings.len()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.wakes.first().map(|(at, _)| *at).into_iter().chain(self.endings.next_deadline()).min()
    }

    /// The tables for which calls wait until the record gives them a table of decisions.
    pub(crate) fn tables_to_enable(&self) -> BTreeSet<TableId> {
        self.calls.values().flat_map(Call::awaited_tables).collect()
    }

    pub(crate) fn begin(&mut self, parts: CallParts, dots: &mut Dots, turn: &mut Turn<'_>) {
        let number = Ticket::next_number(&mut self.number);
        self.calls.insert(number, Call::new(number, parts));
        self.step(number, dots, turn, Call::begin);
    }

    pub(crate) fn on_answer(
        &mut self,
        request: u64,
        answer: OwnAnswer,
        dots: &mut Dots,
        turn: &mut Turn<'_>,
    ) {
        let ticket = Ticket::of_request(request);
        self.step(ticket.number, dots, turn, |call, around| call.on_answer(ticket, answer, around));
    }

    pub(crate) fn on_deadline(&mut self, dots: &mut Dots, turn: &mut Turn<'_>) {
        while let Some(&(_, number)) = self.wakes.first().filter(|(at, _)| *at <= turn.instant()) {
            self.step(number, dots, turn, Call::on_deadline);
        }
        self.endings.on_deadline(turn);
    }

    pub(crate) fn on_new_record(&mut self, dots: &mut Dots, turn: &mut Turn<'_>) {
        let waiting = self.calls.iter().filter(|(_, call)| call.awaited_tables().next().is_some());
        for number in waiting.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.step(number, dots, turn, Call::on_new_record);
        }
    }

    /// Runs a step of a call, and removes the call if it is answered.
    fn step(
        &mut self,
        number: u64,
        dots: &mut Dots,
        turn: &mut Turn<'_>,
        step: impl FnOnce(&mut Call, &mut Surroundings<'_, '_>) -> Progress,
    ) {
        let Some(call) = self.calls.get_mut(&number) else { return };
        self.wakes.remove(&(call.wake_at(), number));
        match step(call, &mut Surroundings { turn, dots, endings: &mut self.endings }) {
            Progress::Continue => _ = self.wakes.insert((call.wake_at(), number)),
            Progress::Done => _ = self.calls.remove(&number),
        }
    }
}
