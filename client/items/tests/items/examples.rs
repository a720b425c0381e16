//! Short ways to write items and requests in tables of examples.

use std::collections::BTreeMap;

use quoit_items::{
    AttributeValue, Condition, ExpressionKind, ExpressionParameters, Expressions, Item, Set, Update,
};
use serde_json::Value as Json;

/// The values of the placeholders in all examples.
const VALUES: &str = r#"{
    ":0": 0, ":1": 1, ":2": 2, ":3": 3, ":10": 10, ":huge": {"N": "9E+125"}, ":tiny": {"N": "1E-40"},
    ":a": "a", ":b": "b", ":ab": "ab", ":bc": "bc", ":empty": "", ":N": "N", ":SS": "SS",
    ":x00": {"B": "AA=="}, ":xff": {"B": "/w=="}, ":true": true, ":null": null,
    ":list": [7], ":map": {"k": 1}, ":ss": {"SS": ["a", "b"]}, ":ns": {"NS": ["1", "2"]}, ":bs": {"BS": ["AA=="]}
}"#;

/// An item from plain JSON. An object with the key `N`, `B`, `SS`, `NS` or `BS` is a value in DynamoDB JSON.
pub(crate) fn item(json: &str) -> Item {
    let json = serde_json::from_str(json).unwrap_or_else(|error| panic!("{json}: {error}"));
    match value(&json) {
        AttributeValue::Map(item) => item,
        other => panic!("{other:?} is no item"),
    }
}

fn value(json: &Json) -> AttributeValue {
    match json {
        Json::Null => AttributeValue::Null,
        Json::Bool(flag) => (*flag).into(),
        Json::Number(number) => {
            AttributeValue::Number(number.to_string().parse().expect("a number"))
        }
        Json::String(text) => text.as_str().into(),
        Json::Array(list) => AttributeValue::List(list.iter().map(value).collect()),
        Json::Object(map)
            if ["N", "B", "SS", "NS", "BS"].iter().any(|key| map.contains_key(*key)) =>
        {
            let typed = Item::from_json(format!(r#"{{"v": {json}}}"#).as_bytes());
            typed.expect("DynamoDB JSON").remove("v").expect("the only attribute")
        }
        Json::Object(map) => {
            AttributeValue::Map(map.iter().map(|(name, member)| (name, value(member))).collect())
        }
    }
}

/// A value at this level: a string inside of lists.
pub(crate) fn nested(levels: usize) -> AttributeValue {
    (1..levels).fold("x".into(), |inner, _| vec![inner].into())
}

pub(crate) fn string_set(elements: &[&str]) -> AttributeValue {
    Set::new(elements.iter().map(ToString::to_string)).expect("elements").into()
}

/// A request with one expression and the placeholders that it uses. `#name` stands for `name`; `#unknown` and values
/// that are not in [`VALUES`] stay undefined.
pub(crate) fn request(kind: ExpressionKind, text: &str) -> ExpressionParameters<'_> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && !"#:_".contains(letter));
    let words: Vec<_> = words.collect();
    let values = item(VALUES).into_iter().filter(|(key, _)| words.contains(&key.as_str()));
    let values: Vec<_> = values.collect();
    let names: BTreeMap<_, _> = (words.iter())
        .filter(|word| word.starts_with('#') && word.len() > 1 && **word != "#unknown")
        .map(|word| (word.to_string(), word[1..].to_owned()))
        .collect();
    let text_for = |wanted| (kind == wanted).then_some(text);
    ExpressionParameters {
        update: text_for(ExpressionKind::Update),
        condition: text_for(ExpressionKind::Condition),
        key_condition: text_for(ExpressionKind::KeyCondition),
        filter: text_for(ExpressionKind::Filter),
        projection: text_for(ExpressionKind::Projection),
        names: (!names.is_empty()).then_some(names),
        values: (!values.is_empty()).then(|| values.into_iter().collect()),
    }
}

pub(crate) fn parse(kind: ExpressionKind, text: &str) -> Expressions {
    request(kind, text).parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

pub(crate) fn condition(text: &str) -> Condition {
    parse(ExpressionKind::Condition, text).condition.expect("it was requested")
}

pub(crate) fn update(text: &str) -> Update {
    parse(ExpressionKind::Update, text).update.expect("it was requested")
}

/// The text of the error, which there must be.
#[track_caller]
pub(crate) fn refusal<T: std::fmt::Debug>(result: Result<T, impl ToString>) -> String {
    result.map_err(|error| error.to_string()).expect_err("a refusal")
}

pub(crate) const INVALID: &str = "One or more parameter values were invalid: ";
