//! What holds after any sequence of valid changes.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::separate::two_datacenters;
use super::*;
use crate::VOTERS_MAX;

/// Something that a node or an operator tries. The numbers choose among what is possible.
#[derive(Debug, Clone)]
enum Attempt {
    Join {
        id: u64,
        rack: u64,
        capacity: u32,
    },
    Leave(u64),
    Remove(u64),
    /// All members of a datacenter leave, or are removed.
    Close {
        datacenter: &'static str,
        is_dead: bool,
    },
    Set {
        id: u64,
        rack: u64,
        capacity: u32,
    },
    Apply,
    Cancel,
    Enter(usize),
    Finish(usize),
    Abandon(usize),
    Depart(u64),
    Voters(u64),
    CreateTable(u8),
    /// The members whose bits are set are lost for good, and the cluster is recovered without them.
    Recover(u16),
}

fn attempt() -> impl Strategy<Value = Attempt> {
    let id = 1u64..12;
    prop_oneof![
        2 => (id.clone(), 0u64..4, 1u32..4)
            .prop_map(|(id, rack, capacity)| Attempt::Join { id, rack, capacity }),
        1 => id.clone().prop_map(Attempt::Leave),
        1 => id.clone().prop_map(Attempt::Remove),
        1 => (prop_oneof![Just("a"), Just("b"), Just("c")], any::<bool>())
            .prop_map(|(datacenter, is_dead)| Attempt::Close { datacenter, is_dead }),
        1 => (id.clone(), 0u64..4, 1u32..4)
            .prop_map(|(id, rack, capacity)| Attempt::Set { id, rack, capacity }),
        3 => Just(Attempt::Apply),
        1 => Just(Attempt::Cancel),
        8 => any::<usize>().prop_map(Attempt::Enter),
        8 => any::<usize>().prop_map(Attempt::Finish),
        2 => any::<usize>().prop_map(Attempt::Abandon),
        2 => id.clone().prop_map(Attempt::Depart),
        1 => id.prop_map(Attempt::Voters),
        1 => (1u8..5).prop_map(Attempt::CreateTable),
        1 => any::<u16>().prop_map(Attempt::Recover),
    ]
}

/// The zone of a member that joins or changes. If datacenters count separately, n10 and n11 are in datacenter c, and every
/// third other member is in b.
fn zone_of(record: &ClusterRecord, id: u64, rack: u64) -> Zone {
    let present = record.datacenter(NodeId(id)).filter(|_| record.is_separate());
    let datacenter = match record.is_separate() {
        true => present.unwrap_or(match id {
            10.. => "c",
            _ if id.is_multiple_of(3) => "b",
            _ => "a",
        }),
        false => "d1",
    };
    Zone { datacenter: datacenter.to_owned(), rack: format!("r{rack}") }
}

/// The change for an attempt, if there is anything to change.
fn change_for(record: &ClusterRecord, attempt: &Attempt) -> Option<Change> {
    let empty = Layout::default();
    let layout = record.layout.as_ref().unwrap_or(&empty);
    let some_move = |number: usize, is_joint: bool| {
        let moves = record.running_moves().map(|it| (it.planned(), it.configuration, it.is_joint));
        let closings = record.closings().map(|it| (it.planned(), it.configuration, it.is_joint));
        let moves: Vec<_> =
            moves.chain(closings).filter(|(.., joint)| *joint == is_joint).collect();
        let (planned, configuration, _) = *moves.get(number.checked_rem(moves.len())?)?;
        Some((planned, configuration))
    };
    let joint = |number: usize| {
        let (planned, configuration) = some_move(number, true)?;
        Some(vec![(planned.vnode, configuration)])
    };
    Some(match *attempt {
        Attempt::Join { id, rack, capacity } => {
            let zone = zone_of(record, id, rack);
            Change::Stage(vec![Staged::Join(Member { capacity, zone, ..member(id, rack) })])
        }
        Attempt::Leave(id) => Change::Stage(vec![leave(id)]),
        Attempt::Remove(id) => Change::Stage(vec![Staged::Remove(NodeId(id))]),
        Attempt::Close { datacenter, is_dead } => {
            let members = record.members.iter().filter(|it| it.zone.datacenter == datacenter);
            let change = if is_dead { Staged::Remove } else { Staged::Leave };
            Change::Stage(members.map(|member| change(member.id)).collect())
        }
        Attempt::Set { id, rack, capacity } => {
            let zone = zone_of(record, id, rack);
            Change::Stage(vec![Staged::Set { node: NodeId(id), capacity, zone }])
        }
        Attempt::Apply => Change::Apply(plan(record, &layout.staged).ok()?),
        Attempt::Cancel => Change::Cancel,
        Attempt::Enter(number) => Change::Enter(vec![some_move(number, false)?]),
        Attempt::Finish(number) => Change::Finish(joint(number)?),
        Attempt::Abandon(number) => Change::Abandon(joint(number)?),
        Attempt::Depart(id) => Change::Depart(NodeId(id)),
        Attempt::Voters(id) => Change::Voters(vec![NodeId(id)]),
        Attempt::CreateTable(_) | Attempt::Recover(_) => return None,
    })
}

/// The record with a new table, as the node that creates the table makes it.
fn with_table(record: &ClusterRecord, replication: u8) -> Option<ClusterRecord> {
    if record.members.len() < usize::from(replication) {
        return None;
    }
    let mut next = record.clone();
    add_table(&mut next, replication);
    next.epoch.0 += 1;
    widen(&next, replication.into()).ok()
}

/// The record with which the cluster continues without the members whose bits are set.
fn without_lost(record: &ClusterRecord, lost: u16) -> Result<ClusterRecord, Rejected> {
    let mut lost = nodes(lost);
    lost.retain(|node| record.member(*node).is_some());
    recover(record, &lost.into_iter().collect::<Vec<NodeId>>(), &[])
}

/// The record after an attempt, if that is possible.
fn after_attempt(record: &ClusterRecord, attempt: &Attempt) -> Option<ClusterRecord> {
    match (change_for(record, attempt), attempt) {
        (Some(change), _) => apply(record, &change).ok(),
        (None, Attempt::CreateTable(replication)) => with_table(record, *replication),
        (None, _) => None,
    }
}

/// The record after all attempts that are possible.
fn after_attempts(owners: u8, attempts: &[Attempt]) -> ClusterRecord {
    let step = |record: ClusterRecord, attempt: &Attempt| {
        let next = after_attempt(&record, attempt);
        next.unwrap_or(record)
    };
    attempts.iter().fold(cluster_of(8, owners, 2), step)
}

/// The nodes whose bits are set.
fn nodes(bits: u16) -> BTreeSet<NodeId> {
    (0..16).filter(|bit| (bits >> bit) & 1 == 1).map(NodeId).collect()
}

/// For each virtual node its owners by id.
pub(super) fn rows(record: &ClusterRecord) -> Vec<Vec<u64>> {
    (0..record.vnodes.get()).map(|vnode| owners(record, vnode)).collect()
}

/// Number of owners of a virtual node in each datacenter.
fn seats_in(record: &ClusterRecord, vnode: VnodeIndex) -> BTreeMap<&str, u8> {
    let mut seats = BTreeMap::new();
    for owner in &record.owners[vnode.0 as usize] {
        let zone = &record.members[usize::from(*owner)].zone;
        *seats.entry(zone.datacenter.as_str()).or_default() += 1;
    }
    seats
}

/// Checks what holds for every step from one record to the next.
fn assert_step(before: &ClusterRecord, after: &ClusterRecord, change: Option<&Change>) {
    assert_eq!(after.check(), Ok(()));
    for vnode in after.vnodes.all() {
        for table in &after.tables {
            let replication = table.options.replication;
            let replicas: BTreeSet<NodeId> = after.primaries(vnode, replication).collect();
            let expected = match after.is_separate() {
                true => {
                    let seats = seats_in(after, vnode).into_values();
                    seats.map(|it| usize::from(replication.min(it))).sum()
                }
                false => usize::from(replication),
            };
            assert_eq!(replicas.len(), expected, "replicas are distinct");
        }
        let (old, new) = (before.configuration(vnode), after.configuration(vnode));
        assert!(new == old || new.0 == old.0 + 1, "configuration numbers grow by one");
        let replicas = |record: &ClusterRecord| {
            let tables = before.tables.iter().map(|table| table.options.replication);
            let list = |replication| {
                let old: Vec<NodeId> = record.primaries(vnode, replication).collect();
                (old, record.joint_lists(vnode, replication))
            };
            tables.map(list).collect::<Vec<_>>()
        };
        if new == old {
            assert_eq!(replicas(before), replicas(after), "replicas change with the number only");
        }
    }
    let former = |record: &ClusterRecord| -> BTreeSet<NodeId> {
        record.layout.iter().flat_map(|layout| layout.former.iter().copied()).collect()
    };
    assert!(former(before).is_subset(&former(after)), "former ids are never forgotten");

    let Some(Change::Finish(vnodes)) = change else { return };
    let (vnode, _) = vnodes[0];
    let joint = before.layout.as_ref().and_then(|layout| layout.joint_move(vnode));
    let joint = joint.expect("only joint configurations finish");
    if before.is_separate() {
        for (at, (old, new)) in before.owners.iter().zip(&after.owners).enumerate() {
            let expected = match at == vnode.0 as usize {
                true => &moved_row(&before.members, old, &[joint]),
                false => old,
            };
            assert_eq!(new, expected);
        }
        return;
    }
    for (at, (old, new)) in rows(before).iter().zip(rows(after)).enumerate() {
        let moved = |seat: usize| at == vnode.0 as usize && seat == usize::from(joint.seat);
        let mut others = old.iter().zip(new).enumerate().filter(|(seat, _)| !moved(*seat));
        assert!(others.all(|(_, (old, new))| *old == new), "others stay");
    }
}

/// Checks the rows as they will be after a plan that has just begun: each datacenter has as many owners as its tables use
/// or as it has members that stay, and these are distinct.
fn assert_seats_after_plan(record: &ClusterRecord) {
    let layout = layout(record);
    let rows = rows_after(record, layout.moves.iter());
    for datacenter in record.datacenters() {
        let near = record.members.iter().filter(|member| member.zone.datacenter == datacenter);
        let staying = near.filter(|member| !layout.is_leaving(member.id)).count();
        let used = record.tables.iter().map(|table| usize::from(table.replicas_in(datacenter)));
        let used = used.max().unwrap_or(1);
        for row in &rows {
            let owners = row.iter().map(|owner| &record.members[usize::from(*owner)]);
            let owners = owners.filter(|member| member.zone.datacenter == datacenter);
            let owners: BTreeSet<NodeId> = owners.map(|member| member.id).collect();
            assert!(owners.len() >= used.min(staying), "{datacenter}: {owners:?}");
            assert!(owners.iter().all(|owner| !layout.is_leaving(*owner)), "{owners:?}");
        }
    }
    assert!(rows.iter().all(|row| row.iter().collect::<BTreeSet<_>>().len() == row.len()));
}

/// Makes all attempts that are possible, and checks each step. `check` gets each change that succeeded, with the record
/// after it.
fn check_attempts(
    mut record: ClusterRecord,
    attempts: &[Attempt],
    check: impl Fn(&Attempt, &ClusterRecord),
) {
    for attempt in attempts {
        let change = change_for(&record, attempt);
        let next = match (&change, attempt) {
            (Some(change), _) => apply(&record, change),
            (None, Attempt::CreateTable(replication)) => {
                with_table(&record, *replication).ok_or(Rejected::NothingToDo)
            }
            (None, Attempt::Recover(lost)) => {
                record = without_lost(&record, *lost).unwrap_or(record);
                continue;
            }
            (None, _) => continue,
        };
        if let (Err(error), Attempt::Apply) = (&next, attempt) {
            // A plan is always valid for the record for which it was computed.
            assert_eq!(error, &Rejected::NothingToDo);
        }
        if let Ok(next) = next {
            assert_step(&record, &next, change.as_ref());
            check(attempt, &next);
            record = next;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    #[ignore = "slow: .ci/deep scenarios"]
    fn any_sequence_of_valid_changes_keeps_replicas_numbers_and_ids(
        owners in 1u8..4,
        attempts in prop::collection::vec(attempt(), 1..120),
    ) {
        check_attempts(cluster_of(8, owners, 2), &attempts, |_, _| {});
    }

    #[test]
    #[ignore = "slow: .ci/deep scenarios"]
    fn if_datacenters_count_separately_each_that_stays_has_its_seats_after_a_plan(
        replication in 1u8..4,
        attempts in prop::collection::vec(attempt(), 1..120),
    ) {
        check_attempts(two_datacenters(8, replication), &attempts, |attempt, next| {
            assert!(next.is_separate());
            if matches!(attempt, Attempt::Apply) {
                assert_seats_after_plan(next);
            }
        });
    }

    #[test]
    fn voters_are_an_odd_number_of_reachable_owners_that_stay_and_present_ones_are_kept(
        attempts in prop::collection::vec(attempt(), 1..60),
        up in any::<u16>(),
    ) {
        let mut record = after_attempts(3, &attempts);
        let up = nodes(up);
        let is_leaving =
            |node| record.layout.as_ref().is_some_and(|layout| layout.is_leaving(node));
        let can_vote = |node: &NodeId| {
            up.contains(node) && !is_leaving(*node) && record.owned_vnodes(*node) > 0
        };
        let members = record.members.iter().map(|member| member.id);
        let candidates: Vec<NodeId> = members.filter(can_vote).collect();
        let voters = choose_voters(&record, |node| up.contains(&node));
        prop_assert!(voters.is_sorted_by(|a, b| a < b));
        prop_assert!(voters.iter().all(|voter| candidates.contains(voter)));
        let most = candidates.len().min(VOTERS_MAX);
        prop_assert_eq!(voters.len(), if most % 2 == 1 { most } else { most.saturating_sub(1) });
        let present: Vec<&NodeId> =
            record.voters.iter().filter(|voter| candidates.contains(*voter)).collect();
        let kept = present.iter().filter(|voter| voters.contains(**voter)).count();
        prop_assert_eq!(kept, present.len().min(voters.len()));
        record.voters.clone_from(&voters);
        prop_assert_eq!(choose_voters(&record, |node| up.contains(&node)), voters);
    }

    #[test]
    fn a_recovered_record_uses_no_number_again_and_keeps_all_owners(
        attempts in prop::collection::vec(attempt(), 1..60),
        lost in any::<u16>(),
    ) {
        let record = after_attempts(3, &attempts);
        let mut lost = nodes(lost);
        lost.retain(|node| record.member(*node).is_some());
        let lost: Vec<NodeId> = lost.into_iter().collect();
        let next = match recover(&record, &lost, &[]) {
            Ok(next) => next,
            Err(error) => {
                let survives = |member: &Member| {
                    !lost.contains(&member.id) && record.owned_vnodes(member.id) > 0
                };
                let no_owner = Rejected::TooFewMembers { staying: 0, needed: 1 };
                prop_assert_eq!(error, no_owner);
                // A member that was declared dead before cannot help either.
                let dead = record.layout.as_ref().map_or(Vec::new(), |layout| layout.dead.clone());
                let mut members = record.members.iter().filter(|member| survives(member));
                prop_assert!(members.all(|member| dead.contains(&member.id)));
                return Ok(());
            }
        };
        prop_assert_eq!(next.check(), Ok(()));
        prop_assert!(next.epoch.0 > record.epoch.0 && next.epoch.0.is_multiple_of(1 << 32));
        for (old, new) in record.configurations.iter().zip(&next.configurations) {
            prop_assert!(new > old && new.0.is_multiple_of(1 << 20));
        }
        prop_assert!(next.table_id_next > record.table_id_next);
        prop_assert_eq!(next.table_id_next.0 % (1 << 20), 0);
        prop_assert_eq!(layout(&next).recovered.as_slice(), &[record.epoch]);
        prop_assert_eq!(layout(&next).roster, next.epoch);
        prop_assert!(next.running_moves().all(|it| !it.is_joint && !lost.contains(&it.learner)));
        prop_assert!(next.voters.iter().all(|voter| !lost.contains(voter)));
        for vnode in record.vnodes.all() {
            for table in &record.tables {
                let replicas = |record: &ClusterRecord| -> Vec<NodeId> {
                    record.primaries(vnode, table.options.replication).collect()
                };
                prop_assert_eq!(replicas(&next), replicas(&record));
            }
        }
    }
}
