//! `[access]`: the roles of clients.

use std::collections::BTreeMap;
use std::path::Path;

use quoit_certificates::roles::AccessSettings;
use quoit_protocol::rights::Grant;
use quoit_ring::access::NAME_LENGTH_MAX;

use super::document::Section;

pub(super) fn read(section: &mut Section<'_>, directory: &Path) -> AccessSettings {
    let text = section.text("default_role");
    let default_role = section.parse("default_role", text);
    let mut clients: BTreeMap<String, Vec<Grant>> = BTreeMap::new();
    let given = section.list("clients", "access.clients", read_client);
    for (name, grant) in given.into_iter().flatten() {
        clients.entry(name).or_default().push(grant);
    }
    AccessSettings { default_role, clients, secret_file: section.path("secret_file", directory) }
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
