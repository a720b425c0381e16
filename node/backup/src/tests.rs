//! Nodes that back up to a bucket in memory: scripted cases here and in `outages`, and seeded runs with random faults in `runs`.

mod bucket;
mod clones;
mod outages;
mod runs;
mod shards;
mod upkeep;
mod world;

use quoit_ring::NodeId;
use quoit_ring::backup::BackupTime;

use crate::key::Protection;
use crate::series::Series;
use crate::{BackupError, Wanted, download, find, verify};
use bucket::Fault;
use world::{KEEP_SECONDS, World};

const N1: NodeId = NodeId(1);

/// Three nodes with some writes, and a complete backup of them.
fn backed_up() -> World {
    let mut world = World::new(1, false);
    (0..20).for_each(|_| world.write());
    world.back_up();
    assert_eq!(world.check().len(), 1);
    world
}

#[test]
fn a_second_backup_uploads_only_the_new_files() {
    let mut world = backed_up();
    let before = world.bucket.paths("/files/1-");
    let uploads = world.bucket.uploads("/files/1-");
    (0..20).for_each(|_| world.write());
    world.back_up();
    assert_eq!((before.len(), uploads), (3, 3));
    assert_eq!(world.bucket.uploads("/files/1-"), 3);
    assert_eq!(world.check().len(), 2);
}

#[test]
fn the_part_of_a_node_that_is_being_refilled_does_not_count() {
    let mut world = backed_up();
    world.wipe(N1);
    world.node(NodeId(2)).is_stopped = true;
    let time = world.back_up();
    assert!(!world.check().contains(&time));
    let listed = crate::inventory(&world.series()).expect("no faults").backups;
    let shortage = listed[1].shortage.as_deref().expect("incomplete");
    assert!(shortage.contains("may be only on n1 and n2"), "{shortage}");
}

#[test]
fn a_delayed_deletion_hits_no_later_backup() {
    let mut world = World::new(1, false);
    (0..20).for_each(|_| world.write());
    let time = world.make_parts();
    // The files of n1 arrive, but its manifest does not. So no manifest names them when n1 collects garbage.
    world.bucket.script([("PUT", "/manifests/", Fault::Lost), ("DELETE", "/files/", Fault::Late)]);
    world.work(N1);
    world.bucket.script([]);
    world.work_until_idle();
    world.bucket.deliver_all();
    assert_eq!(world.check(), [time]);
    let listed = crate::inventory(&world.series()).expect("no faults").backups;
    assert_eq!(listed[0].unusable, []);
}

#[test]
fn a_damaged_file_does_not_count_until_it_is_uploaded_again() {
    let mut world = backed_up();
    world.bucket.paths("/files/1-").iter().for_each(|path| world.bucket.damage(path));
    let found = verify(&world.series(), None, &mut |_| Ok(())).expect("no faults");
    assert_eq!(found.damage.len(), 3);
    assert_eq!(world.check(), []);
    world.back_up();
    assert_eq!(world.check().len(), 2, "both backups share the files");
    assert_eq!(world.bucket.paths("/damaged/"), Vec::<String>::new());
}

#[test]
fn a_download_takes_damaged_parts_without_counting_them_and_refuses_too_few() {
    let world = backed_up();
    let restore = || {
        let (series, wanted) = (world.series(), Wanted { time: None, allows_missing: false });
        let directory = tempfile::tempdir().expect("a directory");
        download(&series, find(&series, wanted, world.now)?.0, wanted, directory.path(), &|_| {})
    };
    let files = world.bucket.paths("/files/1-");
    world.bucket.damage(&files[0]);
    assert_eq!(restore().expect("two parts are enough").backup.listed().nodes, [2, 3].map(NodeId));
    world.bucket.remove(&files[1]);
    let got = restore().expect("the restore judges each key");
    assert!(got.folders.len() == 3 && got.backup.listed().shortage.is_some());
    let text = format!("{:?}", got.backup.unusable);
    assert!(text.contains(&format!("{} is missing", files[1])), "{text}");
    assert!(text.contains(&format!("{} is damaged", files[0])), "{text}");
    world.bucket.paths("/manifests/")[..2].iter().for_each(|path| world.bucket.damage(path));
    assert!(restore().is_err_and(|error| error.to_string().contains("is not complete")));
}

#[test]
fn no_file_is_deleted_while_a_manifest_is_unreadable() {
    let mut world = backed_up();
    world.bucket.damage(&world.bucket.paths("/n1/manifests/")[0]);
    let now = world.now;
    world.node(N1).restart(now);
    world.compact(N1);
    world.back_up();
    assert_eq!(world.bucket.paths("/n1/files/1-").len(), 1);
    world.now.0 += KEEP_SECONDS + 1;
    world.work_until_idle();
    assert_eq!(world.bucket.paths("/n1/files/1-").len(), 0, "the manifest has expired");
}

#[test]
fn the_newest_complete_backup_stays_however_old_it_is() {
    let mut world = backed_up();
    let first = world.check();
    world.now.0 += 10 * KEEP_SECONDS;
    [2, 3].into_iter().for_each(|id| world.node(NodeId(id)).is_stopped = true);
    world.back_up();
    assert_eq!(world.bucket.paths("/manifests/").len(), 4);
    assert_eq!(world.check(), first);
}

#[test]
fn a_new_cluster_or_key_leaves_earlier_backups_alone() {
    let mut world = backed_up();
    let earlier = world.bucket.paths("/");
    world.now.0 += 10 * KEEP_SECONDS;
    world.protection = Protection::Key([2; 32]);
    world.back_up();
    let mut other = World::new(2, false);
    (other.bucket, other.now) = (world.bucket.clone(), world.now);
    other.back_up();
    assert!(earlier.iter().all(|path| world.bucket.paths("/").contains(path)));

    let found = |protection, wanted: Option<&str>| {
        let found = Series::find_in(&world.bucket.shared(), &protection, wanted);
        found.map(|all| all.len()).map_err(|error: BackupError| error.to_string())
    };
    assert_eq!(found(other.protection.clone(), None), Ok(2));
    assert_eq!(found(other.protection.clone(), Some(other.series().name())), Ok(1));
    assert_eq!(found(world.protection.clone(), None), Ok(1));
    for (protection, wanted, cause) in [
        (Protection::Key([3; 32]), None, "wrong backup key"),
        (Protection::Plain, None, "has encrypted backups"),
        (other.protection.clone(), Some("nothing"), "no such series"),
    ] {
        assert!(found(protection, wanted).is_err_and(|text| text.contains(cause)), "{cause}");
    }
}

#[test]
fn a_file_that_is_damaged_on_the_node_is_not_uploaded() {
    let mut world = World::new(1, false);
    (0..20).for_each(|_| world.write());
    world.make_parts();
    std::fs::write(world.node(N1).first_file(), "rotten").expect("written");
    world.work_until_idle();
    assert_eq!(world.bucket.paths("/n1/files/1-"), Vec::<String>::new());
    let listed = crate::inventory(&world.series()).expect("no faults").backups;
    assert_eq!(listed[0].nodes, [2, 3].map(NodeId), "its part does not count");
}

#[test]
fn a_backup_from_the_future_is_not_the_latest() {
    let mut world = backed_up();
    let (present, series) = (world.now, world.series());
    // The first backup must not expire meanwhile.
    world.now.0 += 1_000;
    let future = world.make_parts();
    world.bucket.script([("DELETE", "/", Fault::Lost)]);
    world.work_until_idle();
    assert_eq!(world.complete(), [present, future]);
    for allows_missing in [false, true] {
        let found = |time, now| {
            let found = find(&series, Wanted { time, allows_missing }, now);
            found.map(|(backup, later)| (backup.time, later)).map_err(|error| error.to_string())
        };
        assert_eq!(found(None, present), Ok((present, vec![future])));
        assert_eq!(found(Some(future), present), Ok((future, vec![])));
        assert!(found(None, BackupTime(0)).is_err_and(|it| it.contains("from the future")));
    }
}
