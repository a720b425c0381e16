//! The errors of expressions and placeholders. The texts are DynamoDB's, because programs compare them.

use std::fmt;

use crate::limits::OPERATORS_MAX;
use crate::{AttributeType, AttributeValue, KeyConditionError, Path, PathsError, ValueError};

/// Why the expressions of a request are invalid. DynamoDB answers with a `ValidationException` and this text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExpressionError {
    /// A placeholder is invalid or unused.
    #[error(transparent)]
    Placeholder(#[from] PlaceholderError),
    /// One expression is invalid.
    #[error("Invalid {0}: {1}")]
    Invalid(ExpressionKind, ExpressionFault),
    /// The key condition is a valid condition, but selects no range of keys.
    #[error(transparent)]
    KeyCondition(#[from] KeyConditionError),
}

/// The purpose of an expression. It is displayed as the name of its parameter, such as `FilterExpression`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants are the fields of `ExpressionParameters`")]
pub enum ExpressionKind {
    Update,
    Condition,
    KeyCondition,
    Filter,
    Projection,
}

/// Why `ExpressionAttributeNames` or `ExpressionAttributeValues` is invalid. The first field names the parameter.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlaceholderError {
    /// The parameter is present and has no entry.
    #[error("{0} must not be empty")]
    Empty(&'static str),
    /// This key is not `#` or `:` followed by letters, digits and `_`.
    #[error("{0} contains invalid key: Syntax error; key: \"{1}\"")]
    MalformedKey(&'static str, String),
    /// A key has this length, more than [`PLACEHOLDER_BYTES_MAX`](crate::limits::PLACEHOLDER_BYTES_MAX).
    #[error(
        "{0} contains invalid key: The expression attribute map contains a key that is too long; size of key: {1}"
    )]
    KeyTooLong(&'static str, usize),
    /// The name for this key is empty.
    #[error("ExpressionAttributeNames contains invalid value: Empty attribute name for key {0}")]
    EmptyName(String),
    /// The name or the value for this key is invalid.
    #[error("{0} contains invalid value: {2} for key {1}")]
    InvalidValue(&'static str, String, ValueError),
    /// Names and values together exceed [`SUBSTITUTED_BYTES_MAX`](crate::limits::SUBSTITUTED_BYTES_MAX).
    #[error("{0} exceeds max size")]
    TooLarge(&'static str),
    /// No expression uses these keys.
    #[error("Value provided in {0} unused in expressions: keys: {{{1}}}")]
    Unused(&'static str, String),
}

/// What is wrong with one expression.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExpressionFault {
    /// The text is empty.
    #[error("The expression can not be empty;")]
    Empty,
    /// The text is too long, or the tree is too large with the names and values in it.
    #[error("Expression size has exceeded the maximum allowed size;")]
    TooLarge,
    /// The text of a condition or a filter has this length, which is too long.
    #[error("Expression size has exceeded the maximum allowed size; expression size: {0}")]
    ConditionTooLong(usize),
    /// The grammar does not allow a token.
    #[error("Syntax error; token: \"{token}\", near: \"{near}\"")]
    Syntax {
        /// The token, or `<EOF>` for the end of the text.
        token: String,
        /// The token with its two neighbours.
        near: String,
    },
    /// There are more than [`OPERATORS_MAX`] operators and function calls.
    #[error("The expression contains too many operators; operator count: {}", OPERATORS_MAX + 1)]
    TooManyOperators,
    /// A pair of parentheses contains only another pair, or parentheses are nested deeper than any operators need.
    #[error("The expression has redundant parentheses;")]
    RedundantParentheses,
    /// This name is a reserved word, and needs a placeholder.
    #[error("Attribute name is a reserved keyword; reserved keyword: {0}")]
    ReservedWord(String),
    /// No function has this name.
    #[error("Invalid function name; function: {0}")]
    UnknownFunction(String),
    /// This function is for updates.
    #[error("The function is not allowed in a condition expression; function: {0}")]
    FunctionOfUpdates(String),
    /// This function is for conditions.
    #[error("The function is not allowed in an update expression; function: {0}")]
    FunctionOfConditions(String),
    /// This function is a condition and stands for an operand, or the reverse; or it may not be nested in this way.
    #[error("The function is not allowed to be used this way in an expression; function: {0}")]
    MisplacedFunction(String),
    /// An update has this keyword twice.
    #[error("The \"{0}\" section can only be used once in an update expression;")]
    RepeatedSection(&'static str),
    /// `ExpressionAttributeNames` lacks this placeholder.
    #[error(
        "An expression attribute name used in the document path is not defined; attribute name: {0}"
    )]
    UndefinedName(String),
    /// `ExpressionAttributeValues` lacks this placeholder.
    #[error(
        "An expression attribute value used in expression is not defined; attribute value: {0}"
    )]
    UndefinedValue(String),
    /// A path has this number of steps, more than [`LEVELS_MAX`](crate::limits::LEVELS_MAX).
    #[error("The document path has too many nesting levels; nesting levels: {0}")]
    PathTooLong(usize),
    /// This index does not fit into 32 bits.
    #[error("List index is not within the allowable range; index: [{0}]")]
    IndexTooLarge(String),
    /// Two paths overlap or conflict.
    #[error(transparent)]
    Paths(#[from] PathsError),
    /// This function has this wrong number of operands.
    #[error(
        "Incorrect number of operands for operator or function; operator or function: {0}, number of operands: {1}"
    )]
    OperandCount(String, usize),
    /// The list after `IN` has this length, more than [`IN_OPERANDS_MAX`](crate::limits::IN_OPERANDS_MAX).
    #[error("The IN operator is provided with too many operands; number of operands: {0}")]
    TooManyInOperands(usize),
    /// This operator or function has this path on both sides.
    #[error(
        "The first operand must be distinct from the remaining operands for this operator or function; \
         operator: {0}, first operand: {1}"
    )]
    SameOperands(&'static str, Path),
    /// The first operand of this function is no path.
    #[error("Operator or function requires a document path; operator or function: {0}")]
    PathRequired(&'static str),
    /// This operator or function does not take an operand of this type.
    #[error("{OPERAND_TYPE}; operator or function: {0}, operand type: {1}")]
    OperandType(&'static str, AttributeType),
    /// `ADD` or `DELETE` does not take a value of this type.
    #[error("{OPERAND_TYPE}; operator: {}, operand type: {}", .0, long_name(*.1))]
    ActionType(&'static str, AttributeType),
    /// The second operand of `attribute_type` is a path.
    #[error(
        "{OPERAND_TYPE}; operator or function: attribute_type, operand type: {{NS,SS,L,BS,N,M,B,BOOL,NULL,S}}"
    )]
    TypeFromPath,
    /// The second operand of `attribute_type` names no type.
    #[error(
        "Invalid attribute type name found; type: {0}, valid types: {{B,NULL,SS,BOOL,L,BS,N,NS,S,M}}"
    )]
    UnknownType(String),
    /// These bounds of `BETWEEN` have different types.
    #[error("The BETWEEN operator requires same data type for lower and upper bounds; {0}")]
    BoundTypes(String),
    /// These bounds of `BETWEEN` are in the wrong order.
    #[error(
        "The BETWEEN operator requires upper bound to be greater than or equal to lower bound; {0}"
    )]
    BoundOrder(String),
}

const OPERAND_TYPE: &str = "Incorrect operand type for operator or function";

fn long_name(attribute_type: AttributeType) -> &'static str {
    match attribute_type {
        AttributeType::String => "STRING",
        AttributeType::Number => "NUMBER",
        AttributeType::Binary => "BINARY",
        AttributeType::Bool => "BOOLEAN",
        AttributeType::List => "LIST",
        AttributeType::Map => "MAP",
        other => other.name(),
    }
}

/// The bounds of `BETWEEN`, for an error. Both are strings, numbers or binary values.
pub(super) fn describe_bounds(low: &AttributeValue, high: &AttributeValue) -> String {
    let describe = |bound: &AttributeValue| {
        let text = match bound {
            AttributeValue::String(text) => text.clone(),
            AttributeValue::Number(number) => number.to_string(),
            AttributeValue::Binary(bytes) => crate::json::base64_text(bytes),
            _ => String::new(),
        };
        let text = crate::limits::excerpt(&text);
        format!("bound operand: AttributeValue: {{{}:{text}}}", bound.attribute_type())
    };
    format!("lower {}, upper {}", describe(low), describe(high))
}

impl fmt::Display for ExpressionKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Update => "UpdateExpression",
            Self::Condition => "ConditionExpression",
            Self::KeyCondition => "KeyConditionExpression",
            Self::Filter => "FilterExpression",
            Self::Projection => "ProjectionExpression",
        })
    }
}
