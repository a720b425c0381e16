//! The memory and the processor time that the node's control group (cgroup) allows. They give the defaults of
//! `limits.memory_mib` and `storage.poll_us`.
//!
//! Only the process's own cgroup counts, which is that of its container or systemd unit. The cgroups above it are shared
//! with other programs, so their limits do not say how much is left for this node. They count like the memory of the host, of
//! which a node takes a smaller share.

use std::fs;
use std::path::{Path, PathBuf};

use super::memory::{MIB_MAX, MIB_MIN};

/// A node without a limit of its own takes the host's memory divided by this. The rest is for the page cache, which holds the
/// table files, and for other programs.
const HOST_DIVISOR: u64 = 4;
/// The least such share, in MiB. With less, the caches would be smaller than their own defaults.
const HOST_SHARE_MIB_MIN: u64 = 3 << 10;

/// What the node may use. The default has no limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Resources {
    /// The limit of memory, in bytes.
    pub memory_bytes: Option<u64>,
    /// The memory that the node shares with other programs, in bytes: that of the host, or the limit of a cgroup above.
    pub host_bytes: Option<u64>,
    /// Whether the processor time has a quota. Threads that poll would use it up.
    pub has_cpu_quota: bool,
}

impl Resources {
    /// The limits of this process. A limit that cannot be read counts as absent.
    pub fn of_this_process() -> Self {
        let memberships = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let information = fs::read_to_string("/proc/meminfo").unwrap_or_default();
        Self::of(&memberships, &information, |file| {
            fs::read_to_string(Path::new("/sys/fs/cgroup").join(file)).ok()
        })
    }

    /// `memberships` is the text of `/proc/PID/cgroup`, `information` that of `/proc/meminfo`, and `read` reads a file below
    /// `/sys/fs/cgroup`.
    pub(crate) fn of(
        memberships: &str,
        information: &str,
        read: impl Fn(&Path) -> Option<String>,
    ) -> Self {
        // The first number in a file. Without a limit, there is `max` or `-1` in its place.
        let number = |controller: &str, file: &str| {
            let folders = folders_of(memberships, controller)?;
            let text = folders.iter().find_map(|folder| read(&folder.join(file)))?;
            text.split_whitespace().next()?.parse::<u64>().ok()
        };
        let memory = [
            number("", "memory.max"),
            number("", "memory.high"),
            number("memory", "memory.limit_in_bytes"),
        ];
        // Version 1 of cgroups writes "no limit" as a huge number.
        let is_real = |bytes: &u64| bytes >> 20 <= MIB_MAX;
        let above = |controller: &str, file: &str| {
            let [own, _] = folders_of(memberships, controller)?;
            let limit = |folder: &Path| read(&folder.join(file))?.trim().parse::<u64>().ok();
            own.ancestors().filter_map(limit).min()
        };
        let limits = [
            above("", "memory.max"),
            above("", "memory.high"),
            above("memory", "memory.limit_in_bytes"),
        ];
        Self {
            host_bytes: total_bytes(information)
                .map(|it| limits.into_iter().flatten().fold(it, u64::min)),
            memory_bytes: memory.into_iter().flatten().filter(is_real).min(),
            has_cpu_quota: number("", "cpu.max").or(number("cpu", "cpu.cfs_quota_us")).is_some(),
        }
    }

    /// The default of `limits.memory_mib`; 0 on a small host. Of a limit, a quarter is left for the page cache, the buffers of
    /// sockets and the values of operations in progress, which the cgroup counts too.
    pub(super) fn memory_mib(self) -> u64 {
        let mib = |bytes: u64| bytes >> 20;
        let of_limit = self.memory_bytes.map(|bytes| (mib(bytes) * 3 / 4).max(MIB_MIN));
        let of_host = self.host_bytes.map(|bytes| mib(bytes / HOST_DIVISOR));
        of_limit.or(of_host.filter(|share| *share >= HOST_SHARE_MIB_MIN)).unwrap_or(0).min(MIB_MAX)
    }
}

/// The memory of the host, from the text of `/proc/meminfo`.
fn total_bytes(information: &str) -> Option<u64> {
    let line = information.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1 << 10)
}

/// The folders in which the files of the process's cgroup may be, the likelier one first. `controller` is empty for
/// version 2 of cgroups.
fn folders_of(memberships: &str, controller: &str) -> Option<[PathBuf; 2]> {
    let path = memberships.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|name| name == controller).then_some(path)
    })?;
    // With `..`, the cgroup lies outside the tree that this process sees.
    if path.split('/').any(|part| part == "..") {
        return None;
    }
    // A container without a namespace for cgroups sees the host's path, but its own folder is mounted at the top.
    let top = PathBuf::from(controller);
    Some([top.join(path.trim_start_matches('/')), top])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The default of `memory_mib`, and whether there is a quota.
    fn limits(memberships: &str, files: &[(&str, &str)]) -> (u64, bool) {
        limits_on("", memberships, files)
    }

    fn limits_on(information: &str, memberships: &str, files: &[(&str, &str)]) -> (u64, bool) {
        let read =
            |path: &Path| Some(files.iter().find(|it| path == Path::new(it.0))?.1.to_owned());
        let resources = Resources::of(memberships, information, read);
        (resources.memory_mib(), resources.has_cpu_quota)
    }

    #[test]
    fn the_limits_of_a_container_are_read_in_both_versions() {
        let files = [
            ("memory.max", "1073741824\n"),
            ("memory.high", "max\n"),
            ("cpu.max", "50000 100000\n"),
        ];
        assert_eq!(limits("0::/\n", &files), (768, true));
        let files =
            [("memory/memory.limit_in_bytes", "1073741824\n"), ("cpu/cpu.cfs_quota_us", "50000\n")];
        assert_eq!(
            limits("4:memory:/docker/ab\n3:cpuset:/\n2:cpu,cpuacct:/docker/ab\n", &files),
            (768, true)
        );
    }

    #[test]
    fn a_unit_has_its_own_lowest_limit_and_not_that_of_its_slice() {
        let files = [
            ("a.slice/memory.max", "1048576\n"),
            ("a.slice/q.service/memory.max", "2147483648\n"),
            ("a.slice/q.service/memory.high", "1073741824\n"),
        ];
        assert_eq!(limits("0::/a.slice/q.service\n", &files), (768, false));
    }

    #[test]
    fn without_a_limit_of_its_own_a_node_takes_a_quarter_of_a_large_host_or_slice() {
        let mib = |host_gib: u64, files: &[(&str, &str)]| {
            let information = format!("MemFree: 1 kB\nMemTotal:    {} kB\n", host_gib << 20);
            limits_on(&information, "0::/a.slice/q.service\n", files).0
        };
        assert_eq!([8, 12, 256].map(|host_gib| mib(host_gib, &[])), [0, 3_072, 65_536]);
        assert_eq!(mib(256, &[("a.slice/memory.max", "17179869184\n")]), 4_096);
        assert_eq!(mib(256, &[("a.slice/memory.max", "1073741824\n")]), 0);
        assert_eq!(mib(256, &[("a.slice/q.service/memory.max", "1073741824\n")]), 768);
    }

    #[test]
    fn no_form_of_unlimited_counts_as_a_limit() {
        let files = [
            ("memory.max", "max\n"),
            ("cpu.max", "max 100000\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("cpu/cpu.cfs_quota_us", "-1\n"),
        ];
        assert_eq!(limits("2:memory:/\n1:cpu:/\n0::/\n", &files), (0, false));
        assert_eq!(limits("", &[("memory.max", "1")]), (0, false));
        assert_eq!(limits("0::/../other\n", &[("memory.max", "1")]), (0, false));
    }

    #[test]
    fn every_limit_gives_a_default_that_the_setting_allows() {
        for bytes in (0..64).flat_map(|bits| [1_u64 << bits, u64::MAX >> bits]) {
            let (mib, _) = limits("0::/", &[("memory.max", &bytes.to_string())]);
            assert!(mib == 0 || (MIB_MIN..=MIB_MAX).contains(&mib), "{bytes}: {mib}");
        }
    }
}
