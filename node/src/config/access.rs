//! `[access]`: the roles of clients.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quoit_protocol::rights::{Grant, Rights, Role};
use quoit_ring::access::{Access, NAME_LENGTH_MAX};

use super::document::Section;
use super::values::non_empty;
use crate::bearer::Bearer;

/// `[access]`
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AccessSettings {
    /// `default_role`: the role of a client that is not listed here and whose certificate contains no role. Default:
    /// `admin` in a cluster that only its own host reaches, else `none`.
    pub default_role: Option<Role>,
    /// `[[access.clients]]`: roles by the client's name. They replace the roles in the client's certificate.
    pub clients: BTreeMap<String, Vec<Grant>>,
    /// `secret_file`: the cluster secret, from which access tokens are derived. Default: `cluster.secret` beside the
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
    pub(crate) fn default_role(&self) -> Role {
        self.default_role
    }

    /// The rights of the bearer of a certificate, given the `recorded` rules of the cluster. Nodes have all rights.
    pub fn rights_of(&self, recorded: &Access, bearer: &Bearer) -> Rights {
        match bearer {
            Bearer::Node(node) => Rights::all(format!("node {node}")),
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

pub(super) fn read(section: &mut Section<'_>, directory: &Path) -> AccessSettings {
    let text = section.text("default_role");
    let default_role = section.parse("default_role", text);
    let mut clients: BTreeMap<String, Vec<Grant>> = BTreeMap::new();
    let given = section.list("clients", "access.clients", read_client);
    for (name, grant) in given.into_iter().flatten() {
        clients.entry(name).or_default().push(grant);
    }
    let text = section.text("secret_file");
    let secret_file = non_empty(section, "secret_file", text).map(|text| directory.join(text));
    AccessSettings { default_role, clients, secret_file }
}

fn read_client(section: &mut Section<'_>) -> Option<(String, Grant)> {
    let name = section.required("name", "\"shop\"");
    let text = section.required("role", "\"read-only\"");
    let role = section.parse("role", text);
    let tables = section.texts("tables", "[\"carts\", \"orders\"]");
    if section.has("tables") && tables.as_ref().is_some_and(Vec::is_empty) {
        section.wrong("tables", "is empty: leave it out to give the role in all tables");
    }
    let name = name?;
    if name.is_empty() || name.chars().count() > NAME_LENGTH_MAX {
        section.wrong("name", format!("write a name of 1 to {NAME_LENGTH_MAX} characters"));
        return None;
    }
    Some((name, Grant { role: role?, tables: tables.unwrap_or_default() }))
}
