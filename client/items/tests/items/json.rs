//! DynamoDB JSON, and its two kinds of error.

use proptest::prelude::*;
use quoit_items::json::{self, JsonError, UncheckedItem};
use quoit_items::{AttributeValue, Item};

use crate::examples::{INVALID, refusal, string_set};
use crate::generators::{self, seeded};

fn read(value: &str) -> Result<AttributeValue, JsonError> {
    let mut item = Item::from_json(format!(r#"{{"a": {value}}}"#).as_bytes())?;
    Ok(item.remove("a").expect("the only attribute"))
}

#[test]
fn all_types_are_written_in_their_normal_form() {
    for (given, written) in [
        (r#"{"S": "\u00e9\n"}"#, r#"{"S":"é\n"}"#),
        (r#"{"N": "1.50E2"}"#, r#"{"N":"150"}"#),
        (r#"{"B": "AP8="}"#, r#"{"B":"AP8="}"#),
        (r#"{"BOOL": false}"#, r#"{"BOOL":false}"#),
        (r#"{"NULL": true}"#, r#"{"NULL":true}"#),
        (r#"{"L": [{"S": ""}, {"L": []}]}"#, r#"{"L":[{"S":""},{"L":[]}]}"#),
        (r#"{"M": {"b": {"B": ""}, "a": {"M": {}}}}"#, r#"{"M":{"a":{"M":{}},"b":{"B":""}}}"#),
        (r#"{"SS": ["b", ""]}"#, r#"{"SS":["","b"]}"#),
        (r#"{"NS": ["10", "9.0"]}"#, r#"{"NS":["9","10"]}"#),
        (r#"{"BS": ["/w==", "AA=="]}"#, r#"{"BS":["AA==","/w=="]}"#),
    ] {
        assert_eq!(serde_json::to_string(&read(given).unwrap()).unwrap(), written);
    }
}

#[test]
fn the_reader_is_as_lenient_as_dynamodb() {
    assert_eq!(read(r#"{"N": null, "SS": ["x"], "unknown": [1]}"#), Ok(string_set(&["x"])));
    assert_eq!(read(r#"{"BOOL": "Yes"}"#), Ok(true.into()));
    assert_eq!(read(r#"{"S": "first"}, "a": {"S": "last"}"#), Ok("last".into()));
}

#[test]
fn a_wrong_json_type_is_a_serialization_error() {
    let collection = "Unrecognized collection type";
    let class = "com.amazonaws.dynamodb.v20120810.AttributeValue";
    for (value, text) in [
        (r#""x""#, "Unexpected value type in payload"),
        ("[]", &format!("{collection} class {class}")),
        (r#"{"S": true}"#, "TRUE_VALUE cannot be converted to String"),
        (r#"{"N": 5}"#, "NUMBER_VALUE cannot be converted to String"),
        (r#"{"NS": [0.5]}"#, "DECIMAL_VALUE cannot be converted to String"),
        (r#"{"S": []}"#, &format!("{collection} class java.lang.String")),
        (r#"{"S": {}}"#, "Start of structure or map found where not expected"),
        (r#"{"B": 1}"#, "only base-64-encoded strings are convertible to bytes"),
        (
            r#"{"B": "AAAAA"}"#,
            "Base64 encoded length is expected a multiple of 4 bytes but found: 5",
        ),
        (r#"{"BS": ["AB=="]}"#, "Invalid last non-pad Base64 character dectected"),
        (r#"{"BOOL": -1}"#, "NUMBER_VALUE cannot be converted to Boolean"),
        (r#"{"NULL": "maybe"}"#, "Unexpected token received from parser"),
        (r#"{"L": "x"}"#, "Unexpected field type"),
        (r#"{"M": []}"#, &format!("{collection} java.util.Map<java.lang.String, {class}>")),
        (r#"{"SS": [null]}"#, "Unexpected value type in payload"),
        // A wrong JSON type takes precedence over an earlier invalid value.
        (r#"{"SS": []}, "b": {"S": false}"#, "FALSE_VALUE cannot be converted to String"),
        (r#"{"S""#, "expected `:` at line 1 column 11"),
    ] {
        assert!(matches!(read(value), Err(JsonError::Serialization(_))), "{value}");
        assert_eq!(refusal(read(value)), text);
    }
}

#[test]
fn an_invalid_value_is_a_validation_error() {
    let one_type = "must contain exactly one of the supported datatypes";
    let no_number = "The parameter cannot be converted to a numeric value";
    for (value, text) in [
        ("{}", format!("Supplied AttributeValue is empty, {one_type}")),
        (r#"{"L": [null]}"#, format!("Supplied AttributeValue is empty, {one_type}")),
        (
            r#"{"S": "", "B": ""}"#,
            format!("Supplied AttributeValue has more than one datatypes set, {one_type}"),
        ),
        (r#"{"S": "", "N": ""}"#, no_number.to_owned()),
        (r#"{"NS": ["0", "zero"]}"#, format!("{no_number}: zero")),
        (
            r#"{"NULL": false}"#,
            format!("{INVALID}Null attribute value types must have the value of true"),
        ),
        (r#"{"M": {"b": {"SS": []}}}"#, format!("{INVALID}An string set  may not be empty")),
        (r#"{"NS": []}, "b": {}"#, format!("{INVALID}An number set  may not be empty")),
        (r#"{"BS": []}"#, format!("{INVALID}Binary sets should not be empty")),
        (
            r#"{"SS": ["y", "x", "y"]}"#,
            format!("{INVALID}Input collection [y, x, y] contains duplicates."),
        ),
        (r#"{"NS": ["1", "1.0"]}"#, "Input collection contains duplicates".to_owned()),
        (
            r#"{"BS": ["AA==", "AA=="]}"#,
            format!("{INVALID}Input collection [AA==, AA==]of type BS contains duplicates."),
        ),
        (r#"{"M": {"": {"S": ""}}}"#, format!("{INVALID}Empty attribute name")),
    ] {
        assert!(matches!(read(value), Err(JsonError::Validation(_))), "{value}");
        assert_eq!(refusal(read(value)), text);
    }
}

#[test]
fn only_some_errors_name_the_starting_key() {
    let check = |json: &str| {
        refusal(json::from_slice::<UncheckedItem>(json.as_bytes()).unwrap().check_start_key())
    };
    assert!(check(r#"{"a": {}}"#).starts_with("The provided starting key is invalid: Supplied"));
    assert!(check(r#"{"a": {"N": "x"}}"#).starts_with("The parameter cannot be converted"));
}

proptest! {
    #![proptest_config(seeded(300))]

    #[test]
    fn reading_reverses_writing_and_refuses_every_prefix(item in generators::item()) {
        let json = item.to_json().into_bytes();
        prop_assert_eq!(Item::from_json(&json), Ok(item));
        for end in 0..json.len() {
            prop_assert!(matches!(Item::from_json(&json[..end]), Err(JsonError::Serialization(_))));
        }
    }
}
