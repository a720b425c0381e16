//! Properties that must hold for any bytes that this package may be given. The fuzz targets in `node/fuzz` check them,
//! and so does a test over the inputs that the fuzzers have kept (`tests/items/corpus.rs`).
//!
//! The product does not call these functions. Each one panics if a parser or a decoder violates its property.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use crate::json::{self, UncheckedValues};
use crate::legacy::{self, Comparison, ExpectedValue, Junction, ValueUpdate};
use crate::partiql::{Command, Plan, Statement, columns_of};
use crate::{
    AttributeValue, Condition, ExpressionParameters, Item, KeyAttribute, KeyCondition, KeySchema,
    KeyType, Number, Projection, Update,
};

/// A check of a parser or a decoder, for any input.
pub type Target = fn(&[u8]);

/// All checks, by the names of their fuzz targets.
pub const TARGETS: [(&str, Target); 5] = [
    ("items_expressions", expressions),
    ("items_json", requests),
    ("items_statements", statements),
    ("items_stored", stored),
    ("items_trees", trees),
];

/// An item with all ten types. Trees are evaluated on it, and `:s` and so on stand for its values.
const SAMPLE: &str = r#"{
    "p": {"S": "key"}, "k": {"B": "AP8="}, "s": {"S": "N"}, "n": {"N": "-1.5"}, "h": {"N": "9E+125"},
    "b": {"B": "AP8="}, "t": {"BOOL": true}, "z": {"NULL": true},
    "l": {"L": [{"N": "1"}, {"L": [{"S": "x"}]}, {"M": {"n": {"N": "2"}}}]},
    "m": {"M": {"l": {"L": []}, "m": {"M": {"s": {"S": ""}}}, "ss": {"SS": ["x"]}}},
    "ss": {"SS": ["N", "x"]}, "ns": {"NS": ["-1.5", "7"]}, "bs": {"BS": ["", "AP8="]}
}"#;

/// Parses a text as each kind of expression. Every tree must survive a message, and be applicable to any item.
pub fn expressions(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    let sample = sample();
    // Only the placeholders in the text are defined, because unused ones would be refused.
    let used = |sign: char| -> BTreeSet<&str> {
        let is_end = |letter: char| !letter.is_ascii_alphanumeric() && letter != '_';
        text.split(sign).skip(1).filter_map(|rest| rest.split(is_end).next()).collect()
    };
    let names: BTreeMap<_, _> =
        used('#').into_iter().map(|name| (format!("#{name}"), name.to_owned())).collect();
    let value_of = |name| Some((format!(":{name}"), sample.get(name)?.clone()));
    let values: Item = used(':').into_iter().filter_map(value_of).collect();
    let common = ExpressionParameters {
        names: (!names.is_empty()).then_some(names),
        values: (!values.is_empty()).then(|| values.into_iter().collect()),
        ..ExpressionParameters::default()
    };
    let text = Some(text);
    for parameters in [
        ExpressionParameters { update: text, ..common.clone() },
        ExpressionParameters { condition: text, ..common.clone() },
        ExpressionParameters { key_condition: text, ..common.clone() },
        ExpressionParameters { projection: text, ..common },
    ] {
        check_expressions(parameters, &sample);
    }
}

/// Parses a statement of PartiQL, with values of the sample as its parameters. Every tree must survive a message, and a plan must not
/// miss an item.
pub fn statements(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    let (sample, schema) = (sample(), schema());
    let values = ["p", "k", "n", "ss", "l", "m"].map(|name| sample.get(name));
    let parameters = values.into_iter().flatten().cycle().take(text.matches('?').count());
    let command = match Statement::parse(text, parameters.cloned().collect()) {
        Ok(statement) => statement.command,
        Err(error) => return assert!(!error.to_string().is_empty(), "a refusal says why"),
    };
    let condition = match command {
        Command::Select(select) | Command::Exists(select) => {
            select.columns.as_ref().inspect(|columns| check_item(&columns_of(columns, &sample)));
            let is_selected = select.condition.as_ref().is_none_or(|it| it.holds(&sample));
            if let Ok(Plan::Runs { runs, .. }) = select.plan(&schema) {
                let key = schema.key_of_item(&sample).expect("the sample has these keys");
                let count = runs.iter().filter(|run| run.range.contains(&key)).count();
                assert!(count == 1 || count == 0 && !is_selected, "an item is read once");
            }
            select.condition
        }
        Command::Insert(item) => return check_item(&item),
        Command::Update(update, condition, _) => {
            check_update(&update, &sample);
            Some(condition)
        }
        Command::Delete(condition, _) => Some(condition),
    };
    let Some(condition) = condition else { return };
    check_condition(&condition, &sample);
    if let Ok((key, others)) = schema.split_key(condition.clone()) {
        let has_key = key.iter().all(|(name, value)| sample.get(name) == Some(value));
        let holds = has_key && Condition::And(others).holds(&sample);
        assert_eq!(holds, condition.holds(&sample), "no test is lost");
    }
}

/// Reads JSON as an item, and as a request with placeholders and legacy parameters. A valid item must survive JSON and
/// the stored form.
pub fn requests(bytes: &[u8]) {
    #[derive(Deserialize, Default)]
    #[serde(rename_all = "PascalCase", default)]
    struct Request {
        update_expression: Option<String>,
        condition_expression: Option<String>,
        expression_attribute_names: Option<BTreeMap<String, String>>,
        expression_attribute_values: Option<UncheckedValues>,
        expected: BTreeMap<String, ExpectedValue>,
        key_conditions: BTreeMap<String, Comparison>,
        attribute_updates: BTreeMap<String, ValueUpdate>,
        attributes_to_get: Vec<String>,
    }

    if let Ok(item) = Item::from_json(bytes) {
        check_item(&item);
    }
    let Ok(request) = json::from_slice::<Request>(bytes) else { return };
    let sample = sample();
    let parameters = ExpressionParameters {
        update: request.update_expression.as_deref(),
        condition: request.condition_expression.as_deref(),
        names: request.expression_attribute_names,
        values: request.expression_attribute_values,
        ..ExpressionParameters::default()
    };
    check_expressions(parameters, &sample);
    if let Ok(Some(condition)) = legacy::expected(request.expected, Junction::Or) {
        check_condition(&condition, &sample);
    }
    if let Ok(key_condition) = legacy::key_conditions(request.key_conditions) {
        check_key_condition(&key_condition, &sample);
    }
    if let Ok(update) = legacy::attribute_updates(request.attribute_updates) {
        check_update(&update, &sample);
    }
    if let Ok(projection) = legacy::attributes_to_get(&request.attributes_to_get) {
        check_projection(&projection, &sample);
    }
}

/// Reads the stored form of an item, and the key bytes of a number. Encoding either again must give the same bytes.
pub fn stored(bytes: &[u8]) {
    let is_written = Item::write_stored_as_json(bytes, &mut Vec::new()).is_ok();
    assert_eq!(is_written, Item::decode(bytes).is_ok(), "both refuse the same bytes");
    if let Ok(item) = Item::decode(bytes) {
        assert_eq!(item.encode().as_deref(), Ok(bytes), "an item has one stored form");
        check_item(&item);
    }
    if let Some(number) = Number::from_key_bytes(bytes) {
        assert_eq!(number.key_bytes(), bytes, "a number has one key");
        assert_eq!(number.to_string().parse(), Ok(number), "what is displayed reads back");
    }
}

/// Reads a condition and an update from a message. Encoding either again must give the same bytes.
pub fn trees(bytes: &[u8]) {
    if let Ok(condition) = Condition::decode(bytes) {
        assert_eq!(condition.encode().as_deref(), Ok(bytes), "a condition has one encoding");
        check_condition(&condition, &sample());
    }
    if let Ok(update) = Update::decode(bytes) {
        assert_eq!(update.encode().as_deref(), Ok(bytes), "an update has one encoding");
        check_update(&update, &sample());
    }
}

fn sample() -> Item {
    Item::from_json(SAMPLE.as_bytes()).expect("the sample is an item")
}

fn schema() -> KeySchema {
    KeySchema {
        partition: KeyAttribute { name: "p".to_owned(), key_type: KeyType::String },
        sort: Some(KeyAttribute { name: "k".to_owned(), key_type: KeyType::Binary }),
    }
}

fn check_item(item: &Item) {
    let bytes = item.encode().expect("the item is within the limits");
    assert_eq!(Item::decode(&bytes).as_ref(), Ok(item), "what is stored reads back");
    assert_eq!(Item::from_json(item.to_json().as_bytes()).as_ref(), Ok(item), "JSON reads back");
    let mut json = Vec::new();
    assert_eq!(Item::write_stored_as_json(&bytes, &mut json), Ok(item.size_bytes()));
    assert_eq!(json, item.to_json().as_bytes(), "the stored form gives the same JSON");
}

fn check_expressions(parameters: ExpressionParameters, sample: &Item) {
    let parsed = match parameters.parse() {
        Ok(parsed) => parsed,
        Err(error) => return assert!(!error.to_string().is_empty(), "a refusal says why"),
    };
    parsed.update.inspect(|update| check_update(update, sample));
    parsed.condition.inspect(|condition| check_condition(condition, sample));
    parsed.key_condition.inspect(|condition| check_key_condition(condition, sample));
    parsed.projection.inspect(|projection| check_projection(projection, sample));
}

fn check_condition(condition: &Condition, sample: &Item) {
    let bytes = condition.encode().expect("the condition is within the limits");
    assert_eq!(Condition::decode(&bytes).as_ref(), Ok(condition), "what is sent reads back");
    let read: BTreeSet<_> = condition.paths().into_iter().map(|path| path.attribute()).collect();
    let value_of = |name| Some((name, sample.get(name)?.clone()));
    let part: Item = read.into_iter().filter_map(value_of).collect();
    assert_eq!(condition.holds(&part), condition.holds(sample), "only its paths matter");
}

fn check_update(update: &Update, sample: &Item) {
    let bytes = update.encode().expect("the update is within the limits");
    assert_eq!(Update::decode(&bytes).as_ref(), Ok(update), "what is sent reads back");
    let key = Item::from_iter([("p", AttributeValue::from("key"))]);
    let reversed = Update::new(update.actions().iter().rev().cloned().collect());
    let reversed = reversed.expect("the paths are disjoint in any order");
    for old in [None, Some(sample)] {
        let new = update.apply(&key, old).ok();
        assert_eq!(reversed.apply(&key, old).ok(), new, "the order of the actions has no effect");
        if let Some(new) = new {
            assert_eq!(new.get("p"), key.get("p"), "the key stays");
            check_item(&new);
            check_item(&update.updated_parts(&new));
        }
    }
}

fn check_key_condition(condition: &KeyCondition, sample: &Item) {
    let schema = schema();
    let Ok(range) = condition.range(&schema) else { return };
    assert!(range.to.as_ref().is_none_or(|to| range.from <= *to), "a range is not reversed");
    let key = schema.key_of_item(sample).expect("the sample has these keys");
    assert!(!range.contains(&key) || range.partition == key.partition, "a range has one partition");
}

fn check_projection(projection: &Projection, sample: &Item) {
    let part = projection.apply(sample);
    assert!(part.size_bytes() <= sample.size_bytes(), "nothing is made up");
    check_item(&part);
}
