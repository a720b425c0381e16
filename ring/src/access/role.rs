//! Roles, and the tables for which they are valid.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{AccessError, beginning};
use crate::TableSchema;
use crate::table::is_table_name;

/// A set of permissions. Each role includes the permissions of the roles before it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum Role {
    /// No permissions.
    #[default]
    None,
    /// See the state of nodes, but no keys and no values.
    Monitor,
    /// Also read, scan and export.
    ReadOnly,
    /// Also write and delete.
    ReadWrite,
    /// Also create, alter and drop tables. If the role is valid for all tables: also operate the cluster.
    Admin,
}

impl Role {
    /// All roles, from the fewest permissions to the most.
    pub const ALL: [Self; 5] =
        [Self::None, Self::Monitor, Self::ReadOnly, Self::ReadWrite, Self::Admin];

    /// Name of the role in configurations, certificates and commands.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Monitor => "monitor",
            Self::ReadOnly => "read-only",
            Self::ReadWrite => "read-write",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The text is not the name of a role.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is no role: choose \"none\", \"monitor\", \"read-only\", \"read-write\" or \"admin\""
)]
pub struct ParseRoleError(String);

impl FromStr for Role {
    type Err = ParseRoleError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|role| role.name() == text);
        found.ok_or_else(|| ParseRoleError(text.chars().take(64).collect()))
    }
}

/// A role and the tables for which it is valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The role.
    pub role: Role,
    /// Names of the tables, or their beginnings, such as `shop-*`; empty for all tables.
    pub tables: Vec<String>,
}

impl Grant {
    /// The beginning of names for which an entry of [`Grant::tables`] stands; `None` if the entry is a whole name.
    pub fn prefix_of(entry: &str) -> Option<&str> {
        entry.strip_suffix('*')
    }

    /// Refuses a grant that would give less than it seems to.
    pub fn check(&self) -> Result<(), AccessError> {
        if self.role == Role::Monitor && !self.tables.is_empty() {
            return Err(AccessError::MonitorOfTables);
        }
        let mut prefixes = self.tables.iter().filter_map(|it| Self::prefix_of(it));
        if let Some(long) = prefixes.find(|it| it.len() > TableSchema::BEGINNING_BYTES) {
            return Err(AccessError::Prefix(beginning(long)));
        }
        let wrong = self.tables.iter().find(|it| !is_table_name(Self::prefix_of(it).unwrap_or(it)));
        wrong.map_or(Ok(()), |table| Err(AccessError::Table(beginning(table))))
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.tables.is_empty() {
            true => write!(f, "{}", self.role),
            false => write!(f, "{} in {}", self.role, self.tables.join(", ")),
        }
    }
}
