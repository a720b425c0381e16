//! `[access]`: the roles of clients.

use std::collections::{BTreeMap, BTreeSet};

use quoit_core::access::{Grant, Rights, Role};

use super::document::Section;
use crate::bearer::Bearer;

/// Maximum length of a client's name here, in characters.
const NAME_LENGTH_MAX: usize = 255;

/// `[access]`
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AccessSettings {
    /// `default_role`: the role of a client that is not listed here and whose certificate contains no role. Default:
    /// `admin` in a cluster that only its own host reaches, else `none`.
    pub default_role: Option<Role>,
    /// `[[access.clients]]`: roles by the client's name. They replace the roles in the client's certificate.
    pub clients: BTreeMap<String, Vec<Grant>>,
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
    /// The rules in a form that does not depend on their order: a client, a role and a table each. The client is `None`
    /// for the default role, and the table is `None` for a role in all tables.
    pub(crate) fn statements(&self) -> BTreeSet<(Option<&str>, &'static str, Option<&str>)> {
        let mut statements = BTreeSet::from([(None, self.default_role.name(), None)]);
        for (name, grants) in &self.clients {
            for Grant { role, tables } in grants {
                let everywhere = tables.is_empty().then_some(None);
                let tables = tables.iter().map(|table| Some(table.as_str())).chain(everywhere);
                statements.extend(tables.map(|table| (Some(name.as_str()), role.name(), table)));
            }
        }
        statements
    }

    /// The rights of the bearer of a certificate. Nodes have all rights.
    pub fn rights_of(&self, bearer: &Bearer) -> Rights {
        match bearer {
            Bearer::Node(node) => Rights::all(format!("node {node}")),
            Bearer::Client(client) => self.rights_by_name(&client.name, client.grants.as_deref()),
        }
    }

    /// The rights of a client. The roles in this configuration come first, then the client's `own` roles (from its
    /// certificate or token), then the default role.
    pub fn rights_by_name(&self, name: &str, own: Option<&[Grant]>) -> Rights {
        match self.clients.get(name).map(Vec::as_slice).or(own) {
            Some(grants) => Rights::new(name, grants),
            None => Rights::new(name, &[Grant { role: self.default_role, tables: Vec::new() }]),
        }
    }
}

pub(super) fn read(section: &mut Section<'_>) -> AccessSettings {
    let text = section.text("default_role");
    let default_role = section.parse("default_role", text);
    let mut clients: BTreeMap<String, Vec<Grant>> = BTreeMap::new();
    let given = section.list("clients", "access.clients", read_client);
    for (name, grant) in given.into_iter().flatten() {
        clients.entry(name).or_default().push(grant);
    }
    AccessSettings { default_role, clients }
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
