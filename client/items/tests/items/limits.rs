//! Each limit is exact, and input far beyond it is refused without deep recursion or much memory.

use quoit_items::ExpressionKind::{self, Filter, Projection};
use quoit_items::json::{self, JsonError};
use quoit_items::legacy::{self, Junction};
use quoit_items::limits::*;
use quoit_items::{
    AttributeType, AttributeValue, Condition, DecodeError, ExpressionError, ExpressionFault,
    ExpressionParameters, Item, Operand, Path, PlaceholderError, TreeError, Update, UpdateError,
    ValueError, decoding,
};

use crate::examples::{condition, item, nested, refusal, request, update};

fn fault(kind: ExpressionKind, text: &str) -> Option<ExpressionFault> {
    match request(kind, text).parse() {
        Ok(_) => None,
        Err(ExpressionError::Invalid(_, fault)) => Some(fault),
        Err(other) => panic!("{other}"),
    }
}

fn wrap(before: &str, inner: &str, after: &str, times: usize) -> String {
    [&before.repeat(times), inner, &after.repeat(times)].concat()
}

fn with_a(value: impl Into<AttributeValue>) -> Item {
    Item::from_iter([("a", value.into())])
}

#[test]
fn the_largest_item_passes_every_way_and_one_more_byte_passes_none() {
    let fillings: [fn(usize) -> AttributeValue; 3] = [
        |size| "x".repeat(size).into(),
        |size| vec![0u8; size].into(),
        |size| vec![AttributeValue::from(""); size - 3].into(),
    ];
    for filling in fillings {
        let largest = with_a(filling(ITEM_BYTES_MAX - 1));
        let mut bytes = largest.encode().unwrap();
        assert!(Item::decode(&bytes).is_ok_and(|item| item == largest));
        assert!(Item::from_json(largest.to_json().as_bytes()).is_ok_and(|item| item == largest));

        let larger = with_a(filling(ITEM_BYTES_MAX));
        assert_eq!(larger.encode().err(), Some(ValueError::TooLarge));
        assert_eq!(
            Item::from_json(larger.to_json().as_bytes()).err(),
            Some(ValueError::TooLarge.into())
        );
        bytes.splice(2..3, [2, b'a']);
        assert_eq!(Item::decode(&bytes).err(), Some(DecodeError::TooLarge));
    }
}

#[test]
fn json_far_above_the_limit_is_refused_and_still_checked() {
    let read = |rest: &str| {
        let set = vec![r#""""#; 3 * ITEM_BYTES_MAX].join(",");
        Item::from_json(format!(r#"{{"a": {{"SS": [{set}]}}{rest}}}"#).as_bytes()).err()
    };
    assert_eq!(read(""), Some(ValueError::TooLarge.into()));
    assert_eq!(read(r#", "b": {}"#), Some(ValueError::NoType.into()));
    assert!(matches!(read(r#", "b": 1"#), Some(JsonError::Serialization(_))));
}

#[test]
fn an_error_repeats_only_the_beginning_of_a_long_text() {
    let json = format!(r#"{{"a": {{"N": "x{}"}}}}"#, "é".repeat(100_000));
    assert!(refusal(Item::from_json(json.as_bytes())).len() < 1100);
}

#[test]
fn names_have_a_limit() {
    let check = |length| Item::from_iter([("x".repeat(length), AttributeValue::Null)]).check();
    assert_eq!(check(NAME_BYTES_MAX), Ok(()));
    assert_eq!(check(NAME_BYTES_MAX + 1), Err(ValueError::NameTooLong));
    assert_eq!(check(0), Err(ValueError::EmptyName));
}

#[test]
fn values_have_at_most_32_levels() {
    let json = |levels: usize| {
        Item::from_json(wrap(r#"{"a": {"M": "#, r#"{"a": {"S": ""}}"#, "}}", levels - 1).as_bytes())
    };
    let stored = |levels: usize| {
        Item::decode(&[&[1, 1, 1, b'a'][..], &[6, 1].repeat(levels - 1), &[5]].concat())
    };
    assert!(json(32).is_ok() && stored(32).is_ok() && with_a(nested(32)).check().is_ok());
    assert_eq!(with_a(nested(33)).encode(), Err(ValueError::TooDeep));
    for levels in [33, 1000, 100_000] {
        assert_eq!(json(levels), Err(ValueError::TooDeep.into()));
        assert_eq!(stored(levels), Err(DecodeError::TooDeep));
    }
}

#[test]
fn an_update_cannot_exceed_the_limits_of_an_item() {
    let apply = |text: &str, old: &Item| update(text).apply(&Item::new(), Some(old)).err();
    let deep = with_a(nested(32));
    assert_eq!(apply("SET a[1] = a[0]", &deep), None);
    assert_eq!(apply("SET a[1] = a", &deep), Some(UpdateError::InvalidItem(ValueError::TooDeep)));

    let large = with_a("x".repeat(ITEM_BYTES_MAX - 1));
    assert_eq!(apply("SET b = a REMOVE a", &large), None);
    assert_eq!(apply("SET b = :empty", &large), Some(UpdateError::TooLarge));
    // The missing operand is never reached, because the copies end before it.
    assert_eq!(apply("SET b = a, c = a, d = a, e = gone", &large), Some(UpdateError::TooLarge));
}

#[test]
fn expressions_have_limits_of_length_operators_operands_and_steps() {
    use ExpressionFault::*;
    let padded = |length: usize| format!("a=b{}", " ".repeat(length - 3));
    let list = |count| format!("a IN ({})", vec!["b"; count].join(","));
    let sums = |count| {
        format!("SET {}", (0..count).map(|n| format!("a{n}=b+c")).collect::<Vec<_>>().join(","))
    };
    for (kind, text, expected) in [
        (Filter, padded(4096), None),
        (Filter, padded(4097), Some(ConditionTooLong(4097))),
        (Filter, "(".repeat(1 << 20), Some(ConditionTooLong(1 << 20))),
        (Projection, "a".repeat(4097), Some(TooLarge)),
        (Filter, list(100), None),
        (Filter, list(101), Some(TooManyInOperands(101))),
        (Filter, wrap("a<b OR ", "NOT a<b", "", 149), None),
        (Filter, wrap("a<b OR ", "a<b", "", 150), Some(TooManyOperators)),
        (ExpressionKind::Update, sums(300), None),
        (ExpressionKind::Update, sums(301), Some(TooManyOperators)),
        (Projection, wrap("", "a", "[0]", 31), None),
        (Projection, wrap("", "a", ".a", 32), Some(PathTooLong(33))),
    ] {
        assert_eq!(fault(kind, &text), expected);
    }
}

#[test]
fn the_deepest_expressions_need_only_half_the_stack_of_a_thread() {
    use ExpressionFault::*;
    const UPDATE: ExpressionKind = ExpressionKind::Update;
    let check = || {
        for (kind, text, expected) in [
            (Filter, wrap("NOT(", "a<b", ")", 299), None),
            (Filter, wrap("a<b OR (", "a<b", ")", 149), None),
            (UPDATE, format!("SET a={}", wrap("if_not_exists(b,", "n", ")", 240)), None),
            (Filter, "(".repeat(4000), Some(RedundantParentheses)),
            (Filter, wrap("(", "a<b", ")", 2000), Some(RedundantParentheses)),
            (UPDATE, format!("SET a={}", "(".repeat(4000)), Some(RedundantParentheses)),
            (Filter, "NOT ".repeat(1000), Some(TooManyOperators)),
            (Filter, "NOT ".repeat(4000), Some(ConditionTooLong(16_000))),
            (Filter, "f(".repeat(2000), Some(TooManyOperators)),
            (
                Filter,
                format!("a<{}", wrap("size(", "b", ")", 299)),
                Some(OperandType("size", AttributeType::Number)),
            ),
        ] {
            assert_eq!(fault(kind, &text), expected);
            // This also encodes, decodes and evaluates the tree.
            decoding::expressions(text.as_bytes());
        }
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(check).unwrap().join().unwrap();
}

#[test]
fn a_large_value_cannot_be_copied_without_limit() {
    let parse = |uses| {
        let text = format!("a IN ({})", vec![":v"; uses].join(","));
        let values = Some([(":v", "x".repeat(400_000).into())].into_iter().collect());
        ExpressionParameters { values, ..request(Filter, &text) }.parse().err()
    };
    assert_eq!(parse(5), None);
    assert_eq!(parse(6), Some(ExpressionError::Invalid(Filter, ExpressionFault::TooLarge)));
}

#[test]
fn placeholders_have_limits() {
    let parse = |key: &str, length: usize| {
        let json = format!(r#"{{"{key}": {{"S": "{}"}}}}"#, "x".repeat(length));
        let (text, values) = (format!("a = {key}"), json::from_slice(json.as_bytes()).unwrap());
        ExpressionParameters { values, ..request(Filter, &text) }.parse().err()
    };
    let values = "ExpressionAttributeValues";
    assert_eq!(parse(&wrap("", ":", "v", 254), 0), None);
    assert_eq!(
        parse(&wrap("", ":", "v", 255), 0),
        Some(PlaceholderError::KeyTooLong(values, 256).into())
    );
    assert_eq!(parse(":v", SUBSTITUTED_BYTES_MAX - 2), None);
    for length in [SUBSTITUTED_BYTES_MAX - 1, 3 * SUBSTITUTED_BYTES_MAX] {
        assert_eq!(parse(":v", length), Some(PlaceholderError::TooLarge(values).into()));
    }
}

#[test]
fn an_expression_with_a_node_for_almost_every_byte_fits_into_a_message() {
    let text = vec![format!("a IN({})", ["b"; 100].join(",")); 19].join("OR ");
    assert!(condition(&text).encode().is_ok());
}

#[test]
fn sender_and_receiver_of_a_tree_have_the_same_limits() {
    let leaf = || Condition::And(Vec::new());
    let deep = |levels| (1..levels).fold(leaf(), |inner, _| Condition::Not(Box::new(inner)));
    let wide = |nodes: usize| Condition::Or(vec![leaf(); nodes - 1]);
    let large = |size| Condition::In(Operand::Value("x".repeat(size).into()), Vec::new());
    for (largest, larger, sent, received) in [
        (
            deep(TREE_LEVELS_MAX),
            deep(TREE_LEVELS_MAX + 1),
            TreeError::TooDeep,
            DecodeError::TooDeep,
        ),
        (
            wide(CONDITION_NODES_MAX),
            wide(CONDITION_NODES_MAX + 1),
            TreeError::TooLarge,
            DecodeError::TooLarge,
        ),
    ] {
        let mut bytes = largest.encode().unwrap();
        assert_eq!(Condition::decode(&bytes), Ok(largest));
        assert_eq!(larger.encode(), Err(sent));
        // One more `NOT`.
        bytes.insert(1, 24);
        assert_eq!(Condition::decode(&bytes), Err(received));
    }
    let bytes = large(SUBSTITUTED_BYTES_MAX).encode().unwrap();
    assert!(Condition::decode(&bytes).is_ok());
    assert_eq!(large(SUBSTITUTED_BYTES_MAX + 1).encode().err(), Some(TreeError::TooLarge));
    // One more operand: `NULL`.
    let bytes = [&bytes[..bytes.len() - 1], &[1, 4, 5]].concat();
    assert_eq!(Condition::decode(&bytes).err(), Some(DecodeError::TooLarge));

    let long = (0..32).fold(Path::new("a"), Path::element);
    assert_eq!(Condition::Exists(long).encode(), Err(TreeError::PathTooLong(33)));
    let sums = [&[1, 0, 1, 32, 1, 1, 1, b'a'][..], &[8; 1 << 20]].concat();
    assert_eq!(Update::decode(&sums), Err(DecodeError::TooDeep));
}

#[test]
fn legacy_parameters_may_be_longer_than_expressions_but_must_fit_into_a_message() {
    fn entries<T: serde::de::DeserializeOwned>(count: usize) -> T {
        let entry = |n| format!(r#""a{n}": {{"Value": {{"N": "1"}}}}"#);
        let json = format!("{{{}}}", (0..count).map(entry).collect::<Vec<_>>().join(","));
        json::from_slice(json.as_bytes()).expect("entries")
    }
    let update = legacy::attribute_updates(entries(20_000)).unwrap();
    let update = Update::decode(&update.encode().unwrap()).unwrap();
    assert_eq!(update.apply(&item("{}"), None).unwrap().len(), 20_000);
    assert_eq!(legacy::attribute_updates(entries(30_000)).err(), Some(TreeError::TooLarge.into()));
    assert!(legacy::expected(entries(1000), Junction::And).is_ok());
    assert_eq!(
        legacy::expected(entries(2000), Junction::And).err(),
        Some(TreeError::TooLarge.into())
    );
}
