//! Calls that only read. They write nothing, and delay no writer.
//!
//! A **pass** reads each key like a `get`, which waits for a transaction that may change the key. If two successive passes find the
//! same contexts, no key was written between its two reads, so all values held together between the passes. The context of an absent
//! key names its floor, because the key may have been written, deleted and garbage-collected in between.

use bytes::Bytes;
use quoit_protocol::Got;
use quoit_protocol::transaction::{StepResult, TransactionVerdict};

use super::{Call, Found, Phase, READS_MAX, Surroundings};
use crate::messages::operation::Progress;
use crate::turn::own_requests::OwnAction;

/// Number of passes after which the call places intents instead.
const PASSES_MAX: u8 = 4;

impl Call {
    pub(super) fn begin_pass(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        self.enter(Phase::Reading, around);
        self.tries += 1;
        self.forget_found();
        self.read_next(around)
    }

    fn read_next(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        while let Some(place) = self.next_step(READS_MAX) {
            let step = &self.parts.steps[place];
            let key = (step.table, step.key.clone());
            self.ask(place, key, OwnAction::Get(None), self.parts.deadline, around.turn);
        }
        Progress::Continue
    }

    pub(super) fn on_read(
        &mut self,
        place: usize,
        got: Got,
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        let Got { mut siblings, context, .. } = got;
        let result = StepResult { old: siblings.pop(), context, ..StepResult::default() };
        if !self.note(place, Found::without_intent(result)) {
            return self.read_next(around);
        }
        if self.has_obstacle() {
            return self.answer(TransactionVerdict::Refused, around);
        }
        let contexts: Vec<Bytes> =
            self.found.iter().flatten().map(|it| it.result.context.clone()).collect();
        if contexts.len() == 1 || contexts == self.previous {
            return self.answer(TransactionVerdict::Done, around);
        }
        self.previous = contexts;
        if self.tries < PASSES_MAX {
            return self.begin_pass(around);
        }
        self.tries = 0;
        self.begin_writing(around)
    }
}
