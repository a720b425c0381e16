//! The access rules in the cluster record: roles of clients, access tokens, revoked certificates, and the quotas of prefixes.
//!
//! A client may ask any member, so the member with the fewest rules decides what the client can do. Rules in the record
//! reach every member, also one that joins later or has lost its disk.
//!
//! The record is copied into snapshots, so it holds no secret: of an access token it has only the hash.

mod change;
mod role;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

pub use change::AccessChange;
pub use role::{Grant, ParseRoleError, Role};

use crate::{Quota, WallTime};

/// Maximum number of entries. A token, a revocation, a quota, and a role for one table or for all count as one entry each.
pub const ENTRIES_MAX: usize = 4_096;
/// Maximum length of the name of a client or of an authority, in characters.
pub const NAME_LENGTH_MAX: usize = 255;
/// Maximum length of a serial number, in bytes (RFC 5280).
pub const SERIAL_BYTES_MAX: usize = 20;
/// Length of a token's id, in bytes.
const TOKEN_ID_BYTES: usize = 4;

/// Roles, access tokens and revocations.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Access {
    /// The role of clients without any other; `None` leaves the choice to each node's configuration.
    pub default_role: Option<Role>,
    /// Roles by the client's name. They replace the roles in configurations, certificates and tokens.
    pub clients: BTreeMap<String, Vec<Grant>>,
    /// The access tokens, oldest first.
    pub tokens: Vec<AccessToken>,
    /// Whether there has ever been a token. To delete the last token must not open HTTP to callers without one.
    pub uses_tokens: bool,
    /// The revoked certificates.
    pub revoked: Vec<Revocation>,
    /// The limits of all tables with a prefix together, by that prefix: `shop-*`. The previous release cannot decode them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub quotas: BTreeMap<String, Quota>,
}

/// What a node needs to recognise an access token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessToken {
    /// The client for which the token stands. A client may have several tokens.
    pub name: String,
    /// The SHA-256 of the token.
    pub hash: [u8; 32],
    /// The salt with which the token was derived from the token secret; `None` for a token from a file.
    pub salt: Option<[u8; 16]>,
    /// The token's own roles, which count like those in a certificate.
    pub grants: Option<Vec<Grant>>,
    /// From when on the token is refused, by the corrected clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<WallTime>,
}

/// A revoked certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// The common name of the authority that has issued the certificate.
    pub issuer: String,
    /// The serial number, without leading zeros.
    pub serial: Vec<u8>,
    /// When the certificate expires; `None` if only its serial number is known.
    pub expires: Option<WallTime>,
}

/// Rules that the record cannot hold. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccessError {
    /// The name of a client or of an authority is empty, too long, or not printable.
    #[error("{0:?} is no name: write 1 to {NAME_LENGTH_MAX} printable characters")]
    Name(String),
    /// No table can have this name.
    #[error(
        "no table can be called {0:?}: a name has 1 to 64 letters, digits, '_', '-' and '.', and may end with '*'"
    )]
    Table(String),
    /// A prefix is longer than what the record keeps of a long name.
    #[error("the prefix {0:?} has more than {max} characters: shorten it", max = crate::TableSchema::BEGINNING_BYTES)]
    Prefix(String),
    /// A quota for several tables was given a whole name.
    #[error(
        "{0:?} is no prefix: write its beginning and a star, such as 'shop-*'; `quoit tables alter` sets the quota of one table"
    )]
    NoPrefix(String),
    /// The role `monitor` was limited to tables.
    #[error("the role monitor is for the whole cluster: leave out the tables")]
    MonitorOfTables,
    /// A serial number is too long.
    #[error("a serial number has at most {SERIAL_BYTES_MAX} bytes")]
    Serial,
    /// The limit of entries is exceeded.
    #[error(
        "the cluster would have {0} roles, tokens and revocations, and {ENTRIES_MAX} is the limit: remove some with \
         `quoit access forget` or `quoit token delete`"
    )]
    TooMany(usize),
}

impl Access {
    /// No rules at all.
    pub const NONE: &Self = &Self {
        default_role: None,
        clients: BTreeMap::new(),
        tokens: Vec::new(),
        uses_tokens: false,
        revoked: Vec::new(),
        quotas: BTreeMap::new(),
    };

    /// Checks the names and the limits. Together they bound the size of the record.
    pub fn check(&self) -> Result<(), AccessError> {
        let of_tokens =
            self.tokens.iter().map(|it| (&it.name, it.grants.as_deref().unwrap_or(&[])));
        let named = self.clients.iter().map(|(name, grants)| (name, &grants[..])).chain(of_tokens);
        let mut entries = self.revoked.len() + self.quotas.len();
        self.quotas.keys().try_for_each(|prefix| check_prefix(prefix))?;
        for (name, grants) in named {
            check_name(name)?;
            entries += grants.iter().map(|grant| grant.tables.len().max(1)).sum::<usize>().max(1);
            grants.iter().try_for_each(Grant::check)?;
        }
        for revocation in &self.revoked {
            check_name(&revocation.issuer)?;
            if revocation.serial.len() > SERIAL_BYTES_MAX {
                return Err(AccessError::Serial);
            }
        }
        if entries > ENTRIES_MAX { Err(AccessError::TooMany(entries)) } else { Ok(()) }
    }
}

impl AccessToken {
    /// Whether the token is refused at this time.
    pub fn has_expired(&self, now: WallTime) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// The beginning of the hash, by which operators tell the tokens of one client apart.
    pub fn id(&self) -> Hex<'_> {
        Hex(&self.hash[..TOKEN_ID_BYTES])
    }
}

impl Revocation {
    /// The issuer and the serial number, which identify the certificate.
    pub fn certificate(&self) -> (&str, &[u8]) {
        (&self.issuer, &self.serial)
    }
}

/// Shows bytes as hexadecimal digits.
#[derive(Debug, Clone, Copy)]
pub struct Hex<'a>(pub &'a [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

fn check_prefix(prefix: &str) -> Result<(), AccessError> {
    if Grant::prefix_of(prefix).is_none() {
        return Err(AccessError::NoPrefix(beginning(prefix)));
    }
    Grant { role: Role::Admin, tables: vec![prefix.to_owned()] }.check()
}

fn check_name(name: &str) -> Result<(), AccessError> {
    let fits = (1..=NAME_LENGTH_MAX).contains(&name.chars().count());
    match fits && !name.chars().any(char::is_control) {
        true => Ok(()),
        false => Err(AccessError::Name(beginning(name))),
    }
}

/// As much of a wrong name as an error shows.
fn beginning(name: &str) -> String {
    name.chars().take(80).collect()
}

#[cfg(test)]
mod tests;
