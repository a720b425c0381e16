//! Records that the last release has made, and that this one would not make: each has a way out.

use super::datacenters::{join_in, planned};
use super::racks::{balanced, seated, uneven};
use super::separate::member_in;
use super::staging::{settled, three_and_two};
use super::*;
use crate::Level;

#[test]
fn clients_accept_a_record_whose_table_has_lost_the_datacenter_that_its_level_needs() {
    let mut record = three_and_two(Some((2, 1)), Level::Quorum);
    record = settled(planned(&record, [1, 2, 3].map(leave).to_vec()));
    record.tables[0].options.write_level = Level::Two;
    assert_eq!(record.check(), Ok(()));

    let shown = record.for_clients();
    assert_eq!((shown.check(), shown.tables[0].options.write_level), (Ok(()), Level::Two));
    assert_eq!(shown.unmet_levels().len(), 1);
    // The table blocks no other change, and a new datacenter gives it its replicas.
    let replaced = settled(planned(&record, vec![leave(4), join_in(6, "b")]));
    assert_eq!(settled(planned(&replaced, vec![join_in(7, "c")])).unmet_levels(), []);
}

#[test]
fn seats_that_were_dropped_when_the_second_datacenter_joined_open_again() {
    // n3 was to be replaced by n4, whose zone named another datacenter. The plan was cancelled.
    let mut record = cluster();
    record.owners.iter_mut().for_each(|row| row.truncate(2));
    record.members.push(member_in(4, "b", 4));
    let leaving = vec![NodeId(4)];
    record.layout = Some(Layout { leaving, is_separate: true, ..Layout::default() });
    assert_eq!(record.check(), Ok(()));

    let repaired = settled(balanced(&record));
    assert!(repaired.vnodes.all().all(|vnode| repaired.replica_count(vnode, 3) == 3));
    assert!(!repaired.for_clients().is_separate());
    let replaced = settled(planned(&record, vec![Staged::Remove(NodeId(3)), join(5, 3)]));
    assert!(replaced.vnodes.all().all(|vnode| replaced.replica_count(vnode, 3) == 3));
}

#[test]
fn one_plan_repairs_rows_whose_first_seats_share_a_rack() {
    let record = seated(&[1, 1, 1, 2, 2, 2, 3, 3, 3], &[1, 2, 4, 7, 8], &[3, 5]);
    assert_eq!(uneven(&record), [4, 0]);
    assert_eq!(uneven(&balanced(&record)), [0, 0]);
}

#[test]
fn a_second_plan_repairs_rows_that_need_a_member_from_a_later_seat() {
    let record = seated(&[1, 1, 2, 2, 3, 3], &[1, 2, 3, 5, 6], &[3, 5]);
    let first = balanced(&record);
    assert_eq!(uneven(&first), [4, 0]);
    assert_eq!(uneven(&balanced(&first)), [0, 0]);
}

#[test]
fn the_seats_of_a_dropped_table_do_not_stand_in_the_way() {
    let record = seated(&[1, 1, 2, 2, 3], &[1, 2, 3, 4, 5], &[3]);
    let repaired = balanced(&record);
    assert_eq!((uneven(&repaired), repaired.owners[0].len()), (vec![0], 3));
}

#[test]
fn a_row_with_all_members_stays_as_it_is_and_is_counted() {
    let record = seated(&[1, 1, 2, 2, 3], &[1, 2, 3, 4, 5], &[3, 5]);
    assert_eq!((plan(&record, &[]), uneven(&record)), (Ok(Plan::default()), vec![4, 0]));
}
