//! `quoit access`: shows and changes the roles and revocations in the cluster record.

mod import;
mod list;
mod members;
mod token;

use clap::{ArgGroup, Args, Subcommand};
use quoit_client::Client;
use quoit_ring::NodeId;
use quoit_ring::access::{Access, AccessChange, Grant, Hex, Role};

use self::members::Rules;
pub use self::token::TokenArguments;
pub(crate) use self::token::run as run_token;
use crate::command;
use crate::failure::CommandError;
use crate::output::{Output, note};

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
    /// Show the roles, tokens and revocations in the cluster record.
    List,
    /// Give a client a role, in place of all that it has.
    Grant {
        /// The name in the client's certificate, or of its tokens.
        name: String,
        /// The role: read-only, read-write or admin.
        #[arg(long, value_parser = parse_granted)]
        role: Role,
        /// Limit the role to this table (may be repeated).
        #[arg(value_parser = crate::tables::parse_stored_name, long, value_name = "NAME")]
        table: Vec<String>,
        /// Keep the roles of earlier grants. Those in certificates and configurations are replaced all the same.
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
        /// The role: none, read-only, read-write or admin.
        role: Role,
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
        #[arg(long, value_name = "ID")]
        node: Option<NodeId>,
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
            let grant = Grant { role: *role, tables: table.clone() };
            AccessChange::Grant { name: name.clone(), grant, adds: *add }
        }
        Action::Deny { name } => {
            let grant = Grant { role: Role::None, tables: Vec::new() };
            AccessChange::Grant { name: name.clone(), grant, adds: false }
        }
        Action::Default { role } => AccessChange::SetDefault(Some(*role)),
        Action::Forget { name: Some(name), .. } if !present.access.clients.contains_key(name) => {
            return Err(absent(&format!("roles of {name:?}")));
        }
        Action::Forget { name: Some(name), .. } => AccessChange::Forget(name.clone()),
        Action::Forget { serial: Some(serial), .. } => forget_revocation(&present.access, serial)?,
        Action::Forget { .. } => AccessChange::SetDefault(None),
        Action::Import { node } => {
            AccessChange::Add(import::missing(client, &present, *node).await?)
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
        _ => {}
    }
    changed.conclude()
}

/// A role may be granted before its table is created, but the name may also be mistyped.
fn note_missing_tables(client: &Client, tables: &[String]) {
    let record = client.record();
    for table in tables.iter().filter(|table| record.table(table).is_none()) {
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
