//! Changes of the access rules. Each change is idempotent, so an operator may repeat one whose outcome is unknown.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Access, AccessError, Grant, Hex, Role, TOKEN_ID_BYTES, check_prefix};
use crate::{ClusterRecord, Epoch, Quota, QuotaChange, WallTime};

/// How long a revocation outlives its certificate, in milliseconds. Each node judges a certificate by its own clock,
/// which may be behind. An expired token stays as long, so that the audit log can name it.
pub(super) const KEPT_AFTER_EXPIRY_MS: u64 = 7 * 86_400_000;

/// Maximum number of entries that the description of a change names.
const SHOWN_MAX: usize = 32;

/// A change of the access rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Set the default role; `None` removes it from the record.
    SetDefault(Option<Role>),
    /// Give a client a role.
    Grant {
        /// The client's name.
        name: String,
        /// The role and its tables.
        grant: Grant,
        /// Whether the client keeps its other roles in the record.
        adds: bool,
    },
    /// Remove the roles of the client with this name from the record.
    Forget(String),
    /// Add these tokens and revocations, and those of these roles and quotas about which the record says nothing yet.
    Add(Access),
    /// Delete the tokens with these hashes.
    DeleteTokens(BTreeSet<[u8; 32]>),
    /// Remove the revocations with these serial numbers.
    ForgetRevoked(BTreeSet<Vec<u8>>),
    /// Change the limits of all tables with a prefix together.
    Quota {
        /// The beginning of their names and a star: `shop-*`.
        prefix: String,
        /// The changes.
        changes: Vec<QuotaChange>,
    },
}

impl AccessChange {
    /// Whether the change concerns the quotas of prefixes.
    pub fn has_quotas(&self) -> bool {
        match self {
            Self::Add(rules) => !rules.quotas.is_empty(),
            other => matches!(other, Self::Quota { .. }),
        }
    }
}

/// One line for the audit log.
impl fmt::Display for AccessChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<String> = match self {
            Self::SetDefault(Some(role)) => return write!(f, "set the default role to {role}"),
            Self::SetDefault(None) => return write!(f, "forget the default role"),
            Self::Grant { name, grant, adds: false } => return write!(f, "grant {name} {grant}"),
            Self::Grant { name, grant, adds: true } => {
                return write!(f, "grant {name} also {grant}");
            }
            Self::Forget(name) => return write!(f, "forget the roles of {name}"),
            Self::Quota { prefix, changes } => {
                let is_measured = changes.iter().all(|it| matches!(it, QuotaChange::Measured(_)));
                let verb = if is_measured { "note the size" } else { "change the quota" };
                return write!(f, "{verb} of {}", super::beginning(prefix));
            }
            Self::Add(rules) => {
                let default =
                    rules.default_role.iter().map(|role| format!("add the default role {role}"));
                let clients = rules.clients.keys().map(|name| format!("add the roles of {name}"));
                let tokens =
                    rules.tokens.iter().map(|it| format!("add token {} of {}", it.id(), it.name));
                let revoked = rules.revoked.iter().map(|it| format!("revoke {}", Hex(&it.serial)));
                let quotas = rules.quotas.keys().map(|name| format!("add the quota of {name}"));
                default
                    .chain(clients)
                    .chain(tokens)
                    .chain(revoked)
                    .chain(quotas)
                    .take(SHOWN_MAX)
                    .collect()
            }
            Self::DeleteTokens(hashes) => hashes
                .iter()
                .take(SHOWN_MAX)
                .map(|hash| format!("delete token {}", Hex(&hash[..TOKEN_ID_BYTES])))
                .collect(),
            Self::ForgetRevoked(serials) => serials
                .iter()
                .take(SHOWN_MAX)
                .map(|serial| format!("forget the revocation of {}", Hex(serial)))
                .collect(),
        };
        f.write_str(&parts.join("; "))
    }
}

impl ClusterRecord {
    /// The access rules. A record as clients get it has none.
    pub fn access(&self) -> &Access {
        self.extension.as_ref().map_or(Access::NONE, |extension| &extension.access)
    }

    /// The next version, with a change of the access rules. `now` decides which revocations and tokens have become superfluous.
    ///
    /// A change that has no effect gives a new version too. This record may be outdated, and only a decided version
    /// proves that the change holds.
    pub fn with_access(&self, change: &AccessChange, now: WallTime) -> Result<Self, AccessError> {
        let mut next = Self { epoch: Epoch(self.epoch.0 + 1), ..self.clone() };
        let access = &mut next.extension.get_or_insert_default().access;
        access.apply(change)?;
        let is_needed = |expires: WallTime| now.0 < expires.0.saturating_add(KEPT_AFTER_EXPIRY_MS);
        access.revoked.retain(|revocation| revocation.expires.is_none_or(is_needed));
        access.tokens.retain(|token| token.expires.is_none_or(is_needed));
        access.check()?;
        if !access.quotas.is_empty() {
            next.upgrade();
        }
        Ok(next)
    }
}

impl Access {
    fn apply(&mut self, change: &AccessChange) -> Result<(), AccessError> {
        match change {
            AccessChange::SetDefault(role) => self.default_role = *role,
            AccessChange::Grant { name, grant, adds } => {
                let grants = self.clients.entry(name.clone()).or_default();
                grants.retain(|other| other == grant || (*adds && other.role != Role::None));
                if !grants.contains(grant) {
                    grants.push(grant.clone());
                }
            }
            AccessChange::Forget(name) => drop(self.clients.remove(name)),
            AccessChange::Add(other) => {
                // Refuse a huge request before any of it is copied.
                other.check()?;
                self.add(other);
            }
            AccessChange::DeleteTokens(hashes) => {
                self.tokens.retain(|token| !hashes.contains(&token.hash));
            }
            AccessChange::ForgetRevoked(serials) => {
                self.revoked.retain(|revocation| !serials.contains(&revocation.serial));
            }
            AccessChange::Quota { prefix, changes } => {
                check_prefix(prefix)?;
                let before = self.quotas.remove(prefix).unwrap_or_default();
                let quota = changes.iter().copied().fold(before, Quota::changed);
                self.quotas.extend(quota.is_set().then(|| (prefix.clone(), quota)));
            }
        }
        Ok(())
    }

    /// Adds the rules of `other` about which these rules say nothing.
    pub fn add(&mut self, other: &Self) {
        let mut missing = other.without(self);
        self.default_role = self.default_role.or(missing.default_role);
        self.clients.append(&mut missing.clients);
        self.tokens.append(&mut missing.tokens);
        self.uses_tokens |= !self.tokens.is_empty();
        self.revoked.append(&mut missing.revoked);
        self.quotas.append(&mut missing.quotas);
    }

    /// Those of these rules about which `other` says nothing, each once.
    pub fn without(&self, other: &Self) -> Self {
        let mut hashes: BTreeSet<_> = other.tokens.iter().map(|token| token.hash).collect();
        let mut certificates: BTreeSet<_> =
            other.revoked.iter().map(|it| it.certificate()).collect();
        let clients = self.clients.iter().filter(|(name, _)| !other.clients.contains_key(*name));
        let revoked = self.revoked.iter().filter(|it| certificates.insert(it.certificate()));
        let quotas = self.quotas.iter().filter(|(name, _)| !other.quotas.contains_key(*name));
        Self {
            default_role: self.default_role.filter(|_| other.default_role.is_none()),
            clients: clients.map(|(name, grants)| (name.clone(), grants.clone())).collect(),
            tokens: self.tokens.iter().filter(|token| hashes.insert(token.hash)).cloned().collect(),
            uses_tokens: false,
            revoked: revoked.cloned().collect(),
            // The size was that of other tables.
            quotas: quotas
                .map(|(name, it)| (name.clone(), Quota { is_full: false, ..*it }))
                .collect(),
        }
    }
}
