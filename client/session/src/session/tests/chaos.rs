//! Random events in random order: every operation completes once, and reports whether it may have been done.

use super::*;
use proptest::prelude::*;

/// The driver's side of the session, with the checks of all effects.
#[derive(Default)]
struct Audit {
    sent: Vec<Sent>,
    links: Vec<LinkId>,
    /// The links that are not open yet.
    opening: Vec<LinkId>,
    completed: BTreeSet<OperationId>,
    /// Writes that may have been done.
    uncertain: BTreeSet<OperationId>,
    operations: BTreeMap<u64, OperationId>,
}

impl Audit {
    fn take(&mut self, world: &World, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Connect { link, .. } => {
                    self.links.push(link);
                    self.opening.push(link);
                }
                Effect::Close { link, .. } => self.forget(link),
                Effect::Send { link, request, message } => {
                    assert!(self.links.contains(&link), "sent over a closed connection");
                    self.on_sent(world, request, &message);
                    self.sent.push(Sent { link, request, message });
                }
                Effect::Complete { operation, outcome, .. } => {
                    assert!(self.completed.insert(operation), "completed twice");
                    let told = matches!(
                        outcome,
                        Ok(Answer::Written(_) | Answer::Changed(_))
                            | Err(OperationError::Unknown { .. })
                    );
                    assert_eq!(self.uncertain.contains(&operation), told, "{outcome:?}");
                }
                Effect::RecordChanged(_) => {}
            }
        }
    }

    fn forget(&mut self, link: LinkId) {
        self.links.retain(|open| *open != link);
        self.opening.retain(|open| *open != link);
    }

    fn on_sent(&mut self, world: &World, request: u64, message: &ClientRequest) {
        let is_recognised = match message {
            ClientRequest::Write(write) => write.write_id.is_some(),
            ClientRequest::ChangeKey(change) => change.is_repeated,
            _ => return,
        };
        if let Some(attempt) = world.session.attempts.get(&request) {
            let first = self.uncertain.insert(attempt.operation);
            assert!(first || is_recognised, "a write was sent twice");
            self.operations.insert(request, attempt.operation);
        }
    }

    /// Takes one of the sent requests, and creates a response to it.
    fn answer(&mut self, at: u64, kind: u8) -> Option<(Sent, ClientResponse)> {
        let pick = (at as usize).checked_rem(self.sent.len())?;
        let one = self.sent.remove(pick);
        let response: ClientResponse = match (&one.message, kind) {
            (ClientRequest::Hello(_), _) => welcome(at % 3 + 1, record(1 + at % 4, 3)),
            (ClientRequest::Get(_), 0) => got(b"v", at.is_multiple_of(5)).into(),
            (ClientRequest::Write(_), 0) => written().into(),
            (ClientRequest::Write(write), 1) => {
                // A write without an id is sent once, so this refusal means that it is not done.
                if write.write_id.is_none() {
                    self.uncertain.remove(&self.operations[&one.request]);
                }
                let unknown = write.write_id.is_some();
                failure(FailureCode::WrongConfiguration, unknown).into()
            }
            (ClientRequest::ChangeKey(_), 0) => changed(true).into(),
            (ClientRequest::Write(_) | ClientRequest::ChangeKey(_), _) => {
                failure(FailureCode::Unavailable, true).into()
            }
            (_, _) => failure(FailureCode::NotServing, false).into(),
        };
        Some((one, response))
    }
}

/// Hands in one event. `kind` and `at` choose it from what is possible now.
fn step(world: &mut World, audit: &mut Audit, kind: u8, at: u64) -> Vec<Effect> {
    let link = (at as usize).checked_rem(audit.links.len());
    match (kind % 16, link) {
        (4, Some(link)) => {
            let link = audit.links[link];
            audit.forget(link);
            world.lose(link)
        }
        (5 | 6, _) if !audit.opening.is_empty() => {
            let link = audit.opening.remove(0);
            world.handle(Event::Opened { link })
        }
        (0, _) => world.submit(get()).1,
        (1, _) if at.is_multiple_of(3) => world.submit(change(KeyCondition::Absent, None)).1,
        (1, _) => world.submit(put(at.is_multiple_of(2))).1,
        (2, _) => world.submit(Request::new(AskRecord::default())).1,
        (3, _) => {
            world.now = world.now.plus_us(at % SECOND);
            world.tick()
        }
        (kind, _) => match audit.answer(at, kind % 3) {
            Some((sent, response)) => world.answer(&sent, response),
            None => world.tick(),
        },
    }
}

proptest! {
    #[test]
    fn every_operation_completes_once_and_reports_whether_it_may_have_been_done(
        steps in prop::collection::vec((any::<u8>(), any::<u64>()), 1..400)
    ) {
        let mut world = World::connected(3).vigilant();
        world.session.configuration.in_flight_max = 16;
        let links = (1..=3).map(LinkId).collect();
        let mut audit = Audit { links, ..Audit::default() };
        for (kind, at) in steps {
            let effects = step(&mut world, &mut audit, kind, at);
            audit.take(&world, effects);
            prop_assert!(world.session.in_flight() <= 16);
            prop_assert!(world.session.attempts.len() <= 16 * 6);
        }
        world.now = world.now.plus_us(6 * SECOND);
        let effects = world.tick();
        audit.take(&world, effects);
        prop_assert_eq!(audit.completed.len() as u64, world.operation_last);
        prop_assert_eq!(world.session.in_flight(), 0);
        prop_assert!(world.session.attempts.is_empty());
    }
}
