//! Conditions and updates in messages: the format byte 1, then the nodes of the tree, each before its children.
//!
//! A node is its number, followed by its fields in the order of their declaration. A list of children begins with their
//! count. A path is a count and its steps. An update is a byte that is 1 for `AttributeUpdates`, and its actions.
//!
//! The writer and the reader apply the same limits, so a receiver accepts whatever a sender can encode.

use super::{DecodeError, TreeError};
use crate::limits::{CONDITION_NODES_MAX, UPDATE_NODES_MAX};
use crate::{Condition, Update};

mod reading;
mod writing;

use reading::TreeReader;
use writing::TreeWriter;

const FORMAT: u8 = 1;

/// The numbers of the nodes. Never change a number, and never use one again.
mod node {
    pub(super) const NAME: u8 = 1;
    pub(super) const INDEX: u8 = 2;

    pub(super) const PATH: u8 = 3;
    pub(super) const VALUE: u8 = 4;
    pub(super) const SIZE: u8 = 5;
    pub(super) const IF_NOT_EXISTS: u8 = 6;
    pub(super) const LIST_APPEND: u8 = 7;
    pub(super) const PLUS: u8 = 8;
    pub(super) const MINUS: u8 = 9;

    pub(super) const COMPARE: u8 = 16;
    pub(super) const BETWEEN: u8 = 17;
    pub(super) const IN: u8 = 18;
    pub(super) const EXISTS: u8 = 19;
    pub(super) const NOT_EXISTS: u8 = 20;
    pub(super) const HAS_TYPE: u8 = 21;
    pub(super) const BEGINS_WITH: u8 = 22;
    pub(super) const CONTAINS: u8 = 23;
    pub(super) const NOT: u8 = 24;
    pub(super) const AND: u8 = 25;
    pub(super) const OR: u8 = 26;

    pub(super) const SET: u8 = 32;
    pub(super) const REMOVE: u8 = 33;
    pub(super) const ADD: u8 = 34;
    pub(super) const DELETE: u8 = 35;
}

impl Condition {
    /// The bytes for a message. Never fails for a condition that this package has parsed, converted or decoded.
    pub fn encode(&self) -> Result<Vec<u8>, TreeError> {
        let mut writer = TreeWriter::new(CONDITION_NODES_MAX);
        writer.condition(self, 1)?;
        Ok(writer.finish())
    }

    /// The reverse of [`Condition::encode`], for any bytes. The size and the depth of the tree are limited.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = TreeReader::new(bytes, CONDITION_NODES_MAX)?;
        let condition = reader.condition(1)?;
        reader.finish()?;
        Ok(condition)
    }
}

impl Update {
    /// The bytes for a message. Never fails for an update that this package has parsed, converted or decoded.
    pub fn encode(&self) -> Result<Vec<u8>, TreeError> {
        let mut writer = TreeWriter::new(UPDATE_NODES_MAX);
        writer.update(self)?;
        Ok(writer.finish())
    }

    /// The reverse of [`Update::encode`], for any bytes. The size and the depth of the tree are limited.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = TreeReader::new(bytes, UPDATE_NODES_MAX)?;
        let update = reader.update()?;
        reader.finish()?;
        Ok(update)
    }
}
