//! What updates do to an item.

use proptest::prelude::*;
use quoit_items::{
    Action, AttributeValue, Item, KeyError, NumberError, Step, Term, Update, UpdateError,
};

use crate::examples::{item, update};
use crate::generators::{self, seeded};

fn apply(text: &str, old: &str) -> Result<Item, UpdateError> {
    update(text).apply(&item(r#"{"id": 0}"#), Some(&item(old)))
}

#[track_caller]
fn check(examples: &[(&str, &str, &str)]) {
    for (old, text, new) in examples {
        assert_eq!(apply(text, old), Ok(item(new)), "{text}");
    }
}

#[test]
fn set_computes_its_terms_from_the_old_item() {
    check(&[
        (r#"{"a": 1, "b": 2}"#, "SET a = b, b = a", r#"{"a": 2, "b": 1}"#),
        (r#"{"b": 1}"#, "set a = b + :2, c = ((b) - (:3)) remove b", r#"{"a": 3, "c": -2}"#),
        (
            r#"{"a": 5}"#,
            "SET a = if_not_exists(a, gone), b = if_not_exists(b, :0) + :1",
            r#"{"a": 5, "b": 1}"#,
        ),
        (r#"{"l": [1]}"#, "SET l = list_append(:list, l)", r#"{"l": [7, 1]}"#),
        ("{}", "SET l = list_append(if_not_exists(l, :list), :list)", r#"{"l": [7, 7]}"#),
        (
            r#"{"m": {"a": 1, "l": [{}]}}"#,
            "SET m.l[0].x = m.a, m.z = :null",
            r#"{"m": {"a": 1, "l": [{"x": 1}], "z": null}}"#,
        ),
    ]);
}

#[test]
fn indexes_refer_to_the_old_list() {
    let old = r#"{"l": ["p", "q", "r"]}"#;
    check(&[
        (old, "REMOVE l[0], l[1]", r#"{"l": ["r"]}"#),
        (old, "REMOVE l[0] SET l[2] = l[0]", r#"{"l": ["q", "p"]}"#),
        (
            old,
            "SET l[4294967295] = :3, l[3] = :1 ADD l[10] :2",
            r#"{"l": ["p", "q", "r", 1, 2, 3]}"#,
        ),
        (old, "SET l[7] = :1 REMOVE l[3], l[2]", r#"{"l": ["p", "q", 1]}"#),
    ]);
}

#[test]
fn add_and_delete_change_numbers_and_sets() {
    check(&[
        (
            r#"{"a": 0.5}"#,
            "ADD a :1, b :2, c :ss",
            r#"{"a": 1.5, "b": 2, "c": {"SS": ["a", "b"]}}"#,
        ),
        (
            r#"{"m": {"a": {"NS": ["2", "3"]}}}"#,
            "ADD m.a :ns",
            r#"{"m": {"a": {"NS": ["1", "2", "3"]}}}"#,
        ),
        (r#"{"a": {"BS": ["/w=="]}}"#, "ADD a :bs", r#"{"a": {"BS": ["AA==", "/w=="]}}"#),
        (r#"{"a": {"SS": ["b", "c"]}}"#, "DELETE a :ss, gone :ss", r#"{"a": {"SS": ["c"]}}"#),
        (
            r#"{"a": {"NS": ["2"]}, "l": [{"BS": ["AA=="]}, 1]}"#,
            "DELETE a :ns, l[0] :bs",
            r#"{"l": [1]}"#,
        ),
        (r#"{"m": {}}"#, "REMOVE gone, m.gone", r#"{"m": {}}"#),
    ]);
}

#[test]
fn an_update_of_an_absent_item_begins_with_the_key() {
    let key = item(r#"{"id": 5}"#);
    assert_eq!(Update::default().apply(&key, None), Ok(key.clone()));
    assert_eq!(update("SET a = id REMOVE m.x").apply(&key, None), Ok(item(r#"{"id": 5, "a": 5}"#)));
    assert_eq!(update("SET m.x = id").apply(&key, None), Err(UpdateError::InvalidPath));
}

#[test]
fn an_update_that_does_not_fit_the_item_is_refused() {
    use UpdateError::*;
    let old = r#"{"n": 1, "s": "x", "l": [], "m": {}, "ss": {"SS": ["x"]}}"#;
    for (text, error) in [
        ("SET a = gone", MissingOperand),
        ("SET a = l[0] + :1", MissingOperand),
        ("SET gone.x = :1, a = gone", MissingOperand),
        ("SET a = s + :1", WrongType),
        ("SET a = list_append(l, ss)", WrongType),
        ("ADD s :1", WrongType),
        ("ADD ss :ns", WrongType),
        ("DELETE l :ss", WrongType),
        ("SET gone.x = :1", InvalidPath),
        ("SET l.x = :1", InvalidPath),
        ("SET l[0].x = :1", InvalidPath),
        ("ADD m[0] :1", InvalidPath),
        ("REMOVE gone.x", InvalidPath),
        ("SET a = :huge + :huge", Number(NumberError::Overflow)),
        ("ADD n :tiny", Number(NumberError::Overflow)),
        ("REMOVE id", Key(KeyError::Updated("id".into()))),
    ] {
        assert_eq!(apply(text, old), Err(error), "{text}");
    }
}

#[test]
fn the_updated_parts_are_the_values_at_the_paths_of_the_actions() {
    let old = r#"{"a": 1, "b": 2, "m": {"x": 1, "y": 2}, "l": [5, 6]}"#;
    let text = "SET m.x = :0, l[1] = :0, c = :0 REMOVE a";
    assert_eq!(
        update(text).updated_parts(&item(old)),
        item(r#"{"a": 1, "m": {"x": 1}, "l": [6]}"#)
    );
    let new = apply(text, old).unwrap();
    assert_eq!(update(text).updated_parts(&new), item(r#"{"c": 0, "m": {"x": 0}, "l": [0]}"#));
}

/// Changes the item in place, one path at a time.
fn apply_one(value: &mut AttributeValue, steps: &[Step], new: Option<u32>) -> Option<()> {
    use AttributeValue::{List, Map};
    match (value, steps, new) {
        (Map(map), [Step::Name(name)], Some(new)) => drop(map.insert(name, new)),
        (Map(map), [Step::Name(name)], None) => drop(map.remove(name)),
        (Map(map), [Step::Name(name), rest @ ..], _) => {
            let mut member = map.remove(name)?;
            apply_one(&mut member, rest, new)?;
            map.insert(name, member);
        }
        (List(list), &[Step::Index(index)], _) => {
            let position = list.len().min(index as usize);
            list.splice(position..list.len().min(position + 1), new.map(Into::into));
        }
        (List(list), [Step::Index(index), rest @ ..], _) => {
            apply_one(list.get_mut(*index as usize)?, rest, new)?;
        }
        _ => return None,
    }
    Some(())
}

proptest! {
    #![proptest_config(seeded(2000))]

    #[test]
    fn one_action_equals_a_change_in_place(
        old in generators::item(),
        path in generators::path(),
        new in any::<Option<u32>>(),
    ) {
        let mut expected = old.clone().into();
        let is_valid = apply_one(&mut expected, path.steps(), new).is_some();
        let action = match new {
            Some(new) => Action::Set(path, Term::Value(new.into())),
            None => Action::Remove(path),
        };
        let result = Update::new(vec![action]).unwrap().apply(&Item::new(), Some(&old));
        prop_assert_eq!(result.map(Into::into), is_valid.then_some(expected).ok_or(UpdateError::InvalidPath));
    }
}
