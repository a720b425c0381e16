//! What a bad file or object costs a node's work in the bucket, and how much this work reads.

use std::fs;

use super::*;
use crate::agent::Spool;

#[test]
fn an_upload_goes_on_after_a_damaged_file_and_reports_it() {
    let mut world = backed_up();
    world.bucket.remove(&world.bucket.paths("/n1/files/1-")[0]);
    fs::write(world.node(N1).first_file(), "rotten").expect("written");
    (0..20).for_each(|_| world.write());
    world.back_up();
    assert_eq!(world.node(N1).reported.take(), ["tables/1".to_owned()].into());
    assert_eq!(world.node(N1).pending().expect("no faults"), []);

    // The repair of the bucket meets the damaged file first.
    world.bucket.damage(&world.bucket.paths("/n1/files/2-")[0]);
    verify(&world.series(), None, &mut |_| Ok(())).expect("no faults");
    world.work(N1);
    assert_eq!(world.bucket.uploads("/n1/files/2-"), 2);
    assert_eq!(world.node(N1).reported.take(), ["tables/1".to_owned()].into());
}

#[test]
fn a_lack_of_descriptors_is_no_damage() {
    let error = |code| BackupError::unreadable("file".as_ref(), &std::io::Error::from(code));
    assert!(matches!(error(rustix::io::Errno::MFILE), BackupError::Io { .. }));
    assert!(matches!(error(rustix::io::Errno::IO), BackupError::Snapshot(_)));
}

#[test]
fn an_object_that_cannot_be_deleted_keeps_no_other() {
    let mut world = backed_up();
    (0..20).for_each(|_| world.write());
    world.back_up();
    world.compact(N1);
    world.now.0 += KEEP_SECONDS;
    world.bucket.script([("DELETE", "/n1/files/1-", Fault::Denied)]);
    world.back_up();
    assert_eq!(["/n1/files/1-", "/n1/files/2-"].map(|it| world.bucket.paths(it).len()), [1, 0]);
}

#[test]
fn an_object_that_cannot_be_uploaded_holds_up_no_later_part() {
    let mut world = backed_up();
    (0..20).for_each(|_| world.write());
    world.bucket.script([("PUT", "/n1/files/2-", Fault::Denied)]);
    let stuck = world.back_up();
    assert_eq!(world.node(N1).pending().expect("no faults"), [stuck]);
    world.compact(N1);
    let later = world.back_up();
    assert!(world.series().times(N1).expect("no faults").contains(&later));
    assert_eq!(world.node(N1).pending().expect("no faults"), []);
}

#[test]
fn a_node_that_is_cut_off_deletes_no_backup() {
    let mut world = backed_up();
    let kept = |world: &World| world.bucket.paths("/n1/manifests/").len();
    world.node(N1).is_cut_off = true;
    world.now.0 += KEEP_SECONDS;
    world.back_up();
    assert_eq!(kept(&world), 2);
    world.node(N1).is_cut_off = false;
    world.work_until_idle();
    assert_eq!(kept(&world), 1);
}

#[test]
fn a_file_stays_for_an_earlier_manifest_if_a_later_one_disappears() {
    let mut world = backed_up();
    world.back_up();
    world.compact(N1);
    world.bucket.remove(&world.bucket.paths("/n1/manifests/")[1]);
    world.work_until_idle();
    assert_eq!(world.bucket.paths("/n1/files/1-").len(), 1);
}

#[test]
fn a_backup_reads_no_more_manifests_if_many_are_kept() {
    let mut world = backed_up();
    // No further backup is complete, so all are kept.
    [2, 3].into_iter().for_each(|id| world.node(NodeId(id)).is_stopped = true);
    let reads = [(); 8].map(|()| {
        let before = world.bucket.reads();
        let time = world.back_up();
        let listed = crate::survey::inventory_from(&world.series(), time).expect("no faults");
        assert_eq!(listed.backups.len(), 1);
        world.bucket.reads() - before
    });
    assert_eq!(reads, [reads[0]; 8]);
}

#[test]
fn a_manifest_that_a_restore_would_refuse_is_not_uploaded() {
    let mut world = World::new(1, false);
    let time = world.make_parts();
    let (part, _) = world.node(N1).open(time).expect("it waits");
    let refused = world.series().put_part_within(&part, part.encode().len() as u64 - 1);
    assert!(refused.is_err() && world.bucket.paths("/").is_empty());
}
