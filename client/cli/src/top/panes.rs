//! The tables of `quoit top`, for the terminal and for plain text.

use quoit_admin::{ClusterOverview, bytes_text, count_text, uptime_text};
use quoit_protocol::activity::{OperationActivity, ShownKey, ShownPartition};

use crate::terminal::{shortened, text_width};

/// Maximum width of a key, in columns.
const KEY_WIDTH_MAX: usize = 40;

/// The subject of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pane {
    Nodes,
    Operations,
    HotKeys,
    LargeSets,
    SlowKeys,
    Repair,
    LargePartitions,
    DeadRows,
}

/// The content of a table. Each row has as many cells as there are headings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rows {
    pub(super) headings: &'static [&'static str],
    /// Columns of numbers, which are aligned to the right.
    pub(super) numeric: &'static [usize],
    /// Columns that a narrow terminal does without, the least important one first.
    pub(super) expendable: &'static [usize],
    pub(super) rows: Vec<Vec<Cell>>,
}

/// A cell: its text, and the value by which its column is sorted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) text: String,
    pub(super) rank: Rank,
}

/// The value by which a cell is sorted: numbers come first, then texts, then unknown values.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Number(u64),
    Text(String),
    Unknown,
}

impl Pane {
    pub(super) const ALL: [Self; 8] = [
        Self::Nodes,
        Self::Operations,
        Self::HotKeys,
        Self::LargeSets,
        Self::SlowKeys,
        Self::Repair,
        Self::LargePartitions,
        Self::DeadRows,
    ];

    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Nodes => "nodes",
            Self::Operations => "operations",
            Self::HotKeys => "hot keys",
            Self::LargeSets => "sibling sets",
            Self::SlowKeys => "slow keys",
            Self::Repair => "repair",
            Self::LargePartitions => "large partitions",
            Self::DeadRows => "dead rows",
        }
    }

    /// Returns the text that replaces an empty table.
    pub(super) fn text_if_empty(self, overview: &ClusterOverview) -> &'static str {
        match self {
            Self::HotKeys
            | Self::LargeSets
            | Self::SlowKeys
            | Self::LargePartitions
            | Self::DeadRows
                if !overview.shows_keys() =>
            {
                "this role may not see keys: that needs the role read-only for all tables"
            }
            Self::Nodes => "no node has answered",
            Self::Operations => "no recent requests",
            Self::HotKeys => "no hot keys",
            Self::LargeSets => "no key with several values was requested in the last hour",
            Self::SlowKeys => "no request took 10 ms in the last minute",
            Self::Repair => "no hints wait, and no replicas are being compared",
            Self::LargePartitions => "no partition is known to have 1,000 rows or 1 MB",
            Self::DeadRows => {
                "no read has passed 500 deleted or expired rows in the last ten minutes"
            }
        }
    }

    pub(super) fn rows(self, overview: &ClusterOverview) -> Rows {
        match self {
            Self::Nodes => nodes(overview),
            Self::Operations => operations(overview),
            Self::HotKeys => hot_keys(overview),
            Self::LargeSets => large_sets(overview),
            Self::SlowKeys => slow_keys(overview),
            Self::Repair => repair(overview),
            Self::LargePartitions => large_partitions(overview),
            Self::DeadRows => dead_rows(overview),
        }
    }
}

impl Cell {
    pub(super) fn text(text: impl Into<String>) -> Self {
        let text = text.into();
        Self { rank: Rank::Text(text.clone()), text }
    }

    fn shown(number: u64, text: String) -> Self {
        Self { text, rank: Rank::Number(number) }
    }

    fn count(number: u64) -> Self {
        Self::shown(number, count_text(number))
    }

    fn bytes(number: u64) -> Self {
        Self::shown(number, bytes_text(number))
    }

    fn time(micros: u64) -> Self {
        Self::shown(micros, time_text(micros))
    }

    fn unknown() -> Self {
        Self { text: "-".into(), rank: Rank::Unknown }
    }

    fn optional(number: Option<u64>, cell: impl Fn(u64) -> Self) -> Self {
        number.map_or_else(Self::unknown, cell)
    }
}

fn nodes(overview: &ClusterOverview) -> Rows {
    let record = overview.record();
    let row = |member: &quoit_ring::Member| {
        let status = overview.view.answers.get(&member.id);
        let measured = overview.measured(member.id);
        let rate = measured.map(|measured| {
            let native = measured.operations.iter().filter(|operation| !operation.is_of_api());
            native.map(|operation| operation.per_second).sum::<u64>()
        });
        let p99 = |name: &str| {
            measured
                .and_then(|measured| measured.operations.iter().find(|kind| kind.name == name))
                .map(|operation| operation.p99_us)
                .filter(|micros| *micros > 0)
        };
        vec![
            Cell::text(member.id.to_string()),
            Cell::text(member.zone.to_string()),
            Cell::text(overview.view.state(member.id)),
            Cell::optional(rate, Cell::count),
            Cell::optional(p99("get"), Cell::time),
            Cell::optional(p99("put"), Cell::time),
            Cell::optional(
                measured.map(|it| it.sync_p99_us).filter(|micros| *micros > 0),
                Cell::time,
            ),
            Cell::optional(measured.map(|it| u64::from(it.busy_permille)), |permille| {
                Cell::shown(permille, format!("{} %", permille / 10))
            }),
            Cell::optional(measured.map(|it| it.in_flight), Cell::count),
            Cell::optional(measured.map(|it| it.resident_bytes).filter(|it| *it > 0), Cell::bytes),
            Cell::optional(status.map(|status| status.storage.disk_bytes), Cell::bytes),
            Cell::optional(status.and_then(quoit_client::NodeStatus::disk_free_bytes), Cell::bytes),
        ]
    };
    Rows {
        headings: &[
            "NODE",
            "ZONE",
            "STATE",
            "OPS/S",
            "GET P99",
            "PUT P99",
            "SYNC P99",
            "BUSY",
            "IN FLIGHT",
            "MEMORY",
            "DISK",
            "FREE",
        ],
        numeric: &[3, 4, 5, 6, 7, 8, 9, 10, 11],
        expendable: &[8, 1, 6, 7, 9, 10],
        rows: record.members.iter().map(row).collect(),
    }
}

fn operations(overview: &ClusterOverview) -> Rows {
    let time = |micros: u64| Cell::optional((micros > 0).then_some(micros), Cell::time);
    let row = |operation: &OperationActivity| {
        vec![
            Cell::text(operation.name.clone()),
            Cell::count(operation.per_second),
            Cell::count(operation.failed_per_second),
            time(operation.p50_us),
            time(operation.p99_us),
            time(operation.max_us),
        ]
    };
    Rows {
        headings: &["OPERATION", "DONE/S", "NOT DONE/S", "P50", "P99", "MAX"],
        numeric: &[1, 2, 3, 4, 5],
        expendable: &[],
        rows: overview.operations.iter().chain(&overview.api_operations).map(row).collect(),
    }
}

fn hot_keys(overview: &ClusterOverview) -> Rows {
    let rows = overview.hot_keys.iter().map(|hot| {
        let nodes: Vec<_> = hot.nodes.iter().map(ToString::to_string).collect();
        vec![
            Cell::text(overview.table_name(&hot.key)),
            Cell::text(key_text(&hot.key)),
            Cell::count(hot.per_second),
            Cell::count(hot.writes_per_second),
            Cell::count(u64::from(hot.key.vnode.0)),
            Cell::text(nodes.join(" ")),
        ]
    });
    Rows {
        headings: &["TABLE", "KEY", "AT LEAST/S", "WRITES/S", "VNODE", "COORDINATED BY"],
        numeric: &[2, 3, 4],
        expendable: &[4, 5, 3, 0],
        rows: rows.collect(),
    }
}

fn large_sets(overview: &ClusterOverview) -> Rows {
    let rows = overview.large_sets.iter().map(|set| {
        vec![
            Cell::text(overview.table_name(&set.key)),
            Cell::text(key_text(&set.key)),
            Cell::count(u64::from(set.siblings)),
            Cell::bytes(set.bytes),
            Cell::count(u64::from(set.key.vnode.0)),
            Cell::shown(set.age_ms, format!("{} ago", uptime_text(set.age_ms))),
        ]
    });
    Rows {
        headings: &["TABLE", "KEY", "SIBLINGS", "BYTES", "VNODE", "MET"],
        numeric: &[2, 3, 4, 5],
        expendable: &[4, 5, 0],
        rows: rows.collect(),
    }
}

fn slow_keys(overview: &ClusterOverview) -> Rows {
    let rows = overview.slow_keys.iter().map(|row| {
        vec![
            Cell::text(overview.table_name(&row.slow.key)),
            Cell::text(key_text(&row.slow.key)),
            Cell::text(row.operation()),
            Cell::time(row.slow.took_us),
            Cell::shown(row.slow.age_ms, format!("{} ago", uptime_text(row.slow.age_ms))),
            Cell::text(row.node.to_string()),
        ]
    });
    Rows {
        headings: &["TABLE", "KEY", "OPERATION", "TOOK", "ENDED", "COORDINATED BY"],
        numeric: &[3, 4],
        expendable: &[5, 4, 0],
        rows: rows.collect(),
    }
}

fn large_partitions(overview: &ClusterOverview) -> Rows {
    let rows = overview.partitions.large.iter().map(|large| {
        vec![
            table_cell(overview, &large.partition),
            Cell::text(key_text(&large.partition.key)),
            Cell::count(large.rows),
            Cell::bytes(large.bytes),
            Cell::count(u64::from(large.partition.key.vnode.0)),
        ]
    });
    Rows {
        headings: &["TABLE", "LARGE PARTITION", "ROWS", "BYTES", "VNODE"],
        numeric: &[2, 3, 4],
        expendable: &[4, 0],
        rows: rows.collect(),
    }
}

fn dead_rows(overview: &ClusterOverview) -> Rows {
    let rows = overview.partitions.dead_row_reads.iter().map(|read| {
        let key = if read.is_export { "(all)".to_owned() } else { key_text(&read.partition.key) };
        vec![
            table_cell(overview, &read.partition),
            Cell::text(key),
            Cell::count(read.dead_rows),
            Cell::shown(read.age_ms, format!("{} ago", uptime_text(read.age_ms))),
        ]
    });
    Rows {
        headings: &["TABLE", "PARTITION", "DEAD ROWS PASSED", "READ"],
        numeric: &[2, 3],
        expendable: &[3],
        rows: rows.collect(),
    }
}

fn table_cell(overview: &ClusterOverview, partition: &ShownPartition) -> Cell {
    let table = overview.table_name(&partition.key);
    Cell::text(match &partition.index {
        Some(index) => format!("{table}, index {index}"),
        None => table,
    })
}

fn repair(overview: &ClusterOverview) -> Rows {
    let mut rows = Vec::new();
    for (node, status) in &overview.view.answers {
        for hints in &status.hints {
            let progress = match hints.per_second {
                0 => format!("waiting for {}", uptime_text(hints.oldest_ms)),
                rate => format!("{}/s", count_text(rate)),
            };
            rows.push(vec![
                Cell::text("hints"),
                Cell::text(node.to_string()),
                Cell::text(hints.target.to_string()),
                Cell::count(hints.number),
                Cell::bytes(hints.bytes),
                Cell::shown(hints.per_second, progress),
            ]);
        }
        let exchanges = status.activity.iter().flat_map(|activity| &activity.exchanges);
        for exchange in exchanges {
            let Some(running) = exchange.running else { continue };
            let done = running.vnodes.saturating_sub(running.left);
            rows.push(vec![
                Cell::text("comparison"),
                Cell::text(node.to_string()),
                Cell::text(exchange.peer.to_string()),
                Cell::count(running.keys),
                Cell::bytes(running.bytes),
                Cell::shown(u64::from(done), format!("{done} of {} vnodes", running.vnodes)),
            ]);
        }
    }
    let changes = &overview.view.changes;
    for learner in changes.learners() {
        let left = learner.moves_left;
        rows.push(vec![
            Cell::text("moves"),
            Cell::text(learner.node.to_string()),
            Cell::text(changes.sources_text(learner.node)),
            Cell::unknown(),
            Cell::bytes(learner.copied_bytes),
            Cell::shown(left, format!("{} vnodes left", count_text(left))),
        ]);
    }
    Rows {
        headings: &["WHAT", "BY", "WITH", "KEYS", "BYTES", "PROGRESS"],
        numeric: &[3, 4, 5],
        expendable: &[],
        rows,
    }
}

/// Formats microseconds with about three digits.
pub(super) fn time_text(micros: u64) -> String {
    match micros {
        0..1_000 => format!("{micros} us"),
        1_000..10_000 => format!("{:.2} ms", micros as f64 / 1_000.0),
        10_000..1_000_000 => format!("{:.0} ms", micros as f64 / 1_000.0),
        _ => format!("{:.1} s", micros as f64 / 1_000_000.0),
    }
}

/// Returns a key as text for a terminal. Characters that could control the terminal, and bytes that are not
/// text, are escaped.
fn key_text(key: &ShownKey) -> String {
    let part = |bytes: &[u8]| {
        let mut text = String::new();
        for chunk in bytes.utf8_chunks() {
            for letter in chunk.valid().chars() {
                match letter {
                    ' '..='~' => text.push(letter),
                    _ if letter.is_alphanumeric() => text.push(letter),
                    _ => text.extend(letter.escape_default()),
                }
            }
            text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
        }
        text
    };
    let mut text = part(&key.key.partition);
    if !key.key.sort.is_empty() {
        text = format!("{text} / {}", part(&key.key.sort));
    }
    if key.is_cut || text_width(&text) > KEY_WIDTH_MAX {
        text = shortened(&text, KEY_WIDTH_MAX);
    }
    text
}

#[cfg(test)]
mod tests {
    use quoit_ring::{TableId, VnodeIndex};

    use super::*;

    #[test]
    fn control_characters_in_keys_are_escaped() {
        let text = |partition: &[u8], sort: &[u8]| {
            key_text(&ShownKey::new(TableId(1), VnodeIndex(0), partition, sort))
        };
        assert_eq!(text(b"\x1b[2Jalice\n\xff", b""), "\\u{1b}[2Jalice\\n\\xff");
        assert_eq!(text("käse".as_bytes(), b"1"), "käse / 1");
        // Characters that reverse the direction of text, or have no width, are escaped too.
        assert_eq!(text("a\u{202e}b\u{200b}".as_bytes(), b""), "a\\u{202e}b\\u{200b}");
        assert_eq!(text(&[b'x'; 200], b"").len(), KEY_WIDTH_MAX);
        // Each of these takes two columns.
        let wide = text("東".repeat(30).as_bytes(), b"");
        assert_eq!(wide, format!("{}...", "東".repeat(18)));
    }

    #[test]
    fn times_are_short() {
        for (micros, text) in
            [(7, "7 us"), (1_234, "1.23 ms"), (12_345, "12 ms"), (1_500_000, "1.5 s")]
        {
            assert_eq!(time_text(micros), text);
        }
    }
}
