//! Writes trees, and checks their limits on the way.

use super::{FORMAT, node};
use crate::encoding::items::put_value;
use crate::encoding::{TreeError, put_integer, put_slice};
use crate::limits::{LEVELS_MAX, SUBSTITUTED_BYTES_MAX, TREE_LEVELS_MAX};
use crate::value::check_name;
use crate::{Action, AttributeValue, Condition, Operand, Path, Step, Term, Update};

type Written = Result<(), TreeError>;

pub(super) struct TreeWriter {
    out: Vec<u8>,
    allowed_nodes: usize,
    allowed_bytes: usize,
}

impl TreeWriter {
    pub(super) fn new(allowed_nodes: usize) -> Self {
        Self { out: vec![FORMAT], allowed_nodes, allowed_bytes: SUBSTITUTED_BYTES_MAX }
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.out
    }

    pub(super) fn condition(&mut self, condition: &Condition, level: usize) -> Written {
        if level > TREE_LEVELS_MAX {
            return Err(TreeError::TooDeep);
        }
        match condition {
            Condition::Compare(left, comparator, right) => {
                self.operator(node::COMPARE, &[left])?;
                self.out.push(*comparator as u8);
                self.operand(right)
            }
            Condition::Between(subject, low, high) => {
                self.operator(node::BETWEEN, &[subject, low, high])
            }
            Condition::In(subject, list) => {
                self.operator(node::IN, &[subject])?;
                put_integer(&mut self.out, list.len());
                list.iter().try_for_each(|operand| self.operand(operand))
            }
            Condition::Exists(path) => self.node_with_path(node::EXISTS, path),
            Condition::NotExists(path) => self.node_with_path(node::NOT_EXISTS, path),
            Condition::HasType(subject, wanted) => {
                self.operator(node::HAS_TYPE, &[subject]).map(|()| self.out.push(*wanted as u8))
            }
            Condition::BeginsWith(whole, part) => self.operator(node::BEGINS_WITH, &[whole, part]),
            Condition::Contains(whole, part) => self.operator(node::CONTAINS, &[whole, part]),
            Condition::Not(inner) => {
                self.node(node::NOT)?;
                self.condition(inner, level + 1)
            }
            Condition::And(parts) => self.junction(node::AND, parts, level),
            Condition::Or(parts) => self.junction(node::OR, parts, level),
        }
    }

    fn junction(&mut self, number: u8, parts: &[Condition], level: usize) -> Written {
        self.node(number)?;
        put_integer(&mut self.out, parts.len());
        parts.iter().try_for_each(|part| self.condition(part, level + 1))
    }

    fn operator(&mut self, number: u8, operands: &[&Operand]) -> Written {
        self.node(number)?;
        operands.iter().try_for_each(|operand| self.operand(operand))
    }

    fn operand(&mut self, operand: &Operand) -> Written {
        match operand {
            Operand::Path(path) => self.node_with_path(node::PATH, path),
            Operand::Value(value) => self.node(node::VALUE).and_then(|()| self.value(value)),
            Operand::Size(path) => self.node_with_path(node::SIZE, path),
        }
    }

    pub(super) fn update(&mut self, update: &Update) -> Written {
        self.out.push(update.is_legacy().into());
        put_integer(&mut self.out, update.actions().len());
        update.actions().iter().try_for_each(|action| match action {
            Action::Set(path, term) => {
                self.node_with_path(node::SET, path).and_then(|()| self.term(term, 1))
            }
            Action::Remove(path) => self.node_with_path(node::REMOVE, path),
            Action::Add(path, value) => {
                self.node_with_path(node::ADD, path).and_then(|()| self.value(value))
            }
            Action::Delete(path, value) => {
                self.node_with_path(node::DELETE, path).and_then(|()| self.value(value))
            }
        })
    }

    fn term(&mut self, term: &Term, level: usize) -> Written {
        if level > TREE_LEVELS_MAX {
            return Err(TreeError::TooDeep);
        }
        let (number, left, right) = match term {
            Term::Path(path) => return self.node_with_path(node::PATH, path),
            Term::Value(value) => return self.node(node::VALUE).and_then(|()| self.value(value)),
            Term::IfNotExists(path, fallback) => {
                self.node_with_path(node::IF_NOT_EXISTS, path)?;
                return self.term(fallback, level + 1);
            }
            Term::ListAppend(left, right) => (node::LIST_APPEND, left, right),
            Term::Plus(left, right) => (node::PLUS, left, right),
            Term::Minus(left, right) => (node::MINUS, left, right),
        };
        self.node(number)?;
        self.term(left, level + 1)?;
        self.term(right, level + 1)
    }

    fn node_with_path(&mut self, number: u8, path: &Path) -> Written {
        if path.steps().len() > LEVELS_MAX {
            return Err(TreeError::PathTooLong(path.steps().len()));
        }
        self.node(number)?;
        put_integer(&mut self.out, path.steps().len());
        for step in path.steps() {
            match step {
                Step::Name(name) => {
                    check_name(name)?;
                    self.charge(name.len())?;
                    self.node(node::NAME)?;
                    put_slice(&mut self.out, name.as_bytes());
                }
                Step::Index(index) => {
                    self.node(node::INDEX)?;
                    put_integer(&mut self.out, *index as usize);
                }
            }
        }
        Ok(())
    }

    fn value(&mut self, value: &AttributeValue) -> Written {
        value.check()?;
        self.charge(value.size_bytes())?;
        put_value(&mut self.out, value);
        Ok(())
    }

    fn node(&mut self, number: u8) -> Written {
        self.allowed_nodes = self.allowed_nodes.checked_sub(1).ok_or(TreeError::TooLarge)?;
        self.out.push(number);
        Ok(())
    }

    fn charge(&mut self, size_bytes: usize) -> Written {
        self.allowed_bytes =
            self.allowed_bytes.checked_sub(size_bytes).ok_or(TreeError::TooLarge)?;
        Ok(())
    }
}
