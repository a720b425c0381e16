//! The changes of the cluster record that begin, continue and end a rescaling.

use std::cmp::Ordering;

use super::{Rescaling, Stage, Step};
use crate::growth::ReplicaChoice;
use crate::layout::draft::Draft;
use crate::layout::widths::{narrow, widen_beside};
use crate::layout::{PlannedMove, Rejected};
use crate::{
    ClusterRecord, ConflictPolicy, Epoch, Level, NodeId, Placement, REPLICAS_MAX, Replicas, Table,
    TableId, VnodeIndex,
};

/// Ends the rescaling of a table that was dropped, if it has one. Call it for the record from which the table was removed; the
/// epoch stays the same.
///
/// # Errors
/// [`Rejected::NumbersExhausted`].
pub fn end_rescaling(mut record: ClusterRecord, table: TableId) -> Result<ClusterRecord, Rejected> {
    let is_of_table = |it: &Rescaling| it.table == table;
    let Some(layout) = record.layout.take_if(|it| it.rescalings.iter().any(is_of_table)) else {
        return Ok(record);
    };
    let mut draft = Draft { record, layout };
    if draft.layout.rescaling().is_some_and(is_of_table) {
        draft.abandon_steps()?;
    }
    draft.layout.rescalings.retain(|it| !is_of_table(it));
    draft.into_record()
}

impl ClusterRecord {
    /// Checks that the default levels of a table can be met with the numbers of replicas that it has before and after its
    /// rescaling. Between these, it has no fewer.
    ///
    /// # Errors
    /// [`Rejected::Replicas`] names the level.
    pub fn check_rescaled_levels(&self, table: &Table) -> Result<(), Rejected> {
        let rescalings = self.layout.iter().flat_map(|layout| layout.applied_rescalings());
        let of_table = rescalings.filter(|it| it.table == table.id);
        of_table.flat_map(|it| [&it.from, &it.to]).try_for_each(|it| check_levels(self, table, it))
    }
}

impl Rescaling {
    fn new(table: TableId, from: Replicas, to: Replicas, stage: Stage) -> Self {
        Self {
            table,
            from,
            to,
            stage,
            is_cancelled: false,
            since: Epoch(0),
            pending: Vec::new(),
            announced: None,
            steps: Vec::new(),
            taken: Vec::new(),
            joint: Vec::new(),
        }
    }
}

impl Draft {
    /// Queues a change of N for each table that grows. What an operator has staged stays staged.
    pub(in crate::layout) fn grow(&mut self) -> Result<(), Rejected> {
        let record = self.whole();
        let wanted = Replicas::from(record.default_replicas());
        let growth = |table| {
            let (from, to) = self.checked_replicas_in(&record, table, &wanted).ok()?;
            Some(Rescaling::new(table, from, to, Stage::Queued))
        };
        let growing = Vec::from_iter(record.tables_to_grow().into_iter().filter_map(growth));
        if growing.is_empty() {
            return Err(Rejected::NothingToDo);
        }
        // Only the first change runs, so none may wait behind a staged one.
        let applied = self.layout.applied_rescalings().count();
        self.layout.rescalings.splice(applied..applied, growing);
        Ok(())
    }

    /// Notes that an operator wants a table to keep its N, and discards a change of it that has had no effect yet.
    pub(in crate::layout) fn confirm_replicas(&mut self, table: TableId) -> Result<(), Rejected> {
        self.layout.rescalings.retain(|it| it.table != table || it.stage >= Stage::Separating);
        let is_running = self.layout.rescalings.iter().any(|it| it.table == table);
        let found = self.record.tables.iter_mut().find(|it| it.id == table);
        let found = found.ok_or(Rejected::NoTable)?;
        if is_running {
            return Err(Rejected::Rescaled(found.name.clone()));
        }
        found.replica_choice = ReplicaChoice::User;
        self.record.upgrade();
        Ok(())
    }

    /// Changes who has chosen the N of a table, if nobody had so far.
    fn end_growth(&mut self, table: TableId, choice: ReplicaChoice) {
        let is_unchosen = |it: &Table| {
            matches!(it.replica_choice, ReplicaChoice::Nobody | ReplicaChoice::Cancelled)
        };
        let found = self.record.tables.iter_mut().filter(|it| it.id == table && is_unchosen(it));
        found.for_each(|it| it.replica_choice = choice);
    }

    /// Stages other numbers of replicas for a table. With its present numbers, an earlier staged change is discarded.
    pub(in crate::layout) fn stage_replicas(
        &mut self,
        table: TableId,
        replicas: &Replicas,
    ) -> Result<(), Rejected> {
        let (from, to) = self.checked_replicas(table, replicas)?;
        let earlier = self.layout.rescalings.clone();
        self.layout.rescalings.retain(|it| it.table != table);
        if !steps_between(&self.whole(), &from, &to).is_empty() {
            self.layout.rescalings.push(Rescaling::new(table, from, to, Stage::Staged));
        }
        if self.layout.rescalings == earlier { Err(Rejected::NothingToDo) } else { Ok(()) }
    }

    /// Lets the staged changes of N begin, one after the other.
    pub(in crate::layout) fn start_rescalings(
        &mut self,
        staged: &[(TableId, Replicas)],
    ) -> Result<(), Rejected> {
        match self.layout.staged_replicas() {
            present if present.is_empty() => return Err(Rejected::NothingToDo),
            present if present != staged => {
                return Err(Rejected::OutdatedPlan("other changes are staged now"));
            }
            _ => {}
        }
        // Members or levels may have changed since the staging.
        for (table, replicas) in staged {
            self.checked_replicas(*table, replicas)?;
            self.end_growth(*table, ReplicaChoice::User);
        }
        let staged = self.layout.rescalings.iter_mut().filter(|it| it.stage == Stage::Staged);
        staged.for_each(|it| it.stage = Stage::Queued);
        Ok(())
    }

    /// The present numbers of a table, and the wanted ones in their usual form.
    fn checked_replicas(
        &self,
        table: TableId,
        wanted: &Replicas,
    ) -> Result<(Replicas, Replicas), Rejected> {
        self.checked_replicas_in(&self.whole(), table, wanted)
    }

    /// As [`Self::checked_replicas`]. `record` is [`Draft::whole`].
    fn checked_replicas_in(
        &self,
        record: &ClusterRecord,
        table: TableId,
        wanted: &Replicas,
    ) -> Result<(Replicas, Replicas), Rejected> {
        // A hidden table follows its owner.
        let table =
            record.table_by_id(table).filter(|it| !it.is_hidden()).ok_or(Rejected::NoTable)?;
        let refusal = |reason: String| Rejected::Replicas { table: table.name.clone(), reason };
        if table.options.sloppy {
            return Err(Rejected::Sloppy(table.name.clone()));
        }
        if self.layout.applied_rescalings().any(|it| it.table == table.id) {
            return Err(Rejected::Rescaled(table.name.clone()));
        }
        if !self.layout.are_members_settled() {
            return Err(Rejected::MembersChanging);
        }
        let to = match wanted.datacenters.as_slice() {
            [] => Replicas::from(wanted.most),
            numbers => {
                let checked = record.check_datacenters(numbers);
                let (most, datacenters) = checked.map_err(|error| refusal(error.to_string()))?;
                Replicas { most, datacenters }
            }
        };
        let most = record.members.len().min(REPLICAS_MAX);
        if !(1..=most).contains(&usize::from(to.most)) {
            let members = record.members.len();
            return Err(refusal(format!(
                "N={to}, but the cluster has {members} members: choose N from 1 to {most}"
            )));
        }
        let from = Replicas::of(table);
        let widest = total(record, &from.combined(&to, u8::max));
        if widest > REPLICAS_MAX || u8::try_from(steps_between(record, &from, &to).len()).is_err() {
            return Err(Rejected::TooManyReplicas(widest));
        }
        check_levels(record, table, &to)?;
        Ok((from, to))
    }

    /// Discards the changes of N that have had no effect yet, and turns the running one back if it has steps left. Returns
    /// whether there was any such change.
    pub(in crate::layout) fn cancel_rescalings(&mut self) -> Result<bool, Rejected> {
        // Otherwise the growth of these tables would begin again at once.
        let undone = self.layout.applied_rescalings().filter(|it| it.stage <= Stage::Stepping);
        for table in Vec::from_iter(undone.map(|it| it.table)) {
            self.end_growth(table, ReplicaChoice::Cancelled);
        }
        let before = self.layout.rescalings.len();
        self.layout.rescalings.retain(|it| it.stage >= Stage::Separating);
        let turns = |it: &Rescaling| it.stage <= Stage::Stepping && !it.is_cancelled;
        if !self.layout.rescaling().is_some_and(turns) {
            return Ok(self.layout.rescalings.len() < before);
        }
        self.abandon_steps()?;
        self.layout.rescalings[0].is_cancelled = true;
        Ok(true)
    }

    /// Notes that a member has finished its part of the stage that began in the epoch `since`.
    pub(in crate::layout) fn note_ready(
        &mut self,
        node: NodeId,
        since: Epoch,
    ) -> Result<(), Rejected> {
        let rescaling = self.layout.rescalings.first_mut().filter(|it| it.since == since);
        let pending = &mut rescaling.ok_or(Rejected::NothingToDo)?.pending;
        let at = pending.binary_search(&node).map_err(|_| Rejected::NothingToDo)?;
        pending.remove(at);
        Ok(())
    }

    /// Begins the joint configuration of a step.
    pub(in crate::layout) fn enter_step(&mut self, it: PlannedMove) -> Result<(), Rejected> {
        let step = self.layout.step_of(&self.record, it.vnode).filter(|step| step.planned() == it);
        step.ok_or(Rejected::NoMove(it))?;
        let joint = &mut self.layout.rescalings[0].joint;
        let at = joint.binary_search(&it.vnode).err().ok_or(Rejected::Joint(it.vnode))?;
        joint.insert(at, it.vnode);
        self.advance(it.vnode)
    }

    /// Ends the joint configuration of a step, which counts as taken if `is_taken`.
    pub(in crate::layout) fn end_step(
        &mut self,
        vnode: VnodeIndex,
        is_taken: bool,
    ) -> Result<(), Rejected> {
        let rescaling = self.layout.rescalings.first_mut().ok_or(Rejected::NotJoint(vnode))?;
        let at = rescaling.joint.binary_search(&vnode).map_err(|_| Rejected::NotJoint(vnode))?;
        rescaling.joint.remove(at);
        if is_taken {
            rescaling.take_step(vnode);
        }
        self.advance(vnode)
    }

    /// Ends the joint configurations of all steps. That is always safe, and they begin again later.
    ///
    /// The steps that have not begun get new numbers too. A learner trusts its placement again while its step has to wait, so
    /// an `Enter` that is still on its way must not fit afterwards.
    pub(in crate::layout) fn abandon_steps(&mut self) -> Result<(), Rejected> {
        let Some(rescaling) = self.layout.rescalings.first_mut() else { return Ok(()) };
        rescaling.joint.clear();
        let has_step = |vnode: &VnodeIndex| self.layout.step_of(&self.record, *vnode).is_some();
        let stepping = Vec::from_iter(self.record.vnodes.all().filter(has_step));
        stepping.into_iter().try_for_each(|vnode| self.advance(vnode))
    }

    /// Ends each stage that has nothing left to wait for. Every change of the layout ends with this.
    pub(in crate::layout) fn advance_rescalings(&mut self) -> Result<(), Rejected> {
        // A member that has departed has nothing to report.
        for rescaling in &mut self.layout.rescalings {
            rescaling.pending.retain(|node| self.record.member(*node).is_some());
        }
        // Placements and rows change only while no move copies data by them.
        while let Some(rescaling) = self.layout.rescalings.first()
            && rescaling.pending.is_empty()
            && (self.layout.moves.is_empty() || rescaling.stage == Stage::Separating)
        {
            let has_ended = match rescaling.stage {
                Stage::Staged => false,
                Stage::Queued => self.announce_temporary(),
                Stage::Announcing => self.separate()?,
                Stage::Separating => self.begin_stage(Stage::Stepping, None),
                Stage::Stepping => self.skip_empty_steps() && self.announce_target(),
                Stage::Concluding => self.merge()?,
                Stage::Merging => self.finish_rescaling(),
            };
            if !has_ended {
                break;
            }
        }
        Ok(())
    }

    /// Begins a stage of the first rescaling. Returns `true`, like the functions that end a stage.
    fn begin_stage(&mut self, stage: Stage, announced: Option<Placement>) -> bool {
        let members = self.record.members.iter().map(|member| member.id);
        let rescaling = &mut self.layout.rescalings[0];
        rescaling.pending = members.filter(|_| stage != Stage::Stepping).collect();
        (rescaling.stage, rescaling.announced) = (stage, announced);
        rescaling.since = self.record.epoch;
        self.layout.roster = self.record.epoch;
        true
    }

    /// The position of the table of the first rescaling.
    fn rescaled_table(&self) -> usize {
        let id = self.layout.rescalings[0].table;
        let at = self.record.tables.iter().position(|table| table.id == id);
        at.expect("a rescaling ends when its table is dropped")
    }

    fn announce_temporary(&mut self) -> bool {
        let Some(temporary) = self.whole().free_placement() else { return false };
        let at = self.rescaled_table();
        let table = &mut self.record.tables[at];
        (table.is_altered, table.is_rescaled) = (true, true);
        if table.options.policy == ConflictPolicy::Register {
            // A fixed number was a majority of the former N.
            (table.options.read_level, table.options.write_level) = (Level::Quorum, Level::Quorum);
        }
        self.record.renew_hidden_tables();
        self.begin_stage(Stage::Announcing, Some(temporary))
    }

    /// Gives the table its temporary placement, and the rows the seats that it needs. Plans treat the table as one with the
    /// greater of its former and its future numbers, so they keep all these seats.
    fn separate(&mut self) -> Result<bool, Rejected> {
        let (mut record, at) = (self.whole(), self.rescaled_table());
        let Rescaling { from, to, announced, .. } = self.layout.rescalings[0].clone();
        let temporary = announced.expect("the stage announces a placement");
        let before = record.tables.clone();
        let table = &mut record.tables[at];
        table.set_replicas(from.combined(&to, u8::max), temporary);
        table.temporary_placement = Some(temporary);
        record.renew_hidden_tables();
        // A plan may still add the members that are missing.
        let Ok(widened) = widen_beside(&record, &before, temporary) else { return Ok(false) };
        (self.record.tables, self.record.owners) = (widened.tables, widened.owners);
        let rescaling = &mut self.layout.rescalings[0];
        rescaling.steps = steps_between(&record, &from, &to);
        rescaling.taken = vec![0; record.vnodes.get() as usize];
        self.advance_all()?;
        Ok(self.begin_stage(Stage::Separating, None))
    }

    /// Counts the steps as taken that change no list, because a datacenter has too few members. Returns whether no steps are
    /// left.
    fn skip_empty_steps(&mut self) -> bool {
        let rescaling = &mut self.layout.rescalings[0];
        for vnode in self.record.vnodes.all() {
            while rescaling.has_steps_in(vnode)
                && rescaling.next_step(&self.record, vnode).is_none()
            {
                rescaling.take_step(vnode);
            }
        }
        rescaling.steps_left() == 0
    }

    fn announce_target(&mut self) -> bool {
        let target = self.layout.rescalings[0].target();
        let id = match target.datacenters.as_slice() {
            [] => Some(target.most),
            numbers => self.whole().placement_for(numbers),
        };
        id.is_some_and(|id| self.begin_stage(Stage::Concluding, Some(Placement::new(id))))
    }

    /// Gives the table the placement of its new numbers. Its replicas stay the same.
    fn merge(&mut self) -> Result<bool, Rejected> {
        let at = self.rescaled_table();
        let (rescaling, table) = (&mut self.layout.rescalings[0], &mut self.record.tables[at]);
        let placement = rescaling.announced.expect("the stage announces a placement");
        table.set_replicas(rescaling.target().clone(), placement);
        table.temporary_placement = None;
        rescaling.taken.clear();
        self.record.renew_hidden_tables();
        self.advance_all()?;
        Ok(self.begin_stage(Stage::Merging, None))
    }

    /// Ends the rescaling, and takes the seats out of the rows that no table uses any more.
    fn finish_rescaling(&mut self) -> bool {
        let mut widest = self.record.tables[self.rescaled_table()].clone();
        let Rescaling { from, to, .. } = self.layout.rescalings.remove(0);
        widest.set_replicas(from.combined(&to, u8::max), Placement::NONE);
        self.record.owners = narrow(&self.whole(), &widest).owners;
        true
    }

    /// Ends all requests and comparisons that name the table's former placement.
    fn advance_all(&mut self) -> Result<(), Rejected> {
        self.record.vnodes.all().try_for_each(|vnode| self.advance(vnode))
    }
}

/// The steps from some numbers of replicas to others. Replicas are added first, so that a key never has fewer than before and
/// after.
fn steps_between(record: &ClusterRecord, from: &Replicas, to: &Replicas) -> Vec<Step> {
    let (mut raising, mut lowering) = (Vec::new(), Vec::new());
    for datacenter in record.seat_groups() {
        let (from, to) = (from.in_datacenter(datacenter), to.in_datacenter(datacenter));
        let (steps, raises) = match to.cmp(&from) {
            Ordering::Greater => (&mut raising, true),
            Ordering::Less | Ordering::Equal => (&mut lowering, false),
        };
        let step = Step { datacenter: datacenter.map(str::to_owned), raises };
        steps.extend(std::iter::repeat_n(step, from.abs_diff(to).into()));
    }
    [raising, lowering].concat()
}

/// Number of replicas that a key has in all datacenters together.
fn total(record: &ClusterRecord, replicas: &Replicas) -> usize {
    record.seat_groups().into_iter().map(|it| record.possible_replicas(replicas, it)).sum()
}

/// Checks that the default levels of a table can be met with these numbers of replicas.
fn check_levels(
    record: &ClusterRecord,
    table: &Table,
    replicas: &Replicas,
) -> Result<(), Rejected> {
    let Some(unmet) = table.unmet_level(total(record, replicas).min(replicas.most.into())) else {
        return Ok(());
    };
    let (table, level) = (unmet.table, unmet.level);
    let reason = format!(
        "the level {level} asks for more replicas than N={replicas} gives: choose other levels, for example with `quoit \
         tables alter {table} --r quorum --w quorum`"
    );
    Err(Rejected::Replicas { table, reason })
}
