//! `quoit access`: shows and changes the roles, revocations and quotas of prefixes in the cluster record.

mod import;
mod list;
mod members;
mod token;

use clap::{ArgGroup, Args, Subcommand};
use quoit_admin::limits_text;
use quoit_client::Client;
use quoit_ring::access::{Access, AccessChange, Grant, Hex, Role};
use quoit_ring::{ClusterRecord, NodeId};

use self::members::Rules;
pub use self::token::TokenArguments;
pub(crate) use self::token::run as run_token;
use crate::command;
use crate::consent::Consent;
use crate::failure::CommandError;
use crate::members::MemberName;
use crate::output::{Output, note};
use crate::tables::QuotaArguments;

/// Give roles to clients, on all nodes.
///
/// The roles are in the cluster record. They replace those in the nodes' configurations, in certificates and in tokens.
/// A change succeeds when all members enforce it.
#[derive(Debug, Args)]
pub struct AccessArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the roles, tokens, revocations and quotas of prefixes in the cluster record.
    List,
    /// Give a client a role, in place of all that it has.
    Grant {
        /// The name in the client's certificate, or of its tokens.
        name: String,
        /// The role: monitor, read-only, read-write or admin.
        #[arg(long, value_parser = parse_granted)]
        role: Role,
        /// Limit the role to this table, or to all with a beginning such as 'shop-*' (may be repeated).
        #[arg(value_parser = crate::tables::parse_stored_name, long, value_name = "NAME")]
        table: Vec<String>,
        /// Keep the roles of earlier grants. A role in a certificate is replaced all the same.
        #[arg(long)]
        add: bool,
    },
    /// Refuse all requests of a client, whatever its certificates and tokens say.
    Deny {
        /// The name in the client's certificate, or of its tokens.
        name: String,
    },
    /// Set the role of clients that have no other.
    Default {
        /// The role: none, monitor, read-only, read-write or admin.
        role: Role,
    },
    /// Limit all tables, buckets and volumes with a prefix together, also later ones.
    #[command(group = ArgGroup::new("limit").required(true).multiple(true).args(["max_rate", "max_bytes"]))]
    Quota {
        /// The beginning of their names and a star, such as 'shop-*'.
        prefix: String,
        #[command(flatten)]
        quota: QuotaArguments,
    },
    /// Remove a rule from the cluster record. Configurations, certificates and tokens then decide again.
    #[command(group = ArgGroup::new("rule").required(true))]
    Forget {
        /// Remove the roles of this client.
        #[arg(group = "rule")]
        name: Option<String>,
        /// Remove the revocation of the certificate with this serial number.
        #[arg(long, value_name = "HEX", group = "rule")]
        serial: Option<String>,
        /// Remove the default role.
        #[arg(long, group = "rule")]
        default: bool,
    },
    /// Copy the roles, tokens and revocations from the files of the nodes into the cluster record.
    Import {
        /// Take the files of this member [default: those of all members, which must agree].
        #[arg(long, value_name = "NODE")]
        node: Option<MemberName>,
    },
}

/// Roles add up, so the role `none` for some tables would look like an exception, and be none.
fn parse_granted(text: &str) -> Result<Role, String> {
    match text.parse() {
        Ok(Role::None) => Err("to take all roles from a client, use `access deny`".to_owned()),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

/// Changes the access rules, and waits until all members enforce the change. `distrusted` members, whose
/// certificates the change revokes, are not asked.
///
/// # Errors
/// [`CommandError::Unknown`] names the members that may still use the old rules.
pub async fn change_access(
    client: &Client,
    change: AccessChange,
    distrusted: &[NodeId],
) -> Result<(), CommandError> {
    Rules::ask(client, distrusted).await?.change(client, change).await?.conclude()
}

/// Adds the rules of a snapshot. If the snapshot is of this cluster, the tokens and roles that are missing were removed on purpose. They
/// return only if the user agrees, or has agreed before. Returns whether all rules are restored.
///
/// # Errors
/// As for [`change_access`].
pub async fn restore_access(
    client: &Client,
    snapshot: &ClusterRecord,
    consent: Consent,
) -> Result<bool, CommandError> {
    let present = Rules::ask(client, &[]).await?;
    let mut is_whole = true;
    let mut missing = snapshot.access().without(&present.access);
    let tokens = missing.tokens.iter().map(|it| format!("token {} of {}", it.id(), it.name));
    let roles = missing.clients.keys().map(|name| format!("the roles of {name}"));
    let default = missing.default_role.map(|role| format!("the default role {role}"));
    let quotas = missing.quotas.keys().map(|prefix| format!("the quota of {prefix}"));
    let removed = Vec::from_iter(tokens.chain(roles).chain(default).chain(quotas)).join(", ");
    if snapshot.ring_key == client.record().ring_key && !removed.is_empty() {
        let risk =
            format!("rights that were removed since the snapshot will be valid again: {removed}");
        if consent.require(client, &risk, "restore").is_err() {
            note(&format!("removed from this cluster since the snapshot: {removed}"));
            note("these stay removed; --yes makes them valid again");
            is_whole = false;
            missing = Access { revoked: missing.revoked, ..Access::default() };
        }
    }
    present.change(client, AccessChange::Add(missing)).await?.conclude().map(|()| is_whole)
}

pub(crate) async fn run(
    client: &Client,
    arguments: &AccessArguments,
    output: Output,
) -> Result<(), CommandError> {
    let present = Rules::ask(client, &[]).await?;
    let change = match &arguments.action {
        Action::List => return list::show(&present, output),
        Action::Grant { name, role, table, add } => {
            note_missing_tables(client, table);
            if *add && !present.access.clients.contains_key(name) {
                check_nothing_replaced(client, &present, name).await?;
            }
            let grant = Grant { role: *role, tables: table.clone() };
            AccessChange::Grant { name: name.clone(), grant, adds: *add }
        }
        Action::Deny { name } => {
            let grant = Grant { role: Role::None, tables: Vec::new() };
            AccessChange::Grant { name: name.clone(), grant, adds: false }
        }
        Action::Default { role } => AccessChange::SetDefault(Some(*role)),
        Action::Quota { prefix, quota } => {
            AccessChange::Quota { prefix: prefix.clone(), changes: quota.changes() }
        }
        Action::Forget { name: Some(name), .. } if !present.access.clients.contains_key(name) => {
            return Err(absent(&format!("roles of {name:?}")));
        }
        Action::Forget { name: Some(name), .. } => AccessChange::Forget(name.clone()),
        Action::Forget { serial: Some(serial), .. } => forget_revocation(&present.access, serial)?,
        Action::Forget { .. } => AccessChange::SetDefault(None),
        Action::Import { node } => {
            let node = MemberName::ids(node.as_slice(), client).await?.pop();
            AccessChange::Add(import::missing(client, &present, node).await?)
        }
    };
    let changed = present.change(client, change).await?;
    let output = output.of_change();
    match &arguments.action {
        _ if output.is_json() => output.json(&list::json(&changed))?,
        Action::Grant { name, .. } | Action::Deny { name } => {
            let grants = changed.access.clients.get(name).map(Vec::as_slice);
            output.text(&format!("{name}: {}\n", list::roles_text(grants)))?;
        }
        Action::Quota { prefix, .. } => {
            let limits = changed.access.quotas.get(prefix).copied().and_then(limits_text);
            output.text(&format!("{prefix}: {}\n", limits.as_deref().unwrap_or("no limits")))?;
        }
        _ => {}
    }
    changed.conclude()
}

/// The first grant of a name replaces its roles from all other places, which `--add` must not do unnoticed.
async fn check_nothing_replaced(
    client: &Client,
    present: &Rules,
    name: &str,
) -> Result<(), CommandError> {
    let files = members::files_of(client, &present.enforcing).await?;
    for rules in files.iter().map(|it| &it.rules).chain([&present.access]) {
        let of_token =
            || rules.tokens.iter().filter(|it| it.name == name).find_map(|it| it.grants.as_ref());
        if let Some(grants) = rules.clients.get(name).or_else(of_token) {
            return Err(CommandError::BadInput(format!(
                "{name} has a role from a token or a configuration ({}), which a grant would replace: first grant that role without --add, and then repeat this command",
                list::roles_text(Some(grants))
            )));
        }
    }
    note(&format!(
        "this is the first grant of {name}: it replaces the default role, and the role in any certificate of {name}"
    ));
    Ok(())
}

/// A role may be granted before its table is created, but the name may also be mistyped.
fn note_missing_tables(client: &Client, tables: &[String]) {
    let record = client.record();
    for table in tables
        .iter()
        .filter(|table| Grant::prefix_of(table).is_none() && record.table(table).is_none())
    {
        note(&format!("there is no table {table:?} yet"));
    }
}

fn forget_revocation(access: &Access, serial: &str) -> Result<AccessChange, CommandError> {
    let digits = |text: &str| text.replace(':', "").trim_start_matches('0').to_ascii_lowercase();
    let mut serials = access.revoked.iter().map(|revocation| &revocation.serial);
    let found = serials.find(|known| digits(&Hex(known).to_string()) == digits(serial));
    let found = found.ok_or_else(|| absent(&format!("revocation of {serial:?}")))?;
    Ok(AccessChange::ForgetRevoked([found.clone()].into()))
}

fn absent(what: &str) -> CommandError {
    CommandError::BadInput(format!(
        "the cluster record has no {what}: see `{} access list`",
        command::client()
    ))
}
