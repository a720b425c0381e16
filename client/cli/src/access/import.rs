//! `quoit access import`: finds the rules in the files of the nodes that the cluster record lacks.

use quoit_client::Client;
use quoit_protocol::access::{AccessAction, FileQuestion};
use quoit_ring::NodeId;
use quoit_ring::access::Access;

use super::members::{Rules, ask_each};
use crate::failure::CommandError;
use crate::output::note;
use crate::render::count_of;

/// The rules to add: those in the files of `node`, or of all members.
pub(super) async fn missing(
    client: &Client,
    present: &Rules,
    node: Option<NodeId>,
) -> Result<Access, CommandError> {
    let nodes = node.map_or_else(|| present.members(), |node| vec![node]);
    let mut files = Vec::new();
    for answer in ask_each(client, &nodes, &AccessAction::FromFiles(FileQuestion::Rules)).await {
        let answer = answer.map_err(|error| error.prefixed("nothing was imported"))?;
        files.push((answer.node, answer.rules.without(&present.access)));
    }
    let rules = united(&files)?;
    note(&format!(
        "importing {}the roles of {}, {} and {}",
        rules.default_role.map_or_else(String::new, |role| format!("the default role {role}, ")),
        count_of(rules.clients.len() as u64, "client"),
        count_of(rules.tokens.len() as u64, "token"),
        count_of(rules.revoked.len() as u64, "revocation"),
    ));
    Ok(rules)
}

/// All rules of all files. A rule that only some files have is taken; rules that contradict each other are refused.
fn united(files: &[(NodeId, Access)]) -> Result<Access, CommandError> {
    let mut all = Access::default();
    for (node, rules) in files {
        all.add(rules);
        let default = rules
            .default_role
            .filter(|role| all.default_role != Some(*role))
            .map(|_| "the default role".to_owned());
        let client = rules.clients.iter().find(|(name, grants)| all.clients[*name] != **grants);
        let client = client.map(|(name, _)| format!("the roles of {name}"));
        let token = rules.tokens.iter().find(|token| !all.tokens.contains(token));
        let token = token.map(|token| format!("a token of {}", token.name));
        if let Some(what) = default.or(client).or(token) {
            return Err(CommandError::BadInput(format!(
                "nothing was imported: {node} and another member differ in {what}; choose the right files with --node"
            )));
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use quoit_ring::access::{Grant, Role};

    use super::*;

    fn files(node: u64, name: &str, role: Role) -> (NodeId, Access) {
        let clients = [(name.to_owned(), vec![Grant { role, tables: Vec::new() }])].into();
        (NodeId(node), Access { clients, ..Access::default() })
    }

    #[test]
    fn files_add_up_unless_they_contradict_each_other() {
        let mut all = vec![
            files(1, "shop", Role::None),
            files(2, "ops", Role::Admin),
            files(3, "shop", Role::None),
        ];
        assert_eq!(united(&all).unwrap().clients.len(), 2);
        all.push(files(4, "shop", Role::Admin));
        let error = united(&all).unwrap_err().to_string();
        assert!(error.contains("n4 and another member differ in the roles of shop"), "{error}");
    }
}
