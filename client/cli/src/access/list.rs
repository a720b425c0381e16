//! Shows access rules, as tables or as JSON.

use quoit_admin::{limits_text, list_text, nodes_json, prefix_quota_json};
use quoit_ring::WallTime;
use quoit_ring::access::{Access, AccessToken, Grant, Hex, Revocation, Role};
use serde_json::{Value, json};

use super::members::Rules;
use crate::clock::{now_ms, utc_text};
use crate::failure::CommandError;
use crate::output::{Output, note};
use crate::render::Grid;

pub(super) fn show(rules: &Rules, output: Output) -> Result<(), CommandError> {
    if output.is_json() {
        return output.json(&json(rules));
    }
    if !rules.behind.is_empty() {
        note(&format!("{} may still use older rules", list_text(&rules.behind)));
    }
    let Access { default_role, clients, tokens, revoked, quotas, .. } = &rules.access;
    let default_role = default_role.map_or("as the configuration of each node says", Role::name);
    let clients = clients.iter().map(|(name, grants)| [name.clone(), roles_text(Some(grants))]);
    let tokens = tokens
        .iter()
        .map(|it| [it.id().to_string(), it.name.clone(), roles_text(it.grants.as_deref())]);
    let revoked = revoked.iter().map(|it| [Hex(&it.serial).to_string(), it.issuer.clone()]);
    let quotas =
        quotas.iter().map(|(prefix, it)| [prefix.clone(), limits_text(*it).unwrap_or_default()]);
    output.text(&format!(
        "default role: {default_role}\n{}{}{}{}",
        section(["CLIENT", "ROLES"], clients),
        section(["TOKEN", "CLIENT", "OWN ROLES"], tokens),
        section(["REVOKED SERIAL", "ISSUER"], revoked),
        section(["TABLES", "QUOTA"], quotas),
    ))
}

/// Shows the tokens with the roles that they have: a grant to their client replaces their own.
pub(super) fn show_tokens(rules: &Rules, output: Output) -> Result<(), CommandError> {
    let with_roles = |it: &AccessToken| AccessToken {
        grants: rules.access.clients.get(&it.name).or(it.grants.as_ref()).cloned(),
        ..it.clone()
    };
    let tokens = Vec::from_iter(rules.access.tokens.iter().map(with_roles));
    if output.is_json() {
        return output.json(&json!({ "tokens": Value::from_iter(tokens.iter().map(token_json)) }));
    }
    if tokens.is_empty() {
        note("the cluster record has no tokens");
    }
    let end = |it: &AccessToken| match it.expires {
        None => "never".to_owned(),
        Some(_) if it.has_expired(WallTime(now_ms())) => "expired".to_owned(),
        Some(time) => utc_text(time.0),
    };
    let rows = tokens.iter().map(|it| {
        [it.id().to_string(), it.name.clone(), roles_text(it.grants.as_deref()), end(it)]
    });
    output.text(section(["TOKEN", "CLIENT", "ROLES", "EXPIRES"], rows).trim_start())
}

/// A table after an empty line; nothing if there are no rows.
fn section<const COLUMNS: usize>(
    headings: [&str; COLUMNS],
    rows: impl ExactSizeIterator<Item = [String; COLUMNS]>,
) -> String {
    if rows.len() == 0 {
        return String::new();
    }
    let mut grid = Grid::new(&headings, &[]);
    rows.for_each(|row| grid.row(row));
    format!("\n{}", grid.render())
}

pub(super) fn roles_text(grants: Option<&[Grant]>) -> String {
    let Some(grants) = grants else { return "-".to_owned() };
    grants.iter().map(Grant::to_string).collect::<Vec<_>>().join("; ")
}

pub(super) fn json(rules: &Rules) -> Value {
    let Access { default_role, clients, tokens, revoked, quotas, .. } = &rules.access;
    let clients =
        clients.iter().map(|(name, grants)| json!({ "name": name, "roles": roles_json(grants) }));
    json!({
        "epoch": rules.epoch.0,
        "default_role": default_role.map(Role::name),
        "clients": Value::from_iter(clients),
        "tokens": Value::from_iter(tokens.iter().map(token_json)),
        "revoked": Value::from_iter(revoked.iter().map(revocation_json)),
        "quotas": Value::from_iter(quotas.iter().map(|(prefix, it)| prefix_quota_json(prefix, *it))),
        "in_force_on": nodes_json(&rules.enforcing),
        "behind": nodes_json(&rules.behind),
    })
}

pub(super) fn token_json(token: &AccessToken) -> Value {
    let roles = token.grants.as_deref().map(roles_json);
    json!({ "id": token.id().to_string(), "name": token.name, "roles": roles, "expires_ms": token.expires })
}

fn revocation_json(Revocation { issuer, serial, expires }: &Revocation) -> Value {
    json!({ "serial": Hex(serial).to_string(), "issuer": issuer, "expires_ms": expires })
}

fn roles_json(grants: &[Grant]) -> Value {
    grants
        .iter()
        .map(|grant| json!({ "role": grant.role.name(), "tables": grant.tables }))
        .collect()
}
