//! Fingerprints of the roles and revocations that a node reads from its own files.
//!
//! A client may ask any member, so the member with the fewest rules decides what it can do. Each node reports its
//! fingerprints in its status. `quoit status` compares them, and so does a node before it joins.
//!
//! Nodes of different versions compare fingerprints: the way in which they are computed must not change.

use std::collections::BTreeSet;

use aws_lc_rs::digest::{SHA256, digest};
use quoit_protocol::status::{NodeStatus, REVOKED_FINGERPRINT, ROLES_FINGERPRINT};

use crate::authority::{Parsed, ParsedList};
use crate::config::AccessRules;
use crate::transport::TlsMaterial;

/// The fingerprints of a node. They depend on what the rules say, not on how the files are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileRules {
    roles: u64,
    revoked: u64,
}

impl FileRules {
    /// The fingerprints of files that have been checked.
    pub(crate) fn of(rules: &AccessRules, tls: &TlsMaterial) -> Self {
        Self { roles: fingerprint(&rules.statements()), revoked: fingerprint(&revoked(tls)) }
    }

    /// The fingerprints in a node's status; `None` if its version reports none.
    pub(crate) fn reported(status: &NodeStatus) -> Option<Self> {
        let roles = status.counter(ROLES_FINGERPRINT)?;
        Some(Self { roles, revoked: status.counter(REVOKED_FINGERPRINT)? })
    }

    /// Adds the fingerprints to this node's status.
    pub(crate) fn report(self, status: &mut NodeStatus) {
        status.counters.push((ROLES_FINGERPRINT.to_owned(), self.roles));
        status.counters.push((REVOKED_FINGERPRINT.to_owned(), self.revoked));
    }

    /// Says in what these rules differ from others, for people; `None` if they are equal.
    pub(crate) fn difference(self, other: Self) -> Option<&'static str> {
        match (self.roles == other.roles, self.revoked == other.revoked) {
            (true, true) => None,
            (false, true) => Some("roles ([access])"),
            (true, false) => Some("revoked certificates ([tls] revoked)"),
            (false, false) => Some("roles ([access]) and revoked certificates ([tls] revoked)"),
        }
    }
}

/// The issuer and the serial number of each revoked certificate. Authorities that are only for HTTP are left out, because
/// a node that does not trust them needs no list of them.
fn revoked(tls: &TlsMaterial) -> BTreeSet<(String, Vec<u8>)> {
    let authorities = Parsed::read_pem(&tls.authority_pem).unwrap_or_default();
    let lists = ParsedList::read_pem(&tls.revoked_pem).unwrap_or_default();
    let newest_of = |authority: &Parsed| {
        let own = lists.iter().filter(|list| list.issuer == authority.subject);
        own.max_by_key(|list| list.number)
    };
    let lists = authorities.iter().filter_map(newest_of);
    let entries = lists.flat_map(|list| list.revoked.iter().map(move |entry| (list, entry)));
    entries.map(|(list, (serial, _))| (list.issuer.clone(), serial.clone())).collect()
}

/// 48 bits of a hash: all readers of JSON take such a number exactly.
fn fingerprint(rules: &impl serde::Serialize) -> u64 {
    let bytes = rmp_serde::to_vec(rules).expect("plain data always encodes into memory");
    let hash = digest(&SHA256, &bytes);
    hash.as_ref()[..6].iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use quoit_core::access::{Grant, Role};

    use super::*;
    use crate::config::AccessSettings;

    fn roles(grants: &[(Role, &[&str])], is_local: bool) -> u64 {
        let grants = grants.iter().map(|(role, tables)| Grant {
            role: *role,
            tables: tables.iter().map(|table| (*table).to_owned()).collect(),
        });
        let clients = [("shop".to_owned(), grants.collect())].into();
        fingerprint(&AccessSettings { default_role: None, clients }.rules(is_local).statements())
    }

    #[test]
    fn the_fingerprint_of_roles_depends_on_each_rule_and_not_on_their_order() {
        let read = Role::ReadOnly;
        let both = roles(&[(read, &["a", "b"])], false);
        assert_eq!(both, roles(&[(read, &["b"]), (read, &["a"])], false));
        assert_ne!(both, roles(&[(read, &["a"])], false));
        assert_ne!(both, roles(&[(read, &[])], false));
        assert_ne!(both, roles(&[(Role::ReadWrite, &["a", "b"])], false));
        assert_ne!(both, roles(&[(read, &["a", "b"])], true), "the default role differs");
    }
}
