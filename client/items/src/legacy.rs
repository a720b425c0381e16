//! The parameters that DynamoDB had before expressions. They become the same trees.
//!
//! Their names are those of attributes, not paths: `a.b` is an attribute with a dot in its name. The structures hold
//! operators and actions as text, so that an unknown one is a `ValidationException` and no error of JSON.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use crate::json::UncheckedValue;
use crate::limits::excerpt;
use crate::value::{INVALID, check_name};
use crate::{
    Action, AttributeType, AttributeValue, Condition, KeyCondition, KeyConditionError, Path,
    Projection, Term, TreeError, Update, ValueError,
};

mod operator;

pub use operator::COMPARISON_OPERATORS;
use operator::Operator;

/// An entry of `Expected`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ExpectedValue {
    /// The only operand. Without an operator, the attribute must be equal to it.
    pub value: Option<UncheckedValue>,
    /// Whether the attribute must exist. It excludes an operator.
    pub exists: Option<bool>,
    /// One of [`COMPARISON_OPERATORS`].
    pub comparison_operator: Option<String>,
    /// The operands.
    pub attribute_value_list: Option<Vec<UncheckedValue>>,
}

/// An entry of `KeyConditions`, `QueryFilter` or `ScanFilter`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Comparison {
    /// One of [`COMPARISON_OPERATORS`]. It is required.
    pub comparison_operator: Option<String>,
    /// The operands.
    pub attribute_value_list: Option<Vec<UncheckedValue>>,
}

/// An entry of `AttributeUpdates`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ValueUpdate {
    /// `ADD`, `DELETE`, or by default `PUT`.
    pub action: Option<String>,
    /// Only `DELETE` may have no value. It removes the attribute then.
    pub value: Option<UncheckedValue>,
}

/// `ConditionalOperator`: how the entries of `Expected` or of a filter are joined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Junction {
    /// All entries must hold.
    #[default]
    And,
    /// One entry must hold.
    Or,
}

/// Why a legacy parameter is invalid. DynamoDB answers with a `ValidationException` and this text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LegacyError {
    /// A value or a name is invalid.
    #[error(transparent)]
    Value(#[from] ValueError),
    /// An operator or an action is unknown or missing. DynamoDB reports that earlier, together with the other
    /// violations of its service model, so an endpoint checks it itself. This text is Quoit's.
    #[error("{INVALID}Unknown or missing {0} for Attribute: {1}")]
    Unknown(&'static str, String),
    /// The entry for this attribute has two members that exclude each other.
    #[error("{INVALID}{0} and {1} cannot be used together for Attribute: {2}")]
    Together(&'static str, &'static str, String),
    /// This operator has no operands in the entry for this attribute.
    #[error(
        "{INVALID}Value or AttributeValueList must be used with ComparisonOperator: {0} for Attribute: {1}"
    )]
    NoOperands(&'static str, String),
    /// The entry for this attribute has operands and no operator.
    #[error(
        "{INVALID}AttributeValueList can only be used with a ComparisonOperator for Attribute: {0}"
    )]
    NoOperator(String),
    /// `Exists` is `true` or `null`, and the entry for this attribute has no value.
    #[error("{INVALID}Value must be provided when Exists is {0} for Attribute: {1}")]
    NoExpectedValue(&'static str, String),
    /// `Exists` is `false`, and the entry for this attribute has a value.
    #[error("{INVALID}Value cannot be used when Exists is false for Attribute: {0}")]
    ValueOfAbsent(String),
    /// This operator has a wrong number of operands.
    #[error("{INVALID}Invalid number of argument(s) for the {0} ComparisonOperator")]
    OperandCount(&'static str),
    /// The operands of an operator have different types.
    #[error("{INVALID}AttributeValues inside AttributeValueList must be of same type")]
    MixedTypes,
    /// This operator does not take operands of this type.
    #[error("{INVALID}ComparisonOperator {0} is not valid for {1} AttributeValue type")]
    OperandType(&'static str, AttributeType),
    /// The bounds of `BETWEEN` are in the wrong order.
    #[error(
        "The BETWEEN condition was provided a range where the lower bound is greater than the upper bound"
    )]
    BoundOrder,
    /// `PUT` or `ADD` has no value.
    #[error("{INVALID}Only DELETE action is allowed when no attribute value is specified")]
    NoValue,
    /// `DELETE` has a value of this type, which is no set.
    #[error("{INVALID}DELETE action with value is not supported for the type {0}")]
    DeleteType(AttributeType),
    /// `ADD` has a value of this type, which is no number, set or list.
    #[error("{INVALID}ADD action is not supported for the type {0}")]
    AddType(AttributeType),
    /// `AttributesToGet` has this name twice.
    #[error("{INVALID}Duplicate value in attribute name: {0}")]
    RepeatedName(String),
    /// `KeyConditions` selects no range of keys.
    #[error(transparent)]
    KeyCondition(#[from] KeyConditionError),
    /// The parameter has too many entries, or its values are too large.
    #[error(transparent)]
    Tree(#[from] TreeError),
}

/// The condition for `Expected`. `None` if there is no entry.
pub fn expected(
    entries: BTreeMap<String, ExpectedValue>,
    junction: Junction,
) -> Result<Option<Condition>, LegacyError> {
    let parts = entries.into_iter().map(|(name, entry)| entry.into_condition(name));
    junction.join(parts.collect::<Result<_, _>>()?)
}

/// The condition for `QueryFilter` or `ScanFilter`. `None` if there is no entry.
pub fn filter(
    entries: BTreeMap<String, Comparison>,
    junction: Junction,
) -> Result<Option<Condition>, LegacyError> {
    junction.join(comparisons(entries)?)
}

/// The key condition for `KeyConditions`.
pub fn key_conditions(entries: BTreeMap<String, Comparison>) -> Result<KeyCondition, LegacyError> {
    Ok(KeyCondition::of_legacy(&comparisons(entries)?)?)
}

/// The update for `AttributeUpdates`.
pub fn attribute_updates(entries: BTreeMap<String, ValueUpdate>) -> Result<Update, LegacyError> {
    let actions = entries.into_iter().map(|(name, entry)| entry.into_action(name));
    let update = Update::of_disjoint(actions.collect::<Result<_, _>>()?).into_legacy();
    // These parameters have no limit of length that would keep the tree small enough for a message.
    update.encode()?;
    Ok(update)
}

/// The projection for `AttributesToGet`.
pub fn attributes_to_get(names: &[String]) -> Result<Projection, LegacyError> {
    let mut seen = BTreeSet::new();
    if let Some(repeated) = names.iter().find(|&name| !seen.insert(name)) {
        return Err(LegacyError::RepeatedName(excerpt(repeated)));
    }
    let paths = names.iter().cloned().map(path_to).collect::<Result<_, _>>()?;
    Ok(Projection::new(paths).expect("paths to different attributes are disjoint"))
}

impl Junction {
    /// The junction with this name: `AND` or `OR`.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "AND" => Some(Self::And),
            "OR" => Some(Self::Or),
            _ => None,
        }
    }

    fn join(self, mut parts: Vec<Condition>) -> Result<Option<Condition>, LegacyError> {
        let joined = match self {
            _ if parts.len() <= 1 => parts.pop(),
            Self::And => Some(Condition::And(parts)),
            Self::Or => Some(Condition::Or(parts)),
        };
        // These parameters have no limit of length that would keep the tree small enough for a message.
        joined.as_ref().map(Condition::encode).transpose()?;
        Ok(joined)
    }
}

impl ExpectedValue {
    fn into_condition(self, name: String) -> Result<Condition, LegacyError> {
        let Self { value, exists, comparison_operator, attribute_value_list: list } = self;
        let shown = excerpt(&name);
        if value.is_some() && list.is_some() {
            return Err(LegacyError::Together("Value", "AttributeValueList", shown));
        }
        if comparison_operator.is_none() {
            return match (exists, value) {
                _ if list.is_some() => Err(LegacyError::NoOperator(shown)),
                (None, None) => Err(LegacyError::NoExpectedValue("null", shown)),
                (Some(true), None) => Err(LegacyError::NoExpectedValue("true", shown)),
                (Some(false), Some(_)) => Err(LegacyError::ValueOfAbsent(shown)),
                (Some(false), None) => Operator::ABSENT.condition(name, Vec::new()),
                (_, Some(value)) => Operator::EQUAL.condition(name, vec![value]),
            };
        }
        if exists.is_some() {
            return Err(LegacyError::Together("Exists", "ComparisonOperator", shown));
        }
        let operator = Operator::find(comparison_operator.as_deref(), &name)?;
        match list.or(value.map(|value| vec![value])) {
            None if operator.has_operands() => Err(LegacyError::NoOperands(operator.name, shown)),
            operands => operator.condition(name, operands.unwrap_or_default()),
        }
    }
}

impl ValueUpdate {
    fn into_action(self, name: String) -> Result<Action, LegacyError> {
        let value = self.value.map(UncheckedValue::check).transpose()?;
        let path = path_to(name)?;
        match (self.action.as_deref().unwrap_or("PUT"), value) {
            ("PUT" | "ADD", None) => Err(LegacyError::NoValue),
            ("PUT", Some(value)) => Ok(Action::Set(path, Term::Value(value))),
            ("ADD", Some(value @ (AttributeValue::Number(_) | AttributeValue::List(_)))) => {
                Ok(Action::Add(path, value))
            }
            ("ADD", Some(set)) if set.attribute_type().is_set() => Ok(Action::Add(path, set)),
            ("ADD", Some(other)) => Err(LegacyError::AddType(other.attribute_type())),
            ("DELETE", None) => Ok(Action::Remove(path)),
            ("DELETE", Some(set)) if set.attribute_type().is_set() => Ok(Action::Delete(path, set)),
            ("DELETE", Some(other)) => Err(LegacyError::DeleteType(other.attribute_type())),
            _ => Err(LegacyError::Unknown("Action", excerpt(path.attribute()))),
        }
    }
}

fn comparisons(entries: BTreeMap<String, Comparison>) -> Result<Vec<Condition>, LegacyError> {
    let convert = |(name, entry): (String, Comparison)| {
        let operator = Operator::find(entry.comparison_operator.as_deref(), &name)?;
        operator.condition(name, entry.attribute_value_list.unwrap_or_default())
    };
    entries.into_iter().map(convert).collect()
}

fn path_to(name: String) -> Result<Path, LegacyError> {
    check_name(&name)?;
    Ok(Path::new(name))
}
