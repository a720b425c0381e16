//! The subject of a certificate: a node or a client, with its names and rights.

use quoit_protocol::rights::{Grant, Role};
use quoit_ring::{ClusterId, NodeId, NodeName};
use rcgen::{ExtendedKeyUsagePurpose, SanType};

use super::{AuthorityError, any_node_name};
use crate::bearer::{
    Bearer, NAME_LENGTH_MAX, NamedClient, UNNAMED, grant_uri, host_name, is_client_name,
};

/// The node or client to which a certificate belongs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// A node of the cluster.
    Node(NodeId),
    /// A node that has a name, and perhaps knows its id.
    Named(NodeName, Option<NodeId>),
    /// A client of the cluster.
    Client(NamedClient),
}

impl From<Bearer> for Subject {
    fn from(bearer: Bearer) -> Self {
        match bearer {
            Bearer::Node(node) => Self::Node(node),
            Bearer::Named(name) => Self::Named(name, None),
            Bearer::Client(client) => Self::Client(client),
        }
    }
}

impl Subject {
    /// A client with a name. Its certificate contains `grant`, if there is one.
    ///
    /// # Errors
    /// [`AuthorityError::Name`], [`AuthorityError::Grant`].
    pub fn client(name: &str, grant: Option<Grant>) -> Result<Self, AuthorityError> {
        if !is_client_name(name) {
            return Err(AuthorityError::Name(name.chars().take(NAME_LENGTH_MAX + 1).collect()));
        }
        grant
            .iter()
            .try_for_each(Grant::check)
            .map_err(|error| AuthorityError::Grant(error.to_string()))?;
        Ok(Self::Client(NamedClient {
            name: name.to_owned(),
            grants: grant.map(|grant| vec![grant]),
        }))
    }

    /// The client `admin`, which may do everything.
    pub fn admin() -> Self {
        let grant = Grant { role: Role::Admin, tables: Vec::new() };
        Self::Client(NamedClient { name: "admin".to_owned(), grants: Some(vec![grant]) })
    }

    /// The DNS names in the certificate.
    pub fn names(&self, cluster: ClusterId) -> Vec<String> {
        match self {
            Self::Node(node) => vec![format!("{node}.{cluster}.quoit"), any_node_name(cluster)],
            Self::Named(name, None) => vec![host_name(name, cluster), any_node_name(cluster)],
            Self::Named(name, Some(node)) => {
                [vec![host_name(name, cluster)], Self::Node(*node).names(cluster)].concat()
            }
            Self::Client(client) if client.name == UNNAMED => {
                vec![format!("client.{cluster}.quoit")]
            }
            Self::Client(client) => vec![format!("{}.client.{cluster}.quoit", client.name)],
        }
    }

    /// All subject alternative names: the DNS names, and a URI for each role.
    pub(super) fn alternative_names(
        &self,
        cluster: ClusterId,
    ) -> Result<Vec<SanType>, AuthorityError> {
        let mut names = super::dns_names(self.names(cluster))?;
        if let Self::Client(NamedClient { name, grants: Some(grants) }) = self {
            for grant in grants {
                names.push(SanType::URI(grant_uri(cluster, name, grant).try_into()?));
            }
        }
        Ok(names)
    }

    /// The common name. X.509 allows 64 characters: this is enough for the cluster's id and the longest node id
    /// (`n18446744073709551615`), but not for the cluster's id and a client's name.
    pub(super) fn common_name(&self, cluster: ClusterId) -> String {
        match self {
            Self::Node(node) => format!("{node} {cluster}"),
            Self::Named(name, _) => name.to_string(),
            Self::Client(client) if client.name == UNNAMED => format!("client {cluster}"),
            Self::Client(client) => client.name.clone(),
        }
    }

    /// The extended key usages. A client's certificate cannot be used by a server, so no client can pose as a node.
    pub(super) fn usages(&self) -> Vec<ExtendedKeyUsagePurpose> {
        match self {
            Self::Node(_) | Self::Named(..) => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
            Self::Client(_) => vec![ExtendedKeyUsagePurpose::ClientAuth],
        }
    }
}

impl std::fmt::Display for Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Node(node) => write!(f, "node {node}"),
            Self::Named(name, _) => write!(f, "node {name}"),
            Self::Client(client) => write!(f, "client {}", client.name),
        }
    }
}
