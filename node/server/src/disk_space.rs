//! The free space of the file system with the node's data, and the warnings about it.

mod forecast;

use std::collections::BTreeSet;
use std::path::Path;

use quoit_core::DiskSpace;
use quoit_ring::{Companion, Table, TableId, bytes_text};
use rustix::fs::statvfs;

pub(crate) use forecast::Forecast;

/// Free space below which a node always reports a problem, in bytes.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// The space of the file system that contains `directory`; `None` if the system does not report it.
pub(crate) fn measure(directory: &Path) -> Option<DiskSpace> {
    let space = statvfs(directory).ok()?;
    usable(space.f_blocks, space.f_bfree, space.f_bavail, space.f_frsize)
}

/// Computes the space from the numbers of all blocks, of free ones, and of those that this process may use. Like `df`,
/// leaves out free blocks that only the superuser may use.
fn usable(blocks: u64, free: u64, available: u64, block_bytes: u64) -> Option<DiskSpace> {
    let size = blocks.checked_sub(free)?.checked_add(available)?;
    let size_bytes = size.checked_mul(block_bytes).filter(|bytes| *bytes > 0)?;
    Some(DiskSpace { free_bytes: available * block_bytes, size_bytes })
}

/// The free space that a node needs. Compactions may need half of `table_bytes`, the size of the table files.
pub(crate) fn needed_bytes(table_bytes: u64) -> u64 {
    FREE_BYTES_MIN.max(table_bytes / 2)
}

/// The tables to which deletions write values: catalogs of volumes, and hidden tables such as directories, records of uploads and
/// feeds. The bytes of objects and volumes are data like any other.
pub(crate) fn bookkeeping_tables(tables: &[Table]) -> BTreeSet<TableId> {
    let candidates =
        tables.iter().filter(|table| table.is_hidden() || table.facts().is_bookkeeping);
    let mut ids: BTreeSet<TableId> = candidates.map(|table| table.id).collect();
    for table in tables {
        for companion in table.companions() {
            let id = companion.of(table.id);
            match companion {
                Companion::Directory | Companion::Uploads | Companion::Backlog => ids.insert(id),
                Companion::Chunks | Companion::Fragments(_) | Companion::Pieces => ids.remove(&id),
            };
        }
    }
    ids
}

/// Why an operator must act, if the disk is nearly full or will be. `snapshot_bytes` tells how much deleting the snapshots
/// would free. `invaded_reserve_bytes` is the size of the reserve, if less than that is free.
pub(crate) fn problem(
    space: DiskSpace,
    table_bytes: u64,
    invaded_reserve_bytes: Option<u64>,
    full_in_hours: Option<u64>,
    has_pending_backups: bool,
    snapshot_bytes: impl FnOnce() -> u64,
) -> Option<String> {
    let needed = needed_bytes(table_bytes);
    let (free, size) = (bytes_text(space.free_bytes), bytes_text(space.size_bytes));
    let what = match (invaded_reserve_bytes, full_in_hours) {
        (Some(reserve), _) => format!(
            "the disk is full: {free} of {size} are free, and new values are refused below the reserve of {}, \
             but deletions work and return the space that no snapshot has",
            bytes_text(reserve)
        ),
        _ if space.free_bytes < needed => format!(
            "the disk is nearly full: {free} of {size} are free, and the node needs {}",
            bytes_text(needed)
        ),
        (None, Some(hours)) => format!(
            "the disk will be full in about {hours} h at this rate: {free} of {size} are free"
        ),
        (None, None) => return None,
    };
    let snapshots = match snapshot_bytes() {
        0 => String::new(),
        bytes => format!("delete snapshots, which frees at least {}, ", bytes_text(bytes)),
    };
    let backups = match has_pending_backups {
        true => "see in `quoit backup show` why parts of backups wait on this disk, ",
        false => "",
    };
    Some(format!("{what}; {snapshots}{backups}enlarge the disk, or add nodes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_space_leaves_out_reserved_blocks() {
        assert_eq!(
            usable(1_000, 300, 200, 2),
            Some(DiskSpace { free_bytes: 400, size_bytes: 1_800 })
        );
        assert_eq!(usable(0, 0, 0, 2), None);
        assert_eq!(measure(Path::new("/no/such/directory")), None);
        assert!(measure(Path::new(".")).is_some());
    }

    #[test]
    fn catalogs_and_directories_are_bookkeeping_and_pieces_are_not() {
        let table = |id| Table::new(TableId(id), "t", quoit_ring::TableOptions::default());
        let tables = [
            Table { has_volumes: true, ..table(1) },
            Table { owner: Some(TableId(1)), ..table(2) },
            Table { is_ordered: true, ..table(3) },
            Table { owner: Some(TableId(3)), ..table(4) },
        ];
        assert_eq!(bookkeeping_tables(&tables), [1, 4].map(TableId).into());
    }

    #[test]
    fn too_little_space_for_compactions_is_a_problem_and_so_is_a_disk_that_fills_up() {
        let problem = |free_mib: u64, table_mib: u64, hours| {
            let space = DiskSpace { free_bytes: free_mib << 20, size_bytes: 100 << 30 };
            problem(
                space,
                table_mib << 20,
                (free_mib < 200).then_some(200 << 20),
                hours,
                hours.is_some(),
                || 3 << 30,
            )
            .unwrap_or_default()
        };
        assert_eq!([problem(1_024, 0, None), problem(4_096, 8_192, None)], ["", ""]);
        assert!(problem(1_023, 0, None).contains("frees at least 3.0 GiB"));
        assert!(problem(199, 0, None).contains("refused below the reserve of 200"));
        assert!(problem(4_095, 8_192, Some(9)).contains("needs 4.0 GiB"));
        assert!(problem(4_096, 0, Some(9)).contains("full in about 9 h"));
        assert!(problem(4_096, 0, Some(9)).contains("parts of backups wait"));
        assert!(!problem(1_023, 0, None).contains("backups"));
    }
}
