use std::fs;

use tempfile::TempDir;

use super::*;
use crate::shard_folders::copying::TABLE_FILES;
use crate::shard_folders::make_folder;

const START_BYTES_MAX: u64 = 100;

fn four() -> ShardCount {
    ShardCount::at_most(4)
}

/// A host with some directories, of which `a` has the store of a node with one shard.
struct Host(TempDir);

impl Host {
    fn new() -> Self {
        let host = Self(tempfile::tempdir().expect("a temporary directory"));
        make_folder(&host.path("a").join(TABLE_FILES)).expect("ours");
        for name in ["a/record.a", "a/tables/tables/1"] {
            fs::write(host.path(name), "old").expect("ours");
        }
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn survey(&self, names: &str) -> Result<DataDirectories, ServeError> {
        DataDirectories::survey(&Vec::from_iter(names.split(' ').map(|it| self.path(it))))
    }

    /// What a start does with the directories.
    fn start(&self, names: &str, count: ShardCount) -> DataDirectories {
        let mut directories = self.survey(names).expect("they can be used");
        let count = directories.shard_count(count).expect("ours");
        directories.settle(count).expect("ours");
        directories.split_to(count).expect("ours");
        directories.move_shards(count, START_BYTES_MAX).expect("ours");
        directories
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).expect("ours");
    }
}

/// For each shard: its directory, `!` if it has no data there, or `-` if it is stopped.
fn places(directories: &DataDirectories, count: ShardCount) -> String {
    let place = |shard| match directories.top_of(shard) {
        None => "-".to_owned(),
        Some(top) => {
            let has_data = folder_of(top, shard).join("tables/tables/1").exists();
            format!(
                "{}{}",
                top.file_name().expect("named").display(),
                if has_data { "" } else { "!" }
            )
        }
    };
    Vec::from_iter(count.all().map(place)).join(" ")
}

#[test]
fn a_node_with_one_directory_has_no_assignments_on_its_disk() {
    let host = Host::new();
    assert_eq!(places(&host.start("a", four()), four()), "a a a a");
    assert!(!host.path("a/disks.a").exists());
}

#[test]
fn small_shards_are_spread_at_a_start_and_found_wherever_their_disks_are_mounted() {
    let host = Host::new();
    assert_eq!(places(&host.start("a b c d", four()), four()), "a d c b");
    assert!(!host.path("a/shards-4/1").exists());
    host.rename("b", "e");
    assert_eq!(places(&host.start("e d c a", four()), four()), "a d c e");
}

#[test]
fn a_missing_disk_stops_its_shards_and_splits_when_it_is_back() {
    let (host, eight) = (Host::new(), ShardCount::at_most(8));
    drop(host.start("a b c d", four()));
    host.rename("a", "unmounted");
    let directories = host.start("a b c d", eight);
    assert_eq!(places(&directories, eight), "- - d d c c b b");
    assert!(!host.path("a").exists(), "nothing is written in place of the disk");
    drop(directories);
    host.rename("unmounted", "a");
    assert_eq!(places(&host.start("a b c d", ShardCount::ONE), eight), "a a d d c c b b");
}

#[test]
fn only_an_empty_directory_replaces_a_disk_and_the_old_one_never_counts_again() {
    let host = Host::new();
    drop(host.start("a b c d", four()));
    host.rename("c", "old");
    let mut directories = host.start("a b c d", four());
    let running = directories.running(NodeId(1), four());
    let mut refusal =
        |name| directories.give_up(&host.path(name), &running).err().unwrap_or_default();
    assert!(refusal("b").contains("works") && refusal("x").contains("no data directory"));
    assert!(refusal("c").contains("cannot be used"));
    make_folder(&host.path("c/photos")).expect("ours");
    assert!(refusal("c").contains("still holds photos"));
    host.rename("c/photos", "c/lost+found");
    assert_eq!(refusal("c"), "");
    drop(directories);
    let directories = host.start("old a b c d", four());
    assert_eq!(places(&directories, four()), "a d c! b");
    assert!(matches!(directories.all[0].disk, Err(Trouble::Occupied(_))));
}

#[test]
fn a_disk_that_is_not_listed_any_more_keeps_its_shards_until_it_is_given_up() {
    let host = Host::new();
    drop(host.start("a b", four()));
    let mut directories = host.start("a", four());
    assert_eq!(places(&directories, four()), "a a - -");
    let running = directories.running(NodeId(1), four());
    directories.give_up(&host.path("b"), &running).expect("it is not used");
    drop(directories);
    assert_eq!(places(&host.start("a", four()), four()), "a a a! a!");
}

#[test]
fn directories_that_do_not_fit_together_are_refused() {
    let host = Host::new();
    let refusal = |names| host.survey(names).err().map(|it| with_sources(&it)).unwrap_or_default();
    assert!(refusal("b a").contains("list the directory with the node's data first"));
    let running = host.start("a b", four());
    assert!(refusal("a b").contains("another process"));
    drop(running);
    make_folder(&host.path("copy")).expect("ours");
    fs::copy(host.path("b/disks.a"), host.path("copy/disks.a")).expect("ours");
    assert!(refusal("a b copy").contains("is a copy of another"));
}

#[test]
fn a_large_shard_moves_only_when_ordered_and_arrives_with_its_latest_files() {
    let (host, two) = (Host::new(), ShardCount::at_most(2));
    drop(host.start("a", two));
    let file = |name: &str| host.path("a/shards-2/1").join(TABLE_FILES).join(name);
    fs::File::create(file("2")).and_then(|it| it.set_len(START_BYTES_MAX + 1)).expect("ours");
    fs::write(file("3"), "compacted later").expect("ours");
    let directories = host.start("a b", two);
    assert_eq!(places(&directories, two), "a a");
    let [next] = &directories.moves(two)[..] else { panic!("one shard is to move") };
    ["1", "3"].iter().for_each(|name| next.copy_ahead(&file(name), 3).expect("ours"));
    next.order().expect("ours");
    drop(directories);
    ["1", "3"].iter().for_each(|name| fs::remove_file(file(name)).expect("ours"));
    fs::write(file("1"), "rebuilt").expect("ours");
    assert_eq!(places(&host.start("a b", two), two), "a b");
    let arrived = host.path("b/shards-2/1").join(TABLE_FILES);
    assert_eq!(survey::contents(&arrived).expect("ours"), ["1", "2"]);
    assert_eq!(fs::read(arrived.join("1")).expect("ours"), b"rebuilt");
}

#[test]
fn a_move_that_a_crash_has_interrupted_keeps_the_copy_that_the_assignments_name() {
    let (host, two) = (Host::new(), ShardCount::at_most(2));
    let copy = |from: &str, to: &str| {
        let (from, to) = (host.path(from), host.path(to));
        crate::shard_folders::copying::complete_copy(&from, &to).expect("ours");
    };
    // The assignments were saved, and the original is still there.
    drop(host.start("a b", two));
    copy("b/shards-2/1", "a/shards-2/1");
    fs::write(host.path("b/shards-2/1/record.a"), "new").expect("ours");
    // While the new disk is away, the original is neither used nor deleted.
    host.rename("b", "unmounted");
    assert_eq!(places(&host.start("a b", two), two), "a -");
    assert!(host.path("a/shards-2/1").exists());
    host.rename("unmounted", "b");
    assert_eq!(places(&host.start("a b", two), two), "a b");
    assert!(!host.path("a/shards-2/1").exists());
    assert_eq!(fs::read(host.path("b/shards-2/1/record.a")).expect("ours"), b"new");
}

#[test]
fn what_a_start_without_any_disk_has_created_is_not_mixed_with_the_disks() {
    let host = Host::new();
    drop(host.start("a b", four()));
    host.rename("a", "real-a");
    host.rename("b", "real-b");
    drop(host.start("a b", four()));
    let error = host.survey("real-a b").err().expect("it is refused");
    assert!(error.to_string().contains("do not belong together"), "{error}");
    assert_eq!(places(&host.start("real-a real-b", four()), four()), "real-a real-a real-b real-b");
}

#[test]
fn several_directories_without_data_are_provisional_until_an_operator_deletes_the_marks() {
    let host = Host::new();
    ["c", "d", "e"].iter().for_each(|name| make_folder(&host.path(name)).expect("ours"));
    for (names, is_marked) in
        [("a b", false), ("c d", true), ("e f", true), ("g h", true), ("i", false)]
    {
        drop(host.survey(names).expect("they can be used"));
        assert!(
            names.split(' ').all(|it| provisional::is_marked(&host.path(it)) == is_marked),
            "{names}"
        );
    }
    provisional::unmark(&[host.path("c"), host.path("d")]).expect("ours");
    drop(host.survey("c d").expect("they can be used"));
    assert!(!provisional::is_marked(&host.path("c")));
}
