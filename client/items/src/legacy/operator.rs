//! The values of `ComparisonOperator`: the operands that each takes, and the condition that it means.

use super::{LegacyError, path_to};
use crate::json::UncheckedValue;
use crate::limits::excerpt;
use crate::{AttributeType, AttributeValue, Comparator, Condition, Operand};

/// The names of all operators, in the order in which DynamoDB lists them in its error for an unknown one.
pub const COMPARISON_OPERATORS: [&str; 13] = {
    let mut names = [""; OPERATORS.len()];
    let mut position = 0;
    while position < names.len() {
        names[position] = OPERATORS[position].name;
        position += 1;
    }
    names
};

#[derive(Clone, Copy)]
pub(super) struct Operator {
    pub(super) name: &'static str,
    meaning: Meaning,
}

#[derive(Clone, Copy)]
enum Meaning {
    Compare(Comparator),
    Between,
    In,
    Absent,
    Present,
    BeginsWith,
    Contains,
    NotContains,
}

const OPERATORS: [Operator; 13] = [
    Operator { name: "IN", meaning: Meaning::In },
    Operator::ABSENT,
    Operator { name: "BETWEEN", meaning: Meaning::Between },
    Operator { name: "LT", meaning: Meaning::Compare(Comparator::Less) },
    Operator { name: "NOT_CONTAINS", meaning: Meaning::NotContains },
    Operator::EQUAL,
    Operator { name: "GT", meaning: Meaning::Compare(Comparator::Greater) },
    Operator { name: "NOT_NULL", meaning: Meaning::Present },
    Operator { name: "NE", meaning: Meaning::Compare(Comparator::NotEqual) },
    Operator { name: "LE", meaning: Meaning::Compare(Comparator::LessOrEqual) },
    Operator { name: "BEGINS_WITH", meaning: Meaning::BeginsWith },
    Operator { name: "GE", meaning: Meaning::Compare(Comparator::GreaterOrEqual) },
    Operator { name: "CONTAINS", meaning: Meaning::Contains },
];

impl Operator {
    /// Despite its name, `NULL` tests for a missing attribute, not for the type `NULL`.
    pub(super) const ABSENT: Self = Self { name: "NULL", meaning: Meaning::Absent };
    pub(super) const EQUAL: Self =
        Self { name: "EQ", meaning: Meaning::Compare(Comparator::Equal) };

    pub(super) fn find(name: Option<&str>, attribute: &str) -> Result<Self, LegacyError> {
        let found = OPERATORS.into_iter().find(|known| Some(known.name) == name);
        found.ok_or_else(|| LegacyError::Unknown("ComparisonOperator", excerpt(attribute)))
    }

    pub(super) fn has_operands(self) -> bool {
        !self.takes_count(0)
    }

    pub(super) fn condition(
        self,
        attribute: String,
        operands: Vec<UncheckedValue>,
    ) -> Result<Condition, LegacyError> {
        let values: Vec<_> =
            operands.into_iter().map(UncheckedValue::check).collect::<Result<_, _>>()?;
        self.check(&values)?;
        let path = path_to(attribute)?;
        let subject = Operand::Path(path.clone());
        let mut operands = values.into_iter().map(Operand::Value);
        let mut next = || operands.next().expect("the number of operands is checked");
        Ok(match self.meaning {
            Meaning::Compare(comparator) => Condition::Compare(subject, comparator, next()),
            Meaning::Between => Condition::Between(subject, next(), next()),
            Meaning::In => Condition::In(subject, operands.collect()),
            Meaning::Absent => Condition::NotExists(path),
            Meaning::Present => Condition::Exists(path),
            Meaning::BeginsWith => Condition::BeginsWith(subject, next()),
            Meaning::Contains => Condition::Contains(subject, next()),
            // Unlike `NOT contains(...)` in an expression, this operator is false for a missing attribute.
            Meaning::NotContains => Condition::And(vec![
                Condition::Exists(path),
                Condition::Not(Box::new(Condition::Contains(subject, next()))),
            ]),
        })
    }

    fn check(self, values: &[AttributeValue]) -> Result<(), LegacyError> {
        if !self.takes_count(values.len()) {
            return Err(LegacyError::OperandCount(self.name));
        }
        let Some(found) = values.first().map(AttributeValue::attribute_type) else { return Ok(()) };
        if values.iter().any(|value| value.attribute_type() != found) {
            return Err(LegacyError::MixedTypes);
        }
        if !self.takes_type(found) {
            return Err(LegacyError::OperandType(self.name, found));
        }
        match (self.meaning, values) {
            (Meaning::Between, [low, high])
                if low.compare(high).is_some_and(|order| order.is_gt()) =>
            {
                Err(LegacyError::BoundOrder)
            }
            _ => Ok(()),
        }
    }

    fn takes_count(self, count: usize) -> bool {
        match self.meaning {
            Meaning::Absent | Meaning::Present => count == 0,
            Meaning::Between => count == 2,
            Meaning::In => count >= 1,
            _ => count == 1,
        }
    }

    fn takes_type(self, found: AttributeType) -> bool {
        match self.meaning {
            Meaning::Compare(Comparator::Equal | Comparator::NotEqual) => true,
            Meaning::BeginsWith => matches!(found, AttributeType::String | AttributeType::Binary),
            _ => found.is_ordered(),
        }
    }
}
