//! Changes of a table's N in the record.

use super::datacenters::planned;
use super::separate::{first_record, member_in};
use super::*;
use crate::{Level, Replicas};

const TABLE: TableId = TableId(1);

/// Five members, and a table with three replicas.
pub(super) fn five() -> ClusterRecord {
    let (members, vnodes) = ((1..=5).map(|id| member(id, id)).collect(), VnodeCount::new(4));
    let record = initial_record(ClusterId(7), RingKey(1, 2), vnodes.expect("four"), 3, members);
    let mut record = ClusterRecord { table_id_next: TABLE, ..record.expect("good arguments") };
    add_table(&mut record, 3);
    record
}

pub(super) fn started(record: &ClusterRecord, replicas: u8) -> ClusterRecord {
    let staged = after(record, &Change::StageReplicas(TABLE, replicas.into()));
    after(&staged, &Change::Rescale(vec![(TABLE, replicas.into())]))
}

/// The next thing that a member would propose; `None` at the end.
fn next_change(record: &ClusterRecord) -> Option<Change> {
    let rescaling = record.rescaling()?;
    if let Some(node) = rescaling.pending.first() {
        return Some(Change::Ready(*node, rescaling.since));
    }
    let raising = record.running_moves().map(|it| (it.planned(), it.is_joint));
    let (it, is_joint) =
        raising.chain(record.closings().map(|it| (it.planned(), it.is_joint))).next()?;
    let number = record.configuration(it.vnode);
    Some(if is_joint {
        Change::Finish(vec![(it.vnode, number)])
    } else {
        Change::Enter(vec![(it, number)])
    })
}

/// All records from this one to the end of the change.
pub(super) fn course(record: ClusterRecord) -> Vec<ClusterRecord> {
    std::iter::successors(Some(record), |it| Some(after(it, &next_change(it)?))).collect()
}

fn replicas(record: &ClusterRecord, vnode: VnodeIndex) -> Vec<NodeId> {
    record.primaries(vnode, record.tables[0].placement()).collect()
}

#[test]
fn replicas_come_and_go_one_at_a_time_and_clients_see_only_those_that_stay() {
    let mut records = course(started(&five(), 5));
    records.extend(course(started(records.last().expect("some"), 2)));
    for (pair, vnode) in
        records.windows(2).flat_map(|it| it[0].vnodes.all().map(move |vnode| (it, vnode)))
    {
        let (before, now) = (replicas(&pair[0], vnode), replicas(&pair[1], vnode));
        if before != now {
            let lists = pair[0].joint_lists(vnode, pair[0].tables[0].placement());
            assert_eq!(before.len().abs_diff(now.len()), 1);
            assert_eq!(lists.map(|it| (it.old, it.new)), Some((before, now.clone())));
        }
        let shown = pair[1].for_clients();
        assert_eq!((shown.check(), shown.tables[0].temporary_placement), (Ok(()), None));
        assert!(now.starts_with(&replicas(&shown, vnode)));
        let bytes = rmp_serde::to_vec(&pair[1]).expect("it encodes");
        assert_eq!(rmp_serde::from_slice::<ClusterRecord>(&bytes).expect("it decodes"), pair[1]);
    }
    let last = records.last().expect("some");
    assert_eq!((last.tables[0].placement(), last.owners[0].len()), (Placement::new(2), 3));
    assert!(layout(last).rescalings.is_empty());
    assert!(
        last.tables[0].satisfies(&TableOptions::default()),
        "programs create their tables at each start"
    );
}

#[test]
fn a_change_that_is_cancelled_at_any_time_ends_with_one_of_the_two_numbers() {
    for record in course(started(&five(), 5)) {
        let is_late = record.rescaling().is_none_or(|it| it.stage > Stage::Stepping);
        let cancelled = apply(&record, &Change::Cancel);
        assert_eq!(cancelled.is_err(), is_late);
        let last = course(cancelled.unwrap_or(record)).pop().expect("some");
        assert_eq!(last.tables[0].placement(), Placement::new(if is_late { 5 } else { 3 }));
    }
}

#[test]
fn a_change_ends_although_a_datacenter_leaves_fewer_members_than_the_new_n() {
    let members = (1..=5).map(|id| member_in(id, if id < 5 { "a" } else { "b" }, id)).collect();
    let mut record = ClusterRecord { table_id_next: TABLE, ..first_record(4, members) };
    add_table(&mut record, 3);
    let last = course(planned(&started(&record, 5), vec![leave(5)])).pop().expect("some");
    assert_eq!((last.rescaling(), last.tables[0].placement()), (None, Placement::new(5)));
    assert!(last.vnodes.all().all(|vnode| replicas(&last, vnode).len() == 4));
}

/// A record in which the table begins its steps.
fn stepping(replicas: u8) -> ClusterRecord {
    let is_stepping =
        |it: &ClusterRecord| it.rescaling().is_some_and(|it| it.stage == Stage::Stepping);
    course(started(&five(), replicas)).into_iter().find(is_stepping).expect("it has this stage")
}

#[test]
fn no_step_is_taken_without_lost_owners_that_may_come_back() {
    for replicas in [1, 4] {
        let lost = [NodeId(2), NodeId(3)];
        let recovered = recover(&stepping(replicas), &lost, &[]).expect("others own something");
        let stuck = course(recovered).pop().expect("some");
        for (vnode, taken) in stuck.vnodes.all().zip(&stuck.rescaling().expect("it waits").taken) {
            let has_lost = lost.iter().any(|node| stuck.has_seat(*node, vnode));
            assert_eq!(*taken == 0, has_lost);
        }
        let last = course(after(&stuck, &Change::Cancel)).pop().expect("some");
        assert_eq!(last.tables[0].placement(), Placement::new(replicas));
    }
}

#[test]
fn a_change_of_members_is_cancelled_before_a_change_of_n() {
    let staged = after(&stepping(4), &Change::Stage(vec![join(6, 1)]));
    let once = after(&staged, &Change::Cancel);
    assert!(layout(&once).staged.is_empty() && !layout(&once).rescalings[0].is_cancelled);
    assert!(layout(&after(&once, &Change::Cancel)).rescalings[0].is_cancelled);
}

#[test]
fn a_step_that_was_prepared_before_a_cancelled_plan_does_not_begin() {
    let record = stepping(4);
    let enter = next_change(&record).expect("a learner enters");
    let staged = after(&record, &Change::Stage(vec![join(6, 6)]));
    let plan = plan_of(&staged, &[(0, replicas(&record, VnodeIndex(0))[0].0, 6)]);
    let cancelled = after(&after(&staged, &plan), &Change::Cancel);
    assert!(apply(&cancelled, &enter).is_err());
    assert!(course(cancelled).pop().expect("some").rescaling().is_none());
}

#[test]
fn impossible_changes_of_n_are_refused_with_their_cause() {
    let check = |record: &ClusterRecord, replicas: Replicas, cause: &str| {
        let refusal = apply(record, &Change::StageReplicas(TABLE, replicas)).expect_err(cause);
        assert!(refusal.to_string().contains(cause), "{refusal}");
    };
    let with = |change: fn(&mut TableOptions)| {
        let mut record = five();
        change(&mut record.tables[0].options);
        record
    };
    check(&five(), 6.into(), "choose N from 1 to 5");
    check(&five(), 0.into(), "choose N from 1 to 5");
    check(&five(), 3.into(), "nothing to change");
    check(&five(), Replicas { most: 2, datacenters: vec![("d9".into(), 2)] }, "no datacenter");
    check(&with(|it| it.sloppy = true), 4.into(), "sloppy");
    check(&with(|it| it.write_level = Level::Three), 2.into(), "the level three");
    check(&after(&five(), &Change::Stage(vec![leave(5)])), 4.into(), "members are changing");
    let running = started(&five(), 5);
    check(&running, 4.into(), "changing already");
    let too_few = Rejected::TooFewMembers { staying: 4, needed: 5 };
    refused(&running, &Change::Stage(vec![leave(5)]), &too_few);
    let far = Member { zone: "d2/r1".parse().expect("a zone"), ..member(6, 1) };
    refused(&running, &Change::Stage(vec![Staged::Join(far)]), &Rejected::DatacenterWhileRescaling);
}
