//! Requests that leave out bytes of a value, or keys of a folder.

use bytes::Bytes;
use quoit_protocol::{Get, GetPart, Key, Scan, ScanFolders, Seen, value_checksum};

use super::Bulk;
use crate::world::{World, node};

#[test]
fn a_part_of_a_value_comes_with_its_own_checksum() {
    let mut bulk = Bulk::new(World::new(1, 3), 1);
    bulk.write(0..1, 100_000);
    let token = bulk.world.record(node(1)).token(b"0");
    for (bytes, length) in [(500..4_596, 4_096), (0..100_000, 100_000), (99_999..usize::MAX, 0)] {
        let get = Get {
            head: bulk.world.head(node(1), bulk.table, b"0"),
            key: bulk.key(0),
            at_least: Seen::default(),
        };
        let request = bulk.world.send(node(1), Box::new(GetPart { get, bytes }));
        let part = bulk.world.got(request).expect("all are up").siblings.remove(0);
        assert_eq!((part.value.len(), part.checksum), (length, value_checksum(token, &part.value)));
    }
}

#[test]
fn the_read_of_a_part_repairs_a_replica_with_the_whole_value() {
    let mut bulk = Bulk::new(World::new(1, 3), 1);
    bulk.world.isolate(node(3));
    bulk.write(0..1, 100_000);
    bulk.world.recover_all();
    bulk.world.isolate(node(2));
    assert_eq!(bulk.held_bytes(node(3)), 0);
    let head = bulk.world.head(node(1), bulk.table, b"0");
    let get = Get { head, key: bulk.key(0), at_least: Seen::default() };
    let request = bulk.world.send(node(1), Box::new(GetPart { get, bytes: 5..9 }));
    assert_eq!(bulk.world.got(request).expect("a quorum is up").siblings[0].value.len(), 4);
    assert_eq!(bulk.held_bytes(node(3)), bulk.held_bytes(node(1)));
}

fn set(bulk: &mut Bulk, sort: &str, bytes: usize) {
    let request = bulk.send(bulk.table, Key { sort: sort.to_owned().into(), ..bulk.key(0) }, bytes);
    bulk.world.written(request).expect("a quorum is up");
}

fn sample(bulk: &mut Bulk) -> Vec<Bytes> {
    bulk.world.run_ms(100);
    let head = bulk.world.head(node(2), bulk.table, b"0");
    let scan = Scan { head, partition: "0".into(), from: Bytes::new(), to: None, limit: 10 };
    let request =
        bulk.world.send(node(2), Box::new(ScanFolders { scan, folders: (2, "/".into()) }));
    let page = bulk.world.page(request).expect("a quorum is up");
    page.items.into_iter().map(|item| item.key.sort).collect()
}

#[test]
fn replicas_send_one_live_key_of_each_folder() {
    let mut bulk = Bulk::new(World::new(2, 3), 1);
    (100..200).for_each(|number| set(&mut bulk, &format!("p/a/{number}"), 1));
    ["p/a0", "p/b/1", "p/b/2", "p/b/3/4", "p/c/1"].into_iter().for_each(|it| set(&mut bulk, it, 1));
    ["p/b/1", "p/c/1"].into_iter().for_each(|it| set(&mut bulk, it, 0));
    assert_eq!(sample(&mut bulk), ["p/a/100", "p/a0", "p/b/2"]);
}

#[test]
fn a_folder_is_found_if_one_replica_has_missed_a_deletion_and_the_other_its_only_key() {
    let mut bulk = Bulk::new(World::new(3, 3), 1);
    set(&mut bulk, "p/a/1", 1);
    for (away, sort, bytes) in [(2, "p/a/1", 0), (3, "p/a/2", 1)] {
        bulk.world.run_ms(100);
        bulk.world.isolate(node(away));
        set(&mut bulk, sort, bytes);
        bulk.world.recover_all();
    }
    bulk.world.isolate(node(1));
    assert_eq!(sample(&mut bulk), ["p/a/1"]);
}
