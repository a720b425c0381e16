use quoit_storage::version::{DecisionKey, Try};

use super::super::{PrepareTask, RegisterRequest};
use quoit_storage::version::{Actor, ChangeFate};

use super::*;
use crate::messages::operation::Origin;
use crate::time::Instant;

const TOKEN: Token = Token(3);
/// The time at which expiry is judged.
const JUDGED_AT: HybridTime = HybridTime(1_000);

fn dot(time: u64, actor: u64) -> Dot {
    Dot { time: HybridTime(time), actor: Actor(actor) }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn new_value(text: &str) -> NewValue {
    let checksum = value_checksum(TOKEN, text.as_bytes());
    let (content, out_of_line) = Content::of_value(bytes(text), checksum);
    NewValue { content, out_of_line, expiry: ValueExpiry::Never }
}

fn version(ballot: Dot, text: &str) -> Version {
    Version::new(ballot, new_value(text).content, None)
}

/// The state after a plain write at the time 10.
fn state(text: &str) -> SiblingSet {
    SiblingSet::blind(version(dot(10, 1), text), &[])
}

fn tombstone() -> SiblingSet {
    let version = Version::new(dot(10, 1), Content::Tombstone, None);
    SiblingSet::blind(version, &[])
}

static KEY: Key = Key { partition: Bytes::from_static(b"k"), sort: Bytes::new() };

/// The basis for an absent key in a table without a schema.
fn basis<'a>() -> Basis<'a> {
    Basis {
        is_decided: &|| true,
        has_calls: false,
        is_restoring: false,
        latest: None,
        value: None,
        ballot: dot(20, 2),
        token: TOKEN,
        judged_at: JUDGED_AT,
        wall: JUDGED_AT.wall(),
        expires: &|_| None,
        key: &KEY,
        rules: None,
        doubts_expiries_after: None,
        is_in_force: &|_| true,
        bookkeeping: Bookkeeping::None,
        floor: HybridTime::ZERO,
        value_bytes_max: 1 << 20,
    }
}

fn name(number: u64) -> ChangeName {
    ChangeName::of_id((number, 0))
}

/// A request whose own dot has this time.
fn waiting(time: u64, name: Option<ChangeName>, task: RegisterTask) -> WaitingRequest {
    let request = RegisterRequest::new(Origin::Nobody, Instant(0), task);
    let request = RegisterRequest { name, ..request };
    WaitingRequest { dot: dot(time, 2), ..WaitingRequest::new(request) }
}

fn change(condition: Condition, action: Action) -> RegisterTask {
    RegisterTask::Change { condition, action }
}

fn put(text: &str) -> RegisterTask {
    change(Condition::Any, Action::Write(new_value(text)))
}

fn add(amount: i64) -> RegisterTask {
    change(Condition::Any, Action::Add { amount, ttl_ms: Some(7) })
}

/// Carries out the requests on a state, whose out-of-line value is `value`.
fn compute(
    latest: Option<&SiblingSet>,
    value: Option<Bytes>,
    requests: &[WaitingRequest],
) -> Result<(Vec<Outcome>, NextState), ValueMissing> {
    let expires = |expiry| match expiry {
        ValueExpiry::AfterMs(ttl_ms) => Some(HybridTime(JUDGED_AT.0 + ttl_ms)),
        ValueExpiry::Never | ValueExpiry::At(_) => None,
    };
    let ballot = requests.last().expect("at least one").dot;
    let basis = Basis { latest, value, ballot, expires: &expires, ..basis() };
    let mut computed = basis.compute(requests)?;
    let next = computed.next_state(&basis)?;
    Ok((computed.outcomes.into_vec(), next))
}

/// The outcome of a single request at the time 20.
fn outcome(latest: &SiblingSet, name: Option<ChangeName>, task: RegisterTask) -> Outcome {
    let (mut outcomes, _) =
        compute(Some(latest), None, &[waiting(20, name, task)]).expect("all values are known");
    outcomes.remove(0)
}

fn text_of(set: &SiblingSet) -> Option<String> {
    match &set.versions().last()?.content {
        Content::Value { bytes, .. } => Some(String::from_utf8(bytes.to_vec()).expect("a text")),
        Content::OutOfLine { .. } | Content::Tombstone => None,
    }
}

#[test]
fn a_condition_is_judged_by_what_the_key_holds() {
    let expired = Version { expires: Some(JUDGED_AT), ..version(dot(10, 1), "a") };
    let expired = SiblingSet::blind(expired, &[]);
    let (never_written, deleted, a) = (SiblingSet::default(), tombstone(), state("a"));
    let fits = |set: &SiblingSet, condition: Condition| {
        let outcome = outcome(set, None, change(condition, Action::Write(new_value("new"))));
        assert_eq!(outcome.made_at.is_some(), outcome.verdict == Verdict::Done);
        outcome.verdict == Verdict::Done
    };
    for (set, is_present) in
        [(&never_written, false), (&deleted, false), (&expired, false), (&a, true)]
    {
        assert!(fits(set, Condition::Any));
        assert_eq!(fits(set, Condition::Present), is_present);
        assert_eq!(fits(set, Condition::Absent), !is_present);
        assert_eq!(fits(set, Condition::Value(bytes("a"))), is_present);
        assert!(!fits(set, Condition::Value(bytes("b"))));
        assert_eq!(fits(set, Condition::Version(None)), set.ballot().is_none());
        let is_unchanged = set.ballot().is_some() && *set != expired;
        assert_eq!(fits(set, Condition::Version(Some(dot(10, 1)))), is_unchanged);
        assert!(!fits(set, Condition::Version(Some(dot(10, 2)))));
    }
}

#[test]
fn a_round_that_finds_an_expired_value_deletes_it() {
    let lasting = |until: u64| {
        let value = Version { expires: Some(HybridTime(until)), ..version(dot(10, 1), "a") };
        SiblingSet::blind(value, &[])
    };
    let (ballot, requests) = (dot(20, 2), [waiting(20, None, RegisterTask::Read)]);
    for (latest, text) in [(lasting(JUDGED_AT.0), None), (lasting(JUDGED_AT.0 + 1), Some("a"))] {
        let (latest, judged_at) = (Some(&latest), JUDGED_AT);
        let basis = Basis { latest, ballot, judged_at, ..basis() };
        let mut computed = basis.compute(&requests).expect("known");
        assert_eq!(computed.must_be_written(ballot), text.is_none());
        assert_eq!(text_of(&computed.next_state(&basis).expect("known").set).as_deref(), text);
        assert_eq!(computed.outcomes[0].version, Some(ballot), "the context fits the next state");
    }
}

/// Otherwise a slower clock, or the end of the table's expiry attribute, would bring the value back.
#[test]
fn a_request_that_finds_a_write_of_its_own_round_expired_deletes_it() {
    let expired = NewValue { expiry: ValueExpiry::AfterMs(0), ..new_value("b") };
    let checks = [Condition::Absent, Condition::Present].map(|it| change(it, Action::Keep));
    for finder in checks.into_iter().chain([RegisterTask::Read]) {
        let write = waiting(18, Some(name(1)), RegisterTask::Write(expired.clone()));
        let requests = [write, waiting(19, None, finder)];
        let (outcomes, next) = compute(Some(&state("a")), None, &requests).expect("known");
        assert_eq!(outcomes[1].value, None);
        assert_eq!(text_of(&next.set), None);
    }
}

#[test]
fn a_write_whose_value_a_prepare_has_found_expired_is_not_recalled_as_a_deletion() {
    let expired = NewValue { expiry: ValueExpiry::AfterMs(0), ..new_value("b") };
    let write = || change(Condition::Any, Action::Write(expired.clone()));
    for condition in [Condition::Absent, Condition::Present] {
        let decision = DecisionKey { table: quoit_ring::TableId(2), id: bytes("i"), client: 0 };
        let (id, coordinator) = (dot(15, 3), quoit_ring::NodeId(1));
        let prepare = RegisterTask::Prepare(Box::new(PrepareTask {
            queues_until: crate::time::Instant(0),
            owner: Try { id, decision, priority: id, coordinator },
            patience_ms: 1,
            returns_old: [false; 2],
            step: change(condition, Action::Keep),
        }));
        let requests = [waiting(18, Some(name(1)), write()), waiting(19, None, prepare)];
        let (_, next) = compute(Some(&state("a")), None, &requests).expect("known");
        let recalled = outcome(&next.set, Some(name(1)), write());
        assert_eq!(recalled.version, Some(dot(19, 0)), "the result was replaced");
    }
}

#[test]
fn a_false_condition_changes_nothing_and_returns_the_value() {
    let task = change(Condition::Absent, Action::Write(new_value("b")));
    let (outcomes, next) =
        compute(Some(&state("a")), None, &[waiting(20, Some(name(1)), task)]).expect("known");
    let [
        Outcome {
            verdict: Verdict::ConditionFalse,
            value: Some(value),
            version,
            made_at: None,
            ..
        },
    ] = &outcomes[..]
    else {
        panic!("{outcomes:?}")
    };
    assert_eq!((&value.value[..], *version), (&b"a"[..], Some(dot(20, 2))));
    assert_eq!(text_of(&next.set).as_deref(), Some("a"));
    assert_eq!(next.set.fate(name(1), HybridTime(15)), ChangeFate::NotDone);
}

#[test]
fn numbers_are_added_and_other_values_are_left_alone() {
    let (least, greatest) = (i64::MIN.to_string(), i64::MAX.to_string());
    let cases = [
        ("5", 3, Ok("8")),
        ("-5", 3, Ok("-2")),
        (&*least, 0, Ok(&*least)),
        (&*greatest, 1, Err(Verdict::SumTooLarge)),
        (&*least, -1, Err(Verdict::SumTooLarge)),
        ("", 1, Err(Verdict::NotNumber)),
        ("-", 1, Err(Verdict::NotNumber)),
        ("+5", 1, Err(Verdict::NotNumber)),
        ("5 ", 1, Err(Verdict::NotNumber)),
        ("5.0", 1, Err(Verdict::NotNumber)),
        ("000000000000000000005", 1, Err(Verdict::NotNumber)),
        ("99999999999999999999", 1, Err(Verdict::NotNumber)),
    ];
    for (before, amount, expected) in cases {
        let requests = [waiting(20, None, add(amount))];
        let (outcomes, next) = compute(Some(&state(before)), None, &requests).expect("known");
        let after = expected.unwrap_or(before);
        assert_eq!(text_of(&next.set).as_deref(), Some(after), "{before} + {amount}");
        assert_eq!(outcomes[0].verdict, expected.err().unwrap_or(Verdict::Done));
        let sum = outcomes[0].value.as_ref().map(|value| value.value.clone());
        assert_eq!(sum, expected.ok().map(bytes));
    }
}

#[test]
fn a_new_counter_gets_a_time_to_live_and_an_old_one_keeps_its_own() {
    let expiring = |expires| {
        SiblingSet::blind(Version { expires: Some(expires), ..version(dot(10, 1), "5") }, &[])
    };
    let new = HybridTime(JUDGED_AT.0 + 7);
    let later = HybridTime(JUDGED_AT.0 + 99);
    for (before, sum, expires) in [
        (SiblingSet::default(), "2", Some(new)),
        (tombstone(), "2", Some(new)),
        (expiring(JUDGED_AT), "2", Some(new)),
        (expiring(later), "7", Some(later)),
        (state("5"), "7", None),
    ] {
        let (_, next) = compute(Some(&before), None, &[waiting(20, None, add(2))]).expect("known");
        assert_eq!(text_of(&next.set).as_deref(), Some(sum));
        assert_eq!(next.set.versions()[0].expires, expires);
    }
}

#[test]
fn each_request_sees_the_changes_before_it_and_only_the_last_value_keeps_its_context() {
    let requests = [
        waiting(20, Some(name(1)), add(1)),
        waiting(21, Some(name(2)), add(1)),
        waiting(22, None, add(1)),
        waiting(23, None, RegisterTask::Read),
    ];
    let (outcomes, next) = compute(Some(&state("0")), None, &requests).expect("known");
    let values = outcomes.iter().map(|outcome| outcome.value.clone().expect("a number").value);
    assert_eq!(values.collect::<Vec<_>>(), ["1", "2", "3", "3"].map(bytes));
    let versions: Vec<_> = outcomes.iter().map(|outcome| outcome.version).collect();
    // The ballot is the last dot. The first two dots name no state, so their contexts fit none.
    assert_eq!(versions, [dot(20, 2), dot(21, 2), dot(23, 2), dot(23, 2)].map(Some));
    assert_eq!(next.set.ballot(), Some(dot(23, 2)));
    for done in [name(1), name(2), ChangeName::of_dot(dot(22, 2))] {
        assert_eq!(next.set.fate(done, HybridTime(15)), ChangeFate::Done(HybridTime(23)));
    }
}

#[test]
fn the_same_change_is_made_once_even_if_it_waits_twice() {
    let requests = [waiting(20, Some(name(1)), add(1)), waiting(21, Some(name(1)), add(1))];
    let (outcomes, next) = compute(Some(&state("0")), None, &requests).expect("known");
    assert_eq!(outcomes[0], outcomes[1]);
    assert_eq!(text_of(&next.set).as_deref(), Some("1"));
}

#[test]
fn a_change_that_is_part_of_the_state_is_not_made_again() {
    let made = state("0").after(version(dot(15, 9), "1"), &[name(1)]);
    let again = outcome(&made, Some(name(1)), add(1));
    assert_eq!(again.value.expect("it is still there").value, bytes("1"));
    assert_eq!((again.verdict, again.version), (Verdict::Done, Some(dot(20, 2))));

    // Others have changed the key since. The number was added, but nobody knows the sum any more.
    let since = made.after(version(dot(17, 9), "5"), &[name(2)]);
    let again = outcome(&since, Some(name(1)), add(1));
    assert_eq!((again.verdict, again.value), (Verdict::Done, None));
    let put = outcome(&since, Some(name(1)), put("1"));
    assert_eq!((put.verdict, put.made_at), (Verdict::Done, Some(HybridTime(15))));
    assert!(put.version != Some(dot(20, 2)), "its context must not fit the value of another");
}

#[test]
fn the_context_of_a_combined_change_never_fits_the_value_of_another() {
    let made = state("0").after(version(dot(15, 9), "b"), &[name(1), name(2)]);
    for repeated in [name(1), name(2)] {
        let again = outcome(&made, Some(repeated), put("a"));
        assert!(again.verdict == Verdict::Done && again.version != Some(dot(20, 2)));
    }
}

#[test]
fn a_change_is_made_only_if_the_list_goes_back_to_its_beginning() {
    for (may_be_done, unlisted) in [(true, Verdict::Forgotten), (false, Verdict::Outdated)] {
        let begun = |since: u64| {
            let mut request = waiting(20, Some(name(1)), add(1));
            request.request.tried_since = Some(HybridTime(since));
            request.request.may_be_done = may_be_done;
            compute(Some(&state("0")), None, &[request]).expect("known").0[0].verdict
        };
        // The plain write at the time 10 replaced everything before it, and perhaps a change of the same time.
        assert_eq!([10, 9, 5].map(begun), [Verdict::Done, unlisted, unlisted]);
    }
    // A write of a client that has seen no time has an id, but no beginning. It may be done twice.
    assert_eq!(outcome(&state("0"), Some(name(1)), add(1)).verdict, Verdict::Done);
}

#[test]
fn a_repeated_change_whose_condition_was_false_is_never_made() {
    let take = |latest: &SiblingSet, time: u64, may_be_done: bool| {
        let task = change(Condition::Absent, Action::Write(new_value("ann")));
        let mut request = waiting(time, Some(name(1)), task);
        request.request.tried_since = Some(HybridTime(12));
        request.request.may_be_done = may_be_done;
        let (outcomes, next) = compute(Some(latest), None, &[request]).expect("known");
        (outcomes[0].verdict, next.set)
    };
    let (verdict, refused) = take(&state("ben"), 20, true);
    assert_eq!(verdict, Verdict::ConditionFalse);
    let deleted = Version::new(dot(25, 1), Content::Tombstone, None);
    let free = refused.after(deleted.clone(), &[name(2)]);
    // Another node still had the first attempt. The client knows that the condition was false.
    assert_eq!(take(&free, 30, false).0, Verdict::Forgotten);
    assert_eq!(take(&SiblingSet::blind(deleted, &[]), 30, false).0, Verdict::Outdated);
}

#[test]
fn an_out_of_line_value_is_needed_unless_it_is_replaced() {
    let long = "x".repeat(100_000);
    let latest = state(&long);
    let run = |value: Option<&str>, task| {
        compute(Some(&latest), value.map(bytes), &[waiting(20, None, task)])
    };
    let is_equal = |text: &str| change(Condition::Value(bytes(text)), Action::Keep);
    for task in [RegisterTask::Read, RegisterTask::Rebuild, is_equal(&long), is_equal("a")] {
        assert_eq!(run(None, task.clone()).err(), Some(ValueMissing));
        let (_, next) = run(Some(&long), task).expect("it is known");
        let value = next.value.expect("it is sent to the replicas");
        assert_eq!((value.dot, value.bytes), (dot(20, 2), bytes(&long)));
    }
    let (outcomes, next) = run(None, put("short")).expect("the old value is not needed");
    assert_eq!((outcomes[0].verdict, next.value), (Verdict::Done, None));
}

#[test]
fn plain_writes_need_no_latest_state() {
    let write = |text| RegisterTask::Write(new_value(text));
    let one = [waiting(20, None, write("a"))];
    let (_, next) = compute(None, None, &one).expect("no value is needed");
    assert_eq!(next.set, SiblingSet::blind(version(dot(20, 2), "a"), &[]));
    let two = [waiting(20, None, write("a")), waiting(21, None, write("b"))];
    let (outcomes, next) = compute(None, None, &two).expect("no value is needed");
    assert_eq!(text_of(&next.set).as_deref(), Some("b"));
    assert_eq!(outcomes[0].version, Some(dot(20, 2)));
    let first = ChangeName::of_dot(dot(20, 2));
    assert_eq!(next.set.fate(first, HybridTime(20)), ChangeFate::Done(HybridTime(21)));
}

#[test]
fn a_release_keeps_a_value_whose_expiry_attribute_has_ended_since_the_prepare() {
    let at = |ms| HybridTime::at(WallTime(ms));
    let id = dot(15, 3);
    let decision = DecisionKey { table: quoit_ring::TableId(2), id: bytes("i"), client: 0 };
    let prepare = RegisterTask::Prepare(Box::new(PrepareTask {
        queues_until: crate::time::Instant(0),
        owner: Try { id, decision, priority: id, coordinator: quoit_ring::NodeId(1) },
        patience_ms: 1,
        returns_old: [false; 2],
        step: put("b"),
    }));
    let next = |basis: Basis<'_>, task| {
        let mut computed =
            basis.compute(&[waiting(basis.ballot.time.0, None, task)]).expect("known");
        computed.next_state(&basis).expect("known").set
    };
    let before = state("a");
    let held =
        next(Basis { latest: Some(&before), expires: &|_| Some(at(50)), ..basis() }, prepare);
    for (ended_ms, text) in [(40, Some("b")), (55, None)] {
        let later = Basis {
            latest: Some(&held),
            ballot: dot(30, 2),
            judged_at: at(60),
            doubts_expiries_after: Some(WallTime(ended_ms)),
            ..basis()
        };
        let released = next(
            later,
            RegisterTask::Release { try_id: id, committed: Some(dot(20, 2)), cut: None },
        );
        assert_eq!(text_of(&released).as_deref(), text);
    }
}

#[test]
fn the_context_of_an_expired_value_is_earlier_than_the_next_write() {
    // Expiry is judged by another clock than the one that creates ballots.
    let expired = Version { expires: Some(JUDGED_AT), ..version(dot(10, 1), "a") };
    let latest = SiblingSet::blind(expired, &[]);
    let requests = [waiting(19, None, RegisterTask::Read), waiting(20, None, put("b"))];
    let (outcomes, _) = compute(Some(&latest), None, &requests).expect("known");
    let read = outcomes[0].version.expect("the deletion has a dot");
    let written = outcomes[1].version.expect("the write has a dot");
    assert!(read.time < written.time, "{outcomes:?}");
}
