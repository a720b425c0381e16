//! Requests of operators about roles, access tokens and revocations.

use std::fmt;

use quoit_ring::access::{Access, AccessChange};
use quoit_ring::{Epoch, NodeId};
use serde::{Deserialize, Serialize};

use crate::facts::{Blank, Describe, Facts, Label, Needs, Part, Repeat, Target};
use crate::rights::Need;

/// Asks a node about access rules, or to change those of the cluster. Answered by [`AccessAnswer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskAccess {
    /// What the node is to do.
    pub action: AccessAction,
    /// Time until the client stops waiting for the answer, in milliseconds.
    pub deadline_ms: u32,
}

impl Describe for AskAccess {
    type Answer = Box<AccessAnswer>;

    fn facts(&self) -> Facts<'_> {
        let is_write = matches!(self.action, AccessAction::Change(_));
        Facts {
            target: Target::Node,
            needs: Needs::Other(Need::Operate),
            // A repetition could undo what another operator has done meanwhile.
            repeat: Repeat::Never,
            is_write,
            label: Some(Label::Status),
            audit: is_write.then_some("change_access"),
        }
    }

    fn blank(&mut self) -> Blank<'_> {
        Blank::Deadline(&mut self.deadline_ms)
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        let encoded =
            rmp_serde::to_vec(&self.action).expect("plain data always encodes into memory");
        report(Part::Other, encoded.len());
    }

    fn audit_target(&self) -> Option<String> {
        let AccessAction::Change(change) = &self.action else { return None };
        Some(change.to_string())
    }
}

/// What a node can do about access rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessAction {
    /// Tell the rules of the record that the node enforces.
    Show,
    /// Change the rules of the cluster, and then tell them.
    Change(Box<AccessChange>),
    /// Answer from the node's own files.
    FromFiles(FileQuestion),
}

/// A question that a node answers from its own files. Nothing changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileQuestion {
    /// The rules in the node's configuration, its file of tokens and its lists of revoked certificates.
    Rules,
    /// A new access token for the client with this name, derived from the token secret. The token becomes valid when the
    /// rules of the answer are added to the record.
    NewToken(String),
}

/// The answer to [`AskAccess`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessAnswer {
    /// The node that answers.
    pub node: NodeId,
    /// The version of the record that the node enforces; 0 without a record.
    pub epoch: Epoch,
    /// The rules that were asked for.
    pub rules: Access,
    /// The token that [`FileQuestion::NewToken`] asks for.
    pub token: Option<TokenText>,
}

/// An access token as a client sends it. `Debug` hides the text, so that no log gets it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenText(pub String);

impl fmt::Debug for TokenText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TokenText").finish_non_exhaustive()
    }
}
