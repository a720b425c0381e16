//! The legacy parameters become the same trees as expressions.

use quoit_items::legacy::{self, Junction, LegacyError};
use quoit_items::{
    ExpressionKind, KeyAttribute, KeyConditionError, KeySchema, KeyType, Path, Update, json,
};
use serde::de::DeserializeOwned;

use crate::examples::{INVALID, condition, item, parse, refusal, update};

/// Reads JSON in which `ONE`, `TWO`, `TEXT` and `SET` stand for values.
fn read<T: DeserializeOwned>(text: &str) -> T {
    let text = (text.replace("ONE", r#"{"N": "1"}"#).replace("TWO", r#"{"N": "2"}"#))
        .replace("TEXT", r#"{"S": "a"}"#)
        .replace("SET", r#"{"SS": ["a", "b"]}"#);
    json::from_slice(text.as_bytes()).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn entry(operator: &str, operands: &str) -> String {
    format!(r#"{{"ComparisonOperator": "{operator}", "AttributeValueList": [{operands}]}}"#)
}

fn for_a<T: DeserializeOwned>(entry: &str) -> T {
    read(&format!(r#"{{"a": {entry}}}"#))
}

#[test]
fn each_operator_has_an_expression() {
    let examples = [
        ("IN", "ONE, TWO", "a IN (:1, :2)"),
        ("NULL", "", "attribute_not_exists(a)"),
        ("BETWEEN", "ONE, TWO", "a BETWEEN :1 AND :2"),
        ("LT", "ONE", "a < :1"),
        ("NOT_CONTAINS", "ONE", "attribute_exists(a) AND NOT contains(a, :1)"),
        ("EQ", "SET", "a = :ss"),
        ("GT", "ONE", "a > :1"),
        ("NOT_NULL", "", "attribute_exists(a)"),
        ("NE", r#"{"BOOL": true}"#, "a <> :true"),
        ("LE", "ONE", "a <= :1"),
        ("BEGINS_WITH", "TEXT", "begins_with(a, :a)"),
        ("GE", "ONE", "a >= :1"),
        ("CONTAINS", "TEXT", "contains(a, :a)"),
    ];
    assert_eq!(examples.map(|example| example.0), legacy::COMPARISON_OPERATORS);
    for (operator, operands, text) in examples {
        let entry = entry(operator, operands);
        assert_eq!(legacy::filter(for_a(&entry), Junction::And), Ok(Some(condition(text))));
        assert_eq!(legacy::expected(for_a(&entry), Junction::And), Ok(Some(condition(text))));
    }
}

#[test]
fn expected_has_short_forms_and_a_junction() {
    let entries = r#"{"a": {"Exists": false}, "b": {"Value": ONE}, "c": {"Value": ONE, "ComparisonOperator": "GT"},
        "d": {"ComparisonOperator": "NOT_NULL"}}"#;
    let text = "attribute_not_exists(a) AND b = :1 AND c > :1 AND attribute_exists(d)";
    for name in ["AND", "OR"] {
        let converted = legacy::expected(read(entries), Junction::from_name(name).unwrap());
        assert_eq!(converted, Ok(Some(condition(&text.replace("AND", name)))));
    }
    assert_eq!(legacy::expected(read("{}"), Junction::Or), Ok(None));
}

#[test]
fn contradictory_entries_of_expected_are_refused() {
    for (entry, text) in [
        (
            r#"{"Value": ONE, "AttributeValueList": []}"#,
            "Value and AttributeValueList cannot be used together",
        ),
        (
            r#"{"Exists": true, "ComparisonOperator": "EQ"}"#,
            "Exists and ComparisonOperator cannot be used together",
        ),
        (
            r#"{"ComparisonOperator": "LT"}"#,
            "Value or AttributeValueList must be used with ComparisonOperator: LT",
        ),
        (
            r#"{"AttributeValueList": [ONE]}"#,
            "AttributeValueList can only be used with a ComparisonOperator",
        ),
        ("{}", "Value must be provided when Exists is null"),
        (r#"{"Exists": true}"#, "Value must be provided when Exists is true"),
        (r#"{"Exists": false, "Value": ONE}"#, "Value cannot be used when Exists is false"),
        (r#"{"ComparisonOperator": "eq"}"#, "Unknown or missing ComparisonOperator"),
    ] {
        let found = refusal(legacy::expected(for_a(entry), Junction::And));
        assert_eq!(found, format!("{INVALID}{text} for Attribute: a"));
    }
}

#[test]
fn operands_must_fit_their_operator() {
    for (operator, operands, text) in [
        ("NULL", r#"{"BS": []}"#, "Binary sets should not be empty"),
        ("NULL", "ONE", "Invalid number of argument(s) for the NULL ComparisonOperator"),
        ("IN", "", "Invalid number of argument(s) for the IN ComparisonOperator"),
        ("BETWEEN", "ONE", "Invalid number of argument(s) for the BETWEEN ComparisonOperator"),
        ("IN", "ONE, TEXT", "AttributeValues inside AttributeValueList must be of same type"),
        ("GT", "SET", "ComparisonOperator GT is not valid for SS AttributeValue type"),
        (
            "BEGINS_WITH",
            "ONE",
            "ComparisonOperator BEGINS_WITH is not valid for N AttributeValue type",
        ),
    ] {
        let found = refusal(legacy::filter(for_a(&entry(operator, operands)), Junction::And));
        assert_eq!(found, format!("{INVALID}{text}"));
    }
    let reversed = for_a(&entry("BETWEEN", "TWO, ONE"));
    assert_eq!(legacy::filter(reversed, Junction::And), Err(LegacyError::BoundOrder));
}

#[test]
fn key_conditions_allow_only_operators_that_select_a_range() {
    let both = format!(r#"{{"a": {}, "b": {}}}"#, entry("EQ", "TEXT"), entry("LE", "ONE"));
    let parsed = parse(ExpressionKind::KeyCondition, "a = :a AND b <= :1");
    assert_eq!(legacy::key_conditions(read(&both)).ok(), parsed.key_condition);
    assert_eq!(legacy::key_conditions(read("{}")), Err(KeyConditionError::Count.into()));
    let partition = KeyAttribute { name: "a".into(), key_type: KeyType::Number };
    let schema = KeySchema { partition, sort: None };
    for operator in ["NE", "IN", "CONTAINS", "NOT_CONTAINS"] {
        let found = legacy::key_conditions(for_a(&entry(operator, "ONE"))).unwrap();
        assert_eq!(found.range(&schema), Err(KeyConditionError::NotIndexable));
    }
}

#[test]
fn attribute_updates_become_actions() {
    let entries = r#"{"a": {"Value": ONE}, "b": {"Action": "ADD", "Value": ONE}, "c": {"Action": "DELETE"},
        "d": {"Action": "DELETE", "Value": SET}}"#;
    let converted = legacy::attribute_updates(read(entries)).unwrap();
    assert_eq!(converted.actions(), update("SET a = :1 ADD b :1 REMOVE c DELETE d :ss").actions());
    for (entry, text) in [
        (
            r#"{"Action": "ADD"}"#,
            "Only DELETE action is allowed when no attribute value is specified",
        ),
        (r#"{"Action": "ADD", "Value": TEXT}"#, "ADD action is not supported for the type S"),
        (
            r#"{"Action": "DELETE", "Value": ONE}"#,
            "DELETE action with value is not supported for the type N",
        ),
        (r#"{"Action": "MOVE"}"#, "Unknown or missing Action for Attribute: a"),
    ] {
        assert_eq!(refusal(legacy::attribute_updates(for_a(entry))), format!("{INVALID}{text}"));
    }
}

#[test]
fn attribute_updates_append_lists_and_keep_their_own_error_in_a_message() {
    let sent =
        legacy::attribute_updates(for_a(r#"{"Action": "ADD", "Value": {"L": [TWO]}}"#)).unwrap();
    let received = Update::decode(&sent.encode().unwrap()).unwrap();
    let apply = |old| received.apply(&item("{}"), Some(&item(old)));
    assert_eq!(apply(r#"{"a": [2]}"#), Ok(item(r#"{"a": [2, 2]}"#)));
    assert_eq!(refusal(apply(r#"{"a": 2}"#)), "Type mismatch for attribute to update");
}

#[test]
fn attributes_to_get_are_names_and_not_paths() {
    let projection = legacy::attributes_to_get(&["a.b".into(), "a".into()]).unwrap();
    assert_eq!(projection.paths(), [Path::new("a"), Path::new("a.b")]);
    let repeated = legacy::attributes_to_get(&["a".into(), "a".into()]);
    assert_eq!(refusal(repeated), format!("{INVALID}Duplicate value in attribute name: a"));
}
