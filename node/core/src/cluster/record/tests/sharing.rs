//! Changes that share a version.

use quoit_ring::{TABLES_MAX, WallTime};

use super::*;

fn create(name: &str) -> TableChange {
    TableChange::Create { name: name.to_owned(), options: TableOptions::default() }
}

fn request(
    voter: &mut Voter,
    client: u32,
    change: TableChange,
    deadline_ms: u64,
) -> Vec<PeerMessage> {
    let mut effects = Effects::new();
    let deadline = Instant(0).plus_ms(deadline_ms);
    voter.on_change(client, (change, WallTime(0)), deadline, Instant(0), &mut effects);
    messages(effects)
}

fn with_tables(count: usize) -> ClusterRecord {
    let table = |id| Table::new(TableId(id), format!("t{id}"), TableOptions::default());
    let tables = Vec::from_iter((1..).take(count).map(table));
    let table_id_next = TableId(tables.last().map_or(1, |last| last.id.0 + 1));
    ClusterRecord { tables, table_id_next, ..record(1) }
}

#[test]
fn a_change_that_may_be_decided_behind_another_one_is_not_refused() {
    let mut voter = voter_with(&with_tables(TABLES_MAX));
    let asked = request(&mut voter, 1, TableChange::Drop { name: "t1".to_owned() }, 100);
    request(&mut voter, 2, create("new"), 900);
    let next = proposed_record(&mut voter, &asked);
    assert!(next.table("t1").is_none() && next.table("new").is_some());
    // The drop times out, so the creation is first in the queue. The record in force still has the maximum number of tables.
    voter.on_deadline(Instant(0).plus_ms(100), &mut Effects::new());
    assert_eq!(voter.take_events(), [RecordEvent::Change(1, ChangeResult::Unknown)]);
    let (_, events) = follow(&mut voter, &next);
    assert_eq!(events, [RecordEvent::NewRecord, RecordEvent::Change(2, ChangeResult::Done)]);
}

#[test]
fn a_change_is_not_refused_for_another_one_that_is_undecided() {
    let mut voter = voter_with(&with_tables(TABLES_MAX - 1));
    let asked = request(&mut voter, 1, create("first"), 900);
    request(&mut voter, 2, create("second"), 900);
    let next = proposed_record(&mut voter, &asked);
    assert_eq!((next.table("second"), voter.take_events()), (None, vec![]));
    let (_, events) = follow(&mut voter, &next);
    let is_refused = matches!(events[2], RecordEvent::Change(2, ChangeResult::Invalid(_)));
    assert!(is_refused, "{events:?}");
}

#[test]
fn a_change_of_the_members_has_a_version_of_its_own_between_those_of_tables() {
    let mut voter = voter_with(&record(1));
    let mut asked = request(&mut voter, 1, create("a"), 900);
    let joining = Member { id: NodeId(4), ..genesis().members[0].clone() };
    let join = OperatorChange::of_members(Change::Stage(vec![Staged::Join(joining)]));
    voter.on_operator_change(2, join, Instant(0).plus_ms(900), Instant(0), &mut Effects::new());
    request(&mut voter, 3, create("b"), 900);
    for (tables, is_staged, ended) in [
        (1, false, RecordEvent::Change(1, ChangeResult::Done)),
        (1, true, RecordEvent::MembersChange(2, ChangeResult::Done)),
        (2, true, RecordEvent::Change(3, ChangeResult::Done)),
    ] {
        let next = proposed_record(&mut voter, &asked);
        assert_eq!((next.tables.len(), next.staged_join(NodeId(4)).is_some()), (tables, is_staged));
        let events;
        (asked, events) = follow(&mut voter, &next);
        assert_eq!(events, [RecordEvent::NewRecord, ended]);
    }
}

#[test]
fn a_change_is_unknown_only_if_the_voters_were_asked_to_accept_it() {
    let mut voter = voter_with(&record(1));
    let asked = request(&mut voter, 1, create("a"), 500);
    proposed(&mut voter, &asked);
    request(&mut voter, 2, create("b"), 500);
    for (at_ms, client, result) in
        [(450, 2, ChangeResult::NotProposed), (500, 1, ChangeResult::Unknown)]
    {
        assert_eq!(voter.next_deadline(), Some(Instant(0).plus_ms(at_ms)));
        voter.on_deadline(Instant(0).plus_ms(at_ms), &mut Effects::new());
        assert_eq!(voter.take_events(), [RecordEvent::Change(client, result)]);
    }
}
