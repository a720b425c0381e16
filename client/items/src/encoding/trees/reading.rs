//! Reads trees from any bytes, within the limits of depth, nodes and size.

use super::{FORMAT, node};
use crate::encoding::{DecodeError, Reader};
use crate::limits::{LEVELS_MAX, SUBSTITUTED_BYTES_MAX, TREE_LEVELS_MAX};
use crate::{Action, Comparator, Condition, Operand, Path, Step, Term, Update};

pub(super) struct TreeReader<'a> {
    reader: Reader<'a>,
    allowed_nodes: usize,
}

impl<'a> TreeReader<'a> {
    pub(super) fn new(bytes: &'a [u8], allowed_nodes: usize) -> Result<Self, DecodeError> {
        Ok(Self { reader: Reader::new(bytes, FORMAT, SUBSTITUTED_BYTES_MAX)?, allowed_nodes })
    }

    pub(super) fn finish(self) -> Result<(), DecodeError> {
        self.reader.finish()
    }

    pub(super) fn condition(&mut self, level: usize) -> Result<Condition, DecodeError> {
        if level > TREE_LEVELS_MAX {
            return Err(DecodeError::TooDeep);
        }
        match self.node()? {
            node::NOT => self.condition(level + 1).map(|inner| Condition::Not(Box::new(inner))),
            node::AND => self.children(|tree| tree.condition(level + 1)).map(Condition::And),
            node::OR => self.children(|tree| tree.condition(level + 1)).map(Condition::Or),
            number => self.predicate(number),
        }
    }

    /// Separate from `condition`, so that the frames of the recursion stay small.
    fn predicate(&mut self, number: u8) -> Result<Condition, DecodeError> {
        Ok(match number {
            node::COMPARE => {
                Condition::Compare(self.operand()?, self.comparator()?, self.operand()?)
            }
            node::BETWEEN => Condition::Between(self.operand()?, self.operand()?, self.operand()?),
            node::IN => Condition::In(self.operand()?, self.children(Self::operand)?),
            node::EXISTS => Condition::Exists(self.path()?),
            node::NOT_EXISTS => Condition::NotExists(self.path()?),
            node::HAS_TYPE => Condition::HasType(self.operand()?, self.reader.attribute_type()?),
            node::BEGINS_WITH => Condition::BeginsWith(self.operand()?, self.operand()?),
            node::CONTAINS => Condition::Contains(self.operand()?, self.operand()?),
            _ => return Err(DecodeError::Malformed),
        })
    }

    fn comparator(&mut self) -> Result<Comparator, DecodeError> {
        let number = self.reader.byte()?;
        let found = Comparator::ALL.into_iter().find(|known| *known as u8 == number);
        found.ok_or(DecodeError::Malformed)
    }

    fn operand(&mut self) -> Result<Operand, DecodeError> {
        match self.node()? {
            node::PATH => self.path().map(Operand::Path),
            node::VALUE => self.reader.value(1).map(Operand::Value),
            node::SIZE => self.path().map(Operand::Size),
            _ => Err(DecodeError::Malformed),
        }
    }

    pub(super) fn update(&mut self) -> Result<Update, DecodeError> {
        let is_legacy = self.reader.flag()?;
        let update =
            Update::new(self.children(Self::action)?).map_err(|_| DecodeError::Malformed)?;
        Ok(if is_legacy { update.into_legacy() } else { update })
    }

    fn action(&mut self) -> Result<Action, DecodeError> {
        Ok(match self.node()? {
            node::SET => Action::Set(self.path()?, self.term(1)?),
            node::REMOVE => Action::Remove(self.path()?),
            node::ADD => Action::Add(self.path()?, self.reader.value(1)?),
            node::DELETE => Action::Delete(self.path()?, self.reader.value(1)?),
            _ => return Err(DecodeError::Malformed),
        })
    }

    fn term(&mut self, level: usize) -> Result<Term, DecodeError> {
        if level > TREE_LEVELS_MAX {
            return Err(DecodeError::TooDeep);
        }
        let combine = match self.node()? {
            node::PATH => return self.path().map(Term::Path),
            node::VALUE => return self.reader.value(1).map(Term::Value),
            node::IF_NOT_EXISTS => return Ok(Term::IfNotExists(self.path()?, self.inner(level)?)),
            node::LIST_APPEND => Term::ListAppend,
            node::PLUS => Term::Plus,
            node::MINUS => Term::Minus,
            _ => return Err(DecodeError::Malformed),
        };
        Ok(combine(self.inner(level)?, self.inner(level)?))
    }

    fn inner(&mut self, level: usize) -> Result<Box<Term>, DecodeError> {
        self.term(level + 1).map(Box::new)
    }

    fn path(&mut self) -> Result<Path, DecodeError> {
        let steps = self.children(|tree| match tree.node()? {
            node::NAME => tree.reader.name().map(Step::Name),
            node::INDEX => tree.reader.integer().map(Step::Index),
            _ => Err(DecodeError::Malformed),
        })?;
        if steps.len() > LEVELS_MAX {
            return Err(DecodeError::TooDeep);
        }
        Path::from_steps(steps).ok_or(DecodeError::Malformed)
    }

    /// Reserves no memory for the count: nested nodes could each claim the whole limit.
    fn children<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let mut children = Vec::new();
        for _ in 0..self.reader.count()? {
            children.push(read(self)?);
        }
        Ok(children)
    }

    fn node(&mut self) -> Result<u8, DecodeError> {
        self.allowed_nodes = self.allowed_nodes.checked_sub(1).ok_or(DecodeError::TooLarge)?;
        self.reader.byte()
    }
}
