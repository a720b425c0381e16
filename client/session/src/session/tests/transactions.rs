//! Transactions: their ids, homes and checksums, their repetitions, and the checks of their answers.

use quoit_protocol::transaction::{
    Step, StepResult, StepVerdict, TRANSACTION_BYTES_MAX, Transact, Transacted, TransactionId,
    TransactionVerdict, Work,
};

use super::*;

/// A `register` table with fewer replicas than [`REGISTERS`], and one with as many.
const FEW: TableId = TableId(3);
const OTHER: TableId = TableId(4);

fn world() -> World {
    let mut world = World::connected(3);
    let mut record = record(1, 3);
    let options = record.tables[1].options.clone();
    record.tables.push(Table::new(FEW, "few", TableOptions { replication: 1, ..options.clone() }));
    record.tables.push(Table::new(OTHER, "other", options));
    record.table_id_next = TableId(OTHER.0 + 1);
    world.session.record = Some(Arc::new(record));
    world
}

fn step(table: TableId, key: &str, action: KeyAction) -> Step {
    let key = Key { partition: key.to_owned().into(), sort: Bytes::new() };
    let work = Work::Change { condition: KeyCondition::Present, action, returns_old: true };
    Step { table, key, work }
}

pub(super) fn puts(tables: &[TableId]) -> Vec<Step> {
    tables.iter().map(|table| step(*table, "k", KeyAction::put("v"))).collect()
}

pub(super) fn call(steps: Vec<Step>) -> Request {
    Request::new(Transact::new(steps, None, None))
}

fn call_in(sent: &Sent) -> &Transact {
    let ClientRequest::Transact(transact) = &sent.message else { panic!("{:?}", sent.message) };
    transact
}

pub(super) fn answer(verdict: TransactionVerdict, steps: &[StepVerdict]) -> Box<Transacted> {
    let result =
        |verdict: &StepVerdict| StepResult { verdict: verdict.clone(), ..Default::default() };
    Box::new(Transacted {
        time: HybridTime(9),
        verdict,
        results: steps.iter().map(result).collect(),
    })
}

#[test]
fn a_call_gets_an_id_of_its_own_a_beginning_and_the_checksum_of_each_key() {
    let mut world = world();
    let steps =
        || vec![step(REGISTERS, "a", KeyAction::put("v")), step(FEW, "b", KeyAction::put("v"))];
    let (first, second) =
        (sent(world.submit(call(steps())).1), sent(world.submit(call(steps())).1));
    let (first, second) = (call_in(&first), call_in(&second));
    assert!(first.id != second.id && first.id[0] == 0xff && !first.is_named && !first.is_repeated);
    assert_eq!(first.begun, world.session.time());
    for Step { key, work, .. } in &first.steps {
        let Work::Change { action: KeyAction::Put { checksum, .. }, .. } = work else { panic!() };
        assert_eq!(*checksum, value_checksum(record(1, 3).token(&key.partition), b"v"));
    }
}

#[test]
fn the_home_has_the_most_replicas_and_the_lowest_id_unless_the_call_is_repeated() {
    let home = |tables: &[TableId], repeats| {
        let request = Request::new(Transact::new(puts(tables), None, repeats));
        call_in(&sent(world().submit(request).1)).head.table
    };
    assert_eq!(home(&[FEW, OTHER], None), OTHER);
    assert_eq!(home(&[OTHER, FEW, REGISTERS], None), REGISTERS);
    let change = ChangeId { write: quoit_protocol::WriteId(1, 2), begun: HybridTime(3) };
    assert_eq!(home(&[FEW, OTHER], Some(TransactionId { home: FEW, change })), FEW);
}

#[test]
fn only_a_call_that_cannot_have_committed_is_begun_again() {
    for name in [None, Some(Bytes::from_static(b"order 7"))] {
        let mut world = world();
        let (id, first) = world.send(Request::new(Transact::new(puts(&[OTHER]), name, None)));
        let conflict = Failure { time: HybridTime(99), ..failure(FailureCode::Conflict, false) };
        let second = sent(world.answer(&first, conflict));
        world.session.time = HybridTime(200);
        let third = sent(world.lose(second.link));
        let calls = [&first, &second, &third].map(call_in);
        assert!(calls.iter().all(|it| it.id == calls[0].id && it.is_named == calls[0].is_named));
        let beginnings = calls.map(|it| (it.begun.0, it.is_repeated));
        assert_eq!(beginnings, [(5, false), (99, false), (99, true)]);
        let earlier = answer(TransactionVerdict::DoneEarlier, &[]);
        assert_eq!(
            ended(world.answer(&third, earlier.clone()), id),
            Ok(Answer::Transacted(earlier))
        );
    }
}

#[test]
fn another_client_repeats_an_unknown_call_with_its_id_its_home_and_its_beginning() {
    let mut world = world();
    world.retry = Retry { attempts_max: Some(1), ..Retry::default() };
    let first = sent(world.submit(call(puts(&[FEW, OTHER]))).1);
    let effects = world.answer(&first, failure(FailureCode::Unavailable, true));
    let [Effect::Complete { outcome: Err(OperationError::Unknown { .. }), service, .. }] =
        &effects[..]
    else {
        panic!("{effects:?}")
    };
    let id: TransactionId = service.transaction.unwrap().to_string().parse().unwrap();

    let mut other = self::world();
    other.session.time = HybridTime(200);
    let (operation, effects) =
        other.submit(Request::new(Transact::new(puts(&[FEW, OTHER]), None, Some(id))));
    let again = sent(effects);
    let (head, first) = (call_in(&again).head.clone(), call_in(&first).clone());
    assert_eq!(head.table, OTHER);
    assert_eq!(*call_in(&again), Transact { head, is_repeated: true, ..first });
    let outcome = ended(other.answer(&again, failure(FailureCode::Forbidden, false)), operation);
    assert!(matches!(outcome, Err(OperationError::Unknown { .. })), "{outcome:?}");
}

#[test]
fn the_refusal_of_an_attempt_that_was_given_up_is_ignored() {
    let mut world = world();
    let (id, effects) = world.submit(call(puts(&[OTHER])));
    let (first, second) = (sent(effects), sent(world.next()));
    assert!(first.link != second.link && call_in(&second).is_repeated);
    let refused = answer(TransactionVerdict::Refused, &[StepVerdict::ConditionFalse]);
    assert_eq!(world.answer(&first, refused), []);
    let done = answer(TransactionVerdict::Done, &[StepVerdict::Fine]);
    assert_eq!(ended(world.answer(&second, done.clone()), id), Ok(Answer::Transacted(done)));
}

#[test]
fn a_call_that_changes_nothing_leaves_a_silent_node_and_never_ends_as_unknown() {
    let check = step(OTHER, "k", KeyAction::Keep);
    for step in [Step { work: Work::get(), ..check.clone() }, check] {
        let mut world = world();
        // Otherwise a check would ask for the time before it begins again.
        world.session.time_observed_at = Instant(u64::MAX);
        let (id, effects) = world.submit(call(vec![step]));
        let (first, second) = (sent(effects), sent(world.next()));
        assert!(first.link != second.link && !call_in(&second).is_repeated);
        let outcome = ended(world.handle(Event::GivenUp { operation: id }), id);
        assert!(matches!(outcome, Err(OperationError::Timeout { .. })), "{outcome:?}");
    }
}

#[test]
fn an_unfit_call_is_not_sent_but_the_largest_one_is() {
    let of_bytes = |bytes: usize| vec![step(OTHER, "k", KeyAction::put(vec![0; bytes - 1]))];
    let many = (0..101).map(|number| step(OTHER, &number.to_string(), KeyAction::Delete));
    let unfit = [
        (call(many.collect()), "101 keys"),
        (call(puts(&[OTHER, FEW, OTHER])), "actions 1 and 3"),
        (call(of_bytes(TRANSACTION_BYTES_MAX + 1)), "4 MiB"),
        (call(puts(&[OTHER, TableId(9)])), "no table number 9"),
        (call(vec![step(OTHER, &"k".repeat(5_000), KeyAction::Delete)]), "a key has 5000 bytes"),
        (Request::new(Transact::new(puts(&[OTHER]), Some(Bytes::new()), None)), "has 0 bytes"),
    ];
    for (request, reason) in unfit {
        let (id, effects) = world().submit(request);
        let error = ended(effects, id).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    let largest = sent(world().submit(call(of_bytes(TRANSACTION_BYTES_MAX))).1);
    largest.message.put(1, &mut bytes::BytesMut::new());
}

#[test]
fn an_answer_that_does_not_fit_closes_its_connection_and_the_call_is_repeated() {
    let (fine, false_) = (StepVerdict::Fine, StepVerdict::ConditionFalse);
    for wrong in [
        answer(TransactionVerdict::Done, std::slice::from_ref(&fine)),
        answer(TransactionVerdict::Done, &[fine.clone(), false_.clone()]),
        answer(TransactionVerdict::Refused, &[fine.clone(), fine.clone()]),
        answer(TransactionVerdict::DoneEarlier, &[fine, false_]),
    ] {
        let mut world = world();
        let first = sent(world.submit(call(puts(&[OTHER, FEW]))).1);
        let mut effects = world.answer(&first, wrong);
        assert!(call_in(&sent(effects.split_off(1))).is_repeated);
        assert!(matches!(effects[..], [Effect::Close { link, .. }] if link == first.link));
    }
}

#[test]
fn a_value_is_returned_only_with_the_checksum_of_its_own_key() {
    for (key, is_intact) in [("k", true), ("other", false)] {
        let mut world = world();
        let (id, effects) = world.submit(call(vec![step(OTHER, key, KeyAction::Delete)]));
        let mut done = answer(TransactionVerdict::Done, &[StepVerdict::Fine]);
        done.results[0].old = got(b"v", false).siblings.pop();
        let effects = world.answer(&sent(effects), done);
        match is_intact {
            true => assert!(ended(effects, id).is_ok()),
            false => assert_eq!(effects, []),
        }
    }
}
