//! Checks the addresses of new members. A node with a wrong address can ask to join nevertheless, because it opens the
//! connections to the members itself.

use quoit_admin::Proposal;
use quoit_ring::layout::Staged;
use quoit_ring::{ClusterRecord, Member, NodeId};

use crate::command;
use crate::failure::CommandError;

/// Checks that no new member has the address of a member that stays. The others could not reach the new member, so its
/// moves would never begin.
pub(super) fn check_addresses(proposal: &Proposal) -> Result<(), CommandError> {
    check_joining(&proposal.plan.staged, &proposal.started)
}

/// `started` is the cluster record with these changes.
fn check_joining(staged: &[Staged], started: &ClusterRecord) -> Result<(), CommandError> {
    let layout = started.layout.as_ref();
    let stays = |node: NodeId| layout.is_none_or(|layout| !layout.is_leaving(node));
    for change in staged {
        let Staged::Join(Member { id, address, .. }) = change else { continue };
        let has_it = |other: &&Member| other.id != *id && other.address == *address;
        let other = started.members.iter().filter(has_it).find(|other| stays(other.id));
        if let Some(Member { id: other, .. }) = other {
            return Err(CommandError::BadInput(format!(
                "{id} is to join with the address of {other}, {address}: write its own address into its configuration \
                 and start it again, or let it take the place of {other} with `{quoit} replace {other} {id}`",
                quoit = command::client()
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;
    use quoit_ring::layout::Layout;

    use super::*;

    /// Checks a plan in which n4 joins with the address of n2, and the members in `leaving` leave.
    fn checked(leaving: Vec<NodeId>) -> Result<(), CommandError> {
        let mut started = sample::record();
        let joining = Member { id: NodeId(4), ..started.members[1].clone() };
        started.members.push(joining.clone());
        started.layout = Some(Layout { leaving, ..Layout::default() });
        check_joining(&[Staged::Join(joining)], &started)
    }

    #[test]
    fn only_the_successor_of_a_member_may_have_its_address() {
        let error = checked(Vec::new()).expect_err("n2 stays").to_string();
        assert!(error.contains("n4 is to join with the address of n2, 127.0.0.1:7402"), "{error}");
        assert!(error.contains("`quoit replace n2 n4`"), "{error}");
        assert_eq!(checked(vec![NodeId(2)]), Ok(()));
    }
}
