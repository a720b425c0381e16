//! The texts of the errors in expressions, and which of several errors is reported.

use quoit_items::ExpressionKind::{self, Condition, Filter, KeyCondition, Projection, Update};
use quoit_items::{ExpressionParameters, json};

use crate::examples::{INVALID, refusal, request};

const TYPE: &str = "Incorrect operand type for operator or function; operator";
const COUNT: &str = "Incorrect number of operands for operator or function; operator or function:";
const MISPLACED: &str =
    "The function is not allowed to be used this way in an expression; function:";
const RESERVED: &str = "Attribute name is a reserved keyword; reserved keyword:";
const NO_NAME: &str = "An expression attribute name used in the document path is not defined; attribute name: #unknown";
const NO_VALUE: &str =
    "An expression attribute value used in expression is not defined; attribute value: :unknown";
const REWRITE: &str = "with each other; must remove or rewrite one of these paths; path one:";

#[track_caller]
fn check(kind: ExpressionKind, text: &str, fault: &str) {
    assert_eq!(refusal(request(kind, text).parse()), format!("Invalid {kind}: {fault}"), "{text}");
}

#[test]
fn an_error_names_its_parameter() {
    for (kind, name) in [
        (Update, "Update"),
        (Condition, "Condition"),
        (KeyCondition, "KeyCondition"),
        (Filter, "Filter"),
        (Projection, "Projection"),
    ] {
        let text = format!("Invalid {name}Expression: The expression can not be empty;");
        assert_eq!(refusal(request(kind, "").parse()), text);
    }
}

#[test]
fn a_syntax_error_shows_the_token_and_its_neighbours() {
    for (kind, text, token, near) in [
        (Update, "PUT a = :1", "PUT", "PUT a"),
        (Update, "SET _a = :1", "_", "SET _a"),
        (Update, "SET a-b = :1", "-", "a-b"),
        (Update, "SET a = 12", "12", "= 12"),
        (Update, "SET a = :1,  ", "<EOF>", ","),
        (Update, "SET a = b + c + d", "+", "c + d"),
        (Update, "SET a = (b + c) + d", "+", ") + d"),
        (Update, "SET a = f(b + c)", "+", "b + c"),
        (Update, "SET a = (b).c", ".", ").c"),
        (Update, "SET a = :1, REMOVE b", "REMOVE", ", REMOVE b"),
        (Update, "ADD a b", "b", "a b"),
        (Update, "REMOVE a[:1]", ":1", "[:1]"),
        (Condition, " ", "<EOF>", ""),
        (Condition, "a", "<EOF>", "a"),
        (Condition, "a AND b = c", "AND", "a AND b"),
        (Condition, "a = b OR (c)", "<EOF>", ")"),
        (Condition, "NOT :1", "<EOF>", ":1"),
        (Condition, "a == b", "=", "== b"),
        (Condition, "a != b", "!", "a !="),
        (Condition, "a = b = c", "=", "b = c"),
        (Condition, "(a = b) = c", "=", ") = c"),
        (Condition, "(a = b", "<EOF>", "b"),
        (Condition, "a IN ()", ")", "()"),
        (Condition, "a BETWEEN b OR c", "OR", "b OR c"),
        (Condition, "size(a).b = c", ".", ").b"),
        (Condition, "a = in", "in", "= in"),
        (Condition, "é = #", "é", "é ="),
        (Projection, "a,,b", ",", ",,b"),
        (Projection, "a[-1]", "-", "[-1"),
        (Projection, "size(a)", "(", "size(a"),
    ] {
        check(kind, text, &format!("Syntax error; token: \"{token}\", near: \"{near}\""));
    }
}

/// Each text also has the faults of some later rows, further to the left.
#[test]
fn the_faults_of_a_condition_have_an_order() {
    let bounds = "bound operand: AttributeValue:";
    for (text, fault) in [
        ("f(name) AND ((a = b))", "The expression has redundant parentheses;"),
        ("((a)) = b", "The expression has redundant parentheses;"),
        ("size(name) AND Contains(a, b)", "Invalid function name; function: Contains"),
        (
            "a = if_not_exists(a, b)",
            "The function is not allowed in a condition expression; function: if_not_exists",
        ),
        ("name = a AND NOT size(a)", &format!("{MISPLACED} size")),
        ("a IN (b, contains(a, b))", &format!("{MISPLACED} contains")),
        ("#unknown = a AND a.Status = b", &format!("{RESERVED} Status")),
        ("contains(#unknown, :unknown, a)", NO_NAME),
        ("contains(a, a, :unknown)", NO_VALUE),
        ("contains(a, a, a) AND #unknown = a", &format!("{COUNT} contains, number of operands: 3")),
        ("size(a, b) = c", &format!("{COUNT} size, number of operands: 2")),
        (
            "#a[1] <> a[1]",
            "The first operand must be distinct from the remaining operands for this operator or function; \
             operator: <>, first operand: [a, [1]]",
        ),
        (
            "attribute_exists(:a)",
            "Operator or function requires a document path; operator or function: attribute_exists",
        ),
        ("begins_with(a, :1)", &format!("{TYPE} or function: begins_with, operand type: N")),
        ("a <= :list", &format!("{TYPE} or function: <=, operand type: L")),
        ("a BETWEEN :true AND b", &format!("{TYPE} or function: BETWEEN, operand type: BOOL")),
        ("size(:null) = a", &format!("{TYPE} or function: size, operand type: NULL")),
        ("size(size(a)) = a", &format!("{TYPE} or function: size, operand type: N")),
        ("attribute_type(a, :1)", &format!("{TYPE} or function: attribute_type, operand type: N")),
        (
            "attribute_type(a, b)",
            &format!(
                "{TYPE} or function: attribute_type, operand type: {{NS,SS,L,BS,N,M,B,BOOL,NULL,S}}"
            ),
        ),
        (
            "attribute_type(a, :ab)",
            "Invalid attribute type name found; type: ab, valid types: {B,NULL,SS,BOOL,L,BS,N,NS,S,M}",
        ),
        (
            "a BETWEEN :1 AND :xff",
            &format!(
                "The BETWEEN operator requires same data type for lower and upper bounds; \
                 lower {bounds} {{N:1}}, upper {bounds} {{B:/w==}}"
            ),
        ),
        (
            "a BETWEEN :b AND :a",
            &format!(
                "The BETWEEN operator requires upper bound to be greater than or equal to lower bound; \
                 lower {bounds} {{S:b}}, upper {bounds} {{S:a}}"
            ),
        ),
    ] {
        check(Filter, text, fault);
    }
}

/// Each text also has the faults of some later rows, further to the left.
#[test]
fn the_faults_of_an_update_have_an_order() {
    for (text, fault) in [
        ("SET a = ((b))", "The expression has redundant parentheses;"),
        ("SET a = f(b), data = :1", &format!("{RESERVED} data")),
        ("REMOVE a REMOVE b SET c = f(b)", "Invalid function name; function: f"),
        ("SET a = size(b)", "The function is not allowed in an update expression; function: size"),
        (
            "SET #unknown = :1 set b = :1",
            "The \"SET\" section can only be used once in an update expression;",
        ),
        ("SET a = :unknown, #unknown = :1", NO_NAME),
        ("SET a = :1, a = :unknown", NO_VALUE),
        (
            "REMOVE b.x, b[0], a.x[2] SET #a = :1",
            &format!("Two document paths overlap {REWRITE} [a, x, [2]], path two: [a]"),
        ),
        (
            "ADD b.x :a, b[0] :1",
            &format!("Two document paths conflict {REWRITE} [b, x], path two: [b, [0]]"),
        ),
        ("SET a = :a + :1 ADD b :list", &format!("{TYPE}: ADD, operand type: LIST")),
        ("DELETE a :1", &format!("{TYPE}: DELETE, operand type: NUMBER")),
        ("SET a = list_append(a)", &format!("{COUNT} list_append, number of operands: 1")),
        (
            "SET a = if_not_exists(:1, a)",
            "Operator or function requires a document path; operator or function: if_not_exists",
        ),
        ("SET a = a - :a", &format!("{TYPE} or function: -, operand type: S")),
        (
            "SET a = list_append(a, :ss)",
            &format!("{TYPE} or function: list_append, operand type: SS"),
        ),
        ("SET a = list_append(list_append(a, b), c)", &format!("{MISPLACED} list_append")),
        (
            "REMOVE a[4294967296]",
            "List index is not within the allowable range; index: [4294967296]",
        ),
    ] {
        check(Update, text, fault);
    }
}

#[test]
fn the_faults_of_a_projection_have_an_order() {
    check(Projection, "#unknown, and", &format!("{RESERVED} and"));
    check(Projection, "a, a, #unknown", NO_NAME);
    check(Projection, "a, a", &format!("Two document paths overlap {REWRITE} [a], path two: [a]"));
}

#[test]
fn placeholders_are_checked_before_the_expressions_and_for_use_after_them() {
    let (names, values) = ("ExpressionAttributeNames", "ExpressionAttributeValues");
    let one = r#"{":v": {"N": "1"}}"#;
    for (given_names, given_values, text) in [
        ("{}", "{}", format!("{names} must not be empty")),
        (r#"{"n": "a"}"#, "{}", format!("{names} contains invalid key: Syntax error; key: \"n\"")),
        (
            r##"{"#n": ""}"##,
            "{}",
            format!("{names} contains invalid value: Empty attribute name for key #n"),
        ),
        ("null", "{}", format!("{values} must not be empty")),
        (
            "null",
            r#"{":v": {}, ":a-b": {}}"#,
            format!("{values} contains invalid key: Syntax error; key: \":a-b\""),
        ),
        (
            "null",
            r#"{":v": {"N": "1"}, ":w": {"M": {"x": {"BS": []}}}, ":a": {}}"#,
            format!(
                "{values} contains invalid value: {INVALID}Binary sets should not be empty for key :w"
            ),
        ),
        (
            r##"{"#n": "a", "#x": "a", "#y": "a"}"##,
            r#"{":v": {"N": "1"}, ":w": {"N": "1"}}"#,
            format!("Value provided in {names} unused in expressions: keys: {{#x, #y}}"),
        ),
        (
            r##"{"#n": "a"}"##,
            r#"{":v": {"N": "1"}, ":w": {"N": "1"}}"#,
            format!("Value provided in {values} unused in expressions: keys: {{:w}}"),
        ),
        (
            r##"{"#x": "a"}"##,
            one,
            format!("Invalid ProjectionExpression: {}", NO_NAME.replace("unknown", "n")),
        ),
    ] {
        let parameters = ExpressionParameters {
            // No key condition, but that is found last.
            key_condition: Some("p <> :v"),
            projection: Some("#n"),
            names: json::from_slice(given_names.as_bytes()).unwrap(),
            values: json::from_slice(given_values.as_bytes()).unwrap(),
            ..ExpressionParameters::default()
        };
        assert_eq!(refusal(parameters.parse()), text);
    }
}

#[test]
fn the_update_is_checked_before_the_condition() {
    let parameters = ExpressionParameters { condition: Some(""), ..request(Update, "") };
    assert!(refusal(parameters.parse()).starts_with("Invalid UpdateExpression"));
}

#[test]
fn a_placeholder_stands_for_one_name_whatever_it_contains() {
    let names = Some([("#n".to_owned(), "a.b[0]".to_owned())].into());
    let parsed = ExpressionParameters { names, ..request(Projection, "#n") }.parse().unwrap();
    assert_eq!(parsed.projection.unwrap().paths(), [quoit_items::Path::new("a.b[0]")]);
}
