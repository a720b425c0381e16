//! `quoit token`: creates and deletes the access tokens in the cluster record.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use quoit_admin::{count_of, list_text};
use quoit_client::Client;
use quoit_protocol::access::{AccessAction, FileQuestion};
use quoit_ring::access::{AccessChange, AccessToken, Grant, Role};
use quoit_ring::{NodeId, WallTime};

use super::members::{Rules, ask_each, files_of};
use super::{absent, list, note_missing_tables, parse_granted};
use crate::clock::now_ms;
use crate::command;
use crate::duration::TimeToLive;
use crate::failure::CommandError;
use crate::output::{Output, note};

/// Create, list and delete access tokens for HTTP, on all nodes.
///
/// From the first token on, requests for data and the web page need one.
#[derive(Debug, Args)]
pub struct TokenArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a token, and print it. It is never shown again.
    Create {
        /// The client for which the token stands. A client may have several tokens.
        name: String,
        /// The token's role: monitor, read-only, read-write or admin [default: the default role].
        #[arg(long, value_parser = parse_granted)]
        role: Option<Role>,
        /// Limit the role to this table, or to all with a beginning such as 'shop-*' (may be repeated).
        #[arg(value_parser = crate::tables::parse_stored_name, long, value_name = "NAME", requires = "role")]
        table: Vec<String>,
        /// Refuse the token after this time, such as 12h or 90d [default: never].
        #[arg(long, value_name = "TIME")]
        expires: Option<TimeToLive>,
    },
    /// Show the id, the client, the roles and the end of each token.
    #[command(alias = "ls")]
    List,
    /// Delete the tokens of a client.
    Delete {
        /// The client.
        name: String,
        /// Delete only the token with this id.
        #[arg(long)]
        id: Option<String>,
    },
}

pub(crate) async fn run(
    client: &Client,
    arguments: &TokenArguments,
    output: Output,
) -> Result<(), CommandError> {
    let present = Rules::ask(client, &[]).await?;
    match &arguments.action {
        Action::List => list::show_tokens(&present, output),
        Action::Create { name, role, table, expires } => {
            note_missing_tables(client, table);
            let grant = role.map(|role| Grant { role, tables: table.clone() });
            let expires = expires.map(|time| WallTime(now_ms().saturating_add(time.as_millis())));
            create(client, &present, name, grant, expires, output).await
        }
        Action::Delete { name, id } => {
            delete(client, &present, name, id.as_deref(), output.of_change()).await
        }
    }
}

async fn create(
    client: &Client,
    present: &Rules,
    name: &str,
    grant: Option<Grant>,
    expires: Option<WallTime>,
    output: Output,
) -> Result<(), CommandError> {
    // A token that was asked to be read-only must not get the greater role of its name.
    if grant.is_some() {
        let files = files_of(client, &present.enforcing).await?;
        let mut all = [&present.access].into_iter().chain(files.iter().map(|it| &it.rules));
        if let Some(granted) = all.find_map(|rules| rules.clients.get(name)) {
            return Err(CommandError::BadInput(format!(
                "{name} has a role already ({}), which would replace that of the token: leave out --role, or choose \
                 another name",
                list::roles_text(Some(granted))
            )));
        }
    }
    let question = AccessAction::FromFiles(FileQuestion::NewToken(name.to_owned()));
    // Any member with the secret will do.
    let answers = ask_each(client, &present.enforcing, &question).await;
    let mut drawn = answers.into_iter().reduce(Result::or).expect("a member enforces the rules")?;
    let (Some(text), [token]) = (drawn.token, &mut drawn.rules.tokens[..]) else {
        return Err(CommandError::NotDone(format!("{} has answered without a token", drawn.node)));
    };
    token.grants = grant.map(|grant| vec![grant]);
    token.expires = expires;
    let token = token.clone();
    let changed = present.change(client, AccessChange::Add(drawn.rules)).await?;
    // The token is valid even if a member is behind, so it is printed before that is reported.
    if output.is_json() {
        let mut shown = list::token_json(&token);
        shown["token"] = text.0.into();
        output.json(&shown)?;
    } else {
        output.text(&format!("{}\n", text.0))?;
    }
    note(&format!(
        "created token {} of {name}: keep it, because it is not shown again",
        token.id()
    ));
    if !present.access.uses_tokens {
        note(&format!(
            "HTTP needs a token from here on, also on loopback; to admit callers without one there, run `{} access \
             grant local --role read-only`",
            command::client()
        ));
    }
    changed.conclude()
}

async fn delete(
    client: &Client,
    present: &Rules,
    name: &str,
    id: Option<&str>,
    output: Output,
) -> Result<(), CommandError> {
    let is_meant = |token: &AccessToken| {
        token.name == name && id.is_none_or(|id| id.eq_ignore_ascii_case(&token.id().to_string()))
    };
    let meant = present.access.tokens.iter().filter(|token| is_meant(token));
    let hashes: BTreeSet<_> = meant.map(|token| token.hash).collect();
    if hashes.is_empty() {
        return Err(absent(&format!("such token of {name:?}"))
            .advised("a token in http.token_file is deleted there"));
    }
    let changed = present.change(client, AccessChange::DeleteTokens(hashes.clone())).await?;
    if output.is_json() {
        output.json(&list::json(&changed))?;
    }
    note(&format!("deleted {} of {name}", count_of(hashes.len() as u64, "token")));
    // An imported token stays valid wherever its line is.
    let mut files = files_of(client, &changed.enforcing).await.map_err(|error| {
        CommandError::Unknown(format!("a file of tokens may still have one of {name}: {error}"))
    })?;
    files.retain(|it| {
        it.rules.tokens.iter().any(|token| is_meant(token) || hashes.contains(&token.hash))
    });
    if files.is_empty() {
        return changed.conclude();
    }
    let nodes: Vec<NodeId> = files.iter().map(|answer| answer.node).collect();
    Err(CommandError::Unknown(format!(
        "{name} still has a token in http.token_file of {}: delete its line there, and reload",
        list_text(&nodes)
    )))
}
