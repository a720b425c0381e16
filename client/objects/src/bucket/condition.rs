//! The conditions of puts and deletes, which follow those of HTTP (RFC 9110, section 13.1).

use quoit_ring::WallTime;

use super::{Etag, ObjectInfo};
use crate::Error;

/// What a key must hold so that its object is replaced or deleted. The default is true for anything. Conditions are exact.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Condition {
    /// The key must have an object with one of these ETags.
    pub if_match: Option<Tags>,
    /// The key must have no object with one of these ETags.
    pub if_none_match: Option<Tags>,
    /// An object must have been written at this time. A later one with the same bytes has the same ETag.
    pub if_modified_at: Option<WallTime>,
}

/// Some ETags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tags {
    /// The ETag of any object: `*`.
    Any,
    /// These ones.
    OneOf(Vec<Etag>),
}

impl Condition {
    /// The key has no object.
    pub fn absent() -> Self {
        Self { if_none_match: Some(Tags::Any), ..Self::default() }
    }

    /// The key has an object with this ETag.
    pub fn etag(etag: Etag) -> Self {
        Self { if_match: Some(Tags::OneOf(vec![etag])), ..Self::default() }
    }

    /// The key still has this object.
    pub fn unchanged(info: &ObjectInfo) -> Self {
        Self { if_modified_at: Some(info.modified), ..Self::etag(info.etag) }
    }

    /// The condition of the headers `If-Match` and `If-None-Match`.
    pub fn of_headers(if_match: Option<&str>, if_none_match: Option<&str>) -> Self {
        Self {
            if_match: if_match.map(Tags::parse),
            if_none_match: if_none_match.map(Tags::parse),
            if_modified_at: None,
        }
    }

    /// Whether the condition asks for nothing.
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Checks the condition against what a key holds.
    ///
    /// # Errors
    /// [`Error::NoObject`] or [`Error::ConditionFalse`].
    pub fn check(&self, present: Option<&ObjectInfo>) -> Result<(), Error> {
        let Some(present) = present else {
            return if self.if_match.is_some() { Err(Error::NoObject) } else { Ok(()) };
        };
        let holds = self.if_match.as_ref().is_none_or(|tags| tags.contains(present.etag))
            && self.if_none_match.as_ref().is_none_or(|tags| !tags.contains(present.etag))
            && self.if_modified_at.is_none_or(|at| at == present.modified);
        if holds { Ok(()) } else { Err(Error::ConditionFalse) }
    }
}

impl Tags {
    /// Reads the value of a header. A text that is no ETag of Quoit matches no object.
    pub fn parse(header: &str) -> Self {
        match header.trim().trim_matches('"') {
            "*" => Self::Any,
            _ => Self::OneOf(
                header
                    .split(',')
                    .filter_map(|it| Etag::parse(it.trim().trim_start_matches("W/")))
                    .collect(),
            ),
        }
    }

    /// Whether an ETag is among these.
    pub fn contains(&self, etag: Etag) -> bool {
        match self {
            Self::Any => true,
            Self::OneOf(tags) => tags.contains(&etag),
        }
    }
}
