//! Fits the allocator and the pages of this process to `limits.memory_mib`.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;

use crate::restart::own_command;

/// Minimum of `limits.memory_mib` with which a node uses huge pages and keeps freed memory, in bytes.
const ROOMY_LIMIT_MIN: u64 = 1 << 30;
/// The variable that tells the allocator for how many milliseconds it keeps freed memory.
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";

/// Makes the allocator return freed memory at once if the limit is small. The buffers of large values are freed faster
/// than they are used again, and even those of a tenth of a second would not fit.
///
/// The allocator reads its settings before the program begins, and cannot be told later without unsafe code. So this
/// function replaces the process by the same program with another environment. The process keeps its id and its
/// standard streams. Call it before anything else is opened or started.
pub fn fit_allocator_to(limit_bytes: Option<u64>) {
    if !keeps_too_much(limit_bytes, std::env::var_os(PURGE_DELAY).as_deref()) {
        return;
    }
    let error = own_command().env(PURGE_DELAY, "0").exec();
    tracing::warn!(%error, "the node may exceed limits.memory_mib: set {PURGE_DELAY}=0 in its environment");
}

fn keeps_too_much(limit_bytes: Option<u64>, purge_delay: Option<&OsStr>) -> bool {
    is_small(limit_bytes) && purge_delay.is_none_or(|delay| delay != "0")
}

fn is_small(limit_bytes: Option<u64>) -> bool {
    limit_bytes.is_some_and(|bytes| bytes < ROOMY_LIMIT_MIN)
}

/// Turns transparent huge pages off for this process if its limit is small. A huge page counts with all of its 2 MiB
/// while any part of it is in use. Under load, the unused parts add up to about 70 MiB.
pub(crate) fn fit_pages_to(limit_bytes: Option<u64>) {
    if is_small(limit_bytes) {
        use_small_pages();
    }
}

/// Turns transparent huge pages off for this process.
pub(crate) fn use_small_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%error, "cannot turn huge pages off; the node may exceed limits.memory_mib");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_with_a_small_limit_begins_anew_and_only_once() {
        let delay = |text| Some(OsStr::new(text));
        assert!(keeps_too_much(Some(160 << 20), delay("10000")));
        assert!(keeps_too_much(Some(160 << 20), None));
        assert!(!keeps_too_much(Some(160 << 20), delay("0")));
        assert!(!keeps_too_much(Some(ROOMY_LIMIT_MIN), delay("10000")));
        assert!(!keeps_too_much(None, delay("10000")));
    }
}
