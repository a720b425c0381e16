//! `quoit access import`: finds the rules in the files of the nodes that the cluster record lacks.

use quoit_admin::count_of;
use quoit_client::Client;
use quoit_ring::NodeId;
use quoit_ring::access::Access;

use super::members::{Rules, files_of};
use crate::failure::CommandError;
use crate::output::note;

/// The rules to add: those in the files of `node`, or of all members.
pub(super) async fn missing(
    client: &Client,
    present: &Rules,
    node: Option<NodeId>,
) -> Result<Access, CommandError> {
    let nodes = node.map_or_else(|| present.members(), |node| vec![node]);
    let files =
        files_of(client, &nodes).await.map_err(|error| error.prefixed("nothing was imported"))?;
    let files: Vec<_> =
        files.iter().map(|it| (it.node, it.rules.without(&present.access))).collect();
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

/// All rules of all files. A role or a revocation that only some files have is taken. Rules that contradict each other
/// are refused, and so is a token that only some files have: it may be left over from one that was deleted.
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
        let token = rules
            .tokens
            .iter()
            .find(|token| files.iter().any(|(_, other)| !other.tokens.contains(token)));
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
    use quoit_ring::access::{AccessToken, Grant, Role};

    use super::*;

    fn files(node: u64, name: &str, role: Role) -> (NodeId, Access) {
        let clients = [(name.to_owned(), vec![Grant { role, tables: Vec::new() }])].into();
        (NodeId(node), Access { clients, ..Access::default() })
    }

    #[test]
    fn a_token_that_only_one_member_has_is_not_spread() {
        let token = AccessToken {
            name: "shop".into(),
            hash: [1; 32],
            salt: None,
            grants: None,
            expires: None,
        };
        let with = (NodeId(1), Access { tokens: vec![token], ..Access::default() });
        assert_eq!(united(&[with.clone(), with.clone()]).unwrap().tokens.len(), 1);
        assert!(united(&[with, (NodeId(2), Access::default())]).is_err());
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
