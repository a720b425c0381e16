//! Edits that are sent once, and other writes in tables with a schema.

use quoit_protocol::change::{ChangeKey, KeyAction, KeyCondition};
use quoit_ring::tracking::{IndexDefinition, IndexField, IndexKind, TrackingChange};

use super::*;
use crate::world::Put;

#[test]
fn edits_that_share_rounds_each_see_the_item_before_them() {
    for seed in 0..5 {
        // Two of the nodes are no replicas, and forward their edits.
        let mut client = Client::new(seed, 5);
        let edits: Vec<_> =
            (0..40).map(|_| client.begin(returning(add_one(), true, true))).collect();
        let sent: Vec<_> =
            (0..).zip(&edits).map(|(n, it)| client.send(node(1 + n % 5), it)).collect();
        let mut steps = Vec::new();
        for request in sent {
            let items = client.answer(request).expect("all are up").items.expect("known");
            steps.push([items.old, items.new].map(|it| it.as_ref().map(item_in)));
        }
        let with_sum = |n: u32| (n > 0).then(|| item(&format!(r#""n": {{"N": "{n}"}}"#)));
        for n in 0..40 {
            assert!(steps.contains(&[with_sum(n), with_sum(n + 1)]), "seed {seed}: {n}");
        }
        assert_eq!(client.item(), with_sum(40));
    }
}

#[test]
fn of_many_conditional_puts_one_wins_and_the_others_get_its_item() {
    let mut client = Client::new(1, 3);
    let items: Vec<_> = (0..9).map(|n| item(&format!(r#""by": {{"N": "{n}"}}"#))).collect();
    let edit = |item| returning(only_if(put(item), "attribute_not_exists(id)"), true, false);
    let edits: Vec<_> = items.iter().map(|item| client.begin(edit(item))).collect();
    let sent: Vec<_> = (0..).zip(&edits).map(|(n, it)| client.send(node(1 + n % 3), it)).collect();
    let answers: Vec<_> =
        sent.into_iter().map(|it| client.answer(it).expect("all are up")).collect();
    let winner = client.item();
    for (answer, item) in answers.into_iter().zip(items) {
        let old = answer.items.expect("known").old.as_ref().map(item_in);
        match winner == Some(item) {
            true => assert_eq!((answer.verdict, old), (EditVerdict::Done, None)),
            false => {
                assert_eq!((answer.verdict, old), (EditVerdict::ConditionFalse, winner.clone()))
            }
        }
    }
}

#[test]
fn an_update_takes_an_item_out_of_line_and_back_although_the_coordinator_has_missed_it() {
    let mut client = Client::new(1, 3);
    let [preferred, second, _] = client.coordinators();
    let long = format!(r#"{{"S": "{}"}}"#, "x".repeat(100_000));
    client.make(add_one());
    let grow = client.begin(update("SET a = :long", &format!(r#"":long": {long}"#)));
    client.world.isolate(preferred);
    client.world.run_ms(100);
    let request = client.send(second, &grow);
    assert_eq!(client.answer(request).expect("a majority is up").verdict, EditVerdict::Done);
    client.world.recover_all();
    client.world.run_ms(20);
    let items = client.make(returning(update("REMOVE a", ""), true, false)).items.expect("known");
    assert_eq!(
        items.old.as_ref().map(item_in),
        Some(item(&format!(r#""n": {{"N": "1"}}, "a": {long}"#)))
    );
    assert!(items.size_bytes > 100_000);
    assert_eq!(client.item(), Some(item(r#""n": {"N": "1"}"#)));
}

#[test]
fn an_update_that_does_not_fit_changes_nothing() {
    let mut client = Client::new(1, 3);
    let held = item(r#""n": {"S": "text"}"#);
    client.make(put(&held));
    let garbage = Bytes::from_static(b"\x01\xff");
    let cases = [
        (add_one(), "incorrect data type"),
        (update("SET id = n", ""), "part of the key"),
        (update("SET n.x = :two", r#"":two": {"N": "2"}"#), "path"),
        (of_action(EditAction::Update(garbage.clone())), "the update cannot be read"),
        (ItemEdit { condition: Some(garbage), ..add_one() }, "the condition cannot be read"),
    ];
    for (edit, reason) in cases {
        let verdict = client.make(edit).verdict;
        assert!(
            matches!(&verdict, EditVerdict::Unfit(text) if text.contains(reason)),
            "{verdict:?}"
        );
    }
    assert_eq!(client.item(), Some(held));
}

type Attribute<'a> = (&'a str, SchemaKeyType);

fn create_index(
    client: &mut Client,
    name: &str,
    partition: Attribute<'_>,
    sort: Option<Attribute<'_>>,
) -> Result<(), Failure> {
    let field =
        |(name, key_type): Attribute<'_>| IndexField::Attribute(SchemaKey::new(name, key_type));
    let index = IndexDefinition::new(name, IndexKind::Global(field(partition)), sort.map(field));
    let tracking = vec![TrackingChange::CreateIndex(index)];
    let change = TableChange::Track { name: "t".to_owned(), tracking, since: Epoch(0) };
    change_tables(&mut client.world, node(1), change)
}

#[test]
fn an_attribute_has_one_type_in_all_keys_of_a_table() {
    use SchemaKeyType::{Number, String};
    let client = &mut Client::new(1, 3);
    create_index(client, "first", ("tag", String), Some(("id", String))).expect("the types agree");
    check_invalid(create_index(client, "second", ("tag", Number), None), "tag:S");
    check_invalid(create_index(client, "second", ("n", Number), Some(("id", Number))), "id:S");
    check_invalid(create_index(client, "second", ("n", Number), Some(("n", Number))), "different");
}

#[test]
fn only_the_index_keys_that_an_edit_changes_must_fit() {
    let mut client = Client::new(1, 3);
    let older = item(r#""tag": {"N": "1"}"#);
    client.make(put(&older));
    create_index(&mut client, "by-tag", ("tag", SchemaKeyType::String), None).expect("all are up");
    assert_eq!(client.make(add_one()).verdict, EditVerdict::Done);
    let verdict = client.make(update("SET tag = n + n", "")).verdict;
    assert!(matches!(&verdict, EditVerdict::Unfit(text) if text.contains("by-tag")), "{verdict:?}");
    let again = client.begin(put(&older));
    check_invalid(client.ask(&again), "Type mismatch for Index Key tag");
}

#[test]
fn a_table_with_a_schema_takes_only_items_under_their_own_keys() {
    let mut client = Client::new(1, 3);
    let (at, table, held) = (node(1), client.table, item(""));
    let write = |name, item: &Item| {
        let value = Some(item.encode().expect("small").into());
        Put { value, ..crate::world::put(name, "") }
    };
    client.world.put(at, table, write("k", &held)).expect("it is an item");
    check_invalid(client.world.put(at, table, crate::world::put("k", "text")), "is no item");
    check_invalid(client.world.put(at, table, write("other", &held)), "not the key");
    check_invalid(client.world.put(at, table, write("k", &Item::new())), "Missing the key id");
    let expiring = Put { ttl_ms: Some(1_000), ..write("k", &held) };
    check_invalid(client.world.put(at, table, expiring), "time-to-live attribute");

    let mut add = ChangeKey::new(table, key("k"), KeyCondition::Any, KeyAction::Add(1), None);
    add.head = client.world.head(at, table, b"k");
    let request = client.world.send(at, add);
    check_invalid(client.answer(request), "no numbers");
    let mut with_sort_key = client.begin(add_one());
    with_sort_key.key.sort = "s".into();
    check_invalid(client.ask(&with_sort_key), "the table's keys: id:S");
    assert_eq!(client.item(), Some(held));
}

#[test]
fn a_table_without_a_schema_has_no_edits() {
    let mut client = Client::new(1, 3);
    client.table = client.world.table("plain", options(ConflictPolicy::Register));
    let edit = client.begin(add_one());
    check_invalid(client.ask(&edit), "has no schema");
}
