//! A member in a command line: its id, or its name.

use std::str::FromStr;

use quoit_client::Client;
use quoit_ring::{NodeId, NodeName};

use super::newest_record;
use crate::command;
use crate::failure::CommandError;

/// What a user has written for a member. A text that can be an id is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MemberName {
    Id(NodeId),
    Name(NodeName),
}

impl FromStr for MemberName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let name = |_| text.parse().map(Self::Name);
        text.parse()
            .map(Self::Id)
            .or_else(name)
            .map_err(|_| "write the id of a member, such as n2, or its name")
    }
}

impl MemberName {
    /// Asks the cluster for the id that belongs to a name.
    pub(crate) async fn id(&self, client: &Client) -> Result<NodeId, CommandError> {
        let name = match self {
            Self::Id(id) => return Ok(*id),
            Self::Name(name) => name,
        };
        newest_record(client).await?.names().id_of(name).ok_or_else(|| {
            CommandError::BadInput(format!(
                "no member is called {name}, and no node with this name waits to join: `{} status` shows the ids, such as n2, and the names",
                command::client()
            ))
        })
    }

    pub(crate) async fn ids(names: &[Self], client: &Client) -> Result<Vec<NodeId>, CommandError> {
        futures_util::future::try_join_all(names.iter().map(|name| name.id(client))).await
    }
}
