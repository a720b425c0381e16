//! How a node with a name joins: the cluster gives it an id.

use std::cell::RefCell;

use quoit_client::{Client, MembersError};
use quoit_core::enrolment::{EmptyNode, Enrolled, Step};
use quoit_protocol::members::MembersChange;

use super::{Candidate, JoinClusterError, Problem, has_replicas};

/// The status of a node with a name whose join is staged.
pub const WAITS_FOR_PLAN: &str = "waits to join: run quoit resize, or quoit plan and quoit apply";
/// Why a claim has no answer.
const NO_MAJORITY: &str = "no majority of the voters has given this node its id: start them, or see \
                           `quoit recover --help` if their data is lost";

impl Candidate<'_> {
    /// Waits until the node's name stands for a member. It may be dropped at any time.
    pub(in crate::serve) async fn claim(
        self,
        node: &RefCell<EmptyNode>,
    ) -> Result<Enrolled, JoinClusterError> {
        let client = self.connect("waits for `quoit init`, or for a cluster at its contacts").await;
        self.repeat(client, WAITS_FOR_PLAN, async |client| self.advance(client, node).await).await
    }

    /// Asks a member for the record, and claims the name if necessary. `None` while the join is staged.
    async fn advance(
        &self,
        client: &Client,
        node: &RefCell<EmptyNode>,
    ) -> Result<Option<Enrolled>, Problem> {
        let mut record = self.checked(client.members(None).await)?;
        if node.borrow().on_record(&record) == Step::Claim {
            let applicant = Box::new(node.borrow().applicant().clone());
            if !record.living_member(&applicant.name).is_some_and(|it| has_replicas(&record, it)) {
                self.check_rules(client, &record).await?;
            }
            let claimed = client.change_members(None, MembersChange::Claim(applicant)).await;
            if let Err(MembersError::Unknown { .. }) = claimed {
                return Err(Problem::NoAnswer(NO_MAJORITY.to_owned()));
            }
            record = self.checked(claimed)?;
            node.borrow_mut().on_claimed(&record);
        }
        Ok(match node.borrow().on_record(&record) {
            Step::Start(enrolled) => Some(enrolled),
            Step::Claim | Step::Wait => None,
        })
    }
}
