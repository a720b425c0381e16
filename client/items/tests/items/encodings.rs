//! The stored form of items, and trees in messages. The example bytes must never change.

use proptest::prelude::*;
use quoit_items::{Condition, DecodeError, Item, Update, decoding};

use crate::examples::{condition, item, update};
use crate::generators::{self, seeded};

const ALL_TYPES: &str = r#"{"a": "é", "b": -1, "c": {"B": "AP8="}, "d": true, "e": null, "f": [0, []], "g": {"k": ""},
    "h": {"SS": ["y", "x"]}, "i": {"NS": ["10", "9"]}, "j": {"BS": ["AQ==", ""]}}"#;
const ALL_CONDITIONS: &str = "NOT (a.b[300] <= :1 OR size(c) BETWEEN d AND :1) AND e IN (:a) AND attribute_exists(f) \
    AND attribute_not_exists(g) AND attribute_type(h, :SS) AND begins_with(i, :a) AND contains(j, :a)";
const ALL_ACTIONS: &str = "SET a = if_not_exists(b, :0) + c, d = e - :0, f = list_append(g, h) \
    REMOVE i[0] ADD j :0 DELETE k :bs";

#[test]
fn an_item_with_all_types_has_these_bytes() {
    let bytes = [
        &[1, 10][..],
        &[1, b'a', 1, 2, 0xc3, 0xa9],
        &[1, b'b', 2, 4, 1, 125, 89, 255],
        &[1, b'c', 3, 2, 0, 255],
        &[1, b'd', 4, 1],
        &[1, b'e', 5],
        &[1, b'f', 6, 2, 2, 1, 2, 6, 0],
        &[1, b'g', 7, 1, 1, b'k', 1, 0],
        &[1, b'h', 8, 2, 1, b'x', 1, b'y'],
        &[1, b'i', 9, 2, 3, 3, 130, 90, 3, 3, 131, 10],
        &[1, b'j', 10, 2, 0, 1, 1],
    ]
    .concat();
    assert_eq!(item(ALL_TYPES).encode(), Ok(bytes.clone()));
    assert_eq!(Item::decode(&bytes), Ok(item(ALL_TYPES)));
}

#[test]
fn sizes_follow_the_formula_of_dynamodb() {
    let sizes: Vec<_> = item(ALL_TYPES).iter().map(|(_, value)| value.size_bytes()).collect();
    assert_eq!(sizes, [2, 3, 2, 1, 1, 3 + 2 + 1 + 3, 3 + 1 + 1, 2, 4, 1]);
    assert_eq!(item(ALL_TYPES).size_bytes(), 10 + sizes.iter().sum::<usize>());
}

#[test]
fn a_condition_with_all_nodes_has_these_bytes() {
    let bytes = [
        &[1, 25, 7, 24, 26, 2][..],
        &[16, 3, 3, 1, 1, b'a', 1, 1, b'b', 2, 0xac, 2, 4, 4, 2, 3, 3, 130, 10],
        &[17, 5, 1, 1, 1, b'c', 3, 1, 1, 1, b'd', 4, 2, 3, 3, 130, 10],
        &[18, 3, 1, 1, 1, b'e', 1, 4, 1, 1, b'a'],
        &[19, 1, 1, 1, b'f'],
        &[20, 1, 1, 1, b'g'],
        &[21, 3, 1, 1, 1, b'h', 8],
        &[22, 3, 1, 1, 1, b'i', 4, 1, 1, b'a'],
        &[23, 3, 1, 1, 1, b'j', 4, 1, 1, b'a'],
    ]
    .concat();
    assert_eq!(condition(ALL_CONDITIONS).encode(), Ok(bytes.clone()));
    assert_eq!(Condition::decode(&bytes), Ok(condition(ALL_CONDITIONS)));
    for (number, symbol) in (1..).zip(["=", "<>", "<", "<=", ">", ">="]) {
        assert_eq!(condition(&format!("a {symbol} b")).encode().unwrap()[7], number);
    }
}

#[test]
fn an_update_with_all_nodes_has_these_bytes() {
    let bytes = [
        &[1, 0, 6][..],
        &[32, 1, 1, 1, b'a', 8, 6, 1, 1, 1, b'b', 4, 2, 1, 2, 3, 1, 1, 1, b'c'],
        &[32, 1, 1, 1, b'd', 9, 3, 1, 1, 1, b'e', 4, 2, 1, 2],
        &[32, 1, 1, 1, b'f', 7, 3, 1, 1, 1, b'g', 3, 1, 1, 1, b'h'],
        &[33, 2, 1, 1, b'i', 2, 0],
        &[34, 1, 1, 1, b'j', 2, 1, 2],
        &[35, 1, 1, 1, b'k', 10, 1, 1, 0],
    ]
    .concat();
    assert_eq!(update(ALL_ACTIONS).encode(), Ok(bytes.clone()));
    assert_eq!(Update::decode(&bytes), Ok(update(ALL_ACTIONS)));
}

#[test]
fn items_that_the_encoder_would_not_write_are_refused() {
    assert_eq!(Item::decode(b"{}"), Err(DecodeError::UnknownFormat(b'{')));
    assert_eq!(Item::decode(&[1, 0xff, 0xff, 0xff, 0xff, 0x0f]), Err(DecodeError::Truncated));
    for (what, bytes) in [
        ("bytes after the end", &[1, 0, 0][..]),
        ("a padded count", &[1, 0x80, 0]),
        ("a count above 32 bits", &[1, 0xff, 0xff, 0xff, 0xff, 0x10]),
        ("names out of order", &[1, 2, 1, b'b', 5, 1, b'a', 5]),
        ("a repeated name", &[1, 2, 1, b'a', 5, 1, b'a', 5]),
        ("an empty name", &[1, 1, 0, 5]),
        ("an unknown type", &[1, 1, 1, b'a', 11]),
        ("no UTF-8", &[1, 1, 1, b'a', 1, 1, 0xff]),
        ("a third truth value", &[1, 1, 1, b'a', 4, 2]),
        ("an empty set", &[1, 1, 1, b'a', 8, 0]),
        ("a repeated element", &[1, 1, 1, b'a', 10, 2, 0, 0]),
    ] {
        assert_eq!(Item::decode(bytes), Err(DecodeError::Malformed), "{what}");
    }
}

#[test]
fn trees_that_the_encoder_would_not_write_are_refused() {
    for (what, bytes) in [
        ("an empty path", &[1, 19, 0][..]),
        ("a path that begins with an index", &[1, 19, 1, 2, 0]),
        ("an operand as a condition", &[1, 4, 5]),
    ] {
        assert_eq!(Condition::decode(bytes), Err(DecodeError::Malformed), "{what}");
    }
    let overlapping = [1, 0, 2, 33, 1, 1, 1, b'a', 33, 1, 1, 1, b'a'];
    assert_eq!(Update::decode(&overlapping), Err(DecodeError::Malformed));
}

#[test]
fn truncated_trees_are_refused() {
    let bytes = condition(ALL_CONDITIONS).encode().unwrap();
    assert!(
        (0..bytes.len()).all(|end| Condition::decode(&bytes[..end]) == Err(DecodeError::Truncated))
    );
    let bytes = update(ALL_ACTIONS).encode().unwrap();
    assert!(
        (0..bytes.len()).all(|end| Update::decode(&bytes[..end]) == Err(DecodeError::Truncated))
    );
}

#[test]
fn a_changed_byte_is_refused_or_gives_other_valid_contents() {
    for (bytes, check) in [
        (item(ALL_TYPES).encode().unwrap(), decoding::stored as decoding::Target),
        (condition(ALL_CONDITIONS).encode().unwrap(), decoding::trees),
        (update(ALL_ACTIONS).encode().unwrap(), decoding::trees),
    ] {
        for position in 0..bytes.len() {
            for byte in (0..40).chain([0x7f, 0x80, 0xff]) {
                check(&[&bytes[..position], &[byte], &bytes[position + 1..]].concat());
            }
        }
    }
}

proptest! {
    #![proptest_config(seeded(500))]

    #[test]
    fn decoding_reverses_encoding_and_refuses_every_prefix(item in generators::item()) {
        let bytes = item.encode().unwrap();
        prop_assert_eq!(Item::decode(&bytes), Ok(item));
        for end in 0..bytes.len() {
            prop_assert_eq!(Item::decode(&bytes[..end]), Err(DecodeError::Truncated));
        }
    }

    #[test]
    fn the_order_of_insertion_does_not_change_the_bytes(item in generators::item()) {
        let mut reversed = Item::new();
        for (name, value) in item.clone().into_iter().rev() {
            reversed.insert(name.clone(), false);
            prop_assert_eq!(reversed.insert(name, value), Some(false.into()));
        }
        prop_assert_eq!(reversed.encode(), item.encode());
    }
}
