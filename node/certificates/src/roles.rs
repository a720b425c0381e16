//! The rights of a client, from the roles in the cluster record, in the node's configuration, and in its own credentials.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quoit_protocol::rights::{Grant, Rights, Role};
use quoit_ring::access::Access;

use crate::bearer::Bearer;

/// `[access]`
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AccessSettings {
    /// `default_role`: the role of a client that is not listed here and whose certificate contains no role. Default:
    /// `admin` in a cluster that only its own host reaches, else `none`.
    pub default_role: Option<Role>,
    /// `[[access.clients]]`: roles by the client's name. They replace the roles in the client's certificate.
    pub clients: BTreeMap<String, Vec<Grant>>,
    /// `secret_file`: the token secret, from which access tokens are derived. Default: `cluster.secret` beside the
    /// node's key, if that file exists.
    pub secret_file: Option<PathBuf>,
}

/// The roles of all clients: [`AccessSettings`] with the default role filled in.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AccessRules {
    default_role: Role,
    clients: BTreeMap<String, Vec<Grant>>,
}

impl AccessSettings {
    /// Fills in the default role. `is_local` says whether only its own host reaches the cluster.
    pub fn rules(&self, is_local: bool) -> AccessRules {
        let default = if is_local { Role::Admin } else { Role::None };
        let default_role = self.default_role.unwrap_or(default);
        AccessRules { default_role, clients: self.clients.clone() }
    }
}

impl AccessRules {
    /// The role of clients without any other, unless the cluster record has one.
    pub fn default_role(&self) -> Role {
        self.default_role
    }

    /// The rights of the bearer of a certificate, given the `recorded` rules of the cluster. Nodes have all rights.
    pub fn rights_of(&self, recorded: &Access, bearer: &Bearer) -> Rights {
        match bearer {
            Bearer::Node(node) => Rights::of_node(format!("node {node}")),
            Bearer::Named(name) => Rights::of_node(format!("node {name}")),
            Bearer::Client(client) => {
                self.rights_by_name(recorded, &client.name, client.grants.as_deref())
            }
        }
    }

    /// The rights of a client. The `recorded` roles of the cluster come first, then those in this configuration, then the
    /// client's `own` roles (from its certificate or token), then the default roles in the same order.
    pub fn rights_by_name(&self, recorded: &Access, name: &str, own: Option<&[Grant]>) -> Rights {
        let granted = recorded.clients.get(name).or_else(|| self.clients.get(name));
        let role = recorded.default_role.unwrap_or(self.default_role);
        let by_default = [Grant { role, tables: Vec::new() }];
        Rights::new(name, granted.map(Vec::as_slice).or(own).unwrap_or(&by_default))
    }
}
