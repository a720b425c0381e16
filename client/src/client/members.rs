//! Requests of operators about the members of the cluster, their disks, its access rules and its backups.
//!
//! They are hidden from the documentation, because only the commands of the `quoit` program need them. Nothing is
//! promised about them to other programs.

use quoit_protocol::FailureCode;
use quoit_protocol::access::{AccessAction, AccessAnswer, AskAccess};
use quoit_protocol::backup::{AskBackups, BackupAnswer, BackupQuestion, ChangeBackups};
use quoit_protocol::disks::{AskDisks, Disks, DisksAction};
use quoit_protocol::members::{AskMembers, ChangeMembers, Members, MembersChange};
use quoit_ring::backup::BackupChange;
use quoit_ring::{ClusterRecord, NodeId};
use quoit_session::{OperationError, Trail};

use crate::Client;
use crate::rules::Followers;

/// Why a request about the members failed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MembersError {
    /// Nothing was changed: the cluster has no such node.
    #[error("the cluster has no node {0}")]
    UnknownNode(NodeId),
    /// Nothing was changed: this client's role does not allow the request.
    #[error("{message}")]
    Forbidden {
        /// The roles that would suffice, and who can assign them, as text for people.
        message: String,
    },
    /// Nothing was changed: a node refused the request, or all nodes run a version without it.
    #[error("{message}")]
    Refused {
        /// The reason.
        code: FailureCode,
        /// The node's explanation, as text for people.
        message: String,
    },
    /// Nothing was changed: the request could not be sent, or was not answered in time.
    #[error("{0}")]
    NotDone(OperationError),
    /// The change may be done, now or later. Look at the members before you repeat it.
    #[error("it is not known whether the members were changed ({trail})")]
    Unknown {
        /// The attempts.
        trail: Trail,
    },
    /// The client was closed before the answer. The change may be done, now or later.
    #[error("the client was closed before the answer")]
    Closed,
}

quoit_ring::debug_as_sentence!(MembersError);

impl Client {
    /// Asks for the members and their changes: this node, or any node with `None`.
    #[doc(hidden)]
    pub async fn members(&self, node: Option<NodeId>) -> Result<Members, MembersError> {
        Ok(*self.ask(node, AskMembers {}).await.ok_or(MembersError::Closed)??)
    }

    /// Changes the members through this node, or through any node with `None`. Returns once the change is decided.
    #[doc(hidden)]
    pub async fn change_members(
        &self,
        node: Option<NodeId>,
        change: MembersChange,
    ) -> Result<Members, MembersError> {
        let request = ChangeMembers { change, deadline_ms: 0 };
        Ok(*self.ask(node, request).await.ok_or(MembersError::Closed)??)
    }

    /// Asks a node about access rules, or changes them through this node.
    #[doc(hidden)]
    pub async fn access(
        &self,
        node: NodeId,
        action: AccessAction,
    ) -> Result<AccessAnswer, MembersError> {
        let request = AskAccess { action, deadline_ms: 0 };
        Ok(*self.ask(Some(node), request).await.ok_or(MembersError::Closed)??)
    }

    /// Asks a node about its data directories, or gives it an order about them.
    #[doc(hidden)]
    pub async fn disks(&self, node: NodeId, action: DisksAction) -> Result<Disks, MembersError> {
        Ok(*self.ask(Some(node), AskDisks { action }).await.ok_or(MembersError::Closed)??)
    }

    /// Asks a node about backups.
    #[doc(hidden)]
    pub async fn backups(
        &self,
        node: NodeId,
        question: BackupQuestion,
    ) -> Result<BackupAnswer, MembersError> {
        Ok(*self.ask(Some(node), AskBackups { question }).await.ok_or(MembersError::Closed)??)
    }

    /// Changes the schedule of backups through this node. Returns once no node deletes backups by the earlier one.
    #[doc(hidden)]
    pub async fn change_backups(
        &self,
        node: NodeId,
        change: BackupChange,
    ) -> Result<BackupAnswer, MembersError> {
        let ends_rule = !matches!(change, BackupChange::Request | BackupChange::Lineage(_));
        let request = ChangeBackups { change: Box::new(change), deadline_ms: 0 };
        let answer = *self.ask(Some(node), request).await.ok_or(MembersError::Closed)??;
        if ends_rule {
            // The change has left the members as they were.
            let record =
                ClusterRecord { epoch: answer.epoch, ..ClusterRecord::clone(&self.record()) };
            if !Followers::of(self, &record).outlast_leases(Followers::are_all).await {
                return Err(MembersError::Unknown { trail: Trail::default() });
            }
        }
        Ok(answer)
    }
}

impl From<OperationError> for MembersError {
    fn from(error: OperationError) -> Self {
        match error {
            OperationError::UnknownNode(node) => Self::UnknownNode(node),
            OperationError::Unknown { trail, .. } => Self::Unknown { trail },
            OperationError::Refused { failure, .. } if failure.code == FailureCode::Forbidden => {
                Self::Forbidden { message: failure.message }
            }
            OperationError::Refused { failure, .. } => {
                Self::Refused { code: failure.code, message: failure.message }
            }
            error => Self::NotDone(error),
        }
    }
}
