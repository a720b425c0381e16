//! The record with which a cluster continues that has lost a majority of its voters for good.
//!
//! No majority can decide this record, so an operator does (`quoit recover`). The lost members may have decided, and
//! served under, later versions that no survivor knows. So the record uses none of their numbers again:
//!
//! - If a configuration number were used twice, replicas of two different lists could count towards one quorum.
//! - If a table id were used twice, a member that was away could bring rows of a lost table into a new one.

use super::draft::{Draft, insert};
use super::{Rejected, choose_voters};
use crate::{ClusterRecord, NodeId};

/// The epoch of a recovered record is a multiple of this.
const EPOCH_STEP: u64 = 1 << 32;
/// Configuration numbers and the next table id in a recovered record are multiples of this.
const NUMBER_STEP: u32 = 1 << 20;

/// The record that continues `record`, the latest one that the surviving members know, without the `lost` members.
///
/// - Lost members count as dead. They keep their seats until a plan moves these, so no owner changes. If one of them
///   comes back and is needed, [`Change::Cancel`](super::Change::Cancel) lets all of them stay.
/// - Moves to lost members end, and so do joint configurations. The other moves begin again.
/// - The voters are surviving members.
/// - All fragments are compared.
/// - Feeds and indexes go on. A round needs its epoch at a majority of the replicas, so none has succeeded under a lost version
///   unless the lost members are such a majority. That table is interrupted when they lose their seats.
///
/// `incarnations` has the incarnation under which each surviving member votes: 0 if it has never lost its data. The
/// record names them, because a member that has lost its data votes only then.
///
/// # Errors
///
/// - [`Rejected::NotMember`] for a lost node that is not a member.
/// - [`Rejected::TooFewMembers`] if no surviving member owns any virtual node.
/// - [`Rejected::NumbersExhausted`] after thousands of recoveries.
pub fn recover(
    record: &ClusterRecord,
    lost: &[NodeId],
    incarnations: &[(NodeId, u64)],
) -> Result<ClusterRecord, Rejected> {
    if let Some(&node) = lost.iter().find(|&&node| record.member(node).is_none()) {
        return Err(Rejected::NotMember(node));
    }
    let mut draft = Draft::new(record)?;
    draft.renumber()?;
    draft.record.end_hold_after_recovery();
    draft.mark_all();
    draft.layout.recovered.push(record.epoch);
    draft.layout.roster = draft.record.epoch;
    draft.lose(lost);
    for &(node, incarnation) in incarnations {
        if record.member(node).is_some() && incarnation > record.incarnation(node) {
            draft.record.set_voting_incarnation(node, incarnation);
        }
    }
    let mut next = draft.into_record()?;
    next.voters = choose_voters(&next, |_| true);
    if next.voters.is_empty() {
        // Perhaps the only survivors with data were to leave. Now the cluster needs them.
        next.layout.iter_mut().for_each(|layout| layout.leaving.clear());
        next.voters = choose_voters(&next, |_| true);
    }
    if next.voters.is_empty() {
        return Err(Rejected::TooFewMembers { staying: 0, needed: 1 });
    }
    next.check()?;
    Ok(next)
}

/// [`recover`] for a record that no surviving member follows, and that some voters have accepted. It is unknown whether
/// this record was decided: a member that was away may have followed another one of the same version. So the cluster
/// continues from the version before, and such a member distrusts its data.
///
/// # Errors
///
/// As for [`recover`].
pub fn recover_accepted(
    record: &ClusterRecord,
    lost: &[NodeId],
    incarnations: &[(NodeId, u64)],
) -> Result<ClusterRecord, Rejected> {
    let mut next = recover(record, lost, incarnations)?;
    let continued = next.layout.as_mut().and_then(|layout| layout.recovered.last_mut());
    if let Some(continued) = continued {
        continued.0 = continued.0.saturating_sub(1);
    }
    Ok(next)
}

impl Draft {
    /// Skips all numbers that lost members may have used. The draft has the next epoch already.
    fn renumber(&mut self) -> Result<(), Rejected> {
        let above = |number: u32| number.checked_add(1)?.checked_next_multiple_of(NUMBER_STEP);
        let record = &mut self.record;
        let numbers = record.configurations.iter_mut().map(|number| &mut number.0);
        for number in numbers.chain([&mut record.table_id_next.0]) {
            *number = above(*number).ok_or(Rejected::NumbersExhausted)?;
        }
        let epoch = record.epoch.0.checked_next_multiple_of(EPOCH_STEP);
        record.epoch.0 = epoch.ok_or(Rejected::NumbersExhausted)?;
        Ok(())
    }

    /// Declares members dead, and ends their moves and all joint configurations.
    fn lose(&mut self, lost: &[NodeId]) {
        for node in lost {
            self.layout.leaving.retain(|leaving| leaving != node);
            insert(&mut self.layout.dead, *node);
        }
        self.layout.staged.retain(|change| !lost.contains(&change.node()));
        let members = &self.record.members;
        self.layout.moves.retain(|it| !lost.contains(&members[usize::from(it.to)].id));
        self.layout.moves.iter_mut().for_each(|it| it.is_joint = false);
        self.layout.rescalings.iter_mut().for_each(|it| it.joint.clear());
        self.end_plan_without_moves();
    }
}
