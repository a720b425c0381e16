//! The library's transactions.

use std::time::Duration;

use quoit_client::KeyCondition::{Absent, Present};
use quoit_client::blocking::{Client, Table};
use quoit_client::items::{ExpressionParameters, Item};
use quoit_client::transaction::{Action, Obstacle, Reason, TransactionError, UnfitTransaction};
use quoit_client::{Change, Edit, Kind, Profile, Value};

use super::lost_id;

fn table(client: &Client, name: &str) -> Table {
    client.table(name).expect("it was created")
}

fn text(value: Option<&Value>) -> Option<String> {
    value.map(|value| String::from_utf8_lossy(&value.bytes).into_owned())
}

fn held(table: &Table, key: &str) -> Option<String> {
    text(table.get(key).expect("all are up").single())
}

#[track_caller]
fn reasons<T: std::fmt::Debug>(outcome: Result<T, TransactionError>) -> Vec<Reason> {
    match outcome {
        Err(TransactionError::Refused(reasons)) => reasons,
        other => panic!("{other:?}"),
    }
}

pub(super) fn all_actions_take_effect_together_or_a_refusal_has_a_reason_for_each(client: &Client) {
    let (accounts, users) = (table(client, "accounts"), table(client, "users"));
    let expiring = users.with_profile(&Profile::new().ttl(Duration::from_secs(3_600)));
    users.replace("former", "gone").unwrap();
    let opening = client
        .transaction()
        .put_if(&expiring, "ann", "Ann", Absent)
        .add(&accounts, "ann", 100)
        .action(&users, "former", Action::delete().returning_old())
        .check(&users, "closed", Absent)
        .get(&accounts, "nobody");
    let results = opening.run().unwrap().results.unwrap();
    let found: Vec<_> = results.iter().map(|it| (text(it.value.as_ref()), it.sum)).collect();
    assert_eq!(found[1..3], [(None, Some(100)), (Some("gone".to_owned()), None)]);
    assert!(users.get("ann").unwrap().single().unwrap().expires.is_some());
    assert_eq!((held(&accounts, "ann").as_deref(), held(&users, "former")), (Some("100"), None));
    // The context of a result is that of the new state.
    accounts.put_if_context("ann", "90", &results[1].context).unwrap();

    let refused = client
        .transaction()
        .put(&accounts, "ben", "1")
        .action(&accounts, "ann", Action::add(1).only_if(&results[1].context).returning_old())
        .add(&users, "ann", 1)
        .run();
    let text_of_error = refused.clone().unwrap_err().to_string();
    assert!(
        text_of_error.contains("action 2 (accounts \"ann\"): the condition is false; action 3"),
        "{text_of_error}"
    );
    let [fine, false_, unfit] = &reasons(refused)[..] else { panic!("not three reasons") };
    assert_eq!((&fine.obstacle, &false_.obstacle), (&None, &Some(Obstacle::ConditionFalse)));
    assert!(matches!(unfit.obstacle, Some(Obstacle::Unfit(_))), "{unfit:?}");
    assert_eq!(
        (text(false_.value.as_ref()).as_deref(), held(&accounts, "ben")),
        (Some("90"), None)
    );
    client.transaction().delete_if(&accounts, "ann", &false_.context).run().unwrap();
    let metrics = client.wait(client.inner().metrics()).unwrap();
    assert_eq!(metrics.of_kind(Kind::Transaction).took_us.len(), 3);
}

pub(super) fn bad_input_is_refused_before_anything_is_written(client: &Client, clerk: &Client) {
    let (accounts, users) = (table(client, "accounts"), table(client, "users"));
    let first = || client.transaction().put(&accounts, "untouched", "1");
    let with_more =
        |count| (0..count).fold(first(), |it, key: u32| it.put(&users, format!("many {key}"), "1"));
    for (transaction, unfit) in [
        (client.transaction(), UnfitTransaction::Empty),
        (with_more(100), UnfitTransaction::TooManyKeys(101)),
        (first().delete(&users, "a").get(&accounts, "untouched"), UnfitTransaction::SameKey(1, 3)),
        (first().put(&users, "", vec![0; 5 << 20]), UnfitTransaction::TooLarge((5 << 20) + 10)),
        (first().idempotency_id("i".repeat(65)), UnfitTransaction::Id(65)),
    ] {
        assert_eq!(transaction.run(), Err(TransactionError::Unfit(unfit)));
    }
    let outcome = first().put(&table(client, "plain"), "a", "1").run();
    assert!(
        matches!(outcome, Err(TransactionError::NotRegister { ref table, .. }) if table == "plain"),
        "{outcome:?}"
    );
    let outcome = first().edit(&users, "a", &Edit::delete()).run();
    assert!(outcome.unwrap_err().to_string().contains("action 2: the table users has no schema"));
    let outcome = clerk.table("users").map(drop);
    let Err(quoit_client::TableError::Record(quoit_client::ReadError::Forbidden { message })) =
        outcome
    else {
        panic!("{outcome:?}")
    };
    assert!(message.contains("clerk may not read table users"), "{message}");
    assert_eq!((held(&accounts, "untouched"), held(&users, "many 0")), (None, None));

    // The limits themselves are allowed.
    with_more(99).run().unwrap();
    let half = vec![7; (2 << 20) - 1];
    client
        .transaction()
        .put(&users, "x", half.clone())
        .put(&users, "y", half.clone())
        .run()
        .unwrap();
    let halves = client.read_together([(&users, "x"), (&users, "y")]).unwrap();
    assert!(halves.iter().all(|it| it.value.as_ref().is_some_and(|value| value.bytes == half)));
}

pub(super) fn an_id_counts_once_for_the_clients_of_one_name(
    one: &Client,
    same: &Client,
    other: &Client,
) {
    let accounts = table(one, "accounts");
    let pay = |client: &Client, amount| {
        let accounts = table(client, "accounts");
        let payment = client.transaction().check(&accounts, "open", Present);
        payment.add(&accounts, "paid", amount).idempotency_id("order 7").run()
    };
    reasons(pay(one, 5));
    accounts.replace("open", "yes").unwrap();
    let outcomes = std::thread::scope(|scope| {
        let payers = [one, same].map(|client| scope.spawn(|| pay(client, 5)));
        payers.map(|payer| payer.join().unwrap())
    });
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    assert_eq!(pay(same, 5).unwrap().results, None);
    assert_eq!(pay(same, 6), Err(TransactionError::Mismatch));
    assert_eq!(held(&accounts, "paid").as_deref(), Some("5"));
    assert_eq!(pay(other, 6).unwrap().results.unwrap()[1].sum, Some(11));

    // The id in the error of a named transaction begins with zeros. To repeat a transaction under another name would make it twice.
    let (payment, home) =
        (|| one.transaction().add(&accounts, "paid", 1), accounts.inner().definition().id);
    for repetition in [
        payment().idempotency_id("order 8").repeating(lost_id(2, home)),
        payment().repeating(lost_id(0, home)),
    ] {
        let error = repetition.run().unwrap_err().to_string();
        assert!(error.contains("with another idempotency id"), "{error}");
    }
    assert_eq!(held(&accounts, "paid").as_deref(), Some("11"));
}

pub(super) fn items_are_edited_and_checked(client: &Client) {
    let stock = table(client, "stock");
    let item = |id: u8| {
        Item::from_json(format!(r#"{{"id": {{"N": "{id}"}}, "kept": {{"N": "1"}}}}"#).as_bytes())
            .unwrap()
    };
    let key = |id| stock.inner().key_of(&item(id)).unwrap();
    let parse = |update| {
        let values = Some([(":one", 1.into())].into_iter().collect());
        let texts = ExpressionParameters {
            update: Some(update),
            condition: Some("kept >= :one"),
            values,
            ..Default::default()
        };
        let parsed = texts.parse().unwrap();
        (Edit::update(&parsed.update.unwrap()), parsed.condition.unwrap())
    };
    let ((sale, is_kept), (wrong, _)) =
        (parse("SET kept = kept - :one"), parse("SET kept = absent - :one"));
    let filling = [1, 2, 3]
        .into_iter()
        .fold(client.transaction(), |it, id| it.edit(&stock, key(id), &Edit::put(&item(id))));
    filling.run().unwrap();
    let sale = sale.only_if(&is_kept).returning_old().returning_old_if_false();
    let selling = client.transaction().edit(&stock, key(1), &sale).edit(
        &stock,
        key(2),
        &Edit::check(&is_kept),
    );
    let results = selling.run().unwrap().results.unwrap();
    assert!(results[0].item() == Some(item(1)) && results[0].size_bytes > 0, "{results:?}");
    let refusal = reasons(selling.edit(&stock, key(3), &wrong).run());
    assert_eq!(refusal[0].item().unwrap().get("kept"), Some(&0.into()));
    assert!(
        refusal[1].obstacle.is_none() && matches!(refusal[2].obstacle, Some(Obstacle::Unfit(_))),
        "{refusal:?}"
    );
}

pub(super) fn concurrent_transfers_keep_the_total_that_readers_see(client: &Client) {
    let accounts = table(client, "accounts");
    let keys = ["bank 0", "bank 1", "bank 2"].map(|key| (&accounts, key));
    let balance =
        |value: &Option<Value>| text(value.as_ref()).map_or(0, |it| it.parse::<i64>().unwrap());
    let balances = || {
        client.read_together(keys).unwrap().iter().map(|it| balance(&it.value)).collect::<Vec<_>>()
    };
    std::thread::scope(|scope| {
        for (from, amount) in [(0, 1), (1, 10), (2, 100)] {
            scope.spawn(move || {
                for _ in 0..4 {
                    let transfer = |values: &[Option<Value>]| {
                        [balance(&values[0]) - amount, balance(&values[1]) + amount]
                            .map(|it| Change::from(it.to_string()))
                    };
                    client.update_together([keys[from], keys[(from + 1) % 3]], transfer).unwrap();
                    assert_eq!(balances().iter().sum::<i64>(), 0);
                }
            });
        }
    });
    assert_eq!(balances(), [396, -36, -360]);

    // A key that the update only reads changes after the read.
    let mut interference = Some("7");
    let updated = client.update_together([keys[0], keys[1]], |values| {
        if let Some(value) = interference.take() {
            // The closure runs inside the client's runtime, where a blocking call would panic.
            std::thread::scope(|scope| {
                drop(scope.spawn(|| accounts.replace("bank 0", value).unwrap()))
            });
        }
        [Change::Keep, balance(&values[0]).to_string().into()]
    });
    assert_eq!((updated.unwrap().rounds, balances()), (2, vec![7, 7, -360]));
    let outcome = client.update_together(keys, |_| [Change::Delete]);
    assert!(matches!(outcome, Err(TransactionError::Invalid { .. })), "{outcome:?}");
}
