//! Where the files of the shards lie in a snapshot.

use quoit_ring::{ShardCount, ShardId};

/// The name of a shard's folder, before its index.
const FOLDER_PREFIX: &str = "shard-";

/// The number of shards of a node with these stores.
pub(super) fn count_of<T>(stores: &[T]) -> ShardCount {
    let shards = ShardCount::at_most(stores.len());
    assert_eq!(shards.get(), stores.len(), "each shard has one store");
    shards
}

/// What the names of a shard's files begin with, such as `shard-3/`. Empty for the only shard of a node.
pub(super) fn folder_of(shard: ShardId) -> String {
    if shard.is_whole() { String::new() } else { format!("{FOLDER_PREFIX}{shard}/") }
}

/// Splits the name of a snapshot's file into the folder of its shard, such as `shard-3/`, and the rest. The folder is empty if the
/// file is in none.
pub fn split_file_name(name: &str) -> (&str, &str) {
    let in_shard = name.strip_prefix(FOLDER_PREFIX).and_then(|rest| rest.split_once('/'));
    match in_shard.filter(|(index, _)| index.parse::<u8>().is_ok()) {
        Some((_, rest)) => name.split_at(name.len() - rest.len()),
        None => ("", name),
    }
}
