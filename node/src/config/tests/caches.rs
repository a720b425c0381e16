//! The sizes of memtable and caches under `limits.memory_mib`.

use super::*;

const MEMORY: (&str, &str) = ("QUOIT_LIMITS_MEMORY_MIB", "2048");
const ROW_CACHE: &str = "QUOIT_STORAGE_ROW_CACHE_MIB";

/// The sizes of the row cache and of the memtable, in MiB.
fn sizes(environment: &[(&str, &str)]) -> (u64, u64) {
    let storage = with(environment).unwrap().storage;
    (storage.row_cache_bytes >> 20, storage.memtable_bytes >> 20)
}

#[test]
fn the_row_cache_takes_the_rest_and_the_memtable_yields_to_one_that_is_set() {
    assert_eq!(sizes(&[]), (128, 128));
    assert_eq!(sizes(&[MEMORY]), (218, 102));
    assert_eq!(sizes(&[MEMORY, ("QUOIT_STORAGE_BLOCK_CACHE_MIB", "800")]), (0, 32));
    assert_eq!(sizes(&[MEMORY, (ROW_CACHE, "0")]), (0, 102));
    assert_eq!(sizes(&[MEMORY, (ROW_CACHE, "632")]), (632, 40));
}

#[test]
fn heads_get_a_quarter_of_the_rest_unless_one_of_the_two_caches_is_set() {
    let heads_and_rows = |environment: &[(&str, &str)]| {
        let storage = with(environment).unwrap().storage;
        (storage.head_cache_bytes >> 20, storage.row_cache_bytes >> 20)
    };
    assert_eq!(heads_and_rows(&[]), (64, 128));
    assert_eq!(heads_and_rows(&[MEMORY]), (64 + 72, 290 - 72));
    assert_eq!(heads_and_rows(&[MEMORY, (ROW_CACHE, "200")]), (64, 200));
    assert_eq!(heads_and_rows(&[MEMORY, ("QUOIT_STORAGE_HEAD_CACHE_MIB", "32")]), (32, 322));
}

#[test]
fn a_large_node_has_room_for_the_filters_of_three_billion_keys() {
    let storage = with(&[(MEMORY.0, "32768")]).unwrap().storage;
    assert!(storage.block_cache_bytes / 2 > 3_000_000_000 * 10 / 8);
    assert_eq!(storage.row_cache_bytes, 4 << 30);
}

#[test]
fn a_row_cache_that_is_too_large_is_named() {
    let problems = with(&[MEMORY, (ROW_CACHE, "1000")]).expect_err("must be refused");
    let told: Vec<String> = problems.iter().map(Problem::to_string).collect();
    assert!(matches!(&told[..], [only] if only.contains(ROW_CACHE)), "{told:?}");
}
