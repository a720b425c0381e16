//! What the processes of a store use, as Linux reports it.

use std::fs;

/// The length of the ticks in `/proc`, in microseconds.
const TICK_US: u64 = 10_000;

/// What one process has used so far.
pub(crate) struct Usage {
    pub(crate) process: u32,
    parent: u32,
    pub(crate) processor_us: u64,
    pub(crate) resident_kib: u64,
}

impl Usage {
    /// The nodes of a store: the children of the processes that were started or, if there are none, these themselves.
    pub(crate) fn of_nodes(started: &[u32]) -> Vec<Self> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let all = entries.filter_map(|entry| Self::of(entry.file_name().to_str()?.parse().ok()?));
        let children: Vec<Self> = all.filter(|it| started.contains(&it.parent)).collect();
        if children.is_empty() {
            started.iter().filter_map(|it| Self::of(*it)).collect()
        } else {
            children
        }
    }

    fn of(process: u32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
        let after_name: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let ticks = |at: usize| after_name.get(at)?.parse::<u64>().ok();
        let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
        Some(Self {
            process,
            parent: after_name.get(1)?.parse().ok()?,
            processor_us: (ticks(11)? + ticks(12)?) * TICK_US,
            resident_kib: status.split_once("VmRSS:")?.1.split_whitespace().next()?.parse().ok()?,
        })
    }
}
