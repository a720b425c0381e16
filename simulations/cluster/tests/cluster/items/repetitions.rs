//! Edits that are sent more than once.

use super::*;

pub(super) fn with_sum(n: u32) -> Item {
    item(&format!(r#""n": {{"N": "{n}"}}"#))
}

#[test]
fn a_repeated_edit_is_made_once_and_its_items_are_never_guessed() {
    let mut client = Client::new(1, 3);
    let [plain, new, old] = [(false, false), (false, true), (true, false)]
        .map(|(old, new)| client.begin(returning(add_one(), old, new)));
    let done = |client: &mut Client, edit: &EditKey| {
        let edited = client.ask(edit).expect("all are up");
        assert_eq!(edited.verdict, EditVerdict::Done);
        edited.items.map(|items| items.new.as_ref().map(item_in))
    };
    done(&mut client, &plain);
    done(&mut client, &new);
    assert_eq!(done(&mut client, &repeated(&new)), Some(Some(with_sum(2))), "the key still has it");
    done(&mut client, &old);
    assert_eq!(done(&mut client, &repeated(&old)), None);
    assert_eq!(done(&mut client, &repeated(&new)), None);
    assert_eq!(done(&mut client, &repeated(&plain)), Some(None), "no item was asked for");
    assert_eq!(client.item(), Some(with_sum(3)));
}

#[test]
fn an_edit_that_was_refused_as_a_repetition_is_refused_again_when_it_would_fit() {
    let mut client = Client::new(1, 3);
    client.make(put(&item(r#""n": {"S": "text"}"#)));
    let conditional = client.begin(only_if(update("REMOVE n", ""), "attribute_exists(ok)"));
    let unfit = client.begin(add_one());
    assert_eq!(
        client.ask(&repeated(&conditional)).expect("up").verdict,
        EditVerdict::ConditionFalse
    );
    assert!(matches!(client.ask(&repeated(&unfit)).expect("up").verdict, EditVerdict::Unfit(_)));
    client.make(update("SET n = :one, ok = :one", r#"":one": {"N": "1"}"#));
    let held = client.item();
    // The first attempts arrive late.
    assert_eq!(client.ask(&conditional).expect("up").verdict, EditVerdict::ConditionFalse);
    assert!(matches!(client.ask(&unfit).expect("up").verdict, EditVerdict::Unfit(_)));
    assert_eq!(client.item(), held);
}

#[test]
fn a_blind_put_lists_its_id() {
    let mut client = Client::new(1, 3);
    client.make(add_one());
    let first = client.begin(put(&with_sum(10)));
    client.ask(&first).expect("all are up");
    client.make(add_one());
    let again = EditKey { may_be_made_again: true, ..repeated(&first) };
    assert_eq!(client.ask(&again).expect("all are up").verdict, EditVerdict::Done);
    assert_eq!(client.item(), Some(with_sum(11)));
}

#[test]
fn a_plain_put_cuts_the_list_so_that_an_edit_is_made_again_only_on_request() {
    let mut client = Client::new(1, 3);
    let [addition, plain] = [add_one(), put(&with_sum(10))].map(|edit| client.begin(edit));
    client.ask(&addition).expect("all are up");
    client.ask(&plain).expect("all are up");
    client.make(put(&with_sum(20)));
    let again = |edit| EditKey { may_be_made_again: true, ..repeated(edit) };
    for edit in [repeated(&addition), repeated(&plain)] {
        let failure = client.ask(&edit).expect_err("the list is too short");
        assert_eq!((failure.code, failure.unknown), (FailureCode::Invalid, true));
    }
    assert_eq!(client.item(), Some(with_sum(20)));
    client.ask(&again(&plain)).expect("all are up");
    assert_eq!(client.item(), Some(with_sum(10)));
}

#[test]
fn a_late_first_attempt_of_a_plain_put_replaces_no_later_write() {
    for later in [add_one(), put(&with_sum(11))] {
        let mut client = Client::new(1, 3);
        let first = client.begin(put(&with_sum(10)));
        client.ask(&repeated(&first)).expect("all are up");
        client.make(later);
        if let Err(failure) = client.ask(&first) {
            assert_eq!((failure.code, failure.unknown), (FailureCode::Conflict, false));
        }
        assert_eq!(client.item(), Some(with_sum(11)));
    }
}
