//! The access rules that a node reads from its own files, and their fingerprints.
//!
//! A client may ask any member, so the member with the fewest rules decides what it can do. Each node reports its
//! fingerprints in its status. `quoit status` compares them, and so does a node before it joins. Rules about which the
//! cluster record says something are left out, because the record reaches every member.
//!
//! Nodes of different versions compare fingerprints: the way in which they are computed must not change.

use std::collections::BTreeSet;
use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use quoit_certificates::authority::{
    AuthorityError, CLUSTER_SECRET, ClusterSecret, Parsed, ParsedList,
};
use quoit_certificates::material::{TlsMaterial, revocation_lists};
use quoit_certificates::roles::{AccessRules, AccessSettings};
use quoit_protocol::status::{
    NodeStatus, REVOKED_FINGERPRINT, ROLES_FINGERPRINT, SERVES_BACKUPS, SERVES_HTTP, SERVES_S3,
};
use quoit_ring::access::{Access, AccessToken, Grant, Revocation};

/// What the files of a node say about access.
#[derive(Debug, Default)]
pub struct FileRules {
    /// The roles, with the default role filled in.
    pub(crate) roles: AccessRules,
    /// The rules as they are written, for `quoit access import`.
    pub(crate) written: Access,
    pub(crate) secret: Option<ClusterSecret>,
    /// Whether the node verifies signatures, for which it needs the secret.
    serves_data: bool,
    /// The names of the cluster's own authorities.
    authorities: Vec<String>,
    /// The entries of the status that say what the node is configured to serve.
    pub(crate) services: Vec<(&'static str, bool)>,
}

/// The token secret cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[error("the token secret (access.secret_file) is unusable")]
pub struct SecretError(#[source] AuthorityError);

/// Reads the token secret. By default, it is beside `key_file`, the node's private key.
pub fn read_secret(
    settings: &AccessSettings,
    key_file: &Path,
) -> Result<Option<ClusterSecret>, SecretError> {
    match &settings.secret_file {
        Some(path) => ClusterSecret::read(path).map(Some).map_err(SecretError),
        // The configuration does not name this file, so the file must not keep the node from starting.
        None => Ok(ClusterSecret::read(&key_file.with_file_name(CLUSTER_SECRET)).ok()),
    }
}

impl FileRules {
    /// The rules of files that have been checked. `serves_data` says whether the node serves data by HTTP.
    pub fn new(
        settings: &AccessSettings,
        secret: Option<ClusterSecret>,
        serves_data: bool,
        roles: AccessRules,
        tls: &TlsMaterial,
        tokens: &[AccessToken],
    ) -> Self {
        let written = Access {
            default_role: settings.default_role,
            clients: settings.clients.clone(),
            tokens: tokens.to_vec(),
            uses_tokens: !tokens.is_empty(),
            revoked: revocations(tls),
            ..Access::default()
        };
        let authorities = Parsed::read_pem(&tls.authority_pem).unwrap_or_default();
        let authorities = authorities.into_iter().map(|authority| authority.subject).collect();
        Self { roles, written, secret, serves_data, authorities, services: Vec::new() }
    }

    /// Lets the status say whether the node has the S3 endpoint, and the settings for backups.
    pub fn serving(self, s3: bool, backups: bool) -> Self {
        Self {
            services: vec![
                (SERVES_HTTP, self.serves_data),
                (SERVES_S3, s3),
                (SERVES_BACKUPS, backups),
            ],
            ..self
        }
    }

    /// A problem for the node's status, if the node lacks the secret of some `recorded` tokens.
    pub(crate) fn secret_problem(&self, recorded: &Access) -> Option<String> {
        let is_known = |token: &AccessToken| {
            self.secret.as_ref().is_some_and(|secret| secret.recover(token).is_some())
                || self.written.tokens.iter().any(|line| line.hash == token.hash)
        };
        let derived =
            recorded.tokens.iter().filter(|token| self.serves_data && token.salt.is_some());
        let mut unknown = derived.filter(|token| !is_known(token));
        let first = unknown.next()?;
        let more = match unknown.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        Some(format!(
            "it lacks the token secret for token {} of {}{more}, and refuses them: give it the \
             cluster.secret of the other nodes and reload it, or replace these tokens",
            first.id(),
            first.name
        ))
    }

    /// The fingerprints of the rules that still count beside the `recorded` ones.
    pub fn fingerprints(&self, recorded: &Access) -> Fingerprints {
        let Access { clients, revoked, .. } = self.written.without(recorded);
        // A client, a role and a table each. `None` stands for all clients, and for all tables.
        let default_role = recorded.default_role.unwrap_or(self.roles.default_role());
        let mut roles = BTreeSet::from([(None, default_role.name(), None)]);
        for (name, grants) in &clients {
            for Grant { role, tables } in grants {
                let tables = tables.iter().map(Some).chain(tables.is_empty().then_some(None));
                roles.extend(tables.map(|table| (Some(name), role.name(), table)));
            }
        }
        // A node that does not trust an authority of HTTP clients needs no list of that authority.
        let own = revoked.iter().filter(|it| self.authorities.contains(&it.issuer));
        let revoked: BTreeSet<_> = own.map(Revocation::certificate).collect();
        Fingerprints { roles: fingerprint(&roles), revoked: fingerprint(&revoked) }
    }
}

/// The entries of the lists that TLS uses. A list does not say when its certificates expire.
fn revocations(tls: &TlsMaterial) -> Vec<Revocation> {
    let lists = revocation_lists(tls).unwrap_or_default();
    let entries = lists.iter().flat_map(ParsedList::read).flat_map(|list| {
        let entry =
            move |(serial, _)| Revocation { issuer: list.issuer.clone(), serial, expires: None };
        list.revoked.into_iter().map(entry)
    });
    entries.collect()
}

/// The fingerprints of a node. They depend on what the rules say, not on how the files are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprints {
    roles: u64,
    revoked: u64,
}

impl Fingerprints {
    /// The fingerprints in a node's status; `None` if its version reports none.
    pub fn reported(status: &NodeStatus) -> Option<Self> {
        let roles = status.counter(ROLES_FINGERPRINT)?;
        Some(Self { roles, revoked: status.counter(REVOKED_FINGERPRINT)? })
    }

    /// Adds the fingerprints to this node's status.
    pub(crate) fn report(self, status: &mut NodeStatus) {
        status.counters.push((ROLES_FINGERPRINT.to_owned(), self.roles));
        status.counters.push((REVOKED_FINGERPRINT.to_owned(), self.revoked));
    }

    /// Says in what these rules differ from others, for people; `None` if they are equal.
    pub fn difference(self, other: Self) -> Option<&'static str> {
        match (self.roles == other.roles, self.revoked == other.revoked) {
            (true, true) => None,
            (false, true) => Some("roles ([access])"),
            (true, false) => Some("revoked certificates ([tls] revoked)"),
            (false, false) => Some("roles ([access]) and revoked certificates ([tls] revoked)"),
        }
    }
}

/// 48 bits of a hash: all readers of JSON take such a number exactly.
fn fingerprint(rules: &impl serde::Serialize) -> u64 {
    let bytes = rmp_serde::to_vec(rules).expect("plain data always encodes into memory");
    let hash = digest(&SHA256, &bytes);
    hash.as_ref()[..6].iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use quoit_ring::access::Role;

    use super::*;

    fn roles(grants: &[(Role, &[&str])], is_local: bool) -> u64 {
        let grants = grants.iter().map(|(role, tables)| Grant {
            role: *role,
            tables: tables.iter().map(|table| (*table).to_owned()).collect(),
        });
        let clients = [("shop".to_owned(), grants.collect())].into();
        let (roles, written) =
            (AccessSettings::default().rules(is_local), Access { clients, ..Access::default() });
        FileRules { roles, written, ..FileRules::default() }.fingerprints(Access::NONE).roles
    }

    #[test]
    fn rules_that_the_record_has_are_no_difference() {
        let written = Access {
            clients: [("shop".to_owned(), vec![Grant { role: Role::None, tables: Vec::new() }])]
                .into(),
            revoked: vec![Revocation { issuer: "ca".to_owned(), serial: vec![1], expires: None }],
            ..Access::default()
        };
        let full =
            FileRules { written, authorities: vec!["ca".to_owned()], ..FileRules::default() };
        let difference = |recorded| {
            full.fingerprints(recorded).difference(FileRules::default().fingerprints(recorded))
        };
        assert!(difference(Access::NONE).is_some_and(|text| text.contains(" and ")));
        assert_eq!(difference(&full.written), None);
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
