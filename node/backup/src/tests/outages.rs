//! A server that is out for a while, or that cannot deliver some objects.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quoit_storage_files::snapshot::{SnapshotFile, checksum_text};

use super::bucket::Fault;
use super::world::{KEEP_SECONDS, World};
use super::{N1, backed_up};
use crate::agent::{Spool, make_room};
use crate::sealing::FRAME_BYTES;
use crate::series::Series;
use crate::{BackupError, Wanted, download, find, inventory, verify};

/// A series whose pauses take no time, and their sum in seconds. The faults of the bucket end after `outage_seconds`.
fn patient(world: &World, outage_seconds: u64) -> (Series, Arc<AtomicU64>) {
    let (bucket, waited) = (world.bucket.clone(), Arc::new(AtomicU64::new(0)));
    let sum = Arc::clone(&waited);
    let series = world.series().patient(move |_, pause| {
        sum.fetch_add(pause.as_secs(), Ordering::Relaxed);
        if sum.load(Ordering::Relaxed) >= outage_seconds {
            bucket.script([]);
        }
    });
    (series, waited)
}

/// Returns the reasons for which parts were left out.
fn restore(world: &World, series: &Series) -> Result<Vec<String>, BackupError> {
    let wanted = Wanted { time: None, allows_missing: false };
    let (backup, directory) = (find(series, wanted, world.now)?.0, tempfile::tempdir());
    let got = download(series, backup, wanted, directory.expect("a directory").path(), &|_| {})?;
    Ok(got.backup.unusable.into_iter().map(|(_, reason)| reason).collect())
}

#[test]
fn an_object_that_is_not_delivered_costs_only_its_part() {
    for object in ["/n1/files/1-", "/n1/manifests/"] {
        for (fault, seconds) in [(Fault::Cut, 60), (Fault::Denied, 0)] {
            let world = backed_up();
            world.bucket.script([("GET", object, fault)]);
            let path = &world.bucket.paths(object)[0];
            let names_it = |texts: &[String]| matches!(texts, [only] if only.contains(path));
            let (series, waited) = patient(&world, u64::MAX);
            assert!(names_it(&restore(&world, &series).expect("two parts are enough")));
            assert!(names_it(&verify(&series, None, &mut |_| Ok(())).expect("goes on").damage));
            assert_eq!(waited.load(Ordering::Relaxed), seconds);
            assert_eq!(world.bucket.paths("/n1/damaged/").len(), 1);
            let listed = inventory(&world.series()).expect("goes on").backups;
            assert_eq!((listed[0].nodes.len(), listed[0].unusable[0].0), (2, N1));
        }
    }
}

#[test]
fn a_short_outage_costs_nothing_and_a_long_one_is_no_damage() {
    let world = backed_up();
    for request in [("GET", "/files/"), ("GET", "/manifests/"), ("LIST", "/files")] {
        let begin = || {
            world.bucket.script([(request.0, request.1, Fault::Lost)]);
            patient(&world, 50).0
        };
        assert_eq!(restore(&world, &begin()).expect("it has waited"), [""; 0]);
        assert_eq!(verify(&begin(), None, &mut |_| Ok(())).expect("it has waited").damage, [""; 0]);
    }
    let outage = verify(&patient(&world, u64::MAX).0, None, &mut |_| {
        world.bucket.script([("GET", "", Fault::Lost), ("LIST", "", Fault::Lost)]);
        Ok(())
    });
    assert!(matches!(outage, Err(BackupError::Unavailable { .. })), "{outage:?}");
    assert_eq!(world.bucket.paths("/damaged/"), [""; 0]);
}

#[test]
fn a_file_that_is_read_again_arrives_once() {
    let world = World::new(1, false);
    let content: Vec<u8> = (0..2 * FRAME_BYTES + 5).map(|at| (at % 251) as u8).collect();
    let source = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&source, &content).expect("written");
    let checksum = checksum_text(xxhash_rust::xxh3::xxh3_128(&content));
    let file = SnapshotFile { name: "tables/1".to_owned(), bytes: content.len() as u64, checksum };
    let (series, mut got) = (patient(&world, 3).0, Vec::new());
    series.put_file((N1, "1"), &file, source.path(), &mut |_| Ok(())).expect("no faults");
    world.bucket.script([("GET", "/files/", Fault::Cut)]);
    let read = series.get_file((N1, "1"), &file, &mut |piece| {
        got.extend_from_slice(piece);
        Ok(())
    });
    assert!(read.is_ok() && got == content, "{read:?}");
}

#[test]
fn nothing_is_deleted_by_manifests_that_are_not_delivered() {
    let mut world = backed_up();
    let first = world.bucket.paths("/");
    world.bucket.script([("GET", "/manifests/", Fault::Lost)]);
    world.ids().into_iter().for_each(|id| world.compact(id));
    world.now.0 += KEEP_SECONDS;
    let second = world.back_up();
    assert!(first.iter().all(|path| world.bucket.paths("/").contains(path)));
    world.bucket.script([]);
    world.work_until_idle();
    assert_eq!(world.check(), [second], "the nodes look again without a change of the listing");
}

#[test]
fn a_full_disk_keeps_only_a_newest_part_that_takes_no_space() {
    let mut world = World::new(1, false);
    (0..20).for_each(|_| world.write());
    let times = [(); 3].map(|()| world.make_parts());
    assert_eq!(make_room(&*world.node(N1)).expect("no faults"), times[..2]);
    assert_eq!(world.node(N1).pending().expect("no faults"), times[2..]);
    world.compact(N1);
    assert_eq!(make_room(&*world.node(N1)).expect("no faults"), times[2..]);
    assert_eq!(world.node(N1).pending().expect("no faults"), []);
}
