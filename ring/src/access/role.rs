//! Roles, and the tables for which they are valid.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A set of permissions. Each role includes the permissions of the roles before it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum Role {
    /// No permissions.
    #[default]
    None,
    /// Read, scan and export.
    ReadOnly,
    /// Also write and delete.
    ReadWrite,
    /// Also create, alter and drop tables. If the role is valid for all tables: also operate the cluster.
    Admin,
}

impl Role {
    /// All roles, from the fewest permissions to the most.
    pub const ALL: [Self; 4] = [Self::None, Self::ReadOnly, Self::ReadWrite, Self::Admin];

    /// Name of the role in configurations, certificates and commands.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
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
#[error("{0:?} is no role: choose \"none\", \"read-only\", \"read-write\" or \"admin\"")]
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
    /// Names of the tables; empty for all tables.
    pub tables: Vec<String>,
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.tables.is_empty() {
            true => write!(f, "{}", self.role),
            false => write!(f, "{} in {}", self.role, self.tables.join(", ")),
        }
    }
}
